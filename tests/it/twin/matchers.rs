//! The matchers of the exceptions. The manual's row for an exception gives the situation and the reason.

use super::{
    history::{Edits, HotfixMethod, Inputs, Step, SyncMode, Tool, Webhook},
    manifests::{HOOK, get_field, locate, server_default},
    outcome::{Aspect, Difference, Outcome},
};

/// The resources that may contain data.
const DATA: [&str; 2] = ["claim", "bucket"];

/// The facts of a round that a matcher can use.
pub(super) struct Evidence<'a> {
    pub(super) inputs: &'a Inputs,
    pub(super) argo_cd: &'a Outcome,
    pub(super) windlass: &'a Outcome,
    /// The outcomes of Argo CD and Windlass in the previous round.
    pub(super) previous: &'a [Outcome; 2],
}

impl Evidence<'_> {
    /// Returns whether Windlass has completed a sync in this round.
    fn has_windlass_synced(&self) -> bool {
        self.windlass.operation()["phase"] == "Succeeded" && self.windlass.operation() != self.previous[1].operation()
    }

    /// Returns whether a difference is in the sync status, or in the exit code of a command that reports that status.
    fn is_in_comparison(&self, difference: &Difference) -> bool {
        let reports_status = self.inputs.ran("diff") || self.inputs.ran("wait") || self.inputs.ran("sync");
        let has_same_phase = self.argo_cd.operation()["phase"] == self.windlass.operation()["phase"];
        difference.aspect == Aspect::SyncStatus
            || (difference.aspect == Aspect::ExitCode && reports_status && has_same_phase)
    }

    /// Returns whether the difference is that only Argo CD finds `resource` OutOfSync.
    fn is_drift_only_in_argo_cd(&self, difference: &Difference, resource: &str) -> bool {
        self.is_in_comparison(difference)
            && self.windlass.sync_status() == "Synced"
            && self.argo_cd.out_of_sync() == [resource].into()
    }
}

/// Returns whether a difference is in `RESOURCE.FIELD`, or below it.
fn is_in_field(difference: &Difference, field: &str) -> bool {
    let (resource, prefix) = locate(field);
    matches!(&difference.aspect, Aspect::Field(name, path) if *name == resource && path.starts_with(prefix))
}

/// Returns whether the last operation failed with a message of Argo CD or Kubernetes that contains `text`.
fn failed_with(outcome: &Outcome, text: &str) -> bool {
    outcome.operation()["phase"] == "Failed"
        && outcome.operation()["message"].as_str().is_some_and(|message| message.contains(text))
}

/// Returns whether a difference is in the runs of the hook or of the Job that every full sync replaces.
fn is_in_jobs(difference: &Difference) -> bool {
    matches!(difference.aspect, Aspect::Creations(HOOK | "migrate") | Aspect::Exists(HOOK) | Aspect::Field(HOOK, _))
}

pub(super) fn removed_field(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, previous, .. } = evidence;
    let Aspect::Field(name, path) = &difference.aspect else { return false };
    let steps = inputs.steps.iter().skip_while(|step| !matches!(step, Step::Application(_)));
    let mut edited = steps.filter_map(Step::edits).flat_map(Edits::keys).filter(|target| target.contains('.'));
    get_field(inputs.manifests.field(name), path).is_null()
        && difference.argo_cd == *get_field(previous[0].field(name), path)
        && edited.any(|field| is_in_field(difference, field) && difference.windlass == *server_default(field))
}

/// Matches a removal that Argo CD overlooks, and that the API server refuses when Windlass attempts it.
pub(super) fn removed_immutable_field(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, argo_cd, windlass, .. } = evidence;
    argo_cd.sync_status() == "Synced"
        && argo_cd.field("web.selector") != inputs.manifests.field("web.selector")
        && failed_with(windlass, "field is immutable")
        && matches!(difference.aspect, Aspect::SyncStatus | Aspect::Operation | Aspect::ExitCode)
}

pub(super) fn former_hook(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    difference.aspect == Aspect::Creations("migrate")
        && difference.windlass == 1
        && evidence.inputs.manifests.field("migrate.hook").is_null()
        && evidence.argo_cd.field("migrate.hook").is_string()
}

pub(super) fn ignored_field(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, windlass, previous, .. } = evidence;
    let Some(field) = &inputs.policy.ignore else { return false };
    let is_written = inputs.ran("sync") || inputs.changed_resources.contains(&locate(field).0);
    is_in_field(difference, field)
        && windlass.field(field) == previous[1].field(field)
        && (!is_written || inputs.manifests.field(field).is_null())
}

pub(super) fn omitted_by_apply(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, argo_cd, windlass, .. } = evidence;
    let Some(Step::Hotfix { by: HotfixMethod::Apply | HotfixMethod::ServerSideApply, field, value }) =
        inputs.steps.last()
    else {
        return false;
    };
    let mut in_git = inputs.manifests.field(field).as_object().into_iter().flatten();
    let has_kept = in_git.any(|(key, kept)| {
        value[key].is_null() && windlass.field(field)[key] == *kept && argo_cd.field(field)[key] != *kept
    });
    has_kept && (is_in_field(difference, field) || difference.aspect == Aspect::SyncStatus)
}

pub(super) fn force_keeps_permissions(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    evidence.inputs.ran("--force") && difference.aspect == Aspect::Creations("support") && difference.windlass == 0
}

pub(super) fn edit_without_effect(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, argo_cd, windlass, previous } = evidence;
    if argo_cd.sync_status() != "Synced" {
        return false;
    }
    if inputs.policy.sync == SyncMode::Manual {
        // A rollback undoes the sync before it.
        let mut syncs_left = 1;
        let unsynced = inputs.steps.iter().rev().take_while(|step| {
            match step {
                Step::Argocd(command) if command == "sync --prune" => syncs_left -= 1,
                Step::Argocd(command) if command.starts_with("rollback") => syncs_left += 1,
                _ => {}
            }
            syncs_left > 0
        });
        let edited = unsynced.filter_map(Step::edits).flat_map(Edits::keys).map(|target| locate(target).0).collect();
        return evidence.is_in_comparison(difference)
            && windlass.sync_status() == "OutOfSync"
            && windlass.out_of_sync().is_subset(&edited);
    }
    !inputs.changed_resources.is_empty()
        && argo_cd.operation() == previous[0].operation()
        && evidence.has_windlass_synced()
        && (is_in_jobs(difference) || difference.aspect == Aspect::Operation)
}

fn is_hook(inputs: &Inputs, name: &str) -> bool {
    name == HOOK
        || (["password", "migrate"].contains(&name) && inputs.manifests.field(&format!("{name}.hook")).is_string())
}

pub(super) fn changed_hook_waits(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, argo_cd, windlass, .. } = evidence;
    let changed = windlass.out_of_sync();
    evidence.is_in_comparison(difference)
        && argo_cd.sync_status() == "Synced"
        && !changed.is_empty()
        && changed.iter().all(|name| is_hook(inputs, name))
}

pub(super) fn changed_hook_runs(evidence: &Evidence<'_>, _: &Difference) -> bool {
    let Evidence { inputs, argo_cd, windlass, previous } = evidence;
    let mut edited = inputs.steps.iter().filter_map(Step::edits).flat_map(Edits::keys);
    inputs.policy.sync != SyncMode::Manual
        && matches!(inputs.steps.last(), Some(Step::Commit(_) | Step::Await { .. } | Step::Application(_)))
        && edited.any(|target| is_hook(inputs, locate(target).0))
        && argo_cd.operation() == previous[0].operation()
        && windlass.operation() != previous[1].operation()
}

pub(super) fn repeated_job(_: &Evidence<'_>, difference: &Difference) -> bool {
    matches!(difference.aspect, Aspect::Creations(HOOK | "migrate"))
        && difference.argo_cd == 2
        && difference.windlass == 1
}

pub(super) fn removed_option(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Some(name) = difference.aspect.resource() else { return false };
    let annotation = &evidence.previous[0].field(name)["metadata"]["annotations"]["argocd.argoproj.io/sync-options"];
    let is_removed = |option: &&str| {
        annotation.as_str().is_some_and(|live| live.contains(option)) && !evidence.inputs.has_option(name, option)
    };
    let is_replaced =
        difference.argo_cd.is_null() || (difference.aspect == Aspect::Creations(name) && difference.windlass == 0);
    is_replaced && ["Replace=true", "Force=true"].iter().any(is_removed) && evidence.has_windlass_synced()
}

pub(super) fn unrelated_commit(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, argo_cd, windlass, previous } = evidence;
    let synced_revision = |outcome: &Outcome| outcome.operation()["syncResult"]["revision"].clone();
    let is_effect_of_sync = match inputs.policy.sync {
        SyncMode::Manual => false,
        SyncMode::Automated => windlass.operation() == previous[1].operation(),
        SyncMode::SelfHeal => is_in_jobs(difference) && !windlass.has_created(HOOK),
    };
    is_effect_of_sync
        && inputs.changed_resources.is_empty()
        && !matches!(inputs.steps.last(), Some(Step::Application(_) | Step::Argocd(_)))
        && synced_revision(argo_cd) != synced_revision(&previous[0])
}

pub(super) fn server_side_hotfix(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Some(Step::Hotfix { by: HotfixMethod::ServerSideApply, field, .. }) = evidence.inputs.steps.last() else {
        return false;
    };
    evidence.inputs.manifests.field(field).is_null()
        && evidence.is_in_comparison(difference)
        && evidence.argo_cd.sync_status() == "Synced"
        && evidence.windlass.out_of_sync() == [locate(field).0].into()
}

pub(super) fn large_prune(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let results = evidence.windlass.operation()["syncResult"]["resources"].as_array().into_iter().flatten();
    let waiting: Vec<&str> = results
        .filter(|result| result["skipReason"] == "NeedsApproval")
        .filter_map(|result| result["name"].as_str())
        .collect();
    let remaining = evidence.inputs.manifests.0.keys().filter(|name| *name != HOOK).count();
    waiting.len() > remaining
        && (evidence.is_in_comparison(difference)
            || matches!(difference.aspect, Aspect::Exists(name) if waiting.contains(&name)))
}

pub(super) fn rollback_hooks(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    evidence.inputs.ran("rollback")
        && difference.aspect.resource() == Some(HOOK)
        && !evidence.windlass.has_created(HOOK)
}

pub(super) fn replace_bound_claim(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { argo_cd, windlass, .. } = evidence;
    let has_reached_broken_hook = windlass.has_created(HOOK) && windlass.has_job_condition(HOOK, "Failed");
    failed_with(argo_cd, "error when replacing")
        && failed_with(argo_cd, "for bound claims")
        && (evidence.has_windlass_synced() || has_reached_broken_hook)
        && !windlass.has_recreated("claim")
        && !matches!(&difference.aspect, Aspect::Field("claim", path) if path.iter().any(|key| key.starts_with("pv.kubernetes.io/")))
}

pub(super) fn replace_binding(evidence: &Evidence<'_>, _: &Difference) -> bool {
    failed_with(evidence.argo_cd, "cannot change roleRef")
        && evidence.has_windlass_synced()
        && evidence.windlass.field("support.role") == evidence.inputs.manifests.field("support.role")
}

pub(super) fn failed_repetition(evidence: &Evidence<'_>, _: &Difference) -> bool {
    failed_with(evidence.argo_cd, "jobs.batch \"migrate\" already exists") && evidence.windlass.has_created("migrate")
}

/// Matches a sync that Argo CD fails for a hook that has completed, because its cache still has the hook's failed predecessor.
pub(super) fn stale_hook_failure(evidence: &Evidence<'_>, _: &Difference) -> bool {
    let Evidence { argo_cd, previous, .. } = evidence;
    let mut results = argo_cd.operation()["syncResult"]["resources"].as_array().into_iter().flatten();
    results.any(|result| result["name"] == HOOK && result["hookPhase"] == "Failed")
        && previous[0].has_job_condition(HOOK, "Failed")
        && argo_cd.has_recreated(HOOK)
        && argo_cd.has_job_condition(HOOK, "Complete")
        && evidence.has_windlass_synced()
}

pub(super) fn replace_unchanged(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, windlass, previous, .. } = evidence;
    let Aspect::Field(name, path) = &difference.aspect else { return false };
    inputs.has_option(name, "Replace=true")
        && !inputs.ran("sync")
        && !inputs.changed_resources.contains(name)
        && get_field(inputs.manifests.field(name), path).is_null()
        && windlass.field(name) == previous[1].field(name)
}

pub(super) fn heal_after_failure(evidence: &Evidence<'_>, _: &Difference) -> bool {
    let Evidence { inputs, argo_cd, previous, .. } = evidence;
    inputs.policy.sync == SyncMode::SelfHeal
        && matches!(inputs.steps.last(), Some(Step::Hotfix { .. } | Step::Delete(_) | Step::Scale(_)))
        && argo_cd.operation()["phase"] == "Failed"
        && argo_cd.operation() == previous[0].operation()
        && evidence.windlass.out_of_sync() == previous[1].out_of_sync()
        && !evidence.windlass.has_created(HOOK)
}

pub(super) fn application_force(evidence: &Evidence<'_>, _: &Difference) -> bool {
    evidence.inputs.policy.options.iter().any(|option| option == "Force=true")
        && failed_with(evidence.argo_cd, "field is immutable")
        && evidence.has_windlass_synced()
        && !DATA.iter().any(|name| evidence.windlass.has_recreated(name))
}

pub(super) fn force_keeps_data(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, argo_cd, windlass, previous } = evidence;
    let is_kept = |name: &str| {
        let is_protected = inputs.has_option(name, "Prune=false") || inputs.has_option(name, "Delete=false");
        (DATA.contains(&name) || is_protected) && argo_cd.has_recreated(name) && !windlass.has_created(name)
    };
    // If the resource cannot be updated either, the whole sync is refused.
    let is_refused = windlass.operation()["phase"] == "Failed"
        && !windlass.has_written_since(&previous[1])
        && windlass.out_of_sync().into_iter().any(is_kept);
    inputs.ran("--force") && (is_refused || difference.aspect.resource().is_some_and(is_kept))
}

pub(super) fn autoscaled_replicas(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, windlass, .. } = evidence;
    let count = windlass.field("web.replicas");
    let is_scaled = inputs.steps.iter().any(|step| matches!(step, Step::Scale(replicas) if count == replicas));
    if inputs.has_autoscaler {
        return is_scaled
            && (is_in_field(difference, "web.replicas") || evidence.is_drift_only_in_argo_cd(difference, "web"));
    }
    if inputs.manifests.field("web.replicas").is_null() {
        return is_scaled && is_in_field(difference, "web.replicas");
    }
    // Without self-heal, the autoscaler's last count stays as drift.
    matches!(inputs.steps.last(), Some(Step::Autoscaler(false)))
        && inputs.policy.sync != SyncMode::SelfHeal
        && windlass.out_of_sync().contains("web")
        && (is_in_field(difference, "web.replicas") || difference.aspect == Aspect::SyncStatus)
}

pub(super) fn rewritten_value(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let is_rewritten = evidence.windlass.field("web.image").as_str().is_some_and(|image| image.starts_with("mirror/"));
    // The agent cannot tell a removed webhook from an outage, but the manual sync in the next step must restore the image.
    let was_just_removed = matches!(evidence.inputs.steps.last(), Some(Step::Webhook(Webhook::Absent)));
    let is_drift = evidence.is_drift_only_in_argo_cd(difference, "web");
    is_rewritten
        && if was_just_removed {
            is_drift || is_in_field(difference, "web.image")
        } else {
            is_drift && evidence.inputs.webhook == Webhook::Rewrites
        }
}

pub(super) fn refused_before_writing(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { argo_cd, windlass, previous, .. } = evidence;
    let is_refused =
        failed_with(argo_cd, "is invalid") || (evidence.inputs.ran("--dry-run") && failed_with(windlass, "is invalid"));
    is_refused
        && windlass.operation()["phase"] == "Failed"
        && !windlass.has_written_since(&previous[1])
        && difference.aspect != Aspect::ApplicationExists
}

pub(super) fn force_with_server_side(evidence: &Evidence<'_>, _: &Difference) -> bool {
    failed_with(evidence.argo_cd, "--force cannot be used with --server-side")
}

pub(super) fn untracked_resources(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let is_untracked =
        |step: &Step| matches!(step, Step::Install(tool) if !matches!(tool, Tool::ArgoCd | Tool::Restore));
    difference.aspect == Aspect::SyncStatus
        && difference.windlass == "Synced"
        && evidence.argo_cd.operation().is_null()
        && evidence.inputs.steps.iter().any(is_untracked)
}

pub(super) fn repeated_by_apply(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let Evidence { inputs, windlass, previous, .. } = evidence;
    let Some(Step::Hotfix { by: HotfixMethod::Apply, field, .. }) = inputs.steps.last() else { return false };
    inputs.manifests.field(field).is_null()
        && !windlass.field(field).is_null()
        && windlass.field(field) == previous[1].field(field)
        && (is_in_field(difference, field) || evidence.is_drift_only_in_argo_cd(difference, locate(field).0))
}

pub(super) fn flags_add_options(evidence: &Evidence<'_>, difference: &Difference) -> bool {
    let inputs = evidence.inputs;
    (inputs.ran("--server-side") || inputs.ran("--replace"))
        && inputs.policy.options.iter().any(|option| option == "ApplyOutOfSyncOnly=true")
        && !evidence.previous[1].out_of_sync().contains("migrate")
        && difference.aspect == Aspect::Creations("migrate")
        && difference.windlass == 0
}
