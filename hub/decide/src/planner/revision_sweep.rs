//! Keeps `status.sync.revision` at the head of the branch when commits do not change an Application's manifests.
//!
//! A sweep visits the Applications in the order of their names, one step per planning pass, so it never delays a
//! deployment by more than one log entry. Commits that arrive during a sweep share the next one.
//!
//! Invariant: a command moves an Application only to the revision that the planner found for that Application, and
//! when the sweep is idle, no Application is behind.

use std::collections::{BTreeMap, BTreeSet};

use windlass_hub_core::{
    command::{Command, ENVELOPE_OBJECTS_MAX},
    state::{ObjectRecord, RevisionAdvance, State},
};
use windlass_model::ids::NamespacedName;

/// The maximum number of Applications that one step examines.
const EXAMINED_MAX: usize = 10_000;
/// The maximum number of distinct revisions in one command. It keeps the log entry small.
const MOVES_MAX: usize = 50;

/// A leader's position in the search for Applications whose status shows an earlier revision.
#[derive(Debug, Default)]
pub struct RevisionSweep {
    /// The first Application of the next step, or `None` between two sweeps.
    next: Option<NamespacedName>,
    /// The planner's change counter when the last sweep started. `None` makes another sweep start.
    started_at: Option<u64>,
}

impl RevisionSweep {
    /// Returns whether no further step is needed until the planner's results change.
    #[must_use]
    pub const fn is_idle(&self) -> bool {
        self.next.is_none() && self.started_at.is_some()
    }

    /// Takes one step, and returns the command to propose if an Application is behind.
    ///
    /// `changes` increases whenever a result of `newest` may have changed. `newest` returns the newest revision that
    /// is known to render an Application's target.
    pub fn step(
        &mut self,
        state: &State,
        changes: u64,
        newest: impl Fn(&NamespacedName, &ObjectRecord) -> Option<String>,
    ) -> Option<Command> {
        if self.next.is_none() && self.started_at.replace(changes) == Some(changes) {
            return None;
        }
        let first = self.next.take().unwrap_or_else(|| NamespacedName::new("", ""));
        let (mut moves, mut examined, mut behind) = (BTreeMap::new(), Vec::new(), 0);
        for (index, (name, record)) in state.applications_from(&first).enumerate() {
            if index >= EXAMINED_MAX || behind >= ENVELOPE_OBJECTS_MAX || moves.len() >= MOVES_MAX {
                self.next = Some(name.clone());
                break;
            }
            let Some(shown) = state.rendered_revision(name, record) else { continue };
            let wanted = newest(name, record).filter(|wanted| wanted != shown);
            if let Some(wanted) = &wanted {
                behind += 1;
                moves.entry(shown.to_owned()).or_insert_with(|| wanted.clone());
            }
            // The range starts at the first Application that is behind.
            if behind > 0 {
                examined.push((name, shown, wanted));
            }
        }
        let first = examined.first()?.0.clone();
        let (mut last, mut except) = (first.clone(), BTreeSet::new());
        for (name, shown, wanted) in examined {
            match moves.get(shown) {
                Some(to) if wanted.as_ref() == Some(to) => last.clone_from(name),
                Some(_) if except.len() >= ENVELOPE_OBJECTS_MAX => {
                    self.next = Some(name.clone());
                    break;
                }
                Some(_) => drop(except.insert(name.clone())),
                None => {}
            }
        }
        except.retain(|name| *name < last);
        // Another sweep finds the Applications that the command skips, and those that need another revision.
        self.started_at = None;
        let advance = RevisionAdvance { seen: state.meta().revision, first, last, moves, except };
        Some(Command::AdvanceRevisions { advance: Box::new(advance) })
    }
}
