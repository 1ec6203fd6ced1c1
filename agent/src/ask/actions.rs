//! Lists and runs the resource actions of an object, both built-in and user-defined.

use windlass_engine::resource_actions::{ActionWrite, plan_action};
use windlass_model::manifest::ResourceKey;
use windlass_protocol::ask::{ActionOffer, AskError, AskFailure};

use super::{ManagedObjects, RequestHandler, redacted};
use crate::clock;

impl RequestHandler {
    pub(super) async fn offers(&self, view: &ManagedObjects, key: &ResourceKey) -> Result<Vec<ActionOffer>, AskError> {
        let live = self.owned(view, key).await?;
        self.offered(key, &live).await
    }

    pub(super) async fn act(
        &self,
        view: &ManagedObjects,
        key: &ResourceKey,
        action: &str,
        parameters: &[(String, String)],
    ) -> Result<(), AskError> {
        let live = self.owned(view, key).await?;
        let offers = self.offered(key, &live).await?;
        let Some(offer) = offers.iter().find(|offer| offer.name == action) else {
            let known: Vec<&str> = offers.iter().map(|offer| offer.name.as_str()).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(invalid(format!("{key} has no action {action:?} (available actions: {known})")));
        };
        if offer.disabled {
            return Err(invalid(format!("action {action:?} is disabled for {key} in its current state")));
        }
        let scripts = self.shared.scripts();
        if let Some(script) = scripts.customizations().actions(&live).and_then(|own| own.scripts.get(action)) {
            let done = self.run(key, live.clone(), script.clone(), parameters).await;
            return done.map_err(|error| redacted(error, key, &[&live]));
        }
        match plan_action(key, &live, action, parameters, clock::wall()).map_err(invalid)? {
            ActionWrite::Patch(patch) => self.patch(key, &live, patch).await,
            ActionWrite::Create(object) => self.create(key, &object).await,
        }
    }
}

fn invalid(message: String) -> AskError {
    AskError::new(AskFailure::Invalid, message)
}
