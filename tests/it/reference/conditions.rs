//! Generates the conditions reference, and tests that it covers every condition type and reason in the source code.
//!
//! The entries for constants of the protocol crate are in `catalogue.rs`. This file adds the names that the
//! hub crates define.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Result, ensure};
use regex::Regex;
use windlass_hub_core::{notifications::NOTIFICATION_WARNING, status::STATUS_INCOMPLETE};
use windlass_model::{
    resource::{ClusterPhase, KINDS, RolloutPhase},
    status::blocker::Reason,
};
use windlass_tests::workspace_root;

use super::{
    catalogue::{APPLICATION_CONDITIONS, CLUSTER_WARNINGS, CatalogueEntry},
    table,
};

const NO_ACTION: &str = "None.";

const fn entry(name: &'static str, meaning: &'static str, next_step: &'static str) -> CatalogueEntry {
    CatalogueEntry { name, meaning, next_step }
}

/// The Application condition types that the hub crates define.
const HUB_CONDITIONS: &[CatalogueEntry] = &[
    entry(
        NOTIFICATION_WARNING,
        "A subscription of the Application is invalid, or a notification could not be delivered.",
        "Correct the setting that the message names. See [Failures](../how-to/notifications.md#failures).",
    ),
    entry(
        STATUS_INCOMPLETE,
        "The hub cannot get the agent's last status report, so the Application lacks its resources, images and some conditions.",
        "Check that the hubs can reach each other. If no hub has the report, the next change of a resource replaces it.",
    ),
];

/// The words with which the message of a `DeletionError` condition can begin. The blockers reference lists them.
const DELETION_REASONS: [&str; 3] = ["AgentUnreachable", "AwaitingReport", "HeldForUndelete"];

/// The states in an Application's `status.dependencies`.
const DEPENDENCY_STATES: &[CatalogueEntry] = &[
    entry("Ready", "The dependency is synced and healthy with the required manifests.", NO_ACTION),
    entry("Waiting", "The dependency is not ready yet.", "Read the message next to the state."),
    entry("Failed", "The dependency has failed, and blocks the Application.", "Fix the dependency."),
    entry("RolledBack", "The required change of the dependency was rolled back.", "Push a fix of the dependency."),
];

const SET_CONDITIONS: &[CatalogueEntry] = &[
    entry("ErrorOccurred", "`True` if some or all Applications could not be generated or updated.", "See the reason."),
    entry(
        "InvalidRolloutConfig",
        "Present if the RollingSync steps or the RolloutPolicy cannot be used. The reason has the same name.",
        "Correct `spec.strategy`, or the [policy](rollouts.md#invalid-policies) that the message names.",
    ),
    entry(
        "ParametersGenerated",
        "`True`, with the reason of the same name, if the generators ran successfully.",
        "If it is `False`, see the condition `ErrorOccurred`. If Applications are missing, read the message.",
    ),
    entry(
        "RolloutOrderWarning",
        "Present if the rollouts skip a step in which another ApplicationSet with the same policy has Applications.",
        "Name the policy on a [project that contains both](rollouts.md#one-applicationset-per-environment).",
    ),
    entry(
        "ResourcesUpToDate",
        "`True` if the Applications match the output of the generators.",
        "If it is `False`, see its reason and the condition `ErrorOccurred`.",
    ),
    entry(
        "RolloutProgressing",
        "`True` while a rollout is running. Present only if the ApplicationSet has rollout steps.",
        "Run `windlass rollout watch NAME` to follow the rollout.",
    ),
];

/// The reasons of the conditions `ErrorOccurred`, `ParametersGenerated` and `ResourcesUpToDate`.
const GENERATION_REASONS: &[CatalogueEntry] = &[
    entry(
        "ApplicationGenerationError",
        "The generators ran, but the hub did not apply all changes. For example, a generated name belongs to another \
         Application.",
        "Resolve the problem that the message names.",
    ),
    entry(
        "ApplicationGenerationFromParamsError",
        "A generator failed or is invalid, or a [limit](limits.md#applicationsets) was exceeded.",
        "Fix the generator or file that the message names.",
    ),
    entry("ApplicationSetUpToDate", "All Applications were generated successfully.", NO_ACTION),
    entry(
        "ApplicationValidationError",
        "A generated Application has an invalid field or a duplicate name.",
        "Fix the template or its parameters. Run `windlass appset generate FILE` to preview the result.",
    ),
    entry(
        "ApprovalRequired",
        "A change that deletes Applications needs an approval. This word appears in the message of \
         `ApplicationGenerationError`, not in the `reason` field.",
        "[Approve or revert the change](../how-to/deletion-safeguard.md).",
    ),
    entry(
        "DeletionPending",
        "The deletion of an Application that is no longer generated waits for its rollout.",
        "[Approve the rollout, or revert the change](rollouts.md#deleted-applications).",
    ),
    entry(
        "ErrorOccurred",
        "The condition is `False` because of an error.",
        "See the reason of the condition `ErrorOccurred`.",
    ),
    entry(
        "NotPermitted",
        "The ApplicationSet needs a right that its project or its parent's project lacks. Its Applications are kept.",
        "Run the command in the message, or [grant the permission](../how-to/app-of-apps.md#grant-permissions-to-the-parent).",
    ),
    entry(
        "Planning",
        "The hub has not yet processed the ApplicationSet's Applications. Only a parent \
         [app-of-apps](../how-to/app-of-apps.md) Application sees this reason.",
        NO_ACTION,
    ),
    entry(
        "RenderTemplateParamsError",
        "The template or `templatePatch` cannot be rendered with the generated parameters.",
        "Fix the [template](../how-to/applicationsets.md#templates) or its parameters.",
    ),
];

/// The reasons of the condition `RolloutProgressing`.
const PROGRESS_REASONS: &[CatalogueEntry] = &[
    entry("ApplicationSetModified", "A rollout is running. The message names the current step.", NO_ACTION),
    entry("ApplicationSetRolloutComplete", "All Applications run their newest revision.", NO_ACTION),
    entry(
        "ApplicationSetRolloutError",
        "No rollout can start, because the steps cannot be used.",
        "See the condition `InvalidRolloutConfig`.",
    ),
    entry(
        "ApplicationSetRolloutIncomplete",
        "No rollout is running, but some Applications are not at their newest revision, for example after a rollback.",
        "Run `windlass rollout explain NAME`, or read the conditions of those Applications.",
    ),
];

const CLUSTER_PHASES: &[CatalogueEntry] = &[
    entry(
        ClusterPhase::Pending.as_str(),
        "No agent has joined yet.",
        "[Start the agent](../how-to/add-clusters.md). If it is running, read its log.",
    ),
    entry(ClusterPhase::Connected.as_str(), "The agent is connected to a hub.", NO_ACTION),
    entry(
        ClusterPhase::Scheduled.as_str(),
        "The agent is between two connections of the cluster's [schedule](../how-to/edge-sites.md#declare-a-connection-schedule).",
        NO_ACTION,
    ),
    entry(
        ClusterPhase::Disconnected.as_str(),
        "An agent has joined, but is not connected to any hub.",
        "Check that the agent is running and can reach a hub over UDP or TCP.",
    ),
    entry(ClusterPhase::AirGapped.as_str(), "The agent exchanges files instead of connecting.", NO_ACTION),
];

const ROLLOUT_PHASES: &[CatalogueEntry] = &[
    entry(RolloutPhase::Pending.as_str(), "The rollout has not started yet.", NO_ACTION),
    entry(RolloutPhase::Progressing.as_str(), "Applications are being updated or are soaking.", NO_ACTION),
    entry(
        RolloutPhase::Paused.as_str(),
        "A step is waiting for its approval, its window or the end of a freeze, or a user paused the rollout.",
        "[Approve, promote or resume](../how-to/manage-rollouts.md#control-a-rollout) the rollout.",
    ),
    entry(RolloutPhase::Succeeded.as_str(), "All steps have completed.", NO_ACTION),
    entry(
        RolloutPhase::Degraded.as_str(),
        "The rollout is rolling back, or is waiting for a user's decision or for Applications to recover.",
        "Run `windlass rollout explain NAME`.",
    ),
    entry(
        RolloutPhase::RolledBack.as_str(),
        "All updated Applications run their previous manifests again.",
        "Push a fix, or run `windlass rollout retry NAME`.",
    ),
    entry(RolloutPhase::Superseded.as_str(), "A newer change replaced this rollout.", NO_ACTION),
    entry(
        RolloutPhase::Aborted.as_str(),
        "A user ended the rollout. Updated Applications keep the change.",
        "Push another commit, or run `windlass rollout retry NAME`.",
    ),
];

/// The entries that document condition types and reasons, as opposed to phases and facts.
const CATALOGUE: [&[CatalogueEntry]; 5] =
    [APPLICATION_CONDITIONS, HUB_CONDITIONS, SET_CONDITIONS, GENERATION_REASONS, PROGRESS_REASONS];

/// Returns the headings, paragraphs and tables of the page.
pub(super) fn blocks() -> Vec<String> {
    let mut application = [APPLICATION_CONDITIONS, HUB_CONDITIONS].concat();
    application.sort_by_key(|entry| entry.name);
    let text = |text: &str| text.to_owned();
    vec![
        text("# Conditions"),
        text(
            "This page lists the condition types, reasons and phases that Windlass reports. Use these names in scripts \
             and alerts, because the wording of messages can change. To start from a symptom, see \
             [Troubleshoot](../how-to/troubleshoot.md).",
        ),
        text("## Application"),
        text(
            "These conditions are warnings, which `windlass app get NAME` shows while they apply. Every other \
             condition [mirrors a blocker](blockers.md#names-for-scripts), which `windlass app explain NAME` \
             shows with its next step.",
        ),
        entry_table("type", &application),
        text("While an Application waits for its [dependencies](../how-to/order-applications.md), each has a state:"),
        entry_table("state", DEPENDENCY_STATES),
        text("## ApplicationSet"),
        text(
            "An ApplicationSet's condition has a type, a status, a reason and a message. Run `windlass appset get NAME` \
             to see the conditions.",
        ),
        entry_table("type", SET_CONDITIONS),
        text("The conditions `ErrorOccurred`, `ParametersGenerated` and `ResourcesUpToDate` have these reasons:"),
        entry_table("reason", GENERATION_REASONS),
        text("The condition `RolloutProgressing` has these reasons:"),
        entry_table("reason", PROGRESS_REASONS),
        text("## Cluster"),
        text("A Cluster has no conditions. Its `status.phase` shows the agent's connection:"),
        entry_table("phase", CLUSTER_PHASES),
        text("These keys are present in `status.facts` while the agent has a problem:"),
        entry_table("key", CLUSTER_WARNINGS),
        text("## Rollout"),
        text("A Rollout has no conditions. It reports a `status.phase`, and explains it in `status.message`."),
        entry_table("phase", ROLLOUT_PHASES),
    ]
}

fn entry_table(title: &str, entries: &[CatalogueEntry]) -> String {
    let row = |it: &CatalogueEntry| [format!("`{}`", it.name), it.meaning.to_owned(), it.next_step.to_owned()];
    table([title, "meaning", "next step"], entries.iter().map(row))
}

/// Returns the condition types and reasons that a source file appears to define.
///
/// Most reasons are string literals, so this is a text search. In a file that defines or builds conditions, it finds
/// string constants, `reason` fields, and CamelCase strings and message prefixes other than the names of kinds. The
/// agent's files name many Kubernetes kinds, so only a literal argument of `Condition::new` is found there.
fn defined_names(text: &str, is_agent: bool) -> BTreeSet<String> {
    const MARKERS: [&str; 4] =
        ["Condition::new(", "\"ResourcesUpToDate\"", "fn reason(&self)", "const COMPARISON_ERROR"];
    const ARGUMENT: &str = r#"Condition::new\(\s*"(\w+)""#;
    const CONSTANT_OR_REASON: &str = r#"(?:"reason": |: &str = )"([A-Z][a-z]+)""#;
    const CAMEL_CASE: &str = r#""([A-Z][a-z]+(?:[A-Z][a-z]+)+)(?:"|: )"#;

    let code = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
    if !MARKERS.iter().any(|marker| code.contains(marker)) {
        return BTreeSet::new();
    }
    let pattern = if is_agent { ARGUMENT.to_owned() } else { [ARGUMENT, CONSTANT_OR_REASON, CAMEL_CASE].join("|") };
    let pattern = Regex::new(&pattern).unwrap();
    let names = pattern.captures_iter(code).map(|found| found.extract::<1>().1[0]);
    names.filter(|name| KINDS.iter().all(|info| info.name != *name)).map(str::to_owned).collect()
}

/// Returns the contents of all Rust files below `directory`, except for tests and benchmarks.
fn product_sources(directory: &Path) -> Result<Vec<String>> {
    let mut sources = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        // The types in `version8.rs` only carry data in old log entries, and users never see them.
        if ["tests", "tests.rs", "benches", "target", "node_modules", "version8.rs"]
            .iter()
            .any(|name| path.ends_with(name))
        {
            continue;
        }
        if path.is_dir() {
            sources.extend(product_sources(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push(fs::read_to_string(&path)?);
        }
    }
    Ok(sources)
}

#[test]
fn the_catalogue_has_exactly_the_conditions_of_the_source_code() -> Result<()> {
    let mut defined = BTreeSet::new();
    for directory in ["protocol", "hub", "agent"] {
        for text in product_sources(&workspace_root().join(directory))? {
            defined.extend(defined_names(&text, directory == "agent"));
        }
    }
    // This is the reason of an API error, in a file that also builds a condition.
    defined.remove(windlass_decide::rollouts::freezes::EMPTY_SELECTION);
    let mut listed: BTreeSet<String> = CATALOGUE.concat().iter().map(|entry| entry.name.to_owned()).collect();
    listed.extend(Reason::ALL.iter().filter_map(|reason| reason.condition()).map(str::to_owned));
    listed.extend(DELETION_REASONS.map(str::to_owned));
    let is_dependency_state = |name: &String| DEPENDENCY_STATES.iter().any(|state| state.name == name);
    let missing: Vec<&String> = defined.difference(&listed).filter(|name| !is_dependency_state(name)).collect();
    ensure!(missing.is_empty(), "add {missing:?} to tests/it/reference/catalogue.rs or to {}", file!());
    let obsolete: Vec<&String> = listed.difference(&defined).collect();
    ensure!(obsolete.is_empty(), "the catalogue lists {obsolete:?}, which the source code no longer defines");
    Ok(())
}

#[test]
fn new_condition_types_and_reasons_are_detected() {
    let source = r#"
        const STALLED: &str = "Stalled";
        Condition::new("Late", "DiskFull: no space");
        json!({"kind": "ApplicationSet", "status": "True", "reason": "Waiting"});
        ApplicationSetCondition::new(STALLED, true, "QuotaExceeded", message);
    "#;
    assert_eq!(
        Vec::from_iter(defined_names(source, false)),
        ["DiskFull", "Late", "QuotaExceeded", "Stalled", "Waiting"]
    );
    assert_eq!(Vec::from_iter(defined_names(source, true)), ["Late"]);
    assert!(defined_names("const KIND: &str = \"StatefulSet\";", false).is_empty());
}
