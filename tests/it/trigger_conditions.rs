//! Compares the results of trigger conditions with those of the real `argocd admin notifications trigger run`.
//!
//! `WINDLASS_ARGOCD` names the program. `WINDLASS_CONDITION_SEED` selects other generated conditions.

mod generator;

use std::{env, fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use windlass_test_support::short_or_long;
use windlass_tests::{Binaries, free_port, skip};

use self::generator::Generator;

const APPLICATION: &str = include_str!("../../hub/expr/tests/application.json");
const CASES: &str = include_str!("../../hub/expr/tests/cases.txt");

/// The maximum number of conditions in a trigger of Windlass. argocd has no limit, and starts slowly.
const CONDITIONS_MAX: usize = 32;

/// Returns the result of each condition, as `program` prints it.
fn results(program: &Path, conditions: &[String]) -> Result<Vec<bool>> {
    let directory = tempfile::tempdir()?;
    // argocd requires a kubeconfig, but sends no request for an Application without a namespace.
    let unused = format!("127.0.0.1:{}", free_port()?);
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": format!("http://{unused}")}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "namespace": "argocd"}}],
    });
    fs::write(directory.path().join("kubeconfig"), kubeconfig.to_string())?;
    fs::write(directory.path().join("app.json"), APPLICATION)?;
    let mut found = Vec::new();
    for batch in conditions.chunks(if program.ends_with("windlass") { CONDITIONS_MAX } else { usize::MAX }) {
        let trigger: Value = batch.iter().map(|when| json!({"when": when, "send": ["app-created"]})).collect();
        let config_map = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "argocd-notifications-cm"}, "data": {"trigger.t": trigger.to_string()},
        });
        fs::write(directory.path().join("cm.json"), config_map.to_string())?;
        let output = Command::new(program)
            .args("admin notifications trigger run t app.json --config-map cm.json --secret :empty".split(' '))
            .args(["--kubeconfig", "kubeconfig", "--argocd-repo-server", &unused])
            .current_dir(directory.path())
            .env_clear()
            .env("HOME", directory.path())
            .output()
            .with_context(|| format!("run {}", program.display()))?;
        let table = String::from_utf8(output.stdout)?;
        let rows: Vec<bool> = table.lines().skip(1).map(|row| row.ends_with(" true")).collect();
        ensure!(rows.len() == batch.len(), "{}: {}", program.display(), String::from_utf8_lossy(&output.stderr));
        found.extend(rows);
    }
    Ok(found)
}

#[test]
fn the_evaluators_cases_hold_in_both_programs() -> Result<()> {
    let Some(argocd) = skip::peer("WINDLASS_ARGOCD") else { return Ok(()) };
    let cases = CASES.lines().filter(|line| !line.starts_with("//")).filter_map(|line| line.split_once(" ==> "));
    let (conditions, expected): (Vec<String>, Vec<bool>) = cases
        .map(|(source, result)| match result.starts_with("! ") {
            // This condition is true for every value, so it is false only after an error.
            true => (format!("len(string(({source}))) >= 0"), false),
            false => (format!("string(({source})) == {}", json!(result)), true),
        })
        .unzip();
    ensure!(conditions.len() > 50, "only {} cases", conditions.len());
    for program in [argocd, Binaries::locate()?.path("windlass")?] {
        let found = results(&program, &conditions)?;
        let wrong =
            conditions.iter().zip(found.iter().zip(&expected)).filter(|(_, (found, expected))| found != expected);
        let wrong: Vec<&str> = wrong.map(|(condition, _)| condition.as_str()).collect();
        ensure!(wrong.is_empty(), "{} disagrees with:\n{}", program.display(), wrong.join("\n"));
    }
    Ok(())
}

#[test]
fn generated_conditions_have_the_results_of_argocd() -> Result<()> {
    let Some(argocd) = skip::peer("WINDLASS_ARGOCD") else { return Ok(()) };
    let seed = env::var("WINDLASS_CONDITION_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let mut generator = Generator::new(seed);
    // An error is false under both a condition and its negation, which distinguishes it from a false result.
    let conditions: Vec<String> = (0..short_or_long(1_000, 10_000))
        .map(|_| generator.condition())
        .flat_map(|condition| [format!("!({condition})"), condition])
        .collect();
    let theirs = results(&argocd, &conditions)?;
    let ours = results(&Binaries::locate()?.path("windlass")?, &conditions)?;
    let differences = conditions.iter().zip(theirs.iter().zip(&ours)).filter(|(_, (theirs, ours))| theirs != ours);
    let differences: Vec<String> = differences.map(|(when, (theirs, _))| format!("argocd: {theirs}: {when}")).collect();
    ensure!(differences.is_empty(), "seed {seed}:\n{}", differences.join("\n"));
    for outcome in [[false, true], [true, false], [false, false]] {
        let count = theirs.chunks(2).filter(|pair| **pair == outcome).count();
        ensure!(count * 40 > conditions.len(), "only {count} conditions have the results {outcome:?}");
    }
    Ok(())
}
