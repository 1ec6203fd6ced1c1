//! The limits and delays that apply to all Applications of one agent, with their defaults.

use std::sync::Arc;

use windlass_formats::time::Millis;

use crate::{
    applied::RecordKey,
    customizations::Customizations,
    extension::{Extension, NoExtension},
};

/// The settings and interpreters that all [`crate::Reconciler`]s of one process share.
#[derive(Clone, Debug)]
pub struct Environment {
    pub settings: Settings,
    /// The resource settings from `argocd-cm`, as sent by the hub.
    pub customizations: Arc<Customizations>,
    pub extension: Arc<dyn Extension>,
    /// The key for the records of the last apply. The default is no secret, and is meant for simulations. With `None`,
    /// objects get no record, which suits the hub's own API: it stores manifests as they are.
    pub record_key: Option<RecordKey>,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            settings: Settings::default(),
            customizations: Arc::default(),
            extension: Arc::new(NoExtension),
            record_key: Some(RecordKey::default()),
        }
    }
}

/// The limits and delays of the sync engine.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The maximum number of concurrent actions for one Application. The default of 16 keeps a small API server
    /// responsive.
    pub concurrency: usize,
    /// The delay between two sync waves, which gives controllers time to observe the first. Argo CD uses 2 s.
    pub wave_delay: Millis,
    /// The delay before the second self-heal of the same resource. Argo CD's self-heal backoff starts at 2 s.
    pub heal_initial: Millis,
    /// The maximum delay between two self-heals of the same resource.
    pub heal_max: Millis,
    /// The time without a self-heal after which a resource's backoff is reset.
    pub heal_cooldown: Millis,
    /// The first retry delay when the API server is unavailable. It doubles with each failure.
    pub unavailable_initial: Millis,
    /// The maximum retry delay when the API server is unavailable.
    pub unavailable_max: Millis,
    /// How long a sync waits for a temporary condition, such as a CRD that is not served yet or a terminating
    /// namespace, before the resource fails.
    pub crd_timeout: Millis,
    /// The delay from the start of a sync to its first prune. If a commit moves a resource to another Application, that
    /// Application's update arrives slightly later.
    pub prune_delay: Millis,
    /// A sync needs approval if it prunes more than this number of resources and also exceeds `prune_percent`.
    pub prune_budget: usize,
    /// A sync needs approval if it prunes more than this percentage of the managed resources and also exceeds
    /// `prune_budget`.
    pub prune_percent: usize,
    /// Whether the engine lists the Pods of unhealthy workloads to report the cause. Simulations without Pods disable
    /// this.
    pub looks_at_pods: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            concurrency: 16,
            wave_delay: Millis(2_000),
            heal_initial: Millis(2_000),
            heal_max: Millis(300_000),
            heal_cooldown: Millis(330_000),
            unavailable_initial: Millis(500),
            unavailable_max: Millis(30_000),
            crd_timeout: Millis(60_000),
            prune_delay: Millis(0),
            prune_budget: 5,
            prune_percent: 50,
            looks_at_pods: false,
        }
    }
}
