//! The versions of images and charts that each step of a policy runs, and whether the step has verified them.
//!
//! Nothing is stored for this. The answers are derived from the ledger and from the images of its bundles, so they
//! survive a restart, and the ledger's limits bound what is remembered.

mod evidence;
mod pipeline;
mod report;
mod version;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_model::ids::Digest;
use windlass_rollout::Version;

pub(crate) use self::pipeline::{ImageChange, ImageFinding, Pipelines};
pub use self::{
    evidence::ImageState,
    report::{ImageReport, ReportError, StepImage, StepImages},
    version::Image,
};

/// The images of the bundles that have been read. A bundle that cannot be read has `None`.
pub type ImageIndex = BTreeMap<Digest, Option<Arc<[Image]>>>;

/// Looks up the images of versions, and collects the bundles that must be read before a result is valid.
#[derive(Debug)]
pub struct ImageReader<'a> {
    index: &'a ImageIndex,
    unread: RefCell<BTreeSet<Digest>>,
}

/// The reason why the images of a version are not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ImageGap {
    Unreadable,
    Unread,
}

impl<'a> ImageReader<'a> {
    #[must_use]
    pub fn new(index: &'a ImageIndex) -> Self {
        Self { index, unread: RefCell::default() }
    }

    /// Returns the bundles to add to the index before the next attempt.
    #[must_use]
    pub fn take_unread(&self) -> BTreeSet<Digest> {
        self.unread.take()
    }

    /// Returns the images and charts of a version. If they are not known, it returns none and sets `gap`.
    fn images(&self, version: &Version, gap: &mut Option<ImageGap>) -> Vec<Image> {
        match self.index.get(&version.bundle.digest) {
            Some(Some(images)) => return images.iter().cloned().chain(Image::charts_of(version)).collect(),
            Some(None) => *gap = (*gap).max(Some(ImageGap::Unreadable)),
            None => {
                self.unread.borrow_mut().insert(version.bundle.digest);
                *gap = Some(ImageGap::Unread);
            }
        }
        Vec::new()
    }
}
