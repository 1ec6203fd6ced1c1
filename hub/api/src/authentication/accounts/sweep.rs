//! The leader's cleanup of ended sessions, of expired logouts, and of the tokens of deleted accounts and project roles.
//!
//! These credentials are already invalid. Deleting them frees space, keeps a new role with the same name from
//! inheriting tokens, and keeps a restored password from reviving its old sessions. The cleanup also ends the passwords
//! of deleted accounts.

use std::{sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use windlass_hub_core::{ObjectKey, State};
use windlass_hub_state::{replica::Replica, sealing::Sealer, wake};
use windlass_model::{
    ids::StateRevision,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};
use windlass_source::Addresses;

use super::{
    ACCOUNTS_SECRET, logouts, password_owners,
    revocations::Revocations,
    sessions::{self, Session, SessionCredential},
    settings::{SETTINGS_SECRET, Settings},
    tokens::{SECRET_PREFIX, Tokens},
    vault::{Author, Vault, VaultError, secret_key, unchanged},
};

/// The interval between cleanup passes. If nothing has changed, a pass only compares revisions and labels and decrypts
/// nothing.
const PERIOD: Duration = Duration::from_secs(1);

/// Deletes ended sessions and orphaned tokens periodically while this hub is the leader. Runs until `shutdown` is
/// cancelled.
pub async fn sweep(replica: Replica, sealer: Arc<Sealer>, shutdown: CancellationToken) {
    let (vault, mut swept) = (Vault { replica, sealer }, SweptRevisions::default());
    let passes = async {
        loop {
            wake::pause(&vault.replica, PERIOD).await;
            if vault.replica.is_leader()
                && let Err(error) = pass(&vault, &mut swept).await
            {
                tracing::debug!(%error, "failed to delete expired login sessions or the tokens of removed accounts; will retry");
            }
        }
    };
    shutdown.run_until_cancelled(passes).await;
}

/// The object revisions that the last cleanup pass saw, so that unchanged objects are not checked again.
#[derive(Default)]
struct SweptRevisions {
    holders: Vec<StateRevision>,
    passwords: [Option<StateRevision>; 3],
}

async fn pass(vault: &Vault, swept: &mut SweptRevisions) -> Result<(), VaultError> {
    let (state, now) = (vault.replica.state(), vault.now());
    let mut ended = Vec::new();
    let revisions = holders(&state);
    if revisions != swept.holders {
        let settings = Settings::read(&state, &vault.sealer, &Addresses::default(), None)?;
        for (key, record) in state.objects(Kind::Secret, Some(state.control_namespace())) {
            if key.name.name.starts_with(SECRET_PREFIX)
                && let Some(Tokens { holder, tokens }) = vault.get(&state, &key.name.name)
                && !holder.exists(&state, &settings)
            {
                // The roles of a project share one list, which an earlier iteration may have changed.
                let newest = vault.replica.state();
                Revocations::of(vault, &newest, &holder).add(vault, Author::HUB, &newest, &tokens).await?;
                ended.push((key.clone(), vec![unchanged(key, record)]));
            }
        }
    }
    let passwords = [
        secret_key(&state, SETTINGS_SECRET),
        secret_key(&state, ACCOUNTS_SECRET),
        ObjectKey::new(Kind::ConfigMap, state.control_namespace(), SETTINGS_CONFIG_MAP),
    ];
    let passwords = passwords.map(|key| state.object(&key).map(|record| record.revision));
    if passwords != swept.passwords {
        let settings = Settings::read(&state, &vault.sealer, &Addresses::default(), None)?;
        password_owners::record(vault, &state, &settings).await?;
        let has_lost_password = |session: Session| {
            matches!(session.basis, SessionCredential::Password { .. })
                && session.identity(vault, &state, &settings).is_none()
        };
        let all = sessions::all(&state).map(|(_, key, _)| key);
        let lost = all.filter(|key| vault.get(&state, &key.name.name).is_some_and(has_lost_password));
        ended.extend(lost.map(|key| (key.clone(), Vec::new())));
    }
    ended.extend(sessions::all(&state).filter(|(end, ..)| *end <= now).map(|(_, key, _)| (key.clone(), Vec::new())));
    let expired = logouts::all(&state).filter(|(end, ..)| *end <= now);
    ended.extend(expired.map(|(_, key, record)| (key.clone(), vec![unchanged(key, record)])));
    for (key, preconditions) in ended {
        vault.remove(key, preconditions).await?;
    }
    *swept = SweptRevisions { holders: revisions, passwords };
    Ok(())
}

/// Returns the revisions of all objects that can define an account or a project role.
fn holders(state: &State) -> Vec<StateRevision> {
    let kinds = [Kind::AppProject, Kind::ConfigMap].into_iter();
    let records = kinds.flat_map(|kind| state.objects(kind, Some(state.control_namespace()))).map(|(_, record)| record);
    records.chain(state.object(&secret_key(state, ACCOUNTS_SECRET))).map(|record| record.revision).collect()
}
