//! The states of a Rollout's members.

use std::{collections::BTreeMap, sync::Arc};

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeMap as _};
use windlass_model::{
    ids::NamespacedName,
    resource::{RolloutMember, RolloutSpec},
};

use super::MemberState;

/// The state of each Rollout member that has an outcome, with a count for each state. Thousands of members report one
/// by one, so neither updating nor counting may iterate over all of them.
#[derive(Clone, Debug, Default)]
pub struct Members {
    states: RedBlackTreeMapSync<NamespacedName, MemberState>,
    /// The result of [`Self::compact`]. While it is set, `states` is empty.
    positional: Option<PositionalStates>,
    counts: BTreeMap<MemberState, usize>,
}

/// One state for each member of a spec's first step. Those members are sorted by name.
#[derive(Clone, Debug)]
struct PositionalStates {
    spec: Arc<RolloutSpec>,
    states: Arc<[MemberState]>,
}

fn first_step(spec: &RolloutSpec) -> &[RolloutMember] {
    spec.steps.first().map(|step| step.members.as_slice()).unwrap_or_default()
}

impl PositionalStates {
    fn iter(&self) -> impl Iterator<Item = (&NamespacedName, MemberState)> {
        first_step(&self.spec).iter().map(|member| &member.application).zip(self.states.iter().copied())
    }
}

impl Members {
    /// Returns the state of a member, or `None` if it has no outcome yet.
    #[must_use]
    pub fn get(&self, application: &NamespacedName) -> Option<MemberState> {
        let Some(PositionalStates { spec, states }) = &self.positional else {
            return self.states.get(application).copied();
        };
        states.get(first_step(spec).binary_search_by(|it| it.application.cmp(application)).ok()?).copied()
    }

    /// Returns the members that have an outcome, sorted by Application name.
    pub fn iter(&self) -> impl Iterator<Item = (&NamespacedName, MemberState)> {
        let named = self.states.iter().map(|(name, state)| (name, *state));
        named.chain(self.positional.iter().flat_map(PositionalStates::iter))
    }

    /// Returns the number of members that have an outcome.
    #[must_use]
    pub fn len(&self) -> usize {
        self.counts.values().sum()
    }

    /// Returns whether no member has an outcome yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of members in `state`.
    #[must_use]
    pub fn count(&self, state: MemberState) -> usize {
        self.counts.get(&state).copied().unwrap_or_default()
    }

    /// Clears the outcome of a member, which is then in progress again.
    pub(crate) fn remove(&mut self, application: &NamespacedName) {
        if let Some(positional) = self.positional.take() {
            self.states = positional.iter().map(|(name, state)| (name.clone(), state)).collect();
        }
        let Some(count) = self.get(application).and_then(|before| self.counts.get_mut(&before)) else { return };
        *count = count.saturating_sub(1);
        self.states.remove_mut(application);
    }

    pub(crate) fn insert(&mut self, application: NamespacedName, state: MemberState) {
        self.remove(&application);
        *self.counts.entry(state).or_default() += 1;
        self.states.insert_mut(application, state);
    }

    /// Drops the names if `spec` has the same ones, which changes no result. The next update must copy them back.
    pub(super) fn compact(&mut self, spec: &Arc<RolloutSpec>) {
        let names = first_step(spec).iter().map(|member| &member.application);
        if self.positional.is_none() && names.len() == self.len() && names.eq(self.states.keys()) {
            let states = std::mem::take(&mut self.states).values().copied().collect();
            self.positional = Some(PositionalStates { spec: Arc::clone(spec), states });
        }
    }
}

impl PartialEq for Members {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Members {}

impl Serialize for Members {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.iter().try_for_each(|(name, state)| map.serialize_entry(name, &state))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut members = Self::default();
        for (application, state) in BTreeMap::deserialize(deserializer)? {
            members.insert(application, state);
        }
        Ok(members)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*, sample::select};
    use windlass_model::{
        ids::Digest,
        resource::{RolloutCause, RolloutStep},
    };
    use windlass_protocol::codec;

    use super::*;

    const STATES: [MemberState; 3] = [MemberState::Proven, MemberState::Manual, MemberState::Failed];

    fn name(text: &str) -> NamespacedName {
        NamespacedName::new("argocd", text)
    }

    fn spec(names: &[String]) -> Arc<RolloutSpec> {
        let member = |text: &String| RolloutMember {
            application: name(text),
            cluster: String::new(),
            digest: Digest::of(b""),
            previous: None,
        };
        Arc::new(RolloutSpec {
            owner_kind: String::new(),
            owner: name("set"),
            cause: RolloutCause::Commit,
            revision: String::new(),
            steps: vec![RolloutStep { members: names.iter().map(member).collect() }],
        })
    }

    proptest! {
        #[test]
        fn compaction_changes_neither_the_states_nor_their_bytes(
            names in vec("[a-c]", 0..4),
            writes in vec(("[a-c]", option::of(select(&STATES[..]))), 1..40),
        ) {
            let (spec, mut members, mut model) = (spec(&names), Members::default(), BTreeMap::new());
            for (text, state) in writes {
                if let Some(state) = state {
                    members.insert(name(&text), state);
                    model.insert(name(&text), state);
                } else {
                    members.remove(&name(&text));
                    model.remove(&name(&text));
                }
                members.compact(&spec);
                prop_assert_eq!(members.positional.is_some(), model.keys().map(|it| &it.name).eq(&names));
                prop_assert_eq!(codec::to_bytes(&members, 1_000).unwrap(), codec::to_bytes(&model, 1_000).unwrap());
                for name in ["a", "b", "c"].map(name) {
                    prop_assert_eq!(members.get(&name), model.get(&name).copied());
                }
                for state in STATES {
                    prop_assert_eq!(members.count(state), model.values().filter(|it| **it == state).count());
                }
            }
        }
    }
}
