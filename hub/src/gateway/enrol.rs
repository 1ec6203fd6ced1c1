//! Handles connections without a client certificate. They may only redeem a join token or a fleet token, or renew the
//! certificate of a known key.

use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use windlass_decide::{
    access,
    agents::replacements::{self, GuardedCommand, RequestOutcome},
    status::wording,
};
use windlass_hub_api::accounts::{SUSPENSION_MESSAGE, is_enrolment_suspended};
use windlass_hub_core::{
    Command, ObjectKey, Rejection,
    audit::{AuditEvent, AuditOutcome},
    fleet_tokens::{FleetCommand, FleetEnrolment, awaiting_approval},
};
use windlass_hub_state::replica::CommandError;
use windlass_model::{ids::Digest, resource::Kind};
use windlass_protocol::{
    handshake::{self, PeerRole, PeerTooOld},
    message::{AgentEnrolment, EnrolReply, EnrolRequest, Retry, StreamOpen},
};
use windlass_transport::{endpoint::Connection, identity::SubjectKey};

use super::{CLOSE_TIMEOUT, Gateway};

/// The time limit for an unauthenticated connection on a fast link. Enrolment needs only one round trip, and idle
/// connections must not occupy slots.
const DEADLINE: Duration = Duration::from_secs(5);

pub(super) async fn serve(gateway: &Gateway, connection: &Connection) -> anyhow::Result<()> {
    tokio::time::timeout(connection.scaled_timeout(DEADLINE), exchange(gateway, connection))
        .await
        .context("enrolment timed out")?
}

async fn exchange(gateway: &Gateway, connection: &Connection) -> anyhow::Result<()> {
    let (mut sender, mut receiver) = connection.accept_bi().await?;
    match receiver
        .recv::<StreamOpen>()
        .await?
        .context("the agent closed the stream before sending its enrolment request")?
    {
        StreamOpen::Enrol => {}
        _ => bail!("a connection without a client certificate may only open an enrolment stream"),
    }
    let request = receiver
        .recv::<EnrolRequest>()
        .await?
        .context("the agent closed the stream before sending its enrolment request")?;
    let source = connection.remote_address().to_string();
    let reply = match check_version(&request) {
        Ok(()) => respond(gateway, source, request).await?,
        Err(too_old) => {
            gateway.too_old.record(&source, &too_old);
            // After a permanent refusal, an enrolled agent would never use the token, even once it is upgraded.
            EnrolReply::Refused { reason: too_old.to_string(), retry: Retry::Later }
        }
    };
    sender.send(&reply).await?;
    sender.finish().await?;
    // Wait for the reply to be delivered before the connection is closed.
    let _ = tokio::time::timeout(connection.scaled_timeout(CLOSE_TIMEOUT), sender.delivered()).await;
    Ok(())
}

/// Refuses to enrol an agent that could open no session. It may renew its certificate, which it needs after its upgrade.
fn check_version(request: &EnrolRequest) -> Result<(), PeerTooOld> {
    match request {
        EnrolRequest::V1 { software, .. } | EnrolRequest::Fleet { software, .. } => {
            handshake::peer_version(PeerRole::Agent, software).map(drop)
        }
        EnrolRequest::Renew { .. } => Ok(()),
    }
}

async fn respond(gateway: &Gateway, source: String, request: EnrolRequest) -> anyhow::Result<EnrolReply> {
    let has_fleet_token = matches!(request, EnrolRequest::Fleet { .. });
    let (reply, software) = match request {
        EnrolRequest::V1 { token, signing_request, software } => {
            let hash = Digest::of(token.trim().as_bytes());
            let command = |key, serial| Command::RedeemToken { hash, key, serial };
            (certify(gateway, "agent:unknown", &source, &signing_request, command).await, software)
        }
        // A permanent refusal would make the kit's agent delete its desired state.
        EnrolRequest::Renew { cluster_uid, software, .. }
            if gateway.replica.state().pending_kit(&cluster_uid).is_some() =>
        {
            let reason =
                "the cluster's kit has not enrolled an agent; import a report of the site with --key".to_owned();
            (EnrolReply::Refused { reason, retry: Retry::Later }, software)
        }
        EnrolRequest::Renew { cluster_uid, signing_request, software } => {
            let subject = format!("cluster:{cluster_uid}");
            let command = |key, serial| Command::RenewCertificate { cluster: cluster_uid, key, serial };
            (certify(gateway, &subject, &source, &signing_request, command).await, software)
        }
        EnrolRequest::Fleet { token, cluster, labels, signing_request, software } => {
            let (hash, uid) = (Digest::of(token.trim().as_bytes()), gateway.replica.new_uid()?);
            let command =
                |key, serial| FleetCommand::Redeem(FleetEnrolment { hash, cluster, labels, key, serial, uid }).into();
            (certify(gateway, "agent:unknown", &source, &signing_request, command).await, software)
        }
    };
    match &reply {
        EnrolReply::Accepted(enrolled) => {
            tracing::info!(cluster = enrolled.cluster, software, "issued an agent certificate")
        }
        // Every agent that awaits approval repeats its request, possibly for days.
        EnrolReply::Refused { reason, retry: Retry::Later } if has_fleet_token => {
            tracing::debug!(remote = source, reason, "postponed an agent's enrolment");
        }
        EnrolReply::Refused { reason, .. } => {
            tracing::warn!(remote = source, reason, "rejected an agent's enrolment or certificate renewal");
        }
    }
    Ok(reply)
}

/// Proposes `command` for the key in a certificate signing request, and issues a certificate if the command is
/// accepted.
async fn certify(
    gateway: &Gateway,
    subject: &str,
    source: &str,
    signing_request: &[u8],
    command: impl FnOnce(Digest, [u8; 16]) -> Command,
) -> EnrolReply {
    let refused = |reason: String, retry| EnrolReply::Refused { reason, retry };
    if gateway.is_cut_off() {
        return refused("this hub has lost contact with the leader hub".to_owned(), Retry::Later);
    }
    let key = match SubjectKey::from_signing_request(signing_request) {
        Ok(key) => key,
        Err(error) => return refused(format!("invalid certificate signing request: {error}"), Retry::Never),
    };
    let serial = match gateway.replica.random_bytes::<16>() {
        Ok(serial) => positive(serial),
        Err(error) => return refused(error.to_string(), Retry::Later),
    };
    let command = command(Digest(key.digest()), serial);
    let state = gateway.replica.state();
    if token_hash(&command).is_some_and(|hash| is_enrolment_suspended(&state, hash)) {
        return refused(SUSPENSION_MESSAGE.to_owned(), Retry::Later);
    }
    let growth = windlass_decide::settings::quotas::Growth::of_command(&state, &gateway.bundles, &command);
    if let Err(exceeded) = growth.check(&state, &gateway.bundles) {
        return refused(exceeded.to_string(), Retry::Later);
    }
    let enrolment = fleet_enrolment(&command).cloned();
    if let Some(Err(denied)) = enrolment.as_ref().map(|enrolment| access::check_enrolment(&state, enrolment)) {
        return refused(denied.to_string(), Retry::Never);
    }
    // Only a fleet token can be accepted without a Cluster.
    let approval = enrolment.as_ref().map(|enrolment| awaiting_approval(&enrolment.cluster, &enrolment.key));
    let reply = match gateway.replica.propose_unauthenticated(subject, source, command).await {
        Ok(reply) => reply,
        Err(CommandError::Rejected(Rejection::Precondition(reason))) if approval.is_some() => {
            return refused(reason, Retry::Later);
        }
        Err(CommandError::Rejected(rejection)) => {
            if let (Rejection::Forbidden(_) | Rejection::Identity(_), Some(enrolment)) = (&rejection, &enrolment)
                && let Some(reply) = Box::pin(request_existing_cluster(gateway, (subject, source), enrolment)).await
            {
                return reply;
            }
            return refused(rejection_message(&rejection), Retry::Never);
        }
        Err(error) => return refused(error.to_string(), Retry::Later),
    };
    let Some((cluster, cluster_uid)) = reply.cluster else {
        let internal = || "internal error: the enrolment result does not identify a cluster".to_owned();
        return refused(approval.unwrap_or_else(internal), Retry::Later);
    };
    match gateway.trust.agent_certificate(&key, &cluster, &cluster_uid, serial, gateway.replica.time_of_day()) {
        Ok(chain) => {
            let (roots, hubs) = gateway.trusted(&gateway.replica.state());
            EnrolReply::Accepted(AgentEnrolment { cluster, cluster_uid, chain, roots, hubs })
        }
        Err(error) => refused(error.to_string(), Retry::Later),
    }
}

/// Handles a fleet token's request for a Cluster that exists. Returns `None` if the enrolment is no such request.
async fn request_existing_cluster(
    gateway: &Gateway,
    (subject, source): (&str, &str),
    enrolment: &FleetEnrolment,
) -> Option<EnrolReply> {
    let (replica, FleetEnrolment { cluster, key, .. }) = (&gateway.replica, enrolment);
    let later = |reason: String| Some(EnrolReply::Refused { reason, retry: Retry::Later });
    let state = replica.state();
    let record =
        state.object(&ObjectKey::new(Kind::Cluster, "", cluster.as_str())).and_then(|it| state.cluster(&it.uid));
    if record.is_some_and(|record| record.key == Some(*key)) {
        return later(format!("the request for Cluster {cluster} has just been approved"));
    }
    match replacements::decide_request(&state, enrolment, source, replica.time_of_day())? {
        RequestOutcome::Refuse(refusal) => {
            return Some(EnrolReply::Refused { reason: refusal.to_string(), retry: Retry::Never });
        }
        RequestOutcome::AwaitApproval => {}
        RequestOutcome::Store { write, fleet_token } => {
            let GuardedCommand { preconditions, command } = *write;
            if let Err(error) = replica.propose(subject, source, preconditions, command).await {
                return later(format!("cannot store the request for Cluster {cluster}: {error}"));
            }
            let event = AuditEvent {
                subject: subject.to_owned(),
                address: source.to_owned(),
                verb: "request".to_owned(),
                object: format!("Cluster {cluster}"),
                verdict: AuditOutcome::Allowed,
                detail: format!("fleet token: {fleet_token}; key: {}; existing Cluster", key.short()),
            };
            if let Err(error) = replica.propose("hub", "audit", Vec::new(), Command::Audit { deeds: vec![event] }).await
            {
                tracing::warn!(cluster, %error, "cannot write the audit record of a request for an existing Cluster");
            }
        }
    }
    later(awaiting_approval(cluster, key))
}

/// Returns the hash of the join token or fleet token that a command redeems.
fn token_hash(command: &Command) -> Option<&Digest> {
    if let Command::RedeemToken { hash, .. } = command {
        return Some(hash);
    }
    fleet_enrolment(command).map(|enrolment| &enrolment.hash)
}

fn fleet_enrolment(command: &Command) -> Option<&FleetEnrolment> {
    let Command::Fleet { command } = command else { return None };
    let FleetCommand::Redeem(enrolment) = &**command else { return None };
    Some(enrolment)
}

/// Returns a new join token, and the hash under which the replicated state stores it.
pub(crate) fn new_join_token(random: [u8; 32]) -> (String, Digest) {
    let token = format!("wlj_{}", URL_SAFE_NO_PAD.encode(random));
    let hash = Digest::of(token.as_bytes());
    (token, hash)
}

/// Makes random bytes a positive, non-zero certificate serial number, as RFC 5280, section 4.1.2.2 requires.
pub(super) fn positive(mut serial: [u8; 16]) -> [u8; 16] {
    if let Some(first) = serial.first_mut() {
        *first = (*first & 0x7f) | 0x01;
    }
    serial
}

/// Returns the message for an agent whose enrolment or renewal was rejected.
fn rejection_message(rejection: &Rejection) -> String {
    wording::translate(&rejection.to_string()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_join_token_names_the_command_that_creates_another() {
        let stored =
            "the join token is unknown, expired or used by another key: get a new one with `windlass cluster add`";
        let rejection = Rejection::Identity(stored.to_owned());
        let message = rejection_message(&rejection);
        assert!(message.contains("windlass cluster token NAME") && !message.contains("cluster add"), "{message}");
    }
}
