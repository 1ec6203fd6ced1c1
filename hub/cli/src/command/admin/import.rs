//! `admin import`: writes the objects of a hub's export, an Argo CD export or a running Argo CD to the hub.
//!
//! [`windlass_migrate::import`] decides what happens, and this module carries it out. Invariant: everything in the input is
//! imported, or the output names it.

mod clusters;
mod objects;
mod parents;
mod tokens;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use windlass_formats::command;
use windlass_hub_core::app_of_apps::SKIP_ARGO_CD_SETTING;
use windlass_migrate::{
    export::is_accounts,
    findings::{self, Support},
    import::{
        key_groups::is_key_group,
        plan::{self, HubObjects, ImportPlan, ImportRequest, ORDER, SkipReason},
        record::ImportRecord,
        rules::{ImportStep, Outcome, shown},
    },
    installation::{InputOrigin, Installation},
    tokens::{ArgoTokens, signing_key},
};
use windlass_model::{manifest, resource::Kind};

use self::tokens::{ImportedTokens, TokenImport};
use crate::{
    args::Global,
    client::{Client, Query, path},
    command::migrate::{self, live::ArgoCdFlags},
    failure::Failure,
    output::{Output, clean},
};

const OTHER_INSTALLATION: &str = "the hub was imported from another Argo CD, whose settings, accounts and policies this import \
     would remove: import a file without argocd-cm, argocd-rbac-cm and argocd-secret, or pass --overwrite to replace them";

#[derive(Args, Debug)]
pub(crate) struct Import {
    /// File that `windlass admin export` or `argocd admin export` wrote, or - for standard input
    #[arg(
        value_name = "FILE", conflicts_with_all = ["argocd_context", "argocd_kubeconfig"],
        required_unless_present_any = ["argocd_context", "argocd_kubeconfig"]
    )]
    source: Option<PathBuf>,
    /// Origin of the file's objects: those of a hub replace existing objects, and those of Argo CD are merged into them
    #[arg(long, value_name = "ORIGIN", conflicts_with_all = ["argocd_context", "argocd_kubeconfig"])]
    from: Option<OriginFlag>,
    /// Validate the objects on the hub without storing them
    #[arg(long)]
    dry_run: bool,
    /// Put the clusters that the objects can deploy to into observe mode, unless they were cut over
    #[arg(long)]
    observe: bool,
    /// Add the tokens of Argo CD that the hub lacks, even if this installation was imported before
    #[arg(long)]
    add_tokens: bool,
    /// Discard the changes that were made on the hub to the specs and data of the imported objects, and create deleted ones again
    #[arg(long)]
    overwrite: bool,
    /// Create the matching objects although they were or may have been deleted on the hub; accepts globs, and can be repeated
    #[arg(long, value_name = "KIND/NAME")]
    create: Vec<String>,
    /// Trust this project if its Applications manage projects or settings, so that its users can administer the hub; can be repeated
    #[arg(long, value_name = "PROJECT")]
    trust: Vec<String>,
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

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OriginFlag {
    Hub,
    ArgoCd,
}

impl From<OriginFlag> for InputOrigin {
    fn from(flag: OriginFlag) -> Self {
        match flag {
            OriginFlag::Hub => Self::Hub,
            OriginFlag::ArgoCd => Self::ArgoCd,
        }
    }
}

/// The progress of one import.
struct Importer<'a> {
    client: &'a Client,
    options: &'a Import,
    /// The namespace of the objects that specify none.
    namespace: &'a str,
    hub: &'a HubObjects,
    plan: &'a ImportPlan,
    /// The record, unless nothing is recorded.
    record: Option<ImportRecord>,
    /// The Namespaces that a dry run did not create. The hub cannot validate the objects in them.
    absent_namespaces: BTreeSet<String>,
    failures: Vec<String>,
}

pub(super) async fn run(global: &Global, options: &Import, output: &mut Output) -> Result<()> {
    let client = Client::new(global).await?.without_repeated_warnings();
    let mut installation = migrate::read(global, options.source.as_deref(), &options.argocd, output).await?;
    installation.manifests.retain(|manifest| !is_accounts(&manifest.object));
    if installation.manifests.is_empty() {
        return Err(Failure::new("the file contains no objects to import").into());
    }
    if let Some((secret, problem)) = installation.colliding_clusters().first_key_value() {
        return Err(Failure::new(format!("cannot import the Secret {secret}: {problem}")).into());
    }
    let hub = read_hub(&client).await?;
    let mut record = ImportRecord::read(|name| hub.control_object(Kind::Secret, name))?;
    installation.settle_origin(options.from.map(InputOrigin::from), options.observe || record.exists())?;
    let is_argo_cd = installation.is_argo_cd();
    let namespace =
        if is_argo_cd && global.namespace.is_none() { hub.control_namespace.as_str() } else { client.namespace() };
    let request = ImportRequest {
        installation: &installation,
        namespace,
        observe: options.observe,
        overwrite: options.overwrite,
        create: &options.create,
        trust: &options.trust,
    };
    let plan = plan::plan(request, &hub, &record);
    Box::pin(check_plan(&client, options, &plan, &hub)).await?;
    let is_known = |(step, _): &(ImportStep, Result<Outcome, SkipReason>)| {
        step.kind == Kind::Application && hub.objects.contains_key(&step.id)
    };
    let is_same_installation = plan.steps.iter().any(is_known);
    record.start(plan.rules.is_unrecorded);
    let mut importer = Importer {
        client: &client,
        options,
        namespace,
        hub: &hub,
        plan: &plan,
        record: ((is_argo_cd || options.observe) && !options.dry_run).then_some(record),
        absent_namespaces: BTreeSet::new(),
        failures: plan.unknown.clone(),
    };
    for project in options.trust.iter().filter(|project| !plan.rules.trusted.contains(*project)) {
        output.print_message(format!("note: --trust {} changes nothing in this import", clean(project)));
    }
    if is_argo_cd {
        importer.print_settings(&installation, output);
        // The import replaces the hub's copy of the signing key, which identifies the earlier tokens.
        if is_same_installation {
            importer.revoke_tokens_of_replaced_key(&installation, output).await?;
        }
    }
    Box::pin(importer.write_all(output)).await?;
    if installation.manifests.iter().any(|it| is_key_group(&it.object)) {
        output.print_message("An import adds no cluster to a key group: use `windlass key-group add`.");
    }
    if is_argo_cd {
        importer.write_tokens(&installation, output).await?;
        print_findings(&installation, output);
    }
    for id in &plan.missing {
        output.line(clean(&format!("{id} is not in the input")))?;
    }
    if !importer.failures.is_empty() {
        return Err(Failure::new(importer.failures.join("\n")).into());
    }
    if options.prune { importer.prune(output).await } else { Ok(()) }
}

/// Refuses an import before its first write if it would discard an administrator's work, or if Argo CD would not be spared.
async fn check_plan(client: &Client, options: &Import, plan: &ImportPlan, hub: &HubObjects) -> Result<()> {
    if !options.overwrite && plan::is_other_installation(plan, hub) {
        return Err(Failure::new(OTHER_INSTALLATION).into());
    }
    let discarded = plan.discarded_fields(hub);
    if !discarded.is_empty() {
        let fields = clean(&discarded.join(", "));
        let message = format!(
            "nothing was imported, because the import would remove these fields, which may have been added on the hub: {fields}. \
             Add them to the input, remove them on the hub, or pass --overwrite"
        );
        return Err(Failure::new(message).into());
    }
    let Some(step) = plan.step_that_skips_argo_cd(hub) else { return Ok(()) };
    let refusal = || format!("nothing was imported, because the import needs {SKIP_ARGO_CD_SETTING}");
    objects::put(client, &plan.rules, step, true).await.map(drop).with_context(refusal)
}

/// Reads the objects that the user may list, as the leader has them.
async fn read_hub(client: &Client) -> Result<HubObjects> {
    let mut hub =
        HubObjects { control_namespace: client.control_namespace().await?.to_owned(), ..HubObjects::default() };
    let strict = client.strict();
    for kind in ORDER {
        let objects = match strict.list(kind, None, &Query::default()).await {
            Err(error) if error.is_forbidden() || error.is_not_found() => Vec::new(),
            listed => listed?,
        };
        hub.objects.extend(objects.into_iter().map(|object| (shown(kind, &object), object)));
    }
    Ok(hub)
}

impl Importer<'_> {
    fn print_settings(&self, installation: &Installation, output: &mut Output) {
        let (namespace, rules) = (self.namespace, &self.plan.rules);
        if let Some(theirs) = installation.namespace.as_deref().filter(|theirs| *theirs != namespace) {
            output.print_message(format!(
                "Warning: the objects of Argo CD's namespace {theirs} are imported into {namespace}, but manifests in Git \
                 may still name {theirs}. To keep them working, import into a new hub with the control namespace {theirs}"
            ));
        }
        for project in &rules.still_revoked {
            output.print_message(format!(
                "Warning: the project {0} stays untrusted, so its Applications cannot manage projects or settings; to allow \
                 that again, run `{1}`",
 clean(project), command!("windlass proj trust {}", clean(project))
            ));
        }
        for project in &rules.unconfirmed {
            output.print_message(format!(
                "Warning: the Applications of the project {0} cannot manage projects or settings, as they do in Argo CD. If \
                 everyone who can deploy with it may administer the hub, repeat the import with `{1}`",
 clean(project), command!("--trust {}", clean(project))
            ));
        }
        for project in &rules.trusted {
            output.print_message(format!(
                "the project {0} is trusted to manage projects and settings, as its Applications do in Argo CD; undo this \
                 with `{1}`{2}",
 clean(project), command!("windlass proj untrust {}", clean(project)),
                note(self.options.dry_run)
            ));
        }
    }

    fn stored_signing_key(&self) -> Option<Vec<u8>> {
        self.hub.control_object(Kind::Secret, "argocd-secret").and_then(signing_key)
    }

    /// Revokes the imported tokens if Argo CD has another signing key now, because Argo CD rejects them too.
    async fn revoke_tokens_of_replaced_key(&self, installation: &Installation, output: &mut Output) -> Result<()> {
        let theirs = installation.find(Kind::Secret, "argocd-secret").and_then(signing_key);
        let Some(ours) = self.stored_signing_key().filter(|ours| theirs.is_some_and(|theirs| theirs != *ours)) else {
            return Ok(());
        };
        if !self.options.dry_run {
            let projects = self.hub.of_kind(Kind::AppProject).map(|(_, project)| project);
            let revoking = ArgoTokens::revoking_all(ours, projects);
            let result =
                tokens::import(revoking, self.client, self.namespace, TokenImport { is_repeated: true, is_dry: false })
                    .await;
            if !result.failures.is_empty() {
                return Err(Failure::new(result.failures.join("\n")).into());
            }
        }
        output.line(format!("the tokens of Argo CD's previous signing key are revoked{}", note(self.options.dry_run)))
    }

    /// Imports Argo CD's tokens. A repeated import adds none, because the hub may have no record of a token's deletion.
    async fn write_tokens(&mut self, installation: &Installation, output: &mut Output) -> Result<()> {
        let (mut tokens, stored_key) = (installation.tokens(), self.stored_signing_key());
        if let Some(key) = stored_key.clone().filter(|_| tokens.signing_key().is_none()) {
            tokens = ArgoTokens::of_roles(key, installation.of_kind(Kind::AppProject));
        }
        let is_repeated = !self.options.add_tokens && tokens.signing_key() == stored_key.as_deref();
        let (count, is_dry) = (tokens.count(), self.options.dry_run);
        // The hub has no token of another key, so a dry run has nothing to compare.
        let is_known = tokens.signing_key() == stored_key.as_deref();
        let result = if tokens.signing_key().is_some() && (is_known || !is_dry) {
            tokens::import(tokens, self.client, self.namespace, TokenImport { is_repeated, is_dry }).await
        } else {
            ImportedTokens::default()
        };
        if count > 0 && result.failures.is_empty() {
            let imported = count.saturating_sub(result.skipped + result.withheld.len());
            output.line(format!("{imported} tokens imported{}", note(is_dry)))?;
        }
        if result.revoked > 0 {
            output.line(format!(
                "{} tokens revoked, because the export no longer lists them{}",
                result.revoked,
                note(is_dry)
            ))?;
        }
        if result.skipped > 0 {
            output.line(format!(
                "{} tokens skipped, because they were revoked on the hub{}",
                result.skipped,
                note(is_dry)
            ))?;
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

    async fn write_all(&mut self, output: &mut Output) -> Result<()> {
        let plan = self.plan;
        let first = plan
            .steps
            .iter()
            .position(|(step, _)| matches!(step.kind, Kind::Application | Kind::ApplicationSet | Kind::Rollout));
        let (settings, applications) = plan.steps.split_at(first.unwrap_or(plan.steps.len()));
        // Without a record, the next import would take an interrupted one for that of an earlier Windlass version.
        self.save_record(output).await?;
        let skipping = plan.step_that_skips_argo_cd(self.hub).map(|step| &step.id);
        for (step, effect) in settings {
            let known = self.failures.len();
            self.write(step, effect, output).await?;
            if self.failures.len() > known && skipping == Some(&step.id) {
                self.failures.push(format!("the import has stopped, because it needs {SKIP_ARGO_CD_SETTING}"));
                return self.save_record(output).await;
            }
        }
        self.save_record(output).await?;
        let problems = if self.options.dry_run { Vec::new() } else { clusters::prepare(self.client, plan).await? };
        let is_blocked = self.options.observe && !problems.is_empty();
        self.failures.extend(problems);
        if is_blocked {
            self.failures.push("no Application was imported, because a cluster is not in observe mode".to_owned());
            return Ok(());
        }
        for name in &plan.observed {
            output
                .line(clean(&format!("windlass.io/Cluster {name} is in observe mode{}", note(self.options.dry_run))))?;
        }
        for (step, effect) in applications {
            let effect = self.checked_effect(step, effect).await;
            self.write(step, &effect, output).await?;
        }
        if !self.options.dry_run {
            self.failures.extend(parents::bind(self.client, plan).await);
        }
        self.save_record(output).await
    }

    /// Returns the effect of a step, unless it writes an ApplicationSet that generates an Application for a cut-over cluster.
    /// The input may not list those. The generators need the Secrets and Clusters that were just imported.
    async fn checked_effect(
        &self,
        step: &ImportStep,
        effect: &Result<Outcome, SkipReason>,
    ) -> Result<Outcome, SkipReason> {
        let outcome = effect.clone()?;
        if step.kind != Kind::ApplicationSet || outcome == Outcome::Unchanged || self.plan.cut_over.is_empty() {
            return Ok(outcome);
        }
        let set = self.plan.rules.merge(step, self.hub.objects.get(&step.id)).object;
        let namespace = manifest::namespace(&set);
        let address = format!("{}/generate", path(Kind::ApplicationSet, Some(namespace), None));
        let list = self.client.create(&address, &set).await;
        let list = list.map_err(|error| SkipReason::NotGenerated(error.to_string()))?;
        let generated = list.get("items").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        let cluster = self.plan.cut_over_cluster_of(self.hub, namespace, generated);
        cluster.map_or(Ok(outcome), |cluster| Err(SkipReason::CutOver(cluster)))
    }

    async fn save_record(&mut self, output: &mut Output) -> Result<()> {
        let Some(record) = &mut self.record else { return Ok(()) };
        match objects::save_record(self.client, record, &self.hub.control_namespace).await {
            Err(error) if error.is_forbidden() => {
                output.print_message("Warning: this import is not recorded, because you are not an administrator");
                self.record = None;
                Ok(())
            }
            saved => saved.context("cannot record the import; repeat it when no other import is running"),
        }
    }

    /// Carries out one step. A failure is noted, and does not stop the import.
    async fn write(
        &mut self,
        step: &ImportStep,
        effect: &Result<Outcome, SkipReason>,
        output: &mut Output,
    ) -> Result<()> {
        let (id, is_dry, rules) = (&step.id, self.options.dry_run, &self.plan.rules);
        let written = match effect {
            Err(reason @ (SkipReason::Unobserved | SkipReason::NameTaken(_))) => Err(reason.to_string()),
            // A dry run has not written the Secrets that a generator may need.
            Err(reason @ SkipReason::NotGenerated(_)) if !is_dry => Err(reason.to_string()),
            Err(reason) => return output.line(clean(&format!("{id} skipped: {reason}"))),
            Ok(Outcome::Unchanged) => Ok((Outcome::Unchanged, rules.merge(step, self.hub.objects.get(id)).notes)),
            Ok(outcome) if self.absent_namespaces.contains(manifest::namespace(&step.object)) => {
                Ok((*outcome, Vec::new()))
            }
            Ok(Outcome::Created | Outcome::Updated) => {
                objects::put(self.client, rules, step, is_dry).await.map_err(|error| format!("{error:#}"))
            }
        };
        let (outcome, notes) = match written {
            Ok(written) => written,
            Err(error) => {
                self.failures.push(format!("{}: {id}: {error}", step.location));
                return Ok(());
            }
        };
        if is_dry && step.kind == Kind::Namespace && outcome == Outcome::Created {
            self.absent_namespaces.insert(manifest::name(&step.object).to_owned());
        }
        if let Some(record) = &mut self.record {
            rules.record(step, record);
        }
        output.line(format!("{id} {}{}", outcome.verb(), note(is_dry)))?;
        notes.iter().try_for_each(|it| output.line(clean(&format!("  {} {}", it.field, it.decision.explanation()))))
    }

    /// Deletes the objects that are not in the input. Their finalizers are removed first, so their deployed resources are kept.
    async fn prune(&mut self, output: &mut Output) -> Result<()> {
        let (plan, options) = (self.plan, self.options);
        let gone = prunable_now(self.client, plan).await?;
        let question = format!("Are you sure you want to delete {} objects that are not in the file?", gone.len());
        if !gone.is_empty() && !options.dry_run && !options.yes && !output.confirm(&question)? {
            output.print_message("cancelled: no objects were deleted");
            return Ok(());
        }
        for (kind, object) in gone {
            let address = path(*kind, Some(manifest::namespace(object)), Some(manifest::name(object)));
            if !options.dry_run {
                self.client.patch(&address, &json!({"metadata": {"finalizers": null}})).await?;
                let body = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Orphan"});
                self.client.delete(&address, &body).await?;
            }
            let id = shown(*kind, object);
            if let Some(record) = &mut self.record {
                record.remove(&id);
            }
            output.line(format!("{id} pruned{}", note(options.dry_run)))?;
        }
        self.save_record(output).await
    }
}

/// Returns the objects to prune that still exist. The hub deletes Rollouts and generated Applications itself.
async fn prunable_now<'a>(client: &Client, plan: &'a ImportPlan) -> Result<Vec<&'a (Kind, Value)>> {
    let mut found = Vec::new();
    for entry in &plan.prunable {
        let (kind, object) = entry;
        if client.find(&path(*kind, Some(manifest::namespace(object)), Some(manifest::name(object)))).await?.is_some() {
            found.push(entry);
        }
    }
    Ok(found)
}

/// Prints what the user still has to do. Objects with the same finding share one warning.
fn print_findings(installation: &Installation, output: &mut Output) {
    let reports = findings::assess(installation);
    let mut by_message: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for report in &reports {
        for finding in report.findings.iter().filter(|it| it.result != Support::Works && !it.is_reported_by_hub) {
            by_message.entry(&finding.message).or_default().push(format!("{} {}", report.kind, report.name));
        }
    }
    for (message, objects) in by_message {
        let Some((first, others)) = objects.split_first() else { continue };
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        output.print_message(clean(&format!("Warning: {first}{others}: {message}")));
    }
}

fn note(dry: bool) -> &'static str {
    if dry { " (dry run)" } else { "" }
}
