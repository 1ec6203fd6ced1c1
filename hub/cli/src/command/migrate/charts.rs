//! `migrate check --render-charts`: fetches the Helm sources of an Argo CD installation with its credentials, and renders them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use serde_json::Value;
use tokio::time::timeout;
use windlass_formats::json;
use windlass_migrate::{
    findings::charts::{ChartCheck, has_undecided_chart},
    installation::Installation,
};
use windlass_model::{
    generated_values::secret_data,
    helm_release::HelmLifecycle,
    manifest,
    repository_settings::certificates::{KNOWN_HOSTS_CONFIG_MAP, KNOWN_HOSTS_KEY},
    repository_url::{RepositoryUrl, without_password},
    resource::{ApplicationSource, Kind, SECRET_TYPE_LABEL},
    sources,
};
use windlass_render::{BuildEnvironment, ChartDependency, ChartOrigin, Limits, MountedTree, Request, Tree};
use windlass_source::{Chart, Credentials, Remotes, Repository, SourceConfig, Sources};

use crate::{command::render::environment, view};

/// The timeout for one repository or chart. Other Applications wait meanwhile.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum depth of chart dependencies that are fetched.
const DEPENDENCY_ROUNDS_MAX: usize = 8;
/// The reason for a render error, whose own text can quote a password in the values.
const NOT_RENDERED: &str = "it fails without a hub (`windlass render --app` shows the error)";

/// The files of a source, or the reason why they are unknown.
type FetchedTree = Result<Arc<dyn Tree>, String>;

struct ChartReader<'a> {
    installation: &'a Installation,
    remotes: Remotes,
    /// The sources by project, URL, chart and revision.
    trees: BTreeMap<[String; 4], FetchedTree>,
}

/// Returns the result for each Application with a chart, by its qualified name.
pub(super) async fn check(installation: &Installation) -> Result<BTreeMap<String, ChartCheck>> {
    let folder = tempfile::tempdir().context("cannot create a temporary directory for the repositories")?;
    let remotes = Remotes::new(Sources::start(SourceConfig::new(folder.path())));
    let (mut reader, mut checks) = (ChartReader { installation, remotes, trees: BTreeMap::new() }, BTreeMap::new());
    for application in installation.of_kind(Kind::Application).filter(|it| has_undecided_chart(installation, it)) {
        let check = match reader.manifests(application).await {
            Ok(manifests) => ChartCheck::of(&manifests),
            Err(reason) => ChartCheck::Failed(reason),
        };
        checks.insert(view::qualified(application), check);
    }
    Ok(checks)
}

impl ChartReader<'_> {
    async fn manifests(&mut self, application: &Value) -> Result<Vec<Value>, String> {
        let written = sources::of_application(application).iter().cloned();
        let sources: Result<Vec<ApplicationSource>, _> = written.map(serde_json::from_value).collect();
        let sources = sources.map_err(|_| "its source is invalid")?;
        let (helm_lifecycle, mut manifests) = (HelmLifecycle::Default, Vec::new());
        let common = BuildEnvironment { helm_lifecycle, lists_cluster_fields: true, ..environment(application) };
        for source in sources.iter().filter(|source| sources.len() == 1 || !source.is_ref_only()) {
            let (mut tree, mut environment) =
                (MountedTree::new(self.tree(source, &common.project_name).await?), common.clone());
            for other in sources.iter().filter(|other| !other.reference.is_empty()) {
                let root = tree.add_reference(&other.reference, self.tree(other, &common.project_name).await?);
                environment.references.insert(other.reference.clone(), Some(root));
            }
            manifests.extend(self.render(tree, source, &environment).await?);
        }
        Ok(manifests)
    }

    async fn render(
        &self,
        mut tree: MountedTree,
        source: &ApplicationSource,
        environment: &BuildEnvironment,
    ) -> Result<Vec<Value>, String> {
        for _ in 0..DEPENDENCY_ROUNDS_MAX {
            let request = Request { tree: &tree, source, environment, limits: &Limits::default() };
            let error = match windlass_render::render(&request) {
                Ok(rendered) => return Ok(rendered.manifests),
                Err(error) if error.dependencies().is_empty() => break,
                Err(error) => error,
            };
            for chart in error.dependencies() {
                self.add_dependency(&mut tree, chart, &environment.project_name).await?;
            }
        }
        Err(NOT_RENDERED.to_owned())
    }

    async fn add_dependency(
        &self,
        tree: &mut MountedTree,
        chart: &ChartDependency,
        project: &str,
    ) -> Result<(), String> {
        let place = |name: &str| format!("{}/{name}", chart.directory).trim_start_matches('/').to_owned();
        match &chart.from {
            ChartOrigin::Directory(source) => tree.insert_copy(&place(&chart.name), source),
            ChartOrigin::Repository { url, version } => {
                let repository = self.repository(url, &chart.name, project);
                let fetched = fetch(url, self.remotes.chart(&repository, version, None)).await?;
                if chart.is_unpacked {
                    tree.insert_tree(&place(&chart.name), fetched.files);
                } else {
                    tree.insert_file(&place(&format!("{}-{version}.tgz", chart.name)), fetched.archive);
                }
            }
        }
        Ok(())
    }

    async fn tree(&mut self, source: &ApplicationSource, project: &str) -> FetchedTree {
        let revision = if source.target_revision.is_empty() { "HEAD" } else { source.target_revision.as_str() };
        let key = [project, source.repo_url.as_str(), source.chart.as_str(), revision].map(str::to_owned);
        if let Some(known) = self.trees.get(&key) {
            return known.clone();
        }
        let (repository, sources) = (self.repository(&source.repo_url, &source.chart, project), self.remotes.sources());
        let files = async { sources.tree(&repository, &sources.resolve(&repository, revision).await?).await };
        let tree = fetch(&source.repo_url, files).await;
        self.trees.insert(key, tree.clone());
        tree
    }

    /// Returns a repository with the password or SSH key that Argo CD has for it. `chart` is empty for Git.
    fn repository(&self, url: &str, chart: &str, project: &str) -> Repository {
        let is_git = chart.is_empty() && !url.starts_with("oci://");
        let scope = |url: &str| {
            let url = RepositoryUrl::new(url);
            if is_git { url.credential_scope() } else { url.chart_credential_scope() }
        };
        let wanted = scope(url);
        let entries = self.installation.of_kind(Kind::Secret).filter_map(|secret| {
            let texts =
                secret_data(secret).into_iter().filter_map(|(key, it)| Some((key, String::from_utf8(it).ok()?)));
            let fields: Value = texts.collect();
            let (own, wanted) = (scope(json::text(&fields, &["url"]))?, wanted.as_ref()?);
            let rank = match manifest::label(secret, SECRET_TYPE_LABEL)? {
                "repository" if own.is(wanted) => usize::MAX,
                "repo-creds" if own.contains(wanted) => json::text(&fields, &["url"]).len(),
                _ => return None,
            };
            let has_login = ["password", "sshPrivateKey"].iter().any(|key| fields.get(key).is_some());
            ["", project].contains(&json::text(&fields, &["project"])).then_some(((has_login, rank), fields))
        });
        let fields = entries.max_by_key(|(rank, _)| *rank).map(|(_, fields)| fields).unwrap_or_default();
        let field = |key: &str| json::text(&fields, &[key]).to_owned();
        let mut repository = Repository::new(url);
        let is_oci = url.starts_with("oci://") || field("enableOCI") == "true";
        repository.chart = (!is_git).then(|| Chart { name: chart.to_owned(), is_oci, ..Chart::default() });
        let password = Some(field("password")).filter(|password| !password.is_empty());
        repository.credentials = password.map(|password| Credentials::Basic { username: field("username"), password });
        let hosts = self.installation.find(Kind::ConfigMap, KNOWN_HOSTS_CONFIG_MAP).unwrap_or(&Value::Null);
        repository.access.known_hosts = json::text(hosts, &["data", KNOWN_HOSTS_KEY]).into();
        repository.access.ssh_key = field("sshPrivateKey").into();
        repository
    }
}

async fn fetch<T>(
    url: &str,
    request: impl Future<Output = Result<T, windlass_source::SourceError>>,
) -> Result<T, String> {
    let url = without_password(url);
    match timeout(FETCH_TIMEOUT, Box::pin(request)).await {
        Ok(result) => result.map_err(|error| format!("{url} cannot be fetched: {error}")),
        Err(_) => Err(format!("{url} did not respond within {} s", FETCH_TIMEOUT.as_secs())),
    }
}
