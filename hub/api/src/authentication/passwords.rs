//! Checks passwords: few at a time, few guesses by account and by address, and alike for names that nobody has.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use windlass_hub_core::access::Identity;

use super::{
    accounts::{
        password,
        sessions::{Basis, Proven},
    },
    refusal,
    throttle::{Throttle, network},
};
use crate::{
    kubernetes::read::off_thread,
    server::{entry::ApiServer, error::ApiError},
    subresources::audit::SignInOutcome,
};

/// Both as in Argo CD.
const WINDOW: Duration = Duration::from_secs(300);
const GUESSES_PER_ACCOUNT: u32 = 5;
/// An office shares one.
const GUESSES_PER_ADDRESS: u32 = 30;
/// Processors that strangers can keep busy.
const HASHES_AT_A_TIME: usize = 2;
const QUEUE_TIME_MAX: Duration = Duration::from_secs(20);

/// Wrong passwords of late. Names are kept as hashes: they may be long, or passwords in the wrong field.
pub(super) struct Guesses {
    accounts: Throttle<[u8; 32]>,
    /// Apart, so that names which are made up push no account out.
    other_names: Throttle<[u8; 32]>,
    addresses: Throttle<Option<IpAddr>>,
    hashing: Arc<Semaphore>,
}

impl Default for Guesses {
    fn default() -> Self {
        Self {
            accounts: Throttle::new(GUESSES_PER_ACCOUNT, WINDOW),
            other_names: Throttle::new(GUESSES_PER_ACCOUNT, WINDOW),
            addresses: Throttle::new(GUESSES_PER_ADDRESS, WINDOW),
            hashing: Arc::new(Semaphore::new(HASHES_AT_A_TIME)),
        }
    }
}

impl Guesses {
    /// To be held by the thread that hashes: it goes on when its client has left.
    pub(super) async fn turn(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let turn = tokio::time::timeout(QUEUE_TIME_MAX, Arc::clone(&self.hashing).acquire_owned()).await;
        turn.ok().and_then(Result::ok).ok_or_else(|| ApiError::too_many_requests("too many sign in at once: try again"))
    }
}

impl ApiServer {
    /// The password of an account, or one of its tokens.
    pub(super) async fn prove_name(
        &self,
        name: &str,
        secret: &str,
        address: Option<IpAddr>,
    ) -> Result<Proven, ApiError> {
        match self.prove_token(secret.trim(), address).await? {
            Some(proven) if proven.identity.name == name => Ok(proven),
            _ => self.prove_password(name, secret, address).await,
        }
    }

    pub(super) async fn prove_password(
        &self,
        name: &str,
        given: &str,
        address: Option<IpAddr>,
    ) -> Result<Proven, ApiError> {
        let guesses = &self.authenticator.guesses;
        let (from, who) = (address.map(network), *blake3::hash(name.as_bytes()).as_bytes());
        guesses.addresses.admit(&from, Instant::now())?;
        // The password may have been set at another hub a moment ago.
        let settings = self.sign_in_settings(&self.read_state(None).await?.0)?;
        let is_account = settings.accounts.contains_key(name);
        let names = if is_account { &guesses.accounts } else { &guesses.other_names };
        let turn = guesses.turn().await?;
        // In advance: else many guesses at once would all be the first.
        guesses.addresses.count(from, Instant::now())?;
        names.count(who, Instant::now())?;
        let (hash, given) = (settings.password(name).cloned(), given.to_owned());
        let checked = off_thread(move || {
            let all = settings.accounts.values().filter_map(|account| account.password.as_ref());
            let is_right = password::verify(&given, hash.as_ref(), all);
            Ok((hash.filter(|_| is_right), turn))
        });
        // Held until a right one is taken back: else many right ones at once would use up the guesses.
        let (right, _turn) = checked.await?;
        let Some(hash) = right else {
            self.note_sign_in(if is_account { name } else { "" }, address, SignInOutcome::Refused);
            return Err(refusal("Invalid username or password"));
        };
        guesses.addresses.take_back(&from);
        names.take_back(&who);
        let basis = Basis::Password { account: name.to_owned(), fingerprint: hash.fingerprint() };
        Ok(Proven { identity: Identity::account(name), basis, expires_at: None })
    }
}
