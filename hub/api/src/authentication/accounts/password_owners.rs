//! Binds each password to the account that has used it, so that a new account with the same name does not inherit it.
//!
//! The hash stays in `argocd-secret`, because a parent or an import would only write it again. A password that no
//! account has had yet is not bound, and waits for its account.

use windlass_hub_core::State;

use super::{
    ADMIN_ACCOUNT,
    fingerprints::{self, Fingerprints},
    settings::{ENDED_PASSWORDS, PASSWORDS_CONFIG_MAP, Settings},
    vault::{Author, Vault, VaultError},
};

/// The list of the passwords whose accounts exist.
const BOUND_PASSWORDS: &str = "bound";

/// Binds the passwords of existing accounts, and ends the bound passwords of removed accounts.
pub(crate) async fn record(vault: &Vault, state: &State, settings: &Settings) -> Result<(), VaultError> {
    let [was_bound, had_ended] =
        [BOUND_PASSWORDS, ENDED_PASSWORDS].map(|list| fingerprints::read(state, PASSWORDS_CONFIG_MAP, list));
    let (mut bound, mut ended) = (Fingerprints::new(), Fingerprints::new());
    // The account `admin` cannot be removed.
    for (account, password) in settings.passwords.iter().filter(|(account, _)| *account != ADMIN_ACCOUNT) {
        let has_account = settings.accounts.contains_key(account);
        if had_ended.contains(password) || (was_bound.contains(password) && !has_account) {
            ended.insert(password.clone());
        } else if has_account {
            bound.insert(password.clone());
        }
    }
    if bound == was_bound && ended == had_ended {
        return Ok(());
    }
    let lists = [(BOUND_PASSWORDS, &bound), (ENDED_PASSWORDS, &ended)];
    vault.put_fingerprints(Author::HUB, state, PASSWORDS_CONFIG_MAP, &lists).await
}
