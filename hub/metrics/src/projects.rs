//! The metrics of the quotas of projects.

use std::fmt;

use windlass_decide::settings::quotas::{self, QUOTA_NAMES, Quotas, StoredContent};
use windlass_hub_core::State;
use windlass_metrics::Exposition;
use windlass_model::resource::Kind;

pub(crate) fn write(out: &mut Exposition<'_>, state: &State, content: &dyn StoredContent) -> fmt::Result {
    let (quotas, usage) = (Quotas::of(state), quotas::usage(state, content));
    let projects = || state.objects(Kind::AppProject, Some(state.control_namespace())).map(|(key, _)| &*key.name.name);
    let mut samples = out.gauges("windlass_project_quota_used", "The use of each quota by a project.")?;
    for project in projects() {
        for (name, used) in QUOTA_NAMES.into_iter().zip(usage.get(project).copied().unwrap_or_default()) {
            samples.add(&[("project", project), ("quota", name)], used)?;
        }
    }
    let mut samples =
        out.gauges("windlass_project_quota", "The quotas that an administrator has set for a project.")?;
    for project in projects() {
        for (name, limit) in QUOTA_NAMES.into_iter().zip(quotas.limits(project)) {
            limit.map_or(Ok(()), |limit| samples.add(&[("project", project), ("quota", name)], limit))?;
        }
    }
    Ok(())
}
