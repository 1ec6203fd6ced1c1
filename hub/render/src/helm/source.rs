//! Translates `spec.source.helm` into the arguments that Argo CD would pass to `helm template`.

pub(super) mod origins;
mod secret_values;
mod value_files;

use std::{collections::BTreeMap, sync::Arc};

use serde::Deserialize;
use serde_json::Value;
use windlass_formats::{json::Json, yaml};
use windlass_model::{
    helm_release::{CarriedChart, ChartInputs, HelmLifecycle, LIFECYCLE_OPTION},
    ids::Digest,
    manifest::{self, ResourceKey},
    resource::ApplicationSource,
};
use windlass_template::go::Map;

use self::value_files::{FileResolver, absent, unsupported_scheme};
use super::{
    Chart, HelmOptions, HelmValues, dependencies, documents_within, failed, manifests_of, merge_user_values,
    release::{self, PackedChart},
};
use crate::{
    dependencies::resolve_missing,
    environment::RecordedEnvironment,
    error::{Problem, RenderError},
    reader::Reader,
    secrets::Input,
};

/// The name of the inline values among the value files.
const INLINE_FILE: &str = "spec.source.helm.values";

/// File contents by path.
type Contents = BTreeMap<String, Arc<[u8]>>;

/// The fields of `spec.source.helm` in Argo CD 3.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Options {
    value_files: Vec<String>,
    ignore_missing_value_files: bool,
    values: String,
    /// Inline values as an object. Takes precedence over `values`.
    values_object: Option<Json>,
    parameters: Vec<Parameter>,
    file_parameters: Vec<FileParameter>,
    release_name: String,
    namespace: String,
    kube_version: String,
    api_versions: Vec<String>,
    skip_crds: bool,
    skip_tests: bool,
    skip_schema_validation: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Parameter {
    name: String,
    value: String,
    force_string: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct FileParameter {
    name: String,
    path: String,
}

impl Options {
    /// Parses `spec.source.helm`. As in Go, a null field, such as a parameter's bare `value:`, is treated as empty.
    fn read(mut given: Value) -> Result<Self, Problem> {
        if let Some(fields) = given.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
            // Keep nulls in `valuesObject`, where they remove a chart default.
            fields.iter_mut().filter(|(name, _)| *name != "valuesObject").for_each(|(_, value)| drop_nulls(value));
        }
        let entries = given.as_object().into_iter().flatten();
        let mut alone = entries.map(|(name, value)| (name, serde_json::json!({ name: value })));
        let wrong = alone.find_map(|(name, field)| Some((name, serde_json::from_value::<Self>(field).err()?)));
        if let Some((name, error)) = wrong {
            return Err(Problem::field(error.to_string()).in_field(format!("spec.source.helm.{name}")));
        }
        serde_json::from_value(given).map_err(|error| Problem::field(error.to_string()).in_field("spec.source.helm"))
    }
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

/// Renders the Helm chart in the directory `root` and returns its manifests.
pub(crate) fn render(
    reader: &mut Reader<'_>,
    root: &str,
    source: &ApplicationSource,
    environment: &RecordedEnvironment<'_>,
) -> Result<Vec<Value>, RenderError> {
    let options = match &source.helm {
        None => Options::default(),
        Some(given) => Options::read(given.0.clone())?,
    };
    let (values, contents) = values(reader, root, source, &options, environment)?;
    let read = |name: &str| {
        contents.get(name).map(|content| content.to_vec()).ok_or_else(|| format!("file not found: {name}"))
    };
    let given = merge_user_values(&values, &read).map_err(failed)?;
    let namespace = if options.namespace.is_empty() { environment.namespace() } else { options.namespace.as_str() };
    let release =
        if options.release_name.is_empty() { environment.release_name() } else { options.release_name.as_str() };
    let mut packed = PackedChart { values, contents, ..PackedChart::default() };
    let index = &mut packed.index;
    (index.release, index.namespace) =
        (release.to_owned(), if namespace.is_empty() { "default" } else { namespace }.to_owned());
    (index.skip_crds, index.skip_tests) = (options.skip_crds, options.skip_tests);
    (index.api_versions, index.skip_schema_validation) = (options.api_versions, options.skip_schema_validation);
    packed.kube_version = environment.chart_kube_version(&options.kube_version);
    let options = HelmOptions {
        release: index.release.clone(),
        namespace: index.namespace.clone(),
        kube_version: packed.kube_version.clone(),
        api_versions: if index.api_versions.is_empty() { environment.api_versions() } else { &index.api_versions }
            .to_vec(),
        include_crds: !options.skip_crds,
        skip_tests: options.skip_tests,
        skip_schema_validation: options.skip_schema_validation || reader.has_stand_ins,
        skip_failures: reader.has_stand_ins,
        chance: environment.chance_for_templates(),
        given_up: reader.cancellation_flag(),
        ..HelmOptions::default()
    };
    let (chart, files) = Chart::with_files(reader, root)?;
    let missing = dependencies::missing(&chart);
    if !missing.is_empty() {
        // Argo CD would run `helm dependency build` here, so ask the caller to fetch the dependencies.
        let problems = resolve_missing(reader, root, &missing)?.into_iter().map(Problem::dependency).collect();
        return Err(RenderError { problems });
    }
    let substitutes = source.cluster_values.as_ref().is_some_and(|values| !values.substitute.is_empty());
    match environment.helm_lifecycle {
        HelmLifecycle::Required if substitutes => Err(unsupported_lifecycle("clusterValues.substitute").into()),
        HelmLifecycle::Required | HelmLifecycle::Default if !substitutes => {
            let packed = PackedChart { files, ..packed };
            Ok(preview_with_chart(reader, chart, (&given, &options), packed, environment.lists_cluster_fields)?)
        }
        _ => Ok(manifests(reader, chart, &given, &options)?),
    }
}

/// Returns the refusal of the sync option for a source that uses `feature`.
pub(crate) fn unsupported_lifecycle(feature: &str) -> Problem {
    let message =
        format!("{LIFECYCLE_OPTION}=true does not work with {feature}: remove the option, or use a plain Helm source");
    Problem::field(message).in_field("spec.syncPolicy.syncOptions")
}

fn manifests(reader: &mut Reader<'_>, chart: Chart, given: &Map, options: &HelmOptions) -> Result<Vec<Value>, Problem> {
    let documents = documents_within(reader, chart, given, options).inspect_err(|_| {
        let given = super::values::to_json(&windlass_template::go::Value::Map(given.clone()));
        reader.sops.conceal(secret_values::find(&given));
    });
    manifests_of(documents?)
}

/// Returns the preview of a chart that its agent renders, and the manifest that carries the chart there. A chart without hooks
/// that the cluster cannot change needs none.
fn preview_with_chart(
    reader: &mut Reader<'_>,
    chart: Chart,
    (given, options): (&Map, &HelmOptions),
    packed: PackedChart,
    lists_cluster_fields: bool,
) -> Result<Vec<Value>, Problem> {
    let reads_release = packed.reads_release(&chart);
    let mut preview = match manifests(reader, chart.clone(), given, options) {
        // A chart may require an object that only the agent finds.
        Err(error) if chart.has_text(&|text| String::from_utf8_lossy(text).contains("lookup ")) => {
            let lenient =
                manifests(reader, chart.clone(), given, &HelmOptions { skip_failures: true, ..options.clone() });
            lenient.ok().filter(|_| reader.empty_lookup.is_some()).ok_or(error)?
        }
        result => result?,
    };
    let is_dynamic = reader.empty_lookup.is_some() || reader.has_used_chance || reads_release;
    let (mut cluster_fields, mut upgrade) = (Vec::new(), Vec::new());
    if reads_release || (is_dynamic && lists_cluster_fields) {
        // An upgrade may need the answers of a cluster, so its failure is no error here.
        upgrade = manifests(reader, chart, given, &release::in_another_cluster(options)).unwrap_or_default();
    }
    if is_dynamic && lists_cluster_fields {
        cluster_fields = release::differing_fields(&preview, &upgrade);
        cluster_fields.extend(reader.empty_lookup.iter().map(|query| format!("whatever depends on {query}")));
    }
    reader.empty_lookup = None;
    let is_hook = |it: &Value| manifest::annotation(it, "helm.sh/hook").is_some_and(|events| !events.contains("test"));
    let (id, inputs) = match options.chance.circumstances() {
        Some(circumstances) if is_dynamic => {
            reader.has_used_chance = true;
            let (archive, id) = packed.pack().map_err(|error| failed(format!("cannot pack the chart: {error}")))?;
            (id, Some(ChartInputs { archive, seed: Digest(circumstances.seed), now_millis: circumstances.now_millis }))
        }
        _ if preview.iter().any(is_hook) => {
            (Digest::of(&preview.iter().flat_map(manifest::canonical).collect::<Vec<u8>>()), None)
        }
        _ => return Ok(preview),
    };
    let (release, namespace) = (options.release.clone(), options.namespace.clone());
    let keys = preview.iter().map(ResourceKey::of).collect();
    let mut carrier = CarriedChart { release, namespace, id, preview: keys, inputs, cluster_fields }.to_manifest();
    if reads_release {
        release::list_further_images(&mut carrier, &preview, &upgrade);
    }
    preview.push(carrier);
    Ok(preview)
}

/// Returns the source's values as Helm arguments, and the contents of the `fileParameters` files by path.
fn values(
    reader: &mut Reader<'_>,
    root: &str,
    source: &ApplicationSource,
    options: &Options,
    environment: &RecordedEnvironment<'_>,
) -> Result<(HelmValues, Contents), Problem> {
    let resolver = FileResolver { root, source, environment };
    let files = resolver.read(reader, &options.value_files, options.ignore_missing_value_files)?;
    for (file, content) in &files {
        reader.encrypted.record_helm_values(&Input::File(file.clone()), content);
    }
    let mut values = HelmValues { files, ..HelmValues::default() };
    let inline = match &options.values_object {
        Some(object) => yaml::to_yaml(&object.0),
        None => options.values.clone(),
    };
    if !inline.is_empty() {
        let field = if options.values_object.is_some() { "helm.valuesObject" } else { "helm.values" };
        reader.encrypted.record_helm_values(&Input::Inline(field.to_owned()), inline.as_bytes());
        values.files.push((INLINE_FILE.to_owned(), inline.into_bytes().into()));
    }
    // If two parameters have the same name, the later one wins. Parameters are applied in name order.
    let (mut typed, mut texts) = (BTreeMap::new(), BTreeMap::new());
    for parameter in &options.parameters {
        let value = environment.expand(&parameter.value, source);
        let target = if parameter.force_string { &mut texts } else { &mut typed };
        reader.encrypted.record_value(&Input::Inline("helm.parameters".to_owned()), &parameter.name, value.as_bytes());
        target.insert(&parameter.name, escaped(&value));
    }
    let arguments =
        |given: BTreeMap<&String, String>| given.iter().map(|(name, value)| format!("{name}={value}")).collect();
    (values.typed, values.texts) = (arguments(typed), arguments(texts));
    environment.cluster_values.add_helm_arguments(source, &mut values)?;
    let mut contents = BTreeMap::new();
    for parameter in &options.file_parameters {
        if let Some(scheme) = resolver.url_scheme(reader, &parameter.path)? {
            return Err(unsupported_scheme(&scheme, false).in_field("spec.source.helm.fileParameters"));
        }
        let file = resolver.locate(&parameter.path)?;
        let content = reader.file(&file)?.ok_or_else(|| absent(&file, "fileParameters"))?;
        crate::encoding::refuse_pointer(&file, &content)?;
        reader.encrypted.record_value(&Input::File(file.clone()), &parameter.name, &content);
        values.contents.push(format!("{}={}", parameter.name, escaped(&file)));
        contents.insert(file, content);
    }
    Ok((values, contents))
}

/// Returns a value with its commas escaped, unless it is a list.
fn escaped(value: &str) -> String {
    if value.starts_with('{') && value.ends_with('}') {
        return value.to_owned();
    }
    value.split(r"\,").map(|part| part.replace(',', r"\,")).collect::<Vec<_>>().join(r"\,")
}
