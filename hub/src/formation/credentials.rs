//! Exchanges credentials with Kubernetes Secrets: the operator key, the admin's first credentials, and the join token
//! of the `in-cluster` agent. None of them is ever logged.

use std::{fs, io::ErrorKind, sync::Arc, time::Duration};

use anyhow::{Context as _, bail, ensure};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::json;
use windlass_formats::hex;
use windlass_hub_api::accounts;
use windlass_hub_core::{Command, ObjectKey, command::Write};
use windlass_hub_state::{
    replica::millis,
    sealing::{OPERATOR_KEY_BYTES, Sealer},
    trust::{ADMIN_KUBECONFIG, write_private},
};
use windlass_model::{ids::Digest, resource::Kind};
use windlass_store::disk;

use super::{
    installation::Installation,
    volume::{self, TOKEN_FILE},
};
use crate::{gateway::new_join_token, init::init, node::Node};

/// The key of the operator key in its Secret.
const OPERATOR_KEY: &str = "key";
const PASSWORD_FILE: &str = "password";
const PASSWORD_BYTES: usize = 16;
/// The name of the Cluster that `https://kubernetes.default.svc` refers to.
const IN_CLUSTER: &str = "in-cluster";
/// The lifetime of a join token for the `in-cluster` agent. An unused token is replaced after half of it.
const AGENT_TOKEN_LIFE: Duration = Duration::from_secs(3_600);

/// Keeps the key file equal to the operator key's Secret, if the key comes from a Secret.
///
/// The key file disappears with the Pod, so it must never hide that the Secret is unusable. A deleted Secret is created
/// again from the file. Invalid content is copied, so that `windlass hub status` reports it.
pub(super) async fn copy_operator_key(installation: &Installation<'_>) -> anyhow::Result<()> {
    let Some(name) = &installation.flags.operator_key_secret else { return Ok(()) };
    let mut secret = installation.namespace.read(name).await?;
    let path = &installation.config.operator_key_file;
    let copy = fs::read_to_string(path).ok();
    if !secret.exists() {
        let Some(copy) = copy.filter(|copy| Sealer::parse(copy).is_ok()) else {
            bail!(
                "the Secret {name} does not exist: create it with your copy of the operator key in the key \
                 {OPERATOR_KEY:?}. A hub cannot start without it, so do not delete a running Pod"
            );
        };
        secret.set(OPERATOR_KEY, Some(&copy));
        installation.namespace.write(&secret).await?;
        tracing::warn!(secret = name, "the Secret with the operator key was deleted; created it again");
        return Ok(());
    }
    let text = secret.get(OPERATOR_KEY).unwrap_or_default();
    let parsed = Sealer::parse(&text);
    if copy.map_or_else(|| parsed.is_ok(), |copy| copy != text) {
        write_private(path, text.as_bytes())?;
    }
    parsed.map(drop).with_context(|| format!("the Secret {name} has no valid operator key in {OPERATOR_KEY:?}"))
}

/// Creates a hub cluster on the volume, marked as never served.
pub(super) async fn found(installation: &Installation<'_>) -> anyhow::Result<()> {
    if let Some(name) = &installation.flags.operator_key_secret {
        let mut secret = installation.namespace.read(name).await?;
        if !secret.exists() {
            secret.set(OPERATOR_KEY, Some(&format!("{}\n", random_hex::<OPERATOR_KEY_BYTES>()?)));
            installation.namespace.write(&secret).await?;
            tracing::info!(
                secret = name,
                "created the operator key; keep a copy, because backups cannot be decrypted without it"
            );
        }
    }
    copy_operator_key(installation).await?;
    let mut config = installation.config.clone();
    // `init` would generate a key that the other Pods do not have.
    let key_file = &config.operator_key_file;
    ensure!(
        key_file.exists(),
        "operator_key_file: {} does not exist: mount the key's Secret there",
        key_file.display()
    );
    let store = config.data.join("store");
    ensure!(!store.exists(), "{} is damaged: save what you need, then empty the volume", store.display());
    let directory = volume::founding_directory(&config.data);
    disk::create_directory(&directory)?;
    if config.initial_admin_password_file.is_none() {
        write_private(&directory.join(PASSWORD_FILE), random_hex::<PASSWORD_BYTES>()?.as_bytes())?;
        config.initial_admin_password_file = Some(directory.join(PASSWORD_FILE));
    }
    let summary = init(&config).await?;
    Ok(write_private(&directory.join(TOKEN_FILE), summary.admin_token.expose().as_bytes())?)
}

/// Writes the admin's credentials into their Secret, and marks the volume as ready to serve.
pub(super) async fn finish_founding(installation: &Installation<'_>) -> anyhow::Result<()> {
    let (data, name) = (&installation.config.data, format!("{}-admin", installation.stateful_set));
    let directory = volume::founding_directory(data);
    let mut secret = installation.namespace.read(&name).await?;
    for (key, path) in [
        ("kubeconfig", data.join(ADMIN_KUBECONFIG)),
        ("ca.crt", data.join("trust/root.pem")),
        ("token", directory.join(TOKEN_FILE)),
        ("password", directory.join(PASSWORD_FILE)),
    ] {
        match fs::read_to_string(&path) {
            Ok(text) => secret.set(key, Some(&text)),
            // The Secret may remain from an earlier installation.
            Err(error) if error.kind() == ErrorKind::NotFound => secret.set(key, None),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }
    installation.namespace.write(&secret).await?;
    volume::finish_founding(data)?;
    tracing::info!(secret = name, "founded the hub cluster, and wrote the admin's credentials into a Secret");
    Ok(())
}

/// Confirms the restored password of `admin` if the operator has put it into the Secret of a new installation, which
/// has no other way to log in. A Secret with a token remains from the founding, so its password may be outdated.
pub(super) async fn confirm_supplied_password(installation: &Installation<'_>, node: &Node) -> anyhow::Result<()> {
    if !accounts::has_suspensions(&node.replica.state()) {
        return Ok(());
    }
    let secret = installation.namespace.read(&format!("{}-admin", installation.stateful_set)).await?;
    let (Some(password), None) = (secret.get("password"), secret.get("token")) else { return Ok(()) };
    let password = password.trim_end_matches(['\r', '\n']).to_owned();
    Ok(accounts::confirm_admin_password(node.replica.clone(), Arc::clone(&node.sealer), password).await?)
}

/// Creates the Cluster `in-cluster`, and keeps a valid join token in the agent's Secret until an agent has enrolled.
/// Deleting the Secret produces a new token.
pub(super) async fn enrol_in_cluster(installation: &Installation<'_>, node: &Node) -> anyhow::Result<()> {
    let Some(name) = &installation.flags.in_cluster_secret else { return Ok(()) };
    let (replica, key) = (&node.replica, ObjectKey::new(Kind::Cluster, "", IN_CLUSTER));
    if replica.state().object(&key).is_none() {
        let body = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": IN_CLUSTER}, "spec": {},
        });
        let write = Write::Create { key: key.clone(), uid: replica.new_uid()?, body: body.to_string(), sealed: None };
        replica.propose("hub", "formation", Vec::new(), Command::Write { writes: vec![write] }).await?;
    }
    let mut secret = installation.namespace.read(name).await?;
    let (state, now, pin) = (replica.state(), replica.time_of_day(), node.trust.pin().to_string());
    let Some(uid) = state.object(&key).map(|cluster| &cluster.uid) else { return Ok(()) };
    let is_enrolled = state.cluster(uid).is_some_and(|cluster| cluster.key.is_some());
    let needs_token = secret.get("token").is_none_or(|token| {
        let hash = Digest::of(token.as_bytes());
        let stored =
            state.token(&hash).filter(|it| it.cluster == *uid && !accounts::is_enrolment_suspended(&state, &hash));
        !is_enrolled && stored.is_none_or(|stored| stored.expires_at < now.plus(millis(AGENT_TOKEN_LIFE / 2)))
    });
    if needs_token {
        // Check that the Secret is writable first, because the number of unexpired tokens is limited.
        secret.set("root-pin", Some(&pin));
        installation.namespace.write(&secret).await?;
        secret = installation.namespace.read(name).await?;
        let (token, hash) = new_join_token(replica.random_bytes()?);
        let expires_at = now.plus(millis(AGENT_TOKEN_LIFE));
        let command = Command::AddToken { hash, cluster: IN_CLUSTER.to_owned(), expires_at };
        replica.propose("hub", "formation", Vec::new(), command).await?;
        secret.set("token", Some(&token));
    } else if secret.get("root-pin").as_ref() == Some(&pin) {
        return Ok(());
    }
    secret.set("root-pin", Some(&pin));
    installation.namespace.write(&secret).await?;
    tracing::info!(cluster = IN_CLUSTER, secret = name, "updated the Secret with which the agent enrols");
    Ok(())
}

fn random_hex<const N: usize>() -> anyhow::Result<String> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).ok().context("failed to get random bytes from the operating system")?;
    Ok(hex::encode(&bytes))
}
