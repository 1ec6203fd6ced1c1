//! Tests that Applications share a render exactly when separate renders would give them the same result.

use std::{collections::BTreeSet, path::Path};

use proptest::{prelude::*, test_runner::TestRunner};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use windlass_decide::planner::{Applications, PreparedApplication};
use windlass_formats::time::Millis;
use windlass_hub_core::{Command, Envelope, ObjectKey, State, command::Write};
use windlass_hub_state::{blobs::BundleLimits, sealing::Sealer};
use windlass_model::{
    cluster_apis::BLOB_FACT,
    ids::{RequestId, uuid_v4},
    jsonnet::{Evaluator, Failure, File, Imports, JsonnetInputs},
    resource::Kind,
    status::KUBERNETES_VERSION_FACT,
};
use windlass_render::{BuildEnvironment, ClusterCapabilities, MemoryTree, Randomness, STACK_BYTES, TimeAndSeed};
use windlass_source::{CommitId, SourceConfig, Sources};
use windlass_store::blobs::{BlobOptions, BlobStore};

use super::{cache_copy::CacheCursor, *};
use crate::providers::CurrentState;

const URL: &str = "https://git.example/shop.git";

/// A renderer with its own blob store.
struct Hub {
    renderer: Renderer,
    state: State,
    repositories: Repositories,
    runtime: Runtime,
    requests: u8,
    folder: TempDir,
}

impl Hub {
    fn new() -> Self {
        let runtime = Builder::new_current_thread().thread_stack_size(STACK_BYTES).enable_all().build().unwrap();
        let (folder, sealer) = (tempfile::tempdir().unwrap(), Arc::new(Sealer::new(&[1; 32]).unwrap()));
        let blobs = BlobStore::open(&folder.path().join("blobs"), BlobOptions::default()).unwrap();
        let limits = BundleLimits { resources: 1_000, manifest_bytes: 1 << 20, bundle_bytes: 8 << 20 };
        let bundles = Bundles::new(blobs, Arc::clone(&sealer), limits);
        let sources = runtime.block_on(async { Sources::start(SourceConfig::new(folder.path().join("sources"))) });
        let repositories = Repositories::new(&State::default(), &sealer);
        let surroundings = EnvironmentBuilder { now: CurrentState(Box::new(Arc::<State>::default)), sealer };
        let (remotes, timeout) = (Remotes::new(sources), Duration::from_secs(300));
        let renderer = Renderer::new(bundles, surroundings, remotes, Limits::default(), timeout, 4);
        let mut hub = Self { renderer, state: State::default(), repositories, runtime, requests: 0, folder };
        let uids = ["1", "2", "3"].map(str::to_owned).to_vec();
        hub.apply(Command::Bootstrap { cluster_id: "c".to_owned(), trust_domain: "t".to_owned(), uids });
        hub
    }

    fn apply(&mut self, command: Command) {
        self.requests += 1;
        let envelope = Envelope {
            request: RequestId([self.requests; 16]),
            subject: "test".to_owned(),
            source: "test".to_owned(),
            proposed_at: Millis::from_secs(1_000),
            preconditions: Vec::new(),
            command,
        };
        self.state.apply(&envelope).result.unwrap();
    }

    fn application(&mut self, name: &str, namespace: &str, source: &Value) -> RenderableApplication {
        let destination = json!({"name": "in-cluster", "namespace": namespace});
        let object = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name},
            "spec": {"project": "default", "source": source, "destination": destination},
        });
        let (key, uid) = (ObjectKey::new(Kind::Application, "argocd", name), uuid_v4([self.requests; 16]));
        let write = Write::Create { key: key.clone(), uid, body: object.to_string(), sealed: None };
        self.apply(Command::Write { writes: vec![write] });
        match Applications::new(&self.state).prepare(&key.name, self.state.object(&key).unwrap()) {
            PreparedApplication::Render(render) => *render,
            PreparedApplication::Blocked(change) => panic!("{change:?}"),
        }
    }

    /// Renders the Applications concurrently, and returns the number of renders that this took.
    fn count_renders(&self, applications: &[RenderableApplication], tree: MemoryTree) -> usize {
        let opened = [OpenedSource::uploaded(CommitId::parse(&"a".repeat(40)).unwrap(), Arc::new(tree))];
        let all = applications.iter().map(|it| self.renderer.render_sources(it, &opened, &self.repositories, &[]));
        let all = self.runtime.block_on(futures::future::try_join_all(all)).unwrap();
        // Each render allocates this list, and a shared result refers to it.
        all.iter().map(|it| Arc::as_ptr(&it.unreadable).addr()).collect::<BTreeSet<_>>().len()
    }

    /// Asserts that the shared cache and an empty one give the same result. Returns whether it is a success.
    fn compare(&self, application: &RenderableApplication, part: &SourceInput) -> bool {
        let separate = Renderer { cache: Arc::new(RenderCache::new()), ..self.renderer.clone() };
        let [shared, separate] = [&self.renderer, &separate].map(|renderer| {
            match self.runtime.block_on(renderer.attempt(application, vec![part.clone()], "revision", 0)) {
                Ok(Rendering {
                    observed,
                    unreadable,
                    lease: _,
                    remotes: _,
                    unmarked: _,
                    read,
                    is_volatile,
                    inputs,
                }) => Ok((observed, unreadable, read.map(|read| read.by_source()), is_volatile, inputs)),
                Err(AttemptError::Problems(problems)) => Err(problems),
                Err(AttemptError::Remotes(..) | AttemptError::Dependencies(..)) => Err(Vec::new()),
                Err(AttemptError::Hub(problem) | AttemptError::Interrupted(problem)) => panic!("{problem}"),
                Err(AttemptError::Postponed(postponement)) => panic!("{postponement:?}"),
            }
        });
        assert_eq!(shared, separate, "{:?} with {:?}", part.source, part.environment);
        shared.is_ok()
    }
}

fn config_map(value: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: settings\ndata:\n  value: '{value}'\n")
}

/// Returns a tree with a plain directory, a kustomization, and a chart that prints `expression`.
fn files(expression: &str, value: &str) -> MemoryTree {
    let inflating =
        "helmGlobals: {chartHome: .}\nhelmCharts: [{name: web, nameTemplate: 'a{{ randAlpha 8 | lower }}'}]";
    let chart = "{apiVersion: v2, name: web, version: 1.0.0}";
    MemoryTree::new([
        ("plain/a.yaml", config_map(value)),
        ("overlay/a.yaml", config_map(value)),
        ("overlay/kustomization.yaml", "resources: [a.yaml]".to_owned()),
        ("chart/Chart.yaml", chart.to_owned()),
        ("chart/templates/a.yaml", config_map(&format!("{value} {{{{ {expression} }}}}"))),
        ("inflated/kustomization.yaml", inflating.to_owned()),
        ("inflated/web/Chart.yaml", chart.to_owned()),
        ("inflated/web/values.yaml", "{}".to_owned()),
        ("inflated/web/templates/a.yaml", config_map("{{ .Release.Name }}")),
    ])
}

/// Returns a build environment in which each of the lowest ten bits selects one of two values.
fn environment(bits: u16) -> BuildEnvironment {
    let pick = |bit: u16, values: [&'static str; 2]| values[usize::from((bits >> bit) & 1)];
    let now_millis = i64::from((bits >> 7) & 1) * 400 * 86_400_000;
    let seed = Digest::of(pick(8, ["one", "two"]).as_bytes()).0;
    BuildEnvironment {
        app_name: pick(0, ["a", "b"]).to_owned(),
        tracking_name: pick(1, ["", "team_a"]).to_owned(),
        app_namespace: pick(2, ["shop", "argocd"]).to_owned(),
        project_name: pick(3, ["red", "blue"]).to_owned(),
        revision: pick(4, ["1", "2"]).repeat(40),
        capabilities: ClusterCapabilities::new(pick(5, ["1.30.0", "1.34.0"]), &[pick(6, ["a.io/v1", "b.io/v1"])]),
        chance: Randomness::Kept(TimeAndSeed { now_millis, seed }),
        kustomize_build_options: pick(9, ["--enable-helm", ""]).to_owned(),
        ..BuildEnvironment::default()
    }
}

fn part(source: &Value, tree: &MemoryTree, bits: u16) -> SourceInput {
    let (source, tree) = (serde_json::from_value(source.clone()).unwrap(), MountedTree::new(Arc::new(tree.clone())));
    SourceInput { source, environment: environment(bits), tree }
}

#[test]
fn a_fleet_takes_one_render_for_each_distinct_input() {
    let fixed = json!({"releaseName": "web"});
    let cases = [
        (json!({"repoURL": URL, "path": "plain"}), "", 1),
        (json!({"repoURL": URL, "path": "overlay"}), "", 1),
        (json!({"repoURL": URL, "path": "chart", "helm": fixed}), ".Release.Namespace", 3),
        (json!({"repoURL": URL, "path": "chart"}), ".Release.Name", 30),
    ];
    for (source, expression, renders) in cases {
        let mut hub = Hub::new();
        let fleet = (0..30).map(|it| hub.application(&format!("web-{it}"), &format!("zone-{}", it % 3), &source));
        let fleet: Vec<_> = fleet.collect();
        assert_eq!(hub.count_renders(&fleet, files(expression, "first")), renders, "{source}");
        assert_eq!(hub.count_renders(&fleet, files(expression, "second")), renders, "{source}");
    }
}

#[test]
fn a_new_api_renders_only_the_charts_that_have_queried_it() {
    let nested = r#"and (.Capabilities.APIVersions.Has "a.io/v1") (.Capabilities.APIVersions.Has "b.io/v1")"#;
    // Whether the chart is rendered for each of the clusters below.
    let cases = [
        ("1", [true, false, false, false]),
        (".Capabilities.KubeVersion.Minor", [true, false, false, false]),
        (r#".Capabilities.APIVersions.Has "a.io/v1""#, [true, false, true, false]),
        (r#"tpl `{{ .Capabilities.APIVersions.Has "b.io/v1" }}` (deepCopy .)"#, [true, true, false, false]),
        (nested, [true, false, true, true]),
        ("range .Capabilities.APIVersions }}{{ . }}{{ end", [true; 4]),
        (".Capabilities.APIVersions", [true; 4]),
        ("len .Capabilities.APIVersions", [true; 4]),
        (r#"has "a.io/v1" .Capabilities.APIVersions"#, [true; 4]),
        ("toJson .Capabilities | sha256sum", [true; 4]),
    ];
    let clusters: [&[&str]; 4] = [&[], &["b.io/v1"], &["a.io/v1", "b.io/v1"], &["a.io/v1", "c.io/v1"]];
    let mut hub = Hub::new();
    let application = hub.application("web", "shop", &json!({"repoURL": URL, "path": "chart"}));
    for (path, (expression, expected)) in ["chart", "inflated"].into_iter().flat_map(|path| cases.map(|it| (path, it)))
    {
        let mut tree = files(expression, "first");
        tree.insert("inflated/web/templates/a.yaml", config_map(&format!("{{{{ {expression} }}}}")));
        hub.renderer.cache = Arc::new(RenderCache::new());
        let mut results = Vec::new();
        let rendered = clusters.map(|apis| {
            let mut part = part(&json!({"repoURL": URL, "path": path}), &tree, 0);
            part.environment.capabilities = ClusterCapabilities::new("1.34.0", apis);
            assert!(hub.compare(&application, &part), "{path}: {expression}");
            // Each render allocates this list, and a shared result refers to it.
            let attempt = hub.runtime.block_on(hub.renderer.attempt(&application, vec![part], "revision", 0));
            let result = attempt.ok().unwrap().unreadable;
            let is_new = !results.iter().any(|known| Arc::ptr_eq(known, &result));
            results.push(result);
            is_new
        });
        assert_eq!(rendered, expected, "{path}: {expression}");
    }
}

#[test]
fn an_unreadable_list_of_apis_is_not_taken_for_an_empty_one() {
    let (mut hub, source) = (Hub::new(), json!({"repoURL": URL, "path": "chart"}));
    let application = hub.application("web", "shop", &source);
    let mut part = part(&source, &files(r#".Capabilities.APIVersions.Has "c.io/v1""#, "first"), 0);
    assert!(hub.compare(&application, &part));
    let facts = json!({KUBERNETES_VERSION_FACT: "1.30.0", BLOB_FACT: Digest::of(b"lost").to_string()});
    part.environment.capabilities = ClusterCapabilities::from_facts(move || facts, |_| None);
    let attempt = hub.runtime.block_on(hub.renderer.attempt(&application, vec![part], "revision", 0));
    assert!(matches!(attempt, Err(AttemptError::Hub(_))));
}

#[test]
fn removed_data_is_looked_for_once_for_each_readable_change() {
    let (mut hub, source) = (Hub::new(), json!({"repoURL": URL, "path": "plain"}));
    let application = hub.application("web", "shop", &source);
    let render = |kind: &str| {
        let tree = MemoryTree::new([("plain/a.yaml", format!("apiVersion: v1\nkind: {kind}\nmetadata:\n  name: a\n"))]);
        let attempt = hub.renderer.attempt(&application, vec![part(&source, &tree, 0)], "revision", 0);
        let Ok(rendering) = hub.runtime.block_on(attempt) else { panic!("cannot render a {kind}") };
        rendering.observed.bundle.digest
    };
    let (claim, service) = (render("PersistentVolumeClaim"), render("Service"));
    let removed = |old, new| hub.runtime.block_on(hub.renderer.removed_kinds(old, new));
    let removes_data = |old, new| Some(removed(old, new)?.iter().any(windlass_model::data_kinds::may_own_data));
    for _ in 0..2 {
        assert_eq!([removes_data(claim, service), removes_data(service, claim)], [Some(true), Some(false)]);
        assert_eq!(removes_data(Digest::of(b"missing"), service), None);
    }
    assert_eq!(hub.renderer.removed_data.lock().unwrap().len(), 2);
}

/// A Jsonnet evaluator whose process is killed, or runs until the render is cancelled.
#[derive(Debug)]
enum Unfinished {
    Killed,
    Stalled,
}

impl Evaluator for Unfinished {
    fn evaluate(&self, _: &File, _: &JsonnetInputs, imports: &mut dyn Imports) -> Result<Value, Failure> {
        let given_up = imports.given_up().unwrap();
        while matches!(self, Self::Stalled) && !given_up.load(std::sync::atomic::Ordering::Relaxed) {
            std::thread::yield_now();
        }
        Err(Failure { place: None, message: "killed".to_owned(), is_interrupted: true })
    }
}

#[test]
fn an_interrupted_render_is_retried_after_a_backoff_or_a_refresh() {
    for (evaluator, timeout, cause) in [(&Unfinished::Killed, 300, "killed"), (&Unfinished::Stalled, 0, "took longer")]
    {
        let (mut hub, source) = (Hub::new(), json!({"repoURL": URL, "path": "app"}));
        hub.renderer.timeouts = Arc::new(RenderTimeouts::new(Duration::from_secs(timeout)));
        let application = hub.application("shop", "shop", &source);
        let mut part = part(&source, &MemoryTree::new([("app/a.jsonnet", "{}")]), 0);
        part.environment.jsonnet = Some(evaluator);
        let attempt = || match hub.runtime.block_on(hub.renderer.attempt(&application, vec![part.clone()], "c1", 0)) {
            Err(AttemptError::Postponed(postponement)) => postponement,
            _ => panic!("the render is not retried"),
        };
        let first = attempt();
        assert!(first.is_transient && first.cause.contains(cause), "{first:?}");
        assert_eq!(attempt(), first);
        hub.renderer.end_backoff(application.application());
        assert!(attempt().until > first.until);
    }
}

#[test]
fn previews_and_plugin_outputs_are_not_shared() {
    let (mut hub, source) = (Hub::new(), json!({"repoURL": URL, "path": "plain"}));
    let mut fleet = ["a", "b"].map(|name| hub.application(name, "shop", &source));
    fleet.iter_mut().for_each(|application| application.is_preview = true);
    assert_eq!(hub.count_renders(&fleet, files("", "")), 2);

    let plugin_output: Option<Arc<[String]>> = Some(vec![config_map("")].into());
    let digest = |bits| BuildEnvironment { plugin_output: plugin_output.clone(), ..environment(bits) }.common_digest();
    assert_ne!(digest(0), digest(1));
}

#[test]
fn shared_renders_of_generated_applications_equal_separate_ones() {
    let variables = ["NAME", "NAMESPACE", "PROJECT_NAME", "REVISION_SHORT"].map(|it| format!("v-$ARGOCD_APP_{it}"));
    let labelled = |value: &str| json!({"commonLabels": {"from": value}});
    let helm = json!({"releaseName": "web", "namespace": "web"});
    let chart = json!({"repoURL": URL, "path": "chart", "helm": helm});
    let mut cases: Vec<(Value, &str)> = ["plain", "overlay", "inflated", "chart"]
        .map(|path| (json!({"repoURL": URL, "path": path}), "list .Release.Name .Release.Namespace"))
        .into();
    cases
        .extend(variables.iter().map(|it| (json!({"repoURL": URL, "path": "overlay", "kustomize": labelled(it)}), "")));
    let has_api = r#".Capabilities.APIVersions.Has "a.io/v1""#;
    let (version, last_api) = (".Capabilities.KubeVersion.Version", "last .Capabilities.APIVersions");
    let expressions = ["1", "randAlphaNum 12", "now | unixEpoch", version, has_api, last_api];
    cases.extend(expressions.map(|expression| (chart.clone(), expression)));
    let mut hub = Hub::new();
    let application = hub.application("web", "shop", &chart);
    for (source, expression) in cases {
        // Each step changes one input, so that a result which ignores that input is found in the cache.
        let steps = Just((0..13).collect::<Vec<u16>>()).prop_shuffle();
        let mut runner = TestRunner::new(ProptestConfig { cases: 4, ..crate::testing::seeded() });
        let result = runner.run(&(0..1_u16 << 13, steps), |(mut bits, steps)| {
            for step in steps {
                bits ^= 1 << step;
                let mut tree = files(expression, if bits & (1 << 10) == 0 { "first" } else { "second" });
                if bits & (1 << 11) != 0 {
                    tree.insert("overlay/.argocd-source-a.yaml", "kustomize: {namePrefix: own-}");
                    tree.insert("chart/.argocd-source-b.yaml", "helm: {releaseName: own}");
                    tree.insert("plain/.argocd-source-team_a.yaml", "directory: {exclude: '*'}");
                }
                if bits & (1 << 12) != 0 {
                    let patch = json!({"kustomize": {"commonLabels": {"commit": "v-$ARGOCD_APP_REVISION_SHORT"}}});
                    tree.insert("overlay/.argocd-source.yaml", patch.to_string());
                }
                let is_rendered = hub.compare(&application, &part(&source, &tree, bits));
                prop_assert!(is_rendered || source["path"] == "inflated" || source["path"] == "plain");
            }
            Ok(())
        });
        result.unwrap();
    }
}

#[test]
fn shared_renders_of_the_fixtures_equal_separate_ones() {
    let mut hub = Hub::new();
    let application = hub.application("web", "shop", &json!({"repoURL": URL, "path": "plain"}));
    let (fixtures, mut rendered) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../render/tests"), 0);
    for (folder, path) in [("cases", "d0"), ("charts", "chart")] {
        for file in std::fs::read_dir(fixtures.join(folder)).unwrap() {
            let (archive, mut tree) = (std::fs::read_to_string(file.unwrap().path()).unwrap(), MemoryTree::default());
            for (name, content) in format!("\n{archive}").split("\n-- ").filter_map(|it| it.split_once(" --\n")) {
                tree.insert(name, format!("{content}\n"));
            }
            // Another name, then also another time and seed.
            for bits in [0, 0b11, 0b1_1000_0011] {
                let source = json!({"repoURL": URL, "path": path});
                rendered += usize::from(hub.compare(&application, &part(&source, &tree, bits)));
            }
        }
    }
    assert!(rendered >= 100, "only {rendered} renders succeeded");
}

#[test]
fn a_restart_of_the_same_build_renders_only_what_has_changed() {
    let (mut hub, source) = (Hub::new(), json!({"repoURL": URL, "path": "chart"}));
    let fleet: Vec<_> = (0..100).map(|it| hub.application(&format!("web-{it}"), "shop", &source)).collect();
    hub.count_renders(&fleet, files(".Release.Name", "first"));
    let (stopped, path) = (hub.renderer.clone(), hub.folder.path().join("render-cache"));
    let mut restart = |build: fn() -> std::io::Result<Digest>, value: &str| {
        RenderCacheFile::new(stopped.clone(), path.clone()).save(|| Ok(Digest::of(b"old"))).unwrap();
        hub.renderer.cache = Arc::new(RenderCache::new());
        let _ = RenderCacheFile::new(hub.renderer.clone(), path.clone()).load(build);
        let loaded = hub.renderer.cache.results();
        hub.count_renders(&fleet, files(".Release.Name", value));
        let results = hub.renderer.cache.results();
        results.iter().filter(|(_, result)| !loaded.iter().any(|(_, known)| Arc::ptr_eq(known, result))).count()
    };
    assert_eq!(restart(|| Ok(Digest::of(b"old")), "first"), 0);
    assert_eq!(restart(|| Ok(Digest::of(b"old")), "second"), 100);
    assert_eq!(restart(|| Ok(Digest::of(b"new")), "first"), 100);
    assert!(!path.exists());
}

/// Returns the copier of a hub that has this blob store and this cache.
fn copier(hub: &Hub, cache: &Arc<RenderCache>) -> RenderCacheCopier {
    let mut copier = RenderCacheCopier::new(Renderer { cache: Arc::clone(cache), ..hub.renderer.clone() });
    copier.build = || Ok(Digest::of(b"same"));
    copier
}

/// Copies all new results, and returns the number of pages.
fn copy(from: &RenderCacheCopier, to: &RenderCacheCopier, cursor: &mut CacheCursor) -> std::io::Result<usize> {
    let mut pages = 0;
    while let Some(next) = to.insert_page(&from.encode_page(&cursor.request()?)?)? {
        *cursor = next;
        pages += 1;
    }
    Ok(pages)
}

#[test]
fn a_new_leader_renders_only_what_has_changed_since_its_copy() {
    let (mut hub, source) = (Hub::new(), json!({"repoURL": URL, "path": "chart"}));
    let fleet: Vec<_> = (0..100).map(|it| hub.application(&format!("web-{it}"), "shop", &source)).collect();
    let (original, copied) = (Arc::clone(&hub.renderer.cache), Arc::new(RenderCache::new()));
    let (leader, follower, mut cursor) = (copier(&hub, &original), copier(&hub, &copied), CacheCursor::default());
    // Every render inserts one result.
    let mut lead = |cache: &Arc<RenderCache>, value: &str| {
        hub.renderer.cache = Arc::clone(cache);
        let latest = cache.results_after(0, 1_000).last().map_or(0, |it| it.0);
        hub.count_renders(&fleet, files(".Release.Name", value));
        cache.results_after(latest, 1_000).len()
    };
    assert_eq!(lead(&original, "first"), 100);
    assert_eq!(copy(&leader, &follower, &mut cursor).unwrap(), 1);
    assert_eq!(copy(&leader, &follower, &mut cursor).unwrap(), 0);
    assert_eq!(lead(&copied, "first"), 0);

    assert_eq!(lead(&original, "second"), 100);
    assert_eq!(lead(&copied, "second"), 100, "an outdated copy must not be used");

    assert_eq!(lead(&original, "third"), 100);
    assert_eq!(copy(&leader, &follower, &mut cursor).unwrap(), 1);
    assert_eq!(lead(&copied, "third"), 0);
}

#[test]
fn a_copy_has_all_pages_but_no_result_of_keys_or_of_another_build() {
    let (mut hub, source) = (Hub::new(), json!({"repoURL": URL, "path": "plain"}));
    let application = hub.application("web", "shop", &source);
    hub.count_renders(&[application], files("", "first"));
    let (original, copied) = (Arc::new(RenderCache::new()), Arc::new(RenderCache::new()));
    let (_, known) = hub.renderer.cache.results().remove(0);
    for number in 0..1_200_u32 {
        let result = cache::CachedRender {
            unmarked: None,
            inputs: Arc::clone(&known.inputs),
            read: Arc::clone(&known.read),
            api_answers: None,
            has_keys: number >= 1_100,
            observed: known.observed.clone(),
            unreadable: Arc::clone(&known.unreadable),
            ..*known
        };
        original.insert_at(Digest::of(&number.to_le_bytes()), Arc::new(result));
    }
    let (leader, mut follower, mut cursor) = (copier(&hub, &original), copier(&hub, &copied), CacheCursor::default());
    assert!(RenderCacheCopier::is_request(&cursor.request().unwrap()));
    follower.build = || Ok(Digest::of(b"other"));
    assert!(copy(&leader, &follower, &mut cursor).is_err());
    assert_eq!(copied.count(), 0);

    follower.build = leader.build;
    assert_eq!(copy(&leader, &follower, &mut cursor).unwrap(), 3);
    assert_eq!(copied.count(), 1_100);
    // A restarted leader numbers its results again.
    assert_eq!(copy(&copier(&hub, &original), &follower, &mut cursor).unwrap(), 3);
}

#[test]
fn the_reads_of_a_local_dependency_have_their_paths_in_the_commit() {
    let mut hub = Hub::new();
    let application = hub.application("shop", "shop", &json!({"repoURL": URL, "path": "chart"}));
    let dependency = "{name: lib, version: 1.0.0, repository: 'file://../lib'}";
    let tree = MemoryTree::new([
        ("chart/Chart.yaml", format!("{{apiVersion: v2, name: web, version: 1.0.0, dependencies: [{dependency}]}}")),
        ("lib/Chart.yaml", "{apiVersion: v2, name: lib, version: 1.0.0}".to_owned()),
        ("lib/templates/a.yaml", config_map("one")),
    ]);
    let opened = [OpenedSource::uploaded(CommitId::parse(&"a".repeat(40)).unwrap(), Arc::new(tree))];
    for attempt in ["rendered", "cached"] {
        let rendering = hub.renderer.render_sources(&application, &opened, &hub.repositories, &[]);
        let read = hub.runtime.block_on(rendering).unwrap().read.unwrap();
        assert!(read.paths().any(|path| path == "lib/templates/a.yaml"), "{attempt}: {read:?}");
    }
}
