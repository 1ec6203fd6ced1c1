//! Invariant: the scan for metrics gives each Application the same status as the API does.

use windlass_hub_core::State;

use super::InvariantViolation;

pub(crate) fn check_summaries(state: &State) -> Result<(), InvariantViolation> {
    for (key, object, scanned, _) in state.status_summaries() {
        let searched = state.status_inputs(&key.name, &object.uid).summary();
        if scanned != searched {
            return Err(InvariantViolation {
                invariant: "metrics match the API",
                rule: "the scan of all Applications must give the same status as the lookup of one Application",
                message: format!("the scan gives {scanned:?} for {key}, but the lookup gives {searched:?}"),
            });
        }
    }
    Ok(())
}
