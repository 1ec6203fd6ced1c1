//! The metrics of situations that last until a user acts, and that no other metric shows.

use std::fmt;

use windlass_decide::rollouts::RolloutView;
use windlass_hub_core::State;
use windlass_metrics::Exposition;
use windlass_model::resource::Kind;

pub(crate) fn write(out: &mut Exposition<'_>, state: &State) -> fmt::Result {
    let help = "The number of Applications whose rollback has missed its deadline.";
    let mut samples = out.gauges("windlass_rollout_stuck_rollbacks", help)?;
    for (key, _) in state.objects(Kind::Rollout, None) {
        let stuck = RolloutView::find(state, &key.name).map_or(0, |view| view.stuck_rollbacks());
        if stuck > 0 {
            samples.add(&[("namespace", key.name.namespace.as_str()), ("name", key.name.name.as_str())], stuck)?;
        }
    }
    let (mut held, mut samples) =
        (0_usize, out.gauges("windlass_application_deleting", "An Application that is being deleted.")?);
    for (key, record) in state.objects(Kind::Application, None) {
        held += usize::from(state.application_hold(&key.name).is_some());
        if record.deleting {
            samples.add(&[("namespace", key.name.namespace.as_str()), ("name", key.name.name.as_str())], true)?;
        }
    }
    out.gauge(
        "windlass_applications_held",
        "The number of Applications that wait for a review after a recovery.",
        held,
    )?;
    let help = "The number of agents that wait for an approval to join.";
    out.gauge("windlass_clusters_pending_approval", help, state.pending_clusters().count())
}
