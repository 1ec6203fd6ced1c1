//! Carries out the commands of fleet tokens. [`crate::fleet_tokens`] has the rules and the invariants.

use std::sync::Arc;

use serde_json::Value;
use windlass_formats::time::Millis;
use windlass_model::ids::Digest;

use crate::{
    apply::Transaction,
    command::{Rejection, Reply, Write},
    feature::Feature,
    fleet_tokens::{
        ClusterRequest, EnrolmentDecision, FLEET_TOKENS_MAX, FleetCommand, FleetEnrolment, FleetGrant, FleetToken,
        REMOVED_NAMES_MAX, destination_names,
    },
    names::{CLUSTER_NAME_RULE, is_cluster_name},
    state::ClusterRecord,
};

const TOKENS: &str = "fleettokens.windlass.io";
const REQUESTS: &str = "clusterrequests.windlass.io";

impl Transaction {
    pub(in crate::apply) fn fleet_command(&mut self, command: &FleetCommand, source: &str) -> Result<Reply, Rejection> {
        match command {
            FleetCommand::Redeem(enrolment) => return self.redeem_fleet_token(enrolment, source),
            FleetCommand::Create { name, hash, expires_at, grant } => {
                self.create_fleet_token(name, *hash, *expires_at, grant)?;
            }
            FleetCommand::Revoke { name } => {
                if !self.state.fleet.tokens.remove_mut(name) {
                    return Err(Rejection::NotFound { kind: TOKENS.to_owned(), name: name.clone() });
                }
                for (key, _) in self.state.fleet.requests.clone().iter().filter(|(_, request)| request.token == *name) {
                    self.state.fleet.requests.remove_mut(key);
                }
            }
            FleetCommand::Approve { cluster, key } => {
                let request = self.take_request(cluster, key)?;
                self.state.check_name_is_free(cluster)?;
                self.register_cluster(&request, *key)?;
            }
            FleetCommand::Reject { cluster, key } => {
                let request = ClusterRequest { is_rejected: true, ..self.take_request(cluster, key)? };
                self.state.fleet.requests.insert_mut(*key, Arc::new(request));
            }
        }
        Ok(Reply::default())
    }

    fn create_fleet_token(
        &mut self,
        name: &str,
        hash: Digest,
        expires_at: Millis,
        grant: &FleetGrant,
    ) -> Result<(), Rejection> {
        if !is_cluster_name(name) {
            return Err(Rejection::Invalid(format!("metadata.name: {}", CLUSTER_NAME_RULE)));
        }
        grant.validate().map_err(Rejection::Invalid)?;
        if self.state.fleet.tokens.contains_key(name) {
            return Err(Rejection::AlreadyExists { kind: TOKENS.to_owned(), name: name.to_owned() });
        }
        if self.state.fleet.tokens.size() >= FLEET_TOKENS_MAX {
            return Err(Rejection::Forbidden(format!(
                "there are already {FLEET_TOKENS_MAX} fleet tokens: remove expired ones with `windlass cluster \
                 fleet-token revoke NAME`"
            )));
        }
        let (created_by, created_at) = (self.subject.clone(), self.wall);
        let token = FleetToken { hash, grant: grant.clone(), created_by, created_at, expires_at, uses: 0 };
        self.state.fleet.tokens.insert_mut(name.to_owned(), Arc::new(token));
        Ok(())
    }

    fn redeem_fleet_token(&mut self, enrolment: &FleetEnrolment, source: &str) -> Result<Reply, Rejection> {
        let uid = match self.state.decide_enrolment(enrolment, source)? {
            EnrolmentDecision::Certify(uid) => uid,
            EnrolmentDecision::Register(request) => {
                self.count_use(&request.token);
                self.register_cluster(&request, enrolment.key)?;
                request.uid
            }
            EnrolmentDecision::AwaitApproval(request) => {
                self.count_use(&request.token);
                self.state.fleet.requests.insert_mut(enrolment.key, Arc::new(request));
                return Ok(Reply::default());
            }
        };
        self.renew_certificate(&uid, enrolment.key, enrolment.serial)
    }

    fn count_use(&mut self, name: &str) {
        let Some(token) = self.state.fleet.tokens.get(name) else { return };
        let token = FleetToken { uses: token.uses.saturating_add(1), ..(**token).clone() };
        self.state.fleet.tokens.insert_mut(name.to_owned(), Arc::new(token));
    }

    /// Removes and returns a pending request. The key ensures that it is the request that the user has reviewed.
    fn take_request(&mut self, cluster: &str, key: &Digest) -> Result<ClusterRequest, Rejection> {
        let request = self.state.fleet.requests.get(key).map(|request| (**request).clone());
        let request = request.filter(|request| request.cluster == cluster && !request.is_rejected);
        self.state.fleet.requests.remove_mut(key);
        request.ok_or_else(|| Rejection::NotFound { kind: REQUESTS.to_owned(), name: cluster.to_owned() })
    }

    /// Creates the requested Cluster and binds the agent's key to it.
    fn register_cluster(&mut self, request: &ClusterRequest, key: Digest) -> Result<(), Rejection> {
        let ClusterRequest { cluster: name, uid, .. } = request;
        if self.state.cluster(uid).is_some() {
            return Err(Rejection::Precondition(format!("another Cluster has the UID {uid}")));
        }
        let (object, body) = request.object();
        self.write(&Write::Create { key: object, uid: uid.clone(), body: body.to_string(), sealed: None })?;
        self.put_cluster(uid, ClusterRecord { name: name.clone(), key: Some(key), ..ClusterRecord::default() });
        Ok(())
    }

    /// Remembers the names of a Cluster that is being removed, so that no fleet token reuses them without approval.
    pub(in crate::apply) fn remember_removed_names(&mut self, cluster: &Value) {
        if !self.state.has(Feature::RemovedClusterNames) {
            return;
        }
        destination_names(cluster).for_each(|name| self.remember_removed_name(name));
    }

    pub(in crate::apply) fn remember_removed_name(&mut self, name: &str) {
        let names = &mut self.state.fleet.removed_names;
        if !names.contains_key(name) && names.size() >= REMOVED_NAMES_MAX {
            let oldest = names.iter().min_by_key(|(_, at)| ***at).map(|(name, _)| name.clone());
            names.remove_mut(&oldest.unwrap_or_default());
        }
        names.insert_mut(name.to_owned(), Arc::new(self.wall));
    }

    pub(in crate::apply) fn revoke_all_fleet_tokens(&mut self) {
        self.state.fleet.tokens = std::iter::empty().collect();
        self.state.fleet.requests = std::iter::empty().collect();
    }
}
