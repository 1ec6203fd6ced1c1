//! Sends the commands of `api/commands.txt` to both products with the real `argocd` CLI. Compares the exit codes, and which
//! fields the JSON output has.

mod exceptions;

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};
use windlass_test_support::poll_every;
use windlass_tests::{WAIT_DEADLINE, scenario, skip};

use self::exceptions::Difference;
use super::{
    cluster::{CLUSTER, Product, Twin, send},
    installation::{CommandResult, Components, Installation},
};

/// The pause before a read is repeated. Each run of the CLI needs a fifth of a second of CPU time.
const READ_PAUSE: Duration = Duration::from_secs(1);
/// The parts of a field's path that only the test's setup causes. Argo CD runs without authentication, so it knows no user,
/// and the test refreshes its Applications with annotations.
const SETUP_FIELDS: [&str; 3] =
    ["/initiatedBy/username", "/annotations/twin.test/refreshed", "/annotations/argocd.argoproj.io/refresh"];

/// A line of the table.
struct Command {
    /// Argo CD's exit code. It keeps a command from passing because both products fail for an unintended reason.
    exit_code: i32,
    arguments: &'static str,
    awaited: &'static str,
}

#[test]
fn commands_end_as_in_argo_cd() -> Result<()> {
    let [Some(argocd), Some(redis)] = ["WINDLASS_ARGOCD", "WINDLASS_REDIS"].map(skip::peer) else { return Ok(()) };
    let sections = parse_table(include_str!("api/commands.txt"))?;
    scenario(async {
        let installation = Box::pin(Installation::start(&argocd, &redis, Components::All)).await?;
        prepare(&installation).await?;
        let results = join_all(sections.iter().map(|(name, commands)| play(&installation, name, commands))).await;
        let failures: Vec<String> = results.into_iter().filter_map(Result::err).map(|it| format!("{it:#}")).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
        Ok(())
    })
}

/// Returns the name and the commands of each section.
fn parse_table(text: &'static str) -> Result<Vec<(&'static str, Vec<Command>)>> {
    let mut sections: Vec<(&str, Vec<Command>)> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[') {
            sections.push((name.trim_end_matches(']'), Vec::new()));
            continue;
        }
        let mut cells = line.split('|').map(str::trim);
        let (code, arguments) = cells.next().zip(cells.next()).with_context(|| format!("no command in {line:?}"))?;
        let command = Command { exit_code: code.parse()?, arguments, awaited: cells.next().unwrap_or_default() };
        sections.last_mut().context("the table must start with a section")?.1.push(command);
    }
    Ok(sections)
}

/// Creates the repositories and the kubeconfig for `cluster add`, and gives the hub's Cluster the metadata of Argo CD's.
async fn prepare(installation: &Installation) -> Result<()> {
    let manifest = |name: &str| {
        let config_map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "b"}});
        (format!("{name}/map.json"), config_map.to_string().into_bytes())
    };
    for repository in ["shop", "spare"] {
        installation.git.import(repository, "main", ["shop", "other"].map(manifest))?;
    }
    // Under another host name, the API server is a second cluster to both products.
    let plane = &installation.site.plane;
    let mut kubeconfig: Value = serde_json::from_slice(&fs::read(plane.kubeconfig())?)?;
    kubeconfig["clusters"][0]["cluster"] =
        json!({"server": plane.url().replace("127.0.0.1", "localhost"), "insecure-skip-tls-verify": true});
    kubeconfig["contexts"][0]["name"] = json!("spare");
    kubeconfig["current-context"] = json!("spare");
    let folder = installation.argo_cd.home.join(".kube");
    fs::create_dir_all(&folder)?;
    fs::write(folder.join("config"), kubeconfig.to_string())?;
    let bare = json!({"metadata": {
        "labels": {"env": null, "site": null}, "annotations": {"kubectl.kubernetes.io/last-applied-configuration": null},
    }});
    let path = format!("/apis/windlass.io/v1alpha1/clusters/{CLUSTER}");
    send(&installation.hub.client(), Method::PATCH, &path, &bare).await?;
    Ok(())
}

/// Plays a section up to its first failure, because later commands depend on earlier ones.
async fn play(installation: &Installation, section: &str, commands: &[Command]) -> Result<()> {
    let twins = Product::BOTH.map(|product| Twin::new(product, section));
    let files = windlass_formats::yaml::value(include_str!("api/files.yaml"))?;
    for twin in &twins {
        let namespace = json!({"metadata": {"name": twin.name}});
        send(&installation.site.plane.client(), Method::POST, "/api/v1/namespaces", &namespace).await?;
        let folder = expand(installation, twin, "$FILES");
        fs::create_dir(&folder)?;
        for (name, object) in files.as_object().context("files.yaml is not a map")? {
            fs::write(Path::new(&folder).join(name), expand(installation, twin, &object.to_string()))?;
        }
    }
    for command in commands {
        let attempt = async || compare(installation, &twins, command).await.map(Some);
        // Both products complete a status after they have responded, so a read is repeated until they agree.
        let is_read = command.has_json_output() || command.verb() == "get";
        let result = if is_read {
            Box::pin(poll_every(READ_PAUSE, WAIT_DEADLINE, "equal responses", attempt)).await
        } else {
            Box::pin(attempt()).await.map(drop)
        };
        result.with_context(|| format!("[{section}] argocd {}", command.arguments))?;
    }
    Ok(())
}

/// Replaces the variables of the table and of its files.
fn expand(installation: &Installation, twin: &Twin, text: &str) -> String {
    text.replace("$DESTINATION", "--dest-name $CLUSTER --dest-namespace $APP")
        .replace("$FILES", &installation.argo_cd.home.join(&twin.name).to_string_lossy())
        .replace("$REPO", &installation.git.repository_url("shop"))
        .replace("$GIT", installation.git.url())
        .replace("$CLUSTER", twin.product.cluster())
        .replace("$APP", &twin.name)
}

/// Runs a command against both products, and fails if they differ in a way that no exception covers.
async fn compare(installation: &Installation, [argo, windlass]: &[Twin; 2], command: &Command) -> Result<()> {
    let (theirs, ours) = (command.run(installation, argo).await?, command.run(installation, windlass).await?);
    let outputs = || format!("Argo CD printed:\n{}\nWindlass printed:\n{}", theirs.output, ours.output);
    ensure!(
        theirs.exit_code == Some(command.exit_code),
        "Argo CD's exit code is {:?}\n{}",
        theirs.exit_code,
        outputs()
    );
    let has_awaited = theirs.output.contains(command.awaited) && ours.output.contains(command.awaited);
    ensure!(has_awaited, "an output lacks {}\n{}", command.awaited, outputs());
    let mut differences = Vec::new();
    let (their_fields, our_fields);
    if ours.exit_code != theirs.exit_code {
        differences.push(Difference::ExitCode(ours.exit_code.context("a signal ended the CLI")?));
    } else if command.has_json_output() {
        (their_fields, our_fields) = (fields(&theirs.output)?, fields(&ours.output)?);
        differences.extend(their_fields.difference(&our_fields).map(String::as_str).map(Difference::MissingField));
        differences.extend(our_fields.difference(&their_fields).map(String::as_str).map(Difference::ExtraField));
    }
    differences.retain(|difference| !exceptions::covers(command.arguments, *difference));
    ensure!(differences.is_empty(), "Windlass differs: {differences:?}\n{}", outputs());
    Ok(())
}

impl Command {
    fn verb(&self) -> &'static str {
        self.arguments.split(' ').nth(1).unwrap_or_default()
    }

    fn has_json_output(&self) -> bool {
        self.arguments.ends_with("-o json")
    }

    async fn run(&self, installation: &Installation, twin: &Twin) -> Result<CommandResult> {
        let line = expand(installation, twin, self.arguments);
        let arguments: Vec<String> = line.split(' ').map(|argument| argument.replace('~', " ")).collect();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        // Only a command that waits for Argo CD's controller gets refreshes, which change the Application.
        if ["sync", "rollback"].contains(&self.verb()) {
            installation.argocd(twin, &arguments).await
        } else {
            installation.run_argocd(twin.product, &arguments).await
        }
    }
}

/// Returns the paths of the values in the JSON document that an output starts with.
fn fields(output: &str) -> Result<BTreeSet<String>> {
    let document = serde_json::Deserializer::from_str(output).into_iter::<Value>().next().context("no output")?;
    let mut paths = BTreeSet::new();
    add_paths(&document.with_context(|| format!("not JSON: {output}"))?, "", &mut paths);
    paths.retain(|path| SETUP_FIELDS.iter().all(|field| !path.ends_with(field)));
    Ok(paths)
}

/// Adds the path of each value, without list indexes. The CLI prints some absent fields as `null` or as an empty string.
fn add_paths(value: &Value, path: &str, paths: &mut BTreeSet<String>) {
    match value {
        Value::Null => {}
        Value::String(text) if text.is_empty() => {}
        Value::Object(map) => map.iter().for_each(|(key, it)| add_paths(it, &format!("{path}/{key}"), paths)),
        // The entries of `managedFields` describe the writers, which are different programs.
        Value::Array(items) if !path.ends_with("/managedFields") => {
            items.iter().for_each(|it| add_paths(it, path, paths))
        }
        Value::Array(_) | Value::Bool(_) | Value::Number(_) | Value::String(_) => drop(paths.insert(path.to_owned())),
    }
}

#[test]
fn fields_are_the_paths_of_values() -> Result<()> {
    let output = r#"[{"a": {"b": [{"c": 0}, {"d": false}], "e": "", "f": null, "g": {}}}] a log line"#;
    assert_eq!(Vec::from_iter(fields(output)?), ["/a/b/c", "/a/b/d"]);
    Ok(())
}
