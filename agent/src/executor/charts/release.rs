//! Replaces the preview of each chart in a bundle with the revision that Helm would deploy in this cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Value, json};
use tokio::runtime::Handle;
use windlass_engine::{
    Metadata as _, Packed,
    helm::{
        hooks::{self, Change},
        record::{RecordError, ReleaseRecord, Revision},
        secrets,
    },
};
use windlass_formats::time::Millis;
use windlass_interpreter::{ChartError, render_chart};
use windlass_model::{
    helm_release::{CarriedChart, ChartInputs, Query, ReleaseRequest, RenderedRelease},
    images::{self, IMAGES_ANNOTATION},
};

use super::{
    CERTIFICATE_INTERVAL, RenderedCharts, is_carrier,
    lookups::{self, LookupError, Lookups},
    position::{self, ChartPosition, ReleaseFacts},
};
use crate::{cluster::Freshness, executor::secret_references::SourceReader};

type Answers = BTreeMap<Query, Value>;

/// The reason why a chart has no manifests.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReleaseError {
    #[error(
        "HelmLifecycle=true stores the release in {0}, but {1}: permit Secrets in that namespace, or set HelmLifecycle=false"
    )]
    RecordRefused(Box<Query>, String),
    #[error("cannot look up {0}: {1}")]
    Lookup(Box<Query>, LookupError),
    #[error("{0}")]
    Chart(String),
    #[error("{0}")]
    Record(#[from] RecordError),
}

/// The renderer of the charts in one bundle.
#[derive(Clone, Debug)]
pub(in crate::executor) struct ChartRenderer {
    pub(in crate::executor) reader: SourceReader,
    pub(in crate::executor) now: Millis,
    /// Whether the Application already runs the manifests of the preview.
    pub(in crate::executor) runs_preview: bool,
    /// Whether a sync of the Application has succeeded.
    pub(in crate::executor) has_applied: bool,
    /// Whether the last one synced this bundle.
    pub(in crate::executor) is_applied: bool,
    pub(in crate::executor) known_records: BTreeMap<Query, ReleaseRecord>,
}

/// One chart during its rendering, which blocks.
struct Release<'r> {
    renderer: &'r ChartRenderer,
    chart: Arc<CarriedChart>,
    record_name: String,
    preview: Vec<Value>,
    lookups: Lookups,
    runtime: Handle,
}

impl ChartRenderer {
    pub(super) fn now_millis(&self) -> i64 {
        i64::try_from(self.now.0).unwrap_or(i64::MAX)
    }

    /// Returns the manifests to apply, or the message for the Application's condition.
    pub(in crate::executor) async fn render(
        self,
        manifests: Vec<Packed>,
    ) -> Result<(Vec<Packed>, RenderedCharts), String> {
        let runtime = Handle::current();
        let work = move || {
            let (carriers, mut manifests): (Vec<Packed>, Vec<Packed>) = manifests.into_iter().partition(is_carrier);
            let (mut own, mut charts) = (Vec::new(), RenderedCharts::default());
            let mut releases: Vec<String> = Vec::new();
            for carrier in carriers {
                let chart = Arc::new(CarriedChart::of(&carrier.parse()).ok_or("the bundle's chart is damaged")?);
                let preview = take_preview(&mut manifests, &chart);
                let lookups = Lookups::new(self.reader.clone(), Arc::clone(&chart));
                let record_name =
                    ReleaseRecord::name(&chart.release, releases.iter().filter(|it| **it == chart.release).count());
                releases.push(chart.release.clone());
                let release = Release {
                    renderer: &self,
                    chart: Arc::clone(&chart),
                    record_name,
                    preview,
                    lookups,
                    runtime: runtime.clone(),
                };
                let rendered = release.manifests(&mut charts);
                own.extend(
                    rendered
                        .map_err(|it| format!("cannot render Helm release {}: {it}", chart.release))?
                        .iter()
                        .map(Packed::of),
                );
            }
            // A later source overrides a resource of the chart.
            own.append(&mut manifests);
            Ok((own, charts))
        };
        tokio::task::spawn_blocking(work).await.unwrap_or_else(|_| Err("rendering a chart ended abnormally".to_owned()))
    }
}

/// Returns a warning for each rendered resource with an image that the bundle lacks, and that no export contains. It does not name
/// the image, which may come from a Secret.
pub(in crate::executor) fn unexported_images(bundle: &[Packed], rendered: &[Packed]) -> BTreeSet<String> {
    let exported: BTreeSet<String> = bundle.iter().flat_map(|it| images::find(&it.parse())).collect();
    let lacking = rendered.iter().filter(|it| images::find(&it.parse()).iter().any(|image| !exported.contains(image)));
    let describe = |resource: &Packed| {
        format!(
            "the chart gives {} {} an image that the hub's preview lacks, so exports omit it: set the image in the chart's \
             values, or list it in the annotation {IMAGES_ANNOTATION} of one of the Application's manifests",
            resource.kind(),
            resource.name()
        )
    };
    lacking.map(describe).collect()
}

/// Removes the manifests of a chart's preview from a bundle.
fn take_preview(manifests: &mut Vec<Packed>, chart: &CarriedChart) -> Vec<Value> {
    let mut left = BTreeMap::<_, usize>::new();
    chart.preview.iter().for_each(|key| *left.entry(key.clone()).or_default() += 1);
    let is_own =
        |it: &mut Packed| left.get_mut(&it.key()).filter(|count| **count > 0).map(|count| *count -= 1).is_some();
    manifests.extract_if(.., is_own).map(|manifest| manifest.parse()).collect()
}

impl Release<'_> {
    fn manifests(mut self, charts: &mut RenderedCharts) -> Result<Vec<Value>, ReleaseError> {
        let Self { renderer, chart, record_name, preview, runtime, .. } = &self;
        let mut facts = ReleaseFacts { renderer, chart, record_name, preview, runtime, watched: Vec::new() };
        let (record, position) = facts.position()?;
        charts.watched.extend(facts.watched.into_iter().map(|(query, live)| (query, lookups::content_digest(&live))));
        let (mut revision, helm_record, is_recorded) = match &position {
            ChartPosition::Adopted => (self.revision(1, false), None, false),
            ChartPosition::Deployed(revision) | ChartPosition::Pending(revision) => (revision.clone(), None, true),
            ChartPosition::New(revision, helm_record) => (revision.clone(), helm_record.clone(), false),
        };
        let manifests = match self.chart.inputs.clone() {
            Some(inputs) => {
                let is_adopted = matches!(position, ChartPosition::Adopted);
                let inputs = if is_adopted {
                    inputs
                } else {
                    ChartInputs { seed: record.seed, now_millis: revision.now_millis, ..inputs }
                };
                let request = self.request(inputs, &revision, !is_adopted, helm_record);
                let rendered = self.render_revision(request, &mut revision, is_adopted)?;
                self.follow(rendered, &revision, is_recorded || is_adopted, charts)
            }
            None => {
                // The preview is exact, so the sync compares it with whatever Helm has deployed.
                self.upgrade_from_helm(&mut revision);
                std::mem::take(&mut self.preview)
            }
        };
        let is_running = matches!(position, ChartPosition::Adopted | ChartPosition::Deployed(_));
        let change = match revision.is_upgrade {
            _ if is_running || revision.is_taken_over => Change::Nothing,
            true => Change::Upgrade,
            false => Change::Install,
        };
        let mut manifests = hooks::for_change(manifests, change);
        let secret = Query::new(["v1", "Secret", &self.chart.namespace, &self.record_name]);
        if !is_running {
            revision.probes = position::probes(&manifests, self.namespace());
            manifests.extend(record.hooks(&secret, &revision)?);
        }
        if !matches!(position, ChartPosition::Adopted) {
            charts.records.insert(secret, ReleaseRecord { deployed: Some(revision), pending: None, ..record });
        }
        Ok(manifests)
    }

    fn revision(&self, number: u32, is_upgrade: bool) -> Revision {
        Revision::new(self.chart.id, number, is_upgrade, self.renderer.now_millis())
    }

    /// Makes the takeover of a Helm release the upgrade that follows Helm's last revision.
    fn upgrade_from_helm(&self, revision: &mut Revision) {
        if revision.is_taken_over {
            *revision = self.revision(revision.number.saturating_add(1), true);
        }
    }

    fn request(
        &self,
        inputs: ChartInputs,
        revision: &Revision,
        is_time_real: bool,
        helm_record: Option<String>,
    ) -> ReleaseRequest {
        ReleaseRequest {
            inputs,
            revision: revision.number,
            is_upgrade: revision.is_upgrade,
            is_time_real,
            certificate_millis: self.renderer.now_millis(),
            api_versions: Vec::new(),
            pins: revision.pins.clone(),
            helm_record,
            skips_failures: false,
        }
    }

    /// Renders a revision with its recorded answers, and again if a Secret has been rotated since. `revision` gets the answers
    /// of the first rendering.
    fn render_revision(
        &mut self,
        mut request: ReleaseRequest,
        revision: &mut Revision,
        is_adopted: bool,
    ) -> Result<RenderedRelease, ReleaseError> {
        let discovery = self.runtime.block_on(self.renderer.reader.port.discovery(Freshness::Cached));
        let discovery = discovery.map_err(|_| ReleaseError::Chart("cannot list the cluster's APIs".to_owned()))?;
        request.api_versions = discovery.chart_api_versions();
        let mut answers: Answers = revision.answers.iter().cloned().collect();
        let mut rendered = self.run(&request, &mut answers, is_adopted)?;
        if request.helm_record.take().is_some() && !rendered.is_same_as_helm {
            self.upgrade_from_helm(revision);
            (request.revision, request.is_upgrade, request.inputs.now_millis) =
                (revision.number, true, revision.now_millis);
            rendered = self.run(&request, &mut answers, is_adopted)?;
        }
        (revision.answers, revision.pins) = (answers.clone().into_iter().collect(), rendered.pins.clone());
        request.pins.clone_from(&rendered.pins);
        let mut is_rotated = false;
        for (query, recorded) in answers.iter_mut().filter(|(query, _)| is_for_one_secret(query)) {
            let live = match self.runtime.block_on(self.lookups.answer(query)) {
                Ok(live) => live,
                Err(error @ LookupError::Unavailable) => {
                    return Err(ReleaseError::Lookup(Box::new(query.clone()), error));
                }
                // The revision keeps the value that it was allowed to read.
                Err(_) => continue,
            };
            let own = rendered.manifests.iter().find(|it| secrets::is_named_by(it, query, self.namespace()));
            if secrets::is_rotated(&live, recorded, own) && (!is_adopted || self.lookups.is_tracked(&live)) {
                (*recorded, is_rotated) = (live, true);
            }
        }
        if is_rotated {
            rendered = self.run(&request, &mut answers, is_adopted)?;
        }
        if has_secrets(&answers) {
            answers.iter_mut().filter(|(query, _)| query.is_for_secrets()).for_each(|(_, answer)| *answer = json!({}));
            let request = ReleaseRequest { skips_failures: true, ..request };
            let plain = render_chart(&request, &mut |query| {
                Ok::<_, String>(answers.get(query).cloned().unwrap_or_else(|| json!({})))
            });
            secrets::mask_copies(&mut rendered.manifests, plain.as_ref().map_or(&self.preview, |it| &it.manifests));
        }
        Ok(rendered)
    }

    fn namespace(&self) -> &str {
        &self.renderer.reader.context.namespace
    }

    /// Renders the chart once. A query that `answers` lacks is read from the cluster, and added.
    fn run(
        &mut self,
        request: &ReleaseRequest,
        answers: &mut Answers,
        is_adopted: bool,
    ) -> Result<RenderedRelease, ReleaseError> {
        let rendered = render_chart(request, &mut |query| {
            if let Some(known) = answers.get(query) {
                return Ok(known.clone());
            }
            let answer = match self.runtime.block_on(self.lookups.answer(query)) {
                // Without the option, these lookups were empty.
                Ok(answer) if is_adopted && !self.lookups.is_tracked(&answer) => json!({}),
                Err(LookupError::NotAllowed(..) | LookupError::Refused(_)) if is_adopted => json!({}),
                answer => answer.map_err(|error| ReleaseError::Lookup(Box::new(query.clone()), error))?,
            };
            answers.insert(query.clone(), answer.clone());
            Ok(answer)
        });
        rendered.map_err(|error| match error {
            ChartError::Lookup(error) => error,
            ChartError::Failed(message) if has_secrets(answers) => ReleaseError::Chart(without_values(&message)),
            error => ReleaseError::Chart(error.to_string()),
        })
    }

    /// Protects the Secrets that the chart has read, and records what must be watched. A recorded revision follows only Secrets.
    fn follow(
        &self,
        rendered: RenderedRelease,
        revision: &Revision,
        is_recorded: bool,
        charts: &mut RenderedCharts,
    ) -> Vec<Value> {
        let RenderedRelease { mut manifests, has_certificates, expiring, .. } = rendered;
        for (query, live) in self.lookups.live.iter().filter(|(query, _)| !is_recorded || is_for_one_secret(query)) {
            charts.watched.insert(query.clone(), lookups::content_digest(live));
            let is_used = revision.answers.iter().any(|(asked, _)| asked == query);
            match manifests.iter_mut().find(|it| secrets::is_named_by(it, query, self.namespace())) {
                Some(own) => secrets::mark_live_values(own, live),
                None if is_used && is_for_one_secret(query) && self.lookups.is_tracked(live) => {
                    manifests.push(secrets::kept(query))
                }
                None => {}
            }
        }
        if has_certificates {
            charts.renew_at = Some(self.renderer.now.plus(CERTIFICATE_INTERVAL));
        }
        charts.warnings.extend(expiring.into_iter().map(|(secret, end)| {
            let end = Millis(u64::try_from(end).unwrap_or_default()).rfc3339();
            format!("a certificate in Secret {secret} expires at {end}. If the chart has generated it, delete the Secret and commit a change")
        }));
        manifests
    }
}

fn is_for_one_secret(query: &Query) -> bool {
    query.is_for_secrets() && !query.name.is_empty()
}

fn has_secrets(answers: &Answers) -> bool {
    answers.iter().any(|(query, answer)| query.is_for_secrets() && !lookups::objects(answer).is_empty())
}

/// Returns the template and line of an error, whose text may quote a Secret.
fn without_values(message: &str) -> String {
    let is_path = |it: char| it.is_ascii_alphanumeric() || "/._-:".contains(it);
    let place = message.split(|it: char| !is_path(it)).find(|word| word.contains("/templates/")).unwrap_or("the chart");
    format!(
        "{} fails. The message is hidden, because the chart has read a Secret: run `helm upgrade --dry-run=server` to see it",
        place.trim_end_matches(':')
    )
}
