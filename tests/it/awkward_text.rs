//! Puts seeded awkward text into names, paths, reasons and commit messages, and pastes the printed commands into a shell.
//!
//! `hub/notify/src/services/tests/markup.rs` does the same for notifications.

use std::{path::Path, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};
use windlass_formats::command;
use windlass_model::{application_status::ApplicationStatus, status::blocker::Reason};
use windlass_test_support::{Random, short_or_long};
use windlass_tests::{Binaries, WAIT_DEADLINE, scenario};

use crate::fleet::{Fleet, automated};

/// The text that a shell interprets. The commands in it only create a file in the shell's own temporary directory.
const FRAGMENTS: [&str; 18] = [
    " ",
    "'",
    "\"",
    "\\",
    "$TEAM",
    "$(touch marker)",
    "`touch marker`",
    ";touch marker;",
    ">marker",
    "*",
    "!",
    "#",
    "^",
    "{a,b}",
    "=",
    " --force ",
    "ä",
    "<!channel>",
];

fn random() -> Result<Random> {
    Ok(Random::new(std::env::var("WINDLASS_SEED").map_or(Ok(1), |seed| seed.parse())?))
}

/// Returns `count` different strings, which together contain every fragment.
fn awkward(random: &mut Random, count: usize) -> Vec<String> {
    let mut strings: Vec<String> = (0..count).map(|number| format!("{number}{}", random.pick(&FRAGMENTS))).collect();
    for fragment in FRAGMENTS {
        strings[random.below(count)].push_str(fragment);
    }
    strings.into_iter().map(|text| text + "z").collect()
}

/// Runs a script that must succeed without creating a file, and returns its output.
async fn paste(script: &str, kubeconfig: &Path) -> Result<String> {
    let directory = tempfile::tempdir()?;
    let windlass = Binaries::locate()?.path("windlass")?;
    let path = format!("{}:/usr/bin:/bin", windlass.parent().context("no directory")?.display());
    let mut shell = Command::new("bash");
    shell.args(["-ec", script]).current_dir(&directory).env("PATH", path).stdin(Stdio::null()).kill_on_drop(true);
    shell.env("WINDLASS_KUBECONFIG", kubeconfig).env("XDG_STATE_HOME", kubeconfig.with_file_name("user-state"));
    let output = timeout(WAIT_DEADLINE, shell.output()).await.with_context(|| format!("this hangs: {script}"))??;
    ensure!(directory.path().read_dir()?.next().is_none(), "the shell ran a part of a value: {script}");
    ensure!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Waits for a blocker of the Application `shop`, and pastes its command as `app explain` prints it.
async fn end_blocker(fleet: &Fleet, reason: Reason) -> Result<()> {
    let find = |application: &Value| {
        let all = ApplicationStatus::of(application).blockers();
        let command = all.iter().find(|it| it.reason == reason).and_then(|it| it.command.clone());
        command.with_context(|| format!("shop has {all:?}"))
    };
    let command = find(&fleet.hub.until("shop", |application| find(application).map(drop)).await?)?;
    let (_, explained) = fleet.hub.windlass(&["app", "explain", "shop"]).await?;
    ensure!(explained.contains(&command), "{command} is not in:\n{explained}");
    paste(&command, &fleet.hub.kubeconfig).await.map(drop)
}

#[test]
fn the_commands_of_blockers_work_in_a_shell() -> Result<()> {
    scenario(async {
        let mut random = random()?;
        let mut text = || awkward(&mut random, 1).concat();
        let (path, reason, first, second) = (text(), text(), text(), text());
        let roles = awkward(&mut random, 4);

        let fleet = Fleet::start(["east"]).await?;
        let repository = fleet.repository("shop")?;
        let object = |version: &str, kind: &str, name: &str| json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}});
        let mut claim = object("v1", "PersistentVolumeClaim", "orders");
        claim["spec"] = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let removed = roles.iter().map(|name| object("rbac.authorization.k8s.io/v1", "Role", name)).chain([claim]);
        let removed: String = removed.flat_map(|it| [it.to_string(), "\n---\n".to_owned()]).collect();
        repository.write(&format!("{path}/removed.yaml"), &removed)?;
        repository.write(&format!("{path}/kept.json"), &object("v1", "ConfigMap", "kept").to_string())?;
        let first = repository.commit_and_push(&first)?;
        fleet.hub.apply(&fleet.application("shop", &repository, &path, automated(true, true))?).await?;
        fleet.hub.until("shop", |application| has_resources(application, &first, roles.len() + 2)).await?;

        paste(&command!("windlass freeze --reason {}", reason).to_string(), &fleet.hub.kubeconfig).await?;
        repository.remove(&format!("{path}/removed.yaml"))?;
        let second = repository.commit_and_push(&second)?;
        end_blocker(&fleet, Reason::Frozen).await?;
        end_blocker(&fleet, Reason::LargePrune).await?;
        fleet.hub.until("shop", |application| has_resources(application, &second, 1)).await.map(drop)
    })
}

fn has_resources(application: &Value, revision: &str, count: usize) -> Result<()> {
    let (status, sync) = (ApplicationStatus::of(application), &application["status"]["sync"]);
    let is_synced = sync["status"] == "Synced" && sync["revision"] == revision;
    ensure!(is_synced && status.resources().len() == count, "{}", application["status"]);
    Ok(())
}

#[test]
fn the_next_steps_of_init_keep_the_data_directory() -> Result<()> {
    scenario(async {
        let root = tempfile::tempdir()?;
        for name in awkward(&mut random()?, short_or_long(2, 12)) {
            let data = root.path().join(name);
            let mut init = Command::new(Binaries::locate()?.path("windlass-hub")?);
            let output = init.args(["init", "--advertise", "[::1]:7443", "--data"]).arg(&data).output().await?;
            let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
            let (_, steps) = printed.split_once("run:\n").with_context(|| format!("no next steps in: {printed}"))?;
            // These functions print what the programs would receive, so no hub starts.
            let programs = r#"windlass-hub() { printf '%s\n' "$@"; }; windlass() { printenv WINDLASS_KUBECONFIG; }"#;
            let received = paste(&format!("{programs}\n{steps}"), &root.path().join("unused")).await?;
            let data = data.display();
            let has_paths = received.starts_with(&format!("serve\n--data\n{data}\n--"))
                && received.ends_with(&format!("\n--advertise\n[::1]:7443\n{data}/admin.kubeconfig\n"));
            ensure!(has_paths, "{steps}\n{received}");
        }
        Ok(())
    })
}
