//! A test fixture that the crates above this one include too.

use std::path::Path;

use windlass_store::{Identity, Store, StoreOptions};

/// The store in a directory, made at the first call.
pub(crate) fn store(directory: &Path, identity: Identity, options: &StoreOptions) -> Store {
    match Store::peek(directory).unwrap() {
        Some(_) => Store::open(directory, options).unwrap(),
        None => Store::create(directory, identity, options).unwrap(),
    }
}
