//! A hub with a planner, a rollout controller and one cluster for each Application. At state versions 5 and 6, it only
//! builds the states that a raise converts.
//!
//! A bundle's content such as `bad+2` lists the versions of its objects. It is unhealthy if the first one is `bad`.
//! Commas separate the fields of one object. A last object such as `@x` comes from the cluster value `x` instead of a file.
//! An object `job` is a Job template, and `reference` is a Secret with references.
//! An object such as `web:1` is a container image. The image `nightly` has no Pod.

use std::{cell::Cell, collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_generate::GeneratorRun;
use windlass_hub_core::{
    Command, ObjectKey, State,
    command::{Part, ReachabilityChange, Repetition, SessionChange, TargetChange, Write},
    rollouts::JoinRender,
};
use windlass_model::{
    cluster_values::PublishedValues,
    ids::{Digest, Incarnation, NamespacedName, ReceiptSeq},
    manifest::ResourceKey,
    resource::{ApplicationSpec, Kind, ROLLOUT_POLICY_ANNOTATION, RolloutCause},
    status::{Health, HealthStatus, OperationPhase, ResourceStatus, SyncStatus},
};
use windlass_protocol::message::{AssignmentReceipt, BundleRef, OperationReport, Receipt, ResourceRef};
use windlass_rollout::Input;

use crate::{
    planner::{self, ApplicationRender, PlanLimits, Plans, Renders, SetOutcome, SetRender},
    projects::windows::tests::Hours,
    rollouts::{Controller, Work, images::Image},
    tests::apply::{Hub, change},
};

/// A policy whose canary `a` soaks for a minute before all other Applications are updated.
pub(crate) const CANARY: &str = r#"{"steps": [
    {"name": "canary", "applications": {"matchLabels": {"ring": "canary"}}, "soak": "60s"}, {"name": "fleet"}]}"#;
/// A policy that updates `a`, and after an approval the other Applications one by one.
pub(crate) const APPROVAL: &str = r#"{"steps": [
    {"name": "canary", "applications": {"matchLabels": {"ring": "canary"}}},
    {"name": "fleet", "approval": true, "maxUpdate": 1}]}"#;
/// The number of rounds after which the leader must have nothing more to propose.
const ROUNDS_MAX: usize = 100;

pub(crate) struct Site {
    pub(crate) hub: Hub,
    pub(crate) controller: Controller,
    pub(crate) renders: Renders,
    /// The change that Git specifies for each Application.
    pub(crate) git: BTreeMap<String, TargetChange>,
    /// The UIDs of the clusters whose connection is dead, although the hub has not noticed that.
    pub(crate) mute: Vec<String>,
    /// Every bundle that was rendered.
    contents: BTreeMap<Digest, String>,
    uids: Cell<u64>,
}

pub(crate) fn app(name: &str) -> NamespacedName {
    NamespacedName::new("argocd", name)
}

impl Site {
    fn around(hub: Hub) -> Self {
        let (controller, uids) = (Controller::new(&hub.state), Cell::new(hub.requests << 20));
        Self {
            hub,
            controller,
            renders: Renders::default(),
            git: BTreeMap::new(),
            mute: Vec::new(),
            contents: BTreeMap::new(),
            uids,
        }
    }

    /// Returns a site whose ApplicationSet `fleet` has no policy. Its Applications `a` to `d` are healthy on `v1`.
    pub(crate) fn without_policy(version: u32) -> Self {
        let mut site = Self::around(Hub::at_version(version));
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet",
            "metadata": {"name": "fleet"}, "spec": {"generators": [], "template": {}},
        });
        site.hub.create(Kind::ApplicationSet, "argocd", "fleet", "set", set).unwrap();
        ["a", "b", "c", "d"].into_iter().for_each(|name| site.add(name));
        site.commit("v1");
        site.agents_report();
        site
    }

    /// Does the same as [`Self::without_policy`], and then attaches the RolloutPolicy `careful`.
    pub(crate) fn new(version: u32, policy: &str) -> Self {
        let mut site = Self::without_policy(version);
        site.create_policy("careful", policy);
        site.follow(Kind::ApplicationSet, "fleet", Some("careful"));
        site
    }

    /// Returns an independent copy with a new leader.
    pub(crate) fn copy(&self) -> Self {
        let Hub { state, requests, clock, .. } = &self.hub;
        let hub = Hub { state: state.clone(), requests: *requests, clock: *clock, ..Hub::default() };
        Self {
            renders: self.renders.clone(),
            git: self.git.clone(),
            contents: self.contents.clone(),
            ..Self::around(hub)
        }
    }

    pub(crate) fn state(&self) -> &State {
        &self.hub.state
    }

    pub(crate) fn create_policy(&mut self, name: &str, spec: &str) {
        let spec: Value = serde_json::from_str(spec).unwrap();
        let body = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": name}, "spec": spec});
        self.hub.create(Kind::RolloutPolicy, "argocd", name, name, body).unwrap();
    }

    pub(crate) fn follow(&mut self, kind: Kind, name: &str, policy: Option<&str>) {
        let annotations = policy.map_or_else(|| json!({}), |policy| json!({ROLLOUT_POLICY_ANNOTATION: policy}));
        self.edit(kind, name, |value| value["metadata"]["annotations"] = annotations);
        self.run();
    }

    pub(crate) fn edit(&mut self, kind: Kind, name: &str, edit: impl FnOnce(&mut Value)) {
        let key = ObjectKey::new(kind, "argocd", name);
        let mut value = self.state().object(&key).unwrap().value();
        edit(&mut value);
        let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
        self.hub.apply(Command::Write { writes: vec![write] }).unwrap();
        self.record_renders();
    }

    pub(crate) fn delete(&mut self, kind: Kind, name: &str) {
        let key = ObjectKey::new(kind, "argocd", name);
        self.hub.apply(Command::Write { writes: vec![Write::Delete { key }] }).unwrap();
        self.run();
    }

    /// Registers and connects a cluster whose UID is its name.
    pub(crate) fn add_cluster(&mut self, name: &str) {
        let body = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
        self.hub.create(Kind::Cluster, "", name, name, body).unwrap();
        let (hash, expires_at) = (Digest::of(name.as_bytes()), self.hub.clock.plus(Millis::from_secs(60)));
        self.hub.apply(Command::AddToken { hash, cluster: name.to_owned(), expires_at }).unwrap();
        self.hub.apply(Command::RedeemToken { hash, key: hash, serial: [9; 16] }).unwrap();
        self.set_reachable(name, true);
    }

    /// Adds an Application of the ApplicationSet and a cluster of the same name. It has no manifests yet.
    pub(crate) fn add(&mut self, name: &str) {
        self.add_cluster(name);
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application",
            "metadata": {
                "name": name, "labels": {"ring": if name == "a" { "canary" } else { "prod" }},
                "ownerReferences": [{"kind": "ApplicationSet", "name": "fleet", "uid": "set"}],
            },
            "spec": {"destination": {"name": name}, "syncPolicy": {"automated": {}}},
        });
        self.hub.create(Kind::Application, "argocd", name, name, body).unwrap();
        let change = TargetChange { cluster: Some(name.to_owned()), target: None, ..change(name, name, "", true) };
        self.git.insert(name.to_owned(), change);
    }

    /// Replaces the facts of a cluster, as its agent does.
    pub(crate) fn report_facts(&mut self, name: &str, facts: Value) {
        let facts = SessionChange::Facts { cluster: name.to_owned(), facts: windlass_formats::json::Json(facts) };
        self.hub.apply(Command::Batch { hub: 1, sessions: vec![facts], receipts: Vec::new() }).unwrap();
    }

    /// Connects a cluster, or disconnects it for longer than its heartbeat timeout.
    pub(crate) fn set_reachable(&mut self, name: &str, is_reachable: bool) {
        let (cluster, incarnation) = (name.to_owned(), Incarnation(1));
        let (session, change) = if is_reachable {
            let session = SessionChange::Connected { cluster: cluster.clone(), incarnation, serial: [9; 16] };
            (session, ReachabilityChange::Ends { cluster })
        } else {
            let session = SessionChange::Disconnected { cluster: cluster.clone(), incarnation };
            (session, ReachabilityChange::Begins { cluster, since: self.hub.clock })
        };
        self.hub.apply(Command::Batch { hub: 1, sessions: vec![session], receipts: Vec::new() }).unwrap();
        if !is_reachable || self.state().silent(name).is_some() {
            self.hub.apply(Command::Silence { changes: vec![change] }).unwrap();
        }
    }

    pub(crate) fn commit(&mut self, content: &str) {
        self.push(&[], content);
        self.run();
    }

    /// Renders a commit for these Applications, or for all if there are none. No rollout starts yet.
    pub(crate) fn push(&mut self, names: &[&str], content: &str) {
        let min_agent_version = content.ends_with("+newer").then_some(windlass_model::version::ProductVersion::CURRENT);
        let bundle = BundleRef { min_agent_version, ..crate::tests::apply::bundle(content) };
        self.contents.insert(bundle.digest, content.to_owned());
        for (_, change) in self.git.iter_mut().filter(|(name, _)| names.is_empty() || names.contains(&name.as_str())) {
            change.target = Some(bundle.clone());
        }
        self.plan();
    }

    /// Sets the content that Git specifies for one Application, as rendered from `revision`.
    pub(crate) fn set_target(&mut self, name: &str, content: &str, revision: &str) {
        let bundle = BundleRef { revision: revision.to_owned(), ..crate::tests::apply::bundle(content) };
        self.contents.insert(bundle.digest, content.to_owned());
        self.git.get_mut(name).unwrap().target = Some(bundle);
    }

    pub(crate) fn content_of(&self, bundle: &BundleRef) -> String {
        self.contents[&bundle.digest].clone()
    }

    /// Stores the changes in [`Self::git`] and publishes their renders, as the planner does.
    pub(crate) fn plan(&mut self) {
        let (state, uid) = (self.state().clone(), format!("plan-{}", self.hub.requests));
        let mut plans = Plans::new(&state, RolloutCause::Commit, PlanLimits::default());
        let mut commands = Vec::new();
        for change in self.git.values().filter(|change| change.target.is_some()) {
            let Some(record) = state.object(&ObjectKey::application(&change.application)) else { continue };
            let (mut change, values) = (change.clone(), change.target.as_ref().and_then(|it| self.values(it.digest)));
            change.notes.cluster_values =
                values.as_ref().map(|it| windlass_hub_core::status::cluster_values::encode(it, false));
            let Some(planned) = planner::change_to_propose(&state, record, change) else { continue };
            let name = |owner: &ObjectKey| format!("{uid}-{}", owner.name.name);
            commands.extend(plans.add(record, planned, |owner| (app(&name(owner)), name(owner))));
        }
        commands.into_iter().chain(plans.finish()).for_each(|command| drop(self.hub.apply(command).unwrap()));
        self.record_renders();
    }

    fn record_renders(&mut self) {
        let state = &self.hub.state;
        for (key, set) in state.objects(Kind::ApplicationSet, None) {
            let run = SetRender::of(key, set, &GeneratorRun::from(Ok(Vec::new())), Vec::new());
            self.renders.record_set(state, run, SetOutcome::Applied);
        }
        for change in self.git.values() {
            let record = state.object(&ObjectKey::application(&change.application));
            let Some((record, target)) = record.zip(change.target.as_ref()) else { continue };
            let values = self.values(target.digest);
            let mut files = self.files(target.digest);
            files.truncate(files.len() - usize::from(values.is_some()));
            let spec = serde_json::from_value::<ApplicationSpec>(record.spec().unwrap_or_default()).unwrap_or_default();
            let render = ApplicationRender::of(record, change, spec.all_sources(), &files)
                .with_values(&change.application, values.as_ref());
            self.renders.record(&change.application, record, render);
        }
    }

    /// Returns the cluster values that a bundle was rendered with.
    fn values(&self, bundle: Digest) -> Option<PublishedValues> {
        let (_, value) = self.contents.get(&bundle)?.split_once("+@")?;
        Some(PublishedValues::new([("key".to_owned(), value.to_owned())]))
    }

    /// Returns the inputs of a bundle, one for each of its objects.
    pub(crate) fn files(&self, bundle: Digest) -> Vec<Input> {
        self.resources(bundle).iter().map(|it| Input::of(&[&it.key.name, &it.digest.to_string()])).collect()
    }

    fn resources(&self, bundle: Digest) -> Vec<ResourceRef> {
        let resource = |(index, text): (usize, &str)| {
            let key = ResourceKey { name: index.to_string(), ..ResourceKey::default() };
            ResourceRef { key, digest: Digest::of(text.as_bytes()), size: 1, sealed: false }
        };
        self.contents.get(&bundle).into_iter().flat_map(|it| it.split('+').enumerate().map(resource)).collect()
    }

    fn manifests(&self, bundle: Digest) -> Vec<Value> {
        let manifest = |(index, text): (usize, &str)| {
            let fields: BTreeMap<usize, &str> = text.split(',').enumerate().collect();
            json!({"metadata": {"name": index.to_string()}, "data": fields})
        };
        self.contents.get(&bundle).into_iter().flat_map(|it| it.split('+').enumerate().map(manifest)).collect()
    }

    /// Returns the images of a bundle. Those of the content `lost` cannot be read. A test names the Degraded object by its
    /// index, in place of a detailed report.
    pub(crate) fn images(&self, query: crate::rollouts::images::ImageQuery) -> Option<Arc<[Image]>> {
        let content = self.contents.get(&query.bundle).filter(|content| *content != "lost")?;
        let is_wanted =
            |index: usize| query.degraded_in.is_none_or(|it| it == Digest::of(index.to_string().as_bytes()));
        let objects =
            content.split('+').enumerate().filter(|(index, object)| is_wanted(*index) && object.contains(':'));
        let objects = objects.filter(|(_, object)| !query.without_pods || object.starts_with("nightly"));
        Some(objects.map(|(_, object)| Image::parse(object)).collect())
    }

    /// Runs one pass of the controller, without doing its work.
    pub(crate) fn pass(&mut self) -> Work {
        let new_uid = || format!("uid-{}", self.uids.replace(self.uids.get() + 1));
        if self.state().has_unconverted_rollouts() {
            return Work::default();
        }
        self.controller.pass(&self.hub.state, &self.renders, &Hours, &new_uid)
    }

    /// Lets the leader work until it has nothing more to propose.
    pub(crate) fn run(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let Work { commands, comparisons, joins, questions, mut roll_call } = self.pass();
            roll_call.retain(|cluster| !self.mute.contains(cluster));
            let now = self.state().meta().now;
            roll_call.iter().for_each(|cluster| self.controller.reached(cluster.clone(), now));
            let commands: Vec<Command> = commands.into_iter().flatten().chain(self.planner_command()).collect();
            let unread = self.controller.images.take_unread();
            if unread.is_empty()
                && commands.is_empty()
                && comparisons.is_empty()
                && joins.is_empty()
                && questions.is_empty()
                && roll_call.is_empty()
            {
                return;
            }
            commands.into_iter().for_each(|command| drop(self.hub.apply(command).unwrap()));
            for query in unread {
                self.controller.images.remember(query, self.images(query));
            }
            for comparison in comparisons {
                let bundles = Controller::bundles(&comparison);
                assert!(bundles.iter().all(|bundle| self.state().bundles().any(|kept| kept == *bundle)));
                let manifests: Vec<_> = bundles.into_iter().map(|bundle| self.manifests(bundle)).collect();
                self.controller.remember(comparison, Controller::compare_manifests(&comparison, &manifests));
            }
            for question in questions {
                // A test names the unhealthy object by its index, in place of a detailed report.
                let name = (0..9).map(|it| it.to_string()).find(|it| Digest::of(it.as_bytes()) == question.detail);
                let health = Some(Health::new(question.health, ""));
                let unhealthy = [ResourceStatus { name: name.unwrap(), health, ..ResourceStatus::default() }];
                let [good, released] = [question.good, question.released].map(|bundle| self.resources(bundle));
                self.controller.answered(question, question.answer(&good, &released, &unhealthy));
            }
            for join in joins {
                let absent = join.applications.keys().map(|name| (name.clone(), JoinRender::Absent)).collect();
                self.controller.joined(&join, absent);
            }
        }
        panic!("the leader keeps proposing commands: {:?}", self.pass());
    }

    fn planner_command(&self) -> Option<Command> {
        let compare = |deployed: Option<Digest>, failed, new| {
            let [deployed, failed, new] =
                [deployed, Some(failed), Some(new)].map(|it| it.map(|it| self.resources(it)).unwrap_or_default());
            let changed = (0..deployed.len().max(failed.len())).filter(|it| deployed.get(*it) != failed.get(*it));
            let (kept, fixed): (Vec<_>, Vec<_>) = changed.partition(|it| new.get(*it) == failed.get(*it));
            match (kept.is_empty(), fixed.is_empty()) {
                (true, _) => Repetition::Nothing,
                (false, false) => Repetition::Part,
                (false, true) => Repetition::All,
            }
        };
        let (state, name) = (self.state(), app(&format!("r{:06}", self.hub.requests)));
        let earlier =
            || state.has_unconverted_rollouts().then(|| state.next_unconverted_command(&name, &Hours, compare));
        planner::proceed(state).or_else(|| earlier().flatten())
    }

    pub(crate) fn tick(&mut self) {
        let elapsed = Millis::from_secs(10);
        self.hub.clock = self.hub.clock.plus(elapsed);
        self.hub.apply(Command::Tick { elapsed }).unwrap();
    }

    /// Lets time pass without a report from any agent.
    pub(crate) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds / 10 {
            self.tick();
            self.run();
        }
    }

    /// Lets time pass while the agents apply their bundles and report on them.
    pub(crate) fn work(&mut self, seconds: u64) {
        for _ in 0..seconds / 10 {
            self.agents_report();
            self.wait(10);
        }
    }

    /// Sends a report for each reachable Application that has applied another bundle or finished a sync.
    pub(crate) fn agents_report(&mut self) {
        let state = self.state().clone();
        for (name, record) in state.assignments().filter(|(_, it)| !state.has_no_session(&it.cluster)) {
            let is_reported = record.receipt.as_ref().is_some_and(|receipt| receipt.ordinal == record.ordinal);
            if record.released.is_some() && (!is_reported || record.operation.is_some()) {
                let is_bad = self.content(&name.name).starts_with("bad");
                let receipt =
                    self.receipt(&name.name, if is_bad { HealthStatus::Degraded } else { HealthStatus::Healthy });
                self.send(&name.name, Receipt::V1(receipt));
            }
        }
        self.run();
    }

    pub(crate) fn report(&mut self, name: &str, health: HealthStatus) {
        self.send(name, Receipt::V1(self.receipt(name, health)));
        self.run();
    }

    /// Returns the report that an Application has synced its released bundle and has this health.
    pub(crate) fn receipt(&self, name: &str, health: HealthStatus) -> AssignmentReceipt {
        let record = self.state().assignment(&app(name)).unwrap();
        let [target, applied] = [&record.target, &record.released].map(|it| it.as_ref().map(|bundle| bundle.digest));
        let operation = applied.map(|bundle| OperationReport {
            id: record.operation.as_ref().map(|operation| operation.id),
            bundle,
            phase: OperationPhase::Succeeded,
            message: String::new(),
            started_at: self.hub.clock,
            finished_at: Some(self.hub.clock),
            retries: 0,
            code: None,
        });
        AssignmentReceipt {
            application: app(name),
            uid: record.uid.clone(),
            ordinal: record.ordinal,
            target,
            applied,
            sync: if target == applied { SyncStatus::Synced } else { SyncStatus::OutOfSync },
            health,
            worst_health: health,
            message: String::new(),
            operation,
            detail: None,
            observed_at: self.hub.clock,
            health_of_existing: None,
        }
    }

    pub(crate) fn send(&mut self, name: &str, receipt: Receipt) {
        let cluster = self.state().assignment(&app(name)).unwrap().cluster.clone();
        let (incarnation, up_to) = (Incarnation(1), ReceiptSeq(self.hub.requests + 1));
        self.hub.apply(Command::Receipts { cluster, incarnation, up_to, receipts: vec![receipt] }).unwrap();
    }

    /// Returns the content that an Application may run, or `-` if it has none.
    pub(crate) fn content(&self, name: &str) -> &str {
        let released = self.state().assignment(&app(name)).and_then(|record| record.released.as_ref());
        released.and_then(|bundle| self.contents.get(&bundle.digest)).map_or("-", String::as_str)
    }

    /// Returns the content of every Application, separated by spaces.
    pub(crate) fn runs(&self) -> String {
        self.git.keys().map(|name| self.content(name)).collect::<Vec<_>>().join(" ")
    }
}
