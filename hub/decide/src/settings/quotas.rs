//! The quotas of projects, which administrators set in `argocd-cm`.
//!
//! Invariant: a quota refuses only the growth of what it limits. It never deletes or changes a stored object.

mod admission;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use windlass_formats::{json, yaml};
use windlass_generate::{GenerateCause, GenerateError, GeneratorRun};
use windlass_hub_core::{
    command::{Command, Part, Write},
    fleet_tokens::FleetCommand,
    state::{ObjectKey, ObjectRecord, State},
};
use windlass_model::resource::{Kind, SETTINGS_CONFIG_MAP};

use self::usage::{COUNTED_KINDS, Meter};
pub use self::{
    admission::{Admission, Refusal, Room},
    usage::{StoredContent, Unmeasured, usage},
};

/// The key of `argocd-cm` that contains the quotas.
pub const QUOTAS_SETTING: &str = "windlass.project-quotas";
/// The names of the quotas, in the order of [`Amounts`].
pub const QUOTA_NAMES: [&str; 3] = ["applications", "clusters", "storedBytes"];
/// The entry for the projects that have none of their own.
const OTHER_PROJECTS: &str = "*";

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

    fn limits_bytes(&self, project: &str) -> bool {
        matches!(self.limits(project), [_, _, Some(_)])
    }

    fn check(&self, project: &str, used: Amounts, requested: Amounts) -> Result<(), QuotaExceeded> {
        let limits = QUOTA_NAMES.into_iter().zip(self.limits(project));
        for ((name, limit), (requested, used)) in limits.zip(requested.into_iter().zip(used)) {
            if let Some(limit) = limit.filter(|limit| requested > 0 && used + requested > *limit) {
                return Err(QuotaExceeded { project: project.to_owned(), name, requested, used, limit });
            }
        }
        Ok(())
    }
}

fn add(sum: &mut Amounts, amounts: Amounts) {
    sum.iter_mut().zip(amounts).for_each(|(sum, amount)| *sum += amount);
}

impl Growth {
    /// Returns the growth that a write, an agent's registration or its approval causes.
    #[must_use]
    pub fn of_command(state: &State, content: &dyn StoredContent, command: &Command) -> Self {
        let quotas = Quotas::of(state);
        let meter = Meter::new(state, content, &quotas);
        match command {
            _ if quotas.0.is_empty() => Self::default(),
            Command::Write { writes } => Self::of(&meter, writes.iter().filter_map(|write| written(state, write))),
            Command::Fleet { command } => Self::of(&meter, registered(state, command)),
            _ => Self::default(),
        }
    }

    fn of(meter: &Meter<'_>, changes: impl IntoIterator<Item = (ObjectKey, ObjectRecord)>) -> Self {
        let mut growth = Self::default();
        for (key, new) in changes {
            for (project, amounts) in meter.charges(&key, &new) {
                add(&mut growth.0.entry(project).or_default().0, amounts);
            }
            for (project, amounts) in meter.state.object(&key).into_iter().flat_map(|old| meter.charges(&key, old)) {
                add(&mut growth.0.entry(project).or_default().1, amounts);
            }
        }
        growth.0.retain(|project, (added, removed)| {
            let mut all = meter.quotas.limits(project).into_iter().zip(added.iter().zip(removed.iter()));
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
    pub fn check(&self, state: &State, content: &dyn StoredContent) -> Result<(), QuotaExceeded> {
        self.exceeded(state, content).into_iter().next().map_or(Ok(()), Err)
    }

    /// Returns whether at least one project has room for its growth.
    #[must_use]
    pub fn fits_in_part(&self, state: &State, content: &dyn StoredContent) -> bool {
        self.exceeded(state, content).len() < self.0.len()
    }

    /// Returns the first quota that each project would exceed.
    fn exceeded(&self, state: &State, content: &dyn StoredContent) -> Vec<QuotaExceeded> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let (quotas, usage) = (Quotas::of(state), usage(state, content));
        let exceeded = self.0.iter().filter_map(|(project, (added, removed))| {
            let mut requested = *added;
            requested.iter_mut().zip(removed).for_each(|(added, removed)| *added = added.saturating_sub(*removed));
            quotas.check(project, usage.get(project).copied().unwrap_or_default(), requested).err()
        });
        exceeded.collect()
    }
}

/// Refuses the Applications of a generator run that would exceed a quota, and returns the refused growth.
///
/// An ApplicationSet of one project fails as a whole. One of several projects still updates the others. Neither deletes an
/// Application while the one that replaces it may be refused.
pub fn enforce_on_run(
    state: &State,
    content: &dyn StoredContent,
    (key, set): (&ObjectKey, &ObjectRecord),
    run: &mut GeneratorRun,
) -> Option<Growth> {
    let quotas = Some(Quotas::of(state)).filter(|quotas| !quotas.0.is_empty())?;
    let (namespace, generated) = (key.name.namespace.as_str(), run.result.as_mut().ok()?);
    let key_of = |name: &str| ObjectKey::new(Kind::Application, namespace, name);
    let changes = generated.iter().map(|it| (key_of(&it.name), ObjectRecord::unstored(&it.to_application())));
    let mut growth = Growth::of(&Meter::new(state, content, &quotas), changes);
    let exceeded = growth.exceeded(state, content);
    let first = exceeded.first()?;
    let exceeded_by = |project: &str| exceeded.iter().find(|it| it.project == project);
    growth.0.retain(|project, _| exceeded_by(project).is_some());
    let owned: Vec<_> = state.applications_owned_by(&set.uid, namespace).collect();
    let mut projects = generated.iter().map(|it| it.project.as_str()).chain(owned.iter().map(|(_, it)| it.project()));
    if projects.all(|project| project == first.project) {
        run.result = Err(GenerateError { generator: None, kind: "", cause: GenerateCause::Quota(first.to_string()) });
        return Some(growth);
    }
    let mut refused = Vec::new();
    generated.retain(|it| {
        let exceeded = exceeded_by(&it.project);
        refused.extend(exceeded.map(|exceeded| (it.name.clone(), exceeded)));
        exceeded.is_none()
    });
    let creation = refused.iter().find(|(name, _)| state.object(&key_of(name)).is_none()).map(|(_, it)| *it);
    if let Some(exceeded) = creation {
        let kept = generated.iter().map(|it| &it.name).chain(run.unchanged.values());
        let named: BTreeSet<String> = kept.chain(refused.iter().map(|(name, _)| name)).cloned().collect();
        let dropped = owned.iter().filter(|(key, it)| !it.deleting && !named.contains(&key.name.name));
        refused.extend(dropped.map(|(key, _)| (key.name.name.clone(), exceeded)));
    }
    for (application, exceeded) in refused {
        run.inputs.remove(&application);
        let cause = GenerateCause::ProjectQuota { application, exceeded: exceeded.to_string() };
        run.refused.push(GenerateError { generator: None, kind: "", cause });
    }
    Some(growth)
}

/// Returns the object that a write stores, if a quota can count it.
fn written(state: &State, write: &Write) -> Option<(ObjectKey, ObjectRecord)> {
    match write {
        Write::Create { key, body, sealed, .. } | Write::Replace { key, part: Part::Main, body, sealed } => {
            COUNTED_KINDS.contains(&key.kind).then(|| {
                let sealed = sealed.clone().or_else(|| state.object(key)?.sealed.clone());
                let object: Value = serde_json::from_str(body).unwrap_or_default();
                (key.clone(), ObjectRecord { sealed, ..ObjectRecord::unstored(&object) })
            })
        }
        Write::Replace { .. } | Write::Delete { .. } => None,
    }
}

/// Returns the new Cluster that a fleet token or an approval creates.
fn registered(state: &State, command: &FleetCommand) -> Option<(ObjectKey, ObjectRecord)> {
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
    state.object(&key).is_none().then(|| (key, ObjectRecord::unstored(&json!({"spec": {"project": project}}))))
}
