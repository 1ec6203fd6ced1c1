//! The differences in the API that the twin test accepts. Each has a row in the manual, under the same ID.

use std::fs;

use windlass_tests::workspace_root;

use self::Difference::{ExitCode, ExtraField, MissingField};
use crate::twin::exceptions::PAGE;

/// A way in which Windlass's response differs from Argo CD's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Difference<'a> {
    /// Windlass's exit code.
    ExitCode(i32),
    MissingField(&'a str),
    ExtraField(&'a str),
}

/// The exceptions: an ID, the start of the commands that it applies to, and the exact differences.
const EXCEPTIONS: &[(&str, &str, &[Difference<'static>])] = &[
    ("unvalidated-application", "app create no-cluster ", &[ExitCode(0)]),
    ("unvalidated-application", "app create no-project ", &[ExitCode(0)]),
    ("negative-number", "app create negative ", &[ExitCode(20)]),
    ("inline-health", "app ", &[MissingField("/status/resourceHealthSource")]),
    ("status-details", "app ", &[ExtraField("/status/health/message")]),
    ("status-details", "app get broken ", &[ExtraField("/status/sync/revision")]),
    (
        "status-details",
        "appset get ",
        &[ExtraField("/status/resources/status"), ExtraField("/status/resources/health/status")],
    ),
    (
        "operation-info",
        "app ",
        &[
            ExtraField("/status/operationState/operation/info/name"),
            ExtraField("/status/operationState/operation/info/value"),
        ],
    ),
    ("generated-managers", "app get site-north ", &[MissingField("/metadata/managedFields")]),
    ("templated-project", "appset create $FILES/set-with-templated-project.json", &[ExitCode(0)]),
    (
        "set-dry-run",
        "appset create $FILES/set.json --dry-run ",
        &[
            ExtraField("/metadata/creationTimestamp"),
            ExtraField("/metadata/generation"),
            ExtraField("/metadata/managedFields"),
            ExtraField("/metadata/namespace"),
            ExtraField("/metadata/uid"),
            ExtraField("/status/resources/group"),
            ExtraField("/status/resources/kind"),
            ExtraField("/status/resources/namespace"),
            ExtraField("/status/resources/version"),
        ],
    ),
    ("unknown-token", "proj role delete-token ", &[ExitCode(20)]),
    ("repository-details", "repo get ", &[ExtraField("/username")]),
    ("repository-details", "repocreds list ", &[ExtraField("/type")]),
    ("repeated-cluster", "cluster add spare --yes --label ring=1", &[ExitCode(0)]),
    (
        "cluster-cache",
        "cluster get ",
        &[
            MissingField("/info/cacheInfo/apisCount"),
            MissingField("/info/cacheInfo/lastCacheSyncTime"),
            MissingField("/info/cacheInfo/resourcesCount"),
        ],
    ),
];

/// Returns whether an exception covers a difference in the response to a command of the table.
pub(super) fn covers(command: &str, difference: Difference<'_>) -> bool {
    EXCEPTIONS.iter().any(|(_, start, accepted)| command.starts_with(start) && accepted.contains(&difference))
}

#[test]
fn each_exception_has_a_command_and_a_row_in_the_manual() {
    let page = fs::read_to_string(workspace_root().join(PAGE)).unwrap();
    for (id, start, _) in EXCEPTIONS {
        assert!(include_str!("commands.txt").contains(&format!("| {start}")), "no command starts with {start}");
        assert!(page.contains(&format!("\n| `{id}` |")), "{PAGE} has no row for {id}");
    }
}
