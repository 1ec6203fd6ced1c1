//! The schema of `case.yaml`, which defines a declarative test case.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde_json::{Map, Value};
use windlass_formats::yaml;

/// A test case loaded from its directory.
#[derive(Debug)]
pub(super) struct Script {
    /// The name of the case's directory, namespace and default Application.
    pub(super) name: String,
    /// A sentence that describes the behaviour under test.
    pub(super) title: String,
    /// The Applications to create, by name. Each value is a merge patch for the default Application.
    pub(super) applications: BTreeMap<String, Value>,
    /// Additional branches to which every commit is pushed.
    pub(super) branches: Vec<String>,
    /// The steps, in execution order.
    pub(super) steps: Vec<CaseStep>,
    pub(super) folder: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CaseFile {
    title: String,
    #[serde(default)]
    applications: BTreeMap<String, Value>,
    #[serde(default)]
    branches: Vec<String>,
    steps: Vec<CaseStep>,
}

/// One step of a test case. `$name` in its arguments expands to a variable.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum CaseStep {
    /// Replaces the repository's content with this directory of the case. The first commit also creates the
    /// Applications.
    Commit(String),
    /// Runs kubectl with these arguments against the cluster, in the case's namespace.
    Kubectl(Vec<String>),
    /// Runs kubectl with these arguments against the hub.
    Hub(Vec<String>),
    /// Runs `windlass` with these arguments, and expects exit code 0.
    Windlass(Vec<String>),
    /// Runs `windlass` with these arguments, and expects a non-zero exit code.
    Refused(Vec<String>),
    /// Waits until the case's Application has a sync operation for the latest commit in this phase.
    Operation(String),
    /// Waits until each query has a non-empty result, and stores the result in the named variable.
    Remember(BTreeMap<String, Query>),
    /// Waits until all expectations are met.
    Expect(Vec<Expectation>),
    /// Waits until all expectations are met, then checks that they stay met for a while.
    Lasting(Lasting),
}

/// Expectations that must stay met for a number of seconds.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lasting {
    pub(super) seconds: u64,
    pub(super) expect: Vec<Expectation>,
}

/// A JSONPath query on a live object, like `kubectl get -o jsonpath`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    /// `resource/name` for one object, or `resource` to list all objects in the namespace.
    pub(super) get: String,
    /// The namespace to read from. Defaults to the case's namespace.
    #[serde(default, rename = "in")]
    pub(super) namespace: Option<String>,
    /// A kubectl JSONPath expression without its braces. Defaults to `.metadata.name`.
    #[serde(default = "name")]
    pub(super) path: String,
}

fn name() -> String {
    ".metadata.name".to_owned()
}

/// A query on a live object, and conditions that its result must all meet. The result for a missing object is an empty
/// string.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Expectation {
    pub(super) get: String,
    #[serde(default, rename = "in")]
    pub(super) namespace: Option<String>,
    #[serde(default = "name")]
    pub(super) path: String,
    pub(super) is: Option<String>,
    pub(super) is_not: Option<String>,
    pub(super) contains: Option<String>,
    /// The expected number of whitespace-separated words in the result.
    pub(super) count: Option<usize>,
}

impl Script {
    /// Loads and validates the `case.yaml` in a directory.
    pub(super) fn read(folder: &Path) -> Result<Self> {
        let name = folder.file_name().and_then(|name| name.to_str()).context("a name")?.to_owned();
        let text = fs::read_to_string(folder.join("case.yaml")).context("read case.yaml")?;
        let CaseFile { title, mut applications, branches, steps } = serde_json::from_value(yaml::value(&text)?)?;
        if applications.is_empty() {
            applications.insert(name.clone(), Value::Object(Map::new()));
        }
        for application in applications.keys() {
            // All cases share one hub, so the prefix keeps Application names unique.
            ensure!(application.starts_with(&name), "Application {application} does not begin with {name}");
        }
        ensure!(steps.iter().any(|step| matches!(step, CaseStep::Commit(_))), "the case has no commit step");
        Ok(Self { name, title, applications, branches, steps, folder: folder.to_owned() })
    }
}

impl Expectation {
    pub(super) fn query(&self) -> Query {
        Query { get: self.get.clone(), namespace: self.namespace.clone(), path: self.path.clone() }
    }

    /// Returns a failure message if a query result does not meet the expectation.
    pub(super) fn mismatch(&self, text: &str) -> Option<String> {
        let wanted = if let Some(wanted) = self.is.as_ref().filter(|wanted| text != **wanted) {
            format!("{wanted:?}")
        } else if let Some(wanted) = self.is_not.as_ref().filter(|wanted| text == **wanted) {
            format!("anything but {wanted:?}")
        } else if let Some(wanted) = self.contains.as_ref().filter(|wanted| !text.contains(wanted.as_str())) {
            format!("a string that contains {wanted:?}")
        } else {
            let wanted = self.count.filter(|wanted| text.split_whitespace().count() != *wanted)?;
            format!("{wanted} words")
        };
        Some(format!("{} {} is {text:?}, expected {wanted}", self.get, self.path))
    }
}
