//! From Git and the API to assignments: one pass looks at everything, renders what may have changed, and proposes what is new.
//!
//! A pass is cheap where nothing happened: an Application whose object, commit, project and clusters are as they were at the
//! last pass is not looked at again, except once in a while to find what that reasoning missed.

mod applications;
mod asked;
mod cluster_secrets;
mod followed;
mod joining;
mod known;
mod made;
mod noticed;
mod proposals;
mod sets;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::broadcast::{
        self,
        error::{RecvError, TryRecvError},
    },
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use windlass_generate::GenerateLimits;
use windlass_hub_core::{Command, Effect, ObjectKey, ObjectRecord};
use windlass_hub_state::{replica::Replica, repositories::Repositories, sealing::Sealer};
use windlass_protocol::{
    ids::{Digest, NamespacedName, StateRevision},
    resource::Kind,
};
use windlass_source::{RefState, Repository, Sources};

use self::{
    asked::Waiting,
    followed::{Followed, Seen, Shared},
    known::Known,
    noticed::Noticed,
    watch::{RefKey, Watches},
};
use crate::{providers::Providers, rendering::Renderer};

/// Signals within this time share a pass: one API write often comes with others.
const GATHER: Duration = Duration::from_millis(20);
/// After so many periods, everything is looked at whatever the memory says, however busy the hub is.
const FULL_EVERY: u32 = 30;
/// What Git has answered comes alone: whoever asked for it waits.
const SETTLE: Duration = Duration::from_millis(1);
/// After a pass, so many times its duration is left to others: with thousands of Applications a look at everything takes its time,
/// and their receipts never stop.
const REST: u32 = 4;
/// The longest such pause.
const REST_MAX: Duration = Duration::from_secs(1);
/// From so many changed objects on, all are looked at.
const CHANGED_MAX: usize = 1_000;

/// The planning loop of the leader.
pub struct Planner {
    replica: Replica,
    sources: Sources,
    providers: Providers,
    renderer: Renderer,
    sealer: Arc<Sealer>,
    /// Where random values come from, while this hub leads.
    secret: Option<[u8; 32]>,
    period: Duration,
    watches: Watches,
    /// What each Application looked like when it was last planned.
    seen: HashMap<NamespacedName, Seen>,
    /// Digest of projects and destinations that they were planned with; `None` when all are to be looked at.
    context: Option<Digest>,
    /// Applications whose planning did not end.
    open: BTreeSet<NamespacedName>,
    /// The state when this hub took over the lead: what was written later is planned with what Git holds now.
    led_from: Option<StateRevision>,
    /// Since when Applications that are new, or ask for something else, wait for Git.
    fresh: BTreeMap<NamespacedName, Instant>,
    followed: BTreeMap<Arc<RefKey>, Followed>,
    shared: Shared,
    waiting: Waiting,
    sets: BTreeMap<ObjectKey, sets::SetSeen>,
    set_limits: GenerateLimits,
    /// Size of all generated Applications, including those that this pass has written.
    generated_bytes: usize,
    known: Known,
    noticed: Noticed,
    /// Cluster Secrets that were looked at.
    cluster_secrets: BTreeMap<ObjectKey, StateRevision>,
    /// New Applications, with an earlier commit that gave them no manifests when it was last tried.
    unrendered: BTreeMap<NamespacedName, String>,
}

impl std::fmt::Debug for Planner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Planner").field("period", &self.period).finish_non_exhaustive()
    }
}

impl Planner {
    /// Over the parts of a hub; `period` is the time between passes without a signal, `git_wait` how long somebody who asks for
    /// something waits for Git that cannot be reached.
    #[must_use]
    pub fn new(
        replica: Replica,
        sources: Sources,
        providers: Providers,
        renderer: Renderer,
        sealer: Arc<Sealer>,
        period: Duration,
        git_wait: Duration,
    ) -> Self {
        let watches = Watches::new(sources.clone());
        Self {
            replica,
            sources,
            providers,
            renderer,
            sealer,
            secret: None,
            period,
            watches,
            seen: HashMap::new(),
            context: None,
            open: BTreeSet::new(),
            led_from: None,
            fresh: BTreeMap::new(),
            followed: BTreeMap::new(),
            shared: Shared::default(),
            waiting: Waiting::new(git_wait),
            sets: BTreeMap::new(),
            set_limits: GenerateLimits::default(),
            generated_bytes: 0,
            known: Known::default(),
            noticed: Noticed::default(),
            cluster_secrets: BTreeMap::new(),
            unrendered: BTreeMap::new(),
        }
    }

    /// Returns the planner with these limits on ApplicationSets.
    pub fn with_set_limits(self, set_limits: GenerateLimits) -> Self {
        Self { set_limits, ..self }
    }

    /// Plans until shutdown.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let mut effects = self.replica.live().effects();
        let mut status = self.replica.raft().status();
        let (mut forgot, mut took, mut led) = (Instant::now(), Duration::ZERO, false);
        let (mut changed, mut due, mut ended) = (Changed::All, Instant::now(), Instant::now());
        loop {
            let mut gather = GATHER;
            tokio::select! {
                () = shutdown.cancelled() => return,
                received = effects.recv() => if !changed.note(received) { continue },
                told = status.changed() => match told {
                    // It speaks of every entry.
                    Ok(()) if self.replica.leads() == led => continue,
                    Ok(()) => {}
                    Err(_) => return,
                },
                () = self.watches.changed() => gather = SETTLE,
                () = self.providers.changed() => {}
                // Nobody told of anything for a period: look for what the signals missed.
                () = tokio::time::sleep_until(due) => changed = Changed::All,
            }
            if forgot.elapsed() >= self.period * FULL_EVERY {
                self.context = None;
                self.unrendered.clear();
                forgot = Instant::now();
            }
            let rest = gather.max((took * REST).min(REST_MAX).saturating_sub(ended.elapsed()));
            if shutdown.run_until_cancelled(tokio::time::sleep(rest)).await.is_none() {
                return;
            }
            while let Some(received) = more(&mut effects) {
                changed.note(received);
            }
            // Without the group's operator key no credentials open: another hub is about to lead.
            let secret = self.sealer.templates().ok().filter(|_| self.replica.leads());
            led = secret.is_some();
            if self.secret != secret {
                // A new leader knows nothing of what another has seen; and with another key after a theft, random values are others.
                self.secret = secret;
                changed = Changed::All;
                self.forget();
            }
            if led {
                let began = Instant::now();
                self.led_from.get_or_insert_with(|| self.replica.state().meta().revision);
                let news = std::mem::take(&mut changed);
                // One ended midway is as one whose hub was killed: the next leader goes on from what is committed.
                if shutdown.run_until_cancelled(self.pass(&news)).await.is_none() {
                    return;
                }
                (took, ended) = (began.elapsed(), Instant::now());
            }
            // Some generators ask to be looked at more often.
            let periods = self.sets.values().filter_map(|seen| seen.period);
            due = Instant::now() + periods.chain([self.period]).min().unwrap_or(self.period);
            due = self.waiting.next_end().map_or(due, |end| end.min(due));
        }
    }

    fn forget(&mut self) {
        self.context = None;
        self.seen.clear();
        self.fresh.clear();
        self.led_from = None;
        self.sets.clear();
        self.cluster_secrets.clear();
        self.unrendered.clear();
        self.providers.retain(&BTreeSet::new());
    }

    async fn pass(&mut self, changed: &Changed) {
        let repositories = Arc::new(Repositories::new(&self.replica.state(), &self.sealer));
        // Plans of a leader before this one are decided: they go first.
        proposals::carry_out(&self.replica).await;
        self.plan_cluster_secrets().await;
        let state = self.replica.state();
        match changed.of(Kind::Cluster) {
            Some(names) => names.for_each(|name| self.known.look(&state, &name.name)),
            None => self.known.refresh(&state),
        }
        match changed.of(Kind::Application) {
            Some(names) => names.for_each(|name| self.noticed.look(&state, name)),
            None => self.noticed.refresh(&state),
        }
        self.watches.begin();
        if self.plan_sets(&state, &repositories).await {
            // What they made is planned at once.
            self.noticed.refresh(&self.replica.state());
        }
        self.plan_applications(&repositories).await;
        let changed = changed.of(Kind::Application).map(|names| names.cloned().collect());
        self.catch_up(changed, &repositories).await;
        self.answer_requests(&repositories).await;
        self.watches.end();
    }

    /// Whether an object was written while this hub leads.
    fn is_recent(&self, record: &ObjectRecord) -> bool {
        self.led_from.is_some_and(|revision| record.revision > revision)
    }

    /// A reference as Git has it at `since` or later, or after a while as it is known; `None` while that is awaited.
    async fn read_fresh(&mut self, repository: &Repository, reference: &str, since: Instant) -> Option<RefState> {
        if self.waiting.is_over(since) {
            return Some(self.watches.watch_ref(repository, reference).await);
        }
        self.watches.read_since(repository, reference, since).await
    }

    async fn propose(&self, task: &str, command: Command) -> bool {
        propose(&self.replica, task, command).await
    }
}

/// Objects that changed since the last pass: with thousands of Clusters and Applications even a look at which of them did takes its
/// time.
#[derive(Debug)]
enum Changed {
    These(BTreeSet<ObjectKey>),
    /// Too many, or nobody can tell; so it is also once in a while, for what the signals missed.
    All,
}

type Received = Result<Arc<Vec<Effect>>, RecvError>;

impl Default for Changed {
    fn default() -> Self {
        Self::These(BTreeSet::new())
    }
}

impl Changed {
    /// Says whether that may matter to planning.
    fn note(&mut self, received: Received) -> bool {
        let Ok(effects) = received else {
            *self = Self::All;
            return true;
        };
        let key = |effect: &Effect| match effect {
            Effect::Object(change) if change.kind() != Kind::Event => Some(change.key.clone()),
            _ => None,
        };
        let mut keys = effects.iter().filter_map(key).peekable();
        let matters = keys.peek().is_some();
        if let Self::These(known) = self {
            known.extend(keys);
            if known.len() > CHANGED_MAX {
                *self = Self::All;
            }
        }
        matters
    }

    /// Those of a kind; `None` when it may be any.
    fn of(&self, kind: Kind) -> Option<impl Iterator<Item = &NamespacedName>> {
        match self {
            Self::These(keys) => Some(keys.iter().filter(move |key| key.kind == kind).map(|key| &key.name)),
            Self::All => None,
        }
    }
}

/// What waits already.
fn more(effects: &mut broadcast::Receiver<Arc<Vec<Effect>>>) -> Option<Received> {
    match effects.try_recv() {
        Ok(effects) => Some(Ok(effects)),
        Err(TryRecvError::Lagged(count)) => Some(Err(RecvError::Lagged(count))),
        Err(TryRecvError::Empty | TryRecvError::Closed) => None,
    }
}

/// Proposes; says whether the command was taken.
async fn propose(replica: &Replica, task: &str, command: Command) -> bool {
    match replica.propose("hub", task, Vec::new(), command).await {
        Ok(_) => true,
        Err(error) => {
            tracing::warn!(task, %error, "proposal failed; the next pass tries again");
            false
        }
    }
}
