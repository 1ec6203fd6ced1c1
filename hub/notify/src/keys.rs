//! The record of what was sent for one Application, and its import from Argo CD.
//!
//! | key | meaning |
//! |---|---|
//! | `[ONCEPER:][NAMESPACE:]TRIGGER:[INDEX].HASH:SERVICE:RECIPIENT` | Argo CD's key, for a trigger of the ConfigMap |
//! | `REVISION:builtin/[NAMESPACE]/TRIGGER:SERVICE:RECIPIENT` | a built-in trigger; only the current revision is kept |
//! | `ranked:REVISION:builtin/...` | the same, for a commit status that follows the ranks in `rules/commit_status.rs` |
//! | `imported:HASH` | the annotation that was imported; its value is zero once the takeover has finished |

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_formats::{json, time::Millis};

use crate::{catalogue, subscriptions::Destination, trigger};

/// The annotation in which Argo CD stores its keys.
pub const NOTIFIED_ANNOTATION: &str = "notified.notifications.argoproj.io";
/// The number of keys above which the oldest are removed. Keys that current subscriptions need are always kept.
pub const KEYS_MAX: usize = 100;
/// The maximum length of an imported key.
const IMPORTED_KEY_BYTES_MAX: usize = 4096;
/// The maximum duration of a takeover.
const TAKEOVER_TIME_MAX: Millis = Millis::from_secs(600);
const IMPORT_PREFIX: &str = "imported:";
/// The start of the key of a built-in commit status. A status whose key lacks it is sent once more.
pub(crate) const RANKED: &str = "ranked:";

/// The notifications that were sent for one Application, each with its time in seconds since the Unix epoch.
pub type Keys = BTreeMap<String, u64>;

/// The keys of one Application during an evaluation.
#[derive(Debug)]
pub(crate) struct KeyLedger {
    keys: Keys,
    /// The keys that must not be evicted.
    needed: BTreeSet<String>,
    now: u64,
    /// Whether the Application has just come from Argo CD.
    pub(crate) is_takeover: bool,
    /// Whether keys are kept although their condition is false. An imported Application starts without a status, so
    /// all its conditions become false and then true again.
    is_frozen: bool,
}

/// The identity of one trigger and destination in the keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyScope<'a> {
    pub(crate) tenant: Option<&'a str>,
    pub(crate) trigger: &'a str,
    pub(crate) destination: &'a Destination,
}

impl KeyScope<'_> {
    /// Returns Argo CD's key.
    pub(crate) fn key(&self, once_per: &str, index: usize, hash: &str) -> String {
        let Destination { service, recipient } = self.destination;
        let prefix = |text: &str| if text.is_empty() { String::new() } else { format!("{text}:") };
        let (once_per, tenant) = (prefix(once_per), prefix(self.tenant.unwrap_or_default()));
        format!("{once_per}{tenant}{}:[{index}].{hash}:{service}:{recipient}", self.trigger)
    }

    /// Returns the key of a built-in trigger without its revision.
    pub(crate) fn built_in_suffix(&self) -> String {
        let Destination { service, recipient } = self.destination;
        format!(":builtin/{}/{}:{service}:{recipient}", self.tenant.unwrap_or_default(), self.trigger)
    }

    /// Returns the `oncePer` value in `key`, if it is a key of Argo CD for any first condition of this trigger.
    pub(crate) fn once_per_in<'k>(&self, key: &'k str) -> Option<&'k str> {
        let strip = |text: &'k str, end: &str| {
            let rest = text.strip_suffix(end)?;
            if rest.is_empty() { Some(rest) } else { rest.strip_suffix(':') }
        };
        let rest = strip(strip(key, &self.destination.recipient)?, &self.destination.service)?;
        let once_per = strip(rest.rsplit_once(":[0].")?.0, self.trigger)?;
        self.tenant.map_or(Some(once_per), |tenant| strip(once_per, tenant))
    }
}

impl KeyLedger {
    /// Starts from the stored keys, and adds those of Argo CD's annotation unless they were imported before.
    pub(crate) fn open(previous: &Keys, application: &Value, now: Millis) -> Self {
        let (mut keys, mut needed, seconds) = (previous.clone(), BTreeSet::new(), now.as_secs());
        let annotation = json::text(application, &["metadata", "annotations", NOTIFIED_ANNOTATION]);
        let marker = (!annotation.is_empty()).then(|| format!("{IMPORT_PREFIX}{}", trigger::hash(annotation)));
        keys.retain(|key, _| !is_marker(key) || Some(key) == marker.as_ref());
        let (mut is_takeover, mut is_frozen) = (false, false);
        if let Some(marker) = marker {
            if !keys.contains_key(&marker) {
                import(annotation, &mut keys);
            }
            let started = keys.entry(marker.clone()).or_insert_with(|| seconds.max(1));
            is_takeover = *started != 0;
            is_frozen =
                is_takeover && now.since(Millis::from_secs(*started)) < TAKEOVER_TIME_MAX && !is_settled(application);
            if !is_frozen {
                *started = 0;
            }
            needed.insert(marker);
        }
        Self { keys, needed, now: seconds, is_takeover, is_frozen }
    }

    pub(crate) const fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    /// Returns whether the key exists, and protects it from eviction.
    pub(crate) fn keep(&mut self, key: &str) -> bool {
        let exists = self.keys.contains_key(key);
        if exists {
            self.needed.insert(key.to_owned());
        }
        exists
    }

    /// Protects the keys of a tenant's triggers from eviction.
    pub(crate) fn keep_tenant(&mut self, tenant: &str) {
        let marks = [format!("{tenant}:"), format!(":builtin/{tenant}/")];
        let own = self.keys.keys().filter(|key| marks.iter().any(|mark| key.contains(mark.as_str())));
        self.needed.extend(own.cloned());
    }

    pub(crate) fn insert(&mut self, key: String) {
        self.keys.entry(key.clone()).or_insert(self.now);
        self.needed.insert(key);
    }

    /// Removes a key, and returns whether it existed.
    pub(crate) fn take(&mut self, key: &str) -> bool {
        self.keys.remove(key).is_some()
    }

    /// Removes a key so that its condition can send again, except during a takeover.
    pub(crate) fn reset(&mut self, key: &str) {
        if !self.is_frozen {
            self.keys.remove(key);
        }
    }

    pub(crate) fn find(&self, matches: impl Fn(&str) -> bool) -> Vec<String> {
        self.keys.keys().filter(|key| matches(key)).cloned().collect()
    }

    /// Returns the keys after evicting the oldest.
    pub(crate) fn close(mut self) -> Keys {
        let excess = self.keys.len().saturating_sub(KEYS_MAX);
        if excess > 0 {
            let unneeded = self.keys.iter().filter(|(key, _)| !self.needed.contains(*key));
            let oldest: BTreeSet<(u64, String)> = unneeded.map(|(key, time)| (*time, key.clone())).collect();
            for (_, key) in oldest.into_iter().take(excess) {
                self.keys.remove(&key);
            }
        }
        self.keys
    }
}

/// Removes one destination's keys of the built-in health triggers, so that the next outage is announced.
pub fn forget_outage(keys: &mut Keys, tenant: Option<&str>, destination: &Destination) {
    for trigger in [catalogue::HEALTH_DEGRADED, catalogue::HEALTH_RECOVERED] {
        let suffix = KeyScope { tenant, trigger, destination }.built_in_suffix();
        keys.retain(|key, _| !key.ends_with(&suffix));
    }
}

/// Returns whether `key` records an import. All other keys have at least three colons.
fn is_marker(key: &str) -> bool {
    key.strip_prefix(IMPORT_PREFIX).is_some_and(|hash| !hash.contains(':'))
}

/// Adds the newest keys of the annotation. As in Argo CD, an annotation that does not parse has no keys.
fn import(annotation: &str, keys: &mut Keys) {
    let parsed: Keys = serde_json::from_str(annotation).unwrap_or_default();
    let valid = parsed.into_iter().filter(|(key, _)| key.len() <= IMPORTED_KEY_BYTES_MAX && !is_marker(key));
    let by_time: BTreeSet<(u64, String)> = valid.map(|(key, time)| (time, key)).collect();
    for (time, key) in by_time.into_iter().rev().take(KEYS_MAX) {
        keys.entry(key).or_insert(time);
    }
}

/// Returns whether an Application has a complete status, and no sync is running or about to start.
fn is_settled(application: &Value) -> bool {
    let status = |field: &str, name: &str| json::text(application, &["status", field, name]);
    let is_automated = json::at(application, &["spec", "syncPolicy", "automated"]).is_some_and(Value::is_object);
    let is_idle = match status("operationState", "phase") {
        "Running" | "Terminating" => false,
        "" => status("sync", "status") == "Synced" || !is_automated,
        _ => true,
    };
    is_idle && has_sync_status(application) && !matches!(status("health", "status"), "" | "Unknown" | "Progressing")
}

/// Returns whether an Application was compared with its cluster.
pub(crate) fn has_sync_status(application: &Value) -> bool {
    matches!(json::text(application, &["status", "sync", "status"]), "Synced" | "OutOfSync")
}
