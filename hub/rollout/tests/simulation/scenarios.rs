//! Named cases with a known outcome. They run in the simulated fleet, so the oracle checks them too.

mod commands;
mod evidence;
mod failures;
mod joining;
mod neighbours;
mod pipeline;
mod removals;
mod rollbacks;
mod sites;

use windlass_model::resource::Decision;
use windlass_rollout::{Action, MemberState, Rollout, RolloutId, Rules, Share};

use crate::{
    git::{Content, ELEMENTS_MAX, Fault, Kind, Slot},
    hub::Hub,
    policy::{Policy, ScopeKind, defaults},
    world::{World, name},
};

const BASE: Slot = (Kind::Base, 0);

/// Returns the file that only the first Application of a cluster reads.
const fn tenant(cluster: usize) -> Slot {
    (Kind::Private, cluster * ELEMENTS_MAX)
}

fn approval() -> Rules {
    Rules { approval: true, ..defaults() }
}

/// Returns a fleet in which c0 is staging, and c1 and c2 are production.
fn staged(staging: Rules, production: Rules) -> Hub {
    let policy = Policy::new(ScopeKind::ApplicationSet).step(Some(0), None, staging).step(None, None, production);
    fleet(policy, &[0, 1, 1], 1)
}

/// Returns three clusters, of which the first step takes one Application.
fn canary(elements: usize) -> Hub {
    let policy = Policy::new(ScopeKind::ApplicationSet).step(None, Some(Share::Count(1)), defaults());
    fleet(policy.step(None, None, defaults()), &[0, 0, 0], elements)
}

fn fleet(policy: Policy, environments: &[usize], elements: usize) -> Hub {
    Hub::new(World::new(policy, environments, elements, None), true)
}

impl Hub {
    /// Commits and renders a change. Returns the number of its first value.
    fn push(&mut self, edits: &[(Slot, Option<Fault>)]) -> usize {
        let first = self.world.git.values.len();
        self.commit(edits);
        self.render_all();
        self.settle();
        first
    }

    /// Lets time pass in steps of five seconds.
    #[track_caller]
    fn wait(&mut self, seconds: u64) {
        (0..seconds / 5).for_each(|_| self.tick(5, || true));
        assert!(self.violation.is_none(), "{}", self.trace.as_deref().unwrap_or_default());
    }

    #[track_caller]
    fn command(&mut self, decision: Decision) {
        assert!(self.request_newest(decision), "{decision:?} is refused\n{}", self.describe());
        self.settle();
    }

    fn disconnect(&mut self, cluster: usize) {
        self.world.clusters[cluster].away_since = Some(self.world.now);
        self.settle();
    }

    fn reconnect(&mut self, cluster: usize) {
        self.world.clusters[cluster].away_since = None;
    }

    /// Asserts which Applications have been released a value.
    #[track_caller]
    fn expect(&self, value: usize, names: &str) {
        let has_it = |content: Option<Content>| content.is_some_and(|content| content.has(value));
        let found = self.world.applications.iter().filter(|(_, it)| has_it(it.released));
        let found: Vec<&str> = found.map(|(name, _)| name.name.as_str()).collect();
        let trace = self.trace.as_deref().unwrap_or_default();
        assert!(
            self.violation.is_none() && found.join(" ") == names,
            "{found:?} have {value}\n{trace}{}",
            self.describe()
        );
    }

    fn newest_id(&self) -> RolloutId {
        self.scope().header().newest
    }

    fn newest(&self) -> &Rollout {
        self.scope().rollout(self.newest_id()).expect("a rollout has started")
    }

    fn state(&self, cluster: usize) -> Option<MemberState> {
        self.scope().member(self.newest_id(), &name(cluster, 0)).map(|member| member.state)
    }

    fn accepts(&self, decision: Decision) -> bool {
        windlass_rollout::refusal(self.scope(), self.newest_id(), Action::Decide(decision)).is_none()
    }
}
