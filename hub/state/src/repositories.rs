//! Repository credentials and connection options, read from Secrets in Argo CD's format.
//!
//! The label `argocd.argoproj.io/secret-type` is `repository` for a single URL, or `repo-creds` for a credential
//! template that covers all repositories below a URL.

mod fields;
mod reader;
mod routes;
mod scope;
#[cfg(test)]
mod tests;
mod trusted;

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_decide::{access::RouteAuthors, projects::SourceRules};
use windlass_formats::json;
use windlass_generate::provider::GithubApp;
use windlass_hub_core::State;
use windlass_model::{
    ids::Digest,
    repository_url::{CredentialScope, RepositoryUrl},
    resource::{ApplicationSource, Kind, SECRET_TYPE_LABEL},
};
use windlass_source::{
    Access, Chart, CloudIdentity, Credentials, Installation, Origin, Repository, Scope, ServiceAccount,
    ServicePrincipal, TlsOptions,
};

pub use self::fields::RepositoryFields;
pub use self::reader::Reader;
use self::trusted::RepositoryTrust;
use crate::sealing::Sealer;

/// The credentials, connection options and trust settings of all registered repositories. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Repositories {
    exact: Arc<[Arc<RepositorySecret>]>,
    templates: Arc<[Arc<RepositorySecret>]>,
    trusted: Arc<RepositoryTrust>,
    /// A fingerprint that changes whenever one of the source Secrets or ConfigMaps changes.
    pub version: Digest,
}

/// The parsed content of a `repository` or `repo-creds` Secret.
#[derive(Clone, Debug)]
struct RepositorySecret {
    /// The project that the Secret is scoped to. Empty for a global Secret.
    project: String,
    reach: CredentialScope,
    credentials: Option<Credentials>,
    access: Access,
    /// Options for fetching Helm charts. `None` for a Git repository.
    charts: Option<Chart>,
    url: String,
    /// The repository name, which chart dependencies can refer to as `@name` or `alias:name`.
    name: String,
    /// Whether the author of its proxy, TLS options or plain HTTP may not read every repository's credentials.
    is_restricted: bool,
}

impl Repositories {
    #[must_use]
    pub fn new(state: &State, sealer: &Sealer) -> Self {
        let (mut exact, mut templates, mut revisions) = (Vec::<Arc<RepositorySecret>>::new(), Vec::new(), Vec::new());
        let authors = RouteAuthors::default();
        for (key, record) in state.objects(Kind::Secret, Some(state.control_namespace())) {
            // Keys for Helm value files are an input of rendering too.
            revisions
                .extend(record.labels.contains_key(windlass_model::sops::HELM_KEYS_LABEL).then_some(record.revision.0));
            let kind = record.labels.get(SECRET_TYPE_LABEL).map(String::as_str);
            let (Some(kind @ ("repository" | "repo-creds")), Some(sealed)) = (kind, &record.sealed) else { continue };
            let mut secret = record.value();
            if let Err(error) = sealer.join_secret(&mut secret, sealed) {
                tracing::warn!(secret = %key, %error, "ignoring a repository Secret that cannot be decrypted");
                continue;
            }
            let list = if kind == "repository" { &mut exact } else { &mut templates };
            revisions.push(record.revision.0);
            let Some(mut entry) = RepositorySecret::of(&secret) else { continue };
            entry.is_restricted = entry.sets_route() && authors.is_restricted(state, key, &secret);
            // This can change with the RBAC policy alone.
            revisions.extend(entry.is_restricted.then_some(0));
            list.push(Arc::new(entry));
        }
        templates.sort_by_key(|entry| std::cmp::Reverse(entry.reach.depth()));
        let trusted = Arc::new(RepositoryTrust::new(state, &mut revisions));
        let version = Digest::of(format!("{revisions:?}").as_bytes());
        Self { exact: exact.into(), templates: templates.into(), trusted, version }
    }

    /// Returns the Git repository at `url` with the credentials that the project of `rules` may use.
    #[must_use]
    pub fn repository(&self, url: &str, rules: &SourceRules) -> Repository {
        self.for_project(Origin { url: url.to_owned(), ..Origin::default() }, rules)
    }

    /// Returns the Git or Helm repository of an Application source, with the credentials that the project of `rules`
    /// may use.
    #[must_use]
    pub fn source(&self, source: &ApplicationSource, rules: &SourceRules) -> Repository {
        self.for_project(Origin::of(source), rules)
    }

    #[must_use]
    pub fn for_project(&self, origin: Origin, rules: &SourceRules) -> Repository {
        let mut origin = Origin { scope: self.scope(&origin.url, rules), ..origin };
        let mut repository = self.at(&origin);
        // In a registry, the chart's name continues the URL, so it can lead to a repository that the project denies.
        let is_web = origin.url.starts_with("https://") || origin.url.starts_with("http://");
        let is_in_registry = repository.chart.as_ref().is_some_and(|chart| chart.is_oci || !is_web);
        if is_in_registry
            && !origin.chart.is_empty()
            && rules.denies(&format!("{}/{}", origin.url.trim(), origin.chart))
        {
            origin.scope.is_unlisted = true;
            repository = self.at(&origin);
        }
        repository.project.clone_from(&rules.project);
        repository
    }

    #[must_use]
    pub fn at(&self, origin: &Origin) -> Repository {
        if origin.is_dependency {
            let plain = Origin { is_dependency: false, ..origin.clone() };
            return self.as_dependency(&origin.url, |widened| widened.at(&plain));
        }
        let known = self.within(&origin.url, &origin.scope);
        let repository = if origin.is_git() { known.git(&origin.url) } else { known.chart(origin) };
        repository.within(origin.scope.clone())
    }

    /// Returns the repository of a chart that another chart or a kustomization refers to. As in Argo CD, a registered
    /// OCI repository also serves the dependencies below its URL, after any credential template.
    #[must_use]
    pub fn dependency(&self, url: &str, name: &str, rules: &SourceRules) -> Repository {
        let origin = Origin { url: url.to_owned(), chart: name.to_owned(), ..Origin::default() };
        self.as_dependency(url, |widened| widened.for_project(origin, rules))
    }

    /// Returns the result of `find` among the credentials that serve a dependency at `url`.
    fn as_dependency(&self, url: &str, find: impl FnOnce(&Self) -> Repository) -> Repository {
        let is_oci = |entry: &&Arc<RepositorySecret>| entry.charts.as_ref().is_some_and(|chart| chart.is_oci);
        let mut registries: Vec<_> = self.exact.iter().filter(is_oci).filter(|_| url.starts_with("oci://")).collect();
        registries.sort_by_key(|entry| std::cmp::Reverse(entry.reach.depth()));
        let widened = Self { templates: self.templates.iter().chain(registries).cloned().collect(), ..self.clone() };
        let mut repository = find(&widened);
        if let Some(chart) = &mut repository.chart {
            chart.is_below_url = true;
        }
        repository
    }

    /// Resolves the repository URL of a chart dependency. `@name` and `alias:name` refer to a registered Helm
    /// repository and give `None` if there is no such repository. Other values are returned unchanged.
    ///
    /// Credentials in a registered URL follow the same rules as those in the Secret's other fields.
    #[must_use]
    pub fn url(&self, written: &str, rules: &SourceRules) -> Option<String> {
        let Some(name) = written.strip_prefix('@').or_else(|| written.strip_prefix("alias:")) else {
            return Some(written.to_owned());
        };
        let of = |project: &str| {
            self.exact.iter().find(|entry| entry.charts.is_some() && entry.name == name && entry.project == project)
        };
        of(&rules.project).or_else(|| of("")).map(|entry| entry.url_for(rules))
    }

    /// Returns the repository that a user describes in an API request, such as a connection test. Omitted fields fall
    /// back to the registered settings.
    #[must_use]
    pub fn with_overrides(&self, url: &str, requested: &RepositoryFields, state: &State) -> Repository {
        let project = requested.text("project").trim().to_owned();
        // A tenant that sets connection options, such as a proxy, could redirect global credentials, so it does not get
        // them.
        let chooses_way =
            requested.fields.keys().any(|field| !matches!(field.as_str(), "project" | "type" | "enableOCI"));
        let rules = (!project.is_empty()).then(|| SourceRules::named(state, &project));
        let is_unlisted = rules.as_ref().is_some_and(|rules| chooses_way || !rules.may_read(url));
        let private_hosts = rules.and_then(|rules| scope::private_hosts(url, &rules));
        let scope = Scope { project, is_unlisted, private_hosts };
        let known = self.within(url, &scope);
        let mut repository = known.described(url, requested);
        // Nor do a tenant's options apply to the stored credentials of its project.
        let has_stored = known.exact.iter().chain(known.templates.iter()).any(|entry| entry.has_credentials());
        if has_stored && !scope.project.is_empty() && !requested.has_credentials {
            let is_oci = repository.chart.as_ref().map(|chart| chart.is_oci);
            let origin = Origin { url: url.to_owned(), ..Origin::default() };
            repository = if is_oci.is_some() { known.chart(&origin) } else { known.git(url) };
            if let Some(chart) = &mut repository.chart {
                chart.is_oci |= is_oci == Some(true);
            }
        }
        repository.access.is_host_trusted |= requested.is_host_trusted;
        repository.project.clone_from(&scope.project);
        repository.within(scope)
    }

    fn described(&self, url: &str, requested: &RepositoryFields) -> Repository {
        let field = |key: &str| if key == "url" { url.to_owned() } else { requested.text(key) };
        let is_chart = |entry: &Arc<RepositorySecret>| entry.charts.is_some();
        let registered = RepositoryUrl::new(url)
            .chart_credential_scope()
            .and_then(|wanted| self.exact.iter().find(|entry| entry.reach.is(&wanted)));
        // A URL with `oci://` is a chart repository even in a request that has no settings of its own.
        let has_settings = requested.has_credentials || requested.fields.keys().any(|field| field != "project");
        let mut repository = match charts(&field).filter(|_| has_settings || !registered.is_some_and(is_chart)) {
            Some(requested) => self.with_credentials(
                Repository::new(url).with_chart(requested),
                RepositoryUrl::new(url).chart_credential_scope(),
            ),
            None if requested.text("type").is_empty() && registered.is_some_and(is_chart) => {
                self.chart(&Origin { url: url.to_owned(), ..Origin::default() })
            }
            None => self.git(url),
        };
        let mut access = access(&field);
        if requested.has_credentials {
            repository.credentials = credentials(&field);
            repository.chart = charts(&field).or(repository.chart);
            take_keys(&mut repository.access, &access);
            if RepositoryUrl::new(url).credential_scope().is_some_and(|wanted| wanted.is_ssh()) {
                repository.access.known_hosts = self.known_hosts(Some(&access));
            }
        } else {
            access.identity = None;
        }
        take_options(&mut repository.access, &access);
        // The requested options can open the tunnel of a stored proxy.
        let wanted = match repository.chart {
            Some(_) => RepositoryUrl::new(url).chart_credential_scope(),
            None => RepositoryUrl::new(url).credential_scope(),
        };
        if let Some(wanted) = wanted.filter(|_| !requested.has_credentials) {
            self.withhold_exposed(&mut repository, &wanted);
        }
        repository
    }

    fn git(&self, url: &str) -> Repository {
        let wanted = RepositoryUrl::new(url).credential_scope();
        let mut repository = Repository::new(url);
        // `git@host/path` does not show whether the path is absolute, so the registered spelling decides, as in Argo CD.
        if let Some(wanted) = wanted.as_ref().filter(|_| RepositoryUrl::new(url).with_ssh_colon().is_some()) {
            repository.registered_url =
                self.exact.iter().find(|entry| entry.reach.is(wanted)).map(|entry| entry.url.clone());
        }
        self.with_credentials(repository, wanted)
    }

    fn chart(&self, origin: &Origin) -> Repository {
        let Origin { url, chart: name, passes_credentials, .. } = origin;
        let wanted = RepositoryUrl::new(url).chart_credential_scope();
        let known = wanted.as_ref().and_then(|wanted| self.secrets_for(wanted).find(|entry| entry.charts.is_some()));
        let mut chart = known.and_then(|entry| entry.charts.clone()).unwrap_or_default();
        // A Secret with a login of its own chooses the protection of that login only.
        if let Some(known) = known.filter(|known| known.credentials.is_some() || known.has_token())
            && let Some(used) = wanted.as_ref().and_then(|wanted| self.login_secret(wanted))
            && !Arc::ptr_eq(known, used)
        {
            chart.is_plain = false;
            chart.tls.is_unverified = false;
        }
        chart.name.clone_from(name);
        chart.passes_credentials |= passes_credentials;
        self.with_credentials(Repository::new(url).with_chart(chart), wanted)
    }

    /// Returns the Secrets that match the repository `wanted`, in the order of their precedence.
    fn secrets_for<'a>(&'a self, wanted: &'a CredentialScope) -> impl Iterator<Item = &'a Arc<RepositorySecret>> {
        let exact = self.exact.iter().filter(move |entry| entry.reach.is(wanted));
        exact.chain(self.templates.iter().filter(move |entry| entry.reach.contains(wanted)))
    }

    /// Returns the Secret whose password or token is sent to the repository `wanted`.
    fn login_secret<'a>(&'a self, wanted: &'a CredentialScope) -> Option<&'a Arc<RepositorySecret>> {
        let first = self.secrets_for(wanted).find(|entry| entry.has_credentials());
        first
            .filter(|entry| entry.has_token())
            .or_else(|| self.secrets_for(wanted).find(|entry| entry.credentials.is_some()))
    }

    /// Returns the hub's SSH host keys, and those that were given with the private key of `login`. A tenant's host keys
    /// therefore never decide where the key of another project or an administrator is used.
    fn known_hosts(&self, login: Option<&Access>) -> Arc<str> {
        match login.filter(|it| !it.ssh_key.is_empty() && !it.known_hosts.is_empty()) {
            Some(own) => format!("{}\n{}", self.trusted.known_hosts, own.known_hosts).into(),
            None => Arc::clone(&self.trusted.known_hosts),
        }
    }

    fn with_credentials(&self, mut repository: Repository, wanted: Option<CredentialScope>) -> Repository {
        let Some(wanted) = wanted else { return repository };
        let exact = || self.exact.iter().filter(|entry| entry.reach.is(&wanted));
        let templates = || self.templates.iter().filter(|entry| entry.reach.contains(&wanted));
        let login = exact().chain(templates()).find(|entry| entry.has_credentials());
        if let Some(entry) = login {
            take_keys(&mut repository.access, &entry.access);
            // As in `take_options`, only the Secret that selects an identity decides how its token is protected.
            if let (Some(_), Some(chart)) = (entry.access.identity, &mut repository.chart) {
                chart.is_plain = entry.charts.as_ref().is_some_and(|own| own.is_plain);
                chart.tls.clone_from(&entry.access.tls);
            }
        }
        // A server that requires a client certificate may also require a password.
        let Access { installation, service_account, identity, .. } = &repository.access;
        if installation.is_none() && service_account.is_none() && identity.is_none() {
            repository.credentials = exact().chain(templates()).find_map(|entry| entry.credentials.clone());
        }
        let own = exact().find(|entry| entry.has_credentials()).or_else(|| exact().next());
        for entry in login.or_else(|| templates().next()).into_iter().chain(own) {
            take_options(&mut repository.access, &entry.access);
        }
        repository.access.roots = self.trusted.roots.get(wanted.host()).cloned().unwrap_or_default();
        repository.access.host_roots = Arc::clone(&self.trusted.roots);
        if wanted.is_ssh() {
            repository.access.known_hosts = self.known_hosts(login.map(|entry| &entry.access));
        }
        repository.access.is_host_trusted =
            self.secrets_for(&wanted).any(|entry| entry.sets_route() && !entry.is_restricted);
        self.withhold_exposed(&mut repository, &wanted);
        repository
    }
}

impl RepositorySecret {
    /// Returns whether the Secret has a key or an identity that is exchanged for a token.
    fn has_token(&self) -> bool {
        self.access.installation.is_some() || self.access.service_account.is_some() || self.access.identity.is_some()
    }

    fn has_credentials(&self) -> bool {
        let Access { tls, ssh_key, installation, service_account, identity, .. } = &self.access;
        self.credentials.is_some()
            || tls.certificate.is_some()
            || !ssh_key.is_empty()
            || installation.is_some()
            || service_account.is_some()
            || identity.is_some()
    }

    fn of(secret: &Value) -> Option<Self> {
        let field = |key: &str| text(secret, key);
        let url = field("url");
        let charts = charts(&field);
        let reach = if charts.is_some() {
            RepositoryUrl::new(&url).chart_credential_scope()
        } else {
            RepositoryUrl::new(&url).credential_scope()
        };
        Some(Self {
            project: field("project"),
            reach: reach?,
            credentials: credentials(&field),
            access: access(&field),
            charts,
            name: field("name"),
            url,
            is_restricted: false,
        })
    }
}

/// Parses the Helm options from the fields of a repository Secret or an API request. Returns `None` for a Git
/// repository.
fn charts(field: &dyn Fn(&str) -> String) -> Option<Chart> {
    let is = |key: &str| is_true(&field(key));
    let (kind, is_oci) = (field("type"), is("enableOCI") || field("url").starts_with("oci://"));
    if !matches!(kind.as_str(), "helm" | "oci") && !is_oci {
        return None;
    }
    let tls = access(field).tls;
    Some(Chart {
        name: String::new(),
        is_oci: is_oci || kind == "oci",
        is_plain: is("insecureOCIForceHttp"),
        passes_credentials: is("passCredentials"),
        is_below_url: false,
        has_oci_type: kind == "oci",
        tls,
    })
}

/// Parses the connection options (TLS, proxy, LFS) and private keys from the fields of a repository Secret or an API
/// request.
fn access(field: &dyn Fn(&str) -> String) -> Access {
    let is = |key: &str| is_true(&field(key));
    let given = |key: &str| Some(field(key)).filter(|text| !text.is_empty());
    let installation = given("githubAppPrivateKey").map(|private_key| Installation {
        app: GithubApp { id: field("githubAppID"), private_key },
        id: given("githubAppInstallationID").filter(|id| id != "0").unwrap_or_default(),
        api: given("githubAppEnterpriseBaseUrl").unwrap_or_else(|| "https://api.github.com".to_owned()),
    });
    let principal = given("azureServicePrincipalClientSecret").map(|client_secret| ServicePrincipal {
        tenant_id: field("azureServicePrincipalTenantId"),
        client_id: field("azureServicePrincipalClientId"),
        client_secret,
        authority: field("azureActiveDirectoryEndpoint"),
    });
    let account =
        given("gcpServiceAccountKey").map(ServiceAccount::Google).or_else(|| principal.map(ServiceAccount::Azure));
    Access {
        tls: TlsOptions {
            certificate: given("tlsClientCertData").zip(given("tlsClientCertKey")),
            is_unverified: is("insecure") || is("insecureIgnoreHostKey"),
        },
        proxy: field("proxy"),
        no_proxy: field("noProxy"),
        ssh_key: field("sshPrivateKey").into(),
        known_hosts: field("sshKnownHosts").into(),
        installation: installation.map(Arc::new),
        // As in Argo CD, a password or a token takes precedence.
        service_account: account
            .filter(|_| given("password").is_none() && given("bearerToken").is_none())
            .map(Arc::new),
        identity: CloudIdentity::ALL.into_iter().find(|identity| is(identity.field())),
        has_lfs: is("enableLfs"),
        ..Access::default()
    }
}

fn take_keys(access: &mut Access, from: &Access) {
    access.tls.certificate.clone_from(&from.tls.certificate);
    access.identity = from.identity;
    access.ssh_key.clone_from(&from.ssh_key);
    access.installation.clone_from(&from.installation);
    access.service_account.clone_from(&from.service_account);
}

/// Copies the TLS verification, LFS and proxy options that are set in `from` to `access`.
///
/// With a cloud identity, TLS and proxy options come only from the settings that select it, which only administrators
/// can write. Other options could reveal the hub's token to their author.
fn take_options(access: &mut Access, from: &Access) {
    access.has_lfs |= from.has_lfs;
    if access.identity.is_some() && from.identity != access.identity {
        return;
    }
    access.tls.is_unverified |= from.tls.is_unverified;
    if !from.proxy.is_empty() {
        access.proxy.clone_from(&from.proxy);
        access.no_proxy.clone_from(&from.no_proxy);
    }
}

/// Parses the credentials for the HTTP `Authorization` header from the fields of a repository Secret or an API request.
fn credentials(field: &dyn Fn(&str) -> String) -> Option<Credentials> {
    let bearer = field("bearerToken");
    if !bearer.is_empty() {
        return Some(Credentials::Token(bearer));
    }
    let (username, password) = (field("username"), field("password"));
    match (username.is_empty(), password.is_empty()) {
        (_, true) => None,
        (true, false) => Some(Credentials::Token(password)),
        (false, false) => Some(Credentials::Basic { username, password }),
    }
}

fn text(secret: &Value, key: &str) -> String {
    let decoded = STANDARD.decode(json::text(secret, &["data", key])).unwrap_or_default();
    String::from_utf8(decoded).unwrap_or_default().trim().to_owned()
}

/// Returns whether Go's `strconv.ParseBool` would parse `text` as true.
fn is_true(text: &str) -> bool {
    matches!(text, "1" | "t" | "T" | "true" | "True" | "TRUE")
}
