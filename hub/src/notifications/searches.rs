//! Decides when each service is asked for the incidents that a lost history has opened, and when that is finished.
//!
//! This module does no I/O, and its time is the leader's monotonic clock. A new leader starts each unfinished search again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_formats::{backoff::Backoff, time::Millis};
use windlass_hub_core::notifications::{Destination, Notifications};
use windlass_model::ids::Digest;
use windlass_notify::services::{Failure, Listing, Message, OpenIncident, Service};

use super::outbox::Share;

/// The delays after failed searches.
const RETRY: Backoff<Millis> = Backoff::doubling(Millis::from_secs(60), Millis::from_secs(3_600));
/// The delay after a search whose incidents were recorded, because their number in one search is limited.
const CONTINUATION_DELAY: Millis = Millis::from_secs(60);
/// The delay after any other search.
const SEARCH_PERIOD: Millis = Millis::from_secs(300);
/// The time after which a search without a result is started again. It is above the time limit of a listing.
const RUNNING_TIME_MAX: Millis = Millis::from_secs(900);
/// The number of consecutive searches that must find nothing. One can miss an incident, because pages shift.
const EMPTY_SEARCHES: u32 = 2;
/// The number of consecutive temporary failures after which a service counts as unable to list its incidents.
const TEMPORARY_FAILURES_MAX: u32 = 3;
/// The maximum number of concurrent searches for tenants. Each tenant, and each central service, has at most one.
const TENANT_SEARCHES_MAX: usize = 8;
/// The maximum number of recorded incidents that one search remembers, to notice that their ends have no effect.
const REMEMBERED_MAX: usize = 20_000;

/// A service whose incidents are searched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SearchedService {
    /// The tenant and the name of the service, without a recipient.
    pub(super) scope: Destination,
    pub(super) service: Arc<Service>,
    /// The names under which the installation may have opened incidents.
    pub(super) installations: Vec<String>,
}

/// One question to a service.
#[derive(Debug)]
pub(super) struct Search {
    pub(super) id: String,
    /// The namespace whose settings define the service, unless it is a central one.
    pub(super) tenant: Option<String>,
    pub(super) service: Arc<Service>,
    pub(super) listing: Listing,
}

#[derive(Debug)]
pub(super) struct SearchResult {
    pub(super) id: String,
    pub(super) found: BTreeSet<OpenIncident>,
    /// The reason why the service may have further incidents.
    pub(super) failure: Option<Failure>,
}

/// The effect of one search on the records.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) recorded: Vec<OpenIncident>,
    /// Whether an incident must wait for a later search.
    pub(super) is_postponed: bool,
    pub(super) failure: Option<Failure>,
}

/// The state of a service's search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Undecided,
    /// The service lists its incidents, and is asked again.
    Listed,
    /// The hubs watch every open incident of the service.
    Complete,
    /// The service cannot list its incidents, or the hubs cannot resolve one. It is still asked again.
    Unlisted {
        reason: String,
        /// Whether the last such verdict had another reason.
        is_new: bool,
    },
}

#[derive(Debug)]
struct Turn {
    target: SearchedService,
    due_at: Millis,
    failures: u32,
    empty_searches: u32,
    /// The digests of the incidents that earlier searches have recorded.
    recorded: BTreeSet<Digest>,
    /// The reason of the last [`Verdict::Unlisted`].
    reason: Option<String>,
}

impl Turn {
    const fn new(target: SearchedService) -> Self {
        Self { target, due_at: Millis(0), failures: 0, empty_searches: 0, recorded: BTreeSet::new(), reason: None }
    }

    /// Remembers the recorded incidents, and returns a failure if one of them was recorded and resolved before.
    fn remember(&mut self, incidents: &[OpenIncident]) -> Option<Failure> {
        let digest = |it: &OpenIncident| Digest::of(format!("{it:?}").as_bytes());
        let repeated = incidents.iter().find(|it| self.recorded.contains(&digest(it)));
        let room = REMEMBERED_MAX.saturating_sub(self.recorded.len());
        self.recorded.extend(incidents.iter().take(room).map(digest));
        let key = &repeated?.key;
        Some(Failure::temporary(format!("the incident {key} is still open after its end was sent; close it manually")))
    }
}

/// The unfinished searches, by their IDs.
#[derive(Debug, Default)]
pub(super) struct Searches {
    turns: BTreeMap<String, Turn>,
    /// The searches without a conclusion, each with its deadline. They can outlast their turns.
    running: BTreeMap<String, (Share, Millis)>,
    results: BTreeMap<String, SearchResult>,
}

impl Searches {
    /// Replaces the services to search. One with new settings is asked without waiting for its retry.
    pub(super) fn plan(&mut self, targets: BTreeMap<String, SearchedService>) {
        let mut known = std::mem::take(&mut self.turns);
        for (id, target) in targets {
            let turn = match known.remove(&id) {
                Some(turn) if turn.target == target => turn,
                Some(turn) => Turn { reason: turn.reason, ..Turn::new(target) },
                None => Turn::new(target),
            };
            self.turns.insert(id, turn);
        }
    }

    /// Returns the searches to start now.
    pub(super) fn start(&mut self, records: &Notifications, now: Millis) -> Vec<Search> {
        self.running.retain(|_, (_, deadline)| *deadline > now);
        let mut busy: BTreeSet<Share> = self.running.values().map(|(share, _)| share.clone()).collect();
        let mut due: Vec<(&String, &Turn)> = self.turns.iter().filter(|(_, turn)| turn.due_at <= now).collect();
        due.sort_by_key(|(_, turn)| turn.due_at);
        let mut searches = Vec::new();
        for (id, turn) in due {
            let tenants = busy.iter().filter(|share| matches!(share, Share::Tenant(_))).count();
            let has_room = turn.target.scope.tenant.is_none() || tenants < TENANT_SEARCHES_MAX;
            if has_room && busy.insert(Share::of(&turn.target.scope)) {
                self.running.insert(id.clone(), (Share::of(&turn.target.scope), now.plus(RUNNING_TIME_MAX)));
                let SearchedService { installations, scope, .. } = &turn.target;
                let listing = Listing::new(installations, scope.tenant.as_deref(), watched(records, &turn.target));
                searches.push(Search {
                    id: id.clone(),
                    tenant: scope.tenant.clone(),
                    service: Arc::clone(&turn.target.service),
                    listing,
                });
            }
        }
        searches
    }

    pub(super) fn finish(&mut self, result: SearchResult) {
        self.results.insert(result.id.clone(), result);
    }

    /// Returns a result that must be passed to [`Self::conclude`].
    pub(super) fn take_result(&mut self) -> Option<(SearchedService, SearchResult)> {
        while let Some((id, result)) = self.results.pop_first() {
            self.running.remove(&id);
            if let Some(turn) = self.turns.get(&id) {
                return Some((turn.target.clone(), result));
            }
        }
        None
    }

    /// Schedules the next search of a service.
    pub(super) fn conclude(&mut self, id: &str, findings: Findings, now: Millis) -> Verdict {
        let Some(turn) = self.turns.get_mut(id) else { return Verdict::Undecided };
        let repeated = turn.remember(&findings.recorded);
        let is_empty = findings.recorded.is_empty() && !findings.is_postponed && findings.failure.is_none();
        turn.empty_searches = if is_empty { turn.empty_searches + 1 } else { 0 };
        if let Some(failure) = findings.failure.or(repeated) {
            let pause = if let Failure::Temporary { retry_after, .. } = &failure { *retry_after } else { None };
            let pause = Millis::from_secs(pause.unwrap_or_default().as_secs());
            turn.due_at = now.plus(RETRY.delay(turn.failures).max(pause));
            turn.failures = turn.failures.saturating_add(1);
            let (service, reason) = (&turn.target.scope, failure.to_string());
            tracing::warn!(%service, reason, "failed to search for the incidents of a lost history; will retry");
            if matches!(failure, Failure::Temporary { .. }) && turn.failures < TEMPORARY_FAILURES_MAX {
                return Verdict::Undecided;
            }
            let is_new = turn.reason.replace(reason.clone()).as_ref() != Some(&reason);
            return Verdict::Unlisted { reason, is_new };
        }
        (turn.failures, turn.reason) = (0, None);
        turn.due_at = now.plus(if findings.recorded.is_empty() { SEARCH_PERIOD } else { CONTINUATION_DELAY });
        if turn.empty_searches < EMPTY_SEARCHES {
            return Verdict::Listed;
        }
        self.turns.remove(id);
        Verdict::Complete
    }
}

/// Returns the recipients and identities of a service's open incidents, as the service lists them.
fn watched(records: &Notifications, target: &SearchedService) -> BTreeSet<(String, String)> {
    let SearchedService { scope, service, .. } = target;
    let own = records.incidents().filter(|((_, to), _)| to.tenant == scope.tenant && to.service == scope.service);
    own.filter(|(_, record)| record.is_open)
        .filter_map(|((_, to), it)| Some(Message::as_listed(service.kind(), &to.recipient, it.identity.as_ref()?)))
        .collect()
}
