//! Adds the signature restrictions to an agent's rules. They depend on the agent's version and on its progress.

use windlass_decide::agents::rules::{
    deletion_waits::UnknownReceivers,
    older_agents::{AssignmentDelivery, SignatureRestrictions},
};
use windlass_hub_core::State;
use windlass_model::ids::Generation;
use windlass_protocol::rules::RulesDocument;

use super::Session;

impl Session {
    /// Sends a rules document that was computed from `state`, with the restrictions.
    pub(super) fn send_restricted(&mut self, state: &State, rules: RulesDocument) {
        self.restrictions = self.current_restrictions(state);
        self.receivers = UnknownReceivers::assigned(state, &self.cluster);
        match self.restrictions.add_to(rules) {
            Ok(rules) => self.machine.handle_rules(&rules),
            Err(error) => tracing::error!(
                cluster = self.cluster,
                %error,
                "cannot send the signature restrictions to the agent; the agent keeps the previous settings"
            ),
        }
    }

    /// Sends the rules again if the agent's progress has changed the restrictions, or the waits of a deletion.
    pub(super) fn update_restrictions(&mut self) {
        let state = self.gateway.replica.state();
        let current = self.current_restrictions(&state);
        let receivers = UnknownReceivers::assigned(&state, &self.cluster);
        if self.admitted && (current != self.restrictions || receivers != self.receivers) {
            self.receivers = receivers;
            self.restrictions = current;
            self.send_rules(&state);
        }
    }

    fn current_restrictions(&self, state: &State) -> SignatureRestrictions {
        let stored = match self.acknowledged {
            Some((epoch, generation)) if epoch == state.meta().epoch => generation,
            Some(_) => Generation::ZERO,
            None => state.cluster(&self.cluster).map_or(Generation::ZERO, |record| record.acknowledged),
        };
        let (missing, delivery) = (&[], AssignmentDelivery::Session(stored));
        SignatureRestrictions::of(state, &self.cluster, missing, delivery)
    }
}
