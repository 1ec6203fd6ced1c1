//! Clusters that join while the newest commit is on its way to the others, or held.

use std::collections::BTreeMap;

use windlass_protocol::ids::NamespacedName;

use crate::{
    apply::{Transaction, within_limit},
    command::{Joined, Rejection},
    state::{Newcomer, ObjectKey},
};

impl Transaction {
    /// Who has nothing yet gets what the others of its set have completed; for the newest commit it waits as they do.
    pub(in crate::apply) fn join(&mut self, joined: &[Joined]) -> Result<(), Rejection> {
        within_limit(joined.len())?;
        let newcomers = self.state.newcomers(joined.iter().map(|one| &one.application)).into_iter();
        let newcomers: BTreeMap<NamespacedName, Newcomer> =
            newcomers.map(|newcomer| (newcomer.application.clone(), newcomer)).collect();
        for Joined { application, uid, bundle } in joined {
            // What was rendered for another commit, or another object of this name, is planned anew.
            let newcomer = newcomers.get(application).filter(|newcomer| newcomer.revision == bundle.revision);
            let record = self.state.assignment(application).filter(|record| record.uid == *uid).cloned();
            let Some((Newcomer { rollout, .. }, record)) = newcomer.zip(record) else { continue };
            if record.target.as_ref().is_some_and(|target| target.digest == bundle.digest) {
                // The newest commit gives it nothing else.
                self.state.candidates.remove_mut(application);
                self.state.quarantined.remove_mut(&(ObjectKey::application(application), bundle.digest));
            }
            let mut record = (*record).clone();
            self.release_bundle(application, &mut record, bundle.clone(), None);
            self.put_synced(rollout, application, record);
        }
        Ok(())
    }
}
