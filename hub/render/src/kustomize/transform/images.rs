//! The image transformer, which sets the name, tag and digest of container images in any list of containers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use regex::Regex;
use windlass_formats::yaml::{Node, Scalar};

use crate::{
    error::Problem,
    kustomize::{
        fields::{Create, set_scalar, wrong_kind},
        fieldspec::FieldSpecs,
        file::Image,
        pattern,
        resource::Resource,
        resource_map::ResourceMap,
        schema::Schema,
    },
    reader::Reader,
};

/// Applies the entries in their order, so that one can match the result of an earlier one.
pub(super) fn apply(
    map: &mut ResourceMap,
    schema: &Schema,
    images: &[Image],
    specs: &FieldSpecs,
    reader: &mut Reader<'_>,
) -> Result<(), Problem> {
    let mut updates = Vec::new();
    for image in images {
        let name = Name::new(&image.name).unwrap_or_else(|problem| {
            reader.warnings.push(format!("an entry of images matches nothing: {}", problem.message));
            Name::Invalid
        });
        updates.push(Update { image, name });
    }
    let index = EntryIndex::new(&updates);
    for resource in map.list.iter_mut().filter(|resource| resource.id.gvk.kind != "CustomResourceDefinition") {
        let mut from = 0;
        loop {
            let mut next = updates.len();
            visit(resource, specs, &mut |node| {
                let Node::Scalar(scalar) = node else { return Err(wrong_kind("ScalarNode", node)) };
                next = index.first_candidate(&scalar.text, from).map_or(next, |found| found.min(next));
                Ok(())
            })?;
            let Some(update) = updates.get(next) else { break };
            let Image { new_name, new_tag, digest, tag_suffix, .. } = update.image;
            reader.charge_bytes(new_name.len() + new_tag.len() + digest.len() + tag_suffix.len())?;
            visit(resource, specs, &mut |node| update.set(node))?;
            resource.refresh(schema);
            from = next + 1;
        }
    }
    Ok(())
}

/// Returns how often [`apply`] visits a resource whose images match no plain name.
pub(super) fn visits(images: &[Image]) -> usize {
    1 + images.iter().filter(|image| !is_plain(&image.name)).count()
}

type Visitor<'v> = &'v mut dyn FnMut(&mut Node) -> Result<(), Problem>;

/// Visits each image of a resource. As in Kustomize, one that a field spec also selects is visited twice.
fn visit(resource: &mut Resource, specs: &FieldSpecs, visitor: Visitor<'_>) -> Result<(), Problem> {
    walk(&mut resource.node, visitor)?;
    specs.apply(&mut resource.node, &resource.id, Create::No, visitor)
}

/// Visits the images in every list called `containers` or `initContainers` at any depth.
fn walk(node: &mut Node, visitor: Visitor<'_>) -> Result<(), Problem> {
    match node {
        Node::Scalar(_) => Ok(()),
        Node::Sequence(items) => items.iter_mut().try_for_each(|item| walk(item, visitor)),
        Node::Mapping(entries) => entries.iter_mut().try_for_each(|(key, value)| {
            walk(value, visitor)?;
            match value {
                Node::Sequence(items) if matches!(key.text.as_str(), "containers" | "initContainers") => {
                    items.iter_mut().try_for_each(|item| container(item, visitor))
                }
                _ => Ok(()),
            }
        }),
    }
}

fn container(item: &mut Node, visitor: Visitor<'_>) -> Result<(), Problem> {
    if item.is_null() {
        return Ok(());
    }
    if !matches!(item, Node::Mapping(_)) {
        return Err(wrong_kind("MappingNode", item));
    }
    item.get_mut("image").map_or(Ok(()), visitor)
}

/// The positions of the entries, by the text with which a matching name must end. A dot in a name matches any character.
struct EntryIndex<'i> {
    by_ending: BTreeMap<&'i str, Vec<usize>>,
    lengths: BTreeSet<usize>,
}

impl<'i> EntryIndex<'i> {
    fn new(updates: &[Update<'i>]) -> Self {
        let mut by_ending: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (position, update) in updates.iter().enumerate() {
            let ending = match update.name {
                Name::Plain(name) => name.rsplit('.').next().unwrap_or_default(),
                Name::Regex(_) | Name::Invalid => "",
            };
            by_ending.entry(ending).or_default().push(position);
        }
        Self { lengths: by_ending.keys().map(|ending| ending.len()).collect(), by_ending }
    }

    /// Returns the first entry at or after `from` that may match an image.
    fn first_candidate(&self, image: &str, from: usize) -> Option<usize> {
        let ends = image.match_indices([':', '@']).map(|(end, _)| end).chain([image.len()]);
        let endings =
            ends.flat_map(|end| self.lengths.range(..=end).filter_map(move |length| image.get(end - length..end)));
        let positions = endings.filter_map(|ending| self.by_ending.get(ending));
        positions.filter_map(|all| all.get(all.partition_point(|position| *position < from)).copied()).min()
    }
}

struct Update<'i> {
    image: &'i Image,
    name: Name<'i>,
}

impl Update<'_> {
    fn set(&self, node: &mut Node) -> Result<(), Problem> {
        let Node::Scalar(scalar) = node else { return Err(wrong_kind("ScalarNode", node)) };
        if scalar.is_null() || !self.name.fits(&scalar.text) {
            return Ok(());
        }
        let changed = self.changed(&scalar.text);
        set_scalar(node, Scalar::untyped(changed))
    }

    fn changed(&self, text: &str) -> String {
        let (name, tag, digest) = split(text);
        let Image { new_name, new_tag, digest: new_digest, tag_suffix, .. } = self.image;
        let mut result = if new_name.is_empty() { name } else { new_name }.to_owned();
        let (tag, digest): (Cow<'_, str>, &str) =
            match (new_tag.is_empty(), new_digest.is_empty(), tag_suffix.is_empty()) {
                (false, false, _) => (new_tag.into(), new_digest),
                (false, true, _) => (new_tag.into(), ""),
                (true, false, _) => ("".into(), new_digest),
                (true, true, false) => (format!("{tag}{tag_suffix}").into(), ""),
                (true, true, true) => (tag.into(), digest),
            };
        for (mark, part) in [(':', tag.as_ref()), ('@', digest)] {
            if !part.is_empty() {
                result.push(mark);
                result.push_str(part);
            }
        }
        result
    }
}

/// The pattern of the digest algorithms that a matching image may have.
const ALGORITHM: &str = "[a-zA-Z0-9]+([.+_-][a-zA-Z0-9]+)*";

/// Returns whether `text` matches [`ALGORITHM`].
fn is_algorithm(text: &str) -> bool {
    let is_word = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    text.split(['.', '+', '_', '-']).all(is_word)
}

/// A matcher for the `name` of an `images` entry. Kustomize treats it as a regular expression, although users rarely
/// intend that.
enum Name<'i> {
    /// A name whose only special characters are dots, which match any character.
    Plain(&'i str),
    Regex(Regex),
    Invalid,
}

fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'/' | b':' | b'.' | b'@'))
}

impl<'i> Name<'i> {
    fn new(name: &'i str) -> Result<Self, Problem> {
        if is_plain(name) {
            return Ok(Self::Plain(name));
        }
        let whole = format!("^{name}(:[a-zA-Z0-9_.{{}}-]*)?(@{ALGORITHM}:[a-zA-Z0-9_.{{}}-]*)?$");
        pattern::compile(&whole, name).map(Self::Regex).map_err(|problem| problem.in_field("images"))
    }

    fn fits(&self, text: &str) -> bool {
        match self {
            Self::Regex(regex) => regex.is_match(text),
            Self::Invalid => false,
            Self::Plain(name) => {
                let mut rest = text.chars();
                let same = name
                    .chars()
                    .all(|wanted| rest.next().is_some_and(|found| found == wanted || (wanted == '.' && found != '\n')));
                same && is_tag_and_digest(rest.as_str())
            }
        }
    }
}

/// Returns whether `text` matches `(:[a-zA-Z0-9_.{}-]*)?(@ALGORITHM:[a-zA-Z0-9_.{}-]*)?`.
fn is_tag_and_digest(text: &str) -> bool {
    let legal = |text: &str| {
        text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'{' | b'}' | b'-'))
    };
    let is_tag = |tag: &str| tag.is_empty() || tag.strip_prefix(':').is_some_and(legal);
    let Some((tag, digest)) = text.split_once('@') else { return is_tag(text) };
    is_tag(tag) && digest.split_once(':').is_some_and(|(algorithm, hash)| is_algorithm(algorithm) && legal(hash))
}

/// Splits an image reference into name, tag and digest. A colon before the first slash belongs to a registry port.
pub(in crate::kustomize) fn split(image: &str) -> (&str, &str, &str) {
    let slash = image.find('/').unwrap_or(0);
    let tail = image.get(slash..).unwrap_or_default();
    let at = tail.find('@').map(|index| index + slash);
    let colon = tail.find(':').map(|index| index + slash);
    let cut = |index: usize| (image.get(..index).unwrap_or(image), image.get(index + 1..).unwrap_or_default());
    match (colon, at) {
        (None, None) => (image, "", ""),
        (colon, Some(at)) if colon.is_none_or(|colon| at < colon) => {
            let (name, digest) = cut(at);
            (name, "", digest)
        }
        (Some(colon), Some(at)) => {
            let (name, _) = cut(colon);
            (name, image.get(colon + 1..at).unwrap_or_default(), cut(at).1)
        }
        (Some(colon), None) => {
            let (name, tag) = cut(colon);
            (name, tag, "")
        }
        (None, Some(_)) => (image, "", ""),
    }
}
