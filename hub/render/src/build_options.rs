//! Parses `kustomize.buildOptions`, the flags that Argo CD passes to `kustomize build`.

use windlass_model::resource::KustomizeSource;

use crate::{
    environment::RecordedEnvironment,
    kustomize::{KustomizeFlags, KustomizeHelm, LoadRestrictions, Reorder},
};

/// Returns the build flags from the hub's and the source's `buildOptions`. Each ignored option adds a warning.
pub(crate) fn flags(
    overrides: Option<&KustomizeSource>,
    environment: &RecordedEnvironment<'_>,
    warnings: &mut Vec<String>,
) -> KustomizeFlags {
    let mut options = Options::default();
    // The hub's own options are trusted. A source may lift load restrictions only if the hub allows it.
    options.read(environment.kustomize_build_options, true, warnings);
    let own = overrides.map_or("", |overrides| overrides.build_options.as_str());
    options.read(own, environment.allow_load_restrictions_none, warnings);
    let Options { mut flags, is_helm_enabled, mut helm } = options;
    if is_helm_enabled {
        // Argo CD appends the source's Kubernetes and API versions, or else the cluster's, so they override the
        // options.
        let (version, versions) = overrides.map(|overrides| (&overrides.kube_version, &overrides.api_versions)).unzip();
        let version = environment.chart_kube_version(version.map_or("", String::as_str));
        if !version.is_empty() {
            helm.kube_version = version;
        }
        let versions = versions.filter(|versions| !versions.is_empty()).map(Vec::as_slice);
        helm.api_versions.extend_from_slice(versions.unwrap_or_else(|| environment.api_versions()));
        helm.chance = environment.chance_for_templates();
        flags.helm = Some(helm);
    }
    flags
}

#[derive(Default)]
struct Options {
    flags: KustomizeFlags,
    is_helm_enabled: bool,
    helm: KustomizeHelm,
}

impl Options {
    fn read(&mut self, text: &str, is_trusted: bool, warnings: &mut Vec<String>) {
        let mut words = text.split_whitespace().peekable();
        while let Some(word) = words.next() {
            let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            let is_on = !value.is_some_and(|value| matches!(value, "0" | "f" | "F" | "false" | "FALSE" | "False"));
            let mut value = || value.or_else(|| words.next()).unwrap_or_default();
            match name.replace('_', "-").as_str() {
                "--load-restrictor" => match value() {
                    "LoadRestrictionsNone" | "none" if is_trusted => {
                        self.flags.load_restrictions = LoadRestrictions::None;
                    }
                    "LoadRestrictionsNone" | "none" => warnings.push(
                        "kustomize.buildOptions: --load-restrictor=LoadRestrictionsNone is ignored; the hub's configuration does not allow it".to_owned(),
                    ),
                    _ => {}
                },
                "--reorder" => self.flags.reorder = if value() == "none" { Reorder::None } else { Reorder::Legacy },
                "--enable-managedby-label" => self.flags.managed_by_label = is_on,
                "--enable-helm" => self.is_helm_enabled = is_on,
                "--helm-kube-version" => self.helm.kube_version = value().to_owned(),
                "--helm-api-versions" => self.helm.api_versions.push(value().to_owned()),
                // Windlass never runs the `helm` binary, so skip the argument.
                "--helm-command" => {
                    value();
                }
                "--helm-debug" => {}
                "--enable-alpha-plugins" | "--enable-exec" | "--enable-star" => {
                    warnings.push(format!("kustomize.buildOptions: {name} is ignored; Windlass never runs executables or containers \
                         during a build"));
                }
                "--network" => warnings.push(
                    "kustomize.buildOptions: --network is ignored; it applies to container functions, which Windlass never runs".to_owned(),
                ),
                other => {
                    // The option's value is not an option of its own.
                    if other.starts_with('-') && !word.contains('=') {
                        words.next_if(|next| !next.starts_with('-'));
                    }
                    warnings.push(format!("kustomize.buildOptions: {other} is not supported and is ignored"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BuildEnvironment, ClusterCapabilities, helm::Randomness};

    fn read(hub: &str, own: &str, cluster: &str) -> (KustomizeFlags, Vec<String>) {
        let environment = BuildEnvironment {
            kustomize_build_options: hub.to_owned(),
            capabilities: ClusterCapabilities::new(cluster, &["b/v1"]),
            ..BuildEnvironment::default()
        };
        let source = KustomizeSource { build_options: own.to_owned(), ..KustomizeSource::default() };
        let mut warnings = Vec::new();
        (flags(Some(&source), &RecordedEnvironment::new(&environment), &mut warnings), warnings)
    }

    #[test]
    fn options_are_read_as_kustomize_reads_its_flags() {
        let (flags, warnings) = read(
            "--load_restrictor none --enable-managedby-label --reorder=none",
            "--enable-exec --helm-command h x",
            "",
        );
        assert_eq!(flags.load_restrictions, LoadRestrictions::None);
        assert_eq!((flags.reorder, flags.managed_by_label, flags.helm), (Reorder::None, true, None));
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        let (flags, warnings) = read("--enable-helm", "--enable-helm=false --load-restrictor=LoadRestrictionsNone", "");
        assert_eq!((flags.load_restrictions, flags.helm), (LoadRestrictions::RootOnly, None));
        assert!(warnings.len() == 1 && warnings[0].contains("LoadRestrictionsNone is ignored"), "{warnings:?}");
    }

    #[test]
    fn charts_receive_the_cluster_version_and_api_versions() {
        let helm = |version: &str, versions: &[&str]| {
            let api_versions = versions.iter().map(|version| (*version).to_owned()).collect();
            Some(KustomizeHelm { kube_version: version.to_owned(), api_versions, chance: Randomness::None })
        };
        let options = "--enable-helm --helm-kube-version 1.20 --helm-api-versions=a/v1";
        assert_eq!(read(options, "", "v1.34.2").0.helm, helm("1.34.2", &["a/v1", "b/v1"]));
        // A simulated cluster reports no version.
        assert_eq!(read("", options, "").0.helm, helm("1.20", &["a/v1", "b/v1"]));
    }
}
