//! Generates histories from a seed.
//!
//! A history is a past, and then episodes between the events. An episode is a few related steps, such as a hotfix that
//! is committed and later reverted, because independent random steps would rarely meet at one field.

use serde_json::{Value, json};
use windlass_test_support::Random;

use super::{
    history::{Edits, Event, Histories, HotfixMethod, Inputs, Policy, Step, SyncMode, Tool, Webhook},
    manifests::{FieldUse, HOOK, RESOURCES},
};

const APPLICATION_OPTIONS: [&str; 7] = [
    "ServerSideApply=true",
    "ApplyOutOfSyncOnly=true",
    "PruneLast=true",
    "PrunePropagationPolicy=background",
    "Replace=true",
    "Force=true",
    "Replace=true,Force=true",
];
const COMMANDS: [&str; 12] = [
    "diff",
    "wait",
    "terminate-op",
    "sync",
    "sync --prune",
    "sync --dry-run",
    "sync --prune --force",
    "sync --prune --replace",
    "sync --prune --server-side",
    "sync --prune --strategy apply",
    "sync --prune --apply-out-of-sync-only",
    "sync --resource :ConfigMap:settings",
];
const DELETIONS: [&str; 3] =
    ["delete --yes", "delete --yes --cascade=false", "delete --yes --propagation-policy background"];
const HOTFIX_METHODS: [HotfixMethod; 6] = [
    HotfixMethod::Apply,
    HotfixMethod::ServerSideApply,
    HotfixMethod::Patch,
    HotfixMethod::Script,
    HotfixMethod::Replace,
    HotfixMethod::PatchResource,
];
const MUTABLE: &[FieldUse] = &[FieldUse::Optional, FieldUse::Required, FieldUse::Git];

/// Returns `count` histories. A history does not depend on `count`.
pub(super) fn generate(seed: u64, count: usize) -> Histories {
    let mut seeds = Random::new(seed);
    let mut generate_one = || Generator { random: Random::new(seeds.next_u64()), inputs: Inputs::default() }.history();
    (0..count).map(|number| (format!("s{seed}-{number}"), generate_one())).collect()
}

struct Generator {
    random: Random,
    inputs: Inputs,
}

fn edits<const N: usize>(entries: [(&str, Value); N]) -> Edits {
    entries.into_iter().map(|(target, value)| (target.to_owned(), value)).collect()
}

impl Generator {
    fn history(mut self) -> Vec<Step> {
        self.past();
        self.change_policy();
        self.sync_if_manual();
        for event in Event::ALL {
            self.episode();
            self.event(event);
        }
        self.episode();
        // A refused change often ends the comparison, so it comes last.
        if self.random.chance(50) {
            self.change_immutable_field();
        }
        self.run_one_of(&DELETIONS);
        self.inputs.steps
    }

    fn past(&mut self) {
        let mut first = edits([("settings", json!(true))]);
        for (name, resource) in RESOURCES.iter() {
            if self.random.chance(if name == "web" { 70 } else { 30 }) {
                first.insert(name.clone(), json!(true));
                for (key, field) in resource.fields.iter().filter(|(_, field)| MUTABLE.contains(&field.usage)) {
                    if self.random.chance(if field.usage == FieldUse::Git { 15 } else { 40 }) {
                        first.insert(format!("{name}.{key}"), self.random.pick(&field.values).clone());
                    }
                }
            }
        }
        let has_older_version = first.contains_key("bucket") && self.random.chance(60);
        if has_older_version {
            first.insert("bucket.version".to_owned(), json!("$GROUP/v1beta1"));
        }
        self.inputs.push(Step::Commit(first));
        if self.random.chance(25) {
            return;
        }
        let manager = format!("tool-{:x}", self.random.below(1 << 24));
        let tools = [
            Tool::Kubectl,
            Tool::Helm,
            Tool::ArgoCd,
            Tool::Restore,
            Tool::Creator(manager.clone()),
            Tool::Applier(manager),
        ];
        let tool = self.random.pick(&tools).clone();
        self.inputs.push(Step::Install(tool.clone()));
        if has_older_version {
            self.inputs.push(Step::Commit(edits([
                ("bucket.version", json!("$GROUP/v1")),
                ("bucket.access", json!("public")),
            ])));
            if matches!(tool, Tool::Kubectl | Tool::ArgoCd | Tool::Applier(_)) {
                self.inputs.push(Step::Install(tool));
            }
        }
        if self.random.chance(30) {
            let changes = self.field_edits();
            self.inputs.push(Step::Commit(changes));
        }
    }

    fn episode(&mut self) {
        match self.random.below(22) {
            0..=3 => self.change_fields(),
            4..=5 => {
                let changes = self.resource_edits();
                self.deploy(changes);
            }
            6..=10 => self.hotfix(),
            11 => self.autoscale(),
            12 => self.mutate(),
            13 => {
                self.change_policy();
                self.change_fields();
            }
            14 => {
                let names: Vec<&String> = self.inputs.manifests.0.keys().collect();
                self.inputs.push(Step::Delete((*self.random.pick(&names)).clone()));
                self.sync_if_manual();
            }
            15 => self.interrupt_sync(),
            16 | 17 if self.inputs.policy.sync == SyncMode::Manual => {
                self.change_fields();
                self.run_one_of(&["rollback", "rollback --prune"]);
                self.sync_if_manual();
            }
            16 => self.change_immutable_field(),
            18 => self.ignore_field(),
            19 => self.turn_into_hook(),
            _ => self.run_one_of(&COMMANDS),
        }
    }

    fn event(&mut self, event: Event) {
        let is_restart = event != Event::CrdUpgrade;
        if !is_restart && self.inputs.manifests.0.contains_key("bucket") && self.random.chance(50) {
            self.deploy(edits([("bucket.options", json!("Validate=false")), ("bucket.backup", json!("nightly"))]));
        }
        let is_webhook_down = is_restart && self.random.chance(20);
        if is_webhook_down {
            self.inputs.push(Step::Webhook(Webhook::Down));
        }
        let has_commit = is_restart && !is_webhook_down && self.random.chance(30);
        let meanwhile = match (has_commit, self.random.chance(70)) {
            (true, true) => self.field_edits(),
            (true, false) => self.resource_edits(),
            (false, _) => Edits::new(),
        };
        self.inputs.push(Step::Await { event, meanwhile });
        if is_webhook_down {
            self.inputs.push(Step::Webhook(Webhook::Absent));
        }
        if has_commit || !is_restart {
            self.sync_if_manual();
        }
    }

    fn change_policy(&mut self) {
        let sync = *self.random.pick(&[SyncMode::Manual, SyncMode::Automated, SyncMode::SelfHeal, SyncMode::SelfHeal]);
        let options = if self.random.chance(35) { *self.random.pick(&APPLICATION_OPTIONS) } else { "" };
        let options = options.split_terminator(',').map(str::to_owned).collect();
        self.inputs.push(Step::Application(Policy { sync, options, ignore: None }));
    }

    fn change_fields(&mut self) {
        let changes = self.field_edits();
        self.deploy(changes);
    }

    /// Returns edits that add or remove resources.
    fn resource_edits(&mut self) -> Edits {
        // One resource always stays, because neither product syncs an empty Application automatically.
        let names: Vec<&String> = RESOURCES.keys().filter(|name| *name != "settings").collect();
        let mut changes = Edits::new();
        for _ in 0..2 {
            let name = *self.random.pick(&names);
            let exists = self.inputs.manifests.0.contains_key(name);
            changes.insert(name.clone(), if exists { Value::Null } else { json!(true) });
        }
        changes
    }

    fn change_immutable_field(&mut self) {
        let Some((field, value, _)) = self.pick_edit(&[FieldUse::Immutable], false) else { return };
        let before = self.inputs.manifests.field(&field).clone();
        self.deploy(edits([(&field, value)]));
        if self.random.chance(30) {
            self.run_one_of(&["sync --force", "sync --force --replace"]);
        }
        self.deploy(edits([(&field, before)]));
    }

    fn hotfix(&mut self) {
        let Some((field, value, usage)) = self.pick_edit(&[FieldUse::Optional, FieldUse::Required], false) else {
            return;
        };
        let by = *self.random.pick(&HOTFIX_METHODS);
        self.inputs.push(Step::Hotfix { by, field: field.clone(), value: value.clone() });
        match self.random.below(4) {
            0 => self.run_one_of(&COMMANDS),
            1 => self.change_fields(),
            _ => {
                self.deploy_with_sync(&field, value);
                if usage == FieldUse::Optional {
                    self.deploy(edits([(&field, Value::Null)]));
                }
            }
        }
    }

    /// Lets another writer change a field while the Application ignores it.
    fn ignore_field(&mut self) {
        let (field, before) = ("web.grace".to_owned(), self.inputs.policy.clone());
        self.deploy_with_sync(&field, json!(60));
        let mut policy = Policy { ignore: Some(field.clone()), ..before.clone() };
        if self.random.chance(70) {
            policy.options.push("RespectIgnoreDifferences=true".to_owned());
        }
        self.inputs.push(Step::Application(policy));
        self.inputs.push(Step::Hotfix { by: HotfixMethod::Script, field, value: json!(10) });
        self.change_fields();
        self.inputs.push(Step::Application(before));
        self.sync_if_manual();
    }

    /// Turns an ordinary resource into a hook, and back.
    fn turn_into_hook(&mut self) {
        let field = *self.random.pick(&["password.hook", "migrate.hook"]);
        let phase = *self.random.pick(&["PreSync", "PostSync"]);
        self.deploy_with_sync(field, json!(phase));
        self.deploy_with_sync(field, Value::Null);
    }

    fn autoscale(&mut self) {
        self.deploy_with_sync("web.replicas", json!(2));
        self.inputs.push(Step::Autoscaler(true));
        self.inputs.push(Step::Scale(3));
        if self.random.chance(50) {
            self.change_fields();
        }
        self.inputs.push(Step::Autoscaler(false));
        self.inputs.push(Step::Scale(0));
        self.sync_if_manual();
    }

    fn mutate(&mut self) {
        self.inputs.push(Step::Webhook(*self.random.pick(&[Webhook::Adds, Webhook::Rewrites])));
        let note = self.unique_value();
        self.deploy(edits([("web.note", note)]));
        self.inputs.push(Step::Webhook(Webhook::Absent));
        self.run_one_of(&["sync --prune"]);
    }

    /// Adds a hook that fails, or one that runs until the sync is terminated, and then fixes it.
    fn interrupt_sync(&mut self) {
        let image = *self.random.pick(&["job:slow", "job:broken"]);
        let phase = *self.random.pick(&["PreSync", "Sync", "PostSync"]);
        let marker = self.unique_value();
        let hook = edits([("hook.image", json!(image)), ("hook.phase", json!(phase)), ("settings.mode", marker)]);
        self.inputs.push(Step::Commit(hook));
        if self.inputs.policy.sync == SyncMode::Manual {
            self.run_one_of(&["sync --async"]);
        }
        if image == "job:slow" {
            self.run_one_of(&["terminate-op"]);
        }
        self.deploy_with_sync("hook.image", json!("job:1"));
    }

    fn unique_value(&self) -> Value {
        json!(format!("step-{}", self.inputs.steps.len()))
    }

    /// Returns edits that add, change or remove a few fields.
    fn field_edits(&mut self) -> Edits {
        let mut changes = Edits::new();
        for _ in 0..self.random.between(1, 5) {
            let Some((field, value, usage)) = self.pick_edit(MUTABLE, true) else { continue };
            let is_removable = usage != FieldUse::Required && !self.inputs.manifests.field(&field).is_null();
            changes.insert(field, if is_removable && self.random.chance(70) { Value::Null } else { value });
        }
        changes
    }

    /// Picks a field of a resource in Git, and another value for it. Only an ordinary commit edits hooks or removes fields.
    fn pick_edit(&mut self, usages: &[FieldUse], is_ordinary_commit: bool) -> Option<(String, Value, FieldUse)> {
        let manifests = &self.inputs.manifests;
        let mut candidates = Vec::new();
        for name in manifests.0.keys().filter(|name| is_ordinary_commit || *name != HOOK) {
            for (key, field) in RESOURCES[name].fields.iter().filter(|(_, field)| usages.contains(&field.usage)) {
                let (target, value) = (format!("{name}.{key}"), self.random.pick(&field.values));
                let mut edited = manifests.clone();
                edited.edit(&target, value);
                if edited.0 != manifests.0 {
                    candidates.push((target, value.clone(), field.usage));
                } else if is_ordinary_commit && field.usage != FieldUse::Required {
                    candidates.push((target, Value::Null, field.usage));
                }
            }
        }
        self.random.try_pick(&candidates).cloned()
    }

    fn deploy(&mut self, changes: Edits) {
        self.inputs.push(Step::Commit(changes));
        if self.inputs.policy.sync == SyncMode::Manual && self.random.chance(30) {
            self.run_one_of(&COMMANDS);
        }
        self.sync_if_manual();
    }

    /// Deploys an edit that may not make the Application OutOfSync, together with one that does.
    fn deploy_with_sync(&mut self, field: &str, value: Value) {
        self.deploy(edits([("settings.mode", self.unique_value()), (field, value)]));
    }

    fn sync_if_manual(&mut self) {
        if self.inputs.policy.sync == SyncMode::Manual {
            self.run_one_of(&["sync --prune"]);
        }
    }

    fn run_one_of(&mut self, commands: &[&str]) {
        self.inputs.push(Step::Argocd((*self.random.pick(commands)).to_owned()));
    }
}
