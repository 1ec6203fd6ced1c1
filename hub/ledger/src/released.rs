//! The way in which Windlass 0.4.0 stored unsent changes and lost clusters: as values that no other rule produced.

use windlass_formats::{added::ReleasedForm, serde_with_released_form, time::Millis};

use crate::{Member, MemberState, Rollout, Wait};

/// The `degraded_since` that stood for [`Member::is_unsent`].
const UNSENT: Millis = Millis(u64::MAX / 2);

impl ReleasedForm for Member {
    fn to_released(&self) -> Self {
        let degraded_since = if self.is_unsent { Some(UNSENT) } else { self.lost_at.or(self.degraded_since) };
        Self { degraded_since, is_unsent: false, lost_at: None, ..self.clone() }
    }

    fn into_current(self) -> Self {
        match self.degraded_since {
            Some(at) if self.state == MemberState::Deferred => Self { lost_at: Some(at), degraded_since: None, ..self },
            Some(UNSENT) => Self { is_unsent: true, degraded_since: None, ..self },
            Some(_) | None => self,
        }
    }
}

impl ReleasedForm for Rollout {
    fn to_released(&self) -> Self {
        let wait = if self.wait == Wait::LostClusters { Wait::Unhealthy } else { self.wait.clone() };
        Self { wait, ..self.clone() }
    }

    fn into_current(self) -> Self {
        // Under a policy, failed Applications stop or roll back the rollout instead of making it wait.
        if self.wait == Wait::Unhealthy && !self.is_plain() { Self { wait: Wait::LostClusters, ..self } } else { self }
    }
}

serde_with_released_form!(Member);
serde_with_released_form!(Rollout);

#[cfg(test)]
mod tests {
    use windlass_protocol::codec::Layout;

    use super::*;
    use crate::RolloutId;

    #[test]
    fn the_members_of_the_release_get_their_own_fields_and_keep_their_bytes() {
        let member =
            |state, degraded_since| Member { state, degraded_since, ..Member::new(None, RolloutId(1), vec![0]) };
        let (updating, deferred) = (MemberState::Updating, MemberState::Deferred);
        for (released, current) in [
            (member(updating, Some(UNSENT)), Member { is_unsent: true, ..member(updating, None) }),
            (member(deferred, Some(Millis(7))), Member { lost_at: Some(Millis(7)), ..member(deferred, None) }),
            (member(updating, Some(Millis(7))), member(updating, Some(Millis(7)))),
        ] {
            let stored = Layout::Positional.encode(&released, 100).unwrap();
            assert_eq!(Layout::Positional.decode::<Member>(&stored).unwrap(), current);
            assert_eq!(Layout::Positional.encode(&current, 100).unwrap(), stored);
            assert_eq!(Layout::Named.decode(&Layout::Named.encode(&current, 1_000).unwrap()), Ok(current));
        }
    }
}
