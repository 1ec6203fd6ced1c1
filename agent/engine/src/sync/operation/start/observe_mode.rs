//! Observe mode, in which another tool still deploys the Application.
//!
//! Invariant: while the rules say `observes`, the reconciler returns no action that changes the cluster. It also leaves no
//! work behind for the end of the mode: a running operation is abandoned, a requested one is answered, and a deletion
//! completes without touching a resource. Only an automated sync can start afterwards, and a condition announces it.

use windlass_formats::time::Millis;
use windlass_model::status::OperationPhase;

use super::Decider;
use crate::{
    resume::{Cause, StopReason},
    sync::{
        comparison::{observe, view::view_of},
        decision::permits::Intent,
        operation::runner::OperationStep,
    },
};

const NOT_SYNCED: &str = "the sync was stopped because the cluster is in observe mode";
const ALREADY_SYNCED: &str = "nothing was applied: the cluster is in observe mode and already matches the manifests";

impl Decider<'_> {
    /// Advances the Application by one step that changes no resource.
    pub(in crate::sync) fn step_observed(&mut self, now: Millis) -> OperationStep {
        (self.decisions.guard, self.decisions.wait) = (None, None);
        if self.operations.is_running() {
            return self.abandon_operation(now);
        }
        if self.record.is_deleting() {
            return OperationStep::Wait;
        }
        // The other tool may have repaired a failed sync, and a retry would run the hooks again.
        self.record.update(|point| point.attempt.take_if(|attempt| !attempt.succeeded).is_some());
        if self.answer_request(now) {
            return OperationStep::Again;
        }
        self.decide_automatic(now);
        self.adopt();
        OperationStep::Wait
    }

    fn abandon_operation(&mut self, now: Millis) -> OperationStep {
        if self.operations.is_in_flight() {
            return OperationStep::Wait;
        }
        if let Some(running) = self.record.edit_running() {
            running.stop = Some(StopReason::Released);
        }
        self.operations.finish_unrun(OperationPhase::Failed, NOT_SYNCED, self.inputs, self.record, self.cache, now);
        OperationStep::Again
    }

    /// Ends a requested operation without running it, and returns whether there was one to end. The sync of a rollout step
    /// waits until the other tool has deployed its manifests, so that the rollout follows that tool.
    fn answer_request(&mut self, now: Millis) -> bool {
        let Some(requested) = self.inputs.pending_request(self.record).cloned() else {
            return false;
        };
        if requested.terminate {
            self.record.edit().last_requested = requested.id;
            return true;
        }
        let Some(bundle) = requested.bundle.clone().or_else(|| self.inputs.assignment.released.clone()) else {
            return false;
        };
        let is_by_step = crate::site::is_by_step(&requested);
        let is_synced = observe::is_ready(view_of!(self), self.record, bundle.digest)
            && self
                .bundles
                .comparison(bundle.digest)
                .is_some_and(|comparison| comparison.placed.complete && comparison.is_synced());
        if is_by_step && !is_synced {
            // The refusal shows the wait.
            self.permit(Intent::Request(&requested), now);
            return false;
        }
        // The operation ends before its first write.
        self.operations.begin(self.inputs, self.record, Cause::Requested(Box::new(requested)), bundle, now);
        if is_by_step {
            let phase = OperationPhase::Succeeded;
            self.operations.finish_unrun(phase, ALREADY_SYNCED, self.inputs, self.record, self.cache, now);
        }
        true
    }
}
