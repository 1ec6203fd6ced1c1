//! Replaces the preview of each chart in a bundle with the revision that Helm would deploy in this cluster.

use std::{collections::BTreeMap, sync::Arc};

use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use windlass_engine::{
    Metadata as _, Packed,
    helm::{
        hooks::{self, Change},
        record::{RecordError, ReleaseRecord, Revision},
        secrets,
    },
    hook::{self, Role},
};
use windlass_formats::time::Millis;
use windlass_interpreter::{ChartError, render_chart};
use windlass_model::{
    generated_values::secret_data,
    helm_release::{CarriedChart, ChartInputs, Query, ReleaseRequest, RenderedRelease},
    ids::Digest,
    manifest,
};

use super::{
    CERTIFICATE_INTERVAL, RenderedCharts, is_carrier,
    lookups::{self, LookupError, Lookups},
};
use crate::{cluster::Freshness, executor::secret_references::SourceReader};

/// The maximum number of resources that are read to find out whether a release without a record is installed.
const PROBES_MAX: usize = 20;

type Answers = BTreeMap<Query, Value>;

/// The reason why a chart has no manifests.
#[derive(Debug, thiserror::Error)]
enum ReleaseError {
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
}

/// The relation of a chart to the release in the cluster.
enum Standing {
    /// The Application ran these manifests before it had the option, and keeps them until the chart or its values change.
    Adopted,
    Deployed(Revision),
    Pending(Revision),
    /// Contains Helm's record, if Helm has deployed the last revision.
    New(Revision, Option<String>),
}

/// One chart during its rendering, which blocks.
struct Release<'r> {
    renderer: &'r ChartRenderer,
    chart: Arc<CarriedChart>,
    preview: Vec<Value>,
    lookups: Lookups,
    runtime: Handle,
}

impl ChartRenderer {
    /// Returns the manifests to apply, or the message for the Application's condition.
    pub(in crate::executor) async fn render(
        self,
        manifests: Vec<Packed>,
    ) -> Result<(Vec<Packed>, RenderedCharts), String> {
        let runtime = Handle::current();
        let work = move || {
            let (carriers, mut manifests): (Vec<Packed>, Vec<Packed>) = manifests.into_iter().partition(is_carrier);
            let (mut own, mut charts) = (Vec::new(), RenderedCharts::default());
            for carrier in carriers {
                let chart = Arc::new(CarriedChart::of(&carrier.parse()).ok_or("the bundle's chart is damaged")?);
                let preview = take_preview(&mut manifests, &chart);
                let lookups = Lookups::new(self.reader.clone(), Arc::clone(&chart));
                let release =
                    Release { renderer: &self, chart: Arc::clone(&chart), preview, lookups, runtime: runtime.clone() };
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
        let (record, standing) = self.standing()?;
        let (mut revision, helm_record, is_recorded) = match &standing {
            Standing::Adopted => (self.revision(1, false), None, false),
            Standing::Deployed(revision) | Standing::Pending(revision) => (revision.clone(), None, true),
            Standing::New(revision, helm_record) => (revision.clone(), helm_record.clone(), false),
        };
        let manifests = match self.chart.inputs.clone() {
            Some(inputs) => {
                let is_adopted = matches!(standing, Standing::Adopted);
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
        let is_running = matches!(standing, Standing::Adopted | Standing::Deployed(_));
        let change = match revision.is_upgrade {
            _ if is_running || revision.is_taken_over => Change::Nothing,
            true => Change::Upgrade,
            false => Change::Install,
        };
        let mut manifests = hooks::for_change(manifests, change);
        if !is_running {
            manifests.extend(record.hooks(&self.chart, &revision)?);
        }
        Ok(manifests)
    }

    fn revision(&self, number: u32, is_upgrade: bool) -> Revision {
        let (now_millis, pins, answers) = (self.now_millis(), BTreeMap::new(), Vec::new());
        Revision { id: self.chart.id, number, is_upgrade, is_taken_over: false, now_millis, pins, answers }
    }

    fn now_millis(&self) -> i64 {
        i64::try_from(self.renderer.now.0).unwrap_or(i64::MAX)
    }

    /// Makes the takeover of a Helm release the upgrade that follows Helm's last revision.
    fn upgrade_from_helm(&self, revision: &mut Revision) {
        if revision.is_taken_over {
            *revision = self.revision(revision.number.saturating_add(1), true);
        }
    }

    fn select(
        &self,
        api_version: &str,
        kind: &str,
        (namespace, name): (&str, &str),
        selector: &str,
    ) -> Result<Value, ReleaseError> {
        let [api_version, kind, namespace, name] = [api_version, kind, namespace, name].map(str::to_owned);
        let query = Query { api_version, kind, namespace, name, is_optional: false };
        let answer = self.runtime.block_on(Lookups::select(&self.renderer.reader, &query, selector));
        answer.map_err(|error| ReleaseError::Lookup(Box::new(query), error))
    }

    /// Reads the release's record, and decides which revision the chart is.
    fn standing(&self) -> Result<(ReleaseRecord, Standing), ReleaseError> {
        let (chart, renderer) = (&self.chart, self.renderer);
        let stored = self.select("v1", "Secret", (&chart.namespace, &ReleaseRecord::name(&chart.release)), "")?;
        let hub_seed = chart.inputs.as_ref().map_or(chart.id, |inputs| inputs.seed);
        let empty = |seed: Digest| ReleaseRecord { seed, deployed: None, pending: None };
        if let Some(secret) = lookups::objects(&stored).first() {
            let record = ReleaseRecord::of(secret, &chart.release)?;
            let own = |revision: &Option<Revision>| revision.clone().filter(|it| it.id == chart.id);
            let standing = match (own(&record.deployed), own(&record.pending), record.next()) {
                (Some(deployed), ..) => Standing::Deployed(deployed),
                (None, Some(pending), _) => Standing::Pending(pending),
                (None, None, (_, true)) if record.deployed.is_none() && renderer.runs_preview => Standing::Adopted,
                (None, None, (number, is_upgrade)) => Standing::New(self.revision(number, is_upgrade), None),
            };
            return Ok((record, standing));
        }
        let is_installed = self.is_installed()?;
        if is_installed && renderer.has_applied {
            let standing =
                if renderer.runs_preview { Standing::Adopted } else { Standing::New(self.revision(2, true), None) };
            return Ok((empty(hub_seed), standing));
        }
        let standing = match self.helm_standing()? {
            Some(standing) => standing,
            None => Standing::New(self.revision(if is_installed { 2 } else { 1 }, is_installed), None),
        };
        let mut seed = [0; 32];
        let filled = SystemRandom::new().fill(&mut seed);
        filled.map_err(|_| ReleaseError::Chart("the operating system provides no random numbers".to_owned()))?;
        Ok((empty(Digest(seed)), standing))
    }

    /// Returns whether the cluster has one of the chart's workloads or, if there are none, of its other resources.
    fn is_installed(&self) -> Result<bool, ReleaseError> {
        let resources = || self.preview.iter().filter(|it| hook::role(*it) == Role::Resource);
        let is_workload = |it: &&Value| manifest::api_version(it) == "apps/v1";
        let has_workloads = resources().any(|it| is_workload(&it));
        let is_telling = |it: &&Value| {
            if has_workloads {
                is_workload(it)
            } else {
                !matches!(manifest::kind(it), "CustomResourceDefinition" | "Namespace")
            }
        };
        for resource in resources().filter(is_telling).take(PROBES_MAX) {
            let own = Some(manifest::namespace(resource)).filter(|it| !it.is_empty());
            let place = (own.unwrap_or(&self.renderer.reader.context.namespace), manifest::name(resource));
            match self.select(manifest::api_version(resource), manifest::kind(resource), place, "") {
                Ok(answer) if !lookups::objects(&answer).is_empty() => return Ok(true),
                // The kind may not be served yet, and the sync reports what the project refuses.
                Ok(_) | Err(ReleaseError::Lookup(_, LookupError::Refused(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Continues the revisions of a release that Helm has installed.
    fn helm_standing(&self) -> Result<Option<Standing>, ReleaseError> {
        let selector = format!("owner=helm,name={}", self.chart.release);
        let list = self.select("v1", "Secret", (&self.chart.namespace, ""), &selector)?;
        let number = |it: &Value, label: &str| manifest::label(it, label).and_then(|text| text.parse::<u32>().ok());
        let is_deployed = |it: &Value| manifest::label(it, "status") == Some("deployed");
        let records = lookups::objects(&list);
        let last = records.iter().max_by_key(|it| number(it, "version")).filter(|_| records.iter().any(is_deployed));
        let Some((last, version)) = last.and_then(|it| Some((it, number(it, "version")?))) else { return Ok(None) };
        if !is_deployed(last) {
            return Ok(Some(Standing::New(self.revision(version.saturating_add(1), true), None)));
        }
        let mut revision = Revision { is_taken_over: true, ..self.revision(version, version > 1) };
        if let Some(seconds) = number(last, "createdAt").or_else(|| number(last, "modifiedAt")) {
            revision.now_millis = i64::from(seconds) * 1_000;
        }
        let record = secret_data(last).remove("release").and_then(|bytes| String::from_utf8(bytes).ok());
        Ok(Some(Standing::New(revision, Some(record.unwrap_or_default()))))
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
            certificate_millis: self.now_millis(),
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
