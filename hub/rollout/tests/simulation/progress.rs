//! Invariant 8: the fleet converges once all is healthy, and makes progress however often commits arrive.

use windlass_model::resource::Decision;
use windlass_rollout::{Action, Stage, Wait};

use crate::{
    git::Kind,
    hub::Hub,
    oracle::{Rule, Violation},
    random::Choices,
    sites::Site,
};

/// The number of rounds within which the fleet must converge. A round is longer than any soak.
const ROUNDS_MAX: usize = 80;
/// The number of commits within which a stream of them must have reached every Application.
const STREAM_MAX: usize = 120;

impl Hub {
    /// Ends all disturbances, fixes the faults in Git, and gives every approval.
    pub(crate) fn converge(&mut self) {
        self.log(|_| "quiet phase".to_owned());
        for cluster in &mut self.world.clusters {
            (cluster.away_since, cluster.is_denied, cluster.outage_since) = (None, false, None);
            cluster.mode = crate::world::Mode::Managed;
            cluster.site.iter_mut().for_each(Site::calm);
        }
        (self.world.is_window_open, self.world.has_metrics) = (true, true);
        self.world.dropped.is_over_budget = false;
        self.request_newest(Decision::Resume);
        let fixes: Vec<_> = self.broken_slots().into_iter().map(|slot| (slot, None)).collect();
        if !fixes.is_empty() {
            self.commit(&fixes);
        }
        self.render_all();
        let mut idle = 0;
        for _ in 0..ROUNDS_MAX {
            let serial = self.scope().serial();
            self.tick(65, || true);
            if self.violation.is_some() || self.has_converged() {
                return;
            }
            idle = if serial == self.scope().serial() { idle + 1 } else { 0 };
            self.do_expected_work();
            if idle > 2 {
                self.help();
            }
        }
        self.report(Err(Violation::new(Rule::Convergence, "the fleet does not converge".to_owned())));
    }

    fn has_converged(&self) -> bool {
        let is_current = |(name, it): (_, &crate::world::Application)| {
            let is_settled = self.scope().track(name).is_none_or(|track| !track.guard.keeps_data);
            it.released == self.world.target(name)
                && self.world.has_requested_rules(name)
                && self.world.facts[name].report.is_healthy()
                && (is_settled || self.oracle.needs_help || self.counters.contains_key("manual sync"))
        };
        self.world.dropped.waiting.is_empty()
            && self.world.applications.iter().all(is_current)
            && self.scope().rollouts().all(|(_, it)| it.is_finished())
    }

    /// Gives the approvals and makes the manual syncs that the policy asks for.
    pub(crate) fn do_expected_work(&mut self) {
        self.request_newest(Decision::Approve);
        for name in self.world.names() {
            let application = &self.world.applications[&name];
            let home = &self.world.policy.steps[self.world.policy.home(application.place.environment)];
            let is_due = self.scope().rollouts().any(|(id, rollout)| {
                let is_in_step = self.scope().member(id, &name).is_some_and(|member| member.step == rollout.step);
                rollout.stage == Stage::Running && rollout.wait == Wait::ManualSync && is_in_step
            });
            let is_late = home.rules.is_manual() || self.world.policy.steps.iter().any(|it| it.rules.is_manual());
            let is_late = is_late && self.scope().rollouts().all(|(_, rollout)| rollout.is_finished());
            if (is_due || is_late || self.world.facts[&name].is_excluded())
                && (application.released != self.world.target(&name) || !self.world.has_requested_rules(&name))
            {
                self.sync(&name);
            }
        }
    }

    /// Retries what a user or an outage has stopped. Such a change is healthy, so no commit fixes it.
    fn help(&mut self) {
        self.retry_removals();
        if self.oracle.needs_help {
            // The record of what a scope ran before its first rollout has no name, so users cannot retry it.
            for name in self.world.names() {
                let block = self.scope().track(&name).and_then(|track| track.block);
                if block.and_then(|it| self.scope().rollout(it.rollout)).is_some_and(|it| it.name.is_none())
                    // A site keeps its own rollback until it gets another release.
                    || (block.is_none() && self.world.is_rolled_back_at_site(&name))
                {
                    self.sync(&name);
                }
            }
            let ids = self.named_rollouts();
            let _ = [Decision::Retry, Decision::Skip]
                .into_iter()
                .any(|decision| ids.iter().rev().any(|id| self.request(*id, Action::Decide(decision))));
        }
    }

    /// Commits faster than any step can soak, until every Application has received one of these commits.
    pub(crate) fn stream(&mut self, random: &mut Choices) {
        if !self.world.is_governed
            || self.world.policy.kind == crate::policy::ScopeKind::RollingSync
            || self.world.policy.steps.iter().any(|step| step.rules.is_manual())
        {
            return;
        }
        self.count("stream of commits");
        let first = self.world.git.values.len();
        self.commit(&[((Kind::Base, 0), None)]);
        for _ in 0..STREAM_MAX {
            self.render_all();
            self.tick(15, || true);
            let has_it = |it: &crate::world::Application| it.released.is_some_and(|content| content.0[0] >= first);
            if self.violation.is_some() || self.world.applications.values().all(has_it) {
                return;
            }
            // Each step with a pending approval gets one for its newest rollout.
            let mut approved = Vec::new();
            for id in self.named_rollouts().into_iter().rev() {
                let step = self.scope().rollout(id).map(|rollout| rollout.step);
                if !approved.contains(&step) && self.request(id, Action::Decide(Decision::Approve)) {
                    approved.push(step);
                }
            }
            let Some(place) = random.choose(self.world.applications.values().map(|it| it.place)) else { return };
            self.commit(&[(place.slot(random.pick(&[Kind::Base, Kind::Base, Kind::Chart, Kind::Private])), None)]);
        }
        self.report(Err(Violation::new(Rule::Convergence, "a stream of commits starves a step".to_owned())));
    }
}
