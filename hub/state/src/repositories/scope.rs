//! Decides which repository Secrets a project may use. A Secret with a `project` field applies only to that project.
//! Other Secrets are global and apply to any project whose `sourceRepos` permit the repository.

use std::sync::Arc;

use windlass_decide::{
    planner::{Admission, Applications},
    projects::SourceRules,
};
use windlass_hub_core::State;
use windlass_model::repository_url::{CredentialScope, RepositoryUrl};
use windlass_source::{Access, Chart, PrivateHosts, Scope, TlsOptions};

use super::{Repositories, RepositorySecret};

impl Repositories {
    /// Returns the planner's view of the projects and clusters in `state`, with each project-scoped repository added to
    /// its project's permitted sources.
    pub fn applications(&self, state: &State) -> Applications {
        let mut applications = Applications::new(state);
        if !self.trusted.has_keys_of(state) {
            applications.record_no_verifications();
        }
        self.exact.iter().for_each(|entry| applications.permit(&entry.project, &entry.url));
        applications
    }

    /// Returns the rules of the projects in `state`, with each project-scoped repository added to its project's permitted
    /// sources.
    pub fn admission(&self, state: &State) -> Admission {
        let mut admission = Admission::of(state);
        self.exact.iter().for_each(|entry| admission.permit(&entry.project, &entry.url));
        admission
    }

    /// Returns the credential scope in which a project accesses `url`. Projects without their own Secret for the
    /// repository get the same scope, so they share its polling.
    pub(super) fn scope(&self, url: &str, rules: &SourceRules) -> Scope {
        let project = &rules.project;
        let has_own = !project.is_empty() && self.of(url, project).iter().any(|entries| !entries.is_empty());
        let is_unlisted = !rules.may_read(url);
        // An administrator has chosen both the server and the options of any other repository.
        let private_hosts = if is_unlisted || has_own { private_hosts(url, rules) } else { None };
        Scope { project: if has_own { project.clone() } else { String::new() }, is_unlisted, private_hosts }
    }

    /// Returns a copy that contains only the Secrets that apply to `url` in the given scope.
    pub(super) fn within(&self, url: &str, Scope { project, is_unlisted, .. }: &Scope) -> Self {
        let mut own = if project.is_empty() { Default::default() } else { self.of(url, project) };
        let has_credentials =
            |entries: &[Vec<Arc<RepositorySecret>>; 2]| entries.iter().flatten().any(|entry| entry.has_credentials());
        let common = if *is_unlisted || has_credentials(&own) { Default::default() } else { self.of(url, "") };
        if has_credentials(&common) {
            let has_charts = common.iter().flatten().any(|entry| entry.charts.is_some());
            for entry in own.iter_mut().flatten() {
                // Ignore the tenant's connection options, such as a proxy, which could redirect the global credentials.
                let access = Access { has_lfs: entry.access.has_lfs, ..Access::default() };
                let charts = entry
                    .charts
                    .as_ref()
                    .filter(|_| !has_charts)
                    .map(|own| Chart { is_oci: own.is_oci, ..Chart::default() });
                *entry = Arc::new(RepositorySecret { access, charts, ..RepositorySecret::clone(entry) });
            }
        }
        let ([mut own_exact, own_templates], [exact, templates]) = (own, common);
        for entry in own_exact.iter_mut().filter(|entry| entry.inherits_from(&own_templates)) {
            *entry = Arc::new(entry.with_options_of(&own_templates));
        }
        Self {
            exact: [own_exact, exact].concat().into(),
            templates: [own_templates, templates].concat().into(),
            ..self.clone()
        }
    }

    /// Returns the `repository` Secrets and the `repo-creds` Secrets of `project` that match `url` as either a Git or a
    /// Helm URL.
    fn of(&self, url: &str, project: &str) -> [Vec<Arc<RepositorySecret>>; 2] {
        let wanted = std::cell::LazyCell::new(|| {
            [RepositoryUrl::new(url).credential_scope(), RepositoryUrl::new(url).chart_credential_scope()]
        });
        let fitting = |entries: &[Arc<RepositorySecret>], fits: fn(&CredentialScope, &CredentialScope) -> bool| {
            let own = entries.iter().filter(|entry| entry.project == project);
            own.filter(|entry| wanted.iter().flatten().any(|wanted| fits(&entry.reach, wanted))).cloned().collect()
        };
        [fitting(&self.exact, CredentialScope::is), fitting(&self.templates, CredentialScope::contains)]
    }
}

/// Returns the private hosts that a project may reach to read `url`, or `None` for all. `sourceRepos` adds the URL's own host.
pub(super) fn private_hosts(url: &str, rules: &SourceRules) -> Option<PrivateHosts> {
    let listed = PrivateHosts::new(rules.private_hosts.as_ref()?);
    let server =
        RepositoryUrl::new(url).credential_scope().or_else(|| RepositoryUrl::new(url).chart_credential_scope());
    match server {
        Some(server) if rules.may_read(url) => Some(listed.with_host(server.host())),
        Some(_) | None => Some(listed),
    }
}

impl RepositorySecret {
    /// Returns whether the repository uses credentials from one of `templates`.
    fn inherits_from(&self, templates: &[Arc<Self>]) -> bool {
        if !self.has_credentials() {
            return templates.iter().any(|template| template.has_credentials());
        }
        // A client certificate or an SSH key does not replace a template's password.
        let has_login = self.has_token() || self.credentials.is_some() || self.reach.is_ssh();
        !has_login && templates.iter().any(|template| template.credentials.is_some())
    }

    /// Returns a copy that leaves the proxy and TLS options to `templates`. Its own options could reveal their
    /// credentials to its author.
    fn with_options_of(&self, templates: &[Arc<Self>]) -> Self {
        let mut copy = self.clone();
        let login = templates.iter().find(|template| template.has_credentials());
        let given = login.map(|template| template.access.clone()).unwrap_or_default();
        let chart = templates.iter().find_map(|template| template.charts.clone()).unwrap_or_default();
        copy.access.proxy = given.proxy;
        copy.access.no_proxy = given.no_proxy;
        let TlsOptions { certificate, is_unverified } = given.tls;
        copy.access.tls.is_unverified = is_unverified;
        copy.charts = self.charts.as_ref().map(|own| {
            let certificate = own.tls.certificate.clone().or(certificate);
            let tls = TlsOptions { certificate, is_unverified };
            Chart { is_oci: own.is_oci, tls, ..chart }
        });
        copy
    }

    /// Returns the URL for a project that can see this Secret. It has no user, password or query unless the project may
    /// use the Secret's credentials.
    pub(super) fn url_for(&self, rules: &SourceRules) -> String {
        let public = without_credentials(&self.url);
        let may_use = !self.project.is_empty() || rules.may_read(&public) || rules.lists_verbatim(&self.url);
        if may_use { self.url.clone() } else { public }
    }
}

/// Returns the URL of a repository or an OCI registry without its user, password and query.
pub(super) fn without_credentials(url: &str) -> String {
    let place = url.split_once('?').map_or(url, |(place, _)| place);
    let (scheme, rest) = place.split_at(place.find("://").map_or(0, |at| at + 3));
    // An `@` after any of these is no part of the authority, so cutting there would change the host.
    let (authority, path) = rest.split_at(rest.find(['/', '\\', '#']).unwrap_or(rest.len()));
    let server = authority.rsplit_once('@').map_or(authority, |(_, server)| server);
    format!("{scheme}{server}{path}")
}
