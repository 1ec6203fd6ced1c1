//! The Kustomize transformers. Each is configured once and then applied to all resources of a kustomization.

mod images;
mod metadata;
mod namespace;
mod patches;

use std::{collections::BTreeMap, sync::Arc};

use windlass_formats::yaml::{Node, Scalar, Tag};

pub(super) use self::{images::split as split_image, namespace::Subjects, patches::PatchSet};
use super::{
    fields::{Create, set_scalar, split_path},
    fieldspec::FieldSpecs,
    file::{Image, Replacement, Replica, Selector},
    hash,
    origin::Origin,
    replacement,
    resource_map::ResourceMap,
    schema::Schema,
};
use crate::{error::Problem, reader::Reader};

/// A built-in Kustomize transformer with its settings.
pub(super) enum Transformer {
    Patches(PatchSet),
    Namespace { namespace: String, specs: FieldSpecs, subjects: Subjects, unset_only: bool },
    Prefix { prefix: String, specs: FieldSpecs },
    Suffix { suffix: String, specs: FieldSpecs },
    Labels { pairs: BTreeMap<String, String>, specs: FieldSpecs },
    Replicas { replica: Replica, specs: FieldSpecs },
    Images { images: Vec<Image>, specs: FieldSpecs },
    Replacements(Vec<Replacement>),
    Hash,
    ValueAdd { value: String, targets: Vec<ValueTarget> },
}

/// A target of a `ValueAddTransformer`.
pub(super) struct ValueTarget {
    pub(super) selector: Option<Selector>,
    pub(super) field_path: String,
    pub(super) position: usize,
}

/// A transformer and the origin of its configuration, for `buildMetadata`.
pub(super) struct ConfiguredTransformer {
    pub(super) transformer: Transformer,
    pub(super) origin: Option<Arc<Origin>>,
}

impl ConfiguredTransformer {
    /// Applies the transformer and drops deleted resources. If origins are tracked, the transformation is recorded in
    /// every resource.
    pub(super) fn apply(&self, map: &mut ResourceMap, schema: &Schema, reader: &mut Reader<'_>) -> Result<(), Problem> {
        map.forget_identities();
        self.transformer.apply(map, schema, reader)?;
        if let Some(origin) = &self.origin {
            // Resources that a patch deleted are still in the list as nulls and cannot be annotated.
            for resource in map.list.iter_mut().filter(|resource| !resource.node.is_null()) {
                match resource.origin {
                    None => resource.origin = Some(Origin::clone(origin)),
                    Some(_) => resource.transformations.push(Origin::clone(origin)),
                }
                // Kustomize records this in an annotation, which converts all annotation values to strings.
                let annotations = resource.annotations();
                super::resource::set_metadata_map(&mut resource.node, "annotations", &annotations)?;
            }
        }
        map.drop_empties();
        Ok(())
    }
}

impl ConfiguredTransformer {
    /// Returns the transformer's cost for the step limit: the number of resource visits that it makes on `map`.
    pub(super) fn steps(&self, map: &ResourceMap) -> usize {
        let each = match &self.transformer {
            Transformer::Patches(patches) => patches.len(),
            Transformer::Replacements(replacements) => {
                let targets = |one: &Replacement| one.targets.as_ref().map_or(0, Vec::len).saturating_add(1);
                replacements.iter().map(targets).sum()
            }
            Transformer::ValueAdd { targets, .. } => targets.len(),
            Transformer::Labels { pairs, .. } => pairs.len(),
            Transformer::Images { images, .. } => images::visits(images),
            Transformer::Namespace { .. }
            | Transformer::Prefix { .. }
            | Transformer::Suffix { .. }
            | Transformer::Replicas { .. }
            | Transformer::Hash => 1,
        };
        each.saturating_mul(map.list.len())
    }

    /// Runs the transformer as a validator, on a copy of the resources.
    ///
    /// # Errors
    /// The transformer fails or changes a resource.
    pub(super) fn check(&self, map: &ResourceMap, schema: &Schema, reader: &mut Reader<'_>) -> Result<(), Problem> {
        let mut copy = ResourceMap::of(map.list.clone());
        self.transformer.apply(&mut copy, schema, reader)?;
        let same = copy.list.len() == map.list.len()
            && copy.list.iter().zip(&map.list).all(|(after, before)| after.node == before.node);
        if same {
            return Ok(());
        }
        Err(Problem::patch("validator shouldn't modify the resource map").in_field("validators"))
    }
}

impl Transformer {
    /// Returns the number of bytes that the transformer may add to each resource. Patches, replacements and images track
    /// their own growth.
    fn text_bytes(&self) -> usize {
        match self {
            Self::Namespace { namespace: text, .. }
            | Self::Prefix { prefix: text, .. }
            | Self::Suffix { suffix: text, .. } => text.len(),
            Self::ValueAdd { value, targets } => value.len().saturating_mul(targets.len()),
            Self::Labels { pairs, .. } => pairs.iter().map(|(key, value)| key.len() + value.len()).sum(),
            Self::Patches(_) | Self::Replacements(_) | Self::Replicas { .. } | Self::Images { .. } | Self::Hash => 0,
        }
    }

    fn apply(&self, map: &mut ResourceMap, schema: &Schema, reader: &mut Reader<'_>) -> Result<(), Problem> {
        reader.charge_bytes(self.text_bytes().saturating_mul(map.list.len()))?;
        match self {
            Self::Patches(patches) => patches.apply(map, schema, reader),
            Self::Namespace { namespace, specs, subjects, unset_only } => {
                namespace::apply(map, schema, namespace, specs, *subjects, *unset_only)
            }
            Self::Prefix { prefix, specs } => metadata::prefix(map, schema, prefix, specs),
            Self::Suffix { suffix, specs } => metadata::suffix(map, schema, suffix, specs),
            Self::Labels { pairs, specs } => metadata::pairs(map, schema, pairs, specs),
            Self::Replicas { replica, specs } => replicas(map, schema, replica, specs),
            Self::Images { images, specs } => images::apply(map, schema, images, specs, reader),
            Self::Replacements(replacements) => replacement::apply(map, schema, replacements, reader),
            Self::Hash => add_hashes(map, schema),
            Self::ValueAdd { value, targets } => add_value(map, schema, value, targets),
        }
    }
}

/// Appends a content hash to the name of every generated resource that needs one.
pub(super) fn add_hashes(map: &mut ResourceMap, schema: &Schema) -> Result<(), Problem> {
    for resource in map.list.iter_mut().filter(|resource| resource.needs_hash) {
        let suffix = hash::suffix(&resource.node)?;
        resource.store_previous()?;
        let name = format!("{}-{suffix}", resource.id.name);
        resource.set_name(&name, schema)?;
    }
    Ok(())
}

fn replicas(map: &mut ResourceMap, schema: &Schema, replica: &Replica, specs: &FieldSpecs) -> Result<(), Problem> {
    let mut found = false;
    for spec in specs.0.iter() {
        let fits = |id: &super::id::ResourceId| id.name == replica.name && id.gvk.is_selected(&spec.gvk);
        for place in map.positions_by_any_id(schema, fits) {
            found = true;
            let Some(resource) = map.list.get_mut(place) else { continue };
            spec.apply(&mut resource.node, &resource.id, Create::Scalar, &mut |node| {
                set_scalar(node, Scalar::typed(replica.count.to_string(), Tag::Int))
            })?;
        }
    }
    if found {
        return Ok(());
    }
    let kinds: Vec<String> = specs.0.iter().map(|spec| spec.gvk.to_string()).collect();
    Err(Problem::patch(format!(
        "resource with name {} does not match a config with the following GVK [{}]",
        replica.name,
        kinds.join(" ")
    ))
    .in_field("replicas"))
}

fn add_value(map: &mut ResourceMap, schema: &Schema, value: &str, targets: &[ValueTarget]) -> Result<(), Problem> {
    for target in targets {
        let places = match &target.selector {
            None => (0..map.list.len()).collect(),
            Some(selector) => map.select(selector, schema)?,
        };
        for place in places {
            let Some(resource) = map.list.get_mut(place) else { continue };
            if target.field_path == "metadata/namespace" {
                namespace::set(resource, value, &FieldSpecs::default(), Subjects::DefaultOnly, false)?;
            } else {
                set_path(&mut resource.node, target, value)?;
            }
            resource.refresh(schema);
        }
    }
    Ok(())
}

fn set_path(node: &mut Node, target: &ValueTarget, value: &str) -> Result<(), Problem> {
    let path = split_path(&target.field_path, '/');
    let mut here = node;
    for (index, part) in path.iter().enumerate() {
        let create = if index + 1 == path.len() { Create::Scalar } else { Create::Mapping };
        here = match super::fields::lookup_or_create(here, part, create)? {
            Some(child) => child,
            None => return Ok(()),
        };
    }
    let Node::Scalar(old) = here else { return Err(super::fields::wrong_kind("ScalarNode", here)) };
    let text = match target.position {
        0 => value.to_owned(),
        position => insert_part(&old.text, position - 1, value),
    };
    set_scalar(here, Scalar::untyped(text))
}

/// Inserts the segment `part` into `path` at `position`. A position past the end appends it.
fn insert_part(path: &str, position: usize, part: &str) -> String {
    let absolute = path.starts_with('/');
    let mut parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    parts.insert(position.min(parts.len()), part);
    let joined = parts.join("/");
    if absolute { format!("/{joined}") } else { joined }
}
