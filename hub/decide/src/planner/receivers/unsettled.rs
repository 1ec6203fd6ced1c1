//! Tells the receivers that a removal found from those that a later change has made unknown.
//!
//! Without this, data would wait for a moment at which the hub evaluates nothing in its cluster. A busy hub has none.

use std::collections::BTreeSet;

use windlass_hub_core::{
    ObjectKey, State,
    app_of_apps::{self, DEPTH_MAX},
};

use super::{Delay, Reach, Receiver};

/// The receivers that have been unknown since one removal was found, as of one search.
#[derive(Debug, Default)]
pub struct Unsettled {
    searched: BTreeSet<Reach>,
    keys: BTreeSet<ObjectKey>,
}

impl Unsettled {
    /// Records the receivers of one reach. An evaluation becomes [`Delay::EvaluatingLaterChange`] unless the `previous`
    /// search found the receiver, or an owner that may have written it since.
    pub fn record(&mut self, previous: Option<&Self>, state: &State, reach: &Reach, receivers: &mut [Receiver]) {
        let previous = previous.filter(|previous| previous.searched.contains(reach));
        for receiver in receivers {
            let is_later = receiver.delay == Delay::Evaluating
                && previous.is_some_and(|it| !with_owners(state, &receiver.key).any(|key| it.keys.contains(&key)));
            if is_later {
                receiver.delay = Delay::EvaluatingLaterChange;
            } else {
                self.keys.insert(receiver.key.clone());
            }
        }
        self.searched.insert(reach.clone());
    }
}

/// Returns an object, followed by the ApplicationSets and parents above it.
fn with_owners<'a>(state: &'a State, key: &ObjectKey) -> impl Iterator<Item = ObjectKey> + use<'a> {
    let owner = move |key: &ObjectKey| {
        let set = Some(app_of_apps::owner(state, key)).filter(|set| set != key);
        set.or_else(|| Some(ObjectKey::application(state.object(key)?.parent(state.control_namespace())?)))
    };
    // An ApplicationSet can be between any two Applications.
    std::iter::successors(Some(key.clone()), owner).take(2 * DEPTH_MAX + 2)
}
