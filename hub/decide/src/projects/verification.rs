//! Decides whether an agent may newly apply the released bundle of an Application whose project requires signatures.
//!
//! Invariant: it may only if a leader has verified that very bundle under the project's current requirement. The absence
//! of a record blocks, so a removed key needs no new render to take effect, and a release by an older hub is not trusted.
//! A refused chart version that was never verified leaves the records valid. Any other refusal removes them.
//! Agents exempt the bundle that they run and the target of a rollback.

use serde_json::json;
use windlass_formats::{command, json};
use windlass_hub_core::{
    command::TargetChange,
    state::{AssignmentRecord, ObjectKey, ObjectRecord, State},
    status::verified_bundles,
};
use windlass_model::{
    application_status::ApplicationStatus,
    chart_signatures::ANNOTATION,
    ids::{Digest, NamespacedName, OperationId},
    manifest,
    repository_settings::gpg_keys::GPG_KEYS_CONFIG_MAP,
    resource::Kind,
    status::{
        blocker::{Blocker, Reason},
        conditions,
    },
};

use super::SourceRules;

/// The signatures that a project requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// No signatures.
    Unrecorded,
    /// The digest of the project's rules and of the revision of the imported OpenPGP keys.
    Recorded(Digest),
}

/// The result of checking the released bundle of an Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseCheck {
    Unrestricted,
    /// The agent may newly apply only this bundle.
    Verified(Digest),
    /// The agent may apply no new bundle.
    Blocked,
}

/// Returns whether a project may require signatures, without parsing it.
pub(crate) fn has_signature_rules(project: &ObjectRecord) -> bool {
    project.spec_flags().has_signature_rules || project.has_annotation(ANNOTATION)
}

/// Returns the key of the ConfigMap with the imported OpenPGP keys.
pub(crate) fn keyring_key(state: &State) -> ObjectKey {
    ObjectKey::new(Kind::ConfigMap, state.control_namespace(), GPG_KEYS_CONFIG_MAP)
}

impl Requirement {
    /// Reads the requirement of the project with this name.
    pub(crate) fn named(state: &State, project: &str) -> Self {
        let key = ObjectKey::new(Kind::AppProject, state.control_namespace(), project);
        let Some(record) = state.object(&key).filter(|it| has_signature_rules(it)) else { return Self::Unrecorded };
        let value = record.value();
        if !SourceRules::of(&value).requires_signatures() {
            return Self::Unrecorded;
        }
        let keyring = state.object(&keyring_key(state)).map(|keys| format!("{} {}", keys.uid, keys.revision));
        let spec = |field: &str| json::at(&value, &["spec", field]).cloned();
        let charts = manifest::annotation(&value, ANNOTATION);
        let inputs = json!([charts, spec("signatureKeys"), spec("sourceIntegrity"), keyring]);
        Self::Recorded(Digest::of(inputs.to_string().as_bytes()))
    }

    /// Returns the digest with which the planner records a verification.
    pub(crate) const fn digest(self) -> Option<Digest> {
        match self {
            Self::Recorded(digest) => Some(digest),
            Self::Unrecorded => None,
        }
    }

    /// Returns whether a refusal of an Application's newest revision blocks its earlier bundles too.
    fn refuses_all(self, application: &ObjectRecord) -> bool {
        is_refused(application) && (self.digest().is_none() || application.verified_bundles().is_none())
    }

    /// Checks the released bundle of an Application of the project.
    pub(crate) fn check(self, state: &State, name: &NamespacedName, application: &ObjectRecord) -> ReleaseCheck {
        if self.refuses_all(application) {
            return ReleaseCheck::Blocked;
        }
        let released = state.assignment(name).and_then(|record| record.released.as_ref()).map(|it| it.digest);
        let Some((requirement, released)) = self.digest().zip(released).filter(|_| !application.deleting) else {
            return ReleaseCheck::Unrestricted;
        };
        if is_verified(state, (name, application), requirement, released) {
            ReleaseCheck::Verified(released)
        } else {
            ReleaseCheck::Blocked
        }
    }

    /// Returns the lowest ID of a requested sync that may apply a new bundle of its own. A request can wait for its agent
    /// for weeks, during which the requirement may change.
    pub(crate) fn first_verified_operation(
        self,
        state: &State,
        name: &NamespacedName,
        application: &ObjectRecord,
    ) -> Option<OperationId> {
        let record = state.assignment(name).filter(|_| self != Self::Unrecorded && !application.deleting)?;
        let passes = |bundle| self.digest().is_some_and(|it| is_verified(state, (name, application), it, bundle));
        let requested = record.operation.as_ref().filter(|it| it.bundle.as_ref().is_none_or(|own| passes(own.digest)));
        Some(requested.map_or_else(|| record.last_operation.next(), |operation| operation.id))
    }
}

/// Returns whether a bundle was verified under this requirement, or ran before and is restored by a user's rollback.
fn is_verified(
    state: &State,
    (name, application): (&NamespacedName, &ObjectRecord),
    requirement: Digest,
    bundle: Digest,
) -> bool {
    let is_in_ledger = state.ledger().track(name).is_some_and(|(_, _, track)| {
        let version = track.running().map(|entry| &entry.version).filter(|it| it.bundle.digest == bundle);
        track.user_rollback() == Some(bundle)
            || version.is_some_and(|it| it.extension.verified_under == Some(requirement))
    });
    let status = application.brief_status();
    is_in_ledger || status.get("status").is_some_and(|it| verified_bundles::contains(it, requirement, bundle))
}

/// Returns whether a bundle of an Application is verified under the current requirement, or its project has no rules for charts.
pub(crate) fn passes_chart_rules(state: &State, name: &NamespacedName, bundle: Digest) -> bool {
    let Some(application) = state.object(&ObjectKey::application(name)) else { return true };
    let project = state.object(&ObjectKey::new(Kind::AppProject, state.control_namespace(), application.project()));
    if project.is_none_or(|it| !it.has_annotation(ANNOTATION)) {
        return true;
    }
    let requirement = Requirement::named(state, application.project()).digest();
    requirement.is_some_and(|it| is_verified(state, (name, application), it, bundle))
}

/// Returns whether the released bundle is neither the applied one nor the target of a rollback.
fn has_new_release(record: &AssignmentRecord) -> bool {
    let applied = record.receipt.as_ref().and_then(|receipt| receipt.applied);
    let known = [applied, record.last_good.as_ref().map(|bundle| bundle.digest)];
    record.released.as_ref().is_some_and(|released| !known.contains(&Some(released.digest)))
}

/// Returns the reason and the message, if signatures keep the agent from applying the released bundle.
pub(crate) fn release_block(state: &State, name: &NamespacedName) -> Option<String> {
    let is_new = state.assignment(name).is_some_and(|record| has_new_release(record));
    let block = is_new.then(|| blocker(state, name)).flatten()?;
    is_release_blocked(state, name, state.object(&ObjectKey::application(name))?)
        .then(|| format!("{}: {}", block.reason.as_str(), block.message))
}

fn is_release_blocked(state: &State, name: &NamespacedName, application: &ObjectRecord) -> bool {
    Requirement::named(state, application.project()).check(state, name, application) == ReleaseCheck::Blocked
}

/// Makes a refusal apply to all bundles of an Application if one of them has the refused revision, which has therefore lost
/// its signature.
pub(crate) fn widen_refusal_of_known_revision(state: &State, change: &mut TargetChange) {
    let name = change.application.clone();
    change.notes.refused_revision.take_if(|revision| {
        let revision = revision.as_str();
        let is_assigned =
            state.assignment(&name).is_some_and(|record| record.bundles().any(|it| it.revision == revision));
        is_assigned
            || state.ledger().track(&name).is_some_and(|(_, scope, _)| {
                let mut versions = scope.rollouts().filter_map(|(id, _)| scope.member(id, &name)?.version.as_ref());
                versions.any(|version| version.bundle.revision == revision)
            })
    });
}

/// Returns the stored blocker with which the newest revision of an Application has failed the signature verification.
pub(crate) fn refusal(application: &ObjectRecord) -> Option<Blocker> {
    let status = application.status_flags().has_comparison_error.then(|| application.brief_status())?;
    let mut blockers = ApplicationStatus::of(&status).planned_findings().0.into_iter();
    blockers.find(|it| it.reason == Reason::UnverifiedSignature)
}

/// Returns whether the newest revision of an Application has failed the signature verification.
pub(crate) fn is_refused(application: &ObjectRecord) -> bool {
    refusal(application).is_some()
}

/// Returns the text that names the reason in a message about a revision that cannot be rendered, if that is its signature.
pub(crate) fn reason_suffix(state: &State, name: &NamespacedName) -> String {
    let refused = state.object(&ObjectKey::application(name)).filter(|it| is_refused(it));
    refused.map(|_| format!(" ({})", conditions::UNVERIFIED_SIGNATURE)).unwrap_or_default()
}

/// Returns the blocker `UnverifiedSignature`, if signatures keep a revision from an Application.
pub(crate) fn blocker(state: &State, name: &NamespacedName) -> Option<Blocker> {
    let application = state.object(&ObjectKey::application(name)).filter(|it| !it.deleting)?;
    let message = match refusal(application).map(|it| it.message) {
        Some(refusal) if is_release_blocked(state, name, application) => {
            format!("nothing new is deployed, because {refusal}")
        }
        Some(refusal) => format!("the newest revision is not deployed, because {refusal}"),
        None => blocked_release_message(state, name, application)?,
    };
    Some(Blocker::new(Reason::UnverifiedSignature, message))
}

fn blocked_release_message(state: &State, name: &NamespacedName, application: &ObjectRecord) -> Option<String> {
    let project = application.project();
    let record = state.assignment(name)?;
    let released = record.released.as_ref()?;
    let is_blocked = has_new_release(record) && is_release_blocked(state, name, application);
    is_blocked.then(|| {
        format!(
            "revision {} is not applied, because it was not verified with the current signature rules and keys of \
             project {project}. Abort the rollout of that revision so that a newer one can start, or run `{}`",
            released.revision,
            command!("windlass app sync {}", name)
        )
    })
}
