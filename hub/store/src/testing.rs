//! A store fixture for tests. Other crates include this file with `#[path]`.

use std::path::Path;

use windlass_store::{Identity, Store, StoreOptions};

/// Opens the store in `directory`, creating it if it does not exist.
pub(crate) fn store(directory: &Path, identity: Identity, options: &StoreOptions) -> Store {
    match Store::peek(directory).unwrap() {
        Some(_) => Store::open(directory, options).unwrap(),
        None => Store::create(directory, identity, options).unwrap(),
    }
}
