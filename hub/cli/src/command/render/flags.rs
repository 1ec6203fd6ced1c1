//! The flags of `kustomize build` 5.8.3. Each is implemented, ignored or rejected.

use anyhow::Result;
use clap::{ArgAction, Args, ValueEnum};
use windlass_render::{KustomizeFlags, KustomizeHelm, LoadRestrictions, Randomness, Reorder};

use crate::{command::helm::circumstances, failure::Failure, output::Output};

/// Flags of `kustomize build`.
#[derive(Args, Debug)]
#[command(next_help_heading = "Kustomize build options")]
pub(super) struct Flags {
    /// Restriction on the location of files that a kustomization can load
    #[arg(long, value_enum, default_value = "LoadRestrictionsRootOnly", value_name = "WHERE")]
    load_restrictor: Restrictor,
    /// Order of the manifests, unless the kustomization has sortOptions
    #[arg(long, value_enum, value_name = "ORDER")]
    reorder: Option<Order>,
    /// Add the label app.kubernetes.io/managed-by to every resource
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", hide_possible_values = true, hide_default_value = true, value_name = "BOOL")]
    enable_managedby_label: bool,
    /// Render the helmCharts of a kustomization with the built-in Helm engine
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", hide_possible_values = true, hide_default_value = true, value_name = "BOOL")]
    enable_helm: bool,
    /// Kubernetes version to use for .Capabilities.KubeVersion in charts
    #[arg(long, default_value = "", hide_default_value = true, value_name = "VERSION")]
    helm_kube_version: String,
    /// API version or kind to add to .Capabilities.APIVersions in charts; can be repeated
    #[arg(long, value_name = "VERSION")]
    helm_api_versions: Vec<String>,
    #[command(flatten)]
    refused: UnsupportedKustomizeFlags,
    #[command(flatten)]
    idle: IgnoredKustomizeFlags,
}

/// Kustomize flags that are rejected when set to true, because they would run external code.
#[derive(Args, Debug)]
struct UnsupportedKustomizeFlags {
    /// Not supported: plugins that run executables or containers are never run
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", hide_possible_values = true, hide_default_value = true, value_name = "BOOL")]
    enable_alpha_plugins: bool,
    #[arg(long, hide = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true")]
    enable_exec: bool,
    #[arg(long, hide = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true")]
    enable_star: bool,
}

/// Kustomize flags that are accepted and ignored, because they only affect plugins or the `helm` binary. Pipelines may
/// still pass them.
#[derive(Args, Debug)]
struct IgnoredKustomizeFlags {
    /// Accepted for kustomize compatibility; ignored because KRM functions are never run
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    #[arg(long, hide = true)]
    mount: Vec<String>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true)]
    network: Option<Option<bool>>,
    #[arg(long, hide = true)]
    network_name: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true)]
    as_current_user: Option<Option<bool>>,
    #[arg(long, hide = true)]
    helm_command: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true)]
    helm_debug: Option<Option<bool>>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true)]
    stack_trace: Option<Option<bool>>,
}

/// The values of `--load-restrictor`, spelt as in kustomize.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Restrictor {
    /// Allow only files in or below the kustomization's directory
    #[value(name = "LoadRestrictionsRootOnly")]
    RootOnly,
    /// Allow files in any location
    #[value(name = "LoadRestrictionsNone")]
    None,
}

/// The values of `--reorder`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Order {
    /// Sort by resource kind
    Legacy,
    /// Keep the input order
    None,
}

impl Flags {
    /// Rejects unsupported flags, and prints kustomize's warnings for deprecated flags.
    pub(super) fn check(&self, output: &mut Output) -> Result<()> {
        let UnsupportedKustomizeFlags { enable_alpha_plugins, enable_exec, enable_star } = self.refused;
        let never_run = "Windlass never runs plugin executables or containers; commit their output to Git instead";
        let refused = [
            ("--enable-alpha-plugins", enable_alpha_plugins),
            ("--enable-exec", enable_exec),
            ("--enable-star", enable_star),
        ];
        if let Some((flag, _)) = refused.iter().find(|(_, is_set)| *is_set) {
            return Err(Failure::new(format!("{flag} is not supported: {never_run}")).into());
        }
        if self.reorder.is_some() {
            output.print_message(
                "Flag --reorder has been deprecated, use the new 'sortOptions' field in kustomization.yaml instead.",
            );
        }
        if self.enable_managedby_label {
            output.print_message("Flag --enable-managedby-label has been deprecated, use the 'managedByLabel' option in the 'buildMetadata' field instead.");
        }
        Ok(())
    }

    pub(super) fn to_kustomize(&self) -> Result<KustomizeFlags> {
        let is_label_wanted = std::env::var_os("KUSTOMIZE_ENABLE_MANAGEDBY_LABEL").is_some_and(|value| value == "on");
        let helm = || {
            Ok::<_, anyhow::Error>(KustomizeHelm {
                kube_version: self.helm_kube_version.clone(),
                api_versions: self.helm_api_versions.clone(),
                chance: Randomness::Fresh(circumstances()?),
            })
        };
        Ok(KustomizeFlags {
            load_restrictions: match self.load_restrictor {
                Restrictor::RootOnly => LoadRestrictions::RootOnly,
                Restrictor::None => LoadRestrictions::None,
            },
            reorder: match self.reorder {
                None => Reorder::Unspecified,
                Some(Order::Legacy) => Reorder::Legacy,
                Some(Order::None) => Reorder::None,
            },
            managed_by_label: self.enable_managedby_label || is_label_wanted,
            helm: self.enable_helm.then(helm).transpose()?,
        })
    }

    /// Returns the flags as a `kustomize.buildOptions` string, the setting that a hub uses to render Applications.
    pub(super) fn to_build_options(&self) -> String {
        let mut options = Vec::new();
        if self.load_restrictor == Restrictor::None {
            options.push("--load-restrictor=LoadRestrictionsNone".to_owned());
        }
        match self.reorder {
            None => {}
            Some(Order::Legacy) => options.push("--reorder=legacy".to_owned()),
            Some(Order::None) => options.push("--reorder=none".to_owned()),
        }
        if self.enable_managedby_label {
            options.push("--enable-managedby-label".to_owned());
        }
        if self.enable_helm {
            options.push("--enable-helm".to_owned());
        }
        if !self.helm_kube_version.is_empty() {
            options.push(format!("--helm-kube-version={}", self.helm_kube_version));
        }
        options.extend(self.helm_api_versions.iter().map(|version| format!("--helm-api-versions={version}")));
        options.join(" ")
    }
}
