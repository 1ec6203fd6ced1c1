//! `admin import`: writes the objects of a hub's export, an Argo CD export or a running Argo CD to the hub.
//!
//! Invariant: everything in the input is imported, or a warning or an error names it. Repeating an import is harmless.

mod argo_cd;
mod objects;
mod parents;

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use windlass_decide::settings::kind_of;
use windlass_formats::json;
use windlass_model::{manifest, resource::Kind};

use super::{
    export::is_accounts,
    tokens::{ArgoTokens, ImportedTokens},
};
use crate::{
    args::Global,
    client::{Client, Query, path},
    command::{
        key_group::is_key_group,
        migrate::{self, installation::Installation, live::ArgoCdFlags},
    },
    failure::Failure,
    manifest::Manifest,
    output::{Output, clean},
};

#[derive(Args, Debug)]
pub(crate) struct Import {
    /// File that `windlass admin export` or `argocd admin export` wrote, or - for standard input
    #[arg(
        value_name = "FILE", conflicts_with_all = ["argocd_context", "argocd_kubeconfig"],
        required_unless_present_any = ["argocd_context", "argocd_kubeconfig"]
    )]
    source: Option<PathBuf>,
    /// Validate the objects on the hub without storing them
    #[arg(long)]
    dry_run: bool,
    /// Put the imported Clusters into observe mode, in which their agents do not write
    #[arg(long)]
    observe: bool,
    /// Add the tokens of Argo CD that the hub lacks, even if this installation was imported before
    #[arg(long)]
    add_tokens: bool,
    /// Delete Applications, ApplicationSets, AppProjects, Rollouts and RolloutPolicies that are not in the file; their
    /// deployed resources stay in the clusters
    #[arg(long)]
    prune: bool,
    /// Skip the confirmation prompt of --prune
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    argocd: ArgoCdFlags,
}

const PRUNED: [Kind; 5] =
    [Kind::Application, Kind::ApplicationSet, Kind::AppProject, Kind::Rollout, Kind::RolloutPolicy];
/// The kinds in the order in which they are imported. Each may depend on those before it, and an ApplicationSet adopts
/// the Applications that exist.
const ORDER: [Kind; 10] = [
    Kind::Namespace,
    Kind::AppProject,
    Kind::Secret,
    Kind::ConfigMap,
    Kind::Cluster,
    Kind::PlacementDecision,
    Kind::RolloutPolicy,
    Kind::Application,
    Kind::ApplicationSet,
    Kind::Rollout,
];

/// The progress of one import.
struct Importer<'a> {
    client: &'a Client,
    options: &'a Import,
    /// The namespace of the objects that specify none.
    namespace: String,
    /// The Namespaces that a dry run did not create. The hub cannot validate the objects in them.
    absent_namespaces: BTreeSet<String>,
    /// The objects in the input, as [`shown`] formats them.
    kept: BTreeSet<String>,
    /// The projects whose trust was revoked on the hub.
    revoked: BTreeSet<String>,
    failures: Vec<String>,
}

pub(super) async fn run(global: &Global, options: &Import, output: &mut Output) -> Result<()> {
    let client = Client::new(global).await?;
    let mut installation = migrate::read(global, options.source.as_deref(), &options.argocd, output).await?;
    installation.manifests.retain(|manifest| !is_accounts(&manifest.object));
    if installation.manifests.is_empty() {
        return Err(Failure::new("the file contains no objects to import").into());
    }
    let is_argo_cd = installation.is_argo_cd();
    let namespace = match &global.namespace {
        None if is_argo_cd => client.control_namespace().await?.to_owned(),
        _ => client.namespace().to_owned(),
    };
    let mut importer = Importer {
        client: &client,
        options,
        namespace,
        absent_namespaces: BTreeSet::new(),
        kept: BTreeSet::new(),
        revoked: parents::revoked_projects(&client).await?,
        failures: Vec::new(),
    };
    let mut manifests = installation.manifests.clone();
    let tokens = is_argo_cd.then(|| installation.tokens());
    // The import stores the signing key, so only now can it tell whether an earlier one did.
    let is_repeated = match &tokens {
        Some(tokens) => !options.add_tokens && tokens.were_imported(&client).await?,
        None => false,
    };
    if is_argo_cd {
        argo_cd::add_hub_objects(&importer, &installation, &mut manifests, output).await?;
    }
    importer.write_all(&installation, manifests, output).await?;
    if installation.manifests.iter().any(|it| is_key_group(&it.object)) {
        output.print_message("An import adds no cluster to a key group: use `windlass key-group add`.");
    }
    if let Some(tokens) = tokens {
        importer.write_tokens(tokens, is_repeated, output).await?;
        argo_cd::print_findings(&installation, output);
    }
    if !importer.failures.is_empty() {
        return Err(Failure::new(importer.failures.join("\n")).into());
    }
    if options.prune { prune(&client, options, &importer.kept, output).await } else { Ok(()) }
}

impl Importer<'_> {
    /// Imports Argo CD's tokens. If `is_repeated`, it adds none, because the hub may have no record of a token's deletion.
    async fn write_tokens(&mut self, tokens: ArgoTokens, is_repeated: bool, output: &mut Output) -> Result<()> {
        let (count, is_dry) = (tokens.count(), self.options.dry_run);
        let result = if tokens.has_signing_key() && !is_dry {
            tokens.import(self.client, &self.namespace, is_repeated).await
        } else {
            ImportedTokens::default()
        };
        if count > 0 && is_dry && is_repeated {
            output.line(format!("{count} tokens listed; none is added without --add-tokens{}", note(is_dry)))?;
        } else if count > 0 && result.failures.is_empty() {
            let imported = count.saturating_sub(result.skipped + result.withheld.len());
            output.line(format!("{imported} tokens imported{}", note(is_dry)))?;
        }
        if result.revoked > 0 {
            output.line(format!("{} tokens revoked, because the export no longer lists them", result.revoked))?;
        }
        if result.skipped > 0 {
            output.line(format!("{} tokens skipped, because they were revoked on the hub", result.skipped))?;
        }
        if !result.withheld.is_empty() {
            output.print_message(clean(&format!(
                "warning: these tokens were not added, because they may have been deleted after an earlier import: {}. If \
                 they are all new, repeat the import with --add-tokens",
                result.withheld.join(", ")
            )));
        }
        self.failures.extend(result.failures);
        Ok(())
    }

    async fn write_all(&mut self, source: &Installation, mut all: Vec<Manifest>, output: &mut Output) -> Result<()> {
        for Manifest { object, .. } in &mut all {
            if kind_of(object).is_some_and(|kind| kind.info().namespaced) && manifest::namespace(object).is_empty() {
                json::set(object, &["metadata", "namespace"], json!(self.namespace));
            }
        }
        if source.is_argo_cd() {
            argo_cd::keep_reconciling(self, &mut all).await?;
        }
        parents::keep_revocations(self, &mut all).await?;
        let bindable = all.iter().map(|it| &it.object).filter(|it| !self.options.dry_run && parents::is_bindable(it));
        let bindable: Vec<Value> = bindable.cloned().collect();
        let namespaces = self.missing_namespaces(&all).await?;
        all.extend(namespaces);
        let rank = |kind: Option<Kind>| ORDER.iter().position(|known| Some(*known) == kind);
        all.sort_by_key(|manifest| rank(kind_of(&manifest.object)));
        let (settings, applications): (Vec<Manifest>, Vec<Manifest>) =
            all.into_iter().partition(|manifest| rank(kind_of(&manifest.object)) < rank(Some(Kind::Application)));
        for manifest in settings {
            self.write(manifest, output).await?;
        }
        if !self.options.dry_run && !argo_cd::prepare_clusters(self, source, output).await? && self.options.observe {
            self.failures.push("no Application was imported, because a cluster is not in observe mode".to_owned());
            return Ok(());
        }
        for manifest in applications {
            self.write(manifest, output).await?;
        }
        parents::bind(self, &bindable).await;
        Ok(())
    }

    /// Returns the Namespaces that the objects need, and that neither the input nor the hub has.
    async fn missing_namespaces(&self, all: &[Manifest]) -> Result<Vec<Manifest>> {
        let objects = || all.iter().map(|manifest| &manifest.object).filter(|object| kind_of(object).is_some());
        let mut needed: BTreeSet<&str> = objects().map(manifest::namespace).collect();
        needed.retain(|name| !name.is_empty() && *name != self.client.namespace());
        for object in objects().filter(|object| kind_of(object) == Some(Kind::Namespace)) {
            needed.remove(manifest::name(object));
        }
        let mut missing = Vec::new();
        for name in needed {
            if self.client.find(&path(Kind::Namespace, None, Some(name))).await?.is_none() {
                missing.push(added(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})));
            }
        }
        Ok(missing)
    }

    /// Writes one object. A failure is recorded, and does not stop the import.
    async fn write(&mut self, Manifest { object, location }: Manifest, output: &mut Output) -> Result<()> {
        let Some(kind) = kind_of(&object) else {
            let kind = manifest::kind(&object);
            self.failures.push(format!("{location}: the hub does not store objects of kind {kind}"));
            return Ok(());
        };
        let (shown, is_dry) = (shown(kind, &object), self.options.dry_run);
        if json::at(&object, &["metadata", "deletionTimestamp"]).is_some_and(|time| !time.is_null()) {
            return output.line(format!("{shown} skipped: it was being deleted"));
        }
        let outcome = if self.absent_namespaces.contains(manifest::namespace(&object)) {
            Ok(objects::Outcome::Created)
        } else {
            objects::put(self.client, kind, &object, is_dry).await
        };
        match outcome {
            Ok(outcome) => {
                if is_dry && kind == Kind::Namespace && outcome == objects::Outcome::Created {
                    self.absent_namespaces.insert(manifest::name(&object).to_owned());
                }
                output.line(format!("{shown} {}{}", outcome.verb(), note(is_dry)))?;
            }
            Err(error) => self.failures.push(format!("{location}: {shown}: {error:#}")),
        }
        self.kept.insert(shown);
        Ok(())
    }
}

/// Returns the manifest of an object that is not in the input.
fn added(object: Value) -> Manifest {
    Manifest { object, location: "added by the import".to_owned() }
}

/// Deletes the objects that are not in the imported file. Their finalizers are removed first, so their deployed
/// resources are kept.
async fn prune(client: &Client, options: &Import, kept: &BTreeSet<String>, output: &mut Output) -> Result<()> {
    let mut gone = Vec::new();
    for kind in PRUNED {
        for object in client.list(kind, None, &Query::default()).await? {
            let is_default = kind == Kind::AppProject && json::text(&object, &["metadata", "name"]) == "default";
            if !is_default && !kept.contains(&shown(kind, &object)) {
                gone.push((kind, object));
            }
        }
    }
    let question = format!("Are you sure you want to delete {} objects that are not in the file?", gone.len());
    if !gone.is_empty() && !options.dry_run && !options.yes && !output.confirm(&question)? {
        output.print_message("cancelled: no objects were deleted");
        return Ok(());
    }
    for (kind, object) in gone {
        let text = |field: &str| json::text(&object, &["metadata", field]);
        let address = path(kind, Some(text("namespace")), Some(text("name")));
        if !options.dry_run {
            client.patch(&address, &json!({"metadata": {"finalizers": null}})).await?;
            let body = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Orphan"});
            client.delete(&address, &body).await?;
        }
        output.line(format!("{} pruned{}", shown(kind, &object), note(options.dry_run)))?;
    }
    Ok(())
}

fn note(dry: bool) -> &'static str {
    if dry { " (dry run)" } else { "" }
}

/// Formats an object's kind and name as argocd does, such as `argoproj.io/AppProject argocd/p`.
fn shown(kind: Kind, object: &Value) -> String {
    let info = kind.info();
    let text = |field: &str| json::text(object, &["metadata", field]);
    let place = if text("namespace").is_empty() { text("name").to_owned() } else { crate::view::qualified(object) };
    format!("{}/{} {place}", info.group, info.name)
}
