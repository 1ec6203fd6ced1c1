//! Creates and revokes the kit of an air-gapped Cluster, and enrols the agent that was installed from it.

use serde_json::Value;
use windlass_formats::json;
use windlass_model::{
    ids::Digest,
    resource::Kind,
    sops::{GROUP_ANNOTATION_PREFIX, GROUP_RECORD_PREFIX},
    status::RECIPIENT,
};

use crate::{
    air_gap::{KeyRefusal, KitChange, KitRecord, KitStatus},
    apply::Transaction,
    command::Rejection,
    key_groups::{HOLDER_PREFIX, ROTATION_DUE},
    state::{ClusterRecord, ObjectKey},
};

impl Transaction {
    pub(super) fn change_kit(&mut self, uid: &str, change: &KitChange) -> Result<(), Rejection> {
        let changed = || Rejection::Precondition("the cluster's kit has changed; run the command again".to_owned());
        match change {
            KitChange::Create { id, recipient, replaces } => {
                if self.state.kit_status(uid, *id) != KitStatus::Unknown {
                    return Err(changed());
                }
                let earlier = self.state.newest_kit(uid);
                let agent = replaces.filter(|_| self.state.pending_kit(uid).is_none());
                let reported = self.state.air_gap(uid).map(|site| site.report);
                let predecessor = agent.zip(reported).or_else(|| earlier?.predecessor);
                self.enrol_site(uid, *id, *replaces)?;
                self.edit_air_gap(uid, |site| site.recipient.clone_from(recipient));
                let kit = KitRecord { id: *id, epoch: self.state.meta.epoch, needs_export: false, predecessor };
                self.edit_delivery(uid, |record| {
                    earlier.into_iter().for_each(|earlier| record.note_replaced(earlier.id));
                    record.kit = Some(kit);
                });
            }
            KitChange::Enrol { id, key } => {
                let kit = self.state.pending_kit(uid).filter(|kit| kit.id == *id).ok_or_else(changed)?;
                // A site that had an agent before the kit keeps that agent's key, so a replaced key is accepted here.
                if self.state.clusters().any(|(_, record)| record.key == Some(*key)) {
                    return Err(Rejection::Precondition(KeyRefusal::OtherCluster.to_string()));
                }
                self.set_site_key(uid, Some(*key));
                // The hub already has the syncs in that agent's earlier reports.
                if let Some((_, report)) = kit.predecessor.filter(|(earlier, _)| earlier == key) {
                    self.edit_air_gap(uid, |site| site.report = report);
                }
                self.edit_delivery(uid, |record| {
                    record.replaced_keys.retain(|replaced| replaced != key);
                    record.kit = Some(KitRecord { needs_export: true, ..kit });
                });
            }
            KitChange::Revoke { id } => {
                self.state.newest_kit(uid).filter(|kit| kit.id == *id).ok_or_else(changed)?;
                let is_pending = self.state.pending_kit(uid).is_some();
                self.mark_kit_groups(uid, is_pending);
                if is_pending {
                    self.reset_site(uid);
                    self.set_site_key(uid, None);
                    self.remove_recipient(uid);
                }
                self.edit_delivery(uid, |record| record.note_replaced(*id));
            }
        }
        Ok(())
    }

    /// Marks the cluster's key groups for rotation. A cluster whose only key was the kit's also `leaves` them.
    fn mark_kit_groups(&mut self, uid: &str, leaves: bool) {
        let Some(name) = self.state.cluster(uid).map(|record| record.name.clone()) else { return };
        let cluster = ObjectKey::new(Kind::Cluster, "", name.as_str());
        for group in self.state.groups_of(&name) {
            let key = self.state.control_key(Kind::ConfigMap, format!("{GROUP_RECORD_PREFIX}{group}"));
            let Some(old) = self.state.object(&key).map(|record| record.value()) else { continue };
            let mut new = old.clone();
            json::set(&mut new, &["data", ROTATION_DUE], Value::from("true"));
            if leaves {
                json::remove(&mut new, &["data", format!("{HOLDER_PREFIX}{name}").as_str()]);
            }
            self.note_group_removal(&key, &old, &new);
            self.put(&key, new, None);
            if let Some(record) = self.state.object(&cluster).filter(|_| leaves).cloned() {
                let (mut value, annotation) = (record.value(), format!("{GROUP_ANNOTATION_PREFIX}{group}"));
                json::remove(&mut value, &["metadata", "annotations", annotation.as_str()]);
                self.put(&cluster, value, record.sealed.clone());
            }
        }
    }

    fn set_site_key(&mut self, uid: &str, key: Option<Digest>) {
        if let Some(record) = self.state.cluster(uid).cloned() {
            self.put_cluster(uid, ClusterRecord { key, ..(*record).clone() });
        }
    }

    /// Removes `status.recipient`, so that nothing more is encrypted to a lost key.
    fn remove_recipient(&mut self, uid: &str) {
        if let Some(record) = self.state.cluster(uid).cloned() {
            self.edit_status(&ObjectKey::new(Kind::Cluster, "", record.name.as_str()), |status| {
                json::remove(status, &[RECIPIENT]);
            });
        }
    }
}
