//! Tracks the hooks that a parent's agent has skipped. An older agent starts no automated sync if no resource differs.
//!
//! Invariant: a wave's hooks have run only if the agent has reported a sync of that wave. An older agent's self-heal looks like
//! an automated sync, so its result must list the hooks too. The record is stored in the part's sync options, so it survives a
//! change of leader at every state version.

use serde_json::Value;
use windlass_formats::{json, time::Millis};
use windlass_hub_core::state::AssignmentRecord;
use windlass_model::status::OperationPhase;
use windlass_protocol::message::{AssignmentPolicy, Detail};

/// The prefix of the sync option for [`HookRecord::awaited`].
const AWAITED_OPTION: &str = "windlass.io/awaited-hooks=";
/// The prefix of the sync option for an entry of [`HookRecord::skipped`].
const SKIPPED_OPTION: &str = "windlass.io/skipped-hooks=";
/// The sync option for [`HookRecord::had_older_agent`].
const OLDER_AGENT_OPTION: &str = "windlass.io/hooks-for-older-agent=true";
/// The number of hooks that are named for one wave.
const NAMES_MAX: usize = 5;

/// The hooks of a parent's last sync that are not known to have run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HookRecord {
    /// The names of the hooks of each wave that the agent has applied without a sync.
    skipped: Vec<String>,
    /// The finish time of the agent's last operation before the current wave, and the names of that wave's hooks.
    awaited: Option<(Millis, String)>,
    /// Whether the agent was not known to be current when the awaited hooks were released.
    had_older_agent: bool,
}

/// Returns the names of a wave's hooks for a message, or "" if it has none.
pub(crate) fn list_names<'a>(hooks: impl Iterator<Item = &'a Value>) -> String {
    let describe = |hook: &Value| {
        let name = json::text(hook, &["metadata", "name"]);
        let name = if name.is_empty() { json::text(hook, &["metadata", "generateName"]) } else { name };
        format!("{}/{name}", json::text(hook, &["kind"]))
    };
    let mut names: Vec<String> = hooks.map(describe).collect();
    let omitted = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    names.extend((omitted > 0).then(|| format!("{omitted} more")));
    names.join(", ")
}

/// Returns whether the hooks of a part's applied wave have run, or `None` while that depends on the result of an operation
/// that `detail` lacks. `may_be_older` is whether the agent is not known to be current.
pub(crate) fn have_run(part: &AssignmentRecord, may_be_older: bool, detail: Option<&Detail>) -> Option<bool> {
    let record = HookRecord::of(part);
    let Some((after, _)) = record.awaited else { return Some(true) };
    let released = part.released.as_ref().map(|bundle| bundle.digest);
    let report = part.receipt.as_ref().and_then(|receipt| receipt.operation.as_ref());
    let report = report.filter(|it| Some(it.bundle) == released && it.finished_at != Some(after));
    let Some(report) = report else { return Some(false) };
    let has_succeeded = report.phase == OperationPhase::Succeeded;
    if report.id.is_some() {
        return Some(has_succeeded);
    }
    if !may_be_older && !record.had_older_agent {
        // A current agent heals only after a sync of the wave.
        return Some(true);
    }
    let is_of_report =
        |it: &&Detail| it.sync_started_at.is_empty() || it.sync_started_at == report.started_at.rfc3339();
    let lines = &detail.filter(is_of_report).filter(|_| report.phase.is_final())?.sync_result;
    // Before 0.4.0, a hook has no type, and only a hook ends without a status.
    let mut hooks = lines.iter().filter(|line| !line.hook_type.is_empty() || line.status.is_empty());
    Some(has_succeeded && hooks.any(|line| line.hook_phase == "Succeeded"))
}

impl HookRecord {
    pub(crate) fn of(part: &AssignmentRecord) -> Self {
        let options = &part.policy.sync_options;
        let skipped = options.iter().filter_map(|it| it.strip_prefix(SKIPPED_OPTION)).map(str::to_owned).collect();
        let awaited = options.iter().find_map(|it| {
            let (after, names) = it.strip_prefix(AWAITED_OPTION)?.split_once(' ')?;
            Some((Millis(after.parse().ok()?), names.to_owned()))
        });
        Self { skipped, awaited, had_older_agent: options.iter().any(|it| it == OLDER_AGENT_OPTION) }
    }

    /// Returns the record after the end of the current wave.
    pub(crate) fn finish_wave(mut self, has_run: bool) -> Self {
        let awaited = self.awaited.take().filter(|_| !has_run);
        self.skipped.extend(awaited.map(|(_, names)| names));
        self.had_older_agent = false;
        self
    }

    /// Returns the record for the release of a wave with the hooks `names`. `earlier` has the hooks of the waves before it,
    /// so the first wave of a sync starts a new record.
    pub(crate) fn start_wave(mut self, part: Option<&AssignmentRecord>, names: &str, earlier: &[&str]) -> Self {
        self.skipped.retain(|skipped| earlier.contains(&skipped.as_str()));
        let after = part.and_then(|part| part.receipt.as_ref()?.operation.as_ref()?.finished_at);
        self.awaited = (!names.is_empty()).then(|| (after.unwrap_or_default(), names.to_owned()));
        self
    }

    /// Returns the record with the kind of agent to which the wave is released.
    pub(crate) fn for_agent(self, may_be_older: bool) -> Self {
        Self { had_older_agent: may_be_older && self.awaited.is_some(), ..self }
    }

    /// Turns self-heal off while the hub waits for an older agent's hooks, because it would replace the report on them. The
    /// caller must be able to update the policy after the wave.
    pub(crate) fn suspend_self_heal(&self, policy: &mut AssignmentPolicy) {
        if let Some(automated) = policy.automated.as_mut().filter(|_| self.had_older_agent) {
            automated.self_heal = false;
        }
    }

    /// Replaces the record in a part's sync options.
    pub(crate) fn write(&self, options: &mut Vec<String>) {
        options.retain(|it| {
            !it.starts_with(SKIPPED_OPTION) && !it.starts_with(AWAITED_OPTION) && it != OLDER_AGENT_OPTION
        });
        options.extend(self.had_older_agent.then(|| OLDER_AGENT_OPTION.to_owned()));
        options.extend(self.skipped.iter().map(|names| format!("{SKIPPED_OPTION}{names}")));
        options.extend(self.awaited.iter().map(|(after, names)| format!("{AWAITED_OPTION}{} {names}", after.0)));
    }

    /// Returns the message that names the skipped hooks, if there are any.
    pub(crate) fn warning(&self) -> Option<String> {
        let names = self.skipped.join(", ");
        (!names.is_empty()).then(|| {
            format!("the agent of the Cluster named in-cluster reported no run of the hooks {names}, so they may not have run: upgrade it, then sync again")
        })
    }
}
