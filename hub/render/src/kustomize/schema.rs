//! The type information for strategic merge: which lists are merged, and by which keys.
//!
//! The built-in table comes from the Kubernetes 1.21 schema that Kustomize 5.8 embeds. A kustomization can supply its
//! own with `openapi.path`, which replaces or extends the built-in one. See [`BuiltIn`].

mod custom;
mod generated;
mod table;

use std::{cell::Cell, collections::BTreeMap};

use super::id::Gvk;
use crate::{error::Problem, reader};

/// A reference to a type, as an index into the built-in or the custom schema table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TypeRef {
    BuiltIn(usize),
    Custom(usize),
}

/// The schema type of a field, as far as strategic merge needs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FieldType {
    /// An object of a known type.
    Object(TypeRef),
    /// A list that a patch replaces. The item type is `None` if the items contain no mergeable lists.
    List(Option<TypeRef>),
    /// A list that is merged by key. If `keys` is empty, it is a list of scalars that is merged as a set.
    MergeList {
        /// The keys that identify an item.
        keys: Vec<String>,
        items: Option<TypeRef>,
    },
    /// A field that contains no mergeable lists.
    Leaf,
}

/// The merge schemas in use for a build: the built-in table and an optional custom one.
#[derive(Debug, Default)]
pub(super) struct Schema {
    custom: Option<Custom>,
    built_in: Cell<BuiltIn>,
    /// Whether a kustomization has already set `openapi`. Later settings are ignored.
    decided: bool,
}

/// How the built-in schema was used before a custom schema was set. Kustomize loads it lazily, and once loaded it stays
/// in effect next to the custom one.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum BuiltIn {
    /// The built-in schema was not used, so a custom schema replaces it.
    #[default]
    Unread,
    /// The scope of an uncommon kind was looked up. The built-in schema is then loaded after the custom one and takes
    /// precedence.
    Wanted,
    /// A merge has already loaded the built-in schema, so a custom schema takes precedence.
    Read,
}

/// A merge schema parsed from a kustomization's `openapi.path`.
#[derive(Debug, Default)]
struct Custom {
    types: Vec<CustomType>,
    kinds: BTreeMap<(String, String), TypeRef>,
    /// Whether each (apiVersion, kind) is namespaced, as derived from the schema's API paths.
    namespaced: BTreeMap<(String, String), bool>,
}

#[derive(Debug, Default)]
struct CustomType {
    fields: BTreeMap<String, FieldType>,
    /// The type of fields not listed in `fields`, from `additionalProperties`.
    other: Option<FieldType>,
}

impl Schema {
    pub(super) fn is_decided(&self) -> bool {
        self.decided
    }

    /// Selects the built-in schema for the whole build, so that later `openapi` settings are ignored.
    pub(super) fn keep_built_in(&mut self) {
        self.decided = true;
    }

    /// Parses an OpenAPI document and uses it as the build's custom schema.
    pub(super) fn set_custom(&mut self, file: &str, content: &[u8]) -> Result<(), Problem> {
        self.custom = Some(custom::parse(&reader::text(file, content)?)?);
        self.decided = true;
        Ok(())
    }

    /// Returns the merge schema type of a kind, or `None` if the kind is unknown.
    pub(super) fn of_kind(&self, api_version: &str, kind: &str) -> Option<TypeRef> {
        let built_in = || {
            let place = generated::KINDS
                .binary_search_by(|(version, name, _)| (*version, *name).cmp(&(api_version, kind)))
                .ok()?;
            generated::KINDS.get(place).map(|(_, _, index)| TypeRef::BuiltIn(*index))
        };
        let Some(custom) = &self.custom else {
            self.built_in.set(BuiltIn::Read);
            return built_in();
        };
        let own = || custom.kinds.get(&(api_version.to_owned(), kind.to_owned())).copied();
        match self.built_in.get() {
            BuiltIn::Unread => own(),
            BuiltIn::Wanted => built_in().or_else(own),
            BuiltIn::Read => own().or_else(built_in),
        }
    }

    /// Returns the type of the field `name` in the type `of`, or `None` if the schema does not list it.
    pub(super) fn field(&self, of: TypeRef, name: &str) -> Option<FieldType> {
        match of {
            TypeRef::Custom(index) => {
                let known = self.custom.as_ref()?.types.get(index)?;
                known.fields.get(name).or(known.other.as_ref()).cloned()
            }
            TypeRef::BuiltIn(index) => {
                let fields = generated::TYPES.get(index)?;
                fields.iter().find(|field| field.name == name).map(table::Field::to_type)
            }
        }
    }

    /// Returns whether the kind is known to be cluster-scoped.
    pub(super) fn is_cluster_scoped(&self, gvk: &Gvk) -> bool {
        if table::is_cluster_scoped(&gvk.group, &gvk.version, &gvk.kind) {
            return true;
        }
        let is_known = || table::is_namespaced(&gvk.group, &gvk.version, &gvk.kind);
        match &self.custom {
            Some(custom) => {
                custom.namespaced.get(&(gvk.api_version(), gvk.kind.clone())) == Some(&false) && !is_known()
            }
            None => {
                if self.built_in.get() == BuiltIn::Unread && !is_known() {
                    self.built_in.set(BuiltIn::Wanted);
                }
                false
            }
        }
    }
}
