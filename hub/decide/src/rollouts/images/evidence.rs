//! Derives from the ledger how each version of an image has fared in one step.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_hub_core::State;
use windlass_model::{ids::NamespacedName, status::HealthStatus};
use windlass_rollout::{
    Cause, Entry, Member, MemberState, Outcome, Rollout, RolloutId, Scope, ScopeId, Stage, Track, has_waived_gates,
};

use super::{EquivalentRepositories, Image, ImageGap, ImageQuery, ImageReader};

/// The state of a version in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ImageState {
    /// The step has not passed its gates with the version, as far as the hub remembers.
    Unverified,
    /// Git specifies the version, and the step has not received it or is not healthy with it yet.
    Pending,
    Verified,
    Soaking,
    Failed,
    RolledBack,
}

impl ImageState {
    /// Returns the words between an image and "in step NAME".
    #[must_use]
    pub const fn predicate(self) -> &'static str {
        match self {
            Self::Unverified => "is not verified",
            Self::Pending => "is not running yet",
            Self::Verified => "is verified",
            Self::Soaking => "is still soaking",
            Self::Failed => "has failed",
            Self::RolledBack => "was rolled back",
        }
    }

    /// Returns whether the version can still be verified without a user's action.
    #[must_use]
    pub const fn is_in_progress(self) -> bool {
        matches!(self, Self::Pending | Self::Soaking)
    }

    pub(crate) const fn is_withdrawn(self) -> bool {
        matches!(self, Self::Failed | Self::RolledBack)
    }
}

/// The Applications of one step that have or had one version of an image.
#[derive(Debug, Default)]
pub(super) struct ImageUse<'a> {
    /// The number of Applications in each state.
    states: BTreeMap<ImageState, usize>,
    /// The same for the Applications that run the version, or for which Git specifies it.
    current_states: BTreeMap<ImageState, usize>,
    /// The UID of the cluster of each Application that runs the version.
    pub(super) running: BTreeMap<&'a NamespacedName, &'a str>,
    /// The Applications for which Git specifies the version.
    pub(super) desired: BTreeSet<&'a NamespacedName>,
    /// The rollouts that released the version, where it still runs or a rollback could restore it.
    pub(super) releases: BTreeSet<(&'a ScopeId, RolloutId)>,
    /// Whether an Application has received the version, and is not healthy with it yet.
    is_starting: bool,
    /// Whether a stored rollout or an Application's last healthy version shows the verification.
    is_recently_verified: bool,
}

/// The versions of all images in one step.
#[derive(Debug, Default)]
pub(super) struct StepEvidence<'a> {
    pub(super) uses: BTreeMap<Image, ImageUse<'a>>,
    pub(super) gap: Option<ImageGap>,
    max_failures: usize,
    repositories: EquivalentRepositories,
    /// The keys of `uses` with each digest.
    by_digest: BTreeMap<String, BTreeSet<Image>>,
}

/// The newest outcome of each version of an image on one Application.
#[derive(Default)]
struct Outcomes {
    states: BTreeMap<Image, ImageState>,
    starting: BTreeSet<Image>,
    recently_verified: BTreeSet<Image>,
}

impl<'a> StepEvidence<'a> {
    pub(super) fn new(max_failures: usize, repositories: EquivalentRepositories) -> Self {
        Self { max_failures, repositories, ..Self::default() }
    }

    pub(super) fn add(&mut self, state: &'a State, reader: &ImageReader<'_>, name: &'a NamespacedName) {
        let Some((id, scope, track)) = state.ledger().track(name) else { return };
        // An earlier version that cannot be read is only forgotten.
        let mut earlier_gap = None;
        let Outcomes { mut states, starting, recently_verified } =
            outcomes_of(reader, (scope, name, track), &mut earlier_gap);
        for entry in track.history.iter().filter(|entry| scope.can_restore(name, entry)).chain(track.running()) {
            for image in reader.images(&entry.version, &mut earlier_gap) {
                self.uses.entry(image).or_default().releases.insert((id, entry.rollout));
            }
        }
        self.gap = self.gap.max(earlier_gap.filter(|gap| *gap == ImageGap::Unread));
        if let Some(running) = track.running() {
            // After its step, no rollout watches an Application any more, and the next one ignores what is already unhealthy.
            let degraded = degraded_images(state, reader, (name, track), &mut self.gap);
            for image in reader.images(&running.version, &mut self.gap) {
                let known = states.entry(image.clone()).or_insert(ImageState::Unverified);
                let is_blamed = degraded.is_none_or(|it| it.contains(&image) || (image.chart && !it.is_empty()));
                if is_blamed && (running.is_healthy || *known == ImageState::Verified) {
                    *known = ImageState::Failed;
                }
                self.uses.entry(image).or_default().running.insert(name, &running.version.placement.cluster);
            }
        }
        for image in track.target.iter().flat_map(|target| reader.images(target, &mut self.gap)) {
            states.entry(image.clone()).or_insert(ImageState::Pending);
            self.uses.entry(image).or_default().desired.insert(name);
        }
        for (image, state) in states {
            if !image.digest.is_empty() {
                self.by_digest.entry(image.digest.clone()).or_default().insert(image.clone());
            }
            let (is_starting, is_recent) = (starting.contains(&image), recently_verified.contains(&image));
            let it = self.uses.entry(image).or_default();
            it.is_starting |= is_starting && state == ImageState::Soaking;
            it.is_recently_verified |= is_recent;
            *it.states.entry(state).or_default() += 1;
            if it.running.contains_key(name) || it.desired.contains(name) {
                *it.current_states.entry(state).or_default() += 1;
            }
        }
    }

    /// Returns all versions in the repository of `image` and in its equivalents.
    fn versions(&self, image: &Image) -> Vec<(&Image, &ImageUse<'a>)> {
        let mut all = Vec::new();
        for repository in self.repositories.names_of(&image.repository) {
            let first = Image { repository, chart: image.chart, ..Image::default() };
            all.extend(self.uses.range(first.clone()..).take_while(|(known, _)| known.has_repository_of(&first)));
        }
        all
    }

    /// Returns the uses of a version. A digest names the same image in any repository.
    pub(super) fn uses_of(&self, image: &Image) -> Vec<&ImageUse<'a>> {
        if let Some(copies) = self.by_digest.get(&image.digest) {
            return copies.iter().filter_map(|copy| self.uses.get(copy)).collect();
        }
        let same = self.versions(image).into_iter().filter(|(known, _)| self.repositories.is_same(image, known));
        same.map(|(_, it)| it).collect()
    }

    pub(super) fn knows(&self, image: &Image) -> bool {
        !self.uses_of(image).is_empty()
    }

    /// Returns whether the step uses the repository of `image`, has its digest, or has stopped because that version did
    /// not work.
    pub(super) fn uses_repository(&self, image: &Image) -> bool {
        self.by_digest.contains_key(&image.digest)
            || self.versions(image).iter().any(|(_, it)| !it.running.is_empty() || !it.desired.is_empty())
            || self.state(image).is_withdrawn()
    }

    /// Returns whether `image` is pinned, and its repository in the step `later` has had a digest of this step.
    pub(super) fn supplies(&self, later: &StepEvidence<'_>, image: &Image) -> bool {
        !image.digest.is_empty() && later.versions(image).iter().any(|(it, _)| self.by_digest.contains_key(&it.digest))
    }

    pub(super) fn is_recently_verified(&self, image: &Image) -> bool {
        self.uses_of(image).iter().any(|it| it.is_recently_verified)
    }

    pub(super) fn is_starting(&self, image: &Image) -> bool {
        self.state(image) == ImageState::Pending && self.uses_of(image).iter().any(|it| it.is_starting)
    }

    /// Returns the state of a version in the whole step, which tolerates `maxFailures` as its rollouts do.
    pub(super) fn state(&self, image: &Image) -> ImageState {
        use ImageState::{Failed, Pending, RolledBack, Soaking, Unverified, Verified};
        let uses = self.uses_of(image);
        let same = || uses.iter().copied();
        // A service that has dropped a shared sidecar together with its own bad change does not block those that run it.
        let is_in_use = same().any(|it| it.current_states.contains_key(&Verified));
        let count = |state: &ImageState| -> usize {
            same().filter_map(|it| if is_in_use { &it.current_states } else { &it.states }.get(state)).sum()
        };
        if count(&Failed) > self.max_failures {
            return Failed;
        }
        let precedence = [RolledBack, Soaking, Verified, Failed, Unverified, Pending];
        match precedence.into_iter().find(|state| count(state) > 0) {
            // The soak begins only when the whole step is healthy.
            Some(Soaking) if same().any(|it| it.is_starting) => Pending,
            state => state.unwrap_or(Unverified),
        }
    }
}

/// Replays an Application's history and its stored rollouts in their order.
fn outcomes_of(
    reader: &ImageReader<'_>,
    (scope, name, track): (&Scope, &NamespacedName, &Track),
    gap: &mut Option<ImageGap>,
) -> Outcomes {
    let history = Vec::from_iter(track.history.iter().map(|entry| reader.images(&entry.version, gap)));
    let last_healthy = track.history.iter().rposition(|entry| entry.is_healthy);
    let ids = scope.rollouts().map(|(id, _)| id).chain(track.history.iter().map(|entry| entry.rollout));
    let mut outcomes = Outcomes::default();
    for id in BTreeSet::from_iter(ids) {
        let entries = track.history.iter().zip(&history).enumerate();
        for (index, (entry, images)) in entries.filter(|(_, (entry, _))| entry.rollout == id) {
            outcomes.withdraw_reverted(&history, index, entry.is_manual);
            if passed_in_expired_rollout(scope, name, entry) {
                outcomes.verify(images.clone(), Some(index) == last_healthy);
            }
        }
        let rollout = scope.rollout(id).filter(|rollout| rollout.name.is_some());
        let Some((rollout, member)) = rollout.zip(scope.member(id, name)) else { continue };
        let Some(version) = &member.version else { continue };
        let is_reverted = matches!(rollout.rollback_cause(), Some(Cause::Revert(_)))
            && member.origin == id
            && member.state == MemberState::Waiting;
        if let Some(state) = withdrawal(member).or_else(|| is_reverted.then_some(ImageState::RolledBack)) {
            // The images that the change left as they were are not to blame.
            let good = track.history.iter().rfind(|entry| match member.extension.rejection {
                Some(rejection) => entry.version.bundle.digest == rejection.good.bundle,
                None => entry.is_healthy && entry.rollout < id && !member.deploys(&entry.version),
            });
            let good = good.map(|entry| reader.images(&entry.version, gap)).unwrap_or_default();
            let blamed = reader.images(version, gap).into_iter().filter(|it| !good.contains(it));
            outcomes.states.extend(blamed.map(|it| (it, state)));
        } else if has_passed_gates(rollout, member, track) {
            outcomes.verify(reader.images(version, gap), true);
        } else if rollout.is_open() && track.runs(version) && member.selection.last() >= Some(&rollout.step) {
            outcomes.soak(reader.images(version, gap), member.state == MemberState::Updating);
        }
    }
    if track.running().is_some_and(|entry| entry.is_manual) {
        outcomes.withdraw_reverted(&history, history.len().saturating_sub(1), true);
    }
    outcomes
}

impl Outcomes {
    fn verify(&mut self, images: Vec<Image>, is_recent: bool) {
        self.recently_verified.extend(images.iter().filter(|_| is_recent).cloned());
        self.states.extend(images.into_iter().map(|image| (image, ImageState::Verified)));
    }

    fn soak(&mut self, mut images: Vec<Image>, is_starting: bool) {
        images.retain(|image| self.states.get(image) != Some(&ImageState::Verified));
        self.starting.extend(images.iter().filter(|_| is_starting).cloned());
        self.states.extend(images.into_iter().map(|image| (image, ImageState::Soaking)));
    }

    /// Withdraws the versions that the entry `index` has left by returning to an earlier one of their repository. A
    /// manual sync withdraws none that the Application has received again.
    fn withdraw_reverted(&mut self, history: &[Vec<Image>], index: usize, is_manual: bool) {
        let Some(newest) = history.get(index) else { return };
        let kept = || history.iter().skip(index).take(if is_manual { usize::MAX } else { 1 }).flatten();
        for restored in newest {
            let Some(first) = history.iter().take(index).rposition(|images| images.contains(restored)) else {
                continue;
            };
            let left = history.iter().take(index).skip(first + 1).flatten().filter(|it| it.has_repository_of(restored));
            for image in left.filter(|it| !kept().any(|kept| kept == *it)) {
                self.states.insert(image.clone(), ImageState::RolledBack);
            }
        }
    }
}

/// Returns whether a member has passed its own step with all gates.
pub(super) fn has_passed_gates(rollout: &Rollout, member: &Member, track: &Track) -> bool {
    member.selection.last().is_some_and(|own| *own < rollout.step)
        && matches!(member.state, MemberState::Verified | MemberState::Superseded)
        && track.history.iter().any(|entry| entry.is_healthy && member.deploys(&entry.version))
        && !has_waived_gates(rollout, member)
}

/// Returns whether a rollout has released a version and succeeded with it.
pub(super) fn is_completed(entry: &Entry) -> bool {
    entry.is_healthy && entry.is_settled && !entry.is_manual && entry.rollout != RolloutId::default()
}

/// Returns whether a version has passed its step in a rollout that is no longer stored. A rollout stays stored if its
/// gates were waived.
fn passed_in_expired_rollout(scope: &Scope, name: &NamespacedName, entry: &Entry) -> bool {
    let is_waived = || {
        scope.rollouts().any(|(id, rollout)| {
            scope.member(id, name).is_some_and(|it| it.deploys(&entry.version) && has_waived_gates(rollout, it))
        })
    };
    let is_expired = scope.rollout(entry.rollout).is_none_or(|it| it.stage == Stage::Ended(Outcome::Superseded));
    is_completed(entry) && is_expired && !is_waived()
}

/// Returns the state of a member's new images if it has failed or was rolled back.
pub(super) fn withdrawal(member: &Member) -> Option<ImageState> {
    use MemberState::{RollbackFailed, RolledBack, RollingBack, Verified};
    let has_failed = (member.failure.is_some() && member.state != Verified && !member.has_earlier_failure())
        || member.extension.jobs.values().any(|job| job.outcome.passes() == Some(false));
    match member.state {
        _ if member.extension.rejection.is_some() => Some(ImageState::RolledBack),
        _ if has_failed => Some(ImageState::Failed),
        state => (matches!(state, RollingBack | RolledBack | RollbackFailed) && !member.has_earlier_failure())
            .then_some(ImageState::RolledBack),
    }
}

/// Returns the images of an Application's Degraded workloads, or `None` if any of its workloads may be one.
fn degraded_images<'r>(
    state: &State,
    reader: &ImageReader<'r>,
    (name, track): (&NamespacedName, &Track),
    gap: &mut Option<ImageGap>,
) -> Option<&'r [Image]> {
    let receipt = state.assignment(name).and_then(|record| record.receipt.as_ref());
    // During a rollback, the report still describes the failed version.
    let restored = track.running().filter(|_| track.is_rolled_back).map(|entry| entry.version.bundle.digest);
    let receipt = receipt.filter(|it| it.applied.zip(restored).is_none_or(|(applied, restored)| applied == restored));
    let Some(receipt) = receipt.filter(|it| it.health == HealthStatus::Degraded) else { return Some(&[]) };
    let images = reader.read(ImageQuery { degraded_in: Some(receipt.detail?), ..receipt.applied?.into() });
    *gap = (*gap).max(images.err().filter(|cause| *cause == ImageGap::Unread));
    images.ok()
}
