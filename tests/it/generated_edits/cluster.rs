//! Plays the edits against a hub, an agent and a real API server.
//!
//! The commit with the edits passes a RolloutPolicy, whose approval leaves time to read the diffs. The other commits
//! have no policy.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use windlass_test_support::Edit;
use windlass_tests::{ControlPlane, GitRepo};

use super::{
    diffs,
    oracle::{self, Case, Commit},
    repository::{Batch, settle},
    server::{Server, text},
    tally::{Tally, until_none},
};
use crate::fleet::{AgentOptions, Fleet, Site};

/// The name of the cluster, the project, the policy and the destination namespace.
const NAME: &str = "edited";
/// The number of Applications in the first step. Each has one edit, so no other change can make it a member.
const FIRST_STEP_SIZE: usize = 20;
/// The number of edits in each other Application.
const BATCH_SIZE: usize = 100;
/// The files that an agent in a Pod keeps in its identity Secret.
const IDENTITY: [&str; 3] = ["identity.json", "age.key", "checkpoint.key"];

const LOST: &str = "lost edits";

struct Installation<'a> {
    fleet: Fleet,
    cluster: Server,
    repository: GitRepo,
    /// The Applications of the first step, and then the others.
    batches: Vec<Batch<'a>>,
    tally: &'a mut Tally,
    /// The number of commits that have changed only the marker.
    barriers: usize,
}

pub(super) async fn check(edits: Vec<Edit>, tally: &mut Tally) -> Result<()> {
    let (fleet, plane) = tokio::join!(Fleet::start([]), ControlPlane::start(NAME));
    let (fleet, plane) = (fleet?, plane?);
    plane.apply(include_str!("definitions.yaml")).await?;
    plane.kubectl(&["wait", "--for=condition=Established", "customresourcedefinitions", "--all"]).await?;
    let cases = oracle::play(&Server { client: plane.client(), namespace: "oracle" }, edits).await?;
    let cases = Vec::from_iter(&cases);

    let mut test = Installation::start(fleet, plane, &cases, tally).await?;
    let cases = test.deliver(&cases, Commit::Created, "objects that are created differently").await?;
    test.roll_out().await?;
    let cases = oracle::check_arrival(&test.cluster, &cases, (Commit::Edited, LOST), test.tally).await?;
    // The reversal of a lost edit would pass without a write.
    let cases = test.deliver(&cases, Commit::Reverted, LOST).await?;

    // A third of the manual edits happen while no agent runs.
    let watched = Vec::from_iter(cases.chunks(3).flat_map(|three| three.iter().skip(1).copied()));
    let unwatched = Vec::from_iter(cases.iter().copied().step_by(3));
    let drifted = oracle::edit_manually(&test.cluster, &watched).await?;
    oracle::check_healing(&test.cluster, &drifted, "manual edits that are not healed", test.tally).await?;
    test.check_rest().await?;

    test.stop_pod().await?;
    let drifted = oracle::edit_manually(&test.cluster, &unwatched).await?;
    test.fleet.sites[0].agent.restart()?;
    oracle::check_healing(&test.cluster, &drifted, "manual edits that a new Pod does not heal", test.tally).await
}

impl<'a> Installation<'a> {
    async fn start(mut fleet: Fleet, plane: ControlPlane, cases: &[&'a Case], tally: &'a mut Tally) -> Result<Self> {
        let cluster = Server { client: plane.client(), namespace: NAME };
        let kubeconfig = Some(plane.service_account_kubeconfig("windlass-system", "windlass-agent").await?);
        let site = Site::join(&fleet.hub, plane, &AgentOptions { kubeconfig, ..AgentOptions::default() }).await?;
        fleet.sites.push(site);
        fleet.hub.connected(NAME).await?;

        let effective = Vec::from_iter(cases.iter().copied().filter(|case| case.has_effect()));
        let first = effective.iter().copied().step_by(effective.len() / FIRST_STEP_SIZE).take(FIRST_STEP_SIZE);
        let first = Vec::from_iter(first);
        let others = Vec::from_iter(cases.iter().copied().filter(|case| first.iter().all(|it| it.name != case.name)));
        let mut batches = Batch::split("first", &first, 1);
        batches.extend(Batch::split("rest", &others, BATCH_SIZE));
        let repository = fleet.repository(NAME)?;
        batches.iter().try_for_each(|batch| batch.write(&repository, Commit::Created))?;
        repository.commit_and_push("the objects")?;

        let test = Self { fleet, cluster, repository, batches, tally, barriers: 0 };
        test.set_policy(false).await?;
        for (index, batch) in test.batches.iter().enumerate() {
            let mut application = batch.application(&test.repository, NAME, &json!({"name": NAME, "namespace": NAME}));
            application["metadata"]["labels"] = json!({"step": if index < FIRST_STEP_SIZE { "first" } else { "rest" }});
            // A rule for another field must not hide an edit. All copies have this annotation, and no edit changes it.
            if batch.has_ignore_rule {
                let pointer = "/metadata/annotations/argocd.argoproj.io~1ignore-healthcheck";
                application["spec"]["ignoreDifferences"] =
                    json!([{"group": "*", "kind": "*", "jsonPointers": [pointer]}]);
            }
            test.hub().set_up(&application).await?;
        }
        Ok(test)
    }

    fn hub(&self) -> Server {
        Server { client: self.fleet.hub.client(), namespace: "argocd" }
    }

    /// Applies the project with or without its RolloutPolicy.
    async fn set_policy(&self, has_policy: bool) -> Result<()> {
        let first = json!({"name": "first", "applications": {"matchLabels": {"step": "first"}}});
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": NAME},
            "spec": {"minReady": "0s", "steps": [first, {"name": "others", "approval": true}]},
        });
        self.hub().set_up(&policy).await?;
        let annotations = if has_policy { json!({"windlass.io/rollout-policy": NAME}) } else { json!({}) };
        let project = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": NAME, "annotations": annotations},
            "spec": {"sourceRepos": ["*"], "destinations": [{"name": "*", "namespace": "*"}],
                "clusterResourceWhitelist": [{"group": "*", "kind": "*"}]},
        });
        self.hub().set_up(&project).await
    }

    fn write(&self, commit: Commit) -> Result<()> {
        self.batches.iter().try_for_each(|batch| batch.write(&self.repository, commit))
    }

    /// Pushes a commit, and returns the cases that have arrived once all Applications are Synced.
    async fn deliver(&mut self, cases: &[&'a Case], commit: Commit, check: &str) -> Result<Vec<&'a Case>> {
        self.write(commit)?;
        let revision = self.repository.commit_and_push(&format!("{commit:?}"))?;
        settle(&self.fleet.hub, &self.batches, (commit, &revision), self.tally).await?;
        oracle::check_arrival(&self.cluster, cases, (commit, check), self.tally).await
    }

    /// Takes the edits from a branch through both steps of a rollout, and reads every diff on the way.
    async fn roll_out(&mut self) -> Result<()> {
        self.set_policy(true).await?;
        self.write(Commit::Edited)?;
        let revision = self.repository.commit("Edited")?;
        self.repository.git(&["push", "--quiet", "origin", "HEAD:refs/heads/edits"])?;
        let (hub, (first, rest)) = (&self.fleet.hub, self.batches.split_at(FIRST_STEP_SIZE));
        diffs::check_branch(hub, self.repository.url(), "edits", (first, rest), self.tally).await?;

        self.repository.push()?;
        let rollout = self.rollout(&revision, |status| status["waitingFor"] == "Approval").await?;
        for (batches, commit, check) in [
            (first, Commit::Edited, "edits that do not reach the first step"),
            (rest, Commit::Created, "edits that bypass an approval"),
        ] {
            let cases = Vec::from_iter(batches.iter().flat_map(|batch| batch.cases.iter().copied()));
            oracle::check_arrival(&self.cluster, &cases, (commit, check), self.tally).await?;
        }
        diffs::check_waiting(hub, (&rollout, &revision), rest, self.tally).await?;

        ensure!(hub.windlass(&["rollout", "approve", &rollout]).await?.0 == 0, "the approval of {rollout} failed");
        self.rollout(&revision, |status| status["phase"] == "Succeeded").await?;
        settle(hub, &self.batches, (Commit::Edited, &revision), self.tally).await?;
        self.set_policy(false).await
    }

    /// Waits until the status of the revision's Rollout matches, and returns its name.
    async fn rollout(&self, revision: &str, matches: impl Fn(&Value) -> bool) -> Result<String> {
        let mut name = String::new();
        let pending = until_none(async || {
            let rollouts = self.fleet.hub.look.list("rollouts", "argocd").await?;
            let is_it = |it: &&Value| it["spec"]["revision"] == revision && it["spec"]["ownerKind"] == "AppProject";
            let rollout = rollouts.iter().find(is_it).unwrap_or(&Value::Null);
            text(&rollout["metadata"]["name"]).clone_into(&mut name);
            let status = &rollout["status"];
            // Each Application that is not yet verified is an item, so that a slow rollout makes progress.
            let unverified = self.batches.len() as u64 - status["proven"].as_u64().unwrap_or_default();
            Ok(Vec::from_iter((0..=unverified).filter(|_| !matches(status)).map(|_| status.to_string())))
        })
        .await?;
        ensure!(pending.is_empty(), "the rollout of {revision} is stuck: {}", pending[0]);
        Ok(name)
    }

    /// Checks that the agent sends no further write or dry run, and only dry runs after it has lost its checkpoint.
    async fn check_rest(&mut self) -> Result<()> {
        self.pass_barrier().await?;
        let start = self.fleet.first()?.plane.agent_requests()?.len();
        let start = self.check_requests(start, "writes and dry runs at rest", false).await?;

        self.fleet.sites[0].agent.terminate().await?;
        self.fleet.sites[0].agent.restart()?;
        let start = self.check_requests(start, "writes and dry runs after a restart", false).await?;

        self.stop_pod().await?;
        self.fleet.sites[0].agent.restart()?;
        self.check_requests(start, "writes of a new Pod", true).await.map(drop)
    }

    /// Records the requests that change an object, from the index `start` of the audit log up to a new barrier. Returns
    /// the length of the log.
    async fn check_requests(&mut self, start: usize, check: &str, allows_dry_runs: bool) -> Result<usize> {
        self.pass_barrier().await?;
        let requests = self.fleet.first()?.plane.agent_requests()?;
        let writes = requests[start..].iter().filter(|request| {
            let is_own = ["leases", "events"].contains(&text(&request["objectRef"]["resource"]))
                || text(&request["objectRef"]["resource"]).starts_with("selfsubject");
            let is_allowed = allows_dry_runs && text(&request["requestURI"]).contains("dryRun");
            !["get", "list", "watch"].contains(&text(&request["verb"])) && !is_own && !is_allowed
        });
        let (markers, others): (Vec<_>, Vec<_>) = writes.partition(|it| text(&it["requestURI"]).contains("/marker-"));
        ensure!(!markers.is_empty(), "the audit log lacks the agent's writes");
        let cases = Vec::from_iter(self.batches.iter().flat_map(|batch| &batch.cases));
        let failures = others.iter().map(|request| {
            let case = cases.iter().find(|case| request["objectRef"]["name"] == case.name);
            let edit = case.map(|case| case.describe(Commit::Edited)).unwrap_or_default();
            format!("{} {} {edit}", text(&request["verb"]), text(&request["requestURI"]))
        });
        self.tally.record(check, cases.len(), failures);
        Ok(requests.len())
    }

    /// Changes one ConfigMap in each Application. Once that is Synced, the running agent has compared every object.
    async fn pass_barrier(&mut self) -> Result<()> {
        self.barriers += 1;
        for Batch { name, .. } in &self.batches {
            let marker = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("marker-{name}")},
                "data": {"barrier": self.barriers.to_string()}});
            self.repository.write(&format!("{name}/marker.yaml"), &marker.to_string())?;
        }
        let revision = self.repository.commit_and_push("a barrier")?;
        settle(&self.fleet.hub, &self.batches, (Commit::Reverted, &revision), self.tally).await
    }

    /// Stops the agent, and deletes the files that a Pod keeps in its `emptyDir`.
    async fn stop_pod(&mut self) -> Result<()> {
        let site = &mut self.fleet.sites[0];
        site.agent.terminate().await?;
        for entry in fs::read_dir(site.directory().join("data"))? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            } else if !IDENTITY.iter().any(|name| path.ends_with(name)) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}
