//! The parts of a deletion's cause that only the hub knows: the approval of a release, and the user or commit that
//! deleted an Application.

use windlass_hub_core::state::{ObjectRecord, State};
use windlass_model::{
    deletion_cause::{DeletionOrigin, StepApproval},
    ids::NamespacedName,
};
use windlass_protocol::rules::{ApplicationRules, ApprovedRelease, ORIGIN_TEXT_BYTES_MAX};

pub(super) fn add(state: &State, name: &NamespacedName, record: &ObjectRecord, rules: &mut ApplicationRules) {
    if record.deleting {
        let origin = state.deletion(&record.uid).map(|it| &it.origin).filter(|it| **it != DeletionOrigin::default());
        rules.deletion_origin = origin.map(|DeletionOrigin { user, owner, revision, approval }| {
            let approval = approval.as_ref().map(|it| short_approval(&it.user, &it.rollout, &it.step));
            Box::new(DeletionOrigin {
                user: shorten(user),
                owner: shorten(owner),
                revision: shorten(revision),
                approval,
            })
        });
    } else {
        rules.approved_release = approved_release(state, name).map(Box::new);
    }
}

/// Returns the running bundle with its approval, if a user approved or promoted the step that released it.
fn approved_release(state: &State, name: &NamespacedName) -> Option<ApprovedRelease> {
    let (_, scope, track) = state.ledger().track(name)?;
    let running = track.running().filter(|entry| !entry.is_manual && !track.is_rolled_back)?;
    let rollout = scope.rollout(running.rollout)?;
    let step = &rollout.steps.get(scope.member(running.rollout, name)?.step)?.name;
    let user = rollout.extension.approvers.get(step)?;
    let approval = short_approval(user, &rollout.name.as_ref()?.name, step);
    Some(ApprovedRelease { bundle: running.version.bundle.digest, approval })
}

fn short_approval(user: &str, rollout: &str, step: &str) -> StepApproval {
    StepApproval { user: shorten(user), rollout: shorten(rollout), step: shorten(step) }
}

fn shorten(text: &str) -> String {
    let fits = text.char_indices().take_while(|(start, it)| start + it.len_utf8() <= ORIGIN_TEXT_BYTES_MAX);
    fits.map(|(_, it)| it).collect()
}
