//! Lists the values that a chart gets from an Application source, each with the file or parameter that has set it.
//!
//! The values are merged by the code that renders the chart. Encrypted files are never decrypted here.

use serde_json::{Map, Value};
use windlass_model::{repository_url::without_password, resource::ApplicationSource};
use windlass_template::go;

use super::Options;
use crate::{
    dependencies::resolve_missing,
    detect::{self, SourceType},
    environment::RecordedEnvironment,
    error::{Problem, RenderError},
    helm::{
        Chart, HelmValues, dependencies, failed, merge_user_values,
        values::{self, Null},
    },
    path,
    reader::Reader,
    remote::is_web_address,
    request::{Request, check_root, size},
    sops::{HelmSecrets, SopsFiles},
};

/// The maximum size of the listed names and values. The largest public charts need about a tenth of it.
const LISTED_BYTES_MAX: usize = 4 << 20;

/// One value of a chart. A list is one value, because Helm replaces lists instead of merging them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveValue {
    /// The name as a Helm parameter, such as `image.tag`.
    pub name: String,
    /// The value, or `None` if it comes from an encrypted file.
    pub value: Option<Value>,
    pub origin: ValueOrigin,
}

/// The input that has set a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueOrigin {
    pub kind: OriginKind,
    /// The file, the field of `spec.source.helm`, the parameter, or the key of the cluster value.
    pub name: String,
}

/// The kinds of inputs that set Helm values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum OriginKind {
    ChartDefault,
    ValueFile,
    EncryptedFile,
    Inline,
    Parameter,
    FileParameter,
    ClusterValue,
    /// Inline values or a parameter in an `.argocd-source.yaml` file.
    OverrideFile,
}

impl OriginKind {
    fn named(self, name: impl Into<String>) -> ValueOrigin {
        ValueOrigin { kind: self, name: name.into() }
    }
}

/// Returns the values of a source's chart and its enabled subcharts, or `None` if Helm does not render the source.
///
/// # Errors
/// The chart or its values are invalid, a limit is exceeded, or a remote input must be fetched first.
pub fn effective_values(request: &Request<'_>) -> Result<Option<Vec<EffectiveValue>>, RenderError> {
    let mut environment = request.environment.clone();
    environment.sops.helm = HelmSecrets::Placeholders;
    let environment = &RecordedEnvironment::new(&environment);
    let mut reader = Reader::new(request.tree, request.limits);
    reader.sops = SopsFiles::new(environment);
    let root = path::join("", request.source.path.trim_matches('/'))?;
    check_root(&mut reader, &root)?;
    let source = detect::overridden(&mut reader, &root, &detect::normalized(request.source, environment), environment)?;
    if detect::source_type(&mut reader, &root, &source)? != SourceType::Helm {
        return Ok(None);
    }
    let (written, options) = (options_of(request.source)?, options_of(&source)?);
    let (arguments, contents) = super::values(&mut reader, &root, &source, &options, environment)?;
    let read = |name: &str| contents.get(name).map(|it| it.to_vec()).ok_or_else(|| format!("file not found: {name}"));
    let merge = |arguments: &HelmValues| merge_user_values(arguments, &read).map_err(failed);

    let mut chart = Chart::in_directory(&mut reader, &root)?;
    let missing = dependencies::missing(&chart);
    if !missing.is_empty() {
        let problems = resolve_missing(&mut reader, &root, &missing)?.into_iter().map(Problem::dependency).collect();
        return Err(RenderError { problems });
    }
    let (given, defaults) = (merge(&arguments)?, to_json(&chart.values));
    dependencies::process(&mut chart, &given, None).map_err(failed)?;
    let all = to_json(&values::coalesced(&chart, &given, Null::Removes).map_err(failed)?);

    let inputs = SourceInputs { root: &root, source: &source, written: &written, options: &options, environment };
    let (mut origins, mut setters) = (Vec::new(), Value::Null);
    for (origin, alone) in inputs.split(&mut reader, arguments)? {
        mark(&mut setters, &to_json(&merge(&alone)?), origins.len());
        origins.push(origin);
    }
    let subcharts = chart.dependencies.iter().map(Chart::name).collect();
    let mut listing = ValueListing { all: &all, setters, origins, defaults, subcharts, values: Vec::new(), bytes: 0 };
    listing.add(&mut Vec::new(), &all)?;
    listing.values.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Some(listing.values))
}

fn options_of(source: &ApplicationSource) -> Result<Options, Problem> {
    source.helm.as_ref().map_or_else(|| Ok(Options::default()), |given| Options::read(given.0.clone()))
}

fn to_json(map: &go::Map) -> Value {
    values::to_json(&go::Value::Map(map.clone()))
}

/// The settings of a source from which Helm's arguments were built.
struct SourceInputs<'a> {
    root: &'a str,
    source: &'a ApplicationSource,
    /// The options in the Application, without those of override files.
    written: &'a Options,
    options: &'a Options,
    environment: &'a RecordedEnvironment<'a>,
}

impl SourceInputs<'_> {
    /// Returns each argument by itself with its origin, in Helm's order of precedence.
    fn split(&self, reader: &mut Reader<'_>, all: HelmValues) -> Result<Vec<(ValueOrigin, HelmValues)>, Problem> {
        let mut parts = Vec::new();
        for (file, content) in all.files {
            let origin = if file == super::INLINE_FILE { self.inline() } else { self.file(reader, &file, &content)? };
            parts.push((origin, HelmValues { files: vec![(file, content)], ..HelmValues::default() }));
        }
        for argument in all.json {
            parts.push((self.parameter(&argument), HelmValues { json: vec![argument], ..HelmValues::default() }));
        }
        for argument in all.typed {
            parts.push((self.parameter(&argument), HelmValues { typed: vec![argument], ..HelmValues::default() }));
        }
        for argument in all.texts {
            parts.push((self.parameter(&argument), HelmValues { texts: vec![argument], ..HelmValues::default() }));
        }
        for (parameter, argument) in self.options.file_parameters.iter().zip(all.contents) {
            let origin = OriginKind::FileParameter.named(&parameter.path);
            parts.push((origin, HelmValues { contents: vec![argument], ..HelmValues::default() }));
        }
        Ok(parts)
    }

    fn inline(&self) -> ValueOrigin {
        let Self { written, options, .. } = self;
        let is_written = written.values == options.values && written.values_object == options.values_object;
        let kind = if is_written { OriginKind::Inline } else { OriginKind::OverrideFile };
        kind.named(if options.values_object.is_some() { "valuesObject" } else { "values" })
    }

    fn file(&self, reader: &mut Reader<'_>, file: &str, content: &[u8]) -> Result<ValueOrigin, Problem> {
        // Only the placeholders of an encrypted file make its content differ from the stored one.
        let is_plain = reader.file(file)?.is_some_and(|stored| *stored == *content);
        let kind = if is_plain { OriginKind::ValueFile } else { OriginKind::EncryptedFile };
        let urls = self.options.value_files.iter().map(|written| self.environment.expand(written, self.source));
        for url in urls.filter(|url| is_web_address(url)) {
            if reader.remote(&url)? == file {
                return Ok(kind.named(without_password(&url)));
            }
        }
        let below = |directory: &str| file.strip_prefix(directory).and_then(|rest| rest.strip_prefix('/'));
        for (name, root) in self.environment.references.iter() {
            if let Some(rest) = root.as_deref().and_then(below) {
                return Ok(kind.named(format!("${name}/{rest}")));
            }
        }
        Ok(match below(self.root) {
            Some(relative) => kind.named(relative),
            None if self.root.is_empty() => kind.named(file),
            None => kind.named(format!("/{file}")),
        })
    }

    fn parameter(&self, argument: &str) -> ValueOrigin {
        let sets = |name: &str| argument.strip_prefix(name).is_some_and(|rest| rest.starts_with('='));
        let mut references = self.source.cluster_values.iter().flat_map(|references| &references.helm);
        if let Some(reference) = references.rfind(|reference| sets(&reference.parameter)) {
            return OriginKind::ClusterValue.named(reference.key_and_type().0);
        }
        let [written, used] = [self.written, self.options]
            .map(|options| options.parameters.iter().rfind(|it| sets(&it.name)).map(|it| (&it.name, &it.value)));
        let kind = if written == used { OriginKind::Parameter } else { OriginKind::OverrideFile };
        kind.named(used.map(|(name, _)| name.clone()).unwrap_or_default())
    }
}

/// Records in `setters`, which has the shape of the merged values, that the input with this index has set `values`.
fn mark(setters: &mut Value, values: &Value, index: usize) {
    match values {
        // An empty map is merged, so it leaves the values below it unchanged.
        Value::Object(fields) if !fields.is_empty() || setters.is_object() => {
            if !setters.is_object() {
                *setters = Value::Object(Map::new());
            }
            let Value::Object(known) = setters else { return };
            for (key, value) in fields {
                mark(known.entry(key.as_str()).or_insert(Value::Null), value, index);
            }
        }
        _ => *setters = index.into(),
    }
}

fn at<'v>(value: &'v Value, keys: &[&str]) -> Option<&'v Value> {
    keys.iter().try_fold(value, |value, key| value.get(key))
}

/// The list of values while it is built.
struct ValueListing<'a> {
    all: &'a Value,
    /// For each value that an input has set, the index of that input in `origins`.
    setters: Value,
    origins: Vec<ValueOrigin>,
    /// The content of the chart's own `values.yaml`.
    defaults: Value,
    subcharts: Vec<&'a str>,
    values: Vec<EffectiveValue>,
    bytes: usize,
}

impl<'a> ValueListing<'a> {
    /// Adds the values below `keys`. The nesting limit of value files bounds the recursion.
    fn add(&mut self, keys: &mut Vec<&'a str>, value: &'a Value) -> Result<(), Problem> {
        if let Some(fields) = value.as_object().filter(|fields| !fields.is_empty() || keys.is_empty()) {
            for (key, field) in fields {
                keys.push(key);
                self.add(keys, field)?;
                keys.pop();
            }
            return Ok(());
        }
        if self.is_copy_of_global(keys, value) {
            return Ok(());
        }
        let escaped: Vec<String> = keys.iter().map(|key| key.replace('.', r"\.")).collect();
        let (name, origin) = (escaped.join("."), self.origin(keys));
        self.bytes = self.bytes.saturating_add(name.len() + origin.name.len() + size(value));
        if self.bytes > LISTED_BYTES_MAX {
            return Err(Problem::field(format!("the chart's values are larger than {LISTED_BYTES_MAX} bytes")));
        }
        let value = (origin.kind != OriginKind::EncryptedFile).then(|| value.clone());
        self.values.push(EffectiveValue { name, value, origin });
        Ok(())
    }

    /// Returns whether a subchart has this value only because Helm passes `global` down.
    fn is_copy_of_global(&self, keys: &[&str], value: &Value) -> bool {
        let is_in_subchart = keys.first().is_some_and(|first| self.subcharts.contains(first));
        let global = keys.iter().position(|key| *key == "global").and_then(|start| keys.get(start..));
        let is_copy = |global: &[&str]| global.len() == 1 || at(self.all, global) == Some(value);
        is_in_subchart && global.is_some_and(is_copy)
    }

    fn origin(&self, keys: &[&str]) -> ValueOrigin {
        let index = at(&self.setters, keys).and_then(Value::as_u64).and_then(|index| usize::try_from(index).ok());
        if let Some(origin) = index.and_then(|index| self.origins.get(index)) {
            return origin.clone();
        }
        match keys.first().filter(|first| self.subcharts.contains(first) && at(&self.defaults, keys).is_none()) {
            Some(subchart) => OriginKind::ChartDefault.named(format!("charts/{subchart}/values.yaml")),
            None => OriginKind::ChartDefault.named("values.yaml"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{BuildEnvironment, Limits, MemoryTree};

    const CHART: [(&str, &str); 4] = [
        ("c/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0}"),
        ("c/values.yaml", "{image: {name: web, tag: v1}, hosts: [a], port: 80, debug: true, global: {zone: a}}"),
        ("c/charts/db/Chart.yaml", "{apiVersion: v2, name: db, version: 1.0.0}"),
        ("c/charts/db/values.yaml", "size: 1"),
    ];

    /// Returns the values that the source `c` gets with these `helm` options, each as `NAME=VALUE KIND ORIGIN`.
    fn listed(files: &[(&str, &str)], helm: &Value) -> Vec<String> {
        let tree = MemoryTree::new(CHART.iter().chain(files).copied());
        let source = serde_json::from_value(json!({"path": "c", "helm": helm})).unwrap();
        let (environment, limits) = (BuildEnvironment::default(), Limits::default());
        let request = Request { tree: &tree, source: &source, environment: &environment, limits: &limits };
        let line = |it: EffectiveValue| {
            format!("{}={} {:?} {}", it.name, it.value.unwrap_or_default(), it.origin.kind, it.origin.name)
        };
        effective_values(&request).unwrap().unwrap().into_iter().map(line).collect()
    }

    #[test]
    fn each_value_names_the_last_input_that_has_set_it() {
        let files = [
            ("c/eu.yaml", "{port: 81, image: {tag: v2}, hosts: [b, c], global: {zone: b}}"),
            ("shared/all.yaml", "{port: 82, image: {}, debug: null}"),
            ("c/motd.txt", "hello"),
        ];
        let helm = json!({
            "valueFiles": ["eu.yaml", "../shared/all.yaml"],
            "valuesObject": {"labels": {"example.com/team": "shop"}},
            "parameters": [{"name": "hosts[1]", "value": "d"}],
            "fileParameters": [{"name": "motd", "path": "motd.txt"}],
        });
        let expected = [
            "db.size=1 ChartDefault charts/db/values.yaml",
            r#"global.zone="b" ValueFile eu.yaml"#,
            r#"hosts=["b","d"] Parameter hosts[1]"#,
            r#"image.name="web" ChartDefault values.yaml"#,
            r#"image.tag="v2" ValueFile eu.yaml"#,
            r#"labels.example\.com/team="shop" Inline valuesObject"#,
            r#"motd="hello" FileParameter motd.txt"#,
            "port=82 ValueFile /shared/all.yaml",
        ];
        assert_eq!(listed(&files, &helm), expected);
    }

    #[test]
    fn an_encrypted_file_gives_names_without_values() {
        let ciphertext = "ENC[AES256_GCM,data:AAAA,iv:AAAA,tag:AAAA,type:str]";
        let file = format!(
            "password: {ciphertext}\nsops:\n  age:\n    - recipient: age1a\n      enc: a\n  \
             lastmodified: \"2026-01-01T00:00:00Z\"\n  mac: {ciphertext}\n  version: 3.9.0\n"
        );
        let values = listed(&[("c/secrets.yaml", &file)], &json!({"valueFiles": ["secrets://secrets.yaml"]}));
        assert!(values.contains(&"password=null EncryptedFile secrets.yaml".to_owned()), "{values:?}");
        assert!(values.iter().all(|line| !line.starts_with("sops")), "{values:?}");
    }

    #[test]
    fn a_parameter_of_an_override_file_is_told_from_the_applications_own() {
        let files = [("c/.argocd-source.yaml", "helm: {parameters: [{name: port, value: '90'}]}")];
        let values = listed(&files, &json!({"parameters": [{"name": "port", "value": "85"}]}));
        assert!(values.contains(&"port=90 OverrideFile port".to_owned()), "{values:?}");
    }
}
