//! Converts the operation of a parent to the operation with which the agent applies one wave.

use windlass_model::{
    ids::OperationId,
    resource::{APPLY_ONLY_OPTION, APPROVE_PRUNE_OPTION, BY_STEP_OPTION, FROM_WAVE_OPTION, OVERRIDE_OPTION},
};
use windlass_protocol::{
    message::{AssignmentPolicy, Operation, RetryPolicy},
    retry::OperationRetry,
};

/// The sync option with which an operation writes only the resources that differ.
const ONLY_DIFFERENCES: &str = "ApplyOutOfSyncOnly=true";

/// The components that support a wave as an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WaveSupport {
    /// Whether the state version lets a part have an operation.
    pub(super) has_hubs: bool,
    /// Whether the agent has `wave-operations`. An older agent runs any operation, but it would rewrite earlier waves, and
    /// its automated sync runs hooks only if a resource differs.
    pub(super) has_agent: bool,
}

impl WaveSupport {
    /// Returns the warning for a parent whose hooks the agent may skip.
    pub(super) const fn hook_warning(self) -> Option<&'static str> {
        if self.has_agent {
            return None;
        }
        Some(
            "the agent of the Cluster named in-cluster is an older version, whose automated syncs skip the hooks of a wave \
             in which no resource differs: upgrade it",
        )
    }

    /// Returns the error for a request that the agent would not obey. `has_hooks` is whether any of its waves has hooks.
    pub(super) fn refusal(self, asked: &Operation, parent: &AssignmentPolicy, has_hooks: bool) -> Option<String> {
        if let Some(option) = own_option(asked, parent).filter(|_| !(self.has_hubs && self.has_agent)) {
            return Some(format!(
                "cannot sync with {option} in the Cluster named in-cluster: upgrade its agent and all hubs, or omit the option"
            ));
        }
        // A rollout continues during an upgrade, like an automated sync.
        let is_by_step = asked.sync_options.iter().any(|option| option == BY_STEP_OPTION);
        let skips_hooks = has_hooks && !self.has_hubs && !self.has_agent && !is_by_step;
        skips_hooks
            .then(|| "cannot sync with hooks in the Cluster named in-cluster: upgrade its agent or all hubs".to_owned())
    }

    /// Returns a wave's `operation` in the form that the agent gets, or `None` if its automated sync applies the wave.
    /// `owes_hooks` is whether the wave has hooks and its sync was requested.
    pub(super) fn adapt(self, mut operation: Operation, owes_hooks: bool) -> Option<Operation> {
        if !self.has_agent {
            operation.sync_options.push(ONLY_DIFFERENCES.to_owned());
        }
        (self.has_hubs && (self.has_agent || owes_hooks)).then_some(operation)
    }
}

/// Returns the agent's operation for a wave, or `None` if its automated sync applies the wave. An automated sync needs an
/// operation to finish after `parent` has turned automated sync off.
pub(super) fn for_wave(
    asked: Option<&Operation>,
    parent: &AssignmentPolicy,
    wave: i64,
    is_last: bool,
) -> Option<Operation> {
    let mut operation = match asked {
        // The wave is the part's released bundle, and a selection never includes it.
        Some(asked) => Operation { bundle: None, resources: Vec::new(), ..asked.clone() },
        None if parent.automated.is_some() => return None,
        None => Operation {
            id: OperationId::ZERO,
            bundle: None,
            prune: false,
            dry_run: false,
            force: false,
            resources: Vec::new(),
            sync_options: vec![ONLY_DIFFERENCES.to_owned()],
            terminate: false,
            initiated_by: String::new(),
        },
    };
    operation.sync_options.push(format!("{FROM_WAVE_OPTION}={wave}"));
    if !is_last {
        // The wave lacks the later resources. If it fails, the hub retries the whole operation.
        operation.prune = false;
        let policy = RetryPolicy { limit: 0, ..RetryPolicy::default() };
        operation.sync_options.push(OperationRetry { policy, refresh: false }.to_option());
    }
    Some(operation)
}

/// Returns an option of a request that the agent's automated sync would ignore.
fn own_option<'a>(asked: &'a Operation, parent: &AssignmentPolicy) -> Option<&'a str> {
    let is_for_hub = |option: &str| {
        [APPROVE_PRUNE_OPTION, OVERRIDE_OPTION].contains(&option)
            || (option.starts_with("windlass.io/") && option != APPLY_ONLY_OPTION)
    };
    let own = asked.sync_options.iter().find(|option| !is_for_hub(option) && !parent.sync_options.contains(option));
    asked.force.then_some("force").or_else(|| own.map(String::as_str))
}

#[cfg(test)]
mod tests {
    use windlass_protocol::message::Automated;

    use super::*;

    #[test]
    fn a_requested_sync_runs_its_hooks_or_fails() {
        let parent = AssignmentPolicy::default();
        let asked = Operation { terminate: false, ..windlass_decide::planner::termination() };
        let forced = Operation { force: true, ..asked.clone() };
        let by_step = Operation { sync_options: vec![BY_STEP_OPTION.to_owned()], ..asked.clone() };
        for (has_hubs, has_agent) in [(true, true), (true, false), (false, true), (false, false)] {
            let (support, is_complete) = (WaveSupport { has_hubs, has_agent }, has_hubs && has_agent);
            assert_eq!(support.hook_warning().is_none(), has_agent);
            assert_eq!(support.refusal(&asked, &parent, true).is_none(), has_hubs || has_agent);
            assert_eq!(support.refusal(&asked, &parent, false), None);
            assert_eq!(support.refusal(&by_step, &parent, true), None);
            assert_eq!(support.refusal(&forced, &parent, false).is_none(), is_complete);
            assert_eq!(support.adapt(asked.clone(), false).is_some(), is_complete);
            let sent = support.adapt(asked.clone(), true);
            let spares_earlier_waves = sent.map(|it| it.sync_options.iter().any(|option| option == ONLY_DIFFERENCES));
            assert_eq!(spares_earlier_waves, has_hubs.then_some(!has_agent));
        }
    }

    #[test]
    fn every_wave_has_the_options_of_the_request_and_only_the_last_prunes_and_retries() {
        let manual = AssignmentPolicy::default();
        let automated = AssignmentPolicy { automated: Some(Automated::default()), ..AssignmentPolicy::default() };
        assert_eq!(for_wave(None, &automated, 0, true), None);
        let rest = for_wave(None, &manual, 0, true).unwrap();
        assert!(!rest.prune && !rest.force);

        let retry = OperationRetry { policy: RetryPolicy { limit: 3, ..RetryPolicy::default() }, refresh: false };
        let sync_options = vec!["Replace=true".to_owned(), retry.to_option()];
        let asked = Operation { prune: true, force: true, sync_options, ..rest };
        let unforced = Operation { force: false, ..asked.clone() };
        let replacing =
            AssignmentPolicy { sync_options: vec!["Replace=true".to_owned()], ..AssignmentPolicy::default() };
        assert_eq!(own_option(&asked, &replacing), Some("force"));
        assert_eq!((own_option(&unforced, &manual), own_option(&unforced, &replacing)), (Some("Replace=true"), None));
        for (is_last, limit) in [(false, 0), (true, 3)] {
            let sent = for_wave(Some(&asked), &automated, 2, is_last).unwrap();
            assert!(sent.force && sent.sync_options.starts_with(&asked.sync_options));
            assert!(sent.sync_options.contains(&format!("{FROM_WAVE_OPTION}=2")));
            assert_eq!(sent.prune, is_last);
            assert_eq!(OperationRetry::of_options(&sent.sync_options).unwrap().policy.limit, limit);
        }
    }
}
