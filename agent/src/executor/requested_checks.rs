//! The rollout checks that the cluster rules request. The executor publishes them, and [`crate::checks`] runs them.

use std::collections::BTreeMap;

use windlass_model::ids::{NamespacedName, Ordinal};
use windlass_protocol::{checks::CheckDefinition, rules::ClusterRules};

/// The Application, and the ordinal of its rolled-out manifests, that a set of checks applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CheckSubject {
    pub(crate) application: NamespacedName,
    pub(crate) uid: String,
    pub(crate) ordinal: Ordinal,
}

/// The checks that the hub currently requests, for each Application.
pub(crate) type RequestedChecks = BTreeMap<CheckSubject, Vec<CheckDefinition>>;

/// Returns the queries and probes that the cluster rules request. The reconcilers run the Jobs.
pub(crate) fn requested_checks(rules: &ClusterRules) -> RequestedChecks {
    let requested = rules.applications.iter().filter_map(|(name, own)| {
        let (assigned, (namespace, name)) = (own.asked.as_ref()?, name.split_once('/')?);
        let (application, uid) = (NamespacedName::new(namespace, name), own.uid.clone());
        let checks = rules.checks.get(&assigned.questions)?.iter().filter(|check| check.job().is_none());
        Some((CheckSubject { application, uid, ordinal: assigned.ordinal }, checks.cloned().collect()))
    });
    requested.collect()
}
