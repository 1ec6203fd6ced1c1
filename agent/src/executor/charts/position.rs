//! Decides which revision of its release a chart is, from the release's record, from Helm's records and from the live resources.

use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::Value;
use tokio::runtime::Handle;
use windlass_engine::{
    helm::record::{ReleaseRecord, Revision},
    hook::{self, Role},
};
use windlass_model::{
    generated_values::secret_data,
    helm_release::{CarriedChart, Query},
    ids::Digest,
    manifest,
};

use super::{
    ChartRenderer,
    lookups::{self, LookupError, Lookups},
    release::ReleaseError,
};

/// The maximum number of resources that are read to find out whether a release is installed.
const PROBES_MAX: usize = 20;

/// The relation of a chart to the release in the cluster.
pub(super) enum ChartPosition {
    /// The Application ran these manifests before it had the option, and keeps them until the chart or its values change.
    Adopted,
    Deployed(Revision),
    Pending(Revision),
    /// Contains Helm's record, if Helm has deployed the last revision.
    New(Revision, Option<String>),
}

/// The facts about one release. Its methods block.
pub(super) struct ReleaseFacts<'r> {
    pub(super) renderer: &'r ChartRenderer,
    pub(super) chart: &'r CarriedChart,
    /// The name of the Secret with the record.
    pub(super) record_name: &'r str,
    pub(super) preview: &'r [Value],
    pub(super) runtime: &'r Handle,
    /// The Secrets whose change can give another position, with their content.
    pub(super) watched: Vec<(Query, Value)>,
}

/// Returns the queries for the resources that exist only while a release is installed, workloads first.
pub(super) fn probes(manifests: &[Value], namespace: &str) -> Vec<Query> {
    let is_telling = |it: &&Value| {
        hook::role(*it) == Role::Resource
            && !matches!(manifest::kind(it), "CustomResourceDefinition" | "Namespace" | "PersistentVolumeClaim")
            && manifest::annotation(it, "helm.sh/resource-policy").is_none()
    };
    let query = |it: &Value| {
        let own = Some(manifest::namespace(it)).filter(|it| !it.is_empty()).unwrap_or(namespace);
        Query::new([manifest::api_version(it), manifest::kind(it), own, manifest::name(it)])
    };
    let mut queries: Vec<Query> = manifests.iter().filter(is_telling).map(query).collect();
    queries.sort_by_key(|it| !is_workload(it));
    queries.truncate(PROBES_MAX);
    queries
}

fn is_workload(query: &Query) -> bool {
    query.api_version == "apps/v1"
}

impl ReleaseFacts<'_> {
    /// Returns the release's record, and the chart's relation to it.
    pub(super) fn position(&mut self) -> Result<(ReleaseRecord, ChartPosition), ReleaseError> {
        let (chart, renderer) = (self.chart, self.renderer);
        if let Some(record) = self.record()? {
            let own = |revision: &Option<Revision>| revision.clone().filter(|it| it.id == chart.id);
            let position = match (own(&record.deployed), own(&record.pending), record.next()) {
                (_, Some(pending), _) => ChartPosition::Pending(pending),
                // After the failure of a later revision, the return to this chart is another upgrade.
                (Some(deployed), ..) if record.pending.is_none() => ChartPosition::Deployed(deployed),
                (_, None, (number, is_upgrade)) => ChartPosition::New(self.revision(number, is_upgrade), None),
            };
            return Ok((record, position));
        }
        let all = probes(self.preview, &renderer.reader.context.namespace);
        let workloads = all.partition_point(is_workload);
        // A user may have created a Secret or a ServiceAccount before the installation.
        let is_installed = self.has_any(all.iter().take(if workloads > 0 { workloads } else { PROBES_MAX }))?;
        let empty = |seed: Digest| ReleaseRecord { seed, deployed: None, pending: None };
        if is_installed && renderer.has_applied {
            let position = if renderer.runs_preview {
                ChartPosition::Adopted
            } else {
                ChartPosition::New(self.revision(2, true), None)
            };
            return Ok((empty(chart.inputs.as_ref().map_or(chart.id, |inputs| inputs.seed)), position));
        }
        let position = match self.position_after_helm()? {
            // Helm's records outlast an Application that has deleted the release.
            Some(position) if is_installed || self.has_any(all.iter())? => position,
            _ => ChartPosition::New(self.revision(if is_installed { 2 } else { 1 }, is_installed), None),
        };
        let mut seed = [0; 32];
        let filled = SystemRandom::new().fill(&mut seed);
        filled.map_err(|_| ReleaseError::Chart("the operating system provides no random numbers".to_owned()))?;
        Ok((empty(Digest(seed)), position))
    }

    fn revision(&self, number: u32, is_upgrade: bool) -> Revision {
        Revision::new(self.chart.id, number, is_upgrade, self.renderer.now_millis())
    }

    fn secret(&self, name: &str) -> Query {
        Query::new(["v1", "Secret", &self.chart.namespace, name])
    }

    fn select(&self, query: &Query, selector: &str) -> Result<Value, ReleaseError> {
        let answer = self.runtime.block_on(Lookups::select(&self.renderer.reader, query, selector));
        answer.map_err(|error| ReleaseError::Lookup(Box::new(query.clone()), error))
    }

    /// Returns the stored record, unless its release has been removed. The applied bundle falls back on the last known record.
    fn record(&self) -> Result<Option<ReleaseRecord>, ReleaseError> {
        let query = self.secret(self.record_name);
        let stored = match self.select(&query, "") {
            Err(ReleaseError::Lookup(_, LookupError::Refused(reason))) => {
                return Err(ReleaseError::RecordRefused(Box::new(query), reason));
            }
            result => result?,
        };
        let record = match lookups::objects(&stored).first() {
            Some(secret) => Some(ReleaseRecord::of(secret, self.record_name)?),
            None => self.renderer.known_records.get(&query).cloned(),
        };
        let probes = record.as_ref().and_then(|it| it.deployed.as_ref().filter(|_| it.pending.is_none()));
        let probes = probes.map(|it| it.probes.as_slice()).unwrap_or_default();
        let is_removed = !self.renderer.is_applied && !probes.is_empty() && !self.has_any(probes.iter())?;
        Ok(record.filter(|_| !is_removed))
    }

    fn has_any<'q>(&self, probes: impl Iterator<Item = &'q Query>) -> Result<bool, ReleaseError> {
        for query in probes {
            match self.select(query, "") {
                Ok(answer) if !lookups::objects(&answer).is_empty() => return Ok(true),
                // The kind may not be served yet, and the sync reports what the project refuses.
                Ok(_) | Err(ReleaseError::Lookup(_, LookupError::Refused(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Continues the revisions of a release that Helm has installed.
    fn position_after_helm(&mut self) -> Result<Option<ChartPosition>, ReleaseError> {
        let list = self.select(&self.secret(""), &format!("owner=helm,name={}", self.chart.release))?;
        let number = |it: &Value, label: &str| manifest::label(it, label).and_then(|text| text.parse::<u32>().ok());
        let is_deployed = |it: &Value| manifest::label(it, "status") == Some("deployed");
        let records = lookups::objects(&list);
        let last = records.iter().max_by_key(|it| number(it, "version")).filter(|_| records.iter().any(is_deployed));
        let Some((last, version)) = last.and_then(|it| Some((it, number(it, "version")?))) else { return Ok(None) };
        // Helm may deploy again before the first sync, which writes the record and so ends this watch.
        for name in [manifest::name(last), self.record_name] {
            let query = self.secret(name);
            self.watched.push((query.clone(), self.select(&query, "")?));
        }
        if !is_deployed(last) {
            return Ok(Some(ChartPosition::New(self.revision(version.saturating_add(1), true), None)));
        }
        let mut revision = Revision { is_taken_over: true, ..self.revision(version, version > 1) };
        if let Some(seconds) = number(last, "createdAt").or_else(|| number(last, "modifiedAt")) {
            revision.now_millis = i64::from(seconds) * 1_000;
        }
        let record = secret_data(last).remove("release").and_then(|bytes| String::from_utf8(bytes).ok());
        Ok(Some(ChartPosition::New(revision, Some(record.unwrap_or_default()))))
    }
}
