//! The acknowledgement marker: a small file next to the journal that records the last acknowledged commit.
//!
//! A damaged frame at the end of the journal looks the same as a write that a crash interrupted. The marker is written
//! after a commit's fsync and before its acknowledgement, so a journal that ends before the marker has lost
//! acknowledged writes.
//!
//! The marker is not synced on each commit. After a power failure it may be out of date, so it can miss data loss but
//! never reports loss falsely.

use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use super::StoreError;

#[derive(Debug)]
pub(super) struct Marker {
    path: PathBuf,
    file: File,
}

impl Marker {
    /// Returns the commit number in the marker file at `path`, or 0 if there is none. Does not create or change the
    /// file.
    pub(super) fn peek(path: &Path) -> Result<u64, StoreError> {
        match File::open(path) {
            Ok(file) => Ok(newest(&file)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(StoreError::io("open", path)(error)),
        }
    }

    /// Opens the marker file at `path`, creating it if necessary.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let file = File::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(path)
            .map_err(StoreError::io("open", path))?;
        Ok(Self { path: path.into(), file })
    }

    pub(super) fn write(&mut self, commit: u64) -> Result<(), StoreError> {
        let number = commit.to_be_bytes();
        let mut slot = [0; SLOT_BYTES];
        let (head, tail) = slot.split_at_mut(8);
        head.copy_from_slice(&number);
        tail.copy_from_slice(&checksum(number));
        let offset = (commit % SLOTS) * SLOT_STRIDE;
        self.file.write_all_at(&slot, offset).map_err(StoreError::io("write", &self.path))
    }

    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.file.sync_data().map_err(StoreError::io("sync", &self.path))
    }
}

/// Returns the highest valid commit number in the marker file. The two slots are written alternately, so a torn write
/// leaves the previous commit's slot intact.
fn newest(file: &File) -> u64 {
    (0..SLOTS).filter_map(|slot| read_slot(file, slot)).max().unwrap_or(0)
}

fn read_slot(file: &File, slot: u64) -> Option<u64> {
    let mut bytes = [0; SLOT_BYTES];
    file.read_exact_at(&mut bytes, slot * SLOT_STRIDE).ok()?;
    let (number, sum) = bytes.split_first_chunk::<8>()?;
    (sum == checksum(*number)).then(|| u64::from_be_bytes(*number))
}

fn checksum(number: [u8; 8]) -> [u8; 8] {
    let mut sum = [0; 8];
    blake3::Hasher::new_derive_key("windlass store acknowledgement marker 1")
        .update(&number)
        .finalize_xof()
        .fill(&mut sum);
    sum
}

const SLOTS: u64 = 2;
const SLOT_BYTES: usize = 16;
/// Distance between the marker's two slots. It puts them in different sectors, so one torn write cannot damage both.
const SLOT_STRIDE: u64 = 4_096;
