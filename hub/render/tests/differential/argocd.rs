//! Whole Applications, rendered here and by Argo CD's repo-server: the same tool and the same resources, or an error from both.
//!
//! `WINDLASS_ARGOCD`, `WINDLASS_REDIS`, `WINDLASS_HELM` and `WINDLASS_KUSTOMIZE` name the programs. `WINDLASS_ARGOCD_CASES` is the number
//! of random Applications and `WINDLASS_RENDER_SEED` the seed of the first.

mod applications;
mod protobuf;
mod repository;
mod server;

use serde_json::{Value, json};
use windlass_model::resource::ApplicationSource;
use windlass_render::{BuildEnvironment, Limits, MemoryTree, Request, render};

use self::{
    applications::Application,
    server::{Peers, RepoServer},
};
use super::number;

/// The number of random Applications in a default run. It is small because the repo-server starts several processes for
/// each.
const CASES: u64 = 40;

/// The name of the tool and the resources, or an error message.
type Outcome = Result<(String, Vec<Value>), String>;

fn render_here(tree: &MemoryTree, application: &Application, server: &RepoServer) -> Outcome {
    let mut source: ApplicationSource = serde_json::from_value(application.source.clone()).expect("a valid source");
    source.repo_url.clone_from(&server.repository);
    source.target_revision.clone_from(&server.commit);
    let environment = BuildEnvironment {
        app_name: applications::NAME.to_owned(),
        tracking_name: application.instance_name.to_owned(),
        app_namespace: application.namespace.to_owned(),
        project_name: applications::PROJECT.to_owned(),
        revision: server.commit.clone(),
        kustomize_build_options: applications::BUILD_OPTIONS.to_owned(),
        capabilities: windlass_render::ClusterCapabilities::new(application.kube_version, &applications::API_VERSIONS),
        is_listed_source: application.is_listed,
        ..BuildEnvironment::default()
    };
    let rendered = render(&Request { tree, source: &source, environment: &environment, limits: &Limits::default() });
    let rendered = rendered.map_err(|error| error.to_string())?;
    Ok((rendered.source_type.name().to_owned(), rendered.manifests))
}

/// Returns the source that Argo CD's controller sends. It removes empty blocks from `spec.source` (`NormalizeSource`) before it calls the
/// repo-server, so this one step is modelled here.
fn as_sent_by_the_controller(application: &Application) -> Value {
    const MODIFIERS: [&str; 5] = [
        "commonAnnotationsEnvsubst",
        "forceCommonAnnotations",
        "forceCommonLabels",
        "labelIncludeTemplates",
        "labelWithoutSelector",
    ];
    let is_unset = |(name, value): (&String, &Value)| {
        MODIFIERS.contains(&name.as_str())
            || [json!(false), json!(""), json!([])].contains(value)
            || (*value == json!({}) && name != "valuesObject")
    };
    let mut source = application.source.clone();
    source.as_object_mut().expect("an object").retain(|_, block| {
        application.is_listed || !block.as_object().is_some_and(|fields| fields.iter().all(is_unset))
    });
    source
}

#[test]
fn applications_render_as_in_argo_cd() {
    let Some(peers) = Peers::find() else { return };
    let files = repository::files();
    let tree = MemoryTree::new(files.iter().map(|(path, text)| (path, text.as_bytes())));
    let server = RepoServer::start(&peers, &files);
    let (count, first) = (number("WINDLASS_ARGOCD_CASES", CASES), number("WINDLASS_RENDER_SEED", 1));
    let fixed = applications::fixed().into_iter().map(|application| ("fixed".to_owned(), application));
    let random = (first..first + count).map(|seed| (format!("seed {seed}"), applications::random(seed)));
    let (mut compared, mut rendered, mut different) = (0, 0, 0);
    for (name, application) in fixed.chain(random) {
        let theirs = server.render(&application, &as_sent_by_the_controller(&application));
        let ours = render_here(&tree, &application, &server);
        compared += 1;
        rendered += usize::from(theirs.is_ok());
        if theirs.as_ref().ok() != ours.as_ref().ok() {
            different += 1;
            println!("{name}: {application:?}\n{}\n", describe_difference(&theirs, &ours));
        }
    }
    println!("{compared} Applications compared, {rendered} of them render, {different} differ");
    assert_eq!(different, 0, "the differences are printed above");
    assert!(rendered * 3 > compared, "the repo-server refuses most Applications:\n{}", server.log());
}

fn describe_difference(theirs: &Outcome, ours: &Outcome) -> String {
    let describe = |one: &Outcome, other: &Outcome| match (one, other) {
        (Err(error), _) => format!("error: {error}"),
        (Ok((tool, resources)), Err(_)) => format!("{tool}, {} resources", resources.len()),
        (Ok((tool, resources)), Ok((_, others))) => {
            let own = resources.iter().enumerate().filter(|(index, resource)| others.get(*index) != Some(resource));
            format!("{tool}, {}", Value::from_iter(own.map(|(_, resource)| resource.clone())))
        }
    };
    format!("  Argo CD:  {}\n  Windlass: {}", describe(theirs, ours), describe(ours, theirs))
}
