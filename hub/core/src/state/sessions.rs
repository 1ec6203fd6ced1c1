//! The typed reasons for which an agent gets no session, or loses it.

use windlass_protocol::{
    ids::{Digest, Incarnation},
    json,
    message::{Dismissal, Occupancy},
    resource::Kind,
    status::WRITES_BLOCKED,
};

use super::{ObjectKey, State};

impl State {
    /// Returns why a process with this key may not have a session, or `None` if it may.
    ///
    /// The certificate is not considered, because a session outlives the certificate that it began with.
    #[must_use]
    pub fn dismissal(&self, cluster: &str, key: &Digest, incarnation: Incarnation) -> Option<Dismissal> {
        match self.probe(cluster, key) {
            Dismissal::Standby { newest, .. } => (incarnation < newest).then_some(Dismissal::Superseded { newest }),
            refusal => Some(refusal),
        }
    }

    /// Returns the response for a standby agent with this key that asks whether the cluster has an active agent.
    #[must_use]
    pub fn probe(&self, cluster: &str, key: &Digest) -> Dismissal {
        let Some(record) = self.cluster(cluster) else { return Dismissal::Removed };
        if record.key.as_ref() != Some(key) {
            return Dismissal::Revoked;
        }
        let is_blocked = || {
            let object = self.object(&ObjectKey::new(Kind::Cluster, "", record.name.as_str()));
            object.is_some_and(|object| json::at(&object.value(), &["status", "facts", WRITES_BLOCKED]).is_some())
        };
        let occupancy = match record.session {
            None => Occupancy::Vacant,
            Some(_) if is_blocked() => Occupancy::Blocked,
            Some(_) => Occupancy::Active,
        };
        Dismissal::Standby { newest: record.incarnation, occupancy }
    }
}
