//! Revokes the credentials that a restore brings back, because a backup cannot show later revocations.

use serde_json::{Value, json};
use windlass_formats::json;
use windlass_hub_api::accounts::{
    ADMIN_ACCOUNT, AdminToken, account_names, accounts_key, credential_secrets, open_accounts, token_hash,
};
use windlass_hub_core::{
    Command, State,
    command::{ENVELOPE_OBJECTS_MAX, Part, Write},
    fleet_tokens::FleetCommand,
};
use windlass_hub_state::sealing::Sealer;

use super::BackupError;

/// Whether a restore keeps the tokens in the backup for confirmation. The admin token is a separate choice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackupTokens {
    #[default]
    Suspend,
    Revoke,
}

/// Returns the commands that revoke all API tokens, sessions and fleet tokens, and all primary tokens but the admin's.
pub(super) fn revocations(state: &State, sealer: &Sealer) -> Result<Vec<Command>, BackupError> {
    let mut writes: Vec<Write> = credential_secrets(state).into_iter().map(|(key, _)| Write::Delete { key }).collect();
    if let Some(mut secret) = open_accounts(state, sealer)? {
        for account in account_names(&secret).iter().filter(|account| *account != ADMIN_ACCOUNT) {
            // The entry also defines the account, so it gets a token that is discarded.
            let token = AdminToken::new(sealer.random()?);
            json::set(&mut secret, &["data", account], json!(token_hash(token.expose())));
        }
        writes.push(replace_accounts(state, sealer, secret)?);
    }
    let writes = writes.chunks(ENVELOPE_OBJECTS_MAX).map(|writes| Command::Write { writes: writes.to_vec() });
    let revoke = |name: &String| Command::Fleet { command: Box::new(FleetCommand::Revoke { name: name.clone() }) };
    Ok(writes.chain(state.fleet_tokens().map(|(name, _)| revoke(name))).collect())
}

/// Returns the write that stores an edited result of [`open_accounts`].
pub(super) fn replace_accounts(state: &State, sealer: &Sealer, mut secret: Value) -> Result<Write, BackupError> {
    let sealed = Some(sealer.split_secret(&mut secret)?);
    Ok(Write::Replace { key: accounts_key(state), part: Part::Main, body: secret.to_string(), sealed })
}
