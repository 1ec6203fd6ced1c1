//! Tests that each rendering correction applies from its state version on, and that earlier versions keep the old
//! output.

use serde_json::{Value, json};
use windlass_model::renderer::RendererVersion;
use windlass_render::{BuildEnvironment, Corrections};

use super::{environment, run_in};

const CHART: (&str, &str) = ("app/Chart.yaml", "apiVersion: v2\nname: shop\nversion: 1.0.0\n");
const KUSTOMIZATION: (&str, &str) = ("app/kustomization.yaml", "resources: [map.yaml]\nnamePrefix: prod-\n");
const MAP: (&str, &str) = ("app/map.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n");
const HEAD: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: chart}\n";

/// Returns a field of the first manifest at state versions 6 and 7; `"error"` if the rendering fails.
fn before_and_after(files: &[(&str, &str)], source: &Value, base: &BuildEnvironment, pointer: &str) -> [Value; 2] {
    [6, 7].map(|version| {
        let environment = BuildEnvironment { corrections: Corrections::at(version), ..base.clone() };
        let field = |manifests: Vec<Value>| manifests.first().and_then(|it| it.pointer(pointer)).cloned();
        run_in(files, source.clone(), &environment).map_or_else(|_| json!("error"), |it| field(it.manifests).into())
    })
}

/// Returns the value of a template expression at state versions 6 and 7.
fn printed(expression: &str, helm: &Value, base: &BuildEnvironment) -> [Value; 2] {
    let template = format!("{HEAD}value: {{{{ {expression} | quote }}}}\n");
    let values = [("app/v/a.yaml", "x: a"), ("app/v/b.yaml", "x: b"), ("app/v/a/z.yaml", "x: z")];
    let files = [&[CHART, ("app/values.yaml", "x: default"), ("app/templates/a.yaml", &template)], values.as_slice()];
    before_and_after(&files.concat(), &json!({"path": "app", "helm": helm}), base, "/value")
}

#[test]
fn the_methods_of_values_apply_from_their_renderer_version() {
    for (expression, expected) in [
        (r#"dig "x" "none" .Values.AsMap"#, ["error", "a"]),
        (".Values.YAML | trim", ["key", "YAML: key\nx: a"]),
        ("typeOf .", ["map[string]interface {}", "common.Values"]),
        ("typeOf (deepCopy .Values)", ["map[string]interface {}", "common.Values"]),
        ("typeOf (merge .Values dict)", ["common.Values", "map[string]interface {}"]),
        (r#".Files.Lines "blank" | len"#, ["0", "1"]),
    ] {
        let template = format!("{HEAD}value: {{{{ {expression} | quote }}}}\n");
        let files =
            [CHART, ("app/values.yaml", "{x: a, YAML: key}"), ("app/blank", "\n"), ("app/templates/a.yaml", &template)];
        let printed = [RendererVersion::Release02, RendererVersion::HelmMethods].map(|renderer| {
            let environment = BuildEnvironment { corrections: Corrections::at(8).up_to(renderer), ..environment() };
            run_in(&files, json!({"path": "app"}), &environment)
                .map_or_else(|_| json!("error"), |it| it.manifests[0]["value"].clone())
        });
        assert_eq!(printed, expected, "{expression}");
    }
}

/// Returns a field of the first manifest at the last renderer version of 0.3.0, and at the two after it.
fn since_release_03(files: &[(&str, &str)], pointer: &str) -> [Value; 3] {
    use RendererVersion::{Kustomize583Helm43, UnlabelledClaims, WiderInputs};
    [WiderInputs, Kustomize583Helm43, UnlabelledClaims].map(|renderer| {
        let environment = BuildEnvironment { corrections: Corrections::at(8).up_to(renderer), ..environment() };
        run_in(files, json!({"path": "app"}), &environment).map_or_else(
            |_| json!("error"),
            |it| it.manifests.first().and_then(|it| it.pointer(pointer)).cloned().unwrap_or_else(|| json!("absent")),
        )
    })
}

#[test]
fn kustomize_5_8_3_applies_from_its_renderer_versions() {
    let set = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: a}, spec: {volumeClaimTemplates: [{metadata: {name: b}}]}}";
    let claim = "/spec/volumeClaimTemplates/0/metadata/labels/a";
    for (settings, resource, pointer, expected) in [
        ("labels: [{pairs: {a: b}, includeTemplates: true}]", set, claim, ["b", "b", "absent"]),
        ("labels: [{pairs: {a: b}, includeVolumeClaimTemplates: true}]", set, claim, ["error", "b", "b"]),
        (
            "buildMetadata: [managedByLabel]",
            set,
            "/metadata/labels/app.kubernetes.io~1managed-by",
            ["kustomize-v5.8.1", "kustomize-v5.8.3", "kustomize-v5.8.3"],
        ),
        (
            "namespace: shop",
            "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: a}}",
            "/metadata/namespace",
            ["shop", "absent", "absent"],
        ),
        (
            "secretGenerator: [{name: a, behavior: merge, literals: [c=d]}]",
            "{apiVersion: v1, kind: Secret, metadata: {name: a}, stringData: {b: x}}",
            "/data/b",
            ["absent", "eA==", "eA=="],
        ),
        (
            "images: [{name: web, newTag: v2}]",
            "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{image: 'web@sha512:a'}]}}",
            "/spec/containers/0/image",
            ["web@sha512:a", "web:v2", "web:v2"],
        ),
        (
            "replacements: [{sourceValue: v2, targets: [{select: {name: a}, fieldPaths: [data.b.c], options: {delimiter: '-', index: 1}}]}]",
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {b: 'c: web-v1'}}",
            "/data/b",
            ["c: v2", "c: web-v2", "c: web-v2"],
        ),
        (
            "",
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {0x10: b}}",
            "/data/16",
            ["error", "b", "b"],
        ),
    ] {
        let kustomization = format!("resources: [a.yaml]\n{settings}\n");
        let files = [("app/kustomization.yaml", kustomization.as_str()), ("app/a.yaml", resource)];
        assert_eq!(since_release_03(&files, pointer), expected, "{settings}");
    }
}

#[test]
fn helm_4_3_applies_from_its_renderer_version() {
    for (expression, before, after) in [
        (r#"durationSeconds "1m30s""#, "error", "90"),
        (".Capabilities.HelmVersion.Version", "v4.2.4", "v4.3.3"),
        (".Capabilities.HelmVersion.KubeClientVersion", "v1.36", "v1.37"),
        (r#".Capabilities.APIVersions.Has "storagemigration.k8s.io/v1""#, "false", "true"),
        (r#".Capabilities.APIVersions.Has "scheduling.k8s.io/v1alpha2""#, "true", "false"),
    ] {
        let template = format!("{HEAD}value: {{{{ {expression} | quote }}}}\n");
        let found = since_release_03(&[CHART, ("app/templates/a.yaml", &template)], "/value");
        assert_eq!(found, [before, after, after], "{expression}");
    }
}

#[test]
fn a_block_scalar_at_the_end_keeps_its_line_break() {
    let source = json!({"path": "app"});
    let later = ("app/templates/z.yaml", "apiVersion: v1\nkind: Service\nmetadata: {name: z}\n");
    for (ending, is_last, expected) in [
        ("|\n  line", false, ["line", "line\n"]),
        ("|\n  line", true, ["line", "line\n"]),
        (">\n  line\n{{- /* end */ -}}\n", false, ["line", "line\n"]),
        ("|-\n  line", false, ["line", "line"]),
        ("|+\n  line\n", false, ["line\n", "line\n\n"]),
        ("|+\n  line \n\n", true, ["line \n\n", "line\n"]),
    ] {
        let template = format!("{HEAD}value: {ending}");
        let mut files = vec![CHART, ("app/templates/a.yaml", &template)];
        files.extend((!is_last).then_some(later));
        assert_eq!(before_and_after(&files, &source, &environment(), "/value"), expected, "{ending:?}");
    }
    assert_eq!(printed(".Values.x", &json!({"values": "x: |\n  line"}), &environment()), ["line", "line\n"]);
    let plain = format!("{HEAD}value: |\n  line");
    assert_eq!(before_and_after(&[("app/a.yaml", &plain)], &source, &environment(), "/value"), ["line", "line\n"]);
}

#[test]
fn empty_blocks_select_no_tool() {
    let name = |source: Value, base: &BuildEnvironment| {
        before_and_after(&[KUSTOMIZATION, MAP], &source, base, "/metadata/name")
    };
    for directory in [json!({}), json!({"recurse": false}), json!({"jsonnet": {"tlas": []}, "include": ""})] {
        let source = json!({"path": "app", "directory": directory});
        assert_eq!(name(source.clone(), &environment()), ["map", "prod-map"]);
        assert_eq!(name(source, &BuildEnvironment { is_listed_source: true, ..environment() }), ["map", "map"]);
    }
    assert_eq!(name(json!({"path": "app", "directory": {"exclude": "x"}}), &environment()), ["map", "map"]);
    assert_eq!(
        name(json!({"path": "app", "helm": {"values": ""}, "kustomize": {}}), &environment()),
        ["error", "prod-map"]
    );
    assert_eq!(name(json!({"path": "app", "helm": {"valuesObject": {}}}), &environment()), ["error", "error"]);
}

#[test]
fn a_kustomization_takes_precedence_over_a_chart() {
    let files = [CHART, ("app/templates/a.yaml", HEAD), KUSTOMIZATION, MAP];
    let name = |source: Value| before_and_after(&files, &source, &environment(), "/metadata/name");
    assert_eq!(name(json!({"path": "app"})), ["chart", "prod-map"]);
    assert_eq!(name(json!({"path": "app", "helm": {"releaseName": "shop"}})), ["chart", "chart"]);
}

#[test]
fn helm_gets_the_arguments_of_argo_cd() {
    for (helm, expected) in [
        (json!({"valueFiles": ["v/a.yaml", "v/b.yaml", "/app/v/a.yaml"]}), ["a", "b"]),
        (json!({"valueFiles": ["v/*.yaml", "v/a.y?ml"]}), ["a", "b"]),
        (json!({"valueFiles": ["v/a/**.yaml", "v/**.yaml"]}), ["b", "b"]),
        (json!({"valueFiles": ["v/**/b.yaml"]}), ["default", "b"]),
        (json!({"valueFiles": ["v/**/*.yaml"]}), ["z", "z"]),
        (json!({"valueFiles": ["none/*.yaml"]}), ["default", "error"]),
        (json!({"valueFiles": ["v/{a,b}.yaml"], "ignoreMissingValueFiles": true}), ["b", "default"]),
        (json!({"parameters": [{"name": "x", "value": ",a,,b"}]}), ["error", ",a,,b"]),
    ] {
        assert_eq!(printed(".Values.x", &helm, &environment()), expected, "{helm}");
    }
}

#[test]
fn charts_see_the_environment_of_argo_cd() {
    let base = BuildEnvironment {
        tracking_name: "team_shop".to_owned(),
        app_namespace: String::new(),
        capabilities: windlass_render::ClusterCapabilities::new("v1.31.4-eks-2d5f260", &[]),
        ..environment()
    };
    let helm = json!({"parameters": [{"name": "x", "value": "$ARGOCD_APP_NAME"}]});
    assert_eq!(printed(".Values.x", &helm, &base), ["shop", "team_shop"]);
    assert_eq!(printed(".Release.Name", &helm, &base), ["shop", "shop"]);
    assert_eq!(printed(".Release.Namespace", &helm, &base), ["", "default"]);
    assert_eq!(printed(".Capabilities.KubeVersion.Version", &helm, &base), ["v1.31.4-eks-2d5f260", "v1.31.4"]);
}

#[test]
fn null_lists_and_optional_component_patterns_add_nothing() {
    let list = [("app/a.yaml", "apiVersion: v1\nkind: List\nitems:\n"), MAP];
    assert_eq!(before_and_after(&list, &json!({"path": "app"}), &environment(), "/metadata/name"), ["error", "map"]);
    let component = "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\nnameSuffix: -x\n";
    let files = [KUSTOMIZATION, MAP, ("parts/x/kustomization.yaml", component)];
    let source = json!({"path": "app", "kustomize": {"components": ["../parts/*"], "ignoreMissingComponents": true}});
    assert_eq!(before_and_after(&files, &source, &environment(), "/metadata/name"), ["prod-map-x", "prod-map"]);
}
