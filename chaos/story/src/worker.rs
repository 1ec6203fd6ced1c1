//! The Pod of the chart's Deployment `worker`, in which commits add, remove, empty, reorder and change single fields.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    mem::discriminant,
};

use serde_json::{Value, json};
use windlass_test_support::{Edit, EditKind, Random, edits};

/// The fields that a Pod needs. The simulated API server validates nothing, so the story must keep them itself.
const REQUIRED: [&str; 6] = ["/containers", "/containers/0", "/name", "/image", "/containerPort", "/mountPath"];

/// The `spec` of a Pod template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodSpec(pub(crate) Value);

impl PodSpec {
    pub(crate) fn first() -> Self {
        let main = json!({
            "name": "main", "image": "worker:0", "args": ["--first", "--second"],
            "env": [{"name": "VERSION", "value": "1.1"}, {"name": "MEMORY", "value": "1Gi"}],
            "ports": [{"containerPort": 8080}], "securityContext": {"runAsUser": 1000},
            "volumeMounts": [{"name": "keys", "mountPath": "/keys", "readOnly": true}],
        });
        Self(json!({
            "initContainers": [{"name": "migrate", "image": "migrate:0"}, {"name": "warm", "image": "warm:0"}],
            "containers": [main],
            "tolerations": [{"key": "disk", "operator": "Exists", "effect": "NoSchedule"}],
            "volumes": [{"name": "keys", "secret": {"secretName": "keys"}}],
        }))
    }

    /// Returns a short name that differs for any two Pods.
    pub(crate) fn version(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.0.to_string().hash(&mut hasher);
        format!("worker:{:08x}", hasher.finish() >> 32)
    }

    /// Returns a random edit that leads to none of the `earlier` Pods. All kinds of edits are equally likely.
    pub(crate) fn pick_edit(&self, earlier: &[&Self], random: &mut Random) -> Option<Edit> {
        let optional = [
            ("/automountServiceAccountToken", json!(false)),
            ("/enableServiceLinks", json!(false)),
            ("/terminationGracePeriodSeconds", json!(0)),
            ("/containers/0/securityContext/allowPrivilegeEscalation", json!(false)),
            ("/containers/0/resources", json!({"limits": {"cpu": "500m"}})),
            ("/initContainers/0/securityContext", json!({"runAsUser": 0})),
            ("/volumes/0/secret/optional", json!(true)),
        ];
        let additions = optional.into_iter().filter_map(|(pointer, value)| Edit::adding(&self.0, pointer, value));
        let mut by_kind = BTreeMap::<EditKind, Vec<Edit>>::new();
        for edit in edits(&self.0).into_iter().chain(additions) {
            let is_required = REQUIRED.iter().any(|field| edit.pointer.ends_with(field));
            // An API server stores no null, and rejects a string in place of a number.
            let is_stored = edit.old.iter().zip(&edit.new).all(|(old, new)| discriminant(old) == discriminant(new));
            if edit.before == self.0 && !is_required && is_stored && earlier.iter().all(|it| it.0 != edit.after) {
                by_kind.entry(edit.kind).or_default().push(edit);
            }
        }
        let candidates = *random.try_pick(&Vec::from_iter(by_kind.values()))?;
        random.try_pick(candidates).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_series_of_edits_has_every_kind_and_never_repeats_a_pod() {
        let (mut random, mut pods, mut kinds) = (Random::new(1), vec![PodSpec::first()], BTreeSet::new());
        for _ in 0..25 {
            let edit = pods[pods.len() - 1].pick_edit(&Vec::from_iter(&pods), &mut random).unwrap();
            kinds.insert(edit.kind);
            pods.push(PodSpec(edit.after));
        }
        assert_eq!(kinds.len(), 6, "{kinds:?}");
        assert_eq!(BTreeSet::from_iter(pods.iter().map(PodSpec::version)).len(), pods.len());
    }
}
