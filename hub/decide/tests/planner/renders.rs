//! Tests of the results that the planner publishes for rollouts, and of rendering from a recipe.

use std::sync::Arc;

use windlass_decide::planner::{
    ApplicationRender, Renders, SetOutcome, SetRender, inputs,
    joins::{EarlierSet, PreparedJoin},
};
use windlass_generate::GeneratorRun;
use windlass_hub_core::state::Owner;
use windlass_model::{ids::NamespacedName, manifest::TRACKING_ANNOTATION};
use windlass_rollout::{JoinRender, PinnedRevision, Render, Version};

use super::*;

pub(super) const URL: &str = "https://git.example/r";

/// An ApplicationSet with one Application for each of the clusters `a` and `b`.
struct Fleet {
    hub: Hub,
    set: ObjectKey,
    renders: Renders,
}

pub(super) fn name(name: &str) -> NamespacedName {
    NamespacedName::new("argocd", name)
}

fn pin(commit: &str) -> PinnedRevision {
    inputs::pinned(URL, "", "HEAD", commit)
}

pub(super) fn spec(cluster: &str) -> Value {
    json!({
        "project": "default", "source": {"repoURL": URL, "path": "web"},
        "destination": {"name": cluster, "namespace": "shop"}, "syncPolicy": {"automated": {}},
    })
}

pub(super) fn rendered(content: &str) -> RenderedSources {
    RenderedSources {
        bundle: BundleRef::new(Digest::of(content.as_bytes()), content.to_owned()),
        source_type: "Directory".to_owned(),
        images: Vec::new(),
        kinds: Vec::new(),
        shares: ApplyTargets::default(),
        warnings: Vec::new(),
        marks: None,
    }
}

impl Fleet {
    fn new() -> Self {
        let mut hub = Hub::new();
        let set = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": "shop"},
            "spec": {"generators": [{"clusters": {}}], "template": {"metadata": {"name": "{{name}}"}, "spec": spec("{{name}}")}},
        });
        let set = hub.create(Kind::ApplicationSet, "argocd", &set);
        let mut fleet = Self { hub, set, renders: Renders::default() };
        fleet.add_cluster("a");
        fleet.add_cluster("b");
        fleet.generate("c1");
        fleet.plan("a", "c1");
        fleet.plan("b", "c1");
        fleet
    }

    fn add_cluster(&mut self, name: &str) {
        let cluster = json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name}});
        self.hub.create(Kind::Cluster, "", &cluster);
    }

    fn add_standalone(&mut self, name: &str, cluster: &str) -> ObjectKey {
        let application = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": name}, "spec": spec(cluster),
        });
        self.hub.create(Kind::Application, "argocd", &application)
    }

    fn run(&self, spec: &ApplicationSetSpec) -> GeneratorRun {
        let clusters = Applications::cluster_views(&self.hub.state);
        generate_again(&self.set.name, spec, &clusters, &NoSources, &GenerateLimits::default(), &BTreeMap::new())
    }

    fn generate(&mut self, commit: &str) {
        self.hub.generate(&self.set);
        let record = self.hub.state.object(&self.set).unwrap();
        let run = self.run(&parse::<ApplicationSetSpec>("spec", &record.value()["spec"]).unwrap().value);
        let result = SetRender::of(&self.set, record, &run, vec![pin(commit)]);
        self.renders.record_set(&self.hub.state, result, SetOutcome::Applied);
    }

    /// Renders an Application, and returns its planned change without committing it.
    fn plan(&mut self, application: &str, commit: &str) -> PlannedChange {
        let name = name(application);
        let record = self.hub.state.object(&ObjectKey::application(&name)).unwrap();
        let PreparedApplication::Render(render) = Applications::new(&self.hub.state).prepare(&name, record) else {
            panic!("{name} is blocked");
        };
        let sources = render.sources.clone();
        let change = render.finish(Ok(rendered(commit)));
        let result = ApplicationRender::of(record, &change, &sources, &[inputs::file(URL, "web", Some(commit))]);
        self.renders.record(&name, record, result.at([pin(commit)]));
        PlannedChange { generation: record.generation, replaces: None, change }
    }

    fn render(&self, application: &str) -> Render {
        let name = name(application);
        self.renders.render(&name, self.hub.state.object(&ObjectKey::application(&name)).unwrap())
    }

    fn version(&self, application: &str) -> Arc<Version> {
        let Render::Done(version) = self.render(application) else { panic!("{application} is not rendered") };
        version
    }

    fn owner(&self) -> Owner {
        self.set.clone().into()
    }

    fn is_consistent(&self) -> bool {
        self.renders.is_consistent(&self.hub.state, &self.owner(), &[name("a"), name("b")])
    }

    fn edit_template(&mut self) {
        self.hub.change(&self.set, &["spec", "template", "spec", "source", "path"], json!("other"));
    }
}

#[test]
fn an_edit_is_consistent_only_after_its_last_application_is_rendered() {
    let mut fleet = Fleet::new();
    assert!(fleet.is_consistent());
    fleet.edit_template();
    assert!(!fleet.is_consistent(), "the ApplicationSet is not generated yet");
    fleet.generate("c1");
    fleet.plan("a", "c1");
    assert_eq!((fleet.render("b"), fleet.is_consistent()), (Render::Pending, false));
    fleet.plan("b", "c1");
    assert!(fleet.is_consistent());
    fleet.renders.defer(&name("b"));
    assert!(!fleet.is_consistent());
}

#[test]
fn generators_and_applications_must_be_at_one_commit() {
    let mut fleet = Fleet::new();
    fleet.plan("a", "c2");
    assert!(!fleet.is_consistent());
    assert_eq!(fleet.renders.recipe(&fleet.hub.state, &fleet.owner(), &[name("a")]).unwrap().revisions, []);
    fleet.renders.advance(&name("b"), &pin("c2"));
    assert!(!fleet.is_consistent(), "the generators are at c1");
    fleet.generate("c2");
    assert!(fleet.is_consistent());

    let changes = fleet.renders.changes();
    fleet.plan("a", "c2");
    assert_eq!(fleet.renders.changes(), changes);
}

#[test]
fn only_an_automated_parent_that_has_not_synced_blocks_its_set() {
    for (policy, is_consistent) in [(json!({"automated": {}}), false), (json!({}), true)] {
        let mut fleet = Fleet::new();
        let owner = fleet.add_standalone("root", "a");
        fleet.hub.change(&owner, &["spec", "syncPolicy"], policy);
        let changes = vec![fleet.plan("root", "c1")];
        let (rollout, rollout_uid, cause) = (name("root-1"), "r".to_owned(), RolloutCause::Commit);
        fleet.hub.apply(Command::Activate { rollout, rollout_uid, owner, cause, parts: 0, changes });
        let tracking = json!({TRACKING_ANNOTATION: "root:argoproj.io/ApplicationSet:argocd/shop"});
        fleet.hub.change(&fleet.set, &["metadata", "annotations"], tracking);
        assert_eq!(fleet.is_consistent(), is_consistent);
    }
}

#[test]
fn the_same_edit_of_standalone_applications_is_a_shared_change() {
    let mut fleet = Fleet::new();
    let mut changed = |application: &str, cluster: &str, revision: &str| {
        let key = fleet.add_standalone(application, cluster);
        fleet.plan(application, "c1");
        let before = fleet.version(application);
        fleet.hub.change(&key, &["spec", "source", "targetRevision"], json!(revision));
        fleet.plan(application, "c1");
        before.inputs.difference(&fleet.version(application).inputs)
    };
    let first = changed("x", "a", "v2");
    assert!(first.overlaps(&changed("y", "b", "v2")));
    assert!(!first.overlaps(&changed("z", "b", "v3")));
}

#[test]
fn a_recipe_renders_a_new_cluster_with_the_earlier_spec_and_the_planners_inputs() {
    let mut fleet = Fleet::new();
    let recipe = fleet.renders.recipe(&fleet.hub.state, &fleet.owner(), &[name("a"), name("b")]).unwrap();
    assert_eq!(recipe.revisions, [pin("c1")]);
    fleet.add_cluster("c");
    fleet.generate("c1");
    fleet.plan("c", "c1");
    let planned = fleet.version("c");
    fleet.edit_template();
    fleet.generate("c2");
    fleet.add_standalone("x", "a");

    let state = &fleet.hub.state;
    let earlier = EarlierSet::of(state, &fleet.set, &recipe).unwrap();
    let names = [name("x"), name("c")];
    let mut prepared = earlier.prepare(state, &Applications::new(state), &fleet.run(&earlier.spec), &names);
    let Some(PreparedJoin::Render(join)) = prepared.pop() else { panic!("c is not generated") };
    assert!(matches!(prepared[..], [PreparedJoin::Absent]));
    assert_eq!(join.render.sources[0].path, "web");
    assert_eq!(join.finish(rendered("c1"), &[inputs::file(URL, "web", Some("c1"))]), Ok(JoinRender::Done(planned)));
}
