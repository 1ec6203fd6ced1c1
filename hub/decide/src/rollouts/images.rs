//! The versions of images and charts that each step of a policy runs, and whether the step has verified them.
//!
//! Nothing is stored for this. The answers are derived from the ledger and from the images of its bundles, so they
//! survive a restart. `images/retention.rs` keeps the rollouts that the answers depend on.

mod choice;
mod evidence;
mod histories;
mod notes;
mod pipeline;
mod report;
mod repositories;
mod retention;
mod tags;
mod version;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use windlass_model::ids::Digest;
use windlass_rollout::{ImageVersion, Version};

pub use self::{
    choice::{
        ApplicationImages, AwaitedVersion, Choice, ChoiceError, ChoiceRequest, Omission, OmissionReason, Promotion,
        VersionWait,
    },
    evidence::ImageState,
    histories::ImageHistory,
    notes::ImageNotes,
    report::{ImageReport, ReportError, StepImage, StepImages},
    repositories::{EquivalentRepositories, RepositoriesError},
    version::Image,
};
pub(crate) use self::{
    notes::ImageFinding,
    pipeline::{ImageChange, ImageRequirement, Pipelines},
    retention::rollouts_to_keep,
    version::may_declare,
};

/// The images that have been read. A query that cannot be answered has `None`.
pub type ImageIndex = BTreeMap<ImageQuery, Option<Arc<[Image]>>>;

/// The request for the images of a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageQuery {
    pub bundle: Digest,
    /// A detailed status report. If it is set, the answer is [`Image::of_degraded_workloads`].
    pub degraded_in: Option<Digest>,
    /// Whether the answer is [`Image::without_pods`].
    pub without_pods: bool,
}

impl From<Digest> for ImageQuery {
    fn from(bundle: Digest) -> Self {
        Self { bundle, degraded_in: None, without_pods: false }
    }
}

/// Looks up the images of versions, and collects the queries that must be answered before a result is valid.
#[derive(Debug)]
pub struct ImageReader<'a> {
    index: &'a ImageIndex,
    unread: RefCell<BTreeSet<ImageQuery>>,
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

    /// Returns the queries to add to the index before the next attempt.
    #[must_use]
    pub fn take_unread(&self) -> BTreeSet<ImageQuery> {
        self.unread.take()
    }

    fn read(&self, query: ImageQuery) -> Result<&'a [Image], ImageGap> {
        let Some(answer) = self.index.get(&query) else {
            self.unread.borrow_mut().insert(query);
            return Err(ImageGap::Unread);
        };
        answer.as_deref().ok_or(ImageGap::Unreadable)
    }

    /// Returns a version's images and charts for the rollout rules. It sets `is_unread` until the bundle has been read.
    pub(crate) fn versions(&self, version: &Version, is_unread: &std::cell::Cell<bool>) -> BTreeSet<ImageVersion> {
        let mut gap = None;
        let images = self.images(version, &mut gap);
        if gap == Some(ImageGap::Unread) {
            is_unread.set(true);
        }
        let shorten = |image: &Image| ImageVersion {
            name: image.repository.rsplit('/').next().unwrap_or_default().to_owned(),
            version: format!("{}@{}", image.tag, image.digest),
        };
        images.iter().map(shorten).collect()
    }

    /// Returns the images and charts of a version. If they are not known, it returns none and sets `gap`.
    fn images(&self, version: &Version, gap: &mut Option<ImageGap>) -> Vec<Image> {
        let images = self.read(version.bundle.digest.into()).inspect_err(|cause| *gap = (*gap).max(Some(*cause)));
        images.map(|images| images.iter().cloned().chain(Image::charts_of(version)).collect()).unwrap_or_default()
    }
}
