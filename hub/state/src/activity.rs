//! Counts the commands that this hub has applied, by the class of loops that must react to them.

use tokio::time::Instant;
use windlass_hub_core::{ChangeType, Effect};
use windlass_model::resource::Kind;

/// A class of applied commands. Each class contains the ones after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    /// Every command, including a clock tick that only advances the time.
    Ticks,
    /// Every other command.
    Changes,
    /// A command that changes an object, except an Event or the status of an Application, ApplicationSet, Cluster or
    /// Rollout.
    Definitions,
}

impl Input {
    /// Returns the narrowest class of an applied command.
    pub(crate) fn of(is_tick: bool, effects: &[Effect]) -> Self {
        let changes_definition = |effect: &Effect| match effect {
            Effect::Object(change) => match change.kind() {
                Kind::Event => false,
                Kind::Application | Kind::ApplicationSet | Kind::Cluster | Kind::Rollout => {
                    change.change != ChangeType::Modified || !change.is_status_only()
                }
                _ => true,
            },
            _ => false,
        };
        if effects.iter().any(changes_definition) {
            Self::Definitions
        } else if is_tick && effects.is_empty() {
            Self::Ticks
        } else {
            Self::Changes
        }
    }
}

/// The number of commands of each [`Input`] class that this hub has applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Activity {
    ticks: u64,
    changes: u64,
    definitions: u64,
    pub(crate) changed_at: Instant,
    pub(crate) started_at: Instant,
}

impl Activity {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self { ticks: 0, changes: 0, definitions: 0, changed_at: now, started_at: now }
    }

    pub(crate) fn record(&mut self, input: Input) {
        self.ticks += 1;
        if input >= Input::Changes {
            self.changes += 1;
            self.changed_at = Instant::now();
        }
        self.definitions += u64::from(input == Input::Definitions);
    }

    /// Returns the narrowest class of the commands that were applied since `earlier`.
    pub(crate) const fn since(&self, earlier: &Self) -> Option<Input> {
        if self.definitions != earlier.definitions {
            Some(Input::Definitions)
        } else if self.changes != earlier.changes {
            Some(Input::Changes)
        } else if self.ticks != earlier.ticks {
            Some(Input::Ticks)
        } else {
            None
        }
    }
}
