//! Moves an image's first digest from its tag to a key of its own, if the chart or the kustomization has one.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::Value;

use super::{
    super::{
        checkout::Files,
        tags::digest_digits,
        yaml_edit::{self, PathPart, content},
    },
    Trials, VersionChange, compare_plans, problem,
};

/// The maximum number of different keys from which one digest is moved. Each needs up to four plans.
const TAG_KEYS_MAX: usize = 8;

/// A value of the form `TAG@DIGEST`.
#[derive(Debug, PartialEq, Eq)]
struct PinnedTag {
    /// The path of the map that contains the value.
    parent: Vec<PathPart>,
    key: String,
    tag: String,
    /// The other keys of that map that have a value, and must keep it.
    used: Vec<String>,
}

impl Trials<'_> {
    /// Splits the values `TAG@DIGEST` that were written after `before`, wherever the images stay the same. A chart may
    /// also use its tag in a label, where a digest is invalid.
    pub(super) async fn move_digests(&mut self, change: &VersionChange<'_>, before: &Files) -> Result<()> {
        let digest = change.to.digest.as_str();
        // The files of many Applications set the same key of one chart.
        let mut by_key: BTreeMap<_, Vec<(String, PinnedTag)>> = BTreeMap::new();
        for (path, old, new) in self.checkout.changes_since(before) {
            let old = pinned_tags(&old, digest);
            for it in pinned_tags(&new, digest).into_iter().filter(|it| !old.contains(it)) {
                let keys = Vec::from_iter(it.parent.iter().filter(|it| matches!(it, PathPart::Key(_))).cloned());
                by_key.entry((keys, it.key.clone())).or_default().push((path.clone(), it));
            }
        }
        for ((_, tag_key), tags) in by_key.into_iter().take(TAG_KEYS_MAX) {
            for (key, value) in digest_fields(&tag_key, digest) {
                let Some(files) = split_tags(self.checkout.edited.clone(), &tags, (&key, value)) else { continue };
                let plan = self.render(&files).await?;
                if problem(&plan).is_some() || self.images_in(&plan) != self.images() {
                    continue;
                }
                let (plan, others) = compare_plans(|| self.render_both(&files), &change.permitted).await?;
                if others.is_empty() {
                    (self.checkout.edited, self.plan) = (files, plan);
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Returns the keys that charts have for a digest next to the key of a tag, each with its value.
fn digest_fields<'d>(tag_key: &str, digest: &'d str) -> Vec<(String, &'d str)> {
    let mut fields = vec![("digest".to_owned(), digest)];
    let similar = tag_key.replace("tag", "digest").replace("Tag", "Digest");
    if similar != tag_key && similar != "digest" {
        fields.push((similar, digest));
    }
    fields.extend([digest_digits(digest), digest].map(|value| ("sha".to_owned(), value)));
    fields
}

/// Returns the files with the digest in a field next to each tag, or `None` if one of them does not permit that.
fn split_tags(mut files: Files, tags: &[(String, PinnedTag)], (key, digest): (&str, &str)) -> Option<Files> {
    for (path, it) in tags {
        if it.used.iter().any(|used| used == key) {
            return None;
        }
        let text = files.get_mut(path)?;
        for (key, value) in [(it.key.as_str(), it.tag.as_str()), (key, digest)] {
            *text = yaml_edit::set(text, &[it.parent.as_slice(), &[PathPart::key(key)]].concat(), value)?;
        }
    }
    Some(files)
}

fn pinned_tags(text: &str, digest: &str) -> Vec<PinnedTag> {
    let root = content(text);
    let (mut open, mut found) = (vec![(Vec::<PathPart>::new(), &root)], Vec::new());
    while let Some((parent, node)) = open.pop() {
        let child = |part: PathPart| [parent.as_slice(), &[part]].concat();
        let items = node.as_array().into_iter().flatten().enumerate();
        open.extend(items.map(|(index, item)| (child(PathPart::Index(index)), item)));
        let Value::Object(entries) = node else { continue };
        for (key, value) in entries {
            open.push((child(PathPart::key(key)), value));
            let tag = value.as_str().and_then(|it| it.strip_suffix(digest)?.strip_suffix('@'));
            if let Some(tag) = tag.filter(|it| !it.contains(':')) {
                let used = entries.iter().filter(|(_, it)| !it.is_null() && it.as_str() != Some(""));
                let used = used.map(|(key, _)| key.clone()).collect();
                found.push(PinnedTag { parent: parent.clone(), key: key.clone(), tag: tag.to_owned(), used });
            }
        }
    }
    found
}
