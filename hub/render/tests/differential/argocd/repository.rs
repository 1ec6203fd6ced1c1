//! The repository that the Applications of the comparison point into. Its sources show every option in their output.

use std::collections::BTreeMap;

/// A template that prints all of a chart's inputs. It ends with `.Values.ending`.
const REPORT: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ .Release.Name }}-report}
data:
  values: {{ toJson .Values | quote }}
  namespace: {{ .Release.Namespace | quote }}
  kube: {{ .Capabilities.KubeVersion.Version | quote }}
  recent: {{ semverCompare \">=1.30.0\" .Capabilities.KubeVersion.Version | quote }}
  monitoring: {{ .Capabilities.APIVersions.Has \"monitoring.coreos.com/v1\" | quote }}
  own: {{ .Capabilities.APIVersions.Has \"example.com/v1\" | quote }}
  ending: {{ .Values.ending -}}
";

const LAST: &str = "\
{{- if .Values.last }}
apiVersion: example.com/v1
kind: Widget
metadata: {name: last}
ending: {{ .Values.ending -}}
{{- end -}}
";

const HOOKS: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: hook, annotations: {helm.sh/hook: pre-install}}
data:
  ending: {{ .Values.ending }}
---
apiVersion: v1
kind: Pod
metadata: {name: test, annotations: {helm.sh/hook: test}}
ending: {{ .Values.ending -}}
";

const LIST: &str = "\
apiVersion: v1
kind: List
items:
{{- range .Values.items }}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: item-{{ . }}}}
{{- end }}
";

const DEPLOYMENT: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {tier: front}}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - {name: web, image: 'shop/web:1.0'}
      - {name: proxy, image: 'registry.example:5000/proxy:2'}
";

const DEFINITION: &str = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: widgets.example.com
  annotations:
    note: |
      no final line break";

const VALUE_FILES: [&str; 7] = ["a", "b", "env/prod", "env/test", "env/z", "env/eu/west", "env/eu-old/east"];

fn config_map(name: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata:\n  text: |\n    line")
}

pub(super) fn files() -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    let mut add = |path: &str, text: &str| files.insert(path.to_owned(), text.to_owned());
    for root in ["chart", "both", "overridden", "inflated/charts/shop"] {
        add(&format!("{root}/Chart.yaml"), "apiVersion: v2\nname: shop\nversion: 1.0.0\n");
        add(
            &format!("{root}/values.yaml"),
            "ending: \"|\\n    line\"\nitems: [1]\nnested: {kept: 1, replaced: 1}\nnote: |\n  line",
        );
        add(&format!("{root}/values.schema.json"), r#"{"properties": {"count": {"type": "integer"}}}"#);
        add(&format!("{root}/crds/widgets.yaml"), DEFINITION);
        for (name, template) in [("report", REPORT), ("last", LAST), ("hooks", HOOKS), ("list", LIST)] {
            add(&format!("{root}/templates/{name}.yaml"), template);
        }
        for name in VALUE_FILES {
            let key = name.replace(['/', '-'], "_");
            add(
                &format!("{root}/values/{name}.yaml"),
                &format!("from: {name}\n{key}: true\nnested: {{replaced: {key}}}\n"),
            );
        }
        add(&format!("{root}/script.sh"), "echo a,b\n");
    }
    add("common.yaml", "from: common\n");
    add("overridden/.argocd-source.yaml", "helm:\n  releaseName: from-file\n");
    add("overridden/.argocd-source-shop.yaml", "helm:\n  parameters: [{name: owner, value: plain}]\n");
    add("overridden/.argocd-source-team_shop.yaml", "helm:\n  parameters: [{name: owner, value: team}]\n");

    add("base/kustomization.yaml", "resources: [web.yaml, text.yaml]\n");
    add("base/web.yaml", DEPLOYMENT);
    add("base/text.yaml", &config_map("text"));
    let overlay = "resources: [../base, own.yaml]\nnamePrefix: prod-\nimages: [{name: shop/web, newTag: '1.1'}]\n\
                   configMapGenerator: [{name: settings, literals: [a=1]}]\n";
    for (root, name) in [("overlay", "kustomization.yaml"), ("both", "kustomization.yml"), ("capital", "Kustomization")]
    {
        add(&format!("{root}/{name}"), overlay);
        add(&format!("{root}/own.yaml"), &config_map("own"));
    }
    add("inflated/kustomization.yaml", "resources: [../base]\nhelmCharts: [{name: shop, releaseName: inner}]\n");
    for name in ["one", "two"] {
        let component =
            format!("apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\nresources: [{name}.yaml]\n");
        add(&format!("components/{name}/kustomization.yaml"), &component);
        add(&format!("components/{name}/{name}.yaml"), &config_map(name));
    }

    for name in ["a.yaml", "b.yml", "sub/c.yaml", "sub/deep/d.yaml", "sub-e.yaml", ".hidden/f.yaml", "g.txt"] {
        add(&format!("plain/{name}"), &config_map(&name.replace(['/', '.'], "x")));
    }
    add("plain/h.json", r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "h"}}"#);
    add("plain/empty-list.yaml", "apiVersion: v1\nkind: ConfigMapList\nitems: null\n");
    add("plain/several.yaml", &format!("---\n# nothing\n---\n{}\n\n---\n{DEPLOYMENT}---\n", config_map("first")));
    add("plain/windows.yaml", &config_map("windows").replace('\n', "\r\n"));
    add("plain/skipped.yaml", &format!("# +argocd:skip-file-rendering\n{}", config_map("skipped")));
    add("plain/values.yaml", "not: a manifest\n");
    files
}
