//! Runs the manual's promotion job as it is written, with a stand-in for GitHub's CLI.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tokio::{process::Command, time::timeout};
use windlass_tests::{Binaries, WAIT_DEADLINE, Workdir, scenario, workspace_root};

use super::{Fixture, images::deployment};

/// Keeps one pull request. As at GitHub, a second one for the branch is an error.
const GH: &str = r#"#!/bin/sh
set -eu
case "$1 $2" in
  "pr list") [ ! -e "$HOME/open" ] || echo 1 ;;
  "pr create") [ ! -e "$HOME/open" ] || exit 1; touch "$HOME/open"; echo create >>"$HOME/calls" ;;
  "pr close") rm "$HOME/open"; echo close >>"$HOME/calls" ;;
  *) exit 1 ;;
esac
"#;

/// The machine that runs the job.
struct Runner<'a> {
    fixture: &'a Fixture,
    home: Workdir,
}

impl<'a> Runner<'a> {
    fn new(fixture: &'a Fixture) -> Result<Self> {
        let page = fs::read_to_string(workspace_root().join("deploy/docs/how-to/promote-images.md"))?;
        let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
        let home = Workdir::new("runner")?;
        home.write("job", blocks.find(|block| block.contains("gh pr create")).context("the manual has no job")?)?;
        home.write(".gitconfig", "[user]\nname = ci\nemail = ci@windlass.invalid\n")?;
        home.write("calls", "")?;
        fs::set_permissions(home.write("bin/gh", GH)?, fs::Permissions::from_mode(0o755))?;
        std::os::unix::fs::symlink(Binaries::locate()?.path("windlass")?, home.join("bin/windlass"))?;
        Ok(Self { fixture, home })
    }

    /// Runs the job in the clone of the previous run, as Jenkins does. Returns whether it succeeded, and its messages.
    async fn run_with(&self, kubeconfig: &Path) -> Result<(bool, String)> {
        let clone = self.home.join("clone");
        if !clone.exists() {
            let repository = &self.fixture.repository;
            repository.git(&["clone", "--quiet", repository.url(), clone.to_str().unwrap()])?;
        }
        let path = format!("{}:{}", self.home.join("bin").display(), std::env::var("PATH")?);
        let mut command = Command::new("sh");
        command.arg(self.home.join("job")).current_dir(clone).stdin(Stdio::null()).kill_on_drop(true);
        command.env_clear().env("PATH", path).env("HOME", self.home.path()).env("WINDLASS_KUBECONFIG", kubeconfig);
        let output = timeout(WAIT_DEADLINE, command.output()).await??;
        Ok((output.status.success(), String::from_utf8(output.stderr)?))
    }

    /// Runs the job, and checks the changes of pull requests so far. Returns the head of the job's branch.
    async fn run(&self, calls: &str) -> Result<String> {
        let (has_succeeded, messages) = self.run_with(&self.fixture.group.data(0).join("admin.kubeconfig")).await?;
        let seen = fs::read_to_string(self.home.join("calls"))?;
        ensure!(has_succeeded && seen.split_whitespace().eq(calls.split_whitespace()), "{seen:?}: {messages}");
        self.fixture.repository.git(&["fetch", "--quiet", "origin"])?;
        self.fixture.repository.git(&["for-each-ref", "--format=%(objectname)", "refs/remotes/origin/promote-shop"])
    }
}

#[test]
fn the_job_in_the_manual_keeps_one_pull_request_current() -> Result<()> {
    scenario(async {
        let fixture = Fixture::start(1).await?;
        let write = |step: &str, image: &str| fixture.write(&format!("{step}/web.yaml"), &deployment("web", image));
        let proposed = || fixture.repository.git(&["show", "origin/promote-shop:production/web.yaml"]);
        let verify = async |tag: &str| {
            write("staging", &format!("web:{tag}"))?;
            fixture.push("main")?;
            fixture.shows(&["image", "list", "shop"], &format!("{tag} Verified")).await
        };
        ["staging", "production"].iter().try_for_each(|step| write(step, "web:1.0.0"))?;
        fixture.create_environments(json!([fixture.source("{{env}}")])).await?;
        let runner = Runner::new(&fixture)?;
        ensure!(runner.run("").await?.is_empty(), "the job has pushed without a promotion");

        verify("1.1.0").await?;
        let first = runner.run("create").await?;
        ensure!(proposed()?.contains("web:1.1.0"));
        fixture.repository.write("README", "unrelated")?;
        fixture.push("main")?;
        ensure!(runner.run("create").await? == first, "a push without a change dismisses the reviews");

        // That run has left its edit in the clone, and `main` now changes the same file.
        fixture.repository.write("production/web.yaml", &format!("# Reviewed\n{}", deployment("web", "web:1.0.0")))?;
        verify("1.2.0").await?;
        runner.run("create").await?;
        ensure!(proposed()?.contains("web:1.2.0"));
        let (has_succeeded, messages) = runner.run_with(&runner.home.join("missing")).await?;
        ensure!(!has_succeeded, "{messages}");

        // A user promotes the version manually.
        write("production", "web:1.2.0")?;
        fixture.push("main")?;
        fixture.shows(&["image", "list", "shop"], "1.2.0 Verified (1) 1.2.0").await?;
        runner.run("create close").await?;
        verify("1.3.0").await?;
        runner.run("create close create").await?;
        ensure!(proposed()?.contains("web:1.3.0"));
        Ok(())
    })
}
