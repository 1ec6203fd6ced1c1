//! The results of config management plugins, by the inputs that they were computed from.
//!
//! A plugin can print different manifests on every run. Invariant: while an Application's inputs stay the same, every
//! leader uses the bundle that was recorded first, until a remote input changes or a user requests a hard refresh.
//!
//! A record does not protect its bundle from garbage collection. A bundle that nothing else refers to is not deployed,
//! so a new run can replace it.

use serde::{Deserialize, Serialize};
use windlass_model::ids::{Digest, NamespacedName};

use super::State;
use crate::Command;

/// The number of runs that are recorded for one Application. Syncs of other revisions add runs too.
pub const PLUGIN_RUNS_MAX: usize = 4;

/// One successful rendering of an Application that used a plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginRun {
    /// The digest of the sources, commits and variables.
    pub inputs: Digest,
    pub bundle: Digest,
    /// The names of the plugins that were used.
    pub plugins: Vec<String>,
    /// The tool of each source, separated by commas.
    pub source_type: String,
    pub warnings: Vec<String>,
    /// For each source, the files that were skipped because they cannot be parsed as manifests.
    pub unreadable: Vec<Vec<String>>,
    /// Set if a hard refresh or a remote input has changed the output for these inputs.
    pub replaced: Option<ReplacedOutput>,
    /// Whether a hard refresh has started and not yet succeeded. A new leader continues it.
    pub is_refreshing: bool,
    /// The fingerprint of the remote inputs of the other sources. The encoding of a run is frozen, so the log and the
    /// snapshot store it beside the run.
    #[serde(skip)]
    pub remotes: Option<Digest>,
}

/// The deployments whose plugin output has been replaced. A rollback cannot restore them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedOutput {
    /// The revision that was rendered again.
    pub revision: String,
    /// The ID of the newest history entry at the time of the refresh.
    pub history_id: u64,
}

/// The recorded runs of one Application, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginRuns {
    /// The UID of the Application.
    pub uid: String,
    pub runs: Vec<PluginRun>,
}

/// A change to the recorded runs of an Application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginRunChange {
    pub application: NamespacedName,
    pub uid: String,
    /// The new run, or `None` if the Application no longer uses a plugin.
    pub run: Option<PluginRun>,
    /// The bundle that the proposer found recorded for the same inputs. The run is ignored if another one is recorded.
    pub replaces: Option<Digest>,
}

impl From<PluginRunChange> for Command {
    fn from(change: PluginRunChange) -> Self {
        let change = Box::new(change);
        match change.run.as_ref().and_then(|run| run.remotes) {
            Some(remotes) => Self::PluginRunWithRemotes { change, remotes },
            None => Self::PluginRun { change },
        }
    }
}

impl PluginRuns {
    /// Returns decoded runs with their [`PluginRun::remotes`].
    pub(crate) fn with_remotes(mut self, remotes: Vec<Option<Digest>>) -> Self {
        for (run, remotes) in self.runs.iter_mut().zip(remotes) {
            run.remotes = remotes;
        }
        self
    }

    /// Adds a run, and drops the oldest one beyond the limit. The run that produced `target` is never dropped.
    pub(crate) fn add(&mut self, run: PluginRun, replaces: Option<Digest>, target: Option<Digest>) {
        if self.runs.iter().any(|known| known.inputs == run.inputs && Some(known.bundle) != replaces) {
            return;
        }
        self.runs.retain(|known| known.inputs != run.inputs);
        if self.runs.len() >= PLUGIN_RUNS_MAX {
            let deployed = self.runs.iter().rposition(|known| Some(known.bundle) == target);
            self.runs.remove(usize::from(deployed == Some(0)));
        }
        self.runs.push(run);
    }
}

impl State {
    /// Returns the recorded plugin runs of an Application, oldest first.
    #[must_use]
    pub fn plugin_runs(&self, application: &NamespacedName, uid: &str) -> &[PluginRun] {
        let record = self.plugin_runs.get(application).filter(|record| record.uid == uid);
        record.map(|record| record.runs.as_slice()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn run(inputs: u8, bundle: u8) -> PluginRun {
        PluginRun {
            inputs: Digest::of(&[inputs]),
            bundle: Digest::of(&[bundle]),
            plugins: Vec::new(),
            replaced: None,
            is_refreshing: false,
            remotes: None,
            source_type: String::new(),
            warnings: Vec::new(),
            unreadable: Vec::new(),
        }
    }

    #[test]
    fn a_run_is_replaced_only_by_a_proposer_that_has_seen_it() {
        let mut record = PluginRuns { uid: String::new(), runs: vec![run(0, 0)] };
        record.add(run(0, 1), Some(run(0, 0).bundle), None);
        record.add(run(0, 2), Some(run(0, 0).bundle), None);
        assert_eq!(record.runs, [run(0, 1)]);
    }

    proptest! {
        #[test]
        fn a_snapshot_keeps_the_remote_inputs_of_each_run(remotes in prop::collection::vec(any::<Option<u8>>(), 0..5)) {
            let runs = remotes.iter().map(|it| PluginRun { remotes: it.map(|it| Digest::of(&[it])), ..run(0, 0) });
            let (name, runs) = (NamespacedName::new("argocd", "web"), runs.collect::<Vec<_>>());
            let (mut state, mut records) = (State::default(), Vec::new());
            state.meta.version = crate::STATE_VERSION;
            state.plugin_runs.insert_mut(name.clone(), PluginRuns { uid: String::new(), runs: runs.clone() }.into());
            let keep = |record| {
                records.push(record);
                Ok(())
            };
            crate::snapshot::write::<crate::snapshot::SnapshotError>(&state, keep).unwrap();
            let loaded = crate::snapshot::read(records.iter().map(Vec::as_slice)).unwrap();
            prop_assert_eq!(loaded.plugin_runs(&name, ""), runs.as_slice());
        }

        #[test]
        fn the_run_of_the_target_survives_all_other_runs(later in prop::collection::vec((0_u8..12, 1_u8..9), 0..40)) {
            let deployed = run(0, 0);
            let mut record = PluginRuns { uid: String::new(), runs: vec![deployed.clone()] };
            for (inputs, bundle) in later {
                record.add(run(inputs, bundle), None, Some(deployed.bundle));
                prop_assert!(record.runs.len() <= PLUGIN_RUNS_MAX);
                prop_assert_eq!(record.runs.iter().find(|it| it.inputs == deployed.inputs), Some(&deployed));
                prop_assert!(record.runs.iter().any(|it| it.inputs == Digest::of(&[inputs])));
            }
        }
    }
}
