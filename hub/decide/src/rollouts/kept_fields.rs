//! Compares the manifests of three bundles field by field, to find what a version keeps of a change that was rolled back.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use windlass_model::manifest::ResourceKey;
use windlass_rollout::{KeptFields, kept_fields};

/// The length and the characters of the hash that Kustomize appends to the name of a generated object.
const HASH_LENGTH: usize = 10;
const HASH_CHARACTERS: &str = "2456789bcdfghkmt";
/// The number of fields that a result names.
const PATHS_MAX: usize = 8;

/// Returns what `candidate` keeps of the change from `good` to `bad`. An added or removed object counts as a field too.
pub(super) fn of_manifests(good: &[Value], bad: &[Value], candidate: &[Value]) -> KeptFields {
    let [good, bad, candidate] = [good, bad, candidate].map(by_identity);
    let keys: BTreeSet<&ResourceKey> = good.keys().chain(bad.keys()).collect();
    let object =
        |is_kept: bool, is_partial| KeptFields { paths: Vec::from_iter(is_kept.then(String::new)), is_partial };
    let mut found = KeptFields::default();
    for key in keys.into_iter().filter(|key| good.get(*key) != bad.get(*key)) {
        let kept =
            match [&good, &bad, &candidate].map(|objects| objects.get(key).map(Vec::as_slice).unwrap_or_default()) {
                [_, [], candidate] => object(candidate.is_empty(), !candidate.is_empty()),
                [[good], [bad], [candidate]] => kept_fields(good, bad, candidate),
                [[], [bad], [candidate]] => object(true, kept_fields(&Value::Null, bad, candidate).is_partial),
                // The candidate has removed the object, or several objects have its key.
                [good, bad, candidate] => object(!candidate.is_empty() && candidate != good, candidate != bad),
            };
        found.is_partial |= kept.is_partial;
        found.paths.extend(kept.paths.iter().map(|path| format!("{} {} {path}", key.kind, key.name).trim().to_owned()));
        found.paths.truncate(PATHS_MAX);
    }
    found
}

/// Groups manifests by a key that an edit of their content does not change.
fn by_identity(manifests: &[Value]) -> BTreeMap<ResourceKey, Vec<&Value>> {
    let is_hash = |text: &str| text.len() == HASH_LENGTH && text.chars().all(|it| HASH_CHARACTERS.contains(it));
    let mut objects: BTreeMap<ResourceKey, Vec<&Value>> = BTreeMap::new();
    for manifest in manifests {
        let mut key = ResourceKey::of(manifest);
        let stem = key.name.rsplit_once('-').filter(|(_, suffix)| is_hash(suffix)).map(|(stem, _)| stem.len());
        key.name.truncate(stem.unwrap_or(usize::MAX));
        objects.entry(key).or_default().push(manifest);
    }
    objects
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn keeps_change(good: &Value, bad: &Value, candidate: &Value) -> bool {
        !kept_fields(good, bad, candidate).paths.is_empty()
    }

    fn keeps_any_field(good: &[Value], bad: &[Value], candidate: &[Value]) -> bool {
        !of_manifests(good, bad, candidate).paths.is_empty()
    }

    #[test]
    fn kept_fields_are_named_and_other_edits_leave_the_change_whole() {
        let [good, bad] = [[1, 1, 0, 1, 1, 1, 1, 1], [2, 1, 1, 1, 1, 1, 1, 1]].map(|it| bundle(it, false));
        let fixed = of_manifests(&good, &bad, &bundle([3, 1, 1, 1, 1, 1, 1, 1], false));
        assert_eq!(fixed.paths, ["Deployment web spec.containers[main].env[LEVEL].value"]);
        assert!(fixed.is_partial);
        let whole = of_manifests(&good, &bad, &bundle([2, 2, 1, 2, 2, 2, 1, 1], true));
        assert_eq!((whole.paths.len(), whole.is_partial), (2, false));
    }

    /// The number of settings of [`bundle`].
    const SETTINGS: usize = 8;

    /// Renders independent settings in each of the shapes that manifests have. Zero leaves a setting out.
    fn bundle(settings: [u8; SETTINGS], is_reversed: bool) -> Vec<Value> {
        let [image, replicas, level, region, flag, line, host, port] = settings.map(|it| (it > 0).then_some(it));
        let list = |items: Vec<Option<Value>>| {
            let mut items: Vec<Value> = items.into_iter().flatten().collect();
            if is_reversed {
                items.reverse();
            }
            items
        };
        let variable = |name: &str, value: Option<u8>| value.map(|it| json!({"name": name, "value": it}));
        let mut main = json!({
            "name": "main",
            "env": list(vec![variable("FIXED", Some(1)), variable("LEVEL", level), variable("REGION", region)]),
            "args": list(vec![Some(json!("run")), flag.map(|it| json!(format!("--flag={it}")))]),
        });
        image.into_iter().for_each(|it| main["image"] = json!(format!("web:{it}")));
        let mut rule = json!({"path": "/"});
        host.into_iter().for_each(|it| rule["host"] = json!(it));
        port.into_iter().for_each(|it| rule["port"] = json!(it));
        let mut spec = json!({"containers": list(vec![Some(main), Some(json!({"name": "proxy"}))]), "rules": [rule]});
        replicas.into_iter().for_each(|it| spec["replicas"] = json!(it));
        let text = format!("first\n{}last\n", line.map(|it| format!("line {it}\n")).unwrap_or_default());
        let name = format!("settings-bbbbbbbbb{}", 4 + line.unwrap_or_default());
        vec![
            json!({"kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}),
            json!({"kind": "ConfigMap", "metadata": {"name": name}, "data": {"file": text}}),
        ]
    }

    fn document() -> impl Strategy<Value = Value> {
        let leaves = vec![json!(null), json!(1), json!("a"), json!("b"), json!("a\nb"), json!("b\na")];
        prop::sample::select(leaves).prop_recursive(4, 24, 3, |inner| {
            let field = prop::sample::select(vec!["name".to_owned(), "x".to_owned(), "y".to_owned()]);
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..3).prop_map(Value::Array),
                prop::collection::btree_map(field, inner, 0..3).prop_map(|fields| json!(fields)),
            ]
        })
    }

    proptest! {
        #[test]
        fn the_bad_document_is_blocked_and_the_good_one_is_not(good in document(), bad in document()) {
            prop_assert_eq!(keeps_change(&good, &bad, &bad), good != bad);
            prop_assert!(!keeps_change(&good, &bad, &good));
        }

        #[test]
        fn no_other_edit_brings_back_a_setting(
            [good, bad, other] in prop::array::uniform3(prop::array::uniform8(0..4_u8)),
            kept in 0..SETTINGS,
            is_reversed in any::<bool>(),
        ) {
            prop_assume!(good[kept] != bad[kept]);
            let candidate = std::array::from_fn(|at| if at == kept { bad[at] } else { other[at] });
            prop_assert!(keeps_any_field(&bundle(good, false), &bundle(bad, false), &bundle(candidate, is_reversed)));
        }

        #[test]
        fn replacing_every_changed_setting_is_a_fix(
            [good, bad, other] in prop::array::uniform3(prop::array::uniform8(1..4_u8)),
            restores in prop::array::uniform8(any::<bool>()),
        ) {
            let fix = |at: usize| if good[at] == bad[at] { other[at] } else if restores[at] { good[at] } else { 4 };
            let [good, bad, candidate] = [good, bad, std::array::from_fn(fix)].map(|it| bundle(it, false));
            prop_assert!(!keeps_any_field(&good, &bad, &candidate));
        }
    }

    #[test]
    fn an_added_or_removed_object_must_be_undone() {
        let objects = |text: &str| -> Vec<Value> {
            let object = |(name, value): (&str, &str)| json!({"metadata": {"name": name}, "data": value});
            text.split_whitespace().filter_map(|it| it.split_once('=')).map(object).collect()
        };
        for (good, bad, candidate, is_kept) in [
            ("a=1", "a=1 b=1", "a=2 b=2", true),
            ("a=1", "a=1 b=1", "a=2", false),
            ("a=1 b=1", "a=1", "a=2", true),
            ("a=1 b=1", "a=1", "a=1 b=2", false),
            ("a=1 b=1", "a=1 b=2", "a=1", false),
        ] {
            assert_eq!(
                keeps_any_field(&objects(good), &objects(bad), &objects(candidate)),
                is_kept,
                "{bad} {candidate}"
            );
        }
    }
}
