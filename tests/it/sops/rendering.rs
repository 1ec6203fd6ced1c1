//! Renders encrypted sources, and resolves the result as an agent does.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_formats::json;
use windlass_model::{manifest, sops::SopsPolicy};
use windlass_render::{BuildEnvironment, HelmSecrets, Limits, MemoryTree, Request, SopsOptions, render};
use windlass_sops::{FileError, Resolver, ResourceError, SopsError};

use super::{ALICE, BOB, MARKER, Sops, secret};
use crate::fleet::same;

fn policy(kinds: &[&str]) -> SopsPolicy {
    let kinds = kinds.iter().map(|kind| (*kind).to_owned()).collect();
    SopsPolicy { keys: vec!["cluster".to_owned()], kinds, ..SopsPolicy::default() }
}

fn in_project(policy: SopsPolicy) -> BuildEnvironment {
    let sops = SopsOptions { project: Some(Ok(policy)), ..SopsOptions::default() };
    BuildEnvironment { app_name: "shop".to_owned(), sops, ..BuildEnvironment::default() }
}

fn rendered(files: &[(&str, &str)], source: &Value, environment: &BuildEnvironment) -> Result<Vec<Value>> {
    let (tree, source) = (MemoryTree::new(files.iter().copied()), serde_json::from_value(source.clone())?);
    Ok(render(&Request { tree: &tree, source: &source, environment, limits: &Limits::default() })?.manifests)
}

fn refusal(files: &[(&str, &str)], source: &Value, environment: &BuildEnvironment, words: &[&str]) -> Result<()> {
    let message = rendered(files, source, environment).err().context("the source was not refused")?.to_string();
    ensure!(words.iter().all(|word| message.contains(word)) && !message.contains(MARKER), "{message}");
    Ok(())
}

fn decoded(secret: &Value, key: &str) -> Result<String> {
    Ok(String::from_utf8(STANDARD.decode(json::text(secret, &["data", key]))?)?)
}

const KUSTOMIZATION: &str = "\
namePrefix: eu-
namespace: shop
labels: [{pairs: {team: shop}}]
resources: [db.enc.yaml]
patches: [{path: patch.enc.yaml}]
generators: [ksops.yaml]
secretGenerator: [{name: generated, envs: [a.env], files: [key=key.pem, a.json], literals: [plain=text]}]
";
const KSOPS: &str = "\
apiVersion: viaduct.ai/v1
kind: ksops
metadata: {name: secrets, annotations: {config.kubernetes.io/function: 'exec: {path: ksops}'}}
files: [../shared/mail.enc.yaml]
secretFrom:
  - metadata: {name: from, annotations: {kustomize.config.k8s.io/needs-hash: 'true'}}
    envs: [a.env]
    binaryFiles: [key.pem]
";

#[test]
fn kustomize_and_ksops_change_resources_without_their_values() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let two = format!("{}---\n{}", secret("db", "db", "  port: 5432\n"), secret("cache", "cache", ""));
    let files: [(&str, &str); 8] = [
        ("app/kustomization.yaml", KUSTOMIZATION),
        ("app/ksops.yaml", KSOPS),
        ("app/db.enc.yaml", &sops.encrypt("a.enc.yaml", two)?),
        ("app/patch.enc.yaml", &sops.encrypt("a.enc.yaml", secret("cache", "patched", ""))?),
        ("shared/mail.enc.yaml", &sops.encrypt("a.enc.yaml", secret("mail", "mail", ""))?),
        ("app/a.env", &sops.encrypt("a.env", format!("# note\nTOKEN=\"{MARKER}\\n\"\nEMPTY=\n"))?),
        ("app/key.pem", &sops.encrypt("key.pem", MARKER)?),
        ("app/a.json", &sops.encrypt("a.json", "{\"z\": 1, \"a\": true}")?),
    ];
    let manifests = rendered(&files, &json!({"path": "app"}), &in_project(policy(&[])))?;
    ensure!(manifests.len() == 5 && !json!(manifests).to_string().contains(MARKER));
    let (policy, keys) = (policy(&[]), ALICE.keyring()?);
    let mut resolver = Resolver::new(&policy, &[(&keys, false)]);
    let resolved: Vec<_> = manifests.into_iter().map(|it| resolver.resolve(it, "other")).collect::<Result<_, _>>()?;
    let text = json!(resolved).to_string().to_lowercase();
    ensure!(!text.contains("enc[") && !text.contains("sops") && !text.contains("needs-hash"), "{text}");
    for (name, key, expected) in [
        ("eu-db", "password", format!("{MARKER}-db")),
        ("eu-db", "port", "5432".to_owned()),
        ("eu-cache", "password", format!("{MARKER}-patched")),
        ("eu-mail", "password", format!("{MARKER}-mail")),
        ("eu-generated-", "TOKEN", format!("\"{MARKER}\\n\"")),
        ("eu-generated-", "EMPTY", String::new()),
        ("eu-generated-", "key", MARKER.to_owned()),
        ("eu-generated-", "a.json", "{\n\t\"z\": 1,\n\t\"a\": true\n}\n".to_owned()),
        ("eu-generated-", "plain", "text".to_owned()),
        ("eu-from-", "TOKEN", format!("{MARKER}\n")),
        ("eu-from-", "key.pem", MARKER.to_owned()),
    ] {
        let secret = resolved.iter().find(|it| manifest::name(it).starts_with(name)).context(name)?;
        ensure!(decoded(secret, key)? == expected, "{name} {key}: {secret}");
        same(secret, "/metadata/labels/team", "shop")?;
    }
    Ok(())
}

#[test]
fn the_hub_refuses_files_that_no_agent_may_decrypt() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let (source, permitting) = (json!({"path": "app"}), in_project(policy(&[])));
    let text = sops.encrypt("a.enc.yaml", secret("db", "db", ""))?;
    let refused = |text: &str, environment: &BuildEnvironment, word: &str| {
        refusal(&[("app/db.yaml", text)], &source, environment, &["app/db.yaml", word])
    };
    refused(&text, &in_project(SopsPolicy::default()), "windlass.io/sops-keys")?;
    refused(&text.replace("    age:\n", "    gcp_kms:\n"), &permitting, "Google Cloud KMS")?;
    refused(&text.replace("Secret", "ConfigMap").replace("stringData", "data"), &permitting, "windlass.io/sops-kinds")?;
    refused(&sops.encrypt("all.yaml", secret("db", "db", ""))?, &permitting, "apiVersion cannot be encrypted")?;
    refused(&text.replace("stringData:\n", "stringData:\n    password: merged\n"), &permitting, "already defined")?;
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{image: private}]}}";
    let config = format!("creation_rules: [{{encrypted_regex: image, age: {}}}]", ALICE.1);
    let files: [(&str, &str); 1] = [("app/pod.yaml", &sops.encrypt_with(&config, "a.yaml", pod)?)];
    refusal(&files, &source, &in_project(policy(&["Pod"])), &["containers[0].image cannot be encrypted"])?;
    let (start, end) = (text.find(",data:").context("a value")? + 6, text.find("    version:").context("a version")?);
    for length in start..end {
        refused(text.get(..length).context("ASCII")?, &permitting, "").with_context(|| format!("{length} bytes"))?;
    }
    let copying = "resources: [db.yaml]\nreplacements: [{source: {kind: Secret, fieldPath: stringData.password}, targets: \
                   [{select: {kind: Secret}, fieldPaths: [metadata.labels.a], options: {create: true}}]}]";
    let files = [("app/db.yaml", text.as_str()), ("app/kustomization.yaml", copying)];
    refusal(&files, &source, &permitting, &["metadata.labels.a cannot be encrypted"])?;
    let splitting = copying.replace("stringData.password}", "stringData.password, options: {delimiter: ':'}}");
    let files = [("app/db.yaml", text.as_str()), ("app/kustomization.yaml", splitting.as_str())];
    refusal(&files, &source, &permitting, &["cannot split"])
}

#[test]
fn a_shared_key_decrypts_a_file_only_into_its_namespaces() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let (policy, keys, own) = (policy(&[]), ALICE.keyring()?, BOB.keyring()?);
    let resolve = |text: &str, namespace: &str| -> Result<Option<SopsError>> {
        let manifests = rendered(&[("app/a.yaml", text)], &json!({"path": "app"}), &BuildEnvironment::default())?;
        let secret = manifests.into_iter().next().context("a Secret")?;
        match Resolver::new(&policy, &[(&own, false), (&keys, true)]).resolve(secret, namespace) {
            Err(ResourceError::File(FileError { error, .. })) => Ok(Some(error)),
            other => Ok(other.map(|_| None)?),
        }
    };
    let bound = sops.encrypt("a.enc.yaml", secret("db", "db", "  windlass_namespaces: shop, pr-*\n"))?;
    ensure!(resolve(&bound, "shop")?.is_none() && resolve(&bound, "pr-7")?.is_none());
    let denied = Some(SopsError::Namespace("shop2".to_owned()));
    ensure!(resolve(&bound, "shop2")? == denied);
    ensure!(resolve(&bound.replace("name: db", "name: guess"), "shop2")? == denied, "the MAC confirms guesses");

    // Replacing an encrypted value with its plaintext keeps the MAC valid.
    let line = bound.lines().find(|line| line.contains("windlass_namespaces")).context("the binding")?;
    let stripped = bound.replace(line, "    other: shop, pr-*");
    windlass_sops::SopsFile::parse("a.yaml", &stripped)?.decrypt(&[&keys])?;
    ensure!(resolve(&stripped, "shop2")? == Some(SopsError::Unbound));
    Ok(())
}

#[test]
fn the_agent_checks_a_manifest_that_the_hub_has_not() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let text = sops.encrypt("a.enc.yaml", secret("db", "db", ""))?;
    let manifests = rendered(&[("app/a.yaml", &text)], &json!({"path": "app"}), &BuildEnvironment::default())?;
    let (original, keys) = (manifests.first().context("a Secret")?, ALICE.keyring()?);
    let reference = json::text(original, &["data", "password"]);
    for (policy, patch, expected) in [
        (SopsPolicy::default(), json!({}), ResourceError::NoKeys("app/a.yaml".to_owned())),
        (policy(&[]), json!({"kind": "ConfigMap"}), ResourceError::Kind("ConfigMap".to_owned())),
        (policy(&[]), json!({"type": reference}), ResourceError::Field("type".to_owned())),
        (policy(&[]), json!({"windlassSops": null}), ResourceError::Dangling("data.password".to_owned())),
        (policy(&[]), json!({"data": {"a": format!("x{reference}")}}), ResourceError::Embedded("data.a".to_owned())),
    ] {
        let mut forged = original.clone();
        json_patch::merge(&mut forged, &patch);
        let found = Resolver::new(&policy, &[(&keys, false)]).resolve(forged, "shop").err();
        ensure!(found == Some(expected), "{patch}: {found:?}");
    }
    Ok(())
}

#[test]
fn helm_values_are_decrypted_only_with_supplied_keys() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let values = sops.encrypt("values.yaml", format!("password: {MARKER}\n"))?;
    let chart = |template| {
        let metadata = ("app/Chart.yaml", "{apiVersion: v2, name: shop, version: 1.0.0}");
        [metadata, ("app/templates/a.yaml", template), ("app/secrets.yaml", values.as_str())]
    };
    let files = chart("apiVersion: v1\nkind: Secret\nmetadata: {name: a}\ndata: {p: {{ b64enc .Values.password }} }");
    let with_keys = |keys: windlass_encryption::Keyring| {
        let helm = HelmSecrets::Decrypt { keys: Arc::new(keys), version: String::new() };
        BuildEnvironment { sops: SopsOptions { project: None, helm }, ..in_project(policy(&[])) }
    };
    for url in ["secrets://secrets.yaml", "secrets://sec*.yaml", "secrets+age-import:///keys/age.txt?secrets.yaml"] {
        let source = json!({"path": "app", "helm": {"valueFiles": [url], "ignoreMissingValueFiles": true}});
        let manifests = rendered(&files, &source, &with_keys(ALICE.keyring()?))?;
        ensure!(decoded(manifests.first().context("a Secret")?, "p")? == MARKER);
        refusal(&files, &source, &in_project(policy(&[])), &["windlass.io/sops-project"])?;
        refusal(&files, &source, &with_keys(BOB.keyring()?), &["app/secrets.yaml", ALICE.1])?;
        refusal(&chart("{{ fail .Values.password }}"), &source, &with_keys(ALICE.keyring()?), &["++++++++"])?;
    }
    Ok(())
}
