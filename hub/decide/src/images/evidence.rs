//! Derives from the ledger how each version of an image has fared in one step.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use windlass_hub_core::State;
use windlass_model::{ids::NamespacedName, status::HealthStatus};
use windlass_rollout::{
    Entry, Member, MemberState, RolloutId, Scope, ScopeId, Track, has_waived_gates, is_chosen_by_user,
};

use super::{Image, ImageGap, ImageQuery, ImageReader};

/// The state of a version in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ImageState {
    /// The step has not passed its gates with the version, as far as the hub remembers.
    Unverified,
    /// Git specifies the version, and the step has not received it.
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
            Self::Pending => "is not deployed yet",
            Self::Verified => "is verified",
            Self::Soaking => "is still soaking",
            Self::Failed => "has failed",
            Self::RolledBack => "was rolled back",
        }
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
}

/// The versions of all images in one step.
#[derive(Debug, Default)]
pub(super) struct StepEvidence<'a> {
    pub(super) uses: BTreeMap<Image, ImageUse<'a>>,
    pub(super) gap: Option<ImageGap>,
    pub(super) max_failures: usize,
}

impl<'a> StepEvidence<'a> {
    pub(super) fn add(&mut self, state: &'a State, reader: &ImageReader<'_>, name: &'a NamespacedName) {
        let Some((id, scope, track)) = state.ledger().track(name) else { return };
        // An earlier version that cannot be read is only forgotten.
        let mut earlier_gap = None;
        let mut states = states_of(reader, (scope, name, track), &mut earlier_gap);
        for entry in track.history.iter().filter(|entry| scope.can_restore(name, entry)).chain(track.running()) {
            for image in reader.images(&entry.version, &mut earlier_gap) {
                self.uses.entry(image).or_default().releases.insert((id, entry.rollout));
            }
        }
        self.gap = self.gap.max(earlier_gap.filter(|gap| *gap == ImageGap::Unread));
        if let Some(running) = track.running() {
            // After its step, no rollout watches an Application any more, and the next one ignores what is already unhealthy.
            let degraded = degraded_images(state, reader, name, &mut self.gap);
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
            let it = self.uses.entry(image).or_default();
            *it.states.entry(state).or_default() += 1;
            if it.running.contains_key(name) || it.desired.contains(name) {
                *it.current_states.entry(state).or_default() += 1;
            }
        }
    }

    /// Returns all versions in the repository of `image`.
    pub(super) fn versions(&self, image: &Image) -> impl Iterator<Item = (&Image, &ImageUse<'a>)> {
        let first = Image { tag: String::new(), digest: String::new(), ..image.clone() };
        self.uses.range(first..).take_while(move |(known, _)| known.has_repository_of(image))
    }

    /// Returns whether the step uses the repository of `image`, or has stopped because that version did not work.
    pub(super) fn uses_repository(&self, image: &Image) -> bool {
        self.versions(image).any(|(_, it)| !it.running.is_empty() || !it.desired.is_empty())
            || self.state(image) >= ImageState::Failed
    }

    /// Returns the state of a version in the whole step, which tolerates `maxFailures` as its rollouts do.
    pub(super) fn state(&self, image: &Image) -> ImageState {
        use ImageState::{Failed, Pending, RolledBack, Soaking, Unverified, Verified};
        let same = || self.versions(image).filter(|(known, _)| image.refers_to(known)).map(|(_, it)| it);
        // A service that has dropped a shared sidecar together with its own bad change does not block those that run it.
        let is_in_use = same().any(|it| it.current_states.contains_key(&Verified));
        let count = |state: &ImageState| -> usize {
            same().filter_map(|it| if is_in_use { &it.current_states } else { &it.states }.get(state)).sum()
        };
        if count(&Failed) > self.max_failures {
            return Failed;
        }
        let precedence = [RolledBack, Soaking, Verified, Failed, Unverified, Pending];
        precedence.into_iter().find(|state| count(state) > 0).unwrap_or(Unverified)
    }
}

/// Returns the newest outcome of each version of an image on one Application.
fn states_of(
    reader: &ImageReader<'_>,
    (scope, name, track): (&Scope, &NamespacedName, &Track),
    gap: &mut Option<ImageGap>,
) -> BTreeMap<Image, ImageState> {
    let mut states = BTreeMap::new();
    if let Some(entry) = passed_in_expired_rollout(scope, name, track) {
        states.extend(reader.images(&entry.version, gap).into_iter().map(|image| (image, ImageState::Verified)));
    }
    for (id, rollout) in scope.rollouts().filter(|(_, rollout)| rollout.name.is_some()) {
        if let Some(index) = track.history.iter().rposition(|entry| entry.rollout == id && !entry.is_manual) {
            withdraw_reverted(reader, track.history.get(..=index).unwrap_or_default(), &mut states, gap);
        }
        let Some((member, version)) = scope.member(id, name).and_then(|it| Some((it, it.version.as_ref()?))) else {
            continue;
        };
        if let Some(state) = withdrawal(member) {
            // The images that the change left as they were are not to blame.
            let good = track.history.iter().rfind(|entry| match member.extension.rejection {
                Some(rejection) => entry.version.bundle.digest == rejection.good.bundle,
                None => entry.is_healthy && entry.rollout < id && !member.deploys(&entry.version),
            });
            let good = good.map(|entry| reader.images(&entry.version, gap)).unwrap_or_default();
            states
                .extend(reader.images(version, gap).into_iter().filter(|it| !good.contains(it)).map(|it| (it, state)));
        } else if member.selection.last().is_some_and(|own| *own < rollout.step) {
            let has_passed = matches!(member.state, MemberState::Verified | MemberState::Superseded)
                && track.history.iter().any(|entry| entry.is_healthy && member.deploys(&entry.version));
            if has_passed && !has_waived_gates(rollout, member) {
                states.extend(reader.images(version, gap).into_iter().map(|image| (image, ImageState::Verified)));
            }
        } else if rollout.is_open() && track.runs(version) {
            let mut images = reader.images(version, gap);
            images.retain(|image| states.get(image) != Some(&ImageState::Verified));
            states.extend(images.into_iter().map(|image| (image, ImageState::Soaking)));
        }
    }
    if track.running().is_some_and(|entry| entry.is_manual) {
        withdraw_reverted(reader, &track.history, &mut states, gap);
    }
    states
}

/// Withdraws the versions that the last entry of `history` has left by returning to an earlier one of their repository.
fn withdraw_reverted(
    reader: &ImageReader<'_>,
    history: &[Entry],
    states: &mut BTreeMap<Image, ImageState>,
    gap: &mut Option<ImageGap>,
) {
    let all = Vec::from_iter(history.iter().map(|entry| reader.images(&entry.version, gap)));
    let Some((newest, earlier)) = all.split_last() else { return };
    for restored in newest {
        let Some(index) = earlier.iter().rposition(|images| images.contains(restored)) else { continue };
        let left = earlier.iter().skip(index + 1).flatten().filter(|it| it.has_repository_of(restored));
        for image in left.filter(|it| !newest.contains(it)) {
            states.insert(image.clone(), ImageState::RolledBack);
        }
    }
}

/// Returns the last version that passed its step, if its rollout is no longer stored. It stays stored if its gates were
/// waived, or if a user has chosen the version.
fn passed_in_expired_rollout<'t>(scope: &Scope, name: &NamespacedName, track: &'t Track) -> Option<&'t Entry> {
    let entry = track.history.iter().rfind(|entry| entry.is_healthy)?;
    let is_waived = scope.rollouts().any(|(id, rollout)| {
        scope.member(id, name).is_some_and(|it| it.deploys(&entry.version) && has_waived_gates(rollout, it))
    });
    let is_expired = entry.rollout != RolloutId::default() && scope.rollout(entry.rollout).is_none();
    (is_expired && entry.is_settled && !is_chosen_by_user(track) && !is_waived).then_some(entry)
}

/// Returns the state of a member's new images if it has failed or was rolled back.
fn withdrawal(member: &Member) -> Option<ImageState> {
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
    name: &NamespacedName,
    gap: &mut Option<ImageGap>,
) -> Option<&'r [Image]> {
    let receipt = state.assignment(name).and_then(|record| record.receipt.as_ref());
    let Some(receipt) = receipt.filter(|it| it.health == HealthStatus::Degraded) else { return Some(&[]) };
    let images = reader.read(ImageQuery { bundle: receipt.applied?, degraded_in: Some(receipt.detail?) });
    *gap = (*gap).max(images.err().filter(|cause| *cause == ImageGap::Unread));
    images.ok()
}
