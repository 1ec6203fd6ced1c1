//! Sync options from the Application, the operation and the resource. A resource's own options take precedence.

use crate::metadata::Metadata;

/// The annotation that contains a resource's own sync options.
pub const OPTIONS_ANNOTATION: &str = "argocd.argoproj.io/sync-options";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncOptions {
    entries: Vec<(String, String)>,
}

impl SyncOptions {
    /// Parses `Name=value` options. Later entries take precedence, so pass the operation's options after the
    /// Application's.
    #[must_use]
    pub fn new<'a>(options: impl IntoIterator<Item = &'a String>) -> Self {
        let entries = options.into_iter().filter_map(|option| split(option)).map(owned).collect();
        Self { entries }
    }

    /// Returns the value of an option, ignoring resource annotations.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        self.entries.iter().rev().find(|(known, _)| known == name).map(|(_, value)| &**value)
    }

    #[must_use]
    pub fn value_for<'a>(&'a self, object: &'a impl Metadata, name: &str) -> Option<&'a str> {
        on_object(object, name).or_else(|| self.value(name))
    }

    /// Returns whether an option has this value for a resource, whose own annotation takes precedence.
    #[must_use]
    pub fn is(&self, object: &impl Metadata, name: &str, value: &str) -> bool {
        self.value_for(object, name) == Some(value)
    }
}

/// Returns whether Windlass may take over other tools' fields. `ClientSideApplyMigration=false` disables this.
pub(crate) fn migrates(desired: &impl Metadata, options: &SyncOptions) -> bool {
    !options.is(desired, "ClientSideApplyMigration", "false")
}

/// Returns the value of an option in the resource's own `sync-options` annotation.
#[must_use]
pub fn on_object<'a>(object: &'a impl Metadata, name: &str) -> Option<&'a str> {
    let list = object.control_annotation(OPTIONS_ANNOTATION)?;
    list.split(',').filter_map(split).filter(|(known, _)| *known == name).map(|(_, value)| value).next_back()
}

fn split(option: &str) -> Option<(&str, &str)> {
    let (name, value) = option.split_once('=')?;
    Some((name.trim(), value.trim()))
}

fn owned((name, value): (&str, &str)) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn resource_options_take_precedence() {
        let options = SyncOptions::new(&["Prune=false".to_owned(), "Replace=true".to_owned()]);
        let plain = json!({});
        let own = json!({"metadata": {"annotations": {OPTIONS_ANNOTATION: "Prune=true, Validate=false"}}});
        assert!(options.is(&plain, "Prune", "false") && options.is(&own, "Prune", "true"));
        assert!(options.is(&own, "Validate", "false") && options.is(&own, "Replace", "true"));
    }
}
