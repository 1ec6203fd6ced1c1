//! Join tokens, certificates and sessions of agents.

use windlass_formats::{json, time::Millis};
use windlass_model::{
    cluster_values::VALUES_FIELD,
    ids::{Digest, Incarnation, NamespacedName},
    resource::Kind,
    status::RECIPIENT,
};
use windlass_protocol::message::FACTS_BYTES_MAX;

use crate::{
    apply::{Transaction, not_found},
    command::{Rejection, Reply, SessionChange},
    effect::Effect,
    feature::Feature,
    state::{ClusterRecord, ObjectKey, State, TokenRecord},
};

impl State {
    /// Returns an agent's facts as they are stored in `status.facts`, and the new value of `status.recipient`, if any.
    #[must_use]
    pub fn split_recipient(&self, facts: &json::Json) -> (serde_json::Value, Option<serde_json::Value>) {
        let mut facts = facts.0.clone();
        let recipient = self.has(Feature::AirGaps).then(|| json::remove(&mut facts, &[RECIPIENT])).flatten();
        (facts, recipient.filter(serde_json::Value::is_string))
    }
}

/// The maximum number of unexpired join tokens for one cluster.
const TOKENS_PER_CLUSTER_MAX: usize = 16;
/// The reason why an agent with a valid certificate may not open a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAdmitted {
    /// The Cluster was deleted, or the certificate is not the cluster's current one.
    #[error("this identity was revoked: enrol again with a new token from `windlass cluster add`")]
    Revoked,
    /// Another process with this identity started later.
    #[error("incarnation {ours} of this agent was superseded by {newest}: another process runs with its identity")]
    Superseded {
        /// The incarnation of the rejected process.
        ours: Incarnation,
        newest: Incarnation,
    },
}

impl State {
    /// Checks that an agent may open a session: its cluster UID, certificate serial and key are current, and no newer
    /// process of the agent has connected.
    ///
    /// After a restore, the serial is not checked until the agent's first session, because its certificate may be newer
    /// than the backup.
    ///
    /// # Errors
    /// Returns [`NotAdmitted`] if the identity was revoked or the process was superseded.
    pub fn admit_key(
        &self,
        cluster: &str,
        serial: &[u8; 16],
        key: &Digest,
        incarnation: Incarnation,
    ) -> Result<(), NotAdmitted> {
        if self.cluster(cluster).is_none_or(|record| record.key.as_ref() != Some(key)) {
            return Err(NotAdmitted::Revoked);
        }
        self.admit(cluster, serial, incarnation)
    }

    /// Does the same as [`Self::admit_key`], for a certificate whose key the caller has already checked.
    ///
    /// # Errors
    /// See [`Self::admit_key`].
    pub fn admit(&self, cluster: &str, serial: &[u8; 16], incarnation: Incarnation) -> Result<(), NotAdmitted> {
        let record = self.cluster(cluster).ok_or(NotAdmitted::Revoked)?;
        let known = record.serial.as_ref() == Some(serial) || record.previous_serial.as_ref() == Some(serial);
        if !known && !self.unproven.contains_key(cluster) {
            return Err(NotAdmitted::Revoked);
        }
        if incarnation < record.incarnation {
            return Err(NotAdmitted::Superseded { ours: incarnation, newest: record.incarnation });
        }
        Ok(())
    }
}

impl Transaction {
    pub(in crate::apply) fn add_token(
        &mut self,
        hash: Digest,
        cluster: &str,
        expires_at: Millis,
    ) -> Result<Reply, Rejection> {
        let key = ObjectKey::new(Kind::Cluster, "", cluster);
        let uid = self.state.object(&key).map(|record| record.uid.clone()).ok_or_else(|| not_found(&key))?;
        self.state.remove_expired_tokens(self.wall);
        let count = self.state.tokens_of(&uid).len();
        if count >= TOKENS_PER_CLUSTER_MAX {
            return Err(Rejection::Forbidden(format!(
                "cluster {cluster:?} has {count} unexpired join tokens; wait until some expire"
            )));
        }
        let record = TokenRecord { cluster: uid.clone(), expires_at, redeemed_by: None };
        self.state.insert_token(hash, record);
        Ok(Reply { cluster: Some((cluster.to_owned(), uid)), ..Reply::default() })
    }

    pub(in crate::apply) fn forget_tokens(&mut self, is_over: impl Fn(&TokenRecord) -> bool) {
        for (hash, _) in self.state.tokens.clone().iter().filter(|(_, token)| is_over(token)) {
            self.state.remove_token(hash);
        }
    }

    pub(in crate::apply) fn redeem_token(
        &mut self,
        hash: &Digest,
        key: Digest,
        serial: [u8; 16],
    ) -> Result<Reply, Rejection> {
        // Every cause gets the same message, so that an attacker who guesses tokens learns nothing.
        let refused = || {
            Rejection::Identity(
                "the join token is unknown, expired or used by another key: get a new one with `windlass cluster add`"
                    .to_owned(),
            )
        };
        let token = self.state.token(hash).cloned().ok_or_else(refused)?;
        let other_key = token.redeemed_by.is_some_and(|by| by != key);
        let record = self.state.cluster(&token.cluster).cloned().ok_or_else(refused)?;
        if token.expires_at < self.wall || other_key {
            return Err(refused());
        }
        let is_new_key = record.key != Some(key) && self.state.has(Feature::SiteDeliveries);
        if is_new_key && self.state.is_key_of_other_site(&token.cluster, key) {
            return Err(Rejection::Identity(
                "the agent's key is enrolled for another, air-gapped Cluster: delete the agent's data directory and \
                 identity, and join again"
                    .to_owned(),
            ));
        }
        let redeemed = TokenRecord { redeemed_by: Some(key), ..(*token).clone() };
        self.state.insert_token(*hash, redeemed);
        let same_key = record.key == Some(key);
        let mut record = (*record).clone();
        record.previous_serial = if same_key { record.serial } else { None };
        record.key = Some(key);
        record.serial = Some(serial);
        if !same_key {
            self.reset_site(&token.cluster);
            // This is a different agent, so the counters of the previous one do not apply.
            record.incarnation = Incarnation::ZERO;
            record.acknowledged = windlass_model::ids::Generation::ZERO;
            record.receipts = windlass_model::ids::ReceiptSeq::ZERO;
            self.effects.push(Effect::Disconnect {
                cluster: token.cluster.clone(),
                keep_serial: Some(serial),
                reason: "another agent enrolled for this cluster".to_owned(),
            });
        }
        let name = record.name.clone();
        self.put_cluster(&token.cluster, record);
        Ok(Reply { cluster: Some((name, token.cluster.clone())), ..Reply::default() })
    }

    pub(in crate::apply) fn renew_certificate(
        &mut self,
        cluster: &str,
        key: Digest,
        serial: [u8; 16],
    ) -> Result<Reply, Rejection> {
        let revoked = || Rejection::Identity(NotAdmitted::Revoked.to_string());
        let record = self.state.cluster(cluster).cloned().ok_or_else(revoked)?;
        if record.key != Some(key) {
            return Err(revoked());
        }
        let mut record = (*record).clone();
        // The certificate in use stays valid until its successor is used, even if several renewal responses are lost.
        if !self.state.has(Feature::LastingCertificates) || record.previous_serial.is_none() {
            record.previous_serial = record.serial;
        }
        record.serial = Some(serial);
        let name = record.name.clone();
        self.put_cluster(cluster, record);
        Ok(Reply { cluster: Some((name, cluster.to_owned())), ..Reply::default() })
    }

    pub(in crate::apply) fn session(&mut self, hub: u64, change: &SessionChange) {
        match change {
            SessionChange::Connected { cluster, incarnation, serial } => {
                let Some(record) = self.state.cluster(cluster).cloned() else { return };
                if self.state.admit(cluster, serial, *incarnation).is_err() {
                    return;
                }
                if record.session.is_none() && self.state.has(Feature::Silences) {
                    self.legacy_reconnect(cluster);
                }
                if *incarnation > record.incarnation || record.session != Some(hub) {
                    self.effects.push(Effect::Admitted { cluster: cluster.clone() });
                }
                let mut record = (*record).clone();
                if *incarnation > record.incarnation {
                    record.receipts = windlass_model::ids::ReceiptSeq::ZERO;
                    self.reset_reported_status(cluster);
                }
                record.incarnation = *incarnation;
                record.session = Some(hub);
                self.forget_site_content(cluster);
                if self.state.unproven.remove_mut(cluster) {
                    record.serial = Some(*serial);
                    record.previous_serial = None;
                }
                if record.serial.as_ref() == Some(serial) {
                    record.previous_serial = None;
                }
                self.put_cluster(cluster, record);
                if let Some(mark) = self.state.history_mark(cluster) {
                    self.note_offered(cluster, mark.generation);
                }
                // The gateway sends nothing before this entry is committed.
                self.send_deletions(cluster);
            }
            SessionChange::Disconnected { cluster, incarnation } => {
                let Some(record) = self.state.cluster(cluster).cloned() else { return };
                if record.session == Some(hub) && record.incarnation == *incarnation {
                    self.put_cluster(cluster, ClusterRecord { session: None, ..(*record).clone() });
                }
            }
            SessionChange::Acknowledged { cluster, epoch, generation } => {
                let Some(record) = self.state.cluster(cluster).cloned() else { return };
                if *epoch == self.state.meta.epoch
                    && *generation > record.acknowledged
                    && *generation <= record.generation
                {
                    self.put_cluster(cluster, ClusterRecord { acknowledged: *generation, ..(*record).clone() });
                }
            }
            SessionChange::Facts { cluster, facts } => {
                let Some(record) = self.state.cluster(cluster).cloned() else { return };
                let key = ObjectKey::new(Kind::Cluster, "", record.name.as_str());
                let (facts, values) = self.state.split_values(&key, facts);
                let has_values = self.state.has(Feature::ClusterValues);
                if facts.to_string().len() <= FACTS_BYTES_MAX {
                    let (facts, recipient) = self.state.split_recipient(&facts);
                    self.edit_status(&key, |status| {
                        json::set(status, &["facts"], facts);
                        match values {
                            Some(values) => json::set(status, &[VALUES_FIELD], values),
                            None if has_values => drop(json::remove(status, &[VALUES_FIELD])),
                            None => {}
                        }
                        if let Some(recipient) = recipient {
                            json::set(status, &[RECIPIENT], recipient);
                        }
                    });
                }
            }
        }
    }

    pub(in crate::apply) fn put_cluster(&mut self, uid: &str, record: ClusterRecord) {
        self.state.insert_cluster(uid.to_owned(), record);
        self.dirty_clusters.insert(uid.to_owned());
    }

    /// Cleans up after a Cluster object is deleted: disconnects the agent and drops its assignments. No resource on the
    /// cluster is deleted.
    pub(in crate::apply) fn forget_cluster(&mut self, uid: &str) {
        if self.state.cluster(uid).is_none() {
            return;
        }
        self.effects.push(Effect::Disconnect {
            cluster: uid.to_owned(),
            keep_serial: None,
            reason: "the cluster was removed from the hub".to_owned(),
        });
        for hash in self.state.tokens_of(uid) {
            self.state.remove_token(&hash);
        }
        // Deletions that were waiting for this cluster can now complete.
        let waiting = self.deletions_waiting_for(uid);
        self.dirty_applications.extend(waiting);
        self.state.remove_cluster(uid);
        self.state.silent.remove_mut(uid);
        self.state.air_gaps.remove_mut(uid);
        self.state.site_deliveries.remove_mut(uid);
        self.state.holds.histories.remove_mut(uid);
        let endings: Vec<_> = self.state.endings_of(uid).map(|(name, _)| (uid.to_owned(), name.clone())).collect();
        for ending in endings {
            self.state.endings.remove_mut(&ending);
        }
        let applications: Vec<_> = self.state.assignments_of(uid).map(|(name, _)| name.clone()).collect();
        for application in applications {
            let record = self.state.assignment(&application).filter(|record| record.cluster == uid).cloned();
            if let Some(record) = record {
                if self.state.has(Feature::LostClusters) {
                    // Rollouts must stop waiting for this Application.
                    self.remove_member(&application, &record);
                }
                self.state.remove_assignment(&application);
            } else {
                self.forget_part(&application);
            }
            self.dirty_applications.insert(application);
        }
    }

    /// Returns the Terminating Applications that have a tombstone on a cluster. Earlier state versions settle all that are
    /// Terminating.
    fn deletions_waiting_for(&self, cluster: &str) -> Vec<NamespacedName> {
        if !self.state.has(Feature::DeletionRecords) {
            let deleting = self.state.objects(Kind::Application, None).filter(|(_, record)| record.deleting);
            return deleting.map(|(key, _)| key.name.clone()).collect();
        }
        let tombstones = self.state.cluster(cluster).into_iter().flat_map(|record| record.tombstones.values());
        let is_deleting =
            |name: &NamespacedName| self.state.object(&ObjectKey::application(name)).is_some_and(|it| it.deleting);
        tombstones.map(|tombstone| tombstone.application.clone()).filter(is_deleting).collect()
    }
}
