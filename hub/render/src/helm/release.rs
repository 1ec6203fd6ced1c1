//! Packs a chart for an agent, and renders it there as one revision of a release, with the answers of the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flate2::{Compression, write::GzEncoder};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use windlass_model::{
    generated_values::{CertificateFacts, secret_data},
    helm_release::{Query, ReleaseRequest, RenderedRelease},
    ids::Digest,
    images::{self, IMAGES_ANNOTATION},
    manifest::{self, ResourceKey},
};
use windlass_template::go::{Map, TimeAndSeed};

use super::{
    ArchiveLimits, ChartDocument, Cluster, HelmOptions, HelmValues, NamedFiles, Randomness, ReleaseState,
    chart::{Chart, File},
    failed, manifests_of, mark_generated, merge_user_values, stable_random, takeover, template, unpack_files,
};
use crate::{error::RenderError, limits::Limits};

/// The names in templates that read the state of a release.
const RELEASE_FIELDS: [&str; 3] = ["IsInstall", "IsUpgrade", "Revision"];

/// A chart with its values and the options of its source.
#[derive(Debug, Default)]
pub(super) struct PackedChart {
    pub(super) index: Index,
    pub(super) files: Vec<File>,
    pub(super) values: HelmValues,
    /// The files of `--set-file`.
    pub(super) contents: BTreeMap<String, Arc<[u8]>>,
    pub(super) kube_version: String,
}

/// The first entry of the archive. The files follow in the order of its lists.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Index {
    pub(super) release: String,
    pub(super) namespace: String,
    /// The source's own API versions, which replace the cluster's.
    pub(super) api_versions: Vec<String>,
    pub(super) skip_crds: bool,
    pub(super) skip_tests: bool,
    pub(super) skip_schema_validation: bool,
    /// The names of the chart's files, the value files and the files of `--set-file`.
    names: [Vec<String>; 3],
    /// The arguments of `--set-json`, `--set`, `--set-string`, `--set-file` and `--set-literal`.
    arguments: [Vec<String>; 5],
}

impl PackedChart {
    /// Returns whether a template or a value can read the state of the release.
    pub(super) fn reads_release(&self, chart: &Chart) -> bool {
        let mentions = |bytes: &[u8]| {
            let text = String::from_utf8_lossy(bytes);
            text.contains("Release") && RELEASE_FIELDS.iter().any(|field| text.contains(field))
        };
        let mut arguments = self.values.typed.iter().chain(&self.values.texts).chain(&self.values.literals);
        chart.has_text(&mentions)
            || self.values.files.iter().any(|(_, content)| mentions(content))
            || arguments.any(|argument| mentions(argument.as_bytes()))
    }

    /// Returns the archive, and the digest of the chart and its values.
    pub(super) fn pack(self) -> io::Result<(String, Digest)> {
        let Self { mut index, files, values, contents, kube_version } = self;
        let HelmValues { files: value_files, json, typed, texts, contents: set_files, literals } = values;
        let chart: NamedFiles = files.into_iter().map(|file| (file.name, file.data)).collect();
        let lists = [chart, value_files, contents.into_iter().collect()];
        index.names = lists.each_ref().map(|list| list.iter().map(|(name, _)| name.clone()).collect());
        index.arguments = [json, typed, texts, set_files, literals];
        let index = serde_json::to_vec(&index)?;
        let entries: Vec<&[u8]> =
            [index.as_slice()].into_iter().chain(lists.iter().flatten().map(|it| &*it.1)).collect();
        let id = Digest::of(&entries.iter().flat_map(|entry| Digest::of(entry).0).collect::<Vec<u8>>());
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        // An upgrade of the cluster starts no revision, so its version is not in the digest.
        for (number, entry) in entries.into_iter().chain([kube_version.as_bytes()]).enumerate() {
            let mut header = tar::Header::new_ustar();
            header.set_size(u64::try_from(entry.len()).map_err(io::Error::other)?);
            archive.append_data(&mut header, format!("{number:08}"), entry)?;
        }
        Ok((STANDARD.encode(archive.into_inner()?.finish()?), id))
    }

    fn unpack(archive: &str) -> Option<Self> {
        let mut entries = unpack_files(&STANDARD.decode(archive).ok()?, &mut ArchiveLimits::default()).ok()?;
        entries.sort();
        let mut entries = entries.into_iter().map(|(_, content)| content);
        let mut index: Index = serde_json::from_slice(&entries.next()?).ok()?;
        let [chart, files, contents]: [NamedFiles; 3] = std::mem::take(&mut index.names)
            .map(|names| names.into_iter().zip(entries.by_ref().map(Arc::from)).collect());
        let [json, typed, texts, set_files, literals] = std::mem::take(&mut index.arguments);
        Some(Self {
            index,
            files: chart.into_iter().map(|(name, data)| File { name, data }).collect(),
            values: HelmValues { files, json, typed, texts, contents: set_files, literals },
            contents: contents.into_iter().collect(),
            kube_version: String::from_utf8(entries.next()?).ok()?,
        })
    }
}

/// Renders one revision of a release.
///
/// # Errors
/// Fails wherever Helm would, and if `cluster` refuses a lookup.
pub fn render_release(request: &ReleaseRequest, cluster: Arc<dyn Cluster>) -> Result<RenderedRelease, RenderError> {
    let packed = PackedChart::unpack(&request.inputs.archive).ok_or_else(|| failed("the bundle's chart is damaged"))?;
    let PackedChart { index, files, values, contents, kube_version } = packed;
    let read = |name: &str| contents.get(name).map(|it| it.to_vec()).ok_or_else(|| format!("file not found: {name}"));
    let given = merge_user_values(&values, &read).map_err(failed)?;
    let of_helm = request.helm_record.as_deref().map(takeover::helm_documents).transpose()?;
    let mut pins = request.pins.clone();
    let fields = stable_random::fields(of_helm.as_deref().unwrap_or_default(), &[]);
    pins.extend(fields.into_iter().filter(|field| !field.is_in_secret).map(|field| (field.name, field.text)));
    let circumstances = TimeAndSeed { now_millis: request.inputs.now_millis, seed: request.inputs.seed.0 };
    let (revision, is_time_real) = (request.revision, request.is_time_real);
    let state = ReleaseState { revision, cluster, pins, is_time_real, is_rough: request.skips_failures };
    let options = HelmOptions {
        release: index.release,
        namespace: index.namespace,
        kube_version,
        api_versions: if index.api_versions.is_empty() { request.api_versions.clone() } else { index.api_versions },
        include_crds: !index.skip_crds,
        skip_tests: index.skip_tests,
        skip_schema_validation: index.skip_schema_validation,
        skip_failures: request.skips_failures,
        is_upgrade: request.is_upgrade,
        chance: Randomness::Kept(circumstances),
        certificate_millis: Some(request.certificate_millis),
        state: Some(state),
        ..HelmOptions::default()
    };
    finish_release(request, Chart::of_files(files)?, (&given, &options), of_helm)
}

fn finish_release(
    request: &ReleaseRequest,
    chart: Chart,
    (given, options): (&Map, &HelmOptions),
    of_helm: Option<Vec<ChartDocument>>,
) -> Result<RenderedRelease, RenderError> {
    let spare = of_helm.is_some().then(|| chart.clone());
    let mut rendered = template(chart, given, options, &Limits::default())?;
    let own = |documents: &[ChartDocument]| {
        manifests_of(documents.iter().filter(|it| it.is_in_helm_record()).cloned().collect())
    };
    let mut copies = None;
    if let Some((of_helm, chart)) = of_helm.zip(spare) {
        let chance = Randomness::Kept(TimeAndSeed { now_millis: 0, seed: [1; 32] });
        let reseeded = template(chart, given, &HelmOptions { chance, ..options.clone() }, &Limits::default())?;
        copies = takeover::pins(&own(&rendered.documents)?, &own(&reseeded.documents)?, &manifests_of(of_helm)?);
    }
    let is_same_as_helm = copies.is_some();
    let copies = copies.as_ref().unwrap_or(&request.pins);
    let resources = if takeover::has_copies(copies) { Some(own(&rendered.documents)?) } else { None };
    let mut manifests = manifests_of(rendered.documents)?;
    let is_expiring = |(_, from, to): &&(String, i64, i64)| request.certificate_millis >= to - (to - from) / 3;
    if let Some(resources) = resources {
        let mut kept = manifests.clone();
        rendered.pins.extend(takeover::apply(&mut kept, &resources, copies));
        let expiring = |manifests: &[Value]| certificates(manifests).iter().filter(is_expiring).count();
        if expiring(&kept) <= expiring(&manifests) {
            manifests = kept;
        }
    }
    if rendered.generated.iter().any(|it| it.field.is_certificate && !it.field.is_replaceable) {
        // Helm would replace them too, and no other option could end the wait.
        rendered.generated.retain(|it| !it.field.is_certificate);
    }
    mark_generated(&mut manifests, &rendered.generated, 0);
    // The hub's list of warnings already names a template that cannot be used.
    windlass_model::job_checks::hide_templates(&mut manifests);
    let certificates = certificates(&manifests);
    Ok(RenderedRelease {
        has_certificates: !certificates.is_empty(),
        expiring: certificates.iter().filter(is_expiring).map(|(name, _, to)| (name.clone(), *to)).collect(),
        manifests,
        pins: rendered.pins,
        is_same_as_helm,
    })
}

/// Returns options that differ from a preview's in everything that an agent chooses.
pub(super) fn in_another_cluster(options: &HelmOptions) -> HelmOptions {
    #[derive(Debug)]
    struct EmptyCluster;
    impl Cluster for EmptyCluster {
        fn lookup(&self, _: &Query) -> Result<Value, String> {
            Ok(Value::Object(serde_json::Map::new()))
        }
    }
    let state = ReleaseState {
        revision: 2,
        cluster: Arc::new(EmptyCluster),
        pins: BTreeMap::new(),
        is_time_real: true,
        is_rough: true,
    };
    let chance = Randomness::Kept(TimeAndSeed { now_millis: 0, seed: [1; 32] });
    HelmOptions { is_upgrade: true, skip_failures: true, chance, state: Some(state), ..options.clone() }
}

/// Lists the images that only an upgrade has on the manifest that carries the chart, so that an air-gap export has them.
pub(super) fn list_further_images(carrier: &mut Value, preview: &[Value], upgrade: &[Value]) {
    let [known, all] = [preview, upgrade].map(|it| it.iter().flat_map(images::find).collect::<BTreeSet<_>>());
    let further: Vec<&str> = all.difference(&known).map(String::as_str).collect();
    if !further.is_empty() {
        windlass_formats::json::set(carrier, &["metadata", "annotations", IMAGES_ANNOTATION], further.join(",").into());
    }
}

/// Returns each resource that only one of `preview` and `other` has, and those with other values with the paths of these.
pub(super) fn differing_fields(preview: &[Value], other: &[Value]) -> Vec<String> {
    let scalars = |resource: &Value| {
        let mut found = BTreeMap::new();
        stable_random::gather(resource, &mut String::new(), &mut |path, value| {
            drop(found.insert(path.to_owned(), value.clone()))
        });
        found
    };
    if other.is_empty() {
        return Vec::new();
    }
    let mut other: BTreeMap<ResourceKey, &Value> = other.iter().map(|it| (ResourceKey::of(it), it)).collect();
    let mut described = Vec::new();
    for resource in preview {
        let (kind, name) = (manifest::kind(resource), manifest::name(resource));
        let Some(counterpart) = other.remove(&ResourceKey::of(resource)).map(scalars) else {
            described.push(format!("{kind} {name}"));
            continue;
        };
        let differing = scalars(resource).into_iter().filter(|(path, value)| counterpart.get(path) != Some(value));
        let paths: Vec<String> = differing.map(|(path, _)| path).collect();
        if !paths.is_empty() {
            described.push(format!("{kind} {name} ({})", paths.join(", ")));
        }
    }
    described.extend(other.keys().map(|key| format!("{} {}", key.kind, key.name)));
    described
}

/// Returns the Secret and the validity of each certificate, in Unix milliseconds.
fn certificates(manifests: &[Value]) -> Vec<(String, i64, i64)> {
    let mut found = Vec::new();
    for secret in manifests.iter().filter(|it| manifest::is_secret(it)) {
        let periods = secret_data(secret).into_values().filter_map(|value| CertificateFacts::of(&value));
        found.extend(periods.map(|it| (manifest::name(secret).to_owned(), it.not_before, it.not_after)));
    }
    found
}
