//! Fleet tokens: reusable tokens with which agents register new Clusters.
//!
//! These invariants are true after any sequence of commands. `hub/decide/src/tests/apply/fleet_tokens.rs`
//! generates such sequences.
//!
//! 1. Redeeming a token or approving a request never changes the UID, key, labels or spec of an existing Cluster, nor
//!    the Cluster that a destination resolves to.
//! 2. A Cluster that a token creates has a name, labels and a project that the token grants, and no server URL.
//! 3. A token is used at most `max_uses` times, and never after it expired or was revoked. A retry does not use it.
//! 4. A request that needs approval creates no Cluster object, so no generator or Application can refer to it.
//! 5. The name of a removed Cluster needs approval, because Applications may still have it as their destination.
//!
//! [`State::decide_enrolment`] runs inside the command that creates the Cluster, so no other write can intervene.

mod grant;

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use windlass_formats::{json, time::Millis};
use windlass_model::{
    ids::Digest,
    resource::{CLUSTER_ALIAS_ANNOTATION, IN_CLUSTER_NAME, Kind, OWN_SCHEME},
};

pub use self::grant::{FleetGrant, GRANT_LABELS_MAX, TOKEN_USES_MAX};
use crate::{
    ObjectKey, Rejection, State,
    names::{CLUSTER_NAME_RULE, is_cluster_name},
    state::Map,
};

/// The maximum number of fleet tokens, including expired ones.
pub const FLEET_TOKENS_MAX: usize = 256;
/// The maximum number of requests of one token that await approval. Further agents retry until there is room.
pub const PENDING_PER_TOKEN_MAX: usize = 1_000;
/// The maximum number of names of removed Clusters and projects that are remembered. The oldest is forgotten first.
pub const REMOVED_NAMES_MAX: usize = 10_000;
/// The Cluster annotation with the name of the fleet token that registered the Cluster.
pub const FLEET_TOKEN_ANNOTATION: &str = "windlass.io/fleet-token";

/// A command about fleet tokens. This enum is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FleetCommand {
    /// Registers a fleet token by the hash of its secret.
    Create { name: String, hash: Digest, expires_at: Millis, grant: FleetGrant },
    /// Deletes a token and its requests. The Clusters that it registered are kept.
    Revoke { name: String },
    /// Registers a Cluster for an agent, or records a request for approval. The reply names the Cluster if the agent
    /// may be issued a certificate.
    Redeem(FleetEnrolment),
    /// Creates the Cluster that the agent with this key has requested.
    Approve { cluster: String, key: Digest },
    /// Refuses the request of the agent with this key permanently.
    Reject { cluster: String, key: Digest },
}

/// An agent's attempt to register a Cluster with a fleet token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetEnrolment {
    /// The hash of the token's secret.
    pub hash: Digest,
    /// The Cluster name that the agent requests.
    pub cluster: String,
    /// The labels that the agent requests.
    pub labels: BTreeMap<String, String>,
    /// The fingerprint of the agent's public key.
    pub key: Digest,
    /// The serial number of the certificate that the agent will be issued.
    pub serial: [u8; 16],
    /// The UID for a new Cluster.
    pub uid: String,
}

/// A fleet token. Only the hash of its secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetToken {
    pub hash: Digest,
    pub grant: FleetGrant,
    pub created_by: String,
    pub created_at: Millis,
    pub expires_at: Millis,
    /// The number of agent keys that have registered or requested a Cluster with this token.
    pub uses: u32,
}

/// An agent's request for a Cluster, with everything that an approval would create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRequest {
    pub cluster: String,
    pub uid: String,
    /// The name of the fleet token.
    pub token: String,
    pub labels: BTreeMap<String, String>,
    pub project: String,
    /// The network address from which the agent sent the request.
    pub address: String,
    pub requested_at: Millis,
    /// Whether a removed Cluster had this name.
    pub reuses_name: bool,
    /// Whether a user has rejected the request. It is kept, so that the agent's retries do not repeat the request.
    pub is_rejected: bool,
}

impl ClusterRequest {
    /// Returns the Cluster that this request creates.
    #[must_use]
    pub fn object(&self) -> (ObjectKey, Value) {
        let Self { cluster: name, token, labels, project, .. } = self;
        let info = Kind::Cluster.info();
        let mut body = json!({
            "apiVersion": info.api_version(), "kind": info.name, "spec": {},
            "metadata": {"name": name, "annotations": {FLEET_TOKEN_ANNOTATION: token}},
        });
        if !labels.is_empty() {
            json::set(&mut body, &["metadata", "labels"], json!(labels));
        }
        if !project.is_empty() {
            json::set(&mut body, &["spec", "project"], json!(project));
        }
        (ObjectKey::new(Kind::Cluster, "", name.as_str()), body)
    }
}

/// The replicated records of fleet tokens.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetRecords {
    /// The tokens, by name.
    pub(crate) tokens: Map<String, FleetToken>,
    /// The pending and rejected requests, by agent key.
    pub(crate) requests: Map<Digest, ClusterRequest>,
    /// The destination names of removed Clusters, and each [`removed_project_name`], with the time of the removal.
    pub(crate) removed_names: Map<String, Millis>,
}

/// One snapshot record of [`FleetRecords`]. This enum is stored, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FleetRecord {
    Token(String, FleetToken),
    Request(Digest, ClusterRequest),
    RemovedName(String, Millis),
}

impl FleetRecords {
    pub(crate) fn records(&self) -> impl Iterator<Item = FleetRecord> + '_ {
        let tokens = self.tokens.iter().map(|(name, token)| FleetRecord::Token(name.clone(), (**token).clone()));
        let requests = self.requests.iter().map(|(key, request)| FleetRecord::Request(*key, (**request).clone()));
        let names = self.removed_names.iter().map(|(name, at)| FleetRecord::RemovedName(name.clone(), **at));
        tokens.chain(requests).chain(names)
    }

    pub(crate) fn load(&mut self, record: FleetRecord) {
        match record {
            FleetRecord::Token(name, token) => self.tokens.insert_mut(name, Arc::new(token)),
            FleetRecord::Request(key, request) => self.requests.insert_mut(key, Arc::new(request)),
            FleetRecord::RemovedName(name, at) => self.removed_names.insert_mut(name, Arc::new(at)),
        }
    }
}

/// The effect that an accepted [`FleetEnrolment`] has.
#[derive(Debug)]
pub(crate) enum EnrolmentDecision {
    /// The Cluster with this UID already has the agent's key, so the agent only needs a certificate.
    Certify(String),
    Register(ClusterRequest),
    AwaitApproval(ClusterRequest),
}

/// Returns the message for an agent whose request has not been approved yet.
#[must_use]
pub fn awaiting_approval(cluster: &str, key: &Digest) -> String {
    let approve = windlass_formats::command!("windlass cluster approve {} --key {}", cluster, key.short());
    format!("Cluster {cluster} awaits approval: run `{approve}`")
}

/// Returns the entry of a project among the removed names. No Cluster has a slash in its name.
pub(crate) fn removed_project_name(project: &str) -> String {
    format!("AppProject/{project}")
}

impl State {
    /// Returns the time at which a project with this name was last deleted.
    #[must_use]
    pub fn project_removal(&self, project: &str) -> Option<Millis> {
        self.fleet.removed_names.get(removed_project_name(project).as_str()).map(|at| **at)
    }

    /// Returns the fleet tokens, sorted by name.
    pub fn fleet_tokens(&self) -> impl Iterator<Item = (&String, &FleetToken)> {
        self.fleet.tokens.iter().map(|(name, token)| (name, &**token))
    }

    /// Returns the requests that await approval, with the key of each agent.
    pub fn pending_clusters(&self) -> impl Iterator<Item = (&Digest, &ClusterRequest)> {
        self.fleet.requests.iter().map(|(key, request)| (key, &**request)).filter(|(_, request)| !request.is_rejected)
    }

    /// Returns the pending or rejected request of the agent with this key.
    #[must_use]
    pub fn cluster_request(&self, key: &Digest) -> Option<&ClusterRequest> {
        self.fleet.requests.get(key).map(|request| &**request)
    }

    /// Returns the request for a new Cluster that an enrolment would make, with the grant of its token.
    #[must_use]
    pub fn requested_cluster(&self, enrolment: &FleetEnrolment) -> Option<(ClusterRequest, &FleetGrant)> {
        match self.decide_enrolment(enrolment, "").ok()? {
            EnrolmentDecision::Certify(_) => None,
            EnrolmentDecision::Register(request) | EnrolmentDecision::AwaitApproval(request) => {
                let token = self.fleet.tokens.get(&request.token)?;
                Some((request, &token.grant))
            }
        }
    }

    /// Decides an agent's attempt to register a Cluster. `address` is the agent's network address.
    ///
    /// # Errors
    /// Returns [`Rejection::Precondition`] if the agent should retry later. Any other rejection is permanent.
    pub(crate) fn decide_enrolment(
        &self,
        enrolment: &FleetEnrolment,
        address: &str,
    ) -> Result<EnrolmentDecision, Rejection> {
        let FleetEnrolment { hash, cluster, labels, key, uid, .. } = enrolment;
        if !is_cluster_name(cluster) {
            return Err(Rejection::Invalid(format!("invalid --cluster-name: {}", CLUSTER_NAME_RULE)));
        }
        if let Some(decision) = self.decide_retry(cluster, key) {
            return decision;
        }
        let is_usable = |token: &FleetToken| token.expires_at >= self.meta.wall && token.uses < token.grant.max_uses;
        // Every cause gets the same message, so that an attacker who guesses tokens learns nothing.
        let (name, token) =
            self.fleet_tokens().find(|(_, token)| token.hash == *hash && is_usable(token)).ok_or_else(|| {
                Rejection::Identity(
                    "the fleet token is unknown, revoked, expired or used up: see `windlass cluster fleet-token list`"
                        .to_owned(),
                )
            })?;
        let labels = token.grant.labels_for(cluster, labels).map_err(Rejection::Forbidden)?;
        self.check_name_is_free(cluster)?;
        if self.pending_clusters().any(|(_, request)| request.cluster == *cluster) {
            return Err(Rejection::Forbidden(format!(
                "another agent has already requested Cluster {cluster}: choose another --cluster-name, or run `{}`",
                windlass_formats::command!("windlass cluster reject {}", cluster)
            )));
        }
        let request = ClusterRequest {
            cluster: cluster.clone(),
            uid: uid.clone(),
            token: name.clone(),
            labels,
            project: token.grant.project.clone(),
            address: address.to_owned(),
            requested_at: self.meta.wall,
            reuses_name: self.fleet.removed_names.contains_key(cluster),
            is_rejected: false,
        };
        if !token.grant.needs_approval && !request.reuses_name {
            return Ok(EnrolmentDecision::Register(request));
        }
        if self.pending_clusters().filter(|(_, request)| request.token == *name).count() >= PENDING_PER_TOKEN_MAX {
            return Err(Rejection::Precondition(format!(
                "{PENDING_PER_TOKEN_MAX} requests of this fleet token await approval: approve or reject some of them"
            )));
        }
        Ok(EnrolmentDecision::AwaitApproval(request))
    }

    /// Decides an attempt with a key that the hubs already know, or returns `None` for a new key.
    ///
    /// The token is not checked again: the key identifies the agent, as in a certificate renewal, and the token may
    /// have expired or been used up since the first attempt.
    fn decide_retry(&self, cluster: &str, key: &Digest) -> Option<Result<EnrolmentDecision, Rejection>> {
        let other_name = |known: &str| {
            Rejection::Forbidden(format!(
                "this agent's key has already registered Cluster {known}: pass --cluster-name {known}, or delete the \
                 agent's identity if it was copied from another site"
            ))
        };
        if let Some((uid, record)) = self.clusters().find(|(_, record)| record.key.as_ref() == Some(key)) {
            let is_same = record.name == cluster;
            return Some(if is_same {
                Ok(EnrolmentDecision::Certify(uid.clone()))
            } else {
                Err(other_name(&record.name))
            });
        }
        let request = self.fleet.requests.get(key)?;
        Some(Err(if request.is_rejected {
            Rejection::Forbidden(format!(
                "the request for Cluster {} was rejected: delete the agent's identity to make a new request",
                request.cluster
            ))
        } else if request.cluster == cluster {
            Rejection::Precondition(awaiting_approval(cluster, key))
        } else {
            other_name(&request.cluster)
        }))
    }

    /// Rejects a name that is reserved, or that Applications can use as the destination of an existing Cluster.
    pub(crate) fn check_name_is_free(&self, name: &str) -> Result<(), Rejection> {
        if name == IN_CLUSTER_NAME {
            return Err(Rejection::Forbidden(format!("a fleet token cannot register the reserved name {name}")));
        }
        // Parsing thousands of Clusters would delay every other command.
        let url = format!("{OWN_SCHEME}{name}");
        let mut candidates = self.objects(Kind::Cluster, None).filter(|(_, record)| {
            record.has_annotation_where(CLUSTER_ALIAS_ANNOTATION, |alias| alias == name) || record.has_server(&url)
        });
        if self.object(&ObjectKey::new(Kind::Cluster, "", name)).is_some()
            || candidates.any(|(_, record)| destination_names(&record.value()).any(|known| known == name))
        {
            return Err(Rejection::Forbidden(format!(
                "an existing Cluster has the name {name}, and a fleet token registers only new Clusters: choose \
                 another --cluster-name, or enrol with a join token from `windlass cluster token NAME`"
            )));
        }
        Ok(())
    }
}

/// Returns the names under which Applications can reach a Cluster: its own, its alias and those in `windlass://` URLs.
pub(crate) fn destination_names(cluster: &Value) -> impl Iterator<Item = &str> {
    let servers = json::at(cluster, &["spec", "servers"]).and_then(Value::as_array).into_iter().flatten();
    let in_urls = servers.filter_map(|server| server.as_str()?.trim_end_matches('/').strip_prefix(OWN_SCHEME));
    let alias = json::text(cluster, &["metadata", "annotations", CLUSTER_ALIAS_ANNOTATION]);
    let names = [json::text(cluster, &["metadata", "name"]), alias].into_iter().chain(in_urls);
    names.filter(|name| is_cluster_name(name))
}

impl FleetCommand {
    /// Returns the verb, object and detail of the audit record for this command, which is about to be applied.
    pub(crate) fn describe(&self, state: &State) -> (&'static str, String, String) {
        let details = |key: &Digest, request: &ClusterRequest| {
            let ClusterRequest { token, project, labels, .. } = request;
            format!("fleet token: {token}; key: {}; project: {project:?}; labels: {labels:?}", key.short())
        };
        let decided = |verb, cluster: &str, key| {
            let detail = state.fleet.requests.get(key).map(|request| details(key, request));
            (verb, format!("Cluster {cluster}"), detail.unwrap_or_default())
        };
        match self {
            Self::Create { name, expires_at, grant, .. } => {
                ("create-token", format!("fleet token {name}"), format!("expires: {}; {grant}", expires_at.rfc3339()))
            }
            Self::Revoke { name } => ("revoke-token", format!("fleet token {name}"), String::new()),
            Self::Approve { cluster, key } => decided("approve", cluster, key),
            Self::Reject { cluster, key } => decided("reject", cluster, key),
            Self::Redeem(enrolment) => {
                let (verb, detail) = match state.decide_enrolment(enrolment, "") {
                    Ok(EnrolmentDecision::Register(request)) => ("register", details(&enrolment.key, &request)),
                    Ok(EnrolmentDecision::AwaitApproval(request)) => ("request", details(&enrolment.key, &request)),
                    // The record of a rejected command is discarded with the rest of its changes.
                    Ok(EnrolmentDecision::Certify(_)) | Err(_) => ("join", String::new()),
                };
                (verb, format!("Cluster {}", enrolment.cluster), detail)
            }
        }
    }
}
