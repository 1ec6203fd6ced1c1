//! The guards that apply to one Application, which are the only input of [`may_release`](super::may_release).
//!
//! Invariant: no guard can be forgotten. [`Guards`] has no empty value, and [`Guards::collect`] asks about every guard. The
//! agent and the hub each have one caller, whose `match` stops compiling when a guard is added.

use super::{Guard, ReleaseAction};

impl Guard {
    /// Returns whether the table has this entry. It is for work that has already started, and gives no permit.
    #[must_use]
    pub fn stops(self, action: ReleaseAction) -> bool {
        self.stopped_actions().contains(&action)
    }

    const fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// All guards that apply to one Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guards(u32);

impl Guards {
    /// Asks for each guard whether it applies.
    pub fn collect(mut applies: impl FnMut(Guard) -> bool) -> Self {
        let mut bits = 0;
        for guard in Guard::ALL {
            if applies(*guard) {
                bits |= guard.bit();
            }
        }
        Self(bits)
    }

    /// Adds a guard that belongs to one version instead of the Application, such as a closed gate of its rollout.
    #[must_use]
    pub const fn with(self, guard: Guard, applies: bool) -> Self {
        if applies { Self(self.0 | guard.bit()) } else { self }
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) const fn has(self, guard: Guard) -> bool {
        self.0 & guard.bit() != 0
    }
}

/// The guards that stop an action. There is at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped {
    pub(super) first: Guard,
    pub(super) all: Guards,
}

impl Stopped {
    /// Returns the guard to show if there is room for only one.
    #[must_use]
    pub const fn first(self) -> Guard {
        self.first
    }

    #[must_use]
    pub const fn by(self, guard: Guard) -> bool {
        self.all.has(guard)
    }

    pub fn guards(self) -> impl Iterator<Item = Guard> {
        let mut all = Vec::from_iter(Guard::ALL.iter().copied().filter(|guard| self.by(*guard)));
        all.sort_unstable();
        all.into_iter()
    }
}
