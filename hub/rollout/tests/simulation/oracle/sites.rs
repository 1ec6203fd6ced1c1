//! Checks invariant 10: time that passes at the hub never verifies or fails a member on an air-gapped cluster.

use windlass_model::ids::NamespacedName;
use windlass_rollout::{CheckState, DEGRADED_MAX, FailureReason, Member, MemberState, RolloutId, Scope};

use super::{Checked, Oracle, Rule, ensure};
use crate::{git::Content, sites::Measurement, world::World};

impl Oracle {
    /// Checks each new outcome of an air-gapped member against the last report, and each deferral against the deadline.
    pub(super) fn check_sites(&self, world: &World, (before, after): (&Scope, &Scope)) -> Checked {
        for name in world.applications.keys().filter(|name| world.cluster(name).site.is_some()) {
            for (id, _) in after.rollouts() {
                let Some((old, new)) = before.member(id, name).zip(after.member(id, name)) else { continue };
                if new.state == MemberState::Verified && old.state != MemberState::Verified {
                    self.check_site_verification(world, before, (id, name, old))?;
                }
                if let Some(failure) = new.failure.as_ref().filter(|_| old.failure.is_none()) {
                    self.check_site_failure(world, (name, old), failure.reason)?;
                }
                let cluster = world.cluster(name);
                if (old.state, new.state) == (MemberState::Updating, MemberState::Deferred) && old.since.is_some() {
                    let may_wait = world.policy.steps[old.step].rules.skips_unreachable || cluster.away_since.is_some();
                    ensure!(may_wait, Rule::Site, "{name} is deferred although its step waits for it");
                }
            }
        }
        Ok(())
    }

    fn measured(&self, world: &World, name: &NamespacedName, member: &Member) -> Option<Measurement> {
        let (content, measurement) = self.history(world, name).measured?;
        (member.version.as_deref().map(Content::of) == Some(content)).then_some(measurement)
    }

    fn check_site_verification(
        &self,
        world: &World,
        before: &Scope,
        (id, name, member): (RolloutId, &NamespacedName, &Member),
    ) -> Checked {
        let healthy = self.measured(world, name, member).filter(|it| it.report.is_healthy());
        ensure!(healthy.is_some(), Rule::Site, "{name} is verified without a healthy report");
        let is_waived = self.emergencies.contains(&id) || self.promoted.contains(&(id, member.step));
        let Some(it) = healthy.filter(|_| !is_waived) else { return Ok(()) };
        let rules = &world.policy.steps[member.step].rules;
        ensure!(it.healthy_for >= rules.min_ready, Rule::Site, "{name} is verified before its site measured minReady");
        if !member.is_late && before.rollout(id).is_some_and(|rollout| rollout.step == member.step) {
            ensure!(it.healthy_for >= rules.soak, Rule::Site, "{name} is verified before its site measured the soak");
            let is_checked =
                rules.checks.is_empty() || (it.checks == CheckState::Within && it.checked_for >= rules.soak);
            ensure!(is_checked, Rule::Site, "{name} is verified before its checks passed at the site");
        }
        Ok(())
    }

    fn check_site_failure(
        &self,
        world: &World,
        (name, member): (&NamespacedName, &Member),
        reason: FailureReason,
    ) -> Checked {
        let is_reported = self.measured(world, name, member).is_some_and(|it| match reason {
            FailureReason::SyncFailed => it.report.has_sync_failed,
            FailureReason::Degraded => it.degraded_for >= DEGRADED_MAX,
            FailureReason::Deadline => it.unhealthy_for >= world.policy.steps[member.step].rules.deadline,
            FailureReason::Check => it.checks == CheckState::Failed,
            _ => false,
        });
        let is_justified = is_reported || reason == FailureReason::RolledBackByUser;
        ensure!(is_justified, Rule::Site, "{name} fails ({reason:?}) although no report shows that");
        Ok(())
    }
}
