//! What may be deleted: the object's own options, and the brake on a bundle that loses much at once.

use windlass_protocol::resource::DELETION_APPROVED_ANNOTATION;

use crate::{metadata::Metadata, options::SyncOptions, pair, settings::Settings};

/// Whether one object that is no longer desired may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It may.
    Allowed,
    /// `Prune=false`, or another object controls it.
    Kept,
    /// `Prune=confirm` without an approval.
    NeedsConfirmation,
}

/// Whether a live object that is no longer desired may be deleted, by its own options and the sync's.
#[must_use]
pub fn verdict(live: &impl Metadata, sync: &SyncOptions) -> Verdict {
    if pair::is_controlled(live) || helm_keeps(live) {
        return Verdict::Kept;
    }
    match sync.value_for(live, "Prune") {
        Some("false") => Verdict::Kept,
        Some("confirm") if !is_approved(live) => Verdict::NeedsConfirmation,
        _ => Verdict::Allowed,
    }
}

/// Whether a live object may be deleted when its application is. A CustomResourceDefinition stays, as in Argo CD: everybody's objects of
/// its kind would go with it.
#[must_use]
pub fn delete_verdict(live: &impl Metadata, sync: &SyncOptions) -> Verdict {
    let defines = live.kind() == "CustomResourceDefinition";
    if pair::is_controlled(live) || helm_keeps(live) || defines {
        return Verdict::Kept;
    }
    match sync.value_for(live, "Delete") {
        Some("false") => Verdict::Kept,
        Some("confirm") if !is_approved(live) => Verdict::NeedsConfirmation,
        _ => Verdict::Allowed,
    }
}

fn helm_keeps(live: &impl Metadata) -> bool {
    live.control_annotation("helm.sh/resource-policy") == Some("keep")
}

/// Whether an object is left out of the sync status when it is not desired (`compare-options: IgnoreExtraneous`).
#[must_use]
pub fn ignores_extraneous(live: &impl Metadata) -> bool {
    let options = live.control_annotation("argocd.argoproj.io/compare-options").unwrap_or_default();
    options.split(',').any(|option| option.trim() == "IgnoreExtraneous")
}

/// Whether an object asks to be pruned after everything else.
#[must_use]
pub fn is_last(live: &impl Metadata, sync: &SyncOptions) -> bool {
    sync.is(live, "PruneLast", "true")
}

/// Whether pruning so many of so many objects at once is beyond the budget.
#[must_use]
pub const fn is_over_budget(settings: &Settings, pruned: usize, managed: usize) -> bool {
    pruned > settings.prune_budget && pruned.saturating_mul(100) > managed.saturating_mul(settings.prune_percent)
}

fn is_approved(live: &impl Metadata) -> bool {
    live.control_annotation(DELETION_APPROVED_ANNOTATION).is_some_and(|time| !time.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn options_and_owners_keep_objects() {
        let none = SyncOptions::default();
        let with = |text: &str| json!({"metadata": {"annotations": {crate::options::OPTIONS_ANNOTATION: text}}});
        assert_eq!(verdict(&json!({}), &none), Verdict::Allowed);
        assert_eq!(verdict(&with("Prune=false"), &none), Verdict::Kept);
        assert_eq!(verdict(&with("Prune=confirm"), &none), Verdict::NeedsConfirmation);
        assert_eq!(verdict(&json!({"metadata": {"ownerReferences": [{"controller": true}]}}), &none), Verdict::Kept);
        assert_eq!(delete_verdict(&with("Delete=false"), &none), Verdict::Kept);
        let kept = json!({"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}});
        assert_eq!((verdict(&kept, &none), delete_verdict(&kept, &none)), (Verdict::Kept, Verdict::Kept));
        let definition = json!({"kind": "CustomResourceDefinition"});
        assert_eq!(
            (verdict(&definition, &none), delete_verdict(&definition, &none)),
            (Verdict::Allowed, Verdict::Kept)
        );
    }

    #[test]
    fn the_brake_needs_number_and_share() {
        let settings = Settings::default();
        assert!(!is_over_budget(&settings, 5, 5));
        assert!(is_over_budget(&settings, 6, 6));
        assert!(!is_over_budget(&settings, 6, 12));
        assert!(is_over_budget(&settings, 7, 13));
    }
}
