//! Everything that a user could have seen in an episode, in one order, and the queries that promises use.
//!
//! The simulated clusters run in this process, so the order is causal: a command is recorded before it starts, and a
//! write before the agent gets the response. A *moment* is an index into the history.

mod display;
mod plant;

use std::{
    collections::BTreeMap,
    process::Output,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

pub(crate) use self::plant::{Desired, Drive, PlantEvent, Release, SiteReport, SiteState, SiteView};
use crate::{
    blueprint::{Blueprint, Field, Layout, STAGING, Slot, tenant_of},
    views::{ApplicationView, RolloutView},
};

/// The name of the last action of every episode.
pub(crate) const REPAIR: &str = "repair";

/// One observation.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// An action of this kind starts.
    Action(&'static str),
    /// A version is about to be pushed or applied.
    Published(Box<Version>),
    /// A command of the CLI is about to start.
    Began {
        request: Request,
        line: String,
    },
    /// The command has exited. The code is `None` if it was killed.
    Ended {
        code: Option<i32>,
        output: String,
        errors: String,
    },
    /// A condition has certainly started (`true`), or is about to end.
    Switched(Condition, bool),
    /// A value has changed in a cluster. `None` is a deleted object.
    Wrote {
        slot: Slot,
        value: Option<String>,
        is_sync: bool,
    },
    /// A Deployment has become ready with an image.
    Ready {
        slot: Slot,
        image: String,
    },
    /// A hook has run an image in the namespace of the slot.
    HookRan {
        slot: Slot,
        image: String,
    },
    /// The platform's Secret has been written in the named cluster.
    SecretArrived(String),
    /// The API shows a new status for an Application, or no longer lists it.
    Application(String, Option<ApplicationView>),
    Rollout(String, Option<RolloutView>),
    /// The clusters run the newest version, and no rollout is unfinished.
    Converged,
    /// A hub or an agent is about to be killed and started again.
    Restarted(String),
    /// The hubs are about to start from an earlier state.
    Restored(Restore),
    /// The agent of the named cluster is about to continue without its checkpoint, or with an older one.
    LostCheckpoint(String),
    /// The content of each object that the trespassing team may not change.
    Inspected(BTreeMap<String, String>),
    /// An event of the air-gapped site.
    Plant(Box<PlantEvent>),
    /// A detail of an action that no promise reads.
    Noted(String),
}

impl Event {
    /// Returns the end of a command, which has no result if it hung.
    pub(crate) fn ended(result: Option<Output>) -> Self {
        let code = result.as_ref().and_then(|result| result.status.code());
        let streams = result.map(|result| [result.stdout, result.stderr]).unwrap_or_default();
        let [output, errors] = streams.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Self::Ended { code, output, errors }
    }
}

/// A return of the hubs to an earlier state.
#[derive(Clone, Debug)]
pub(crate) struct Restore {
    /// The moment of that state.
    pub(crate) backup: usize,
    /// Whether the data directories were reverted, which the hubs cannot know. Otherwise, a backup was restored.
    pub(crate) is_revert: bool,
    /// Whether nothing had happened for a while when the hubs stopped.
    pub(crate) was_quiet: bool,
}

/// A published version of the desired state. Edits through the API have the commit of the previous version.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) blueprint: Blueprint,
    pub(crate) commit: String,
    pub(crate) summary: String,
}

/// The meaning of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// A decision about the named rollout.
    Decide(Verb, String),
    /// The requests about a tenant's Application.
    Sync(String),
    DryRun(String),
    RollBack(String),
    DeleteResource(String),
    /// The deletion of a tenant's Application, or of all ApplicationSets.
    Delete(Option<String>),
    /// The plan of the version that is published next.
    Plan,
    /// The requests about the named rollout.
    Diff(String),
    Explain(String),
    PreviewRollback(String),
    Freeze,
    /// The commands after a restore.
    Review,
    Resume,
    /// `hub status --strict`, with the name of the problem that the hubs have.
    HubStatus(Option<&'static str>),
    /// A request of the trespassing team, and whether the hub must refuse it.
    Trespass {
        is_forbidden: bool,
    },
    /// A look at the chart in the cluster of a project that requires signatures.
    ReadChart {
        is_unsigned: bool,
    },
    /// A look at a team's cluster for a signed chart or an allowed Secret value, and whether it is overdue.
    Delivery {
        is_overdue: bool,
    },
    /// A wait for a release of the bakery.
    Arrival {
        is_overdue: bool,
    },
    /// A wait for an ordinary change of the kiosk.
    Progress {
        is_overdue: bool,
    },
    /// A wait for the kiosk's blocker, or for the effect of its command.
    Unblock {
        is_overdue: bool,
    },
    /// A read of the value that an Application has deployed to the named cluster.
    ClusterValue(String),
    /// A command that deploys nothing.
    Other,
}

/// A subcommand of `windlass rollout` that makes a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Approve,
    Promote,
    Skip,
    Pause,
    Resume,
    Rollback,
    Abort,
    Retry,
    Verify,
}

impl Verb {
    pub(crate) const ALL: [Self; 9] = [
        Self::Approve,
        Self::Promote,
        Self::Skip,
        Self::Pause,
        Self::Resume,
        Self::Rollback,
        Self::Abort,
        Self::Retry,
        Self::Verify,
    ];

    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) const fn bypasses_gates(self) -> bool {
        matches!(self, Self::Promote | Self::Skip)
    }
}

/// A state that actions switch on and off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The conditions of the named cluster.
    Paused(String),
    Observed(String),
    Disconnected(String),
    DiskFull(String),
    /// The cluster is about to get the label of the first step. This condition never ends.
    Relabelled(String),
    /// A sync window blocks the tenant.
    Denied(String),
    /// The project forbids a kind that the chart contains.
    Forbidden,
    /// The settings of the production steps.
    ApprovalRequired,
    WindowClosed,
    Canary,
    /// Every step has a check.
    Checked,
    /// Every step has `maxFailures: 1`.
    Tolerant,
    /// All rollouts of the shop are paused.
    RolloutsPaused,
    /// A freeze exists.
    FreezeRequested,
    /// The tenant is frozen, and its agent has confirmed that.
    Frozen(String),
    /// The hubs have returned to an earlier state, and no user has resumed anything since.
    Unreviewed,
    WrongClock,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) time: Duration,
    pub(crate) event: Event,
}

/// The handle through which the story and the simulated clusters add events.
#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    start: Instant,
    inbox: Arc<Mutex<Vec<Entry>>>,
}

impl Recorder {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now(), inbox: Arc::default() }
    }

    pub(crate) fn record(&self, event: Event) {
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner).push(Entry { time: self.start.elapsed(), event });
    }

    /// Removes and returns the events that were recorded since the last call.
    pub(crate) fn drain(&self) -> Vec<Entry> {
        std::mem::take(&mut self.inbox.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }
}

/// A command with its result.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    pub(crate) request: Request,
    pub(crate) line: String,
    pub(crate) began: usize,
    /// The moment at which the command exited, or `usize::MAX` while it runs.
    pub(crate) ended: usize,
    pub(crate) code: Option<i32>,
    pub(crate) output: String,
    pub(crate) errors: String,
}

impl Command {
    pub(crate) fn has_succeeded(&self) -> bool {
        self.code == Some(0)
    }
}

/// The events of one episode.
#[derive(Debug)]
pub(crate) struct History {
    pub(crate) layout: Layout,
    pub(crate) entries: Vec<Entry>,
    /// The published versions with their moments. Promises identify a version by its index.
    pub(crate) versions: Vec<(usize, Version)>,
    pub(crate) commands: Vec<Command>,
}

impl History {
    pub(crate) const fn new(layout: Layout) -> Self {
        Self { layout, entries: Vec::new(), versions: Vec::new(), commands: Vec::new() }
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        let moment = self.now();
        if let Event::Published(version) = &entry.event {
            self.versions.push((moment, (**version).clone()));
        } else if let Event::Began { request, line } = entry.event.clone() {
            let (output, errors) = (String::new(), String::new());
            self.commands.push(Command { request, line, began: moment, ended: usize::MAX, code: None, output, errors });
        } else if let (Event::Ended { code, output, errors }, Some(command)) = (&entry.event, self.commands.last_mut())
        {
            (command.ended, command.code) = (moment, *code);
            command.output.clone_from(output);
            command.errors.clone_from(errors);
        }
        self.entries.push(entry);
    }

    pub(crate) const fn now(&self) -> usize {
        self.entries.len()
    }

    /// Returns the events before `moment`, with their moments.
    pub(crate) fn before(&self, moment: usize) -> impl DoubleEndedIterator<Item = (usize, &Event)> {
        self.entries.iter().map(|entry| &entry.event).enumerate().take(moment)
    }

    /// Returns the events from `start` to just before `end`.
    pub(crate) fn between(&self, start: usize, end: usize) -> impl Iterator<Item = &Event> {
        self.before(end).skip(start).map(|(_, event)| event)
    }

    pub(crate) fn time(&self, moment: usize) -> Duration {
        self.entries.get(moment).or_else(|| self.entries.last()).map(|entry| entry.time).unwrap_or_default()
    }

    /// Returns the commands that began from `start` to just before `end`.
    pub(crate) fn commands_between(&self, start: usize, end: usize) -> impl DoubleEndedIterator<Item = &Command> {
        self.commands.iter().filter(move |command| (start..end).contains(&command.began))
    }

    /// Returns the index of the newest version that was published before `moment`.
    pub(crate) fn version_at(&self, moment: usize) -> usize {
        self.versions.partition_point(|(published, _)| *published < moment).saturating_sub(1)
    }

    pub(crate) fn published(&self, version: usize) -> usize {
        self.versions.get(version).map_or(usize::MAX, |(moment, _)| *moment)
    }

    pub(crate) fn blueprint(&self, version: usize) -> Option<&Blueprint> {
        self.versions.get(version).map(|(_, version)| &version.blueprint)
    }

    /// Returns the versions from `first` to the newest one before `moment`, with their indexes.
    pub(crate) fn blueprints(&self, first: usize, moment: usize) -> impl Iterator<Item = (usize, &Blueprint)> {
        let published = self.versions.iter().enumerate().skip(first).take_while(move |(_, (at, _))| *at < moment);
        published.map(|(index, (_, version))| (index, &version.blueprint))
    }

    /// Returns the first version with `commit`.
    pub(crate) fn version_of(&self, commit: &str) -> Option<usize> {
        self.versions.iter().position(|(_, version)| version.commit == commit)
    }

    /// Returns the moment at which a rollout was first seen. It cannot contain a version that was published later.
    pub(crate) fn first_seen(&self, rollout: &str) -> usize {
        let is_it = |event: &Event| matches!(event, Event::Rollout(name, _) if name == rollout);
        self.entries.iter().position(|entry| is_it(&entry.event)).unwrap_or_else(|| self.now())
    }

    /// Returns the newest version that a matching decision before `moment` can have covered.
    pub(crate) fn decided_version(&self, moment: usize, matches: impl Fn(Verb) -> bool) -> Option<usize> {
        let covered = |command: &Command| {
            let Request::Decide(verb, rollout) = &command.request else { return None };
            let is_of_shop = self.rollouts(command.began).get(rollout.as_str()).is_none_or(|view| view.is_of_shop());
            (matches(*verb) && is_of_shop).then(|| self.version_at(self.first_seen(rollout).min(command.began)))
        };
        self.commands_between(0, moment).filter_map(covered).max()
    }

    /// Returns the moment since which `condition` has been on, if it is on at `moment`.
    pub(crate) fn on_since(&self, condition: &Condition, moment: usize) -> Option<usize> {
        let switches = self.before(moment).rev().filter_map(|(at, event)| match event {
            Event::Switched(switched, is_on) if switched == condition => Some((at, *is_on)),
            _ => None,
        });
        switches.take_while(|(_, is_on)| *is_on).last().map(|(at, _)| at)
    }

    pub(crate) fn is_on(&self, condition: &Condition, moment: usize) -> bool {
        self.on_since(condition, moment).is_some()
    }

    /// Returns whether `condition` was on at any moment from `start` to `end`.
    pub(crate) fn was_on(&self, condition: &Condition, start: usize, end: usize) -> bool {
        self.is_on(condition, start)
            || self.between(start, end).any(|event| matches!(event, Event::Switched(it, true) if it == condition))
    }

    /// Returns whether the cluster was paused, observed, disconnected or out of disk space at any moment from `start` to `end`.
    pub(crate) fn was_out_of_service(&self, cluster: &str, start: usize, end: usize) -> bool {
        [Condition::Paused, Condition::Observed, Condition::Disconnected, Condition::DiskFull]
            .into_iter()
            .any(|condition| self.was_on(&condition(cluster.to_owned()), start, end))
    }

    /// Returns the restores before `moment`, with their moments.
    pub(crate) fn restores(&self, moment: usize) -> impl Iterator<Item = (usize, &Restore)> {
        self.before(moment).filter_map(|(at, event)| match event {
            Event::Restored(restore) => Some((at, restore)),
            _ => None,
        })
    }

    /// Returns whether the hubs returned to an earlier state between `start` and `end`.
    pub(crate) fn was_restored(&self, start: usize, end: usize) -> bool {
        self.restores(end).any(|(at, _)| at >= start)
    }

    /// Returns whether the cluster got a main image between `start` and `end`.
    pub(crate) fn has_deployed(&self, cluster: &str, start: usize, end: usize) -> bool {
        let is_image = |slot: &Slot| slot.cluster == cluster && slot.field == Field::Web;
        self.between(start, end)
            .any(|event| matches!(event, Event::Wrote { slot, value: Some(_), .. } if is_image(slot)))
    }

    /// Returns the name that a Rollout has in the history at present. The hubs use the same names again after a restore.
    pub(crate) fn rollout_key(&self, name: &str) -> String {
        match self.restores(self.now()).count() {
            0 => name.to_owned(),
            restores => format!("{}~{restores}", rollout_name(name)),
        }
    }

    /// Returns whether the cluster has always belonged to a production step.
    pub(crate) fn is_production(&self, cluster: &str, moment: usize) -> bool {
        cluster != STAGING && !self.is_on(&Condition::Relabelled(cluster.to_owned()), moment)
    }

    /// Returns the last moment before `moment` at which the fleet had converged.
    pub(crate) fn last_converged(&self, moment: usize) -> Option<usize> {
        self.before(moment).rev().find(|(_, event)| matches!(event, Event::Converged)).map(|(at, _)| at)
    }

    /// Returns the slot's value just before `moment`.
    pub(crate) fn value(&self, slot: &Slot, moment: usize) -> Option<&str> {
        self.before(moment).rev().find_map(|(_, event)| match event {
            Event::Wrote { slot: written, value, .. } if written == slot => Some(value.as_deref()),
            _ => None,
        })?
    }

    /// Returns the slots in which `image` had become ready before `moment`.
    pub(crate) fn ready_slots<'a>(&'a self, image: &'a str, moment: usize) -> impl Iterator<Item = &'a Slot> {
        self.before(moment).filter_map(move |(_, event)| match event {
            Event::Ready { slot, image: ready } if ready == image => Some(slot),
            _ => None,
        })
    }

    /// Returns the Applications as the API last showed them before `moment`.
    pub(crate) fn applications(&self, moment: usize) -> BTreeMap<&str, &ApplicationView> {
        existing(self.before(moment).filter_map(|(_, event)| match event {
            Event::Application(name, view) => Some((name.as_str(), view.as_ref())),
            _ => None,
        }))
    }

    /// Returns the Applications of the shop by tenant.
    pub(crate) fn tenants(&self, moment: usize) -> BTreeMap<&str, &ApplicationView> {
        self.applications(moment).into_iter().filter_map(|(name, view)| Some((tenant_of(name)?, view))).collect()
    }

    /// Returns the Rollouts as the API last showed them before `moment`.
    pub(crate) fn rollouts(&self, moment: usize) -> BTreeMap<&str, &RolloutView> {
        existing(self.before(moment).filter_map(|(_, event)| match event {
            Event::Rollout(name, view) => Some((name.as_str(), view.as_ref())),
            _ => None,
        }))
    }
}

/// Returns the hub's name for the result of [`History::rollout_key`], and any other argument of a command unchanged.
pub(crate) fn rollout_name(key: &str) -> &str {
    key.rsplit_once('~').filter(|(_, restores)| restores.parse::<usize>().is_ok()).map_or(key, |(name, _)| name)
}

/// Returns the last view of each object that was not deleted.
fn existing<'a, T>(views: impl Iterator<Item = (&'a str, Option<&'a T>)>) -> BTreeMap<&'a str, &'a T> {
    let mut newest = BTreeMap::new();
    newest.extend(views);
    newest.into_iter().filter_map(|(name, view)| Some((name, view?))).collect()
}
