//! The quotas of projects, which administrators set in `argocd-cm`.
//!
//! Invariant: a quota refuses only the growth of what it limits. It never deletes or changes a stored object.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use windlass_formats::{json, yaml};
use windlass_generate::{GenerateCause, GenerateError, GeneratorRun};
use windlass_hub_core::{
    command::{Command, Part, Write},
    fleet_tokens::FleetCommand,
    state::{Footprint, ObjectKey, State},
};
use windlass_model::{
    application::project_or_default,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};

/// The key of `argocd-cm` that contains the quotas.
pub const QUOTAS_SETTING: &str = "windlass.project-quotas";
/// The names of the quotas, in the order of [`Amounts`].
pub const QUOTA_NAMES: [&str; 3] = ["applications", "clusters", "storedBytes"];
/// The entry for the projects that have none of their own.
const OTHER_PROJECTS: &str = "*";
const COUNTED_KINDS: [Kind; 3] = [Kind::Application, Kind::ApplicationSet, Kind::Cluster];

/// One number for each of [`QUOTA_NAMES`].
pub type Amounts = [usize; 3];

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Quota {
    applications: Option<usize>,
    clusters: Option<usize>,
    stored_bytes: Option<usize>,
}

/// The quotas of all projects.
#[derive(Clone, Debug, Default)]
pub struct Quotas(BTreeMap<String, Quota>);

/// The error for a change that would take a project over a quota.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "exceeded quota {name} of project {project}: requested {requested}, used {used}, limited to {limit}; delete something, \
     or ask an administrator to raise {QUOTAS_SETTING} in {SETTINGS_CONFIG_MAP}"
)]
pub struct QuotaExceeded {
    pub project: String,
    pub name: &'static str,
    pub requested: usize,
    pub used: usize,
    pub limit: usize,
}

/// The amounts that some changes add to and remove from each project that has a quota.
#[derive(Clone, Debug, Default)]
pub struct Growth(BTreeMap<String, (Amounts, Amounts)>);

impl Quotas {
    /// Parses the setting. Returns `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.trim().is_empty() {
            return Some(Self::default());
        }
        let quotas: Option<_> = serde_json::from_value(yaml::value(text).ok()?).ok()?;
        Some(Self(quotas.unwrap_or_default()))
    }

    #[must_use]
    pub fn of(state: &State) -> Self {
        let settings = state.object(&ObjectKey::new(Kind::ConfigMap, state.control_namespace(), SETTINGS_CONFIG_MAP));
        settings.and_then(|it| Self::parse(json::text(&it.value(), &["data", QUOTAS_SETTING]))).unwrap_or_default()
    }

    /// Returns a project's limit for each of [`QUOTA_NAMES`].
    #[must_use]
    pub fn limits(&self, project: &str) -> [Option<usize>; 3] {
        let quota = self.0.get(project).or_else(|| self.0.get(OTHER_PROJECTS)).copied().unwrap_or_default();
        [quota.applications, quota.clusters, quota.stored_bytes]
    }
}

/// Returns the project that an object counts against, and its amounts.
fn charge(kind: Kind, footprint: &Footprint) -> Option<(&str, Amounts)> {
    let is_cluster = kind == Kind::Cluster;
    let amounts = [usize::from(kind == Kind::Application), usize::from(is_cluster), footprint.bytes];
    (COUNTED_KINDS.contains(&kind) && (!is_cluster || !footprint.project.is_empty()))
        .then(|| (project_or_default(&footprint.project), amounts))
}

fn add(sum: &mut Amounts, amounts: Amounts) {
    sum.iter_mut().zip(amounts).for_each(|(sum, amount)| *sum += amount);
}

/// Returns the amounts that each project uses.
#[must_use]
pub fn usage(state: &State) -> BTreeMap<&str, Amounts> {
    let mut used = BTreeMap::new();
    let objects = COUNTED_KINDS.into_iter().flat_map(|kind| state.objects(kind, None));
    for (project, amounts) in objects.filter_map(|(key, record)| charge(key.kind, record.footprint())) {
        add(used.entry(project).or_default(), amounts);
    }
    used
}

impl Growth {
    /// Returns the growth that a write, an agent's registration or its approval causes.
    #[must_use]
    pub fn of_command(state: &State, command: &Command) -> Self {
        let quotas = Quotas::of(state);
        match command {
            _ if quotas.0.is_empty() => Self::default(),
            Command::Write { writes } => Self::of(state, &quotas, writes.iter().filter_map(written)),
            Command::Fleet { command } => Self::of(state, &quotas, registered(state, command)),
            _ => Self::default(),
        }
    }

    fn of(state: &State, quotas: &Quotas, changes: impl IntoIterator<Item = (ObjectKey, Value)>) -> Self {
        let mut growth = Self::default();
        for (key, object) in changes {
            let (old, new) = (state.object(&key).map(|record| record.footprint()), Footprint::of(&object));
            if let Some((project, amounts)) = charge(key.kind, &new) {
                add(&mut growth.0.entry(project.to_owned()).or_default().0, amounts);
            }
            if let Some((project, amounts)) = old.and_then(|old| charge(key.kind, old)) {
                add(&mut growth.0.entry(project.to_owned()).or_default().1, amounts);
            }
        }
        growth.0.retain(|project, (added, removed)| {
            let mut all = quotas.limits(project).into_iter().zip(added.iter().zip(removed.iter()));
            all.any(|(limit, (added, removed))| limit.is_some() && added > removed)
        });
        growth
    }

    /// Returns a project that grows in something that its quota limits.
    #[must_use]
    pub fn limited_project(&self) -> Option<&str> {
        self.0.keys().next().map(String::as_str)
    }

    /// Checks that every project has room for its growth.
    ///
    /// # Errors
    /// Returns the first quota that would be exceeded.
    pub fn check(&self, state: &State) -> Result<(), QuotaExceeded> {
        if self.0.is_empty() {
            return Ok(());
        }
        let (quotas, usage) = (Quotas::of(state), usage(state));
        for (project, (added, removed)) in &self.0 {
            let used = usage.get(project.as_str()).copied().unwrap_or_default();
            let requested = added.iter().zip(removed).map(|(added, removed)| added.saturating_sub(*removed));
            let limits = QUOTA_NAMES.into_iter().zip(quotas.limits(project));
            for ((name, limit), (requested, used)) in limits.zip(requested.zip(used)) {
                if let Some(limit) = limit.filter(|limit| requested > 0 && used + requested > *limit) {
                    return Err(QuotaExceeded { project: project.clone(), name, requested, used, limit });
                }
            }
        }
        Ok(())
    }
}

/// Fails a whole generator run if its Applications would exceed a quota, so that none is deleted while the one that
/// replaces it is refused. Returns the refused growth.
pub fn enforce_on_run(state: &State, namespace: &str, run: &mut GeneratorRun) -> Option<Growth> {
    let quotas = Some(Quotas::of(state)).filter(|quotas| !quotas.0.is_empty())?;
    let changes = run.result.as_ref().ok()?.iter().map(|it| {
        let object = json!({"metadata": {"labels": it.labels, "annotations": it.annotations}, "spec": it.spec});
        (ObjectKey::new(Kind::Application, namespace, it.name.as_str()), object)
    });
    let growth = Growth::of(state, &quotas, changes);
    let cause = GenerateCause::Quota(growth.check(state).err()?.to_string());
    run.result = Err(GenerateError { generator: None, kind: "", cause });
    Some(growth)
}

fn written(write: &Write) -> Option<(ObjectKey, Value)> {
    match write {
        Write::Create { key, body, .. } | Write::Replace { key, part: Part::Main, body, .. } => {
            COUNTED_KINDS.contains(&key.kind).then(|| (key.clone(), serde_json::from_str(body).unwrap_or_default()))
        }
        Write::Replace { .. } | Write::Delete { .. } => None,
    }
}

/// Returns the new Cluster that a fleet token or an approval creates.
fn registered(state: &State, command: &FleetCommand) -> Option<(ObjectKey, Value)> {
    let (cluster, project) = match command {
        FleetCommand::Redeem(enrolment) => {
            let (_, token) = state.fleet_tokens().find(|(_, token)| token.hash == enrolment.hash)?;
            (&enrolment.cluster, &token.grant.project)
        }
        FleetCommand::Approve { cluster, key } => {
            (cluster, &state.pending_clusters().find(|(known, _)| *known == key)?.1.project)
        }
        FleetCommand::Create { .. } | FleetCommand::Revoke { .. } | FleetCommand::Reject { .. } => return None,
    };
    let key = ObjectKey::new(Kind::Cluster, "", cluster.as_str());
    state.object(&key).is_none().then(|| (key, json!({"spec": {"project": project}})))
}
