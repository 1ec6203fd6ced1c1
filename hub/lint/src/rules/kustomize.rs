//! Rules for deprecated Kustomize fields, entries without effect and failing builds. Builds use the hub's renderer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Value, json};
use windlass_formats::{json, yaml::SourceRange};
use windlass_model::manifest;
use windlass_render::{
    Entry, KustomizeFlags, KustomizeHelm, Problem, ProblemKind, Randomness, TimeAndSeed, Tree, TreeError,
    kustomize_build,
};

use crate::{
    Limits, edit,
    finding::{Finding, Findings, Rule, Severity},
    fleet::{Application, Fleet, Source},
    repository::{Document, File, Repository, is_kustomization, parent},
};

mod modernise;

static DEPRECATED: Rule = Rule::new(
    "kustomize/deprecated-field",
    Severity::Warning,
    "The field is deprecated. Kustomize still reads it, but warns on every build and will remove it in a future \
     version.",
);
static IMAGE: Rule = Rule::new(
    "kustomize/image-matches-nothing",
    Severity::Warning,
    "An `images` entry matches image names after the base is built. If the base has already renamed the image, \
     the entry matches nothing and the old tag is deployed without a warning.",
);
static FAILS: Rule = Rule::new(
    "kustomize/does-not-build",
    Severity::Error,
    "The manifests of an Application fail to render, so the Application is not updated.",
);
static LOST_KEYS: Rule = Rule::new(
    "kustomize/replace-drops-keys",
    Severity::Warning,
    "A generator with `behavior: replace` drops all keys defined in the base. `behavior: merge` keeps the keys \
     that the overlay does not set.",
);
pub(super) static RULES: &[&Rule] = &[&DEPRECATED, &IMAGE, &FAILS, &LOST_KEYS];

/// A marker used as an image tag in trial builds, to detect whether an `images` entry matches any container.
const PROBE: &str = "windlass-lint-probe";

pub(super) fn check(
    repository: &Repository<'_>,
    fleet: &Fleet<'_>,
    limits: &Limits,
    notes: &mut Vec<String>,
    findings: &mut Findings,
) {
    let mut builder = TrialBuilder { tree: repository.tree, left: limits.probes, unchanged: None };
    for file in repository.files.iter().filter(|file| is_kustomization(&file.path) && !file.skipped) {
        if let Some(document) = file.documents().next() {
            deprecated(&mut builder, document, findings);
            images(&mut builder, document, findings);
            lost_keys(&mut builder, document, findings);
        }
    }
    if builder.left == 0 {
        notes.push(format!(
            "some kustomizations were not checked, because lint has reached its limit of {} Kustomize builds",
            limits.probes
        ));
    }
    let mut unread = 0_usize;
    for application in &fleet.applications {
        for source in &application.sources {
            match &source.outcome {
                Ok(_) => application_images(application, source, findings),
                // Remote bases and chart dependencies are not fetched, so this failure is not a finding.
                Err(error) if !error.remotes().is_empty() || !error.dependencies().is_empty() => unread += 1,
                Err(error) => {
                    for problem in &error.problems {
                        findings.push(failure(repository, application, source, problem));
                    }
                }
            }
        }
    }
    if unread > 0 {
        notes.push(format!(
            "the manifests of {unread} Applications were not checked: they need remote files or charts, which \
             lint does not fetch"
        ));
    }
}

/// A runner for trial Kustomize builds that stops when the build limit is reached.
struct TrialBuilder<'t> {
    tree: &'t dyn Tree,
    left: usize,
    /// The path and result of the last build of an unmodified kustomization. It is cached because several rules need
    /// it.
    unchanged: Option<(String, Option<Vec<Value>>)>,
}

impl TrialBuilder<'_> {
    /// Builds the kustomization file at `path` and returns its manifests, or `None` if the build fails.
    fn build(&mut self, path: &str) -> Option<Vec<Value>> {
        match &self.unchanged {
            Some((known, manifests)) if known == path => manifests.clone(),
            _ => {
                let manifests = self.run(self.tree, path);
                self.unchanged = Some((path.to_owned(), manifests.clone()));
                manifests
            }
        }
    }

    /// Builds the kustomization file at `path` as if its content were `text`.
    fn build_changed(&mut self, path: &str, text: &str) -> Option<Vec<Value>> {
        self.run(&TreeWithEditedFile { tree: self.tree, path, content: text.as_bytes().into() }, path)
    }

    fn run(&mut self, tree: &dyn Tree, path: &str) -> Option<Vec<Value>> {
        self.left = self.left.checked_sub(1)?;
        let limits = windlass_render::Limits::default();
        // The output is never deployed, so a fixed time and seed are enough.
        let chance = Randomness::Fresh(TimeAndSeed { now_millis: 0, seed: [0; 32] });
        let helm = Some(KustomizeHelm { chance, ..KustomizeHelm::default() });
        let flags = KustomizeFlags { helm, ..KustomizeFlags::default() };
        kustomize_build(tree, parent(path), &flags, &limits).ok().map(|built| built.manifests)
    }
}

/// A view of a file tree in which the content of one file is replaced.
struct TreeWithEditedFile<'t> {
    tree: &'t dyn Tree,
    path: &'t str,
    content: Arc<[u8]>,
}

impl Tree for TreeWithEditedFile<'_> {
    fn read(&self, path: &str) -> Result<Option<Arc<[u8]>>, TreeError> {
        if path == self.path { Ok(Some(Arc::clone(&self.content))) } else { self.tree.read(path) }
    }

    fn list(&self, path: &str) -> Result<Option<Vec<Entry>>, TreeError> {
        self.tree.list(path)
    }

    fn object_id(&self, path: &str) -> Result<Option<String>, TreeError> {
        self.tree.object_id(path)
    }

    fn without_links(&self, path: &str) -> Result<Option<String>, TreeError> {
        self.tree.without_links(path)
    }
}

fn deprecated(builder: &mut TrialBuilder<'_>, document: Document<'_>, findings: &mut Findings) {
    let file = document.file;
    for (key, _) in document.outline.entries() {
        let Some(instead) = modernise::replacement_field(key.text()) else { continue };
        let message = format!("`{}` is deprecated: kustomize warns at every build", key.text());
        let finding = Finding::new(&DEPRECATED, file, key.place, message).help(format!("write `{instead}`"));
        let new = modernise::text(file, key.text()).filter(|new| {
            // Offer the fix only if the build output stays identical.
            let before = builder.build(&file.path);
            before.is_some() && before == builder.build_changed(&file.path, new)
        });
        let edits = new.map(|new| edit::difference(&file.text, &new));
        findings.push(finding.fix(format!("use `{instead}` instead; the build output stays the same"), true, edits));
    }
}

/// Reports `images` entries that match no container. Each entry is given a unique tag, which must then appear in the
/// build output.
fn images(builder: &mut TrialBuilder<'_>, document: Document<'_>, findings: &mut Findings) {
    let images = document.value.get("images").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let probe = |entry: &Value, index: usize| {
        let mut entry = entry.clone();
        drop(json::remove(&mut entry, &["digest"]));
        json::set(&mut entry, &["newTag"], json!(format!("{PROBE}-{index}-")));
        entry
    };
    let mut build = |images: Vec<Value>| {
        let mut changed = document.value.clone();
        json::set(&mut changed, &["images"], Value::Array(images));
        builder.build_changed(&document.file.path, &changed.to_string())
    };
    if images.is_empty() {
        return;
    }
    let all = images.iter().enumerate().map(|(index, entry)| probe(entry, index)).collect();
    let Some(manifests) = build(all) else { return };
    for (index, entry) in images.iter().enumerate() {
        let arrived = |manifests: &[Value]| {
            let wanted = format!("{PROBE}-{index}-");
            container_images(manifests).iter().any(|image| image.contains(&wanted))
        };
        if arrived(&manifests) {
            continue;
        }
        // A later entry may have overwritten the tag, so build again without the later entries.
        let alone = images.iter().take(index).cloned().chain([probe(entry, index)]).collect();
        let Some(manifests) = build(alone) else { return };
        if !arrived(&manifests) {
            findings.push(unmatched_image(document, index, entry, &manifests));
        }
    }
}

fn unmatched_image(document: Document<'_>, index: usize, entry: &Value, manifests: &[Value]) -> Finding {
    let text = |field| json::text(entry, &[field]);
    let (name, new_name) = (text("name"), text("newName"));
    let spot = document.at(&["images", &index.to_string(), "name"]);
    let found = container_images(manifests);
    let last = |image: &str| {
        image.rsplit('/').next().unwrap_or_default().split([':', '@']).next().unwrap_or_default().to_owned()
    };
    let near =
        found.iter().find(|image| (!new_name.is_empty() && image_name(image) == new_name) || last(image) == last(name));
    let wanted = [text("newTag"), text("digest")].into_iter().find(|text| !text.is_empty()).unwrap_or("the change");
    let deployed = near.map_or_else(|| super::summarize_names(found.iter().map(String::as_str)), Clone::clone);
    let deployed = if deployed.is_empty() { "no images".to_owned() } else { format!("`{deployed}`") };
    let message =
        format!("no container uses the image `{name}`, so `{wanted}` is never applied; the build has {deployed}");
    let finding = Finding::new(&IMAGE, document.file, spot.place(), message);
    let Some(near) = near.map(|near| image_name(near)) else {
        return finding.help("use the image name as it appears after the base is built, or delete the `images` entry");
    };
    let edits = Some(vec![edit::replace(spot.value.place, near)]);
    finding.help(format!("the Kustomize base has renamed the image: write `name: {near}`")).fix(
        format!("match `{near}` instead, which deploys `{wanted}`"),
        false,
        edits,
    )
}

/// Reports entries in an Application's `kustomize.images` that match no container. They are applied last, so the
/// rendered output shows whether they matched.
fn application_images(application: &Application<'_>, source: &Source, findings: &mut Findings) {
    let manifests = source.outcome.as_ref().map(|rendered| rendered.manifests.as_slice()).unwrap_or_default();
    let found = container_images(manifests);
    let images = source.source.kustomize.iter().flat_map(|options| &options.images);
    for (index, image) in images.enumerate() {
        let name = image_name(image.split_once('=').map_or(image, |(_, new)| new));
        if name.contains(['$', '*']) || found.iter().any(|found| image_name(found) == name) {
            continue;
        }
        let place = application.at_source(source, &["kustomize", "images", &index.to_string()]).place();
        let names = super::summarize_names(found.iter().map(String::as_str));
        let message = format!(
            "{}: this `images` entry has no effect because no container uses the image (images in use: {names})",
            application.title()
        );
        findings.push_for(application, Finding::new(&IMAGE, application.document.file, place, message));
    }
}

/// Returns the image name without its tag and digest. A colon before the last slash belongs to a registry port.
fn image_name(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or(image);
    let slash = image.rfind('/').unwrap_or_default();
    image.rfind(':').filter(|colon| *colon > slash).and_then(|colon| image.get(..colon)).unwrap_or(image)
}

/// Returns the images of all containers and init containers in `manifests`.
fn container_images(manifests: &[Value]) -> BTreeSet<String> {
    let (mut found, mut open) = (BTreeSet::new(), manifests.iter().collect::<Vec<_>>());
    while let Some(value) = open.pop() {
        match value {
            Value::Array(items) => open.extend(items),
            Value::Object(map) => {
                for list in ["containers", "initContainers"] {
                    let containers = map.get(list).and_then(Value::as_array).into_iter().flatten();
                    found.extend(containers.filter_map(|one| one.get("image")?.as_str()).map(str::to_owned));
                }
                open.extend(map.values());
            }
            _ => {}
        }
    }
    found
}

/// Reports the keys that a generator with `behavior: replace` drops, by comparing with a build that uses `merge`.
fn lost_keys(builder: &mut TrialBuilder<'_>, document: Document<'_>, findings: &mut Findings) {
    for (field, kind) in [("configMapGenerator", "ConfigMap"), ("secretGenerator", "Secret")] {
        let generators = document.value.get(field).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        for (index, generator) in generators.iter().enumerate() {
            if json::text(generator, &["behavior"]) != "replace" {
                continue;
            }
            let name = json::text(generator, &["name"]);
            let mut merged = document.value.clone();
            if let Some(behavior) = merged.pointer_mut(&format!("/{field}/{index}/behavior")) {
                *behavior = json!("merge");
            }
            let path = &document.file.path;
            let (now, merged) = (builder.build(path), builder.build_changed(path, &merged.to_string()));
            let (Some(now), Some(merged)) = (now, merged) else { return };
            let (now, merged) = (keys(&now, kind, name), keys(&merged, kind, name));
            let lost: Vec<&str> = merged.difference(&now).map(String::as_str).collect();
            if lost.is_empty() {
                continue;
            }
            let place = document.at(&[field, &index.to_string(), "behavior"]).place();
            let message = format!(
                "`behavior: replace` drops keys that the base defines in '{name}': {}",
                super::summarize_names(lost)
            );
            let finding = Finding::new(&LOST_KEYS, document.file, place, message);
            findings.push(finding.help("write `behavior: merge` to keep the keys that the base defines"));
        }
    }
}

/// Returns the `data` keys of the resources of `kind` whose names contain the generator's `name`.
fn keys(manifests: &[Value], kind: &str, name: &str) -> BTreeSet<String> {
    let made = manifests.iter().filter(|one| manifest::kind(one) == kind && manifest::name(one).contains(name));
    made.filter_map(|one| one.get("data")?.as_object()).flat_map(|data| data.keys().cloned()).collect()
}

fn failure(repository: &Repository<'_>, application: &Application<'_>, source: &Source, problem: &Problem) -> Finding {
    let blamed = problem.file.as_deref().and_then(|path| {
        let inside = |file: &&File| is_kustomization(&file.path) && parent(&file.path) == path;
        repository.file(path).or_else(|| repository.files.iter().find(inside))
    });
    let field = problem.field.as_deref().map(|field| format!("{field}: ")).unwrap_or_default();
    let (rule, severity, says) = match problem.kind {
        ProblemKind::Unsupported => (&FAILS, Severity::Error, "Windlass does not support this source"),
        ProblemKind::NeedsPlugin => (&FAILS, Severity::Info, "the manifests were not checked"),
        ProblemKind::UnresolvedSecret => {
            (&super::secrets::UNRESOLVED, Severity::Error, "Windlass refuses to deploy this source")
        }
        _ => (&FAILS, Severity::Error, "failed to render the manifests"),
    };
    let message = format!("{says}: {field}{}", problem.message);
    let finding = match blamed {
        Some(file) => {
            let line = problem.line.unwrap_or(1);
            Finding::new(rule, file, SourceRange { line, column: 1, end_line: line, end_column: 1 }, message)
        }
        None => {
            let place = application.at_source(source, &["path"]).place();
            Finding::new(rule, application.document.file, place, format!("{}: {message}", application.title()))
        }
    };
    let help: BTreeMap<&str, &str> = [
        (
            "no matches",
            "the patch targets a resource that does not exist: add it to the base, or correct `kind` and `name`",
        ),
        ("may not add resource", "two resources have this name: rename one, or set `behavior: merge` on the generator"),
    ]
    .into();
    let help = help.iter().find(|(words, _)| problem.message.contains(*words)).map_or("", |(_, help)| help);
    finding.severity(severity).help(help)
}
