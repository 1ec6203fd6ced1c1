//! Ranks the change that a resume would make by the harm that it can do.

use std::cmp::Ordering;

use serde::Serialize;
use serde_json::Value;
use windlass_formats::semver::Version;

use crate::rollouts::ResourceDiff;

/// The fields whose value ends with a version: of an image, of a child Application's source, and of a chart's image.
const VERSION_FIELDS: [&str; 3] = ["image", "targetRevision", "tag"];

/// The most harmful part of the change that a resume would make. The order is that of a review.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum ResumeEffect {
    /// Applications, or resources that may contain data, are deleted.
    Deletion,
    /// Other resources are deleted.
    Prune,
    Downgrade,
    Unknown,
    Change,
    None,
}

impl ResumeEffect {
    /// Returns the effect of changing resources. `prunes` is whether removed ones are deleted.
    pub(super) fn of(resources: &[ResourceDiff], prunes: bool) -> Self {
        let of_one = |ResourceDiff { states, .. }: &ResourceDiff| match &states.after {
            Value::Null if prunes => Self::Prune,
            after if lowers_version(&states.before, after) => Self::Downgrade,
            _ => Self::Change,
        };
        resources.iter().map(of_one).min().unwrap_or(Self::None)
    }
}

/// Returns whether a field that names a version has a lower one afterwards.
fn lowers_version(before: &Value, after: &Value) -> bool {
    let version = |text: &str| {
        let (name, version) = text.split('@').next().and_then(|it| it.rsplit_once(':')).unwrap_or(("", text));
        Some((name.to_owned(), Version::parse(version).ok()?))
    };
    let mut pending = vec![("", before, after)];
    while let Some((field, before, after)) = pending.pop() {
        match (before, after) {
            (Value::Object(old), Value::Object(new)) => {
                pending.extend(old.iter().filter_map(|(field, old)| Some((field.as_str(), old, new.get(field)?))));
            }
            (Value::Array(old), Value::Array(new)) => {
                pending.extend(old.iter().zip(new).map(|(old, new)| (field, old, new)));
            }
            (Value::String(old), Value::String(new)) if VERSION_FIELDS.contains(&field) => {
                let both = version(old).zip(version(new));
                if both.is_some_and(|(old, new)| old.0 == new.0 && new.1.precedence(&old.1) == Ordering::Less) {
                    return true;
                }
            }
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_lower_version_of_the_same_thing_is_a_downgrade() {
        for (field, before, after, expected) in [
            ("image", "registry:5000/web:1.10.0", "registry:5000/web:1.9.0@sha256:ab", true),
            ("image", "web:2", "web:1", true),
            ("image", "web:1.9.0", "web:1.10.0", false),
            ("image", "web:2", "proxy:1", false),
            ("image", "web:2", "web:latest", false),
            ("targetRevision", "v2.0.0", "v1.4.0", true),
            ("replicas", "2", "1", false),
        ] {
            let [old, new] = [before, after].map(|text| json!({"containers": [{field: text}]}));
            assert_eq!(lowers_version(&old, &new), expected, "{field}: {before} to {after}");
        }
    }
}
