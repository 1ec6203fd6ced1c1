//! Renders a loaded chart, in as many passes as its random values need.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use serde_json::{Value as Json, json};
use windlass_model::{generated_values::secret_data, helm_release::Query};
use windlass_template::go::{Draws, Map, Objects, Session, TimeAndSeed, Value, Width};

use super::{
    ChartDocument, GeneratedValue, HelmOptions, Randomness, ReleaseState,
    capabilities::{Capabilities, KUBERNETES_VERSION, KubeVersion},
    chart::Chart,
    check_cluster, check_dependencies, check_release, dependencies, engine, failed, manifest,
    metadata::record,
    schema,
    stable_random::{Field, Pass, StableRender},
    values::{self, Null},
};
use crate::{environment::ApiQueries, error::Problem, limits::Limits};

/// The documents of a chart, and what all of its passes have used.
pub(super) struct RenderedChart {
    pub(super) documents: Vec<ChartDocument>,
    pub(super) generated: Vec<GeneratedValue>,
    /// The pins that the result has.
    pub(super) pins: BTreeMap<String, String>,
    pub(super) steps: usize,
    /// Whether any pass has used the current time or a random value.
    pub(super) has_used_chance: bool,
    pub(super) has_issued_certificate: bool,
    pub(super) first_lookup: Option<Query>,
    pub(super) api_queries: ApiQueries,
}

/// The answers of the cluster. Without one, every answer is empty.
#[derive(Debug, Default)]
struct Lookups {
    state: Option<ReleaseState>,
    first: RefCell<Option<Query>>,
    used_pins: RefCell<BTreeMap<String, String>>,
}

impl Objects for Lookups {
    fn lookup(&self, [api_version, kind, namespace, name]: [String; 4]) -> Result<Json, String> {
        let query = Query { api_version, kind, namespace, name, is_optional: false };
        let answer = self.state.as_ref().map_or_else(|| Ok(json!({})), |state| state.cluster.lookup(&query));
        self.first.borrow_mut().get_or_insert(query);
        answer
    }
}

impl Lookups {
    /// Returns the value that a random field has in the cluster. `namespace` is that of the release.
    fn known(&self, field: &Field, namespace: &str) -> Result<Option<String>, Problem> {
        let Some(state) = &self.state else { return Ok(None) };
        let Some(secret) = &field.secret else {
            let pin = state.pins.get(&field.name).cloned();
            self.used_pins.borrow_mut().extend(pin.clone().map(|pin| (field.name.clone(), pin)));
            return Ok(pin);
        };
        let namespace = if secret.namespace.is_empty() { namespace } else { &secret.namespace };
        let query = Query { is_optional: true, ..Query::new(["v1", "Secret", namespace, &secret.name]) };
        let live = secret_data(&state.cluster.lookup(&query).map_err(failed)?).remove(&secret.key);
        Ok(live.and_then(|bytes| String::from_utf8(bytes).ok()).filter(|text| !text.is_empty()))
    }
}

/// Checks a chart, and enables the dependencies that the values ask for.
fn prepare(chart: &mut Chart, given: &Map, options: &HelmOptions) -> Result<KubeVersion, Problem> {
    let version = match options.kube_version.as_str() {
        "" => KUBERNETES_VERSION,
        named => named,
    };
    let version =
        KubeVersion::parse(version).map_err(|error| failed(format!("invalid kube version '{version}': {error}")))?;
    match &*chart.metadata.api_version {
        "v1" | "v2" => {}
        "v3" => return Err(failed("invalid chart apiVersion")),
        _ => return Err(failed("unsupported chart version")),
    }
    if chart.metadata.is_library() {
        return Err(failed(format!("{} charts are not installable", chart.metadata.kind)));
    }
    check_dependencies(chart)?;
    check_release(&options.release)?;
    let warnings = options.warnings.as_ref();
    dependencies::process(chart, given, warnings)
        .map_err(|error| failed(format!("chart dependencies processing failed: {error}")))?;
    if let Some(warnings) = warnings {
        warnings.tables(chart, &values::coalesced(chart, given, Null::Removes).map_err(failed)?, "");
    }
    Ok(version)
}

pub(super) fn template(
    mut chart: Chart,
    given: &Map,
    options: &HelmOptions,
    limits: &Limits,
) -> Result<RenderedChart, Problem> {
    let version = prepare(&mut chart, given, options)?;
    let chart = &chart;
    let (steps, queries) = (Cell::new(0_usize), Rc::default());
    let (has_used_chance, has_issued_certificate) = (Cell::new(false), Cell::new(false));
    let lookups = Rc::new(Lookups { state: options.state.clone(), ..Lookups::default() });
    let render = |session: &Session| {
        let values = values::coalesced(chart, given, Null::Removes).map_err(failed)?;
        if !options.skip_schema_validation {
            schema::check(chart, &values).map_err(failed)?;
        }
        check_cluster(chart, &version)?;
        let capabilities = Capabilities::new(&version, &options.api_versions, Rc::clone(&queries));
        let top = record([
            ("Release", release(options)),
            ("Capabilities", Value::Object(Rc::new(capabilities))),
            ("Values", Value::Map(values)),
        ]);
        let Value::Map(top) = top else { return Ok(Vec::new()) };
        let printed = engine::parse(chart, &top, options.skip_failures)?.run(session)?;
        steps.set(steps.get().saturating_add(session.steps()));
        has_used_chance.set(has_used_chance.get() || session.has_used_circumstances());
        has_issued_certificate.set(has_issued_certificate.get() || session.has_issued_certificate());
        documents(chart, &printed, options)
    };
    let within =
        windlass_template::Limits { output_bytes: limits.bundle_bytes, depth: limits.depth, steps: limits.steps };
    let session = |circumstances: Option<TimeAndSeed>| {
        let objects: Rc<Lookups> = Rc::clone(&lookups);
        Session::new(&within, circumstances).with_cancellation(options.given_up.clone()).with_objects(objects)
    };
    let (documents, generated) = match options.chance {
        Randomness::None | Randomness::Fresh(_) => (render(&session(options.chance.circumstances()))?, Vec::new()),
        Randomness::Kept(circumstances) => {
            let pass = |draws: Draws, now_millis: i64| {
                // The content of a trial must not change with the age of a certificate.
                let real = options.certificate_millis.filter(|_| !draws.is_trial());
                let session = session(Some(TimeAndSeed { now_millis, ..circumstances }))
                    .with_certificate_time(real.or(Some(circumstances.now_millis)))
                    .with_draws(draws);
                let documents = render(&session)?;
                Ok(Pass { documents, drawn: session.drawn(), has_used_time: session.has_used_time() })
            };
            let is_time_real = options.state.as_ref().is_some_and(|state| state.is_time_real);
            let known = |field: &Field| lookups.known(field, &options.namespace);
            let stable = StableRender { circumstances, is_time_real, render: &pass, known: &known };
            if options.state.as_ref().is_some_and(|state| state.is_rough) {
                (stable.first_trial()?.documents, Vec::new())
            } else {
                stable.run()?
            }
        }
    };
    Ok(RenderedChart {
        documents,
        generated,
        pins: lookups.used_pins.take(),
        steps: steps.get(),
        has_used_chance: has_used_chance.get(),
        has_issued_certificate: has_issued_certificate.get(),
        first_lookup: lookups.first.take(),
        api_queries: queries.take(),
    })
}

fn documents(
    chart: &Chart,
    printed: &BTreeMap<String, Vec<u8>>,
    options: &HelmOptions,
) -> Result<Vec<ChartDocument>, Problem> {
    let mut documents = Vec::new();
    if options.include_crds {
        for (source, file) in chart.definitions("") {
            documents.push(ChartDocument::definition(source, &file.data)?);
        }
    }
    documents.extend(manifest::documents(printed)?);
    documents
        .retain(|document| !((options.skip_hooks && document.is_hook()) || (options.skip_tests && document.is_test())));
    Ok(documents)
}

fn release(options: &HelmOptions) -> Value {
    record([
        ("Name", options.release.as_str().into()),
        ("Namespace", options.namespace.as_str().into()),
        ("IsUpgrade", options.is_upgrade.into()),
        ("IsInstall", (!options.is_upgrade).into()),
        ("Revision", Value::Int(options.state.as_ref().map_or(1, |state| state.revision.into()), Width::Int)),
        ("Service", "Helm".into()),
    ])
}
