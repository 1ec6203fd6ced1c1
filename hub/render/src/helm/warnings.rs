//! Helm's warnings about values that do not have the intended effect. They help explain why a subchart is enabled or
//! disabled.

use std::sync::{Arc, Mutex, PoisonError};

use windlass_template::go::{Map, Value};

use super::{chart::Chart, metadata::Dependency, values};

/// A collector of deduplicated Helm warnings. Warnings contain key paths but no values, which may be secret.
#[derive(Clone, Debug, Default)]
pub struct HelmWarnings(Arc<Mutex<Vec<String>>>);

impl HelmWarnings {
    /// Returns and clears the collected warnings.
    #[must_use]
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn add(&self, warning: String) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !known.contains(&warning) {
            known.push(warning);
        }
    }

    /// Warns about dependency tags and conditions that are not booleans. `all` contains the values of all charts, and
    /// `path` is this chart's key prefix in them.
    pub(super) fn switches(&self, listed: &[Dependency], all: &Map, path: &str) {
        let is_bool = |value: &Value| matches!(value, Value::Bool(_));
        for dependency in listed {
            let told = |what: String| self.add(format!("returned non-bool value {what} chart={}", dependency.name));
            let tags = values::table(all, "tags").unwrap_or_else(|_| values::empty());
            for tag in &dependency.tags {
                if tags.get(tag.as_bytes()).is_some_and(|value| !is_bool(&value)) {
                    told(format!("tag={tag}"));
                }
            }
            for condition in dependency.condition.trim().split(',').filter(|condition| !condition.is_empty()) {
                match values::leaf(all, &format!("{path}{condition}")) {
                    None => {}
                    Some(value) if is_bool(&value) => break,
                    Some(_) => told(format!("path={condition}")),
                }
            }
        }
    }

    /// Warns where a map overrides a non-map default, or the reverse, in a chart and its subcharts.
    pub(super) fn tables(&self, chart: &Chart, given: &Map, above: &str) {
        let name = format!("{above}{}", chart.name());
        for (key, default) in values::entries(&chart.values) {
            let Some(Value::Map(given)) = given.get(key.bytes()) else { continue };
            let path = format!("{name}.{}", key.to_str());
            match default {
                Value::Nil => {}
                Value::Map(default) => self.below(&default, &given, &path),
                _ => self.add(format!("skipped value for {path}: Not a table.")),
            }
        }
        for subchart in &chart.dependencies {
            if let Some(Value::Map(own)) = given.get(subchart.name().as_bytes()) {
                self.tables(subchart, &own, &format!("{name}."));
            }
        }
    }

    fn below(&self, defaults: &Map, given: &Map, path: &str) {
        for (key, default) in values::entries(defaults) {
            let path = format!("{path}.{}", key.to_str());
            match (default, given.get(key.bytes())) {
                (_, None | Some(Value::Nil)) | (Value::Nil, _) => {}
                (Value::Map(default), Some(Value::Map(given))) => self.below(&default, &given, &path),
                (Value::Map(_), Some(_)) => self.add(format!("cannot overwrite table with non table for {path}")),
                (_, Some(Value::Map(_))) => {
                    self.add(format!("destination for {path} is a table. Ignoring non-table value"));
                }
                _ => {}
            }
        }
    }
}
