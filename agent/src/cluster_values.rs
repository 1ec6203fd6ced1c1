//! Reads the ConfigMap whose keys the agent publishes. It makes no request unless the Cluster has opted in.

use std::{sync::Arc, time::Duration};

use serde_json::Value;
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use windlass_formats::json;
use windlass_model::cluster_values::{PublishedValues, VALUES_CONFIG_MAP, VALUES_FIELD, ValueProblem};

use crate::cluster::{ClusterPort, ResourceType, Target};

/// The interval at which the ConfigMap is read. It also limits how often a cluster makes the hub render.
const READ_PERIOD: Duration = Duration::from_secs(10);

/// The newest values of the cluster during one session with a hub.
pub(crate) struct ValuesFollower {
    /// `None` while the Cluster has not opted in, and until the first read has succeeded.
    pub(crate) values: watch::Receiver<Option<PublishedValues>>,
    _task: AbortOnDropHandle<()>,
}

impl ValuesFollower {
    pub(crate) fn start(port: Arc<dyn ClusterPort>, namespace: String, mut is_enabled: watch::Receiver<bool>) -> Self {
        let (sender, values) = watch::channel(None);
        let follow = async move {
            loop {
                let is_on = *is_enabled.borrow_and_update();
                let found = if is_on { read(port.as_ref(), &namespace).await } else { None };
                if found.is_some() || !is_on {
                    sender.send_if_modified(|known| std::mem::replace(known, found) != *known);
                }
                tokio::select! {
                    changed = is_enabled.changed() => if changed.is_err() { return },
                    () = sleep(READ_PERIOD), if is_on => {}
                }
            }
        };
        Self { values, _task: AbortOnDropHandle::new(tokio::spawn(follow)) }
    }
}

/// Returns the cluster's values, or `None` if the API server gave no answer. The hub then keeps the last ones.
pub(crate) async fn read(port: &dyn ClusterPort, namespace: &str) -> Option<PublishedValues> {
    let resource = ResourceType {
        group: String::new(),
        version: "v1".to_owned(),
        kind: "ConfigMap".to_owned(),
        plural: "configmaps".to_owned(),
        namespaced: true,
        watchable: true,
    };
    let target = Target { resource, namespace: namespace.to_owned(), name: VALUES_CONFIG_MAP.to_owned() };
    match port.get(&target).await {
        Ok(Some(config_map)) => Some(PublishedValues::of_config_map(&config_map)),
        Ok(None) => Some(PublishedValues::unavailable(ValueProblem::NoConfigMap)),
        Err(error) if error.code() == 403 => Some(PublishedValues::unavailable(ValueProblem::Forbidden)),
        Err(error) => {
            tracing::debug!(%error, "cannot read the cluster's values");
            None
        }
    }
}

/// Adds the values to the facts for a hub.
pub(crate) fn add_to_facts(values: Option<&PublishedValues>, facts: &mut Value) {
    if let Some(values) = values {
        json::set(facts, &[VALUES_FIELD], values.to_json());
    }
}
