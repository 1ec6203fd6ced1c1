//! Collects all guards of an Application on the agent's side.
//!
//! Invariant: [`collect`] is the agent's only source of [`Guards`], and [`LocalFacts`] has no default. A reconciler derives
//! the facts from its whole state, in `sync/decision/permits.rs`. Only the forecast of an import lacks that state.

use windlass_model::status::blocker::{Guard, Guards};
use windlass_protocol::rules::ApplicationRules;

/// The causes that depend on the agent's state, on the time or on the version to deploy.
#[derive(Clone, Copy)]
pub(crate) struct LocalFacts {
    /// Whether the hub has sent the release or the request, and so has already applied its own guards.
    pub(crate) is_sent_by_hub: bool,
    pub(crate) is_window_closed: bool,
    pub(crate) is_on_local_hold: bool,
    pub(crate) is_unverified: bool,
    pub(crate) is_frozen: bool,
    pub(crate) is_suspended: bool,
    pub(crate) awaits_dependency: bool,
    pub(crate) is_withdrawn: bool,
    pub(crate) is_undecryptable: bool,
    pub(crate) swaps_data: bool,
    pub(crate) replaces_generated_value: bool,
}

/// Returns all guards that apply.
pub(crate) fn collect(rules: &ApplicationRules, facts: LocalFacts) -> Guards {
    Guards::collect(|guard| match guard {
        Guard::Paused => rules.skip_reconcile,
        Guard::UndeletePeriod => rules.is_in_undelete_period,
        Guard::ObserveMode => rules.observes,
        Guard::SyncWindow => facts.is_window_closed,
        // A restore changes nothing in a cluster, so a release that arrived before it is still deployed.
        Guard::Held => rules.is_held && !facts.is_sent_by_hub,
        Guard::LocalHold => facts.is_on_local_hold,
        Guard::UnverifiedSignature => facts.is_unverified,
        Guard::Frozen => facts.is_frozen,
        Guard::Dependency => facts.awaits_dependency,
        Guard::Quarantined => facts.is_withdrawn && !facts.is_sent_by_hub,
        Guard::Undecryptable => facts.is_undecryptable,
        Guard::DataSwap => facts.swaps_data,
        Guard::GeneratedValue => facts.replaces_generated_value,
        Guard::RolloutDecision => facts.is_suspended,
        // The hub sends no version that one of these stops.
        Guard::AgentTooOld | Guard::RolloutStep | Guard::UnverifiedImage => false,
    })
}

/// Returns the guards that apply to an exported release until the site's next import.
pub(crate) fn forecast(rules: &ApplicationRules) -> Guards {
    let facts = LocalFacts {
        is_sent_by_hub: true,
        is_withdrawn: false,
        is_unverified: rules.unverified,
        // The plan lists a frozen release, and notes that it waits.
        is_frozen: false,
        is_suspended: false,
        // These waits can end without an import, so the plan must show the release.
        is_window_closed: false,
        is_on_local_hold: false,
        awaits_dependency: false,
        is_undecryptable: false,
        swaps_data: false,
        replaces_generated_value: false,
    };
    collect(rules, facts)
}
