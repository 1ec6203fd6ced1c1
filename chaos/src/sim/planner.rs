//! The leader's planning loop. It reads the local replica and proposes changes with preconditions on what it read. A
//! deposed leader can run it concurrently with the new one.

mod memory;

use std::{collections::BTreeSet, sync::Arc};

use windlass_decide::{
    access::sets::without_private_clusters,
    planner::{
        self, Applications, PendingRequest, PlanLimits, Plans, PreparedApplication, RenderedSources, Renders,
        SetOutcome, SetRender, SourceResolution, inputs,
        references::RefSnapshot,
        regeneration::SharedInputs,
        requests,
        tracker::{PlanOutcome, Planning, RenderAttempt},
    },
    projects::PrivateClusters,
    rollouts,
};
use windlass_formats::time::Millis;
use windlass_generate::{
    GenerateError, GenerateLimits, GeneratedApplication, SourceFile, SourceUnavailable, Sources, generate_again,
};
use windlass_hub_core::{
    Command, ObjectKey, ObjectRecord, Precondition, State, command::BundleNotes, command::Write,
    dependencies::resolver::DependencyResolver, operations,
};
use windlass_model::{
    ids::{NamespacedName, uuid_v4},
    resource::{ApplicationSetSpec, GitItem, Kind, RolloutCause, SyncWindow, parse},
    windows::{Calendar, Moment},
};
use windlass_rollout::Input;

pub(crate) use self::memory::PlannerMemory;
use self::memory::{CREDENTIALS, Simulated};
use super::{World, event::Event, hub::Waiter};
use crate::Plant;

/// The average interval between planner passes.
const PERIOD: Millis = Millis(900);
const SUBJECT: &str = "hub:planner";

/// A stub calendar, because simulated rollout policies have no time windows.
pub(super) struct NoCalendar;

impl Calendar for NoCalendar {
    fn next(&self, _: &SyncWindow, _: Millis) -> Result<Option<Millis>, String> {
        Ok(None)
    }

    fn last(&self, _: &SyncWindow, _: Millis) -> Result<Option<Millis>, String> {
        Ok(None)
    }
}

/// A stub for Git access, because the simulation uses no Git generators.
pub(super) struct NoSources;

/// Returns the path of the first source. Simulated Applications have only one.
fn path(render: &planner::RenderableApplication) -> &str {
    render.sources.first().map_or("", |source| &source.path)
}

impl Sources for NoSources {
    fn files(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
        Ok(Vec::new())
    }

    fn directories(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
        Ok(Vec::new())
    }
}

impl World {
    /// Runs one planner pass on a hub that considers itself the leader.
    pub(crate) fn plan(&mut self, hub: u64) {
        let Some(node) = self.hubs.get_mut(&hub).filter(|node| node.up && node.leading) else { return };
        let pause = Millis(self.time.random.between(PERIOD.0 / 2, PERIOD.0 * 3 / 2));
        self.time.after(pause, Event::Plan(hub));
        let busy = node.waiters.values().any(|waiter| matches!(waiter, Waiter::Planner));
        if busy && self.time.random.chance_per_mille(900) {
            return;
        }
        // Simulate a failed Git fetch.
        if !self.time.fault(200) {
            node.commit = self.git.head();
        }
        let (state, commit) = (node.state.clone(), node.commit);
        if !state.is_upgraded() {
            return;
        }
        let mut memory = std::mem::take(&mut node.planner);
        memory.begin(&state);
        let mut plans = self.plan_sets(hub, &state, &mut memory);
        let garbage = planner::owners::collect(&state)
            .into_iter()
            .map(|step| (Command::Write { writes: step.writes }, step.preconditions));
        plans.extend(garbage);
        plans.extend(plan_operations(&state, &memory.tracker.renders, self.wall_of(hub)));
        let next = planner::proceed(&state);
        let targets = self.plan_targets(&state, commit, &mut memory);
        plans.extend(DependencyResolver::new(&state).all_commands().into_iter().map(|command| (command, Vec::new())));
        plans.extend(self.advance_revisions(&state, &memory).map(|command| (command, Vec::new())));
        if let Some(node) = self.hubs.get_mut(&hub) {
            node.planner = memory;
        }
        plans.extend(next.map(|command| (command, Vec::new())));
        plans.extend(targets);
        let subject = if self.plant == Some(Plant::BorrowsNames) { "user:admin" } else { SUBJECT };
        for (command, preconditions) in plans {
            self.propose(hub, (subject, command), preconditions, Waiter::Planner);
        }
        self.control_soon(hub);
    }

    fn plan_sets(&mut self, hub: u64, state: &State, memory: &mut PlannerMemory) -> Vec<(Command, Vec<Precondition>)> {
        let mut plans = Vec::new();
        let (clusters, version) = memory.clusters.views();
        let shared = SharedInputs::new(state, (&clusters, version), CREDENTIALS);
        let wall = self.wall_of(hub);
        for (key, set) in
            state.objects(Kind::ApplicationSet, None).filter(|(key, set)| !set.deleting && state.hold(key).is_none())
        {
            let (generated, taken) = memory.sets.entry(set.uid.clone()).or_default();
            let owned = memory.index.owned(&set.uid);
            let digest = shared.of_set(set, taken, false).digest(state, owned, "", &BTreeSet::new(), &[]);
            if *generated == Some(digest) {
                continue;
            }
            let value = set.value();
            let Ok(spec) = parse::<ApplicationSetSpec>("spec", &value.get("spec").cloned().unwrap_or_default()) else {
                continue;
            };
            let (limits, settled) = (GenerateLimits::default(), std::collections::BTreeMap::new());
            let visible =
                without_private_clusters(state, &value, &clusters).map_or_else(|| Arc::clone(&clusters), Arc::new);
            let mut run = generate_again(&key.name, &spec.value, &visible, &NoSources, &limits, &settled);
            PrivateClusters::of(state).leave_out(&mut run);
            let random = &mut self.time.random;
            let new_uid = || uuid_v4(random.bytes16());
            let plan = planner::sets::plan(
                state,
                (key, set),
                &planner::sets::Moves::default(),
                &spec.value,
                &run,
                wall,
                new_uid,
            );
            // Proposals return no result here, so a run counts as committed once it has nothing left to write.
            let is_committed = plan.first.is_empty() && plan.writes.is_empty();
            let outcome = match (plan.is_applied, is_committed) {
                (false, _) => SetOutcome::NotApplied,
                (true, true) => SetOutcome::Applied,
                (true, false) => SetOutcome::Incomplete,
            };
            (*generated, *taken) = ((is_committed && plan.report.is_empty()).then_some(digest), plan.taken);
            memory.tracker.renders.record_set(
                state,
                SetRender::of(key, set, &run, Vec::new()).dropping(plan.dropped),
                outcome,
            );
            // Apply the writes only if the ApplicationSet that they were generated from is unchanged.
            let of_set = unchanged(key, set);
            if self.plant == Some(Plant::BorrowsNames) {
                plans.extend(lost(state, key, set, &run.result).map(|command| (command, vec![of_set.clone()])));
            } else {
                plans.extend(plan.first.into_iter().map(|command| (command, vec![of_set.clone()])));
            }
            for write in plan.writes {
                let mut preconditions = vec![of_set.clone()];
                preconditions.extend(seen(state, &write));
                plans.push((Command::Write { writes: vec![write] }, preconditions));
            }
            if !plan.report.is_empty() {
                plans.push((Command::Write { writes: plan.report }, vec![of_set]));
            }
        }
        plans
    }

    /// Renders one Application at a commit.
    fn plan_application(
        &mut self,
        record: &Arc<ObjectRecord>,
        prepared: PreparedApplication,
        commit: usize,
        memory: &mut PlannerMemory,
    ) -> PlanOutcome<Simulated> {
        let render = match prepared {
            PreparedApplication::Render(render) => render,
            PreparedApplication::Blocked(change) => {
                return PlanOutcome::unrendered(Arc::clone(record), *change, SourceResolution::Nothing, Vec::new());
            }
        };
        let (directory, revision) = (path(&render).to_owned(), format!("{commit:040x}"));
        let keys = render.sources.iter().map(|source| (source.repo_url.clone(), source.target_revision.clone()));
        let sources = keys.map(|key| memory.tracker.source(key, RefSnapshot::at(revision.clone()))).collect();
        let files;
        let attempt = match self.render(commit, &directory) {
            Err(error) => RenderAttempt::Failed { problems: vec![error], is_transient: false },
            Ok((observed, read)) => {
                files = read;
                memory.directories.insert(directory.clone());
                RenderAttempt::Rendered { observed, read: Some(vec![&directory]), files: &files }
            }
        };
        PlanOutcome::of_attempt(Arc::clone(record), *render, (sources, revision), Vec::new(), attempt)
    }

    /// Renders a directory and stores its blobs. Returns the result with the files that were read.
    pub(super) fn render(&mut self, commit: usize, directory: &str) -> Result<(RenderedSources, Vec<Input>), String> {
        let rendered = if self.plant == Some(Plant::SkipsBrokenFiles) {
            self.git.render_leniently(commit, directory)?
        } else {
            self.git.render(commit, directory)?
        };
        let manifests = rendered.blobs.iter().filter(|(digest, _)| *digest != rendered.bundle.digest);
        let files = manifests.map(|(digest, _)| inputs::file("", directory, Some(&digest.to_string()))).collect();
        self.blobs.extend(rendered.blobs);
        self.crashing.extend(rendered.crashes.then_some(rendered.bundle.digest));
        let observed = RenderedSources {
            bundle: rendered.bundle,
            source_type: "Directory".to_owned(),
            images: Vec::new(),
            kinds: rendered.kinds,
            shares: windlass_hub_core::app_of_apps::ApplyTargets::default(),
            warnings: Vec::new(),
            marks: None,
        };
        Ok((observed, files))
    }

    fn plan_targets(
        &mut self,
        state: &State,
        commit: usize,
        memory: &mut PlannerMemory,
    ) -> Vec<(Command, Vec<Precondition>)> {
        let (applications, context) = memory.clusters.applications(state, CREDENTIALS, Applications::new);
        let mut changes = Vec::new();
        for name in memory.applications_to_plan(state, context, &self.git, commit) {
            let Some(record) = state.object(&ObjectKey::application(&name)).filter(|record| !record.deleting) else {
                continue;
            };
            if memory.tracker.planning(state, &applications, &name, record) == Planning::Stored {
                let outcome = self.plan_application(record, applications.prepare(&name, record), commit, memory);
                changes.extend(memory.propose(state, outcome).map(|planned| (record, planned)));
            }
        }
        memory.tracker.follow();
        // Small limits split most ApplicationSet changes into several parts.
        let limits = PlanLimits { changes: 2, plan: 5, ..PlanLimits::default() };
        let mut plans = Plans::new(state, RolloutCause::Commit, limits);
        let random = &mut self.time.random;
        let mut name = |owner: &ObjectKey| {
            let name = format!("{}-{:08x}", owner.name.name, random.below_u64(u64::from(u32::MAX)));
            (NamespacedName::new(owner.name.namespace.as_str(), name), uuid_v4(random.bytes16()))
        };
        let mut commands: Vec<Command> =
            changes.into_iter().filter_map(|(record, planned)| plans.add(record, planned, &mut name)).collect();
        commands.extend(plans.finish());
        commands.into_iter().map(|command| (command, Vec::new())).collect()
    }
}

/// Returns direct deletions of the Applications that an ApplicationSet no longer generates, for
/// [`Plant::BorrowsNames`].
fn lost<'a>(
    state: &'a State,
    key: &'a ObjectKey,
    set: &'a ObjectRecord,
    result: &'a Result<Vec<GeneratedApplication>, GenerateError>,
) -> impl Iterator<Item = Command> + 'a {
    let owned = state.objects(Kind::Application, Some(&key.name.namespace));
    let lost = owned.filter(move |(app, record)| {
        let made = result.as_ref().map_or(true, |made| made.iter().any(|one| one.name == app.name.name));
        !made && !record.deleting && record.owners.contains(&set.uid)
    });
    lost.map(|(app, _)| Command::Write { writes: vec![Write::Delete { key: app.clone() }] })
}

fn plan_operations(state: &State, renders: &Renders, now: Millis) -> Vec<(Command, Vec<Precondition>)> {
    // A manual sync waits until the ledger has the Application's newest render.
    let is_due = |asked: &PendingRequest| match asked {
        PendingRequest::Operation { application, record, .. } => {
            rollouts::is_tracked_at(state, application, &renders.render(application, record))
        }
        PendingRequest::Terminate { .. } | PendingRequest::Refresh { .. } => true,
    };
    let plans = planner::pending_requests(state).into_iter().filter(is_due).map(|asked| match asked {
        PendingRequest::Operation { application, record, operation } => {
            let preconditions = vec![unchanged(&ObjectKey::application(&application), &record)];
            let uid = record.uid.clone();
            let moment = Moment { calendar: &NoCalendar, now };
            let started = requests::admit(state, (&application, &record), operation, moment).and_then(|asked| {
                requests::start(
                    state,
                    (&application, &record),
                    (operations::operation(&asked, None), BundleNotes::default()),
                    moment,
                )
            });
            let command = started.unwrap_or_else(|message| Command::RefuseOperation { application, uid, message });
            (command, preconditions)
        }
        PendingRequest::Terminate { application, record } => {
            let preconditions = vec![unchanged(&ObjectKey::application(&application), &record)];
            let (uid, operation) = (record.uid.clone(), planner::termination());
            (Command::Operate { application, uid, operation, notes: BundleNotes::default() }, preconditions)
        }
        PendingRequest::Refresh { application, record, hard } => {
            let preconditions = vec![unchanged(&ObjectKey::application(&application), &record)];
            (Command::Refreshed { application, uid: record.uid.clone(), hard }, preconditions)
        }
    });
    plans.collect()
}

/// Returns a precondition that the object still has the UID and revision in `record`.
fn unchanged(key: &ObjectKey, record: &ObjectRecord) -> Precondition {
    Precondition::Object { key: key.clone(), uid: record.uid.clone(), revision: Some(record.revision) }
}

/// Returns the precondition that the written object is unchanged, or none if it does not exist yet.
fn seen(state: &State, write: &Write) -> Vec<Precondition> {
    let (Write::Create { key, .. } | Write::Replace { key, .. } | Write::Delete { key }) = write;
    state.object(key).map(|record| unchanged(key, record)).into_iter().collect()
}
