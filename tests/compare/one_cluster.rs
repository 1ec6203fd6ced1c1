//! A third workload, for Windlass alone: many small Applications on one cluster, whose statuses all pass through one agent.
//!
//! Each Application has one ConfigMap, which is healthy at once. The time after the last write is therefore Windlass's own.

use std::{slice, time::Duration};

use anyhow::{Result, bail};
use serde_json::json;
use windlass_tests::{ControlPlane, GitRepo, GitServer};

use crate::{
    observer::Observer,
    product::{Control, Product},
    report::{Cost, seconds},
    repository::{Change, application, application_name},
    status::ExpectedStatus,
    steps::Turn,
};

/// The number of commits. Each gets its own row, so that the spread is visible.
const COMMITS: usize = 5;

/// Creates `count` Applications, changes all of them several times, and returns the Markdown table of the results.
pub(crate) async fn measure(product: &Product, plane: &ControlPlane, count: usize) -> Result<String> {
    let server = GitServer::temporary().await?;
    let git = server.create("one-cluster")?;
    let Control::Applications(api) = &product.control else { bail!("{} has no Applications", product.name) };
    let applications: Vec<String> = (0..count).map(application_name).collect();
    git.write("README", "One directory for each Application")?;
    git.commit_and_push("Add a README")?;
    let mut observer = Observer::default();
    observer.watch(&plane.client());
    let turn = Turn::start(product, slice::from_ref(plane), count);

    let mut lines = vec![
        format!("Windlass, with {count} Applications on one cluster\n"),
        "| step | until the last write | until the status | from the last write until the status | CPU time |"
            .to_owned(),
        "|---|--:|--:|--:|--:|".to_owned(),
    ];
    for round in 0..=COMMITS {
        let change = change_all(&git, &applications, round)?;
        let step = async {
            if round == 0 {
                git.push()?;
                for name in &applications {
                    api.create(application(name, git.url(), plane.name())).await?;
                }
            } else {
                product.publish(&git, &change).await?;
            }
            observer.wait_for(count, |_, object| object.fields.release == change.value).await
        };
        let name = if round == 0 { "new Applications".to_owned() } else { format!("commit {round}") };
        let expected = ExpectedStatus { applications: &applications, commit: Some(&change.after) };
        let Cost { time, status, cpu, .. } = turn.measure(&name, &expected, step).await?;
        let cells: [Duration; 4] = [time, status, status.saturating_sub(time), cpu];
        lines.push(format!("| {name} | {} |", cells.map(seconds).join(" | ")));
    }
    Ok(lines.join("\n"))
}

/// Commits a new value for the ConfigMap of every Application.
fn change_all(git: &GitRepo, applications: &[String], round: usize) -> Result<Change> {
    let value = round.to_string();
    let file = |name: &String| {
        let metadata = json!({"name": "web", "labels": {"app.kubernetes.io/part-of": "compare"}});
        let data = json!({"release": value, "overlay": name});
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        (format!("{name}/configmap.json"), object.to_string())
    };
    Change::commit(git, applications.iter().map(file).collect(), &value)
}
