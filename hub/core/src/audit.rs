//! Builds the audit records for a command. A record lists the changed fields, and includes values only for fields that
//! are never secret.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::{
    application_status::{self, ApplicationStatus},
    audit::Decision,
    ids::NamespacedName,
    manifest,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};

use crate::{
    Command, Envelope, ObjectKey, State,
    changes::{self, FieldChange, sync_request::is_rollback},
    command::{Part, Write},
    state::deletions::DeletionCommand,
};

/// The `argocd-cm` key that sets how many audit records are kept.
pub const RETENTION_SETTING: &str = "windlass.audit-records";
/// The annotation that names the owner of the tokens in a Secret. Audit records use it because they never show Secret
/// data.
pub const TOKEN_HOLDER_ANNOTATION: &str = "windlass.io/holder";
/// The annotation that lists the IDs of the tokens in a Secret, for audit records.
pub const TOKEN_IDS_ANNOTATION: &str = "windlass.io/tokens";
/// The default number of audit records to keep. Each uses about 1 KiB of memory on every hub.
const RECORDS: usize = 50_000;
const RECORDS_MIN: usize = 1_000;
const RECORDS_MAX: usize = 1_000_000;
/// The maximum number of characters in one field of an audit record.
const TEXT_CHARS_MAX: usize = 1_000;

/// An audit event: an action that a user, Application or agent performed or was denied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEvent {
    pub subject: String,
    pub address: String,
    pub verb: String,
    pub object: String,
    pub verdict: AuditOutcome,
    /// The changed fields if the action was allowed, or the missing permission if it was denied.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditOutcome {
    Allowed,
    Denied,
}

impl AuditEvent {
    /// Replaces control characters and truncates long fields, so that many events fit into one command.
    #[must_use]
    pub fn sanitized(mut self) -> Self {
        for text in [&mut self.subject, &mut self.address, &mut self.verb, &mut self.object, &mut self.detail] {
            let more = text.chars().nth(TEXT_CHARS_MAX).map(|_| '…');
            *text =
                text.chars().take(TEXT_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).chain(more).collect();
        }
        self
    }

    pub(crate) fn into_record(self, at: Millis) -> Decision {
        let Self { subject, address, verb, object, verdict, detail } = self.sanitized();
        let (verdict, reason, changed) = match verdict {
            AuditOutcome::Allowed => ("allowed", String::new(), detail),
            AuditOutcome::Denied => ("denied", detail, String::new()),
        };
        let inputs = [("address", address), ("verb", verb), ("object", object), ("changed", changed)].into_iter();
        Decision {
            at,
            rollout: NamespacedName::new("", ""),
            verdict: verdict.to_owned(),
            by: subject.strip_prefix("user:").unwrap_or(&subject).to_owned(),
            reason,
            inputs: inputs
                .filter(|(_, value)| !value.is_empty())
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        }
    }
}

/// Returns the named input of an audit record, or an empty string if it has none.
#[must_use]
pub fn input<'a>(decision: &'a Decision, name: &str) -> &'a str {
    decision.inputs.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
}

/// Returns the object that an audit record is about.
#[must_use]
pub fn object(decision: &Decision) -> String {
    if decision.rollout.name.is_empty() {
        input(decision, "object").to_owned()
    } else {
        format!("Rollout {}", decision.rollout)
    }
}

/// Returns the number of audit records to keep according to `argocd-cm`.
///
/// # Errors
/// Returns a message if the setting is not a number in the allowed range.
pub fn retention_in(settings: &Value) -> Result<usize, String> {
    match json::text(settings, &["data", RETENTION_SETTING]).trim() {
        "" => Ok(RECORDS),
        text => text.parse().ok().filter(|count| (RECORDS_MIN..=RECORDS_MAX).contains(count)).ok_or_else(|| {
            format!("{RETENTION_SETTING}: must be a number from {RECORDS_MIN} to {RECORDS_MAX}: until then the most are kept")
        }),
    }
}

/// Returns the number of audit records to keep. An invalid setting selects the maximum, so that a typo discards no
/// records.
pub fn retention(state: &State) -> usize {
    let settings = state.object(&ObjectKey::new(Kind::ConfigMap, state.control_namespace(), SETTINGS_CONFIG_MAP));
    let settings = settings.filter(|record| record.has_data_key(RETENTION_SETTING));
    settings.map_or(RECORDS, |record| retention_in(&record.value()).unwrap_or(RECORDS_MAX))
}

/// Returns the audit events for an envelope that is about to be applied. The hub's own follow-up commands are not
/// audited, except for deletions and moves by ApplicationSets.
pub(crate) fn audit_events(state: &State, envelope: &Envelope) -> Vec<AuditEvent> {
    let Envelope { subject, source, command, .. } = envelope;
    let deed = |(verb, object, detail): (&str, String, String)| {
        let (subject, address, verb) = (subject.clone(), source.clone(), verb.to_owned());
        AuditEvent { subject, address, verb, object, verdict: AuditOutcome::Allowed, detail }
    };
    let is_asked = subject.starts_with("user:") || subject.starts_with("application:");
    let plain = |verb, object: &str| (verb, object.to_owned(), String::new());
    let told = match command {
        Command::Audit { deeds } => return deeds.clone(),
        Command::RedeemToken { hash, .. } => {
            let cluster = state.token(hash).map_or("", |token| &token.cluster);
            plain("join", &format!("Cluster {}", state.cluster(cluster).map_or(cluster, |record| &record.name)))
        }
        Command::Fleet { command } => command.describe(state),
        Command::AirGap { command } => {
            return command.describe(state).map(deed).into_iter().chain(command.action_events(state)).collect();
        }
        Command::Hold { command } => {
            return command
                .describe(state)
                .into_iter()
                .map(|(verb, object)| deed((verb, object, String::new())))
                .collect();
        }
        Command::AdmitHub { hub, .. } => plain("join", &format!("hub {}", hub.name)),
        Command::Withdraw { set, changes, .. } => {
            ("withdraw", set.to_string(), join_details(changes.iter().map(|one| one.name.clone())))
        }
        _ if !is_asked => return Vec::new(),
        Command::Write { writes } => {
            return writes.iter().filter_map(|write| describe_write(state, write)).map(deed).collect();
        }
        Command::Undelete { set, applications, .. } => {
            ("undelete", set.to_string(), join_details(applications.iter().map(|one| one.name.clone())))
        }
        Command::Deletion { command } => match &**command {
            DeletionCommand::Cancel { object, .. } => plain("undelete", &object.to_string()),
            DeletionCommand::Want { .. } | DeletionCommand::Export { .. } => return Vec::new(),
        },
        Command::Freeze { command } => command.describe(),
        Command::AddToken { cluster, .. } => plain("create-token", &format!("Cluster {cluster}")),
        Command::AddHubToken { .. } => plain("create-token", "hubs"),
        Command::RemoveHub { node } => plain("delete", &format!("hub {node}")),
        Command::SetTrust { .. } => plain("rotate-root", "hubs"),
        Command::ChangeKey { .. } => plain("rotate-key", "hubs"),
        // Commands that users can propose in the future are audited by default.
        _ => plain("update", "hubs"),
    };
    vec![deed(told)]
}

/// Returns the verb, the object and a description of the changes for a write, or `None` if it changes nothing.
fn describe_write(state: &State, write: &Write) -> Option<(&'static str, String, String)> {
    let key = write.key();
    let read = |body: &str| serde_json::from_str::<Value>(body).unwrap_or_default();
    let (verb, detail) = match write {
        Write::Create { body, .. } if affects_access(key) => {
            let (nothing, new) = (json!({"spec": {}}), read(body));
            let changes = changes::of_write(Part::Main, &nothing, &new);
            let is_shown =
                |change: &&FieldChange<'_>| matches!(change.path.as_slice(), ["data" | "spec", ..] | [_, "labels", ..]);
            ("create", join_details(changes.iter().filter(is_shown).map(|change| describe_change(key, change))))
        }
        Write::Create { body, .. } if key.kind == Kind::Application => {
            let new = read(body);
            let said = |field| Some(format!("spec.{field}: {}", json::at(&new, &["spec", field])?));
            ("create", join_details(["project", "destination"].into_iter().filter_map(said)))
        }
        Write::Create { body, .. } if state.is_write_annotated(body, TOKEN_IDS_ANNOTATION) => {
            ("create", tokens(&read(body)))
        }
        Write::Create { .. } => ("create", String::new()),
        Write::Delete { .. } => ("delete", String::new()),
        Write::Replace { part, body, sealed, .. } => {
            let (old, new) = (state.object(key)?.value(), read(body));
            let changes = changes::of_write(*part, &old, &new);
            if changes.is_empty() && sealed.is_none() {
                return None;
            }
            let is_sync = changes.iter().any(|change| change.path == ["operation"] && change.new.is_object());
            let shown = changes
                .iter()
                .filter(|change| change.path.last() != Some(&"kubectl.kubernetes.io/last-applied-configuration"));
            let holder =
                manifest::annotation(&new, TOKEN_HOLDER_ANNOTATION).map(|holder| format!("tokens of {holder}"));
            let fields = holder.into_iter().chain(shown.map(|change| describe_change(key, change)));
            let fields = fields.chain(sealed.as_ref().map(|_| "data".to_owned()));
            let verb = match new.pointer("/operation/sync").filter(|_| is_sync) {
                Some(sync) if is_rollback(&old, sync) => "rollback",
                Some(_) => "sync",
                None => "update",
            };
            let target = ApplicationStatus::of(&old).sync().revision();
            (verb, join_details(fields.chain((is_sync && !target.is_empty()).then(|| format!("Git was at {target}")))))
        }
    };
    Some((verb, key.to_string(), detail))
}

/// Returns whether an object affects access control: an AppProject, a Cluster, `argocd-cm` or the RBAC ConfigMap.
fn affects_access(key: &ObjectKey) -> bool {
    matches!(key.kind, Kind::AppProject | Kind::Cluster)
        || (key.kind == Kind::ConfigMap && [POLICY_CONFIG_MAP, SETTINGS_CONFIG_MAP].contains(&key.name.name.as_str()))
}

/// Describes the owner and the IDs of the tokens in a Secret.
fn tokens(secret: &Value) -> String {
    let [holder, ids] = [TOKEN_HOLDER_ANNOTATION, TOKEN_IDS_ANNOTATION]
        .map(|name| manifest::annotation(secret, name).unwrap_or_default());
    format!("tokens of {holder}: {ids}")
}

fn describe_change(key: &ObjectKey, FieldChange { path, old, new }: &FieldChange<'_>) -> String {
    let field = path.join(".");
    match (key.kind, path.as_slice()) {
        (Kind::Secret, ["metadata", "annotations", TOKEN_IDS_ANNOTATION]) => format!("{field}: {old} -> {new}"),
        (Kind::Secret, _) => field,
        (Kind::ConfigMap, ["data", _]) if key.name.name == POLICY_CONFIG_MAP => {
            format!("{field}: {}", diff_lines(old, new))
        }
        (Kind::ConfigMap, ["data", name]) if key.name.name == SETTINGS_CONFIG_MAP && is_of_account(name) => {
            format!("{field}: {old} -> {new}")
        }
        (Kind::AppProject, ["spec", "roles" | "sourceNamespaces"]) => format!("{field}: {}", diff_lines(old, new)),
        (_, ["operation"]) if new.is_object() => {
            let said = |name: &str| json::at(new, &["sync", name]).map(|value| format!(" {name}={value}"));
            field
                + &["revision", "revisions", "prune", "dryRun", "syncOptions", "syncStrategy", "resources"]
                    .into_iter()
                    .filter_map(said)
                    .collect::<String>()
        }
        (_, ["metadata", "annotations", name]) if name.starts_with("windlass.io/") => {
            format!("{field}: {old} -> {new}")
        }
        (
            _,
            ["metadata", "labels" | "finalizers", ..]
            | ["spec", "project" | "destination" | "destinations" | "syncPolicy" | "servers" | "steps", ..]
            | ["spec", "source", "targetRevision" | "path" | "chart"]
            | application_status::path::OPERATION_PHASE,
        ) => format!("{field}: {old} -> {new}"),
        _ => field,
    }
}

/// Returns whether an `argocd-cm` key sets an account's capabilities or enables it. Only these values are logged,
/// because another key could contain a password by mistake.
fn is_of_account(key: &str) -> bool {
    matches!(
        key.split('.').collect::<Vec<_>>().as_slice(),
        ["accounts", _] | ["accounts", .., "enabled"] | ["admin", "enabled"]
    )
}

/// Returns a line diff of all strings in two values, with added lines as `+[line]` and removed lines as `-[line]`.
fn diff_lines(old: &Value, new: &Value) -> String {
    let [old, new] = [old, new].map(|value| {
        let (mut lines, mut rest) = (std::collections::BTreeSet::new(), vec![value]);
        while let Some(value) = rest.pop() {
            lines.extend(
                value
                    .as_str()
                    .into_iter()
                    .flat_map(str::lines)
                    .map(str::trim)
                    .filter(|line| !line.is_empty())
                    .map(str::to_owned),
            );
            let groups = value.get("groups").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
            lines.extend(groups.map(|group| format!("g, {group}, {}", json::text(value, &["name"]))));
            rest.extend(
                value
                    .as_array()
                    .into_iter()
                    .flatten()
                    .chain(value.as_object().into_iter().flat_map(|map| map.values())),
            );
        }
        lines
    });
    let came = new.difference(&old).map(|line| format!("+[{line}]"));
    came.chain(old.difference(&new).map(|line| format!("-[{line}]"))).collect::<Vec<_>>().join(" ")
}

fn join_details(parts: impl Iterator<Item = String>) -> String {
    parts.take(TEXT_CHARS_MAX).collect::<Vec<_>>().join("; ")
}

/// The ConfigMap that contains the RBAC policy.
pub const POLICY_CONFIG_MAP: &str = "argocd-rbac-cm";
