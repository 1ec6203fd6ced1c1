//! Answers the questions of the rollout rules from the hub's state and the planner's renders.

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use windlass_formats::time::Millis;
use windlass_hub_core::{
    app_of_apps,
    dependencies::{self, Dependant},
    gating::{Opening, Policy, PolicyIndex},
    rollouts::{MIGRATED_INPUTS_END, NOT_COMPARED, Observation, placement},
    state::{AssignmentRecord, ObjectKey, ObjectRecord, Owner, State, TriedOutcome, awaits_consent, has_sync_failed},
};
use windlass_model::{
    ids::{Digest, NamespacedName},
    job_checks::JobOutcome,
    resource::{Kind, LabelSelector, StepWindow},
    status::{HealthStatus, OperationReason, SyncStatus},
    windows::Calendar,
};
use windlass_protocol::{
    checks::{CheckResult, JobResult},
    message::{AssignmentPolicy, BundleRef},
};
use windlass_rollout::{
    CheckProgress, CheckRules, CheckState, Comparison, Cursor, DependencyState, Facts, Fleet, ImageGate, ImageVersion,
    JoinRender, Link, MAX_LOST, Misconfiguration, Order, PinnedRevision, Plan, Presence, Recipe, Render, Repetition,
    Report, RolloutId, Rules, Scope, ScopeId, Share, Step, SyncRules, Track, Version,
};

use super::{
    causes::{HealthQuestion, Outage},
    confirmation::{ConfirmationState, confirmation_state},
    controller::{ApplicationEntry, Memory},
    dependencies::is_overridden,
    guards::{GuardedRelease, Release, RolloutInputs, WindowCache},
    messages,
    orders::Orders,
    rule_limits,
    sites::site_facts,
    wanted_removals::is_undecided,
};
use crate::planner::Renders;

type Labels = BTreeMap<String, String>;

/// Everything that one pass of the controller reads.
#[derive(Clone, Copy)]
pub(super) struct Surroundings<'a> {
    pub(super) state: &'a State,
    pub(super) renders: &'a Renders,
    pub(super) policies: &'a PolicyIndex,
    pub(super) calendar: &'a dyn Calendar,
    pub(super) memory: &'a Memory,
    pub(super) new_uid: &'a dyn Fn() -> String,
    /// Whether any project has sync windows.
    pub(super) has_windows: bool,
    /// The dependants that are in a deadlock, once a rule has needed them.
    pub(super) deadlocked: &'a OnceCell<BTreeSet<NamespacedName>>,
    pub(super) orders: &'a Orders<'a>,
}

/// The facts about one scope.
pub(super) struct HubFleet<'a> {
    hub: Surroundings<'a>,
    scope: &'a ScopeId,
    applications: BTreeMap<NamespacedName, Facts>,
    is_consistent: OnceCell<bool>,
    /// Whether the tracks have the gates for the current [`Self::selection_hash`].
    pub(super) are_gates_recorded: bool,
    /// The questions that a rule has asked, and whose answers are not known.
    pub(super) questions: RefCell<BTreeSet<HealthQuestion>>,
    /// The UIDs of the clusters whose agents a rule needs an answer from.
    pub(super) unanswered: RefCell<BTreeSet<String>>,
    /// The names of the checks that the children of each parent run, once a rule has needed them.
    checks_of_children: OnceCell<BTreeMap<NamespacedName, BTreeSet<String>>>,
    pub(super) image_gate: &'a dyn Fn(RolloutId, usize) -> ImageGate,
    pub(super) images: &'a dyn Fn(&Version) -> BTreeSet<ImageVersion>,
    pub(super) image_records: &'a ImageRecords<'a>,
}

/// The implementation of [`Fleet::image_records`].
type ImageRecords<'a> = dyn Fn(&Scope, &[RolloutId]) -> BTreeSet<RolloutId> + 'a;

impl<'a> HubFleet<'a> {
    pub(super) fn new(
        hub: Surroundings<'a>,
        scope: &'a ScopeId,
        members: &[(&NamespacedName, &ApplicationEntry)],
    ) -> Self {
        let ledger = hub.state.ledger();
        let windows = hub.window_cache();
        let mut tracks = Cursor::new(ledger.scope(scope).into_iter().flat_map(Scope::tracks));
        let facts = members.iter().map(|(name, entry)| {
            // An Application that is moving to this scope still has its track in another.
            let track = tracks.seek(name).map(|it| &**it).or_else(|| ledger.track(name).map(|(.., track)| track));
            ((*name).clone(), hub.facts(name, entry, track, windows.as_ref()))
        });
        let (applications, is_consistent, questions) = (facts.collect(), OnceCell::new(), RefCell::default());
        Self {
            hub,
            scope,
            applications,
            is_consistent,
            are_gates_recorded: false,
            questions,
            unanswered: RefCell::default(),
            checks_of_children: OnceCell::new(),
            image_gate: &|_, _| ImageGate::Open,
            images: &|_| BTreeSet::new(),
            image_records: &|_, _| BTreeSet::new(),
        }
    }

    /// Returns the fleet as it will be once the planner has committed its results, and rendered nothing else.
    pub(super) fn assume_committed(mut self) -> Self {
        let hub = self.hub;
        let windows = hub.window_cache();
        for (name, facts) in &mut self.applications {
            let (state, key) = (hub.state, ObjectKey::application(name));
            let stored = state.assignment(name).and_then(|record| record.target.as_ref()).map(|bundle| bundle.digest);
            if let Some(object) = state.object(&key)
                && let Render::Done(version) = hub.renders.render(name, object)
                && Some(version.bundle.digest) != stored
            {
                let inputs = RolloutInputs {
                    renders: hub.renders,
                    track: state.ledger().track(name).map(|(.., track)| track),
                    target: Some(&version),
                    is_planned: true,
                    is_applied: facts.report.is_applied,
                    windows: windows.as_ref(),
                };
                facts.guards = GuardedRelease { state, name, object, release: Release::Rollout(&inputs) }.guards();
                facts.is_assigned = true;
                facts.render = Render::Done(version);
            } else if facts.render == Render::Pending {
                facts.render = state.newest_version(name).map_or(Render::Failed, Render::Done);
            }
        }
        Self { is_consistent: OnceCell::from(true), ..self }
    }

    /// Returns the labels of the Cluster that an Application's target goes to, and its own.
    pub(super) fn labels(&self, name: &NamespacedName) -> (&'a Labels, &'a Labels) {
        let state = self.hub.state;
        let uid = self.destination(name, self.applications.get(name));
        let cluster = uid.and_then(|uid| state.cluster(uid)).map_or("", |cluster| cluster.name.as_str());
        (labels_of(state, &ObjectKey::new(Kind::Cluster, "", cluster)), labels_of(state, &ObjectKey::application(name)))
    }

    /// Returns whether the scope, or the project of one of its members, has an Application whose labels `takes` accepts.
    fn has_application(&self, member: &NamespacedName, takes: &dyn Fn(&Labels, &Labels) -> bool) -> bool {
        let state = self.hub.state;
        let project = state.object(&ObjectKey::application(member)).map(|record| record.project());
        let others = state.objects(Kind::Application, None).filter(|(_, record)| Some(record.project()) == project);
        self.applications
            .keys()
            .chain(others.map(|(key, _)| &key.name))
            .map(|name| self.labels(name))
            .any(|(cluster, own)| takes(cluster, own))
    }

    /// Returns the policy that the scope follows now.
    fn policy(&self) -> Option<Policy> {
        let (name, _) = self.applications.iter().find(|(_, facts)| facts.is_governed)?;
        self.hub.policies.policy_for(self.hub.state, name).ok()
    }

    /// Returns the UID of the cluster that an Application's target goes to.
    fn destination<'f>(&'f self, name: &NamespacedName, facts: Option<&'f Facts>) -> Option<&'f String> {
        match facts.map(|facts| &facts.render) {
            Some(Render::Done(version)) => Some(&version.placement.cluster),
            _ => self.hub.state.assignment(name).map(|record| &record.cluster),
        }
    }

    /// Returns a hash of everything that determines the steps of the scope's Applications. `shared` covers the policies
    /// and the labels of clusters.
    pub(super) fn selection_hash(&self, shared: u64, members: &[(&NamespacedName, &ApplicationEntry)]) -> u64 {
        let mut hasher = DefaultHasher::new();
        (shared, &self.scope.kind, &self.scope.name, &self.scope.repository).hash(&mut hasher);
        for ((name, facts), (_, entry)) in self.applications.iter().zip(members) {
            (entry.selection_hash, facts.is_governed, self.destination(name, Some(facts))).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Returns the Applications that the planner renders for this scope.
    fn planned(&self) -> Vec<NamespacedName> {
        let planned = self.applications.iter().filter(|(_, facts)| facts.is_governed);
        // The source of an Application that is waiting for its deletion is often gone.
        let planned = planned.filter(|(name, _)| !self.hub.memory.removals.applications.contains_key(*name));
        planned.map(|(name, _)| name.clone()).collect()
    }

    fn version(
        &self,
        application: &NamespacedName,
        bundle: fn(&AssignmentRecord) -> &Option<BundleRef>,
    ) -> Option<Version> {
        let uid = &self.applications.get(application)?.uid;
        let record = self.hub.state.assignment(application).filter(|record| record.uid == *uid)?;
        Some(Version::new(bundle(record).clone()?, placement(record)))
    }
}

impl<'a> Surroundings<'a> {
    fn window_cache(&self) -> Option<WindowCache<'a>> {
        self.has_windows.then(|| WindowCache::new(self.calendar))
    }

    fn facts(
        &self,
        name: &NamespacedName,
        entry: &ApplicationEntry,
        track: Option<&Track>,
        windows: Option<&WindowCache<'_>>,
    ) -> Facts {
        let (state, object) = (self.state, &*entry.object);
        let assignment = state.assignment(name).map(|record| &**record);
        let record = assignment.filter(|record| record.uid == object.uid);
        let render = self.render(name, object, record, track);
        let target = if let Render::Done(version) = &render { Some(&**version) } else { None };
        let mut link = record.map_or(Link::Disconnected, |record| self.link(&record.cluster));
        // An Application must be able to move away from a cluster that is gone for good.
        if target.is_some_and(|it| link != Link::Connected && self.link(&it.placement.cluster) == Link::Connected) {
            link = Link::Connected;
        }
        let is_moving = target.zip(record).is_some_and(|(target, record)| target.placement.cluster != record.cluster);
        let report = record.map_or(Report::NONE, |record| report(record, observation_of(state, name, record)));
        // A step must not spend its deadline on a scheduled cluster that cannot receive the change yet. Once the cluster
        // has applied the change, its reports remain evidence between connections.
        if link == Link::Disconnected
            && record.is_some_and(|record| state.between_connections(&record.cluster).is_some())
            && !(report.is_applied && track.zip(target).is_some_and(|(track, target)| track.runs(target)))
        {
            link = Link::Lost;
        }
        let outage = record.filter(|_| !is_moving).and_then(|record| Outage::of(state, record));
        link = match (outage, link) {
            (Some(Outage::Lasting), Link::Connected | Link::Disconnected) => Link::Lost,
            (Some(Outage::Brief), Link::Connected) => Link::Disconnected,
            _ => link,
        };
        let inputs = RolloutInputs {
            renders: self.renders,
            track,
            target,
            is_planned: false,
            is_applied: report.is_applied,
            windows,
        };
        let awaits_children = |record: &AssignmentRecord| {
            record.cluster == app_of_apps::CLUSTER
                && report.health != HealthStatus::Degraded
                && app_of_apps::awaits_children(state, name)
        };
        Facts {
            uid: object.uid.clone(),
            ordinal: record.map(|record| record.ordinal).unwrap_or_default(),
            link,
            report,
            guards: GuardedRelease { state, name, object, release: Release::Rollout(&inputs) }.guards(),
            is_governed: entry.owner.is_some(),
            is_assigned: record.is_some(),
            is_waiting: !inputs.is_idle()
                && record.is_some_and(|it| {
                    awaits_user_or_prune(object, it)
                        || awaits_children(it)
                        || confirmation_state(state, name, it) == Some(ConfirmationState::Awaited)
                }),
            is_lost_after_apply: outage == Some(Outage::Lasting) && record.is_some_and(has_applied),
            site: record.and_then(|record| site_facts(state, name, record)),
            render,
        }
    }

    fn render(
        &self,
        name: &NamespacedName,
        object: &ObjectRecord,
        record: Option<&AssignmentRecord>,
        track: Option<&Track>,
    ) -> Render {
        let state = self.state;
        let render = match self.renders.render(name, object) {
            Render::Done(version) if self.is_oversized(name, &version, track) => Render::Failed,
            render @ Render::Done(_) => with_migrated_inputs(render, track),
            other => other,
        };
        // After a pause has ended, the assignment is outdated until the planner has stored a result again.
        let is_unstored = self.renders.is_unstored(name);
        if object.deleting {
            // The planner skips the Application, as it does a paused one.
            Render::Failed
        } else if let Some(record) =
            record.filter(|it| state.is_target_deferred(name, it) || state.expects_deferred_target(name, it))
        {
            let target = record.target.as_ref().map(|bundle| bundle.digest);
            let is_changed = is_unstored && !matches!(&render, Render::Done(it) if Some(it.bundle.digest) == target);
            // Manifests that only an upgrade has changed are not a change.
            let released = || Some(Version::new(record.released.clone()?, placement(record)));
            let known = track.and_then(|track| track.target.clone()).or_else(|| released().map(Arc::new));
            let known = known.map(|known| restricted_by_spec(state, name, known));
            known.filter(|_| !is_changed).map_or(Render::Failed, Render::Done)
        } else if !is_unstored
            && record.zip(track).is_some_and(|(record, track)| may_undo_manual_rollback(&render, record, track))
        {
            Render::Pending
        } else {
            render
        }
    }

    /// Returns whether a render has new sync rules that do not fit into the Application's record.
    fn is_oversized(&self, name: &NamespacedName, version: &Version, track: Option<&Track>) -> bool {
        let is_recorded = track.and_then(|track| track.target.as_ref()?.rules()) == version.rules();
        let rules = version.rules().filter(|_| !is_recorded);
        rules.is_some_and(|rules| rule_limits::exceeded_by(self.state, name, rules).is_some())
    }

    fn link(&self, cluster: &str) -> Link {
        match (self.state.silent(cluster), self.state.has_no_session(cluster)) {
            (Some(_), _) => Link::Lost,
            // Exports reach the site, and its reports arrive, without a session. A hold in its last report may have
            // ended since, so only the report deadline ends the wait.
            (None, true) if self.state.air_gap(cluster).is_some() => Link::Connected,
            _ if self.state.local_hold(cluster).is_some() => Link::Lost,
            (None, true) => Link::Disconnected,
            (None, false) => Link::Connected,
        }
    }
}

/// Returns the sync rules of a policy that `choose` derives from an assignment, if a version can record them.
fn recordable_rules(
    state: &State,
    name: &NamespacedName,
    choose: impl FnOnce(&AssignmentRecord) -> AssignmentPolicy,
) -> Option<SyncRules> {
    let object = state.object(&ObjectKey::application(name))?;
    let record = state.assignment(name).filter(|record| record.uid == object.uid)?;
    let rules = SyncRules::of(&choose(record), object.depends_on());
    rule_limits::exceeded_by(state, name, &rules).is_none().then_some(rules)
}

fn requested_rules(state: &State, name: &NamespacedName) -> Option<SyncRules> {
    recordable_rules(state, name, |record| state.requested_policy(name, record))
}

/// Returns a version that stands in for a render, with rules that permit no more than the current spec.
fn restricted_by_spec(state: &State, name: &NamespacedName, version: Arc<Version>) -> Arc<Version> {
    match requested_rules(state, name) {
        Some(rules) => version.restricted_by(&version.with_rules(rules)),
        None => version,
    }
}

fn labels_of<'a>(state: &'a State, key: &ObjectKey) -> &'a Labels {
    static NONE: Labels = Labels::new();
    state.object(key).map_or(&NONE, |record| &*record.labels)
}

/// Adds the stand-in inputs of a migrated rollout to a render of the same version, until that rollout has succeeded. The
/// render replaces the stored inputs, and they identify the Applications that a failure must roll back.
fn with_migrated_inputs(render: Render, track: Option<&Track>) -> Render {
    let running = track.and_then(Track::running).filter(|entry| !entry.is_settled);
    let (Render::Done(version), Some(running)) = (&render, running) else { return render };
    let migrated = || running.version.inputs.iter().take_while(|input| *input < MIGRATED_INPUTS_END);
    if migrated().next().is_none() || !running.version.is_same(version) {
        return render;
    }
    Render::Done(Arc::new(Version { inputs: version.inputs.iter().chain(migrated()).collect(), ..(**version).clone() }))
}

/// Returns whether a render would replace a user's release although it is not the stored target. A new target ends the
/// quarantine of a manual rollback before the planner publishes its render, and until then the newest render is the
/// version that the user rolled back.
fn may_undo_manual_rollback(render: &Render, record: &AssignmentRecord, track: &Track) -> bool {
    let Render::Done(version) = render else { return false };
    let is_rendered = |bundle: &BundleRef| bundle.digest == version.bundle.digest;
    let is_manual = track.ordinal != record.ordinal || track.running().is_some_and(|entry| entry.is_manual);
    is_manual && !record.target.iter().chain(&record.released).any(is_rendered)
}

/// Returns the facts that the agent has reported about an Application's current release.
pub(super) fn observation<'a>(state: &'a State, application: &NamespacedName) -> Option<&'a Observation> {
    observation_of(state, application, state.assignment(application)?)
}

fn observation_of<'a>(state: &'a State, name: &NamespacedName, record: &AssignmentRecord) -> Option<&'a Observation> {
    state.observation(name).filter(|it| it.ordinal == record.ordinal)
}

/// Returns whether a sync cannot continue before a user's confirmation, or before a prune that the hub delays.
fn awaits_user_or_prune(object: &ObjectRecord, record: &AssignmentRecord) -> bool {
    let (flags, operation) = (object.status_flags(), record.receipt.as_ref().and_then(|it| it.operation.as_ref()));
    let awaits_prune = operation.is_some_and(|it| !it.phase.is_final() && it.reason() == OperationReason::BlockedPrune);
    awaits_consent(record) || (awaits_prune && (flags.has_pending_prune || flags.has_delayed_prune))
}

fn has_applied(record: &AssignmentRecord) -> bool {
    let applied = record.receipt.as_ref().and_then(|receipt| receipt.applied);
    record.released.as_ref().is_some_and(|bundle| Some(bundle.digest) == applied)
}

fn report(record: &AssignmentRecord, observation: Option<&Observation>) -> Report {
    let Some(receipt) = record.receipt.as_ref().filter(|it| it.ordinal == record.ordinal) else { return Report::NONE };
    let released = record.released.as_ref().map(|bundle| bundle.digest);
    let release = observation.and_then(|observation| observation.release.as_ref());
    // The report describes the previous attempt until a requested sync has finished.
    let is_pending = record.operation.is_some();
    let is_superseded = receipt.operation.as_ref().is_some_and(|it| it.code == Some(OperationReason::Superseded));
    // The sync status describes the target. An unreadable target says nothing about another released bundle.
    let is_compared = receipt.sync != SyncStatus::Unknown
        || (record.target.as_ref().map(|bundle| bundle.digest) != released && receipt.health != HealthStatus::Unknown);
    let worst = release.map_or(receipt.worst_health, |release| release.worst_health);
    Report {
        // OutOfSync is acceptable: there may be a newer target, or resources that were removed from Git but not pruned.
        is_applied: has_applied(record) && is_compared,
        has_synced: is_pending
            || receipt.operation.as_ref().is_some_and(|operation| Some(operation.bundle) == released),
        has_sync_failed: !is_pending && !is_superseded && has_sync_failed(receipt, released),
        health: release.map_or(receipt.health, |release| release.health),
        new_health: release.map_or(receipt.health, |release| release.new_health),
        interrupted_at: observation
            .filter(|_| worst > HealthStatus::Progressing)
            .map_or(Millis(0), |it| it.interrupted_at),
    }
}

/// Returns the state of each check for an Application.
pub(super) fn check_progress<'a>(
    state: &'a State,
    application: &NamespacedName,
    checks: &'a [CheckRules],
) -> impl Iterator<Item = (&'a CheckRules, CheckProgress<'a>)> + use<'a> {
    let observation = observation(state, application);
    // An app-of-apps Application has no agent to run checks. Its child Applications have their own.
    let has_agent = state.assignment(application).is_some_and(|record| record.cluster != app_of_apps::CLUSTER);
    let site = state.site_evidence(application);
    let progress = checks.iter().filter(|_| has_agent).map(|check| {
        let name = &check.question.name;
        let (results, now) = match site {
            Some(site) => (site.checks.get(name).map(|check| &check.results), site.observed_for),
            None => (observation.and_then(|observation| observation.results.get(name)), state.meta().now),
        };
        let results = super::jobs::of_current_run(state, application, results.map(Vec::as_slice).unwrap_or_default());
        let progress = check.progress(results, now);
        let has_failed =
            progress.state != CheckState::Failed && super::jobs::has_recorded_failure(state, application, check);
        (check, if has_failed { CheckProgress { state: CheckState::Failed, latest: None } } else { progress })
    });
    // Collecting ends the borrow of `application`.
    let progress: Vec<_> = progress.collect();
    progress.into_iter()
}

impl Fleet for HubFleet<'_> {
    fn now(&self) -> Millis {
        self.hub.state.meta().now
    }

    fn wall(&self) -> Millis {
        self.hub.state.meta().wall
    }

    fn led_since(&self) -> Millis {
        self.hub.memory.led_since
    }

    fn applications(&self) -> &BTreeMap<NamespacedName, Facts> {
        &self.applications
    }

    fn released(&self, application: &NamespacedName) -> Option<Version> {
        self.version(application, |record| &record.released)
    }

    fn assigned_rules(&self, application: &NamespacedName) -> Option<SyncRules> {
        recordable_rules(self.hub.state, application, |record| (*record.policy).clone())
    }

    fn requested_rules(&self, application: &NamespacedName) -> Option<SyncRules> {
        requested_rules(self.hub.state, application)
    }

    fn last_good(&self, application: &NamespacedName) -> Option<Version> {
        self.version(application, |record| &record.last_good)
    }

    fn is_consistent(&self) -> bool {
        *self
            .is_consistent
            .get_or_init(|| self.hub.renders.is_consistent(self.hub.state, &self.scope.into(), &self.planned()))
    }

    fn plan(&self, applications: &[NamespacedName]) -> Option<Plan> {
        let Surroundings { state, policies, .. } = self.hub;
        let governed = self.applications.iter().find(|(_, facts)| facts.is_governed).map(|(name, _)| name);
        let first = applications.first().or(governed)?;
        // An Application whose project or ApplicationSet was deleted has no policy, and must not get one without gates.
        policies.of_application(state, first)?;
        let policy = policies.policy_for(state, first).ok()?;
        let added = policies.added(state, applications).ok()?;
        let members: Vec<_> = applications.iter().map(|name| self.labels(name)).collect();
        let exists = |selector: &LabelSelector| {
            let mut clusters = state.objects(Kind::Cluster, None);
            clusters.any(|(_, record)| selector.matches(|key| record.labels.get(key).map(String::as_str)))
        };
        let own = |name: &NamespacedName| labels_of(state, &ObjectKey::application(name));
        let mut plan = policy.sized(self.applications.keys().map(own)).plan(&members, &exists);
        for (policy, named) in &added {
            policy.add_gates(&mut plan, &members, named);
        }
        let unfilled =
            added.iter().find_map(|(policy, _)| policy.unfilled_step(|takes| self.has_application(first, takes)));
        if let Some(name) = unfilled {
            plan.block(Misconfiguration::AddedStep { name: name.to_owned() });
        }
        Some(plan)
    }

    fn recipe(&self) -> Option<Recipe> {
        let owner = Owner::from(self.scope);
        (owner.key.kind == Kind::ApplicationSet)
            .then(|| self.hub.renders.recipe(self.hub.state, &owner, &self.planned()))?
    }

    fn removals(&self) -> BTreeMap<NamespacedName, String> {
        let Surroundings { state, renders, memory, .. } = self.hub;
        let wanted = &memory.removals.applications;
        let own = wanted.iter().filter(|(name, _)| self.applications.contains_key(*name));
        let tracks = state.ledger().scope(self.scope).into_iter().flat_map(Scope::tracks);
        let recorded = tracks.filter_map(|(name, track)| Some((name, &track.extension.removal.as_ref()?.revision)));
        let kept = recorded.filter(|(name, _)| !wanted.contains_key(*name) && is_undecided(state, renders, name));
        own.chain(kept).map(|(name, revision)| (name.clone(), revision.clone())).collect()
    }

    fn is_dropped_without_gates(&self, application: &NamespacedName) -> bool {
        self.hub.memory.removals.ungated.contains(application)
    }

    fn knows_claims(&self) -> bool {
        !self.hub.memory.removals.lacks_claims
    }

    fn are_gates_recorded(&self) -> bool {
        self.are_gates_recorded
    }

    fn is_deleted(&self, application: &NamespacedName) -> bool {
        self.hub.state.object(&ObjectKey::application(application)).is_none_or(|record| record.deleting)
    }

    fn is_gone(&self, application: &NamespacedName) -> bool {
        self.hub.state.object(&ObjectKey::application(application)).is_none()
    }

    fn presence(&self, application: &NamespacedName) -> Presence {
        super::losses::presence(self.hub.state, application)
    }

    fn max_lost(&self, step: &Step) -> Share {
        self.policy().and_then(|policy| policy.max_lost(step)).unwrap_or(MAX_LOST)
    }

    fn awaits_swap(&self, application: &NamespacedName) -> bool {
        super::swaps::unapproved(self.hub.state, application).is_some()
    }

    fn is_optional(&self, step: &Step) -> bool {
        self.policy().is_some_and(|policy| policy.is_optional(step))
    }

    fn has_run(&self, application: &NamespacedName, check: &CheckRules) -> bool {
        let state = self.hub.state;
        if state.assignment(application).is_some_and(|record| record.cluster == app_of_apps::CLUSTER) {
            let checks = self.checks_of_children.get_or_init(|| super::jobs::checks_of_children(state));
            return checks.get(application).is_some_and(|names| names.contains(&check.question.name));
        }
        check_progress(state, application, std::slice::from_ref(check)).any(|(_, progress)| match progress.latest {
            Some((_, CheckResult::Job(job))) => job.outcome == JobOutcome::Succeeded,
            Some((_, result)) => *result != CheckResult::NoData,
            None => false,
        })
    }

    fn has_site_verified(&self, application: &NamespacedName, bundle: Digest, rules: &Rules) -> bool {
        super::sites::has_verified(self.hub.state, application, bundle, rules)
    }

    fn has_answered_since(&self, application: &NamespacedName, since: Millis) -> bool {
        let Some(record) = self.hub.state.assignment(application) else { return true };
        let has_answered = self.hub.memory.answered_at.get(&record.cluster).is_some_and(|at| *at >= since);
        if !has_answered {
            self.unanswered.borrow_mut().insert(record.cluster.clone());
        }
        has_answered
    }

    fn applied(&self, application: &NamespacedName) -> Option<Digest> {
        self.hub.state.assignment(application)?.receipt.as_ref()?.applied
    }

    fn can_withdraw(&self, application: &NamespacedName) -> bool {
        super::withdrawal::can_withdraw(self.hub.state, application)
    }

    fn is_undone(&self, application: &NamespacedName) -> bool {
        super::losses::is_undone(self.hub.state, application)
    }

    fn rollout_name(&self, id: RolloutId) -> NamespacedName {
        let suffix: String = Digest::of(format!("{} {}", (self.hub.new_uid)(), id.0).as_bytes()).to_string();
        let suffix: String = suffix.chars().rev().take(10).collect();
        // Leave room for the suffix within the limit of 253 characters for a name.
        let stem: String = self.scope.name.name.chars().take(240).collect();
        NamespacedName::new(self.scope.name.namespace.clone(), format!("{stem}-{suffix}"))
    }

    fn images(&self, version: &Version) -> BTreeSet<ImageVersion> {
        (self.images)(version)
    }

    fn image_records(&self, scope: &Scope, expired: &[RolloutId]) -> BTreeSet<RolloutId> {
        (self.image_records)(scope, expired)
    }

    fn image_gate(&self, rollout: RolloutId, step: usize) -> ImageGate {
        (self.image_gate)(rollout, step)
    }

    fn is_open(&self, window: &StepWindow) -> bool {
        Opening::of(window, self.hub.calendar, self.wall()).is_open(self.wall())
    }

    fn checks(&self, application: &NamespacedName, checks: &[CheckRules]) -> CheckState {
        let states = check_progress(self.hub.state, application, checks).map(|(_, progress)| progress.state);
        states.min().unwrap_or(CheckState::Within)
    }

    fn job_results(&self, application: &NamespacedName, checks: &[CheckRules]) -> BTreeMap<String, JobResult> {
        super::jobs::job_results(self.hub.state, application, checks)
    }

    fn detail(&self, application: &NamespacedName, checks: &[CheckRules]) -> String {
        let check = messages::failing_check(self.hub.state, application, checks);
        check.unwrap_or_else(|| messages::reported(self.hub.state, application))
    }

    fn symptom(&self, application: &NamespacedName) -> Option<String> {
        let state = self.hub.state;
        let release = observation(state, application).and_then(|observation| observation.release.as_ref());
        let receipt = state.assignment(application)?.receipt.as_ref()?;
        let message = release.map_or(&receipt.message, |release| &release.message);
        // Counts and Pod names differ between clusters.
        let words = message.split_whitespace().filter(|word| !word.bytes().any(|byte| byte.is_ascii_digit()));
        Some(words.collect::<Vec<_>>().join(" ")).filter(|symptom| !symptom.is_empty())
    }

    fn has_changed_unhealthy_resource(&self, application: &NamespacedName, good: Digest) -> Option<bool> {
        let question = self.hub.state.assignment(application).and_then(|record| {
            let (released, detail) = (record.released.as_ref()?.digest, record.receipt.as_ref()?.detail?);
            Some(HealthQuestion { good, released, detail, health: self.applications.get(application)?.report.health })
        });
        let Some(question) = question else { return Some(true) };
        let answer = self.hub.memory.answers.get(&question).copied();
        self.questions.borrow_mut().extend(answer.is_none().then_some(question));
        answer
    }

    fn repetition(&self, comparison: &Comparison) -> Option<Repetition> {
        if comparison.good == Some(NOT_COMPARED) {
            return Some(Repetition::Nothing);
        }
        self.hub.memory.repetitions.get(comparison).map(windlass_rollout::KeptFields::repetition)
    }

    fn joined(&self, rollout: RolloutId, application: &NamespacedName) -> Option<JoinRender> {
        let uid = self.applications.get(application)?.uid.clone();
        self.hub.memory.joins.get(&(uid, rollout)).cloned()
    }

    fn dependencies(&self, application: &NamespacedName) -> &[NamespacedName] {
        Dependant::of(self.hub.state, application).map(|dependant| dependant.requires()).unwrap_or_default()
    }

    fn awaits_release_of(&self, application: &NamespacedName, dependency: &NamespacedName) -> bool {
        Dependant::of(self.hub.state, application).is_some_and(|dependant| dependant.awaits_release_of(dependency))
    }

    fn awaits_recovery_of(&self, application: &NamespacedName, dependency: &NamespacedName) -> bool {
        Dependant::of(self.hub.state, application).is_some_and(|dependant| dependant.awaits_recovery_of(dependency))
    }

    fn is_ordered(&self, application: &NamespacedName) -> bool {
        self.hub.orders.contains(self.hub.state, application)
    }

    fn planned_revisions(&self, application: &NamespacedName) -> Arc<[PinnedRevision]> {
        self.hub.renders.revisions(application)
    }

    fn is_aligned(&self, application: &NamespacedName) -> bool {
        self.hub.orders.is_aligned(self.hub, application)
    }

    fn order(&self, application: &NamespacedName) -> Option<&Order> {
        self.hub.orders.get(self.hub, application)
    }

    fn previous_track(&self, application: &NamespacedName) -> Option<(&Scope, &Track)> {
        let (id, scope, track) = self.hub.state.ledger().track(application)?;
        (id != self.scope && track.uid == self.applications.get(application)?.uid).then_some((scope, track))
    }

    fn awaits_values(&self, application: &NamespacedName) -> bool {
        let state = self.hub.state;
        match state.assignment(application) {
            Some(_) => crate::planner::has_new_or_missing_values(state, application),
            None => state.object(&ObjectKey::application(application)).is_some_and(|it| it.uses_cluster_values()),
        }
    }

    fn has_new_or_missing_values(&self, application: &NamespacedName) -> bool {
        crate::planner::has_new_or_missing_values(self.hub.state, application)
    }

    fn failed_revision(&self, application: &NamespacedName) -> Option<&str> {
        let tried = self.hub.state.tried(application)?;
        (tried.outcome == TriedOutcome::Failed && !tried.revision.is_empty()).then_some(tried.revision.as_str())
    }

    fn dependency_state(&self, application: &NamespacedName) -> DependencyState {
        let Surroundings { state, deadlocked, .. } = self.hub;
        let find = || dependencies::deadlocked(state).into_keys().cloned().collect();
        match Dependant::of(state, application).map_or(DependencyState::Met, |dependant| dependant.rollout_state()) {
            DependencyState::Awaited if deadlocked.get_or_init(find).contains(application) => {
                DependencyState::Blocked { is_unstarted: true }
            }
            DependencyState::Blocked { .. } if is_overridden(state, application) => DependencyState::Overridden,
            other => other,
        }
    }
}
