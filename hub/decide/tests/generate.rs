//! Tests of ApplicationSet generation and its error messages.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod inputs;
mod limits;

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use windlass_formats::time::Millis;
use windlass_generate::{
    ClusterView, GenerateError, GenerateLimits, GeneratedApplication, GeneratorRun, Selection, SourceFile,
    SourceUnavailable, Sources, conditions, generate, generate_again,
};
use windlass_model::{
    ids::NamespacedName,
    resource::{ApplicationSetSpec, GitItem, parse},
};

/// An in-memory repository that serves every URL except `gone`.
#[derive(Default)]
struct Repository(BTreeMap<&'static str, &'static str>);

impl Repository {
    fn check(repo_url: &str, revision: &str) -> Result<(), SourceUnavailable> {
        if repo_url != "gone" {
            return Ok(());
        }
        Err(SourceUnavailable {
            repo_url: repo_url.into(),
            revision: revision.into(),
            message: "not fetched yet".into(),
        })
    }
}

impl Sources for Repository {
    fn files(&self, repo_url: &str, revision: &str, _: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
        Self::check(repo_url, revision)?;
        let file =
            |(path, text): (&&str, &&str)| SourceFile { path: (*path).into(), content: Arc::from(text.as_bytes()) };
        Ok(self.0.iter().map(file).collect())
    }

    fn now(&self) -> Option<Millis> {
        Some(Millis::from_secs(86_400))
    }

    fn directories(&self, repo_url: &str, revision: &str, _: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
        Self::check(repo_url, revision)?;
        Ok(self.0.keys().filter_map(|path| Some(path.rsplit_once('/')?.0.to_owned())).collect())
    }
}

fn clusters() -> Vec<ClusterView> {
    let cluster = |name: &str, env: &str| ClusterView {
        name: name.into(),
        server: format!("https://{name}"),
        project: String::new(),
        labels: BTreeMap::from([("env".into(), env.into())]),
        annotations: BTreeMap::from([("team".into(), "t".into())]),
    };
    vec![cluster("West_1", "prod"), cluster("east", "prod"), cluster("lab", "dev")]
}

/// Generates Applications from these generators, with `name` as the template for their names.
fn run(generators: Value, name: &str, repository: &Repository) -> Result<Vec<GeneratedApplication>, GenerateError> {
    run_spec(json!({ "generators": generators, "template": template(name, "{{x}}") }), repository)
}

fn template(name: &str, path: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {"project": "p", "source": {"repoURL": "r", "path": path}, "destination": {"name": "c"}},
    })
}

fn run_spec(spec: Value, repository: &Repository) -> Result<Vec<GeneratedApplication>, GenerateError> {
    let spec = parse::<ApplicationSetSpec>("spec", &spec).unwrap().value;
    let set = NamespacedName::new("argocd", "set");
    generate(&set, &spec, &clusters(), repository, &GenerateLimits::default())
}

#[track_caller]
fn names(result: Result<Vec<GeneratedApplication>, GenerateError>) -> Vec<String> {
    result.unwrap().into_iter().map(|one| one.name).collect()
}

#[track_caller]
fn error(generators: Value, name: &str, repository: &Repository) -> String {
    run(generators, name, repository).unwrap_err().to_string()
}

#[test]
fn a_list_renders_the_template_once_per_element() {
    let generators = json!([{"list": {"elements": [{"x": "a"}, {"x": "b", "values": {"y": "z"}}],
                                      "elementsYaml": "[{\"x\": 7, \"n\": {\"m\": true}}]"}}]);
    let made = run(generators, "app-{{x}}", &Repository::default()).unwrap();
    assert_eq!(made.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(), ["app-a", "app-b", "app-7"]);
    assert_eq!(made[0].spec["source"]["path"], "a");
    assert_eq!(made[0].finalizers, ["resources-finalizer.argocd.argoproj.io"]);
    assert_eq!((made[0].namespace.as_str(), made[0].project.as_str()), ("argocd", "p"));
    assert_eq!(made[0].warnings, Vec::<String>::new());
}

#[test]
fn clusters_are_selected_by_their_labels() {
    let nothing = Repository::default();
    let all = json!([{"clusters": {}}]);
    assert_eq!(names(run(all, "a-{{nameNormalized}}", &nothing)), ["a-west-1", "a-east", "a-lab"]);
    let prod = json!([{"clusters": {"selector": {"matchLabels": {"env": "prod"}}, "values": {"k": "{{name}}-{{metadata.labels.env}}"}},
                       "selector": {"matchExpressions": [{"key": "name", "operator": "NotIn", "values": ["West_1"]}]}}]);
    assert_eq!(names(run(prod, "{{values.k}}-{{metadata.annotations.team}}", &nothing)), ["east-prod-t"]);
    let flat = json!([{"clusters": {"flatList": true}}]);
    assert_eq!(names(run(flat, "{{clusters.1.name}}", &nothing)), ["east"]);
    let none = json!([{"clusters": {"selector": {"matchLabels": {"env": "none"}}}}]);
    assert_eq!(run(none, "{{name}}", &nothing), Ok(vec![]));
}

#[test]
fn git_files_give_flattened_parameters_and_their_path() {
    let repository = Repository(BTreeMap::from([
        ("tenants/a/config.json", r#"{"t": {"n": "one", "limit": 1000000}, "path": "mine"}"#),
        ("tenants/b/deep/config.json", r#"[{"t": {"n": "two"}}, {"t": {"n": "three"}}]"#),
        ("tenants/c/config.json", r#"{"t": {"n": "out"}}"#),
        ("tenants/d/my_Conf.yaml", "t:\n  \"n\": four\n  limit: 2.50\n"),
        ("other.json", "{"),
    ]));
    let git = |files: Value| json!([{"git": {"repoURL": "r", "revision": "main", "files": files}}]);
    let globs = json!([{"path": "tenants/*/config.json"}, {"path": "tenants/c/*", "exclude": true}]);
    assert_eq!(names(run(git(globs), "{{t.n}}", &repository)), ["one", "two", "three"]);
    let one = run(
        git(json!([{"path": "tenants/a/config.json"}])),
        "{{t.n}}-{{t.limit}}-{{path.basename}}-{{path[0]}}",
        &repository,
    );
    assert_eq!(names(one), ["one-1000000-a-tenants"]);
    let four = run(git(json!([{"path": "tenants/d"}])), "{{t.n}}-{{t.limit}}-{{path.filenameNormalized}}", &repository);
    assert_eq!(names(four), ["four-2.5-my-conf.yaml"]);
    let prefixed = json!([{"git": {"repoURL": "r", "files": [{"path": "tenants/a/config.json"}], "pathParamPrefix": "mine",
                                   "values": {"v": "{{mine.path.basename}}-{{t.n}}"}}}]);
    assert_eq!(names(run(prefixed, "{{values.v}}", &repository)), ["a-one"]);
}

#[test]
fn git_directories_stop_at_a_slash() {
    let files = ["apps/a/x", "apps/b/x", "apps/b/c/x", "apps/.hidden/x", "apps/no/x"];
    let repository = Repository(files.into_iter().map(|path| (path, "")).collect());
    let items = json!([{"path": "apps/*"}, {"path": "apps/no", "exclude": true}]);
    let generators = json!([{"git": {"repoURL": "r", "directories": items}}]);
    assert_eq!(names(run(generators, "{{path.basename}}-{{path[0]}}", &repository)), ["a-apps", "b-apps"]);
}

#[test]
fn a_generators_template_wins_over_the_sets() {
    let own = json!({"metadata": {"labels": {"a": "own"}}, "spec": {"project": "", "source": {"path": "own"}}});
    let mut spec = json!({"generators": [{"list": {"elements": [{"x": "1"}], "template": own}}], "template": template("n", "set")});
    spec["template"]["metadata"]["labels"] = json!({"a": "set", "b": "{{x}}"});
    let made = run_spec(spec, &Repository::default()).unwrap();
    assert_eq!(made[0].labels, BTreeMap::from([("a".into(), "own".into()), ("b".into(), "1".into())]));
    assert_eq!(made[0].spec["source"], json!({"repoURL": "r", "path": "own"}));
    assert_eq!(made[0].project, "p");
}

#[test]
fn finalizers_follow_the_policy_and_the_template() {
    let generators = json!([{"list": {"elements": [{"x": "1"}]}}]);
    let policy = json!({"preserveResourcesOnDeletion": true});
    let spec = json!({"generators": generators, "template": template("n", "p"), "syncPolicy": policy});
    assert_eq!(run_spec(spec, &Repository::default()).unwrap()[0].finalizers, Vec::<String>::new());
    let mut spec = json!({"generators": generators, "template": template("n", "p")});
    spec["template"]["metadata"]["finalizers"] = json!(["own/{{x}}"]);
    assert_eq!(run_spec(spec, &Repository::default()).unwrap()[0].finalizers, ["own/1"]);
}

#[test]
fn unknown_fields_and_a_missing_project_are_warnings() {
    let mut spec = json!({"generators": [{"list": {"elements": [{"x": "1"}]}}], "template": template("n", "p")});
    spec["template"]["spec"]["project"] = json!("");
    spec["template"]["spec"]["source"]["pth"] = json!("x");
    spec["template"]["metadata"]["namespace"] = json!("elsewhere");
    let made = run_spec(spec, &Repository::default()).unwrap();
    assert_eq!(made[0].project, "default");
    assert_eq!(made[0].namespace, "argocd");
    let expect = [
        "metadata.namespace: elsewhere is ignored, because Applications are created in the ApplicationSet's namespace argocd",
        "unknown field \"spec.source.pth\" is ignored (did you mean \"path\"?)",
        "spec.project is missing: project default is used",
    ];
    assert_eq!(made[0].warnings, expect);
}

#[test]
fn unknown_application_fields_are_dropped() {
    let mut spec = json!({"generators": [{"list": {"elements": [{"x": "1"}]}}], "template": template("n", "p")});
    spec["template"]["spec"]["syncPolicy"] =
        json!({"preserveResourcesOnDeletion": true, "automated": {"enabeld": true}});
    spec["template"]["spec"]["source"]["helm"] = json!({"valuesObject": {"any": {"thing": 1}}, "valueFile": "x"});
    let made = run_spec(spec, &Repository::default()).unwrap();
    assert_eq!(made[0].spec["syncPolicy"], json!({"automated": {}}));
    assert_eq!(made[0].spec["source"]["helm"], json!({"valuesObject": {"any": {"thing": 1}}}));
    assert_eq!(made[0].warnings.len(), 3, "{:?}", made[0].warnings);
}

fn run_again(spec: Value, sources: &dyn Sources) -> GeneratorRun {
    let spec = parse::<ApplicationSetSpec>("spec", &spec).unwrap().value;
    let set = NamespacedName::new("argocd", "set");
    generate_again(&set, &spec, &clusters(), sources, &GenerateLimits::default(), &BTreeMap::new())
}

#[test]
fn one_bad_application_stops_no_other() {
    let elements = json!([{"x": "one"}, {"x": "two"}, {"x": "two"}, {"x": "Three_X"}]);
    let spec = json!({"generators": [{"list": {"elements": elements}}], "template": template("{{x}}", "p")});
    let run = run_again(spec, &Repository::default());
    let refused: Vec<_> = run.refused.iter().map(|error| error.application().unwrap()).collect();
    assert_eq!(refused, ["two", "Three_X"]);
    let said: Vec<_> = conditions(&run).into_iter().map(|one| (one.status, one.reason, one.message)).collect();
    let message = "ApplicationSet set contains applications with duplicate name: two (and 1 more)";
    assert_eq!(said[0], ("True".to_owned(), "ApplicationValidationError".to_owned(), message.to_owned()));
    assert_eq!((said[1].0.as_str(), said[2].0.as_str()), ("True", "False"));
    assert!(run.notes()[0].starts_with("skipped an invalid Application: "), "{:?}", run.notes());
    assert_eq!(names(run.result), ["one", "two"]);

    // A template whose name fails to render could be for any Application, so the whole run fails.
    let spec = json!({
        "goTemplate": true, "goTemplateOptions": ["missingkey=error"],
        "generators": [{"list": {"elements": [{"x": "one"}, {}]}}], "template": template("{{.x}}", "p"),
    });
    assert!(run_again(spec, &Repository::default()).result.is_err());
}

#[test]
fn a_template_that_fails_for_one_cluster_leaves_the_others_running() {
    let (failing, all) = (clusters().remove(0).name, clusters().len());
    let run = |name: &str, condition: &str| {
        let path = format!("{{{{ if {condition} }}}}{{{{ .missing }}}}{{{{ end }}}}p");
        let spec = json!({
            "goTemplate": true, "goTemplateOptions": ["missingkey=error"],
            "generators": [{"clusters": {}}], "template": template(name, &path),
        });
        run_again(spec, &Repository::default())
    };
    let one = run("web-{{ .nameNormalized }}", &format!("eq .name \"{failing}\""));
    let error = conditions(&one).remove(0);
    assert!(error.message.contains(&format!("(cluster {failing}; Application web-")), "{}", error.message);
    assert_eq!((error.reason.as_str(), one.refused.len()), ("RenderTemplateParamsError", 1));
    assert_eq!(one.result.unwrap().len(), all - 1);
    for whole in [run("web-{{ .nameNormalized }}", "true"), run("{{ .missing }}", "false")] {
        let error = whole.result.unwrap_err();
        assert!(
            error.application().is_none() && error.to_string().ends_with(&format!("(cluster {failing})")),
            "{error}"
        );
    }
}

#[test]
fn ambiguous_input_gets_a_warning() {
    let files = BTreeMap::from([("a/b.yaml", "x: 1\nx: 2\nd: &d {y: 1}\ne: {y: 2, <<: *d}\n")]);
    let file = json!({"git": {"repoURL": "r", "files": [{"path": "a/*"}]}});
    let directory = json!({"git": {"repoURL": "r", "directories": [{"path": "a"}, {"path": "./b", "exclude": true}]}});
    let spec = json!({"generators": [file, directory], "template": template("a-{{path.filename}}", "p")});
    assert_eq!(
        run_again(spec, &Repository(files)).warnings,
        [
            "a/b.yaml:4: mapping key \"y\" is replaced by the merge key `<<` that comes after it",
            "a/b.yaml:2: mapping key \"x\" already defined at line 1; the last value is used",
            "directories: the path \"./b\" excludes nothing: remove any ./, // or trailing /",
        ]
    );
}

#[test]
fn parameter_files_saved_on_windows_are_parsed() {
    struct Wide;
    impl Sources for Wide {
        fn files(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
            let units = std::iter::once(0xfeff).chain("x: east\r\n".encode_utf16());
            Ok(vec![SourceFile { path: "a".to_owned(), content: units.flat_map(u16::to_le_bytes).collect() }])
        }
        fn directories(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
            Ok(Vec::new())
        }
    }
    let file = json!({"git": {"repoURL": "r", "files": [{"path": "*"}]}});
    let spec = json!({"generators": [file], "template": template("{{x}}", "p")});
    assert_eq!(names(run_again(spec, &Wide).result), ["east"]);
}

#[test]
fn trees_are_searched_by_clean_paths() {
    let list = |directory: &str| {
        let entries: &[(&str, bool)] = match directory {
            "" => &[("a", true), ("b", true), ("c.yaml", false)],
            "a" => &[("d", true), ("e.yaml", false)],
            "a/d" => &[("f.yaml", false)],
            other => return Err(format!("{other} has nothing to select")),
        };
        Ok(entries.iter().map(|(name, is_directory)| ((*name).to_owned(), *is_directory)).collect())
    };
    let find = |path: &str| {
        let item = GitItem { path: path.to_owned(), exclude: false };
        Selection::files(&[item]).find(list)
    };
    for path in ["a/*.yaml", "./a/*.yaml", "a//*.yaml", "b/../a/*.yaml", ":/a/*.yaml", "a", "./a/"] {
        assert_eq!(find(path), Ok(vec!["a/e.yaml".to_owned(), "a/d/f.yaml".to_owned()]), "{path}");
    }
}

#[test]
fn errors_name_the_generator_the_file_and_the_line() {
    let repository = Repository(BTreeMap::from([("a.yaml", "a: 1\nb: [\nc: 2\n"), ("b.json", "[1]"), ("c.json", "7")]));
    let file = |path: &str| json!([{"list": {}}, {"git": {"repoURL": "r", "files": [{"path": path}]}}]);
    let text = error(file("a.yaml"), "n", &repository);
    assert!(text.starts_with("generators[1] (git): unable to process file 'a.yaml', line "), "{text}");
    let text = error(file("b.json"), "n", &repository);
    assert_eq!(
        text,
        "generators[1] (git): unable to process file 'b.json', line 1: unable to parse file: entry 0 of the list is not an object"
    );
    assert!(error(file("c.json"), "n", &repository).ends_with("expected an object or a list of objects, found 7"));
    let gone = json!([{"git": {"repoURL": "gone", "revision": "v1", "files": [{"path": "*"}]}}]);
    assert_eq!(error(gone, "n", &repository), "generators[0] (git): repository gone at v1: not fetched yet");
    let number = json!([{"list": {"elements": [{"x": 1}]}}]);
    assert_eq!(
        error(number, "n", &repository),
        "generators[0] (list): elements[0].x: error parsing value as string: put it in quotes"
    );
    assert_eq!(
        error(json!([{"git": {"repoURL": "r"}}]), "n", &repository),
        "generators[0] (git): one of `files` and `directories` is required"
    );
}

#[test]
fn unsupported_generators_are_reported_and_change_nothing() {
    let nothing = Repository::default();
    let text = error(json!([{"pullRequest": {}}]), "n", &nothing);
    assert!(text.starts_with("generators[0] (pullRequest): ") && text.contains("network access"), "{text}");
    let text = error(json!([{}]), "n", &nothing);
    assert!(text.starts_with("generators[0] (unknown): ") && text.contains("no supported generator"), "{text}");
    let result = run(json!([{"pullRequest": {}}]), "n", &nothing);
    let found: Vec<_> = conditions(&result.into()).into_iter().map(|one| (one.kind, one.status, one.reason)).collect();
    let expect = [
        ("ErrorOccurred", "True", "ApplicationGenerationFromParamsError"),
        ("ParametersGenerated", "False", "ErrorOccurred"),
        ("ResourcesUpToDate", "False", "ErrorOccurred"),
    ];
    assert_eq!(found, expect.map(|(kind, status, reason)| (kind.into(), status.into(), reason.into())));
}

#[test]
fn templates_get_the_time_and_stable_random_values() {
    let spec = json!({
        "goTemplate": true,
        "generators": [{"list": {"elements": [{"x": "a"}, {"x": "b"}]}}],
        "template": template("{{.x}}-{{now | date \"2006-01-02\"}}-{{randAlphaNum 8 | lower}}", "p"),
    });
    let once = names(run_spec(spec.clone(), &Repository::default()));
    assert_eq!(once, names(run_spec(spec, &Repository::default())));
    assert!(once[0].starts_with("a-1970-01-02-") && once[0][13..] != once[1][13..], "{once:?}");
}

#[test]
fn random_values_cannot_be_reproduced_by_another_application_set() {
    struct Secret(u8);
    impl Sources for Secret {
        fn files(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
            Ok(Vec::new())
        }
        fn directories(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
            Ok(Vec::new())
        }
        fn now(&self) -> Option<Millis> {
            Some(Millis(0))
        }
        fn secret(&self) -> [u8; 32] {
            [self.0; 32]
        }
    }
    let spec = json!({
        "goTemplate": true,
        "generators": [{"list": {"elements": [{"x": "a"}]}}],
        "template": template("{{randAlphaNum 20 | lower}}", "p"),
    });
    let spec = parse::<ApplicationSetSpec>("spec", &spec).unwrap().value;
    let made = |set: &str, secret| {
        let set = NamespacedName::new("argocd", set);
        names(generate(&set, &spec, &[], &Secret(secret), &GenerateLimits::default()))
    };
    let (own, other_set, other_hub) = (made("set", 1), made("other", 1), made("set", 2));
    assert_eq!(own, made("set", 1));
    assert!(own != other_set && own != other_hub && other_set != other_hub);
}

#[test]
fn all_applications_of_a_set_share_one_limit() {
    let spec = json!({
        "goTemplate": true,
        "generators": [{"list": {"elements": (0..30).map(|x| json!({"x": x.to_string()})).collect::<Vec<_>>()}}],
        "template": template("a-{{.x}}", "{{range 100}}{{.}}{{end}}"),
    });
    let spec = parse::<ApplicationSetSpec>("spec", &spec).unwrap().value;
    let set = NamespacedName::new("argocd", "set");
    let made = |steps| {
        let limits = GenerateLimits { steps, ..GenerateLimits::default() };
        generate(&set, &spec, &[], &Repository::default(), &limits)
            .map(|made| made.len())
            .map_err(|error| error.to_string())
    };
    assert_eq!(made(100_000), Ok(30));
    let error = made(1_000).unwrap_err();
    assert!(error.contains("limit of 1000 template evaluation steps for all Applications"), "{error}");
}

#[test]
fn bad_applications_are_errors_with_the_field() {
    let nothing = Repository::default();
    let list = json!([{"list": {"elements": [{"x": "a"}, {"x": "b"}]}}]);
    assert_eq!(
        error(list.clone(), "same", &nothing),
        "ApplicationSet set contains applications with duplicate name: same"
    );
    assert!(error(list.clone(), "{{y}}", &nothing).contains("template.metadata.name: Invalid value"));
    let broken = |edit: &dyn Fn(&mut Value)| {
        let mut spec = json!({"generators": list, "template": template("app-{{x}}", "p")});
        edit(&mut spec["template"]);
        run_spec(spec, &nothing).unwrap_err().to_string()
    };
    let start = "generators[0] (list): application \"app-a\": template.";
    assert_eq!(
        broken(&|template| template["spec"]["destination"] = Value::Null),
        format!("{start}spec.destination: Required value")
    );
    assert_eq!(broken(&|template| template["spec"] = Value::Null), format!("{start}spec: Required value"));
    assert_eq!(
        broken(&|template| template["metadata"]["labels"] = json!({"a": 1})),
        format!("{start}metadata.labels.a: must be a string, not 1: put it in quotes")
    );
    let text = broken(&|template| template["spec"]["syncPolicy"] = json!({"automated": {"prune": "{{x}}"}}));
    assert!(text.starts_with(&format!("{start}spec.syncPolicy.automated.prune: ")), "{text}");
    let text = broken(&|template| template["spec"]["source"]["path"] = json!("{{x}} {{"));
    assert!(text.starts_with("generators[0] (list): template.spec.source.path: cannot find the end tag"), "{text}");
}

#[test]
fn conditions_of_a_valid_set_match_argo_cd() {
    let result = run(json!([{"list": {"elements": []}}]), "n", &Repository::default());
    assert_eq!(result, Ok(vec![]));
    let text = serde_json::to_value(conditions(&result.into())).unwrap();
    let done = "All applications have been generated successfully";
    assert_eq!(
        text,
        json!([
            {"type": "ErrorOccurred", "status": "False", "reason": "ApplicationSetUpToDate", "message": done},
            {"type": "ParametersGenerated", "status": "True", "reason": "ParametersGenerated",
             "message": "Successfully generated parameters for all Applications"},
            {"type": "ResourcesUpToDate", "status": "True", "reason": "ApplicationSetUpToDate", "message": done},
        ])
    );
}

#[test]
fn conditions_name_a_cluster_generator_that_matches_no_cluster() {
    let conditions_for = |generators: Value| {
        let spec = json!({"generators": generators, "template": template("{{nameNormalized}}", "p")});
        let spec = parse::<ApplicationSetSpec>("spec", &spec).unwrap().value;
        let (name, limits) = (NamespacedName::new("argocd", "s"), GenerateLimits::default());
        conditions(&generate_again(&name, &spec, &clusters(), &Repository::default(), &limits, &BTreeMap::new()))
    };
    let select = |env: &str| json!({"clusters": {"selector": {"matchLabels": {"env": env}}}});
    let matched = conditions_for(json!([select("dev")]));
    let unmatched = conditions_for(json!([select("staging")]));
    assert_eq!(unmatched.len(), matched.len());
    for (one, other) in unmatched.iter().zip(&matched) {
        assert_eq!((&one.kind, &one.status, &one.reason), (&other.kind, &other.status, &other.reason));
        assert!(one.message.contains("generators[0].clusters"), "{one:?}");
    }
    assert_eq!(conditions_for(json!([select("staging"), select("dev")])), matched);
}
