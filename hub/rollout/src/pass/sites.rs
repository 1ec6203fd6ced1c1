//! Evaluates members on air-gapped clusters, whose reports arrive days after the release.
//!
//! Invariant: time that passes at the hub is no evidence about such a member. It is verified or fails only by durations
//! that its site has measured, and the hub's clock only limits the wait for a report.

use windlass_formats::time::Millis;
use windlass_model::{ids::NamespacedName, status::HealthStatus};

use super::{
    Pass,
    observe::{DEGRADED_MAX, Observed},
};
use crate::{CheckState, FailureReason, Member, MemberState, RolloutId, SiteFacts, Wait};

impl Pass<'_> {
    pub(super) fn site(&self, application: &NamespacedName) -> Option<SiteFacts> {
        self.facts(application)?.site
    }

    pub(super) fn observe_site(&mut self, it: Observed<'_>, site: SiteFacts) {
        let Observed { id, rollout, rules, name, member, facts } = it;
        let is_gating = member.step == rollout.step && !member.is_late && !rollout.run.is_promoted;
        let is_checked = is_gating && !rules.checks.is_empty();
        let checks = if is_checked { self.fleet.checks(name, &rules.checks) } else { CheckState::Within };
        let has_soaked = match member.state {
            _ if is_gating => {
                site.healthy_for >= rules.soak.max(rules.min_ready) && (!is_checked || site.checked_for >= rules.soak)
            }
            MemberState::Verified => true,
            // The checks of a step that has passed no longer run, so they cannot show a recovery.
            MemberState::Failed if member.failure.as_ref().is_some_and(|it| it.reason == FailureReason::Check) => false,
            _ => rollout.run.is_promoted || site.healthy_for >= rules.min_ready,
        };
        let report = facts.report;
        if report.is_healthy() && has_soaked && checks == CheckState::Within {
            if member.state != MemberState::Verified {
                self.mark_verified(it);
            }
            return;
        }
        if member.state == MemberState::Failed {
            return;
        }
        if !member.is_late && self.is_unchanged(name, member) {
            return self.set_state(id, name, MemberState::Unchanged);
        }
        // Until the site starts the sync, its measurements describe the previous version.
        let has_started = (report.is_applied || report.has_synced) && !facts.is_waiting;
        let is_paused = report.health == HealthStatus::Suspended;
        let failures = [
            (report.has_sync_failed, FailureReason::SyncFailed),
            (has_started && site.degraded_for >= DEGRADED_MAX, FailureReason::Degraded),
            (has_started && !is_paused && site.unhealthy_for >= rules.deadline, FailureReason::Deadline),
            (report.is_healthy() && checks == CheckState::Failed, FailureReason::Check),
        ];
        if let Some((_, reason)) = failures.into_iter().find(|(has_failed, _)| *has_failed) {
            self.fail(it, reason);
        } else if member.state != MemberState::Updating || member.since.is_none() {
            self.set_state(id, name, MemberState::Updating);
        } else if rules.skips_unreachable && self.is_report_overdue(member, site, rollout.resumed_at) {
            self.set_state(id, name, MemberState::Deferred);
        }
    }

    fn is_report_overdue(&self, member: &Member, site: SiteFacts, resumed_at: Millis) -> bool {
        self.has_expired(member.since.map(|since| since.max(resumed_at)), site.deadline)
    }

    /// Returns the wait of a step that has members in progress.
    pub(super) fn progress_wait(&self, id: RolloutId, resumed_at: Millis) -> Wait {
        let mut wait = Wait::Updating;
        for (name, member) in self.scope.members(id).filter(|(_, it)| it.state == MemberState::Updating && !it.is_late)
        {
            let Some(site) = self.site(name) else { return Wait::Updating };
            let is_overdue = wait != Wait::Reports && self.is_report_overdue(member, site, resumed_at);
            wait = if is_overdue { Wait::ReportsOverdue } else { Wait::Reports };
        }
        wait
    }
}
