//! [`StoreView`], which reads a store without locking or changing it.

use std::{ops::RangeInclusive, path::Path};

use super::{
    Identity, JOURNAL, StoreError, Visit,
    journal::{Records, RecoveredJournal},
};

/// The records that a store had on disk when the view was opened. Another process may have the store open.
#[derive(Debug)]
pub struct StoreView {
    records: Records,
}

impl StoreView {
    /// Reads and verifies the journal of the store in `directory`. Blocks on disk IO.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the store is missing or damaged.
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        let identity =
            Identity::load(directory)?.ok_or_else(|| StoreError::NotAStore { directory: directory.into() })?;
        let journal = RecoveredJournal::read(&directory.join(JOURNAL), identity.store)?;
        let journal =
            journal.ok_or_else(|| StoreError::Wiped { directory: directory.into(), store: identity.store })?;
        Ok(Self { records: journal.into_records() })
    }

    /// Reads one record and verifies its checksum.
    pub fn get(&self, tree: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.records.get(tree, key)
    }

    /// Visits records like [`crate::Store::scan`].
    pub fn scan(&self, tree: &'static str, keys: RangeInclusive<Vec<u8>>, visit: Visit<'_>) -> Result<(), StoreError> {
        self.records.scan(tree, keys, visit)
    }
}
