//! The metrics of notifications.

use std::fmt;

use windlass_metrics::{Counters, Exposition};

use crate::notifications::NotificationCounters;

/// The notifier's counts, with the time at which a scrape first had each series.
#[derive(Debug, Default)]
pub(super) struct NotificationMetrics {
    deliveries: Counters<3>,
    evaluations: Counters<2>,
}

impl NotificationMetrics {
    /// Writes the metrics. `pending` is `None` on a hub that does not export the replicated state.
    pub(super) fn write(
        &self,
        out: &mut Exposition<'_>,
        counters: &NotificationCounters,
        pending: Option<usize>,
    ) -> fmt::Result {
        let counts = counters.snapshot();
        for ((trigger, service, succeeded), count) in &counts.deliveries {
            self.deliveries.set([trigger, service, &succeeded.to_string()], *count);
        }
        for ((name, triggered), count) in &counts.evaluations {
            self.evaluations.set([name, &triggered.to_string()], *count);
        }
        out.counters("windlass_notifications_abandoned_total", "The notifications that were given up.")?
            .add(&[], counts.abandoned)?;
        let (help, labels) = ("The attempts to deliver a notification.", ["trigger", "service", "succeeded"]);
        self.deliveries.write(out, "argocd_notifications_deliveries_total", help, labels)?;
        let (help, labels) = ("The evaluations of a notification trigger.", ["name", "triggered"]);
        self.evaluations.write(out, "argocd_notifications_trigger_eval_total", help, labels)?;
        let help = "The notifications that wait for their delivery or a retry.";
        pending.map_or(Ok(()), |pending| out.gauge("windlass_notifications_pending", help, pending))
    }
}
