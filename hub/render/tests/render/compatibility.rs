//! Tests the details in which rendering follows Argo CD, Helm 4.3 and Kustomize 5.8.3.

use serde_json::{Value, json};
use windlass_render::BuildEnvironment;

use super::{environment, run_in};

const CHART: (&str, &str) = ("app/Chart.yaml", "apiVersion: v2\nname: shop\nversion: 1.0.0\n");
const KUSTOMIZATION: (&str, &str) = ("app/kustomization.yaml", "resources: [map.yaml]\nnamePrefix: prod-\n");
const MAP: (&str, &str) = ("app/map.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: map}\n");
const HEAD: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: chart}\n";

/// Returns a field of the first manifest: `"absent"` if it has none, and `"error"` if the rendering fails.
fn field(files: &[(&str, &str)], source: &Value, environment: &BuildEnvironment, pointer: &str) -> Value {
    let Ok(rendered) = run_in(files, source.clone(), environment) else { return json!("error") };
    rendered.manifests.first().and_then(|it| it.pointer(pointer)).cloned().unwrap_or_else(|| json!("absent"))
}

/// Returns the value of a template expression.
fn printed(expression: &str, helm: &Value, base: &BuildEnvironment) -> Value {
    let template = format!("{HEAD}value: {{{{ {expression} | quote }}}}\n");
    let values = [("app/v/a.yaml", "x: a"), ("app/v/b.yaml", "x: b"), ("app/v/a/z.yaml", "x: z")];
    let files = [&[CHART, ("app/values.yaml", "x: default"), ("app/templates/a.yaml", &template)], values.as_slice()];
    field(&files.concat(), &json!({"path": "app", "helm": helm}), base, "/value")
}

#[test]
fn values_have_the_methods_of_helm() {
    for (expression, expected) in [
        (r#"dig "x" "none" .Values.AsMap"#, "a"),
        (".Values.YAML | trim", "YAML: key\nx: a"),
        ("typeOf .", "common.Values"),
        ("typeOf (deepCopy .Values)", "common.Values"),
        ("typeOf (merge .Values dict)", "map[string]interface {}"),
        (r#".Files.Lines "blank" | len"#, "1"),
    ] {
        let template = format!("{HEAD}value: {{{{ {expression} | quote }}}}\n");
        let files =
            [CHART, ("app/values.yaml", "{x: a, YAML: key}"), ("app/blank", "\n"), ("app/templates/a.yaml", &template)];
        assert_eq!(field(&files, &json!({"path": "app"}), &environment(), "/value"), expected, "{expression}");
    }
}

#[test]
fn kustomize_has_the_behaviour_of_5_8_3() {
    let set = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: a}, spec: {volumeClaimTemplates: [{metadata: {name: b}}]}}";
    let claim = "/spec/volumeClaimTemplates/0/metadata/labels/a";
    for (settings, resource, pointer, expected) in [
        ("labels: [{pairs: {a: b}, includeTemplates: true}]", set, claim, "absent"),
        ("labels: [{pairs: {a: b}, includeVolumeClaimTemplates: true}]", set, claim, "b"),
        ("buildMetadata: [managedByLabel]", set, "/metadata/labels/app.kubernetes.io~1managed-by", "kustomize-v5.8.3"),
        (
            "namespace: shop",
            "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: a}}",
            "/metadata/namespace",
            "absent",
        ),
        (
            "secretGenerator: [{name: a, behavior: merge, literals: [c=d]}]",
            "{apiVersion: v1, kind: Secret, metadata: {name: a}, stringData: {b: x}}",
            "/data/b",
            "eA==",
        ),
        (
            "images: [{name: web, newTag: v2}]",
            "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{image: 'web@sha512:a'}]}}",
            "/spec/containers/0/image",
            "web:v2",
        ),
        (
            "replacements: [{sourceValue: v2, targets: [{select: {name: a}, fieldPaths: [data.b.c], options: {delimiter: '-', index: 1}}]}]",
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {b: 'c: web-v1'}}",
            "/data/b",
            "c: web-v2",
        ),
        ("", "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {0x10: b}}", "/data/16", "b"),
    ] {
        let kustomization = format!("resources: [a.yaml]\n{settings}\n");
        let files = [("app/kustomization.yaml", kustomization.as_str()), ("app/a.yaml", resource)];
        assert_eq!(field(&files, &json!({"path": "app"}), &environment(), pointer), expected, "{settings}");
    }
}

#[test]
fn helm_has_the_functions_and_capabilities_of_4_3() {
    for (expression, expected) in [
        (r#"durationSeconds "1m30s""#, "90"),
        (".Capabilities.HelmVersion.Version", "v4.3.3"),
        (".Capabilities.HelmVersion.KubeClientVersion", "v1.37"),
        (r#".Capabilities.APIVersions.Has "storagemigration.k8s.io/v1""#, "true"),
        (r#".Capabilities.APIVersions.Has "scheduling.k8s.io/v1alpha2""#, "false"),
    ] {
        let template = format!("{HEAD}value: {{{{ {expression} | quote }}}}\n");
        let found =
            field(&[CHART, ("app/templates/a.yaml", &template)], &json!({"path": "app"}), &environment(), "/value");
        assert_eq!(found, expected, "{expression}");
    }
}

#[test]
fn a_block_scalar_at_the_end_keeps_its_line_break() {
    let source = json!({"path": "app"});
    let later = ("app/templates/z.yaml", "apiVersion: v1\nkind: Service\nmetadata: {name: z}\n");
    for (ending, is_last, expected) in [
        ("|\n  line", false, "line\n"),
        ("|\n  line", true, "line\n"),
        (">\n  line\n{{- /* end */ -}}\n", false, "line\n"),
        ("|-\n  line", false, "line"),
        ("|+\n  line\n", false, "line\n\n"),
        ("|+\n  line \n\n", true, "line\n"),
    ] {
        let template = format!("{HEAD}value: {ending}");
        let mut files = vec![CHART, ("app/templates/a.yaml", &template)];
        files.extend((!is_last).then_some(later));
        assert_eq!(field(&files, &source, &environment(), "/value"), expected, "{ending:?}");
    }
    assert_eq!(printed(".Values.x", &json!({"values": "x: |\n  line"}), &environment()), "line\n");
    let plain = format!("{HEAD}value: |\n  line");
    assert_eq!(field(&[("app/a.yaml", &plain)], &source, &environment(), "/value"), "line\n");
}

#[test]
fn empty_blocks_select_no_tool() {
    let name = |source: Value, base: &BuildEnvironment| field(&[KUSTOMIZATION, MAP], &source, base, "/metadata/name");
    for directory in [json!({}), json!({"recurse": false}), json!({"jsonnet": {"tlas": []}, "include": ""})] {
        let source = json!({"path": "app", "directory": directory});
        assert_eq!(name(source.clone(), &environment()), "prod-map");
        assert_eq!(name(source, &BuildEnvironment { is_listed_source: true, ..environment() }), "map");
    }
    assert_eq!(name(json!({"path": "app", "directory": {"exclude": "x"}}), &environment()), "map");
    assert_eq!(name(json!({"path": "app", "helm": {"values": ""}, "kustomize": {}}), &environment()), "prod-map");
    assert_eq!(name(json!({"path": "app", "helm": {"valuesObject": {}}}), &environment()), "error");
}

#[test]
fn a_kustomization_takes_precedence_over_a_chart() {
    let files = [CHART, ("app/templates/a.yaml", HEAD), KUSTOMIZATION, MAP];
    let name = |source: Value| field(&files, &source, &environment(), "/metadata/name");
    assert_eq!(name(json!({"path": "app"})), "prod-map");
    assert_eq!(name(json!({"path": "app", "helm": {"releaseName": "shop"}})), "chart");
}

#[test]
fn helm_gets_the_arguments_of_argo_cd() {
    for (helm, expected) in [
        (json!({"valueFiles": ["v/a.yaml", "v/b.yaml", "/app/v/a.yaml"]}), "b"),
        (json!({"valueFiles": ["v/*.yaml", "v/a.y?ml"]}), "b"),
        (json!({"valueFiles": ["v/a/**.yaml", "v/**.yaml"]}), "b"),
        (json!({"valueFiles": ["v/**/b.yaml"]}), "b"),
        (json!({"valueFiles": ["v/**/*.yaml"]}), "z"),
        (json!({"valueFiles": ["none/*.yaml"]}), "error"),
        (json!({"valueFiles": ["v/{a,b}.yaml"], "ignoreMissingValueFiles": true}), "default"),
        (json!({"parameters": [{"name": "x", "value": ",a,,b"}]}), ",a,,b"),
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
    assert_eq!(printed(".Values.x", &helm, &base), "team_shop");
    assert_eq!(printed(".Release.Name", &helm, &base), "shop");
    assert_eq!(printed(".Release.Namespace", &helm, &base), "default");
    assert_eq!(printed(".Capabilities.KubeVersion.Version", &helm, &base), "v1.31.4");
}

#[test]
fn null_lists_and_optional_component_patterns_add_nothing() {
    let list = [("app/a.yaml", "apiVersion: v1\nkind: List\nitems:\n"), MAP];
    assert_eq!(field(&list, &json!({"path": "app"}), &environment(), "/metadata/name"), "map");
    let component = "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\nnameSuffix: -x\n";
    let files = [KUSTOMIZATION, MAP, ("parts/x/kustomization.yaml", component)];
    let source = json!({"path": "app", "kustomize": {"components": ["../parts/*"], "ignoreMissingComponents": true}});
    assert_eq!(field(&files, &source, &environment(), "/metadata/name"), "prod-map");
}
