//! Stored phrases in the status of Rollouts and Applications and in audit records. `pattern.rs` describes the syntax.

/// Each stored phrase and its replacement. A replacement must not contain a stored phrase.
pub(super) const PHRASES: &[(&str, &str)] = &[
    // Progress and outcome of a rollout (`legacy/state/waits.rs`).
    ("so no other one begins", "so no new rollout starts"),
    (
        "what was released to {applications} before is still applied",
        "the change that was already rolled out to {applications} is still being applied",
    ),
    ("goes back to what ran before: |{by} said so", "rolling back to the previous revision: {by} requested a rollback"),
    ("goes back to what ran before", "rolling back to the previous revision"),
    ("went back to what ran before: |{by} said so", "rolled back to the previous revision: {by} requested a rollback"),
    ("went back to what ran before", "rolled back to the previous revision"),
    ("it is over when that is healthy", "the rollback completes when those Applications are healthy"),
    ("and goes on when that is healthy", "and the rollout continues when those Applications are healthy"),
    (
        "went on without a proof from {applications}",
        "completed without verifying that the new revision is healthy on {applications}",
    ),
    (
        "an earlier commit that no rollout has completed stays on {applications}",
        "an earlier commit, whose rollout never completed, remains deployed on {applications}",
    ),
    (
        "a person has synced it to {applications} all the same",
        "a user has manually synced the change to {applications} anyway",
    ),
    (
        "~could not be reached, and may run the change until it is back",
        "could not be reached and may still run the change until the cluster reconnects",
    ),
    ("it is tried again as another rollout", "the change is being retried in a new rollout"),
    ("a newer change took its place", "superseded by a newer change"),
    ("~releases nobody by itself (maxUpdate: 0)", "does not update Applications automatically (maxUpdate: 0)"),
    ("step {step}| is being released", "step {step} is updating its Applications"),
    ("the soak of |step {step}| stands still", "step {step} is waiting for a passing check result"),
    (
        "~is healthy and |listens for its members| until {time}",
        "is healthy and waits until {time} for status reports from reconnected clusters",
    ),
    ("and nobody knows when it opens", "but the window's next opening time cannot be calculated"),
    ("its sync is not over", "the Application's sync has not finished"),
    ("its sync failed|: |rolled back at the site", "rolled back at the site"),
    ("its agent has not applied it", "the Application's agent has not applied the change"),
    ("windlass rollout |approve| {rollout}", "run `windlass rollout approve {rollout}`"),
    ("windlass rollout |resume| {rollout}", "run `windlass rollout resume {rollout}`"),
    // Reasons why a rollout stops or rolls back (`legacy/apply`).
    ("^a person said so", "requested by a user"),
    ("^{by} said so", "{by} requested a rollback"),
    (
        "~was not healthy again in time: |{by} said so",
        "did not become healthy in time after the rollback; reason for the rollback: {by} requested it",
    ),
    ("~was not healthy again in time", "did not become healthy in time after the rollback; reason for the rollback"),
    ("commit {revision} reverts it", "commit {revision} reverts the change"),
    (
        "only |0| of {applications_in_step} members have proven it",
        "no Application is verified as healthy at the new revision",
    ),
    (
        "only {verified} of {total} members have proven it",
        "only {verified} of {total} Applications are verified as healthy at the new revision",
    ),
    (
        "~members that were healthy cannot be reached: nobody knows how they are",
        "Applications that were healthy are on disconnected clusters, so their health is unknown",
    ),
    (
        "~members without the change fail newly in the same way, so it may not be the change",
        "Applications that do not have the change started to fail in the same way, so the change may not be the cause",
    ),
    ("step {step} has stood still for {duration}", "step {step} has been blocked for {duration}"),
    ("^{by} went back from it", "{by} rolled the Application back manually"),
    ("~went back from it|)~", "rolled the Application back manually)"),
    (
        "~ended it: who has the change keeps it, the others get it with the next commit unless that reverts it",
        "aborted the rollout: updated Applications keep the change, and the remaining ones get it only when a later commit changes their manifests without reverting it",
    ),
    // Checks (`legacy/state/checks.rs`).
    ("check {check} has no answer yet", "check {check} has no result yet"),
    ("check {check} has no answer", "check {check} could not be evaluated"),
    ("check {check} has had no answer for {seconds} s", "check {check} has had no new result for {seconds} s"),
    ("check {check} is {value}, not |at least {min}", "check {check} returned {value}, but must be at least {min}"),
    ("check {check} is {value}, not |at most {max}", "check {check} returned {value}, but must be at most {max}"),
    (
        "check {check} is {value}, not |{min} to {max}",
        "check {check} returned {value}, but must be between {min} and {max}",
    ),
    (
        "check {check} is |HTTP {status}|, not |HTTP 2xx",
        "check {check} returned HTTP {status}, but must return HTTP 2xx",
    ),
    (
        "the agent of cluster {cluster} knows no checks, upgrade it",
        "the agent of cluster {cluster} is too old to run checks; upgrade the agent",
    ),
    // Steps and changes that are blocked (`gating.rs`, `gating/governed.rs`, `legacy/state/candidates.rs`).
    ("no cluster has the labels that it selects", "no cluster matches the step's cluster selector"),
    (
        "no cluster has the label {label} of its groupBy",
        "no cluster has the label {label}, by which the rollout step groups clusters (groupBy)",
    ),
    (
        "its order names {label}, which no cluster has, and not {value}",
        "the step's `order` lists {label}, which no cluster has, and omits {value}; check `order` for a typo",
    ),
    ("the commit gives {application} no manifests", "the manifests of {application} cannot be rendered at this commit"),
    (
        "step {step}: |{application} |was left out of| commit {revision}",
        "step {step}: {application} did not get commit {revision}, because that rollout was aborted",
    ),
    (
        "step {step}: |{application} |went back from| commit {revision}",
        "step {step}: {application} was rolled back from commit {revision}",
    ),
    ("AppProject| {project}| is not there", "AppProject {project} does not exist or is being deleted"),
    (
        "RolloutPolicy {policy} is not there, and the rollout begins once it is",
        "RolloutPolicy {policy} does not exist, so the rollout cannot start (correct the name in the annotation windlass.io/rollout-policy, or create the policy)",
    ),
    (
        "RolloutPolicy {policy} in spec.steps: only one of them may",
        "and RolloutPolicy {policy} has steps in spec.steps; define the steps in only one of them",
    ),
    // The status of Applications (`status_inputs.rs`, `status.rs`).
    (
        "no word from the agent of cluster {cluster} since {time}",
        "the agent of cluster {cluster} has been disconnected since {time}",
    ),
    (
        "waiting for the agent of cluster {cluster}|: |no word from the agent of cluster {same} since {time}",
        "waiting for the agent of cluster {cluster}, which has been disconnected since {time}",
    ),
    (
        "the deletion goes on when it returns",
        "the deletion continues when the agent reconnects. To delete the Application now and leave its resources in the cluster, run `windlass app delete NAME --force-orphan`",
    ),
    (
        "its ApplicationSet no longer makes it; what it runs stays for {seconds} s, then it is deleted. `windlass appset undelete` brings it back",
        "the ApplicationSet no longer generates this Application. Its resources keep running for {seconds} s and are then deleted. To restore it, run `windlass appset undelete APPLICATIONSET NAME`",
    ),
    // Audit records (`legacy/apply/audit.rs`, `legacy/apply/releases.rs`).
    ("^its window is open", "the step's window opened"),
    ("^a person has to approve the step", "the step is waiting for approval"),
    ("^its last step is over", "the last step completed"),
    ("^step {previous} is over, step {next} is next", "step {previous} completed; the next step is {next}"),
    ("^a person released it to {application}", "a user manually synced the change to {application}"),
];

/// Commands that a message suggests: the command, the stored description of its effect, and the replacement.
pub(super) const EFFECTS: &[(&str, &str, &str)] = &[
    ("windlass rollout |promote| {rollout}", "starts it now", "starts the step now"),
    ("windlass rollout |promote| {rollout}", "does not wait for checks", "continues without waiting for the checks"),
    (
        "windlass rollout |promote| {rollout}",
        "goes on with what they said last",
        "continues the rollout based on the health that those Applications last reported",
    ),
    ("windlass rollout |promote| {rollout}", "ends that", "ends the wait now"),
    ("windlass rollout |retry| {rollout}", "begins anew", "starts a new rollout of the change"),
    ("windlass rollout |retry| {rollout}", "tries it again", "retries the change"),
    ("windlass rollout |rollback| {rollout}", "goes back", "rolls back the updated Applications"),
    ("windlass rollout |rollback| {rollout}", "goes back instead", "rolls back the updated Applications instead"),
    ("windlass rollout |rollback| {rollout}", "sends it back once more", "retries the rollback"),
    ("windlass rollout |rollback| {rollout}", "takes everyone back now", "rolls back all updated Applications now"),
    ("windlass rollout |skip| {rollout}", "goes on all the same", "continues the rollout anyway"),
    (
        "windlass rollout |skip| {rollout}",
        "releases the rest without any proof",
        "updates the remaining Applications although none is verified as healthy",
    ),
    ("windlass rollout |skip| {rollout}", "does not wait for it", "continues without the unhealthy Applications"),
    (
        "windlass rollout |skip| {rollout}",
        "goes on without who is not",
        "continues without the Applications that are not healthy yet",
    ),
    (
        "windlass rollout |skip| {rollout}",
        "goes on without the others",
        "continues without the remaining Applications of the step",
    ),
    ("windlass app sync {application}", "releases a member", "updates one Application"),
    (
        "kubectl annotate {kind} {name} -n {namespace} {annotation}",
        "releases it to everybody at once",
        "removes the policy and deploys the change to all Applications at once",
    ),
    (
        "kubectl annotate appproject {project} -n {namespace} --overwrite {annotation}",
        "allows the endpoint, if an administrator runs it",
        "allows the endpoint, if an administrator runs it",
    ),
    ("kubectl edit {kind} {name} -n {namespace}", "mends it", "opens the object so that you can fix it"),
];
