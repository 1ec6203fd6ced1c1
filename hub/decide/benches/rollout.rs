//! Measures the cost of each event in a Rollout with steps, for several fleet sizes:
//!
//! ```text
//! cargo bench -p windlass-decide --bench rollout
//! cargo bench -p windlass-decide --bench rollout -- 100 1000     members
//! ```
//!
//! Each cluster has one Application. A tenth of them have the newest commit, and the others are waiting. Each event
//! concerns one member, except for starting a step. The output shows median times, each with its ratio to the smallest
//! fleet. A status report costs one `apply`, and a share of the controller's next pass, which evaluates all reports that
//! have arrived since the previous one. The budget is 0.5 ms per report with 10,000 members.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    missing_docs,
    reason = "a benchmark prints, and stops where it fails"
)]

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use windlass_decide::{
    planner::{self, ApplicationRender, PlanLimits, Plans, Renders, SetOutcome, SetRender},
    rollouts::Controller,
};
use windlass_formats::time::Millis;
use windlass_generate::GeneratorRun;
use windlass_hub_core::{
    Command, Envelope, ObjectKey, STATE_VERSION, State,
    command::{ReceiptBatch, SessionChange, TargetChange, Write},
};
use windlass_model::{
    ids::{Digest, Incarnation, NamespacedName, ReceiptSeq, RequestId},
    resource::{Kind, RolloutCause, SyncWindow},
    status::{HealthStatus, SyncStatus},
    windows::Calendar,
};
use windlass_protocol::message::{AssignmentPolicy, AssignmentReceipt, Automated, BundleRef, Receipt};
use windlass_rollout::Input;

/// The default fleet sizes. The last is the maximum number of members in a Rollout.
const SIZES: [usize; 3] = [100, 1_000, 10_000];
/// The number of events of each kind from which the median is taken.
const EVENTS: usize = 9;
const SET: &str = "set";

fn main() {
    let numbers: Vec<usize> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    let sizes = if numbers.is_empty() { SIZES.to_vec() } else { numbers };
    let mut smallest: Vec<Duration> = Vec::new();
    for size in sizes {
        let figures = Fleet::new(size).measure();
        if smallest.is_empty() {
            smallest = figures.iter().map(|(_, time)| *time).collect();
        }
        println!("{size} members");
        for ((what, time), least) in figures.into_iter().zip(&smallest) {
            println!("  {what:<56}{time:>12.1?}{:>8.1}", time.as_secs_f64() / least.as_secs_f64());
        }
    }
}

struct NoCalendar;

impl Calendar for NoCalendar {
    fn next(&self, _: &SyncWindow, _: Millis) -> Result<Option<Millis>, String> {
        Ok(None)
    }

    fn last(&self, _: &SyncWindow, _: Millis) -> Result<Option<Millis>, String> {
        Ok(None)
    }
}

struct Fleet {
    state: State,
    renders: Renders,
    controller: Controller,
    requests: u64,
    size: usize,
}

fn name(member: usize) -> NamespacedName {
    NamespacedName::new("argocd", format!("m{member:05}"))
}

fn uid(member: usize) -> String {
    format!("cluster-{member}")
}

impl Fleet {
    /// Creates a fleet that is healthy at the first commit, with a second commit rolled out to a tenth of it.
    fn new(size: usize) -> Self {
        let state = State::default();
        let controller = Controller::new(&state);
        let mut fleet = Self { state, renders: Renders::default(), controller, requests: 0, size };
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        fleet.apply(Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids });
        fleet.apply(Command::RaiseVersion { version: STATE_VERSION });
        let policy = json!({"steps": [{"name": "tenth", "take": "10%", "soak": "1h"}, {"name": "fleet"}]});
        let policy = json!({
            "apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "careful"}, "spec": policy,
        });
        fleet.create(ObjectKey::new(Kind::RolloutPolicy, "argocd", "careful"), "policy", &policy);
        let annotations = json!({"windlass.io/rollout-policy": "careful"});
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "fleet", "annotations": annotations}, "spec": {"generators": [], "template": {}},
        });
        fleet.create(ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet"), SET, &set);
        (0..size).for_each(|member| fleet.join(member));
        let key = ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet");
        let run =
            SetRender::of(&key, fleet.state.object(&key).unwrap(), &GeneratorRun::from(Ok(Vec::new())), Vec::new());
        fleet.renders.record_set(&fleet.state, run, SetOutcome::Applied);
        fleet.commit(0..size, "v1");
        for _ in 0..3 {
            fleet.report(0..size, HealthStatus::Healthy);
            fleet.proceed();
            (0..361).for_each(|_| _ = fleet.tick());
            fleet.proceed();
        }
        fleet.commit(0..size, "v2");
        fleet
    }

    fn apply(&mut self, command: Command) -> Duration {
        self.requests += 1;
        let envelope = Envelope {
            request: RequestId(u128::from(self.requests).to_le_bytes()),
            subject: "hub".to_owned(),
            source: "bench".to_owned(),
            proposed_at: Millis::from_secs(1_000),
            preconditions: Vec::new(),
            command,
        };
        let begun = Instant::now();
        self.state.apply(&envelope).result.unwrap();
        begun.elapsed()
    }

    fn create(&mut self, key: ObjectKey, uid: &str, body: &Value) {
        let write = Write::Create { key, uid: uid.to_owned(), body: body.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] });
    }

    fn join(&mut self, member: usize) {
        let (name, cluster) = (name(member).name, uid(member));
        let body = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
        self.create(ObjectKey::new(Kind::Cluster, "", name.as_str()), &cluster, &body);
        let (hash, serial) = (Digest::of(name.as_bytes()), [9; 16]);
        self.apply(Command::AddToken { hash, cluster: name.clone(), expires_at: Millis::from_secs(2_000) });
        self.apply(Command::RedeemToken { hash, key: hash, serial });
        let connected = SessionChange::Connected { cluster, incarnation: Incarnation(1), serial };
        self.apply(Command::Batch { hub: 1, sessions: vec![connected], receipts: Vec::new() });
        let owners = json!([{"kind": "ApplicationSet", "name": "fleet", "uid": SET}]);
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {"name": name, "ownerReferences": owners}, "spec": {"destination": {"name": name}},
        });
        self.create(ObjectKey::new(Kind::Application, "argocd", name.as_str()), &name, &body);
    }

    /// Plans a commit for these members and starts its rollout. Returns the total time for planning and applying.
    fn commit(&mut self, members: impl Iterator<Item = usize>, content: &str) -> Duration {
        let begun = Instant::now();
        let mut plans = Plans::new(&self.state, RolloutCause::Commit, PlanLimits::default());
        let plan = format!("plan-{}", self.requests);
        let mut commands = Vec::new();
        for member in members {
            let record = self.state.object(&ObjectKey::application(&name(member))).unwrap();
            let change = TargetChange {
                application: name(member),
                uid: record.uid.clone(),
                cluster: Some(uid(member)),
                tracking_name: name(member).name,
                namespace: "shop".to_owned(),
                target: Some(BundleRef::new(Digest::of(content.as_bytes()), content.to_owned())),
                policy: AssignmentPolicy { automated: Some(Automated::default()), ..AssignmentPolicy::default() },
                conditions: Vec::new(),
                blockers: Vec::new(),
                notes: Default::default(),
                source_type: "Directory".to_owned(),
                images: Vec::new(),
            };
            let render = ApplicationRender::of(record, &change, &[], &[Input::of(&[content])]);
            self.renders.record(&name(member), record, render);
            let planned = planner::change_to_propose(&self.state, record, change).unwrap();
            commands
                .extend(plans.add(record, planned, |_| (NamespacedName::new("argocd", plan.clone()), plan.clone())));
        }
        commands.extend(plans.finish());
        commands.into_iter().for_each(|command| _ = self.apply(command));
        while let Some(command) = planner::proceed(&self.state) {
            self.apply(command);
        }
        self.proceed();
        begun.elapsed()
    }

    /// Runs one pass of the controller, and returns its commands and the time taken.
    fn pass(&mut self) -> (Vec<Command>, Duration) {
        let (uid, begun) = (format!("uid-{}", self.requests), Instant::now());
        let work = self.controller.pass(&self.state, &self.renders, &NoCalendar, &|| uid.clone());
        (work.commands.into_iter().flatten().collect(), begun.elapsed())
    }

    /// Applies the controller's commands until it has no more, and returns the time for each.
    fn proceed(&mut self) -> Vec<Duration> {
        let mut times = Vec::new();
        loop {
            let (commands, _) = self.pass();
            if commands.is_empty() {
                return times;
            }
            times.extend(commands.into_iter().map(|command| self.apply(command)));
        }
    }

    fn tick(&mut self) -> Duration {
        self.apply(Command::Tick { elapsed: Millis::from_secs(10) })
    }

    /// Applies a status report with this health for each member, and returns the time taken.
    fn report(&mut self, members: impl Iterator<Item = usize>, health: HealthStatus) -> Duration {
        let up_to = ReceiptSeq(self.requests + 1);
        let word = |member: usize| {
            let record = self.state.assignment(&name(member))?;
            let released = Some(record.released.as_ref()?.digest);
            let receipt = AssignmentReceipt {
                application: name(member),
                uid: record.uid.clone(),
                ordinal: record.ordinal,
                target: record.target.as_ref().map(|target| target.digest),
                applied: released,
                sync: SyncStatus::Synced,
                health,
                worst_health: health,
                message: String::new(),
                operation: None,
                detail: None,
                observed_at: Millis(0),
                health_of_existing: None,
            };
            let (cluster, incarnation) = (uid(member), Incarnation(1));
            Some(ReceiptBatch { cluster, incarnation, up_to, receipts: vec![Receipt::V1(receipt)] })
        };
        let receipts: Vec<ReceiptBatch> = members.filter_map(word).collect();
        // Split the reports into batches that fit in one log entry.
        receipts
            .chunks(500)
            .map(|part| self.apply(Command::Batch { hub: 1, sessions: Vec::new(), receipts: part.to_vec() }))
            .sum()
    }

    fn measure(mut self) -> Vec<(&'static str, Duration)> {
        let canaries: Vec<usize> = (0..self.size).filter(|member| self.has(*member, "v2")).collect();
        assert_eq!(canaries.len(), self.size / 10, "the canary step has a tenth of the fleet");
        let (mut reports, mut passes, mut stores) = (Vec::new(), Vec::new(), Vec::new());
        for member in canaries.iter().take(EVENTS) {
            reports.push(self.report(std::iter::once(*member), HealthStatus::Healthy));
            let (commands, time) = self.pass();
            assert!(!commands.is_empty(), "the report verifies a member");
            passes.push(time);
            stores.push(commands.into_iter().map(|command| self.apply(command)).sum());
        }
        let tick = median((0..EVENTS).map(|_| self.tick()).collect());
        let idle = median((0..EVENTS).map(|_| self.pass().1).collect());
        let (count, begun) = (u32::try_from(canaries.len()).unwrap(), Instant::now());
        self.report(canaries.into_iter(), HealthStatus::Healthy);
        self.proceed();
        let in_burst = begun.elapsed() / count.max(1);
        (0..361).for_each(|_| _ = self.tick());
        let parts = self.proceed();
        let last = self.size - 1;
        let commit =
            median((0..EVENTS).map(|number| self.commit(std::iter::once(last), &format!("w{number}"))).collect());
        vec![
            ("one status report: apply", median(reports)),
            ("one status report: the controller's next pass", median(passes)),
            ("one status report: storing the transition", median(stores)),
            ("all canaries report at once: total per report", in_burst),
            ("ten seconds pass: apply", tick),
            ("a pass of the controller with nothing to do", idle),
            ("a step starts: the slowest part of its transition", parts.into_iter().max().unwrap_or_default()),
            ("a commit for one member", commit),
        ]
    }

    fn has(&self, member: usize, content: &str) -> bool {
        let released = self.state.assignment(&name(member)).and_then(|record| record.released.as_ref());
        released.is_some_and(|released| released.revision == content)
    }
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times.get(times.len() / 2).copied().unwrap_or_default()
}
