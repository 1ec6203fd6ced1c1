//! `cluster add` and `cluster token`: create the Cluster object and a join token, and print how to start the agent.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use windlass_protocol::{json, resource::Kind, time::Millis};

use crate::{
    client::{Client, path},
    failure::Failure,
    output::{Document, Output},
    view,
};

#[derive(Args, Debug)]
pub(crate) struct Add {
    /// Name of the cluster, as Applications specify it in destination.name
    name: String,
    /// Label that ApplicationSet generators can select the cluster by; can be repeated
    #[arg(short, long = "label", value_name = "KEY=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,
    /// Annotation to add to the cluster; can be repeated
    #[arg(long = "annotation", value_name = "KEY=VALUE", value_parser = pair)]
    annotations: Vec<(String, String)>,
    /// API server URL that Applications can use in destination.server; can be repeated
    #[arg(long = "server-url", visible_alias = "api-server", value_name = "URL")]
    servers: Vec<String>,
    /// Project to reserve the cluster for
    #[arg(long, value_name = "PROJECT")]
    project: Option<String>,
    /// If the cluster already exists, update the specified labels, annotations, URLs and project
    #[arg(long)]
    upsert: bool,
    #[command(flatten)]
    token: TokenOptions,
}

#[derive(Args, Debug)]
pub(crate) struct Token {
    /// Name of the cluster
    name: String,
    #[command(flatten)]
    token: TokenOptions,
}

/// Options for creating and printing a join token.
#[derive(Args, Debug)]
pub(crate) struct TokenOptions {
    /// Time until the join token expires, at most 168h
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    expires: u64,
    /// Print Kubernetes manifests that run the agent in the cluster, instead of a command
    #[arg(long, conflicts_with = "output")]
    manifest: bool,
    /// Agent image to use with --manifest
    #[arg(long, value_name = "IMAGE", default_value = IMAGE)]
    image: String,
    /// Hub address for the agent to connect to; can be repeated [default: the addresses that the hubs advertise]
    #[arg(long = "hub", value_name = "HOST:PORT")]
    hubs: Vec<String>,
    /// Print the join token as JSON or YAML, instead of a command
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

pub(super) async fn run(client: &Client, options: Add, output: &mut Output) -> Result<()> {
    let verb = store(client, &options).await?;
    show(client, &options.name, verb, options.token, output).await
}

/// Creates and prints a join token for a cluster that is already registered.
pub(super) async fn token(client: &Client, options: Token, output: &mut Output) -> Result<()> {
    show(client, &options.name, "unchanged", options.token, output).await
}

async fn show(client: &Client, name: &str, verb: &str, options: TokenOptions, output: &mut Output) -> Result<()> {
    let address = format!("{}/token", path(Kind::Cluster, None, Some(name)));
    let request = json!({"kind": "JoinToken", "apiVersion": "windlass.io/v1alpha1",
        "spec": {"expirationSeconds": options.expires}});
    let mut token = client.create(&address, &request).await?;
    if !options.hubs.is_empty() {
        json::set(&mut token, &["status", "hubs"], json!(options.hubs));
    }
    let join = Join::of(name, &token)?;
    let expires = json::text(&token, &["status", "expirationTimestamp"]);
    output
        .print_message(format!("cluster '{name}' {verb}; the join token can enrol one agent and expires at {expires}"));
    if let Some(format) = options.output {
        return output.document(format, &token);
    }
    if options.manifest {
        output.print_message(
            "apply these manifests to the cluster: windlass cluster add ... --manifest | kubectl apply -f -",
        );
        return output.raw(&join.manifest(&options.image)?);
    }
    output.print_message("run this command on a host that can reach the cluster's API server and the hub (over UDP):");
    output.line(join.command())
}

/// Creates the Cluster or, with `--upsert`, updates the specified fields. Returns the verb to print.
async fn store(client: &Client, options: &Add) -> Result<&'static str> {
    let map = |pairs: &[(String, String)]| json!(pairs.iter().cloned().collect::<BTreeMap<_, _>>());
    let (mut metadata, mut spec) = (json!({}), json!({}));
    if !options.labels.is_empty() {
        json::set(&mut metadata, &["labels"], map(&options.labels));
    }
    if !options.annotations.is_empty() {
        json::set(&mut metadata, &["annotations"], map(&options.annotations));
    }
    if !options.servers.is_empty() {
        json::set(&mut spec, &["servers"], json!(options.servers));
    }
    if let Some(project) = &options.project {
        json::set(&mut spec, &["project"], json!(project));
    }
    let patch = json!({"metadata": metadata, "spec": spec});
    json::set(&mut metadata, &["name"], json!(options.name));
    let info = Kind::Cluster.info();
    let object = json!({"apiVersion": info.api_version(), "kind": info.name, "metadata": metadata, "spec": spec});
    match client.create(&path(Kind::Cluster, None, None), &object).await {
        Ok(_) => Ok("added"),
        Err(error) if error.is_already_exists() && options.upsert => {
            if patch == json!({"metadata": {}, "spec": {}}) {
                return Ok("unchanged");
            }
            client.patch(&path(Kind::Cluster, None, Some(&options.name)), &patch).await?;
            Ok("updated")
        }
        Err(error) if error.is_already_exists() => {
            let name = &options.name;
            let message = format!(
                "cluster '{name}' already exists: pass --upsert to update it, or run `windlass cluster token \
                 {name}` to get a new join token"
            );
            Err(Failure::new(message).into())
        }
        Err(error) => Err(error.into()),
    }
}

/// The values that an agent needs to enrol with a hub.
struct Join<'a> {
    cluster: &'a str,
    token: &'a str,
    pin: &'a str,
    hubs: Vec<&'a str>,
}

impl<'a> Join<'a> {
    /// Extracts the values from the hub's JoinToken response.
    ///
    /// # Errors
    /// The response contains no hub address for the agent.
    fn of(cluster: &'a str, token: &'a Value) -> Result<Self> {
        let hubs: Vec<&str> = view::items(token, &["status", "hubs"]).filter_map(Value::as_str).collect();
        if hubs.is_empty() {
            return Err(Failure::new("the hub advertises no address for agents: pass one with --hub HOST:PORT").into());
        }
        Ok(Self {
            cluster,
            token: json::text(token, &["status", "token"]),
            pin: json::text(token, &["status", "rootPin"]),
            hubs,
        })
    }

    /// Returns the shell command that starts the agent.
    fn command(&self) -> String {
        let mut words = vec!["windlass-agent".to_owned()];
        for hub in &self.hubs {
            words.extend(["--hub".to_owned(), quoted(hub)]);
        }
        for (option, value) in [("--root-pin", self.pin), ("--token", self.token)] {
            words.extend([option.to_owned(), quoted(value)]);
        }
        words.extend(["--data".to_owned(), quoted(&format!("./windlass-agent-{}", self.cluster))]);
        words.push("--kubeconfig \"${KUBECONFIG:-$HOME/.kube/config}\"".to_owned());
        words.join(" ")
    }

    /// Returns the manifests that run the agent inside the cluster.
    ///
    /// # Errors
    /// A value is empty or contains characters that are not safe in a quoted YAML string.
    fn manifest(&self, image: &str) -> Result<String> {
        let hubs = self.hubs.join(",");
        let values = [
            ("${CLUSTER}", self.cluster),
            ("${TOKEN}", self.token),
            ("${ROOT_PIN}", self.pin),
            ("${HUBS}", hubs.as_str()),
            ("${IMAGE}", image),
        ];
        for (place, value) in values {
            let is_plain = |letter: char| letter.is_ascii_graphic() && !matches!(letter, '"' | '\\');
            if value.is_empty() || !value.chars().all(is_plain) {
                return Err(Failure::new(format!(
                    "cannot use {value:?} for {place} in the agent manifests: the value must be non-empty ASCII \
                     without spaces, quotes or backslashes"
                ))
                .into());
            }
        }
        let mut text = String::with_capacity(TEMPLATE.len().saturating_add(512));
        for line in TEMPLATE.lines() {
            let mut line = line.to_owned();
            // Skip the template's comments. They mention the placeholders and must not receive the token.
            if !line.trim_start().starts_with('#') {
                for (place, value) in values {
                    line = line.replace(place, value);
                }
            }
            text.push_str(&line);
            text.push('\n');
        }
        Ok(text)
    }
}

/// Quotes an argument for a POSIX shell, if necessary.
fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:,@%+=[]".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) && !word.contains(['[', ']']) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

fn duration(text: &str) -> Result<u64, String> {
    match Millis::parse_duration(text).map(Millis::as_secs) {
        Some(seconds) if (1..=EXPIRES_MAX).contains(&seconds) => Ok(seconds),
        _ => Err("expected a duration such as 30m or 24h, at most 168h".to_owned()),
    }
}

/// The longest lifetime that the hub allows for a join token, in seconds: one week.
const EXPIRES_MAX: u64 = 7 * 24 * 3600;

/// The agent's manifests, with `${...}` placeholders.
const TEMPLATE: &str = include_str!("../../../../../deploy/agent/agent.yaml");

/// The default agent image, which has the same version as the CLI.
const IMAGE: &str = concat!("windlass-agent:", env!("CARGO_PKG_VERSION"));

#[cfg(test)]
mod tests {
    use super::*;

    const PIN: &str = "sha256:00ff";

    fn token() -> Value {
        json!({"status": {"token": "wj.abc", "rootPin": PIN, "hubs": ["hub-1:7443", "[::1]:7443"]}})
    }

    #[test]
    fn the_command_is_ready_to_run() {
        let token = token();
        let command = Join::of("eu-1", &token).unwrap().command();
        assert_eq!(
            command,
            "windlass-agent --hub hub-1:7443 --hub '[::1]:7443' --root-pin sha256:00ff --token wj.abc \
             --data ./windlass-agent-eu-1 --kubeconfig \"${KUBECONFIG:-$HOME/.kube/config}\""
        );
        assert!(Join::of("eu-1", &json!({"status": {}})).is_err());
    }

    #[test]
    fn the_manifest_is_filled_in_and_stays_yaml() {
        let token = token();
        let join = Join::of("eu-1", &token).unwrap();
        let text = join.manifest("registry/agent:1").unwrap();
        let documents = windlass_protocol::yaml::values(text.as_bytes(), &Default::default()).unwrap();
        let kinds: Vec<&str> = documents.iter().map(|document| json::text(&document.value, &["kind"])).collect();
        assert_eq!(kinds.first(), Some(&"Namespace"));
        for kind in ["ServiceAccount", "Secret", "Deployment"] {
            assert!(kinds.contains(&kind), "{kinds:?}");
        }
        let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
        let code = code.join("\n");
        assert!(!code.contains("${"), "a placeholder is left in {code}");
        for value in ["wj.abc", PIN, "hub-1:7443,[::1]:7443", "registry/agent:1"] {
            assert!(code.contains(value), "{value}");
        }
        assert_eq!(text.matches("wj.abc").count(), 1);
        assert!(join.manifest("a\"b").is_err());
    }

    #[test]
    fn words_are_quoted_for_the_shell() {
        assert_eq!(quoted("a-b:1"), "a-b:1");
        assert_eq!(quoted("a b"), "'a b'");
        assert_eq!(quoted("it's"), r"'it'\''s'");
        assert_eq!(quoted(""), "''");
    }
}
