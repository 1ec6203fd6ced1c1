//! Stored phrases in rejected commands and validation errors. `pattern.rs` describes the syntax.

/// Each stored phrase and its replacement. A replacement must not contain a stored phrase.
pub(super) const PHRASES: &[(&str, &str)] = &[
    (
        "it has no RolloutPolicy or steps, so it updates all Applications at once",
        "it has no RolloutPolicy or steps, and updates all Applications at once. `windlass freeze` holds an update that still waits, and a revert in Git withdraws it",
    ),
    // Decisions about a rollout (`legacy/state/decisions.rs`).
    (
        "rollout {rollout}: |{decision}|: |it follows no policy, so it has no gates",
        "rollout {rollout}: {decision} is not possible: the rollout has no RolloutPolicy or steps, so it updates all Applications at once",
    ),
    (
        "rollout {rollout}: |{decision}|: |nothing of it has failed",
        "rollout {rollout}: {decision} is not possible: the rollout has not failed",
    ),
    (
        "rollout {rollout}: |{decision}|: |nobody is left to release it to; windlass app sync tries it again where it runs",
        "rollout {rollout}: {decision} is not possible: no Application is waiting for the change; to sync one again, run `windlass app sync NAME`",
    ),
    (
        "rollout {rollout}: |{decision}|: |nobody is left to release it to: Git has something else by now",
        "rollout {rollout}: {decision} is not possible: Git has changed since this rollout, so no Application is waiting for its change",
    ),
    (
        "rollout {rollout}: |{decision}|: |only members that cannot be reached are left to release it to",
        "rollout {rollout}: {decision} is not possible: all Applications that still need the change are on disconnected clusters",
    ),
    (
        "rollout {rollout}: |{decision}|: |it is over: git revert takes everyone back step by step, windlass app rollback one member at once",
        "rollout {rollout}: {decision} is not possible: the rollout has already succeeded. Use `git revert` to roll back all Applications step by step, or `windlass app rollback NAME` to roll back one immediately",
    ),
    (
        "rollout {rollout}: |{decision}|: |nobody has paused it",
        "rollout {rollout}: {decision} is not possible: no user has paused the rollout. If a step is waiting for approval, run `windlass rollout approve {rollout}`",
    ),
    // The long placeholder name makes this pattern longer than the next one, so that it is tried first.
    (
        "rollout {finished_rollout}: |rollback|: |it is over",
        "rollout {finished_rollout}: rollback is not possible: the rollout has already finished. If its change is still deployed, use `git revert` to roll back all Applications, or `windlass app rollback NAME` to roll back one",
    ),
    (
        "rollout {rollout}: |{decision}|: |it is over",
        "rollout {rollout}: {decision} is not possible: the rollout has already finished",
    ),
    (
        "rollout {rollout}: |{decision}|: |its current step waits for no approval",
        "rollout {rollout}: {decision} is not possible: the current step is not waiting for approval",
    ),
    (
        "rollout {rollout}: |{decision}|: |no step of it is being released",
        "rollout {rollout}: {decision} is not possible: no step is updating Applications; see `windlass rollout explain {rollout}`",
    ),
    (
        "rollout {rollout}: |{decision}|: |it goes back already",
        "rollout {rollout}: {decision} is not possible: the rollout is already rolling back",
    ),
    (
        "rollout {rollout}: |{decision}|: |it goes back already; pause holds that",
        "rollout {rollout}: {decision} is not possible: the rollout is already rolling back; to stop the rollback, run `windlass rollout pause {rollout}`",
    ),
    (
        "rollout {rollout}: |{decision}|: |every member of its current step moves",
        "rollout {rollout}: {decision} is not possible: no Application in the current step is stuck",
    ),
    (
        "rollout {rollout}: |{decision}|: |{by} has paused it: resume it first",
        "rollout {rollout}: {decision} is not possible: {by} has paused the rollout; run `windlass rollout resume {rollout}` first",
    ),
    // For user names that contain spaces, which `{by}` does not match.
    ("~has paused it: resume it first", "has paused the rollout; run `windlass rollout resume NAME` first"),
    ("~has paused it already", "has already paused the rollout"),
    // Writes to objects (`apply/objects.rs`, `apply/applications`, `legacy/apply`).
    (
        "rollout {rollout} is not over: |windlass rollout abort {same} ends it",
        "rollout {rollout} cannot be deleted while it is in progress; run `windlass rollout abort {rollout}` first",
    ),
    (
        "rollout {rollout} is not over: |it goes back already; pause holds that",
        "rollout {rollout} cannot be deleted while it is rolling back; wait until the rollback has finished",
    ),
    (
        "spec: it says what is released, and cannot be changed: see windlass rollout --help",
        "spec: the spec of a Rollout is immutable; to control the rollout, see `windlass rollout --help`",
    ),
    (
        "it holds the accounts; without it nobody gets in again",
        "this Secret stores the accounts, and deleting it would lock out all users",
    ),
    (
        "spec.servers: {url} belongs to the cluster {cluster} already",
        "spec.servers: {url} is already used by cluster {cluster}",
    ),
    ("metadata.name is another name", "metadata.name does not match the name in the request"),
    (
        "~has paused its rollouts, and nothing moves before `windlass rollout resume {rollout}`",
        "has paused the rollouts of this Application; to change the destination, first run `windlass rollout resume {rollout}`",
    ),
    (
        "~has no assignment yet: see its conditions",
        "is not assigned to a cluster yet; see its status conditions for the reason",
    ),
    (
        "rollout {rollout} went back from commit {revision}|: nothing is synced. Commit a correction",
        "sync refused: rollout {rollout} rolled back commit {revision}. Push a commit that fixes the failure",
    ),
    (
        "rollout {rollout} went back from commit {revision}|, and commit {newer} still has all that it changed|: nothing is synced. Commit a correction",
        "sync refused: rollout {rollout} rolled back commit {revision}, and commit {newer} still contains the same changes. Push a commit that fixes the failure",
    ),
    (
        "~releases it step by step, |`windlass app sync {application} --override` deploys it here all the same",
        "rolls the change out again step by step, and `windlass app sync {application} --override` deploys it to this Application anyway",
    ),
    (
        "~sync {application} --override` deploys it here all the same",
        "sync {application} --override` deploys the change to this Application anyway",
    ),
    // The deletion safeguard of ApplicationSets (`deletion_safeguard.rs`).
    (
        "~Applications|, the budget is {allowed}",
        "Applications have deployed resources and would be deleted or moved, but the deletion budget is {allowed}",
    ),
    (
        "~Applications| after {earlier} in the last 24 hours|, the budget is {allowed}",
        "Applications have deployed resources and would be deleted or moved, in addition to {earlier} in the last 24 hours, but the deletion budget is {allowed}",
    ),
    ("no Application of the set would be left", "all Applications of the ApplicationSet would be deleted"),
    (
        "~has paused its rollout: approved or not, nobody moves before `windlass rollout resume {rollout}`",
        "has paused the rollout: even with approval, no Application changes its destination or project until you run `windlass rollout resume {rollout}`",
    ),
    // Agents (`apply/membership/identity.rs`). `windlass cluster add` fails for a cluster that is already registered.
    (
        "this identity was revoked: enrol again with a new token from `windlass cluster add`",
        "the identity of this agent was revoked; enrol it again with a new token from `windlass cluster token NAME`",
    ),
    (
        "the join token is unknown, expired or used by another key: get a new one with `windlass cluster add`",
        "the join token is unknown, expired or used by another agent; create a new one with `windlass cluster token NAME`",
    ),
    (
        "incarnation {ours} of this agent was superseded by {newest}: another process runs with its identity",
        "this agent process (start number {ours}) was superseded by another process with the same identity \
             (start number {newest})",
    ),
    // Hubs, keys and versions (`apply.rs`, `apply/membership`).
    (
        "this needs state version {needed}, the group has {current}: upgrade every hub first",
        "this operation needs version {needed} of the hubs' replicated state, but the hub cluster is at \
             version {current}; upgrade every hub first",
    ),
    (
        "node {node} understands state version {supported} only, not {version}: upgrade it first",
        "hub node {node} supports state versions up to {supported}, not {version}; upgrade that hub first",
    ),
    ("the group {id} is bootstrapped already", "hub cluster {id} is already initialized"),
    ("the group {id} was restored already", "hub cluster {id} was already restored"),
    (
        "the group has state version {version}, this release understands up to {supported}: join with the release that the group runs",
        "the hub cluster is at state version {version}, but the joining hub supports only versions up to {supported}; join with the Windlass version that the other hubs run",
    ),
    (
        "the group has {count} hubs, the limit is {limit}",
        "the hub cluster already has {count} hubs, and the limit is {limit}",
    ),
    (
        "the group's first hub has not announced itself yet: try again in a few seconds",
        "the first hub has not published its address yet; try again in a few seconds",
    ),
    (
        "node {node} with this store is no member of the group: empty its directory and join again with a new token",
        "node {node} with this data directory is not a member of the hub cluster; empty the directory and join again with a new token from `windlass hub token`",
    ),
    ("node {node} is the only hub of the group", "node {node} cannot be removed, because it is the only hub"),
    (
        "the trust bundle is at version {version}: look again",
        "the list of trusted root certificates was changed concurrently and is now at version {version}; check \
             it and try again",
    ),
    (
        "the root or the operator key was just replaced: look again",
        "the root certificate or the hubs' encryption key (operator key) was replaced concurrently; check \
             which ones are current and try again",
    ),
    ("these hubs do not hold the operator key {id}", "these hubs do not have the encryption key (operator key) {id}"),
    (
        "add it to the file of each, and try again a few seconds later",
        "add the key to the operator key file of each hub, wait a few seconds and try again",
    ),
    // Validation of a RolloutPolicy (`gating`). `apply` stores these messages when a rollout cannot start.
    (
        "Required value: without a step nobody is synced",
        "Required value: without at least one step, no Application is synced",
    ),
    (
        "Required value: or an endpoint and a path that must answer 2xx",
        "Required value: a check needs a query, or an endpoint and a path that must return HTTP 2xx",
    ),
    (
        "Required value: whom to ask for the path",
        "Required value: a check with a path also needs an endpoint, the server from which the path is \
             requested",
    ),
    ("Required value: when it opens, such as~", "Required value: the cron schedule on which the window opens, such as"),
    (
        "Invalid value: min, max and noData are for queries; a path must answer 2xx",
        "Invalid value: min, max and noData apply only to a query; a check with a path passes on HTTP 2xx",
    ),
    ("Invalid value: is above max", "Invalid value: must not be greater than max"),
    (
        "Invalid value: belongs to one of spec.steps",
        "Invalid value: this field is allowed only in an entry of spec.steps",
    ),
    (
        "Invalid value: needs groupBy, whose values it orders",
        "Invalid value: `order` requires `groupBy`, because it orders the values of the label that `groupBy` \
             names",
    ),
    (
        "Invalid value: must be longer than 0s: nobody is healthy at once",
        "Invalid value: must be longer than 0s, because Applications need time to become healthy",
    ),
    (
        "takes everything: name labels below matchLabels, or leave it out",
        "an empty selector matches everything; add labels under matchLabels, or omit the selector",
    ),
    (
        "Invalid value: |nobody fills in the template that begins with {start}",
        "Invalid value: templates are not expanded in a query, but this query contains {start}",
    ),
    (
        "Invalid value: |nobody fills in the variable that begins with $",
        "Invalid value: a query can contain $ only in a string: put the variable in quotes, as in \"$application\"",
    ),
    (
        "Invalid value: |a text that begins with {quote} does not end",
        "Invalid value: a string that starts with {quote} is not terminated",
    ),
    (
        "Invalid value: |{found} stands where {expected} has to close {opened}",
        "Invalid value: expected {expected} to close {opened}, but found {found}",
    ),
    ("Invalid value: |{found} closes nothing", "Invalid value: {found} has no matching opening bracket"),
    (
        "Invalid value: |{operator} is no operator: write and, or",
        "Invalid value: {operator} is not a PromQL operator; use `and` or `or`",
    ),
    ("Invalid value: |it has nothing but comments", "Invalid value: the query contains only comments"),
    (
        "Invalid value: |nothing comes after {operator} at its end",
        "Invalid value: the query is incomplete, because it ends with {operator}",
    ),
];
