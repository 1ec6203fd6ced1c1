//! Reads the journal at startup and distinguishes an interrupted write from corruption. Nothing on disk is changed
//! until the whole journal has been verified.
//!
//! At most one frame is being written at any time. Bytes after the last valid frame were therefore never acknowledged,
//! unless a later valid frame, a later segment or the acknowledgement marker shows that they were.

use std::{
    collections::BTreeMap,
    fs::File,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, RwLock},
};

use super::{
    super::{StoreError, StoreId, disk},
    Journal, Records,
    frame::{self, Frame, Operation, SegmentHead, SegmentId, Sum},
    table::{Location, Segment, Table},
};

/// A journal that has been read and verified but is not writable yet. It may still end in a partial write from a crash.
#[derive(Debug)]
pub(crate) struct RecoveredJournal {
    directory: PathBuf,
    store: StoreId,
    table: Table,
    sequence: u64,
    previous: Sum,
    active: u64,
    /// Offset at which the active segment must be truncated to remove a partial write, if there is one.
    torn_at: Option<u64>,
    /// Segment, offset and length of the newest frame.
    last_frame: (u64, u64, usize),
    /// Obsolete or unfinished segment files, which are deleted at startup.
    leftovers: Vec<PathBuf>,
}

/// The content of a segment file and the result of checking its header.
struct SegmentFile {
    path: PathBuf,
    bytes: Vec<u8>,
    head: SegmentHead,
}

impl RecoveredJournal {
    /// Reads and verifies the journal in `directory`. Returns `None` if it has no segments.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`], [`StoreError::Newer`] or [`StoreError::Swapped`] if the journal must not be
    /// used.
    pub(crate) fn read(directory: &Path, store: StoreId) -> Result<Option<Self>, StoreError> {
        let mut files = list(directory)?;
        let Some(newest) = files.last_key_value().map(|(number, _)| *number) else {
            return Ok(None);
        };
        let base = base_of(&files, store)?;
        let kept = files.split_off(&base);
        let mut this = Self {
            directory: directory.into(),
            store,
            table: Table::default(),
            sequence: 0,
            previous: [0; frame::SUM_BYTES],
            active: base,
            torn_at: None,
            last_frame: (base, 0, 0),
            leftovers: files.into_values().collect(),
        };
        let mut is_first = true;
        for number in base..=newest {
            let Some(path) = kept.get(&number) else {
                return Err(this.damaged(&format!("segment {number:016x} is missing")));
            };
            let found = SegmentFile::read(path, SegmentId { store, segment: number })?;
            this.take(number, &found, number == newest, &mut is_first)?;
        }
        if is_first {
            return Err(this.damaged("the store's write-ahead log (journal) contains no completed write"));
        }
        Ok(Some(this))
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn get(&self, tree: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(location) = self.table.get(tree, key) else {
            return Ok(None);
        };
        super::load(&self.directory, tree, key, location, super::file_of(&self.table, location).as_deref()).map(Some)
    }

    /// Returns the records for reading, and leaves the files as they are.
    pub(crate) fn into_records(self) -> Records {
        Records { directory: self.directory, table: Arc::new(RwLock::new(self.table)) }
    }

    /// Removes leftover files and any partial write after the last frame, and returns the writable journal.
    pub(crate) fn start(self, segment_bytes: u64) -> Result<Journal, StoreError> {
        for path in &self.leftovers {
            disk::remove_file(path)?;
        }
        if let Some(end) = self.torn_at {
            let path = super::segment_path(&self.directory, self.active);
            tracing::warn!(segment = %path.display(), end, "discarding an incomplete write that a crash left in the store's journal; the write \
                 was never acknowledged");
            let file = File::options().write(true).open(&path).map_err(StoreError::io("open", &path))?;
            file.set_len(end).and_then(|()| file.sync_all()).map_err(StoreError::io("truncate", &path))?;
        }
        self.write_again()?;
        disk::sync_directory(&self.directory)?;
        Journal::resume(
            self.directory,
            self.store,
            self.table,
            self.sequence,
            self.previous,
            self.active,
            segment_bytes,
        )
    }

    /// Rewrites and syncs the newest frame. After a failed fsync, a frame can be readable from the page cache without
    /// being on disk, and later fsyncs would not write it.
    fn write_again(&self) -> Result<(), StoreError> {
        let path = super::segment_path(&self.directory, self.last_frame.0);
        let failed = || StoreError::io("write", &path);
        let file = File::options().read(true).write(true).open(&path).map_err(failed())?;
        let mut bytes = vec![0; self.last_frame.2];
        file.read_exact_at(&mut bytes, self.last_frame.1).map_err(failed())?;
        file.write_all_at(&bytes, self.last_frame.1).and_then(|()| file.sync_all()).map_err(failed())
    }

    fn take(&mut self, number: u64, found: &SegmentFile, newest: bool, is_first: &mut bool) -> Result<(), StoreError> {
        let seal = SegmentId { store: self.store, segment: number };
        if found.head != SegmentHead::Whole {
            let lost = frame::is_followed(&found.bytes, 0, self.sequence, seal);
            if !newest || lost || *is_first {
                return Err(
                    self.damaged(&format!("the header of file {number:016x} of the store's journal is invalid"))
                );
            }
            // A crash interrupted the creation of this segment, so it contains no acknowledged writes.
            self.leftovers.push(found.path.clone());
            return Ok(());
        }
        let file = File::options().read(true).write(true).open(&found.path);
        let file = Arc::new(file.map_err(StoreError::io("open", &found.path))?);
        self.table.segments.insert(number, Segment { file, bytes: 0, live: 0 });
        self.active = number;
        let mut at = frame::SEGMENT_HEAD_BYTES;
        while let Some(frame) = frame::read_frame(&found.bytes, at, seal) {
            if !*is_first && (frame.sequence != self.sequence + 1 || frame.previous != self.previous) {
                let (expected, found) = (self.sequence + 1, frame.sequence);
                return Err(
                    self.damaged(&format!("record {expected} of the store's journal is missing before record {found}"))
                );
            }
            self.last_frame = (number, u64::try_from(at).unwrap_or(u64::MAX), frame.end - at);
            at = frame.end;
            self.add(number, &frame, &found.bytes);
            *is_first = false;
        }
        if at < found.bytes.len() {
            if !newest || frame::is_followed(&found.bytes, at, self.sequence, seal) {
                let next = self.sequence + 1;
                return Err(self.damaged(&format!(
                    "record {next} in file {number:016x} of the store's journal is corrupt or truncated"
                )));
            }
            self.torn_at = Some(u64::try_from(at).unwrap_or(u64::MAX));
        }
        if let Some(segment) = self.table.segments.get_mut(&number) {
            segment.bytes = u64::try_from(at).unwrap_or(u64::MAX);
        }
        Ok(())
    }

    fn add(&mut self, segment: u64, frame: &Frame<'_>, bytes: &[u8]) {
        self.sequence = frame.sequence;
        self.previous = frame.sum;
        for (operation, place) in &frame.operations {
            match operation {
                Operation::Put { tree, key, .. } => {
                    let content = bytes.get(place.clone()).unwrap_or_default();
                    let location = Location::Disk {
                        segment,
                        offset: u64::try_from(place.start).unwrap_or(u64::MAX),
                        length: content.len(),
                        sum: frame::sum_of(content),
                    };
                    self.table.put(tree, key, location);
                }
                Operation::Remove { tree, key } => self.table.remove(tree, key),
                Operation::Base(_) => {}
            }
        }
    }

    fn damaged(&self, what: &str) -> StoreError {
        StoreError::Damaged { what: format!("the journal in {} ({what})", self.directory.display()) }
    }
}

impl SegmentFile {
    fn read(path: &Path, seal: SegmentId) -> Result<Self, StoreError> {
        let bytes = std::fs::read(path).map_err(StoreError::io("read", path))?;
        let head = frame::read_segment_head(&bytes, seal);
        match head {
            SegmentHead::Newer(found) => {
                Err(StoreError::Newer { directory: path.into(), found, supported: frame::SUPPORTED })
            }
            SegmentHead::Other(store) if store != seal.store => Err(StoreError::Swapped { directory: path.into() }),
            head => Ok(Self { path: path.into(), bytes, head }),
        }
    }
}

/// Returns the paths of the segment files in `directory`, keyed by segment number.
fn list(directory: &Path) -> Result<BTreeMap<u64, PathBuf>, StoreError> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(StoreError::io("list", directory)(error)),
    };
    let mut files = BTreeMap::new();
    for entry in entries {
        let path = entry.map_err(StoreError::io("list", directory))?.path();
        let number = path.file_name().and_then(|name| name.to_str()).and_then(super::segment_number);
        if let Some(number) = number {
            files.insert(number, path);
        }
    }
    Ok(files)
}

/// Returns the number of the oldest segment that is still needed. An interrupted deletion may have left any of the
/// older segments behind.
fn base_of(files: &BTreeMap<u64, PathBuf>, store: StoreId) -> Result<u64, StoreError> {
    let mut base = 0;
    // `Base` operations only occur in a segment's first frame, so the other frames need not be decoded.
    for (number, path) in files {
        let seal = SegmentId { store, segment: *number };
        let found = SegmentFile::read(path, seal)?;
        let first = frame::read_frame(&found.bytes, frame::SEGMENT_HEAD_BYTES, seal);
        for (operation, _) in first.iter().flat_map(|frame| &frame.operations) {
            if let Operation::Base(number) = operation {
                base = base.max(*number);
            }
        }
    }
    Ok(base)
}
