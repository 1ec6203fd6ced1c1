//! Which Secrets serve which project. One that names a `project` serves that alone; the others are common, and serve a project where its
//! `sourceRepos` list the repository.

use std::sync::Arc;

use windlass_hub_core::{State, planner::Applications, projects::SourceRules};
use windlass_source::{Access, Chart, Scope};

use super::{Entry, Reach, Repositories};

impl Repositories {
    /// Projects and clusters of a state; the repositories of a project are among its sources.
    pub fn applications(&self, state: &State) -> Applications {
        let mut applications = Applications::new(state);
        self.exact.iter().for_each(|entry| applications.permit(&entry.project, &entry.url));
        applications
    }

    /// Projects without Secrets of their own for a repository have the same scope, and so share its polls.
    pub(super) fn scope(&self, url: &str, rules: &SourceRules) -> Scope {
        let project = &rules.project;
        let has_own = !project.is_empty() && self.of(url, project).iter().any(|entries| !entries.is_empty());
        Scope { project: if has_own { project.clone() } else { String::new() }, is_unlisted: !rules.may_read(url) }
    }

    /// With only those Secrets that count for a URL in a scope.
    pub(super) fn within(&self, url: &str, Scope { project, is_unlisted }: &Scope) -> Self {
        let mut own = if project.is_empty() { Default::default() } else { self.of(url, project) };
        let has_credentials =
            |entries: &[Vec<Arc<Entry>>; 2]| entries.iter().flatten().any(|entry| entry.has_credentials());
        let common = if *is_unlisted || has_credentials(&own) { Default::default() } else { self.of(url, "") };
        if has_credentials(&common) {
            let has_charts = common.iter().flatten().any(|entry| entry.charts.is_some());
            for entry in own.iter_mut().flatten() {
                // A tenant does not choose the way that common credentials take.
                let access = Access { has_lfs: entry.access.has_lfs, ..Access::default() };
                let charts = entry
                    .charts
                    .as_ref()
                    .filter(|_| !has_charts)
                    .map(|own| Chart { is_oci: own.is_oci, ..Chart::default() });
                *entry = Arc::new(Entry { access, charts, ..Entry::clone(entry) });
            }
        }
        let ([own_exact, own_templates], [exact, templates]) = (own, common);
        Self {
            exact: [own_exact, exact].concat().into(),
            templates: [own_templates, templates].concat().into(),
            ..self.clone()
        }
    }

    /// The repositories and the templates of a project that are about a URL, of Git or of charts.
    fn of(&self, url: &str, project: &str) -> [Vec<Arc<Entry>>; 2] {
        let wanted = std::cell::LazyCell::new(|| [Reach::parse(url), Reach::of_charts(url)]);
        let fitting = |entries: &[Arc<Entry>], fits: fn(&Reach, &Reach) -> bool| {
            let own = entries.iter().filter(|entry| entry.project == project);
            own.filter(|entry| wanted.iter().flatten().any(|wanted| fits(&entry.reach, wanted))).cloned().collect()
        };
        [fitting(&self.exact, Reach::is), fitting(&self.templates, Reach::holds)]
    }
}
