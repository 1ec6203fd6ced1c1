//! One planted bug for each invariant, which shows that the oracle can fail. A bug falsifies the facts that the rules
//! read or the transitions that they return.

use std::sync::Arc;

use windlass_formats::time::Millis;
use windlass_rollout::{Input, Plan, Transition, Version, Write};

use crate::{oracle::Rule, run};

/// The number of seeds within which each bug must be caught.
const SEEDS_MAX: u64 = 3000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    DropsApprovals,
    HidesChartInputs,
    HidesDisconnections,
    JoinsAtNewestCommit,
    SharesAllInputs,
    SeesNoRepetition,
    SeesOnlyWholeChanges,
    PrunesAtOnce,
    NeverRendersJoiners,
    DropsMinReady,
    CountsHubTime,
    DeletesDuringPause,
    HidesObserveMode,
    ToleratesAllLosses,
    ForgetsEarlierFailures,
}

impl Bug {
    pub(crate) fn tamper_with_render(self, version: &Arc<Version>, commit: usize) -> Arc<Version> {
        let inputs = version.inputs.iter();
        let inputs = match self {
            Self::HidesChartInputs => inputs.filter(|input| input.0 / 1_000_000 != 1).collect(),
            Self::SharesAllInputs => inputs.chain([Input::of(&[&commit.to_string()])]).collect(),
            _ => inputs.collect(),
        };
        Arc::new(Version { inputs, ..(**version).clone() })
    }

    pub(crate) fn tamper_with_plan(self, plan: &mut Plan) {
        for step in &mut plan.steps {
            step.rules.approval &= self != Self::DropsApprovals;
            if self == Self::DropsMinReady {
                step.rules.min_ready = Millis(0);
            }
        }
    }

    pub(crate) fn tamper_with_transition(self, transition: &mut Transition) {
        for write in transition.writes.iter_mut().filter(|_| self == Self::ForgetsEarlierFailures) {
            if let Write::Member(_, _, member) = write {
                Arc::make_mut(member).extension.failing_inputs = windlass_rollout::Inputs::default();
            }
        }
        for write in transition.writes.iter_mut().filter(|_| self == Self::PrunesAtOnce) {
            if let Write::Track(_, track, Some(_)) = write {
                Arc::make_mut(track).guard.keeps_data = false;
            }
        }
    }
}

#[test]
fn each_planted_bug_breaks_its_invariant() {
    for (bug, rule) in [
        (Bug::DropsApprovals, Rule::Order),
        (Bug::HidesChartInputs, Rule::Coverage),
        (Bug::HidesDisconnections, Rule::Canary),
        (Bug::JoinsAtNewestCommit, Rule::CatchUp),
        (Bug::SharesAllInputs, Rule::Rollback),
        (Bug::SeesNoRepetition, Rule::Quarantine),
        (Bug::SeesOnlyWholeChanges, Rule::Quarantine),
        (Bug::PrunesAtOnce, Rule::Data),
        (Bug::NeverRendersJoiners, Rule::Convergence),
        (Bug::DropsMinReady, Rule::Success),
        (Bug::CountsHubTime, Rule::Site),
        (Bug::DropsApprovals, Rule::Removal),
        (Bug::DeletesDuringPause, Rule::Removal),
        (Bug::ToleratesAllLosses, Rule::Loss),
        (Bug::HidesObserveMode, Rule::Blame),
    ] {
        let breaks = |seed: u64, bug| run(seed, bug, false).violation.is_some_and(|it| it.rule == rule);
        let seed = (0..SEEDS_MAX).find(|seed| breaks(*seed, Some(bug)) && !breaks(*seed, None));
        println!("{bug:?} breaks {rule:?} in seed {seed:?}");
        assert!(seed.is_some(), "no seed shows that {bug:?} breaks {rule:?}");
    }
}
