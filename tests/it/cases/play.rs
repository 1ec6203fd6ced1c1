//! Runs the steps of one declarative test case and waits for its expectations.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};
use tokio::{task::spawn_blocking, time::sleep};
use windlass_test_support::poll_every;
use windlass_tests::{GitRepo, WAIT_DEADLINE};

use super::{
    look::QueryClient,
    script::{CaseStep, Expectation, Lasting, Query, Script},
};
use crate::fleet::Fleet;

/// The polling interval for expectations. It is long because many cases poll concurrently.
const PAUSE: Duration = Duration::from_millis(250);

/// The directory of a commit that contains hub objects. Variables such as `$repository` are expanded in its files.
const FOR_THE_HUB: &str = "apps";

/// A running test case.
pub(super) struct CaseRun<'a> {
    fleet: &'a Fleet,
    look: &'a QueryClient,
    script: &'a Script,
    repository: Arc<GitRepo>,
    /// The case's variables. The built-in ones are `$commit` (the latest commit), `$folder`, `$repository` and
    /// `$cluster`.
    remembered: RefCell<BTreeMap<String, String>>,
}

impl<'a> CaseRun<'a> {
    pub(super) fn new(fleet: &'a Fleet, look: &'a QueryClient, script: &'a Script) -> Result<Self> {
        let repository = Arc::new(fleet.repository(&script.name)?);
        let remembered = BTreeMap::from([
            ("folder".to_owned(), script.folder.display().to_string()),
            ("repository".to_owned(), repository.url().to_owned()),
            ("cluster".to_owned(), fleet.first()?.name().to_owned()),
        ]);
        Ok(Self { fleet, look, script, repository, remembered: RefCell::new(remembered) })
    }

    pub(super) async fn run(&self) -> Result<()> {
        self.fleet.hub.apply(&self.project()).await?;
        for (number, step) in self.script.steps.iter().enumerate() {
            if let Err(error) = self.step(step).await {
                bail!("step {} ({}): {error:#}\nthe objects are:{}", number + 1, word(step), self.objects().await);
            }
        }
        Ok(())
    }

    /// Returns the status of the case's Application, and its Jobs and Pods.
    async fn objects(&self) -> String {
        let mut found = String::new();
        for (get, path) in [(format!("application/{}", self.script.name), ".status")]
            .into_iter()
            .chain(["jobs", "pods"].map(|kind| (kind.to_owned(), ".items")))
        {
            let query = Query { get: get.clone(), namespace: None, path: path.to_owned() };
            let text = self.look.text(&query, &self.script.name).await.unwrap_or_default();
            found.push_str(&format!("\n{get}: {text}"));
        }
        found
    }

    async fn step(&self, step: &CaseStep) -> Result<()> {
        let name = &*self.script.name;
        match step {
            CaseStep::Commit(folder) => self.commit(folder).await,
            CaseStep::Kubectl(arguments) => {
                let arguments = self.fill_all(arguments)?;
                // Applied files specify their own namespaces.
                let is_file = arguments.first().is_some_and(|verb| verb == "apply");
                let mut all = if is_file { Vec::new() } else { vec!["--namespace", name] };
                all.extend(arguments.iter().map(String::as_str));
                self.fleet.first()?.plane.kubectl(&all).await.map(drop)
            }
            CaseStep::Hub(arguments) => {
                let arguments = self.fill_all(arguments)?;
                let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
                self.fleet.hub.kubectl.run(&arguments).await.map(drop)
            }
            CaseStep::Windlass(arguments) => {
                let (code, printed) = self.windlass(arguments).await?;
                ensure!(code == 0, "windlass exited with {code}: {printed}");
                Ok(())
            }
            CaseStep::Refused(arguments) => {
                let (code, printed) = self.windlass(arguments).await?;
                ensure!(code != 0, "windlass succeeded unexpectedly: {printed}");
                Ok(())
            }
            CaseStep::Operation(phase) => self.operation(phase).await,
            CaseStep::Remember(queries) => {
                for (name, Query { get, namespace, path }) in queries {
                    let (get, namespace, path) = (get.clone(), namespace.clone(), path.clone());
                    let there =
                        Expectation { get, namespace, path, is_not: Some(String::new()), ..Expectation::default() };
                    let mut texts = self.until(&[there]).await?;
                    self.remembered.borrow_mut().insert(name.clone(), texts.pop().unwrap_or_default());
                }
                Ok(())
            }
            CaseStep::Expect(expectations) => self.until(expectations).await.map(drop),
            CaseStep::Lasting(Lasting { seconds, expect }) => {
                let end = Instant::now() + Duration::from_secs(*seconds);
                self.until(expect).await?;
                while Instant::now() < end {
                    sleep(PAUSE).await;
                    self.check(expect).await?;
                }
                Ok(())
            }
        }
    }

    async fn windlass(&self, arguments: &[String]) -> Result<(i32, String)> {
        let arguments = self.fill_all(arguments)?;
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.fleet.hub.windlass(&arguments).await
    }

    /// Replaces the repository's content with a directory of the case, and pushes it. The first commit also creates the
    /// Applications.
    async fn commit(&self, folder: &str) -> Result<()> {
        for entry in std::fs::read_dir(self.repository.path())? {
            let name = entry?.file_name();
            let name = name.to_str().context("a name that is not UTF-8")?.to_owned();
            if name != ".git" {
                self.repository.remove(&name)?;
            }
        }
        let source = self.script.folder.join(folder);
        ensure!(source.is_dir(), "the case has no folder {folder}");
        self.repository.copy_from(&source, ".")?;
        if source.join(FOR_THE_HUB).is_dir() {
            for entry in std::fs::read_dir(self.repository.path().join(FOR_THE_HUB))? {
                let file = entry?.path();
                std::fs::write(&file, self.fill(&std::fs::read_to_string(&file)?)?)?;
            }
        }
        let branches = self.script.branches.iter().map(|branch| format!("HEAD:refs/heads/{branch}"));
        let references: Vec<String> = std::iter::once("HEAD".to_owned()).chain(branches).collect();
        let (repository, message) = (Arc::clone(&self.repository), folder.to_owned());
        // All cases run in one task, so waiting for Git in it would use up the deadlines of the others.
        let pushing = spawn_blocking(move || {
            let (commit, push) = (repository.commit(&message)?, ["push", "--quiet", "--force", "--atomic", "origin"]);
            repository.git(&push.into_iter().chain(references.iter().map(String::as_str)).collect::<Vec<_>>())?;
            anyhow::Ok(commit)
        });
        let commit = pushing.await??;
        let first = self.remembered.borrow_mut().insert("commit".to_owned(), commit.clone()).is_none();
        if first {
            for (name, patch) in &self.script.applications {
                self.fleet.hub.apply(&self.application(name, patch)?).await?;
            }
        }
        self.fleet.hub.push_event(self.repository.url(), &commit).await
    }

    /// Returns the case's project. It permits only the case's namespaces, so that its failures postpone no other's prunes.
    fn project(&self) -> Value {
        let name = &self.script.name;
        let namespaces = [name.clone(), format!("{name}-*"), "argocd".to_owned()];
        json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject",
            "metadata": {"name": name, "namespace": "argocd"},
            "spec": {
                "sourceRepos": ["*"],
                "destinations": namespaces.map(|namespace| json!({"server": "*", "namespace": namespace})),
                "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
            },
        })
    }

    /// Returns the default Application with `patch` merged into it. The default has automated sync,
    /// `CreateNamespace=true`, no retries and cascading deletion.
    fn application(&self, name: &str, patch: &Value) -> Result<Value> {
        let policy = json!({
            "automated": {"prune": true, "selfHeal": true}, "syncOptions": ["CreateNamespace=true"], "retry": {"limit": 0},
        });
        let mut application = self.fleet.application(name, &self.repository, ".", policy)?;
        json_patch::merge(
            &mut application,
            &json!({
                "metadata": {"finalizers": ["resources-finalizer.argocd.argoproj.io"]},
                "spec": {"project": self.script.name, "destination": {"namespace": self.script.name}},
            }),
        );
        json_patch::merge(&mut application, patch);
        Ok(application)
    }

    async fn operation(&self, phase: &str) -> Result<()> {
        let state = |path: &str, text: &str| Expectation {
            get: format!("application/{}", self.script.name),
            path: format!(".status.operationState.{path}"),
            is: Some(text.to_owned()),
            ..Expectation::default()
        };
        self.until(&[state("syncResult.revision", "$commit"), state("phase", phase)]).await.map(drop)
    }

    /// Polls until all expectations are met, and returns the query results.
    async fn until(&self, expectations: &[Expectation]) -> Result<Vec<String>> {
        let check = async || self.check(expectations).await.map(Some);
        // A prune can wait for the next poll of its own repository, and then for those of the other cases.
        poll_every(PAUSE, 2 * WAIT_DEADLINE, "the expectations", check).await
    }

    async fn check(&self, expectations: &[Expectation]) -> Result<Vec<String>> {
        let mut texts = Vec::new();
        for expectation in expectations {
            let expectation = self.fill_in(expectation)?;
            let text = self.look.text(&expectation.query(), &self.script.name).await?;
            if let Some(objection) = expectation.mismatch(&text) {
                bail!(objection);
            }
            texts.push(text);
        }
        Ok(texts)
    }

    fn fill_in(&self, expectation: &Expectation) -> Result<Expectation> {
        let Expectation { get, path, is, is_not, contains, .. } = expectation;
        let fill = |text: &Option<String>| text.as_ref().map(|text| self.fill(text)).transpose();
        Ok(Expectation {
            get: self.fill(get)?,
            path: self.fill(path)?,
            is: fill(is)?,
            is_not: fill(is_not)?,
            contains: fill(contains)?,
            ..expectation.clone()
        })
    }

    fn fill_all(&self, texts: &[String]) -> Result<Vec<String>> {
        texts.iter().map(|text| self.fill(text)).collect()
    }

    /// Replaces each `$name` in `text` with the value of that variable.
    fn fill(&self, text: &str) -> Result<String> {
        let mut filled = text.to_owned();
        for (name, value) in self.remembered.borrow().iter() {
            filled = filled.replace(&format!("${name}"), value);
        }
        ensure!(!filled.starts_with('$'), "undefined variable {filled}");
        Ok(filled)
    }
}

/// Returns the key that introduces a step in `case.yaml`.
const fn word(step: &CaseStep) -> &'static str {
    match step {
        CaseStep::Commit(_) => "commit",
        CaseStep::Kubectl(_) => "kubectl",
        CaseStep::Hub(_) => "hub",
        CaseStep::Windlass(_) => "windlass",
        CaseStep::Refused(_) => "refused",
        CaseStep::Operation(_) => "operation",
        CaseStep::Remember(_) => "remember",
        CaseStep::Expect(_) => "expect",
        CaseStep::Lasting(_) => "lasting",
    }
}
