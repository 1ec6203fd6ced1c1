//! What is read from the text of an object once, and then known: lists ask it of all objects, again and again.

use std::sync::OnceLock;

use serde::Deserialize;
use windlass_protocol::resource::Kind;

use super::ObjectRecord;
use crate::summary;

/// No part of the state. A clone is empty, since it may be given another text.
#[derive(Debug, Default)]
pub struct Known {
    project: OnceLock<Box<str>>,
    summary: OnceLock<Option<Box<str>>>,
}

impl ObjectRecord {
    /// `spec.project`, or `default`.
    #[must_use]
    pub fn project(&self) -> &str {
        #[derive(Deserialize)]
        struct Object {
            spec: Spec,
        }
        #[derive(Deserialize)]
        struct Spec {
            project: Box<str>,
        }
        self.known.project.get_or_init(|| {
            let named = serde_json::from_str::<Object>(&self.body).ok().map(|object| object.spec.project);
            named.filter(|name| !name.is_empty()).unwrap_or_else(|| "default".into())
        })
    }

    /// Its [`summary::of`]; `kind` is that of its key.
    #[must_use]
    pub fn summary(&self, kind: Kind) -> Option<&str> {
        self.known.summary.get_or_init(|| summary::of(kind, &self.body).map(|text| text.as_str().into())).as_deref()
    }
}

impl Clone for Known {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for Known {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Known {}
