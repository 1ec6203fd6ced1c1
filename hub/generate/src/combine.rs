//! The `matrix` and `merge` generators, which combine the output of child generators.
//!
//! The second child of a matrix may use parameters of the first, and is then rendered and run once per parameter set. A
//! second child without template expressions runs only once.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use windlass_model::{
    ids::Digest,
    resource::{Generator, MatrixGenerator, MergeGenerator, parse},
};

use super::{
    Engine, Fingerprint, GenerateCause, Inputs, ParameterSets, Size,
    engine::{Template, digest},
    produce,
};

/// The generator types whose `values` may refer to the generator's own parameters.
const WITH_VALUES: [&str; 7] =
    ["clusterDecisionResource", "clusters", "git", "oci", "plugin", "pullRequest", "scmProvider"];

/// The generator types that contain child generators.
const NESTING: [&str; 2] = ["matrix", "merge"];

/// Runs a matrix generator, combining each parameter set of the first child with each set of the second.
pub(super) fn matrix<'a>(
    generator: &MatrixGenerator,
    inputs: &Inputs<'a>,
    depth: usize,
) -> Result<ParameterSets<'a>, GenerateCause> {
    let [first, second] = generator.generators.as_slice() else {
        let few = generator.generators.len() < 2;
        return Err(GenerateCause::Children { problem: if few { FEW_IN_MATRIX } else { MANY_IN_MATRIX } });
    };
    let first = child("matrix", 0, first, inputs, depth)?;
    let at = |cause| GenerateCause::child("matrix", 1, cause);
    let (mut template, mut once) = (None, None);
    if !first.is_empty() {
        if second.0.to_string().contains("{{") {
            template = Some(Child::new(second, &inputs.engine).map_err(at)?);
        } else {
            once = Some(child("matrix", 1, second, inputs, depth)?);
        }
    }
    let mut result = ParameterSets::new(inputs.budget);
    for set in first.iter() {
        let rendered = match &template {
            Some(template) => {
                let generator = template.render(&set.parameters, inputs).map_err(at)?;
                let outer = inputs.templated_lists.replace(Some(template.lists));
                let sets = child("matrix", 1, &generator, inputs, depth);
                inputs.templated_lists.set(outer);
                Some(sets?)
            }
            None => None,
        };
        for other in rendered.as_ref().or(once.as_ref()).into_iter().flat_map(ParameterSets::iter) {
            if result.len() == inputs.limits.applications {
                let limit = inputs.limits.applications;
                return Err(GenerateCause::Limit { name: "Applications", limit });
            }
            let elements = set.elements.iter().chain(&other.elements).copied().collect();
            result.push(inputs.engine.multiply(&set.parameters, &other.parameters)?, elements)?;
        }
    }
    Ok(result)
}

const FEW_IN_MATRIX: &str = "found less than two generators, Matrix support only two";
const MANY_IN_MATRIX: &str = "found more than two generators, Matrix support only two";
const FEW_IN_MERGE: &str = "found less than two generators, Merge requires two or more";
const NO_MERGE_KEYS: &str = "no merge keys were specified, Merge requires at least one";

/// Runs a merge generator. Returns the first child's parameter sets in order, each overridden by the sets of later
/// children that have the same merge key values.
pub(super) fn merge<'a>(
    generator: &MergeGenerator,
    inputs: &Inputs<'a>,
    depth: usize,
) -> Result<ParameterSets<'a>, GenerateCause> {
    let [first, others @ ..] = generator.generators.as_slice() else {
        return Err(GenerateCause::Children { problem: FEW_IN_MERGE });
    };
    if others.is_empty() {
        return Err(GenerateCause::Children { problem: FEW_IN_MERGE });
    }
    if generator.merge_keys.is_empty() {
        return Err(GenerateCause::Children { problem: NO_MERGE_KEYS });
    }
    let mut result = child("merge", 0, first, inputs, depth)?;
    let places = by_key(&result, &generator.merge_keys, inputs)?;
    for (index, other) in others.iter().enumerate() {
        let sets = child("merge", index + 1, other, inputs, depth)?;
        for (key, place) in by_key(&sets, &generator.merge_keys, inputs)? {
            if let (Some(base), Some(set)) = (places.get(&key), sets.get(place)) {
                result.update(*base, |base| {
                    inputs.engine.override_with(&mut base.parameters, &set.parameters);
                    base.elements.extend(&set.elements);
                })?;
            }
        }
    }
    Ok(result)
}

/// Maps the digest of each set's merge key values to the index of the set. Fails if two sets have the same values.
fn by_key(
    sets: &ParameterSets<'_>,
    keys: &[String],
    inputs: &Inputs<'_>,
) -> Result<BTreeMap<Digest, usize>, GenerateCause> {
    let mut places = BTreeMap::new();
    for (index, set) in sets.iter().enumerate() {
        let key: BTreeMap<&str, Option<&Value>> =
            keys.iter().map(|key| (key.as_str(), inputs.engine.lookup(&set.parameters, key))).collect();
        let key = json!(key).to_string();
        inputs.budget.check_parameter_set(Size::of_bytes(key.len()))?;
        inputs.budget.charge_work(Size::of_bytes(key.len()))?;
        // Every key repeats the names of all merge keys, so only its digest is kept.
        if places.insert(Digest::of(key.as_bytes()), index).is_some() {
            return Err(GenerateCause::MergeKeyTwice { key });
        }
    }
    Ok(places)
}

/// Runs a child generator and returns its parameter sets. As in Argo CD, the child's own `template` is ignored.
fn child<'a>(
    parent: &'static str,
    index: usize,
    generator: &Value,
    inputs: &Inputs<'a>,
    depth: usize,
) -> Result<ParameterSets<'a>, GenerateCause> {
    let at = |cause| GenerateCause::child(parent, index, cause);
    let parsed = parse::<Generator>("", generator)
        .map_err(|error| at(GenerateCause::Element { path: error.path, message: error.message }))?;
    let produced = inputs.inside(&format!("{parent}[{index}]"), || produce(&parsed.value, inputs, depth + 1));
    let mut produced = produced.map_err(|(_, cause)| at(cause))?;
    if produced.len() > 1 {
        return Err(at(GenerateCause::Children { problem: "found more than one generator in one entry" }));
    }
    Ok(produced.pop().map_or_else(|| ParameterSets::new(inputs.budget), |one| one.sets))
}

/// The second child of a matrix, parsed as a template over the first child's parameters.
struct Child {
    template: Template,
    /// The path and content of each `values` string. They are rendered separately, because they may also refer to the
    /// child's own parameters.
    values: Vec<(Vec<String>, String)>,
    /// The child's selector, which is not rendered, as in Argo CD.
    selector: Option<Value>,
    /// The fingerprint of the lists in the child, as they are written in the spec.
    lists: Fingerprint,
}

impl Child {
    fn new(generator: &Value, engine: &Engine) -> Result<Self, GenerateCause> {
        let lists = Fingerprint::of_templated_lists(generator);
        let mut generator = generator.clone();
        let selector = generator.as_object_mut().and_then(|map| map.remove("selector"));
        let mut values = Vec::new();
        take_values(&mut generator, &mut Vec::new(), &mut values);
        Ok(Self { template: engine.template(generator)?, values, selector, lists })
    }

    fn render(&self, set: &Map<String, Value>, inputs: &Inputs<'_>) -> Result<Value, GenerateCause> {
        let mut generator = self.template.render(set, digest(set), &inputs.limits.template)?;
        let mut size = Size::of(&generator);
        for (path, text) in &self.values {
            let text = inputs.engine.render_known(text, set, &inputs.limits.template)?;
            size = size + Size::of_bytes(text.len());
            inputs.budget.check_parameter_set(size)?;
            let place = path.iter().try_fold(&mut generator, |place, key| match place {
                Value::Object(map) => Some(map.entry(key.clone()).or_insert_with(|| json!({}))),
                Value::Array(items) => items.get_mut(key.parse::<usize>().ok()?),
                _ => None,
            });
            if let Some(place) = place {
                *place = Value::String(text);
            }
        }
        inputs.budget.charge_work(size)?;
        if let (Some(selector), Value::Object(map)) = (&self.selector, &mut generator) {
            map.insert("selector".to_owned(), selector.clone());
        }
        Ok(generator)
    }
}

/// Moves the `values` strings of a generator and its children into `taken`. Other value types stay in place and cause
/// an error later.
fn take_values(generator: &mut Value, path: &mut Vec<String>, taken: &mut Vec<(Vec<String>, String)>) {
    let Value::Object(kinds) = generator else { return };
    for (kind, inner) in kinds.iter_mut() {
        path.push(kind.clone());
        if WITH_VALUES.contains(&kind.as_str()) {
            if let Some(Value::Object(values)) = inner.get_mut("values") {
                values.retain(|key, value| {
                    let Value::String(text) = value else { return true };
                    let place = path.iter().cloned().chain(["values".to_owned(), key.clone()]).collect();
                    taken.push((place, std::mem::take(text)));
                    false
                });
            }
        } else if NESTING.contains(&kind.as_str())
            && let Some(Value::Array(children)) = inner.get_mut("generators")
        {
            path.push("generators".to_owned());
            for (index, child) in children.iter_mut().enumerate() {
                path.push(index.to_string());
                take_values(child, path, taken);
                path.pop();
            }
            path.pop();
        }
        path.pop();
    }
}
