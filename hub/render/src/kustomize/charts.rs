//! Renders `helmCharts` as `kustomize build --enable-helm` does, using the built-in Helm engine.
//!
//! A chart that is not in the repository is requested through [`Problem::dependency`]. The caller then adds it where
//! `helm pull` would put it.

use std::collections::BTreeSet;

use serde_json::Value;
use windlass_formats::{
    command,
    yaml::{self, Node, Outline, OutlineContent},
};
use windlass_model::repository_url::without_password;

use super::{
    KustomizeHelm,
    build::{Build, Level},
    file::HelmChart,
    merge,
    resource::Resource,
};
use crate::{
    dependencies::{ChartDependency, ChartOrigin},
    error::{Problem, ProblemKind, RenderError},
    helm::{self, HelmOptions, NamedFiles},
    reader,
};

/// The default `chartHome` directory.
const HOME: &str = "charts";
/// Helm's default release name.
const RELEASE: &str = "release-name";
/// The version constraint for `devel: true`, which also matches prereleases.
const ANY_VERSION: &str = ">0.0.0-0";

impl Build<'_, '_> {
    /// Returns one error that lists all charts of the kustomization that still have to be fetched.
    pub(super) fn need_charts(&mut self, level: &Level<'_>) -> Result<(), RenderError> {
        let (mut problems, mut places) = (Vec::new(), BTreeSet::new());
        for (index, chart) in level.kustomization.charts.iter().enumerate() {
            // Other errors are reported when the chart is rendered.
            let Err(problem) = self.find_chart(&level.root, chart) else { continue };
            let Some(wanted) = &problem.dependency else { continue };
            // Entries that share a chart directory need only one fetch.
            if places.insert((wanted.directory.clone(), wanted.name.clone())) {
                problems.push(problem.in_file(&level.file).in_field(format!("helmCharts[{index}]")));
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(RenderError { problems }) }
    }

    /// Renders a `helmCharts` entry to resources. `namespace` is the Helm release's namespace unless the entry sets its
    /// own.
    pub(super) fn inflate(&mut self, root: &str, chart: &HelmChart, namespace: &str) -> Result<Vec<Resource>, Problem> {
        let directory = self.find_chart(root, chart)?;
        let told = self.flags.helm.as_ref().ok_or_else(not_enabled)?;
        let options = HelmOptions { given_up: self.reader.cancellation_flag(), ..options(chart, told, namespace)? };
        // A name template runs in a session of its own.
        self.reader.has_used_chance |= !chart.name_template.is_empty();
        let values = self.values(root, chart)?;
        let printed = helm::inflate(self.reader, &directory, values, &options)
            .map_err(|problem| problem.with_context(format!("chart {}", chart.name)))?;
        let mut resources = self.parse(&format!("chart {}", chart.name), &printed)?;
        resources.iter_mut().for_each(|resource| resource.of_chart = true);
        Ok(resources)
    }

    /// Returns the directory of a chart, or an error that requests it to be fetched.
    fn find_chart(&mut self, root: &str, chart: &HelmChart) -> Result<String, Problem> {
        if self.flags.helm.is_none() {
            return Err(not_enabled());
        }
        if chart.name.is_empty() {
            return Err(Problem::field("chart name cannot be empty"));
        }
        if chart.name.starts_with('-') {
            return Err(Problem::field(format!("chart name must not start with '-', got {:?}", chart.name)));
        }
        let directory = self.within_repository(root, &entry(chart))?;
        if self.reader.is_directory(&directory)? {
            return Ok(directory);
        }
        if chart.repo.is_empty() {
            let message = format!("no repo specified for pull, no chart found at '{directory}'");
            return Err(Problem::new(ProblemKind::NotFound, message));
        }
        if chart.name.contains(['/', '\\']) || chart.name.starts_with('.') {
            return Err(Problem::field(format!(
                "invalid chart name '{}': it must not contain slashes or start with a dot",
                chart.name
            )));
        }
        let problem = Problem::dependency(wanted(chart, &directory));
        Err(Problem { message: format!("{}; {}", problem.message, pulling(chart)), ..problem })
    }

    /// Returns the values files that Kustomize would pass to `helm template`.
    fn values(&mut self, root: &str, chart: &HelmChart) -> Result<NamedFiles, Problem> {
        let file = match chart.values_file.as_str() {
            "" => format!("{}/values.yaml", entry(chart)),
            own => own.to_owned(),
        };
        let mut values = vec![match chart.values_inline.is_empty() {
            true => self.load(root, &file)?,
            false => ("valuesInline".to_owned(), self.merged_values(root, chart, &file)?.into_bytes().into()),
        }];
        for file in &chart.additional_values_files {
            let loaded = self.load(root, file);
            values.push(loaded.map_err(|problem| problem.with_context("could not load additionalValuesFile"))?);
        }
        Ok(values)
    }

    /// Merges `valuesInline` with the values file according to `valuesMerge`, and returns the result as YAML.
    fn merged_values(&mut self, root: &str, chart: &HelmChart, file: &str) -> Result<String, Problem> {
        let inline = Node::from_value(Value::Object(chart.values_inline.clone()));
        let merged = match chart.values_merge.as_str() {
            "replace" => Ok(Some(inline)),
            "merge" => merge::merge(inline, self.values_of_file(root, file)?, &self.schema),
            _ => merge::merge(self.values_of_file(root, file)?, inline, &self.schema),
        };
        let merged = merged.map_err(|problem| problem.with_context("could not merge values"))?;
        let value = super::json_value::of(merged.unwrap_or_else(Node::null));
        let value = value.map_err(|error| Problem::from_yaml(file, &error))?;
        Ok(yaml::to_yaml(&value))
    }

    /// Parses the first document of a values file, dropping YAML aliases as Kustomize does.
    fn values_of_file(&mut self, root: &str, file: &str) -> Result<Node, Problem> {
        let (name, content) = self.load(root, file)?;
        let empty = || Problem::new(ProblemKind::Syntax, "could not parse values file into rnode: EOF").in_file(&name);
        let mut node = reader::parse(&name, &content, &mut Vec::new())?.into_iter().next().ok_or_else(empty)?;
        let text = reader::text(&name, &content)?;
        if text.contains('*') {
            let limits = yaml::Limits { bytes: usize::MAX, ..yaml::Limits::default() };
            let outlines = yaml::outline(&text, &limits).map_err(|error| Problem::from_yaml(&name, &error))?;
            if let Some(outline) = outlines.first() {
                drop_aliases(&mut node, outline, &name, &mut self.reader.warnings);
            }
        }
        Ok(node)
    }
}

/// Returns the chart's path relative to its kustomization. A chart with a repository and version has a versioned
/// directory.
fn entry(chart: &HelmChart) -> String {
    let HelmChart { name, version, repo, .. } = chart;
    let home = if chart.chart_home.is_empty() { HOME } else { &chart.chart_home };
    match version.is_empty() || repo.is_empty() {
        true => format!("{home}/{name}"),
        false => format!("{home}/{name}-{version}/{name}"),
    }
}

/// Returns the request to fetch `chart` into `directory`.
fn wanted(chart: &HelmChart, directory: &str) -> ChartDependency {
    let version = if chart.version.is_empty() && chart.devel { ANY_VERSION } else { &chart.version };
    ChartDependency {
        name: chart.name.clone(),
        directory: directory.strip_suffix(&chart.name).unwrap_or_default().trim_end_matches('/').to_owned(),
        is_unpacked: true,
        from: ChartOrigin::Repository { url: chart.repo.trim_end_matches('/').to_owned(), version: version.to_owned() },
    }
}

/// Returns a hint with the `helm pull` command that fetches the chart manually.
fn pulling(chart: &HelmChart) -> String {
    let (name, repo, entry) = (&chart.name, without_password(chart.repo.trim_end_matches('/')), entry(chart));
    let home = entry.strip_suffix(name).unwrap_or_default().trim_end_matches('/');
    let pull = if repo.starts_with("oci://") {
        command!("helm pull {}/{}", repo, name)
    } else {
        command!("helm pull {} --repo {}", name, repo)
    };
    let version = (!chart.version.is_empty()).then(|| command!("--version {}", chart.version));
    let pull = pull.with(version).and(command!("--untar --untardir {}", home));
    format!("to fetch it, run `{pull}` in the kustomization's directory")
}

fn not_enabled() -> Problem {
    Problem::unsupported(
        "must specify --enable-helm: for an Application, add it to `kustomize.buildOptions` in the argocd-cm \
         ConfigMap or in the source",
    )
}

fn options(chart: &HelmChart, told: &KustomizeHelm, namespace: &str) -> Result<HelmOptions, Problem> {
    if !matches!(chart.values_merge.as_str(), "" | "merge" | "override" | "replace") {
        return Err(Problem::field("valuesMerge must be one of [merge override replace]"));
    }
    let or = |own: &str, other: &str| if own.is_empty() { other } else { own }.to_owned();
    let release = match (chart.release_name.is_empty(), chart.name_template.is_empty()) {
        (false, false) => return Err(Problem::field("cannot set --name-template and also specify a name")),
        (true, false) => helm::release_name(&chart.name_template, told.chance.circumstances())?,
        _ => or(&chart.release_name, RELEASE),
    };
    let versions = if chart.api_versions.is_empty() { &told.api_versions } else { &chart.api_versions };
    Ok(HelmOptions {
        release,
        namespace: or(&or(&chart.namespace, namespace), "default"),
        kube_version: or(&chart.kube_version, &told.kube_version),
        api_versions: versions.iter().flat_map(|versions| versions.split(',')).map(str::to_owned).collect(),
        include_crds: chart.output.include_crds,
        skip_hooks: chart.output.skip_hooks,
        skip_tests: chart.output.skip_tests,
        chance: told.chance,
        ..HelmOptions::default()
    })
}

/// Removes map entries that come from YAML aliases or aliased merge keys, with a warning. Kustomize drops them when it
/// merges values, so the chart's defaults apply.
fn drop_aliases(node: &mut Node, outline: &Outline, file: &str, warnings: &mut Vec<String>) {
    let Node::Mapping(entries) = node else { return };
    let is_alias = |outline: &Outline| outline.content == OutlineContent::Alias;
    let loses_merged = outline.entry("<<").is_some_and(|(_, value)| is_alias(value));
    entries.retain_mut(|(key, value)| {
        let (line, is_lost) = match outline.entry(&key.text) {
            Some((name, written)) if is_alias(written) => (name.place.line, true),
            Some((_, written)) => {
                drop_aliases(value, written, file, warnings);
                return true;
            }
            None => (outline.place.line, loses_merged),
        };
        if is_lost {
            let lost = &key.text;
            warnings.push(format!(
                "{file}:{line}: `{lost}` is ignored because Kustomize drops YAML aliases when valuesInline is set"
            ));
        }
        !is_lost
    });
}
