//! Rereads the operator key file of a running hub and reports problems with it.
//!
//! Invariant: a key is reported as being in the file only if the last read found it there. Keys that were removed from
//! the file stay in memory, so the hub keeps working and an operator can repair the file before it restarts.

use std::{
    fmt, fs, io,
    path::Path,
    sync::{Arc, PoisonError},
};

use windlass_hub_core::state::KeyId;

use super::{SealError, Sealer};

/// A problem with the operator key file that would prevent the hub from restarting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyFileProblem {
    /// The file is missing, empty, unreadable or malformed. Only the affected hub knows the cause.
    Unusable { cause: Option<String>, key: KeyId },
    /// The file lacks the key that encrypts new data.
    LacksCurrentKey(KeyId),
}

impl KeyFileProblem {
    /// Returns the problem of a key file with the keys `held`, unless it contains the `current` key.
    pub fn find(held: &[KeyId], current: KeyId) -> Option<Self> {
        if held.is_empty() {
            Some(Self::Unusable { cause: None, key: current })
        } else if held.contains(&current) {
            None
        } else {
            Some(Self::LacksCurrentKey(current))
        }
    }
}

impl fmt::Display for KeyFileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the operator key file (operator_key_file) ")?;
        let key = match self {
            Self::Unusable { cause, key } => {
                f.write_str(cause.as_deref().unwrap_or("is missing, empty or unreadable"))?;
                key
            }
            Self::LacksCurrentKey(key) => {
                write!(f, "lacks the key {key}, which encrypts all data")?;
                key
            }
        };
        write!(
            f,
            ". Do not stop the hub: it could not start again. Put the key {key} back from a copy or from another hub (mode 600). \
             Without a copy, add a new key (`openssl rand -hex 32`) to the file of every hub, run `windlass hub \
             rotate-operator-key`, and take a new backup"
        )
    }
}

impl Sealer {
    /// Rereads the operator key file. If it is unusable, the loaded keys stay in memory but are reported as missing
    /// from the file until a later call succeeds.
    pub fn refresh(&self, path: &Path) {
        let loaded = read(path).and_then(|text| match self.reload(&text) {
            Ok(()) => Ok(()),
            Err(error) => Err(format!("is malformed: {error}")),
        });
        if let Err(cause) = loaded {
            let mut keys = self.keys.write().unwrap_or_else(PoisonError::into_inner);
            *keys = Arc::new(keys.without_file(cause));
        }
    }

    /// Returns the problem with this hub's operator key file as of the last read, if any. `current` is the key that
    /// encrypts new data.
    pub fn file_problem(&self, current: KeyId) -> Option<KeyFileProblem> {
        let keys = self.keys();
        match keys.file_error() {
            Some(cause) => Some(KeyFileProblem::Unusable { cause: Some(cause.to_owned()), key: current }),
            None => KeyFileProblem::find(&keys.in_file(), current),
        }
    }

    /// Fails if the current key is only in memory: the next start would lose it, and with it everything that it encrypted.
    pub fn require_in_file(&self) -> Result<(), SealError> {
        self.file_problem(self.key_id()?).map_or(Ok(()), |problem| Err(SealError::KeyFile(problem)))
    }
}

/// Returns the text of the file, or the reason why a starting hub would refuse it.
fn read(path: &Path) -> Result<String, String> {
    let unreadable = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => "is missing".to_owned(),
        _ => format!("cannot be read: {error}"),
    };
    let text = fs::read_to_string(path).map_err(unreadable)?;
    if text.trim().is_empty() {
        return Err("is empty".to_owned());
    }
    Ok(text)
}
