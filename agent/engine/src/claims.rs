//! Recognizes the claims that Kubernetes has created for a StatefulSet. By default, only their names refer to it.

use serde_json::Value;
use windlass_formats::{json, time::Millis};

use crate::metadata::Metadata as _;

const CREATED: &[&str] = &["metadata", "creationTimestamp"];

/// The claims from one template of one StatefulSet, which are named `TEMPLATE-STATEFULSET-ORDINAL`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimSeries {
    namespace: String,
    prefix: String,
    /// The creation time of the StatefulSet. An older claim has the data of another StatefulSet with this name.
    since: String,
}

impl ClaimSeries {
    /// Returns the series of each claim template of a StatefulSet.
    pub fn of(workload: &Value) -> impl Iterator<Item = Self> {
        let templates = json::at(workload, &["spec", "volumeClaimTemplates"]).and_then(Value::as_array);
        templates.into_iter().flatten().map(|template| Self {
            namespace: workload.namespace().to_owned(),
            prefix: format!("{}-{}-", template.name(), workload.name()),
            since: json::text(workload, CREATED).to_owned(),
        })
    }

    /// Adds the claims that were created since `time`. Those of a preview outlast a StatefulSet that a sync has recreated.
    #[must_use]
    pub fn extended_to(self, time: Millis) -> Self {
        Self { since: self.since.min(time.rfc3339()), ..self }
    }

    #[must_use]
    pub fn contains(&self, claim: &Value) -> bool {
        let ordinal = claim.name().strip_prefix(&self.prefix);
        claim.namespace() == self.namespace
            && ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
            && json::text(claim, CREATED) >= self.since.as_str()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_series_has_only_the_numbered_claims_of_its_workload() {
        let object = |namespace: &str, name: &str| json!({"metadata": {"namespace": namespace, "name": name}});
        let mut workload = object("shop", "db");
        workload["spec"] = json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
        let series = ClaimSeries::of(&workload).next().unwrap();
        assert!(series.contains(&object("shop", "data-db-12")));
        for (namespace, name) in [("blog", "data-db-0"), ("shop", "data-db-backup-0"), ("shop", "data-db-")] {
            assert!(!series.contains(&object(namespace, name)), "{namespace}/{name}");
        }
    }

    #[test]
    fn a_series_has_no_claim_that_is_older_than_its_workload() {
        let object = |name: &str, day: u8| {
            json!({"metadata": {"name": name, "creationTimestamp": format!("2026-01-0{day}T00:00:00Z")},
                "spec": {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]}})
        };
        let series = ClaimSeries::of(&object("db", 2)).next().unwrap();
        assert_eq!([1, 2, 3].map(|day| series.contains(&object("data-db-0", day))), [false, true, true]);

        let series = ClaimSeries::of(&object("db", 3)).next().unwrap();
        let series = series.extended_to(Millis::parse_rfc3339("2026-01-02T00:00:00Z").unwrap());
        assert_eq!([1, 2, 3].map(|day| series.contains(&object("data-db-0", day))), [false, true, true]);
    }
}
