//! Implements `configMapGenerator` and `secretGenerator`, which build resources from literals, files and env files.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use windlass_formats::yaml::{Node, Scalar, Tag};
use windlass_model::resource::ALLOW_UNRESOLVED_SECRETS_ANNOTATION;
use windlass_sops::{Encoding, Format, Reference, Selection};

use super::{
    build::Build,
    fields::quoted_string,
    file::{Generator, GeneratorOptions},
    resource::{Behavior, Resource, set_metadata_map},
};
use crate::{
    error::{Problem, ProblemKind},
    secrets::Input,
};

/// The kind of resource that a generator creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    ConfigMap,
    Secret,
    /// A Secret of a ksops generator, which reads any file of the repository and removes the quotes in env files.
    KsopsSecret,
}

/// The value of one key of a generated resource.
enum Content {
    Bytes(Vec<u8>),
    /// A value that the agent decrypts and encodes.
    Encrypted(Reference),
}

/// Merges a generator's own options over the kustomization's `generatorOptions`.
pub(super) fn merged_options(local: Option<&GeneratorOptions>, global: Option<&GeneratorOptions>) -> GeneratorOptions {
    let mut options = local.cloned().unwrap_or_default();
    let Some(global) = global else { return options };
    for (mine, theirs) in [(&mut options.labels, &global.labels), (&mut options.annotations, &global.annotations)] {
        for (key, value) in theirs {
            mine.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    options.disable_name_suffix_hash |= global.disable_name_suffix_hash;
    options.immutable |= global.immutable;
    options
}

pub(super) fn generate(
    build: &mut Build<'_, '_>,
    root: &str,
    kind: Kind,
    generator: &Generator,
    options: &GeneratorOptions,
) -> Result<Resource, Problem> {
    if generator.name.is_empty() {
        return Err(Problem::field("a configmap must have a name"));
    }
    let data = load_data(build, root, kind, generator, options)?;
    let mut node = base(kind, generator);
    match kind {
        Kind::ConfigMap => {
            let (mut text, mut binary) = (Vec::new(), Vec::new());
            for (key, content) in data {
                match content {
                    Content::Encrypted(reference) => text.push(entry(&key, reference.to_string())),
                    Content::Bytes(bytes) => match String::from_utf8(bytes) {
                        Ok(value) => text.push(entry(&key, value)),
                        Err(error) => binary.push(entry(&key, encode(error.as_bytes()))),
                    },
                }
            }
            push(&mut node, "data", text);
            push(&mut node, "binaryData", binary);
        }
        Kind::Secret | Kind::KsopsSecret => {
            let secret_type = if generator.secret_type.is_empty() { "Opaque" } else { &generator.secret_type };
            if let Node::Mapping(fields) = &mut node {
                fields.push((Scalar::untyped("type"), quoted_string(secret_type)));
                let entries = data.into_iter().map(|(key, content)| match content {
                    Content::Bytes(bytes) => entry(&key, encode(&bytes)),
                    Content::Encrypted(reference) => entry(&key, reference.to_string()),
                });
                fields.push((Scalar::untyped("data"), Node::Mapping(entries.collect())));
            }
        }
    }
    set_metadata_map_if(&mut node, "labels", &options.labels)?;
    set_metadata_map_if(&mut node, "annotations", &options.annotations)?;
    if options.immutable {
        let flag = Scalar::typed("true", Tag::Bool);
        push_field(&mut node, "immutable", Node::Scalar(flag));
    }
    let mut resource = Resource::new(node, &build.schema);
    resource.needs_hash = !options.disable_name_suffix_hash;
    resource.behavior = Behavior::parse(&generator.behavior);
    Ok(resource)
}

/// Returns the YAML node for a value in a generated resource's `data`.
pub(super) fn data_value(text: &str) -> Node {
    quoted_string(text)
}

/// Returns the YAML node for a key in a generated resource's `data`.
pub(super) fn data_key(key: &str) -> Scalar {
    Scalar::untyped(key)
}

/// Encodes a Secret's `stringData` into its `data`, as the API server does. Errors quote no value.
pub(super) fn move_string_data(secret: &mut Node) -> Result<(), Problem> {
    let Some(strings) = secret.remove("stringData").filter(|strings| !strings.is_null()) else { return Ok(()) };
    let strings = strings.entries().ok_or_else(|| Problem::object("stringData must be a map"))?;
    let old = secret.remove("data");
    let mut data = old.as_ref().and_then(Node::entries).unwrap_or_default().to_vec();
    for (key, value) in strings {
        let refuse = |reason: &str| Problem::object(format!("stringData value for key {:?} {reason}", key.text));
        let scalar = value.scalar().ok_or_else(|| refuse("must be a scalar"))?;
        let encoded = match Reference::parse(&scalar.text) {
            Some(reference) => reference.into_base64().ok_or_else(|| refuse("is encrypted as base64"))?.to_string(),
            None if scalar.is_null() => String::new(),
            None => encode(scalar.text.as_bytes()),
        };
        data.retain(|(known, _)| known.text != key.text);
        data.push(entry(&key.text, encoded));
    }
    push(secret, "data", data);
    Ok(())
}

fn base(kind: Kind, generator: &Generator) -> Node {
    let kind = match kind {
        Kind::ConfigMap => "ConfigMap",
        Kind::Secret | Kind::KsopsSecret => "Secret",
    };
    let mut metadata = vec![(Scalar::untyped("name"), quoted_string(generator.name.as_str()))];
    if !generator.namespace.is_empty() {
        metadata.push((Scalar::untyped("namespace"), quoted_string(generator.namespace.as_str())));
    }
    Node::Mapping(vec![
        (Scalar::untyped("apiVersion"), Node::string("v1")),
        (Scalar::untyped("kind"), Node::string(kind)),
        (Scalar::untyped("metadata"), Node::Mapping(metadata)),
    ])
}

fn entry(key: &str, text: String) -> (Scalar, Node) {
    (data_key(key), quoted_string(text))
}

fn push(node: &mut Node, field: &str, entries: Vec<(Scalar, Node)>) {
    if !entries.is_empty() {
        push_field(node, field, Node::Mapping(entries));
    }
}

fn push_field(node: &mut Node, field: &str, value: Node) {
    if let Node::Mapping(fields) = node {
        fields.push((Scalar::untyped(field), value));
    }
}

fn set_metadata_map_if(node: &mut Node, field: &str, map: &BTreeMap<String, String>) -> Result<(), Problem> {
    if map.is_empty() { Ok(()) } else { set_metadata_map(node, field, map) }
}

/// Encodes `content` as base64, wrapping long output at 70 characters as go-yaml does.
fn encode(content: &[u8]) -> String {
    const LINE: usize = 70;
    let text = STANDARD.encode(content);
    if text.len() < LINE {
        return text;
    }
    let mut lines = String::with_capacity(text.len() + text.len() / LINE + 1);
    for (index, character) in text.chars().enumerate() {
        if index > 0 && index % LINE == 0 {
            lines.push('\n');
        }
        lines.push(character);
    }
    lines.push('\n');
    lines
}

fn load_data(
    build: &mut Build<'_, '_>,
    root: &str,
    kind: Kind,
    generator: &Generator,
    options: &GeneratorOptions,
) -> Result<BTreeMap<String, Content>, Problem> {
    let encoding = if kind == Kind::ConfigMap { Encoding::Plain } else { Encoding::Base64 };
    let keeps_ciphertext = options.annotations.get(ALLOW_UNRESOLVED_SECRETS_ANNOTATION).is_some_and(|it| it == "true");
    let load = |build: &mut Build<'_, '_>, path: &str| {
        let is_ksops = kind == Kind::KsopsSecret;
        let (file, content) = if is_ksops { build.load_anywhere(root, path) } else { build.load(root, path) }?;
        let encrypted = if keeps_ciphertext { None } else { build.reader.sops.generator_input(&file, &content)? };
        Ok::<_, Problem>((file, content, encrypted))
    };
    let mut data = BTreeMap::new();
    let mut add = |key: String, value: Content| {
        if data.insert(key.clone(), value).is_some() {
            let name = &generator.name;
            return Err(Problem::conflict(format!("configmap {name} illegally repeats the key `{key}`")));
        }
        Ok(())
    };
    for path in &generator.envs {
        let (file, content, encrypted) =
            load(build, path).map_err(|problem| problem.with_context("env source files"))?;
        if let Some(encrypted) = encrypted {
            if encrypted.format() != Format::Dotenv {
                let message = "an env file must be encrypted as dotenv: use `sops encrypt --input-type dotenv --output-type dotenv`";
                return Err(Problem::new(ProblemKind::UnresolvedSecret, message).in_file(&file));
            }
            for (key, index) in encrypted.variables() {
                let (key, selection) = match kind {
                    Kind::KsopsSecret => (key.trim().trim_start_matches("export "), Selection::Unquoted(index)),
                    Kind::ConfigMap | Kind::Secret => (key.trim_start(), Selection::Value(index)),
                };
                let value = Content::Encrypted(encrypted.reference(selection, encoding));
                add(key.to_owned(), value).map_err(|problem| problem.in_file(&file))?;
            }
            continue;
        }
        let input = Input::File(file.clone());
        for (line, (key, value)) in env_lines(&file, &content)? {
            build.reader.encrypted.record_value(&input, &key, value.as_bytes());
            add(key, Content::Bytes(value.into_bytes())).map_err(|problem| problem.in_file(&file).at_line(line))?;
        }
    }
    for (literal, number) in generator.literals.iter().zip(1..) {
        // Do not quote the literal: it may be a Secret value, and anyone who can view the Application sees this error.
        let refusal = || format!("invalid literal source: literal {number} of {} is not key=value", generator.name);
        let (key, value) = literal_pair(literal).ok_or_else(|| Problem::field(refusal()))?;
        let input = Input::Inline(format!("literals of the generator '{}'", generator.name));
        build.reader.encrypted.record_value(&input, &key, value.as_bytes());
        add(key, Content::Bytes(value.into_bytes()))?;
    }
    for source in &generator.files {
        let (key, path) = file_pair(source)?;
        let (file, content, encrypted) = load(build, path).map_err(|problem| problem.with_context("file sources"))?;
        if let Some(encrypted) = encrypted {
            add(key.to_owned(), Content::Encrypted(encrypted.reference(Selection::File, encoding)))?;
            continue;
        }
        crate::encoding::refuse_pointer(&file, &content)?;
        build.reader.encrypted.record_value(&Input::File(file), key, &content);
        add(key.to_owned(), Content::Bytes(content.to_vec()))?;
    }
    Ok(data)
}

type NumberedPair = (u32, (String, String));

fn env_lines(file: &str, content: &[u8]) -> Result<Vec<NumberedPair>, Problem> {
    let text = std::str::from_utf8(content)
        .map_err(|_| Problem::new(ProblemKind::Syntax, "has invalid utf8 bytes").in_file(file))?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut pairs = Vec::new();
    for (line, number) in text.split('\n').zip(1..) {
        let line = line.strip_suffix('\r').unwrap_or(line).trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        if !key.is_empty() {
            pairs.push((number, (key.to_owned(), value.to_owned())));
        }
    }
    Ok(pairs)
}

fn literal_pair(literal: &str) -> Option<(String, String)> {
    let (key, value) = literal.split_once('=').filter(|(key, _)| !key.is_empty())?;
    let unquoted = ['"', '\''].iter().find_map(|quote| {
        let inner = value.strip_prefix(*quote)?;
        inner.strip_suffix(*quote)
    });
    Some((key.to_owned(), unquoted.unwrap_or(value).to_owned()))
}

fn file_pair(source: &str) -> Result<(&str, &str), Problem> {
    let mut parts = source.split('=');
    match (parts.next(), parts.next(), parts.next()) {
        (Some(path), None, _) => Ok((crate::path::base_name(path), path)),
        (Some(""), Some(path), None) => {
            Err(Problem::field(format!("missing key name for file path \"{path}\" in source \"{source}\"")))
        }
        (Some(key), Some(""), None) => {
            Err(Problem::field(format!("missing file path for key name \"{key}\" in source \"{source}\"")))
        }
        (Some(key), Some(path), None) => Ok((key, path)),
        _ => Err(Problem::field(format!("source \"{source}\" key name or file path contains '='"))),
    }
}
