//! Compares the fields, methods and types of Helm's built-in objects with the real `helm template`.

use std::{fs, path::Path};

use crate::{helm::real, skip, template};

const FILES: [(&str, &str); 8] = [
    (
        "Chart.yaml",
        "{apiVersion: v2, name: c, version: 1.0.0, appVersion: a, home: h, icon: i, description: d, kubeVersion: '>1', \
         keywords: [k], sources: [s], annotations: {a: b}, maintainers: [{name: m, email: e, url: u}], dependencies: \
         [{name: sub, version: 1.0.0, tags: [t], condition: c, import-values: [{child: x, parent: p}, e]}]}",
    ),
    ("values.yaml", "{tls: {mode: strict, Table: key}, YAML: hidden, global: {g: {h: 1}}}"),
    ("charts/sub/Chart.yaml", "{apiVersion: v2, name: sub, version: 1.0.0}"),
    ("charts/sub/values.yaml", "{x: {z: 1}, exports: {e: {f: 1}}}"),
    ("conf/a", "one\ntwo\n"),
    ("conf/blank", "\n"),
    ("templates/_empty.tpl", ""),
    ("charts/sub/templates/_empty.tpl", ""),
];

/// The objects, and values that are derived from them, with all members that their Go types have.
const MEMBERS: [(&str, &[&str]); 11] = [
    ("$", &["Chart.Name", "Release", "Template", "Values", "Subcharts | keys", "Files | len"]),
    (".Release", &["Name", "Namespace", "IsInstall", "IsUpgrade", "Revision", "Service"]),
    (".Template", &["Name", "BasePath", "AsMap", "YAML", "PathValue \"Name\""]),
    (".Chart", &["Name", "Keywords", "Sources", "Annotations", "Maintainers", "Dependencies", "IsRoot", "Deprecated"]),
    (".Capabilities", &["KubeVersion.Version", "Copy.KubeVersion.Minor", "APIVersions"]),
    (".Capabilities.KubeVersion", &["Version", "Major", "Minor", "String", "GitVersion"]),
    (".Capabilities.APIVersions", &["Has \"apps/v1\"", "Has \"none\""]),
    (".Capabilities.HelmVersion", &["Version", "GitCommit", "GitTreeState", "KubeClientVersion", "GoVersion | typeOf"]),
    (
        ".Files",
        &["Get \"conf/a\"", "GetBytes \"conf/a\"", "Lines \"conf/a\"", "Lines \"conf/blank\"", "Lines \"none\""],
    ),
    ("(.Files.Glob \"conf/*\")", &["AsConfig", "AsSecrets", "Glob \"none\"", "Get \"none\""]),
    (
        ".Values",
        &[
            "AsMap",
            "AsMap.YAML",
            "AsMap 1",
            "YAML",
            "Encode",
            "Encode 1",
            "tls.Table",
            "Table \"tls\"",
            "Table \"global.g\"",
            "Table \"tls.mode\"",
            "Table \"\"",
            "Table",
            "PathValue \"tls.mode\"",
            "PathValue \"tls\"",
            "PathValue \"a.b\"",
            "PathValue \"\"",
        ],
    ),
];

/// The maps that may or may not have the methods of `common.Values`.
const MAPS: [&str; 28] = [
    ".",
    "$",
    ".Values",
    "$.Values",
    ".Values.AsMap",
    ".Values.global",
    ".Values.sub",
    ".Values.Table \"global\"",
    ".Table \"Release\"",
    ".PathValue \"Values\"",
    ".AsMap",
    ".Template",
    ".Release",
    ".Chart",
    ".Subcharts",
    ".Subcharts.sub",
    ".Subcharts.sub.Values",
    "deepCopy .Values",
    "(deepCopy .).Values",
    "merge .Values dict",
    "(merge dict .).Values",
    "(mergeOverwrite (deepCopy .) (dict \"Values\" (dict \"q\" 1))).Values",
    "unset .Values \"none\"",
    "set (deepCopy .Values) \"a\" 1",
    "omit .Values \"none\"",
    "default .Values nil",
    "first (list .Values)",
    "get . \"Values\"",
];

fn expressions() -> Vec<String> {
    let members = MEMBERS.iter().flat_map(|(object, all)| all.iter().map(move |member| format!("{object}.{member}")));
    let mut all: Vec<String> = members.flat_map(|it| [format!("{it} | toJson"), format!("{it} | typeOf")]).collect();
    all.extend(MAPS.iter().flat_map(|map| [format!("typeOf ({map})"), format!("typeOf ({map}).AsMap")]));
    all.extend([".Chart", ".Release", ".Template", ".Subcharts.sub.Chart"].map(|it| format!("toJson {it}")));
    all.extend([".", ".Values", "(dict \"Values\" .Values)"].map(|it| format!("tpl \"{{{{ typeOf .AsMap }}}}\" {it}")));
    all.push("tpl \"{{ dig `tls` `mode` `none` $.Values.AsMap }}\" .".to_owned());
    all.push("list (set .Values.AsMap \"shared\" 1 | len) .Values.shared".to_owned());
    all
}

/// Returns our result and Helm's for an expression in the chart at `chart`.
fn render(helm: &Path, chart: &str, expression: &str) -> [Result<String, String>; 2] {
    let folder = tempfile::tempdir().expect("a directory is made");
    let (name, text) =
        (format!("{chart}templates/a.yaml"), format!("value: {{{{ {expression} | toString | quote }}}}\n"));
    for (name, text) in FILES.into_iter().chain([(name.as_str(), text.as_str())]) {
        let place = folder.path().join("chart").join(name);
        fs::create_dir_all(place.parent().expect("a directory")).expect("a directory is made");
        fs::write(place, text).expect("a file is written");
    }
    let ours = template::render(folder.path(), &[]).map(|text| String::from_utf8_lossy(&text).into_owned());
    [ours, real(helm, folder.path(), &[])]
}

#[test]
fn built_in_objects_have_the_members_that_helm_gives_them() {
    let Some(helm) = skip::peer("WINDLASS_REFERENCE_HELM") else { return };
    let (all, mut wrong) = (expressions(), Vec::new());
    for chart in ["", "charts/sub/"] {
        for expression in &all {
            match render(&helm, chart, expression) {
                [Ok(ours), Ok(theirs)] if ours == theirs => {}
                [Err(ours), Err(theirs)] if ours.contains(theirs.trim()) => {}
                [ours, theirs] => wrong.push(format!("{chart} {expression}\n  ours {ours:?}\n  helm {theirs:?}")),
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
