//! Records the commits that an assignment's target does not identify: those that rendered nothing new, and those whose
//! bundle was replaced.

use serde::{Deserialize, Serialize};
use windlass_protocol::message::BundleRef;

/// The maximum number of replaced bundles that are remembered for one Application. Reports about older bundles are
/// shown without a commit.
const REPLACED_MAX: usize = 5;

/// The newest commit that was rendered for an Application, kept only if it did not produce a new target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriedRecord {
    /// uid of the Application.
    pub uid: String,
    /// The commit, or empty if the source could not be resolved to one.
    pub revision: String,
    /// The result of rendering the commit.
    pub outcome: TriedOutcome,
}

/// The reason why a commit did not produce a new target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriedOutcome {
    /// The commit renders the same manifests as the current target.
    Same,
    /// The commit could not be rendered. The Application's conditions give the reason.
    Failed,
}

/// The bundles of an Application that were replaced before its agent verified them. A disconnected agent may have
/// deployed one, and the sync history needs its commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedRecord {
    /// uid of the Application.
    pub uid: String,
    /// The replaced bundles, oldest first.
    pub bundles: Vec<BundleRef>,
}

impl ReplacedRecord {
    pub(crate) fn push(&mut self, bundle: BundleRef) {
        self.bundles.retain(|known| known.digest != bundle.digest);
        self.bundles.push(bundle);
        let excess = self.bundles.len().saturating_sub(REPLACED_MAX);
        self.bundles.drain(..excess);
    }
}
