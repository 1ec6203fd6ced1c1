//! Generates the histories of a Helm release.

use windlass_test_support::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Installs or upgrades the release with new values. The hooks of the event `fails` fail, unless it is empty.
    Deploy {
        extra: bool,
        fails: &'static str,
    },
    /// Windlass takes over a release that Helm has deployed so far.
    Takeover,
    /// A sync without a change, which Helm has no counterpart for.
    Sync,
    /// Returns to the revision before the last one.
    Rollback,
    RotatePassword,
    /// Deletes the Secret of Windlass' release, and syncs. Helm's release is what the result must equal.
    DeleteSecret,
    /// Deletes the record of Windlass' release, which the agent must restore before its Pod is replaced.
    DeleteRecord,
}

/// The steps before a new agent Pod, those before a new hub, and the rest.
pub(super) type History = [Vec<Step>; 3];

pub(super) fn generate(random: &mut Random, number: usize) -> History {
    let mut first = match number % 3 {
        0 => vec![Step::Deploy { extra: true, fails: "pre-install" }, deploy(random)],
        1 => vec![deploy(random), deploy(random), Step::Takeover],
        _ => vec![deploy(random), Step::Takeover],
    };
    if random.chance(30) {
        first.retain(|step| *step != Step::Takeover);
    }
    let mut history = [first, vec![Step::Sync], Vec::new()];
    for (offset, steps) in history.iter_mut().enumerate() {
        // Every episode occurs in a run of two histories.
        let episode = if number < 2 { number * 3 + offset } else { random.below(6) };
        steps.extend(match episode {
            0 => vec![Step::RotatePassword, deploy(random)],
            1 => vec![deploy(random), deploy(random), Step::Rollback, deploy(random)],
            2 => vec![Step::Deploy { extra: true, fails: "pre-upgrade" }, deploy(random)],
            3 => vec![deploy(random), Step::DeleteSecret],
            4 => vec![Step::Deploy { extra: false, fails: "post-upgrade" }, deploy(random)],
            _ => vec![Step::Sync, deploy(random)],
        });
    }
    history[0].push(Step::DeleteRecord);
    history
}

fn deploy(random: &mut Random) -> Step {
    Step::Deploy { extra: random.chance(50), fails: "" }
}
