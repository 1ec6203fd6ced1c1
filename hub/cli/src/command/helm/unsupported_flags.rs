//! Flags of `helm template` that this command does not implement.
//!
//! Flags that only affect installation, downloads or cluster access are accepted and ignored, because pipelines pass
//! them. Flags that would change the result are rejected with an alternative.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

/// Helm flags that are accepted and ignored, because they do not affect the rendering of a local chart.
#[derive(Debug)]
pub(super) struct IgnoredHelmFlags;

const SWITCHES: [&str; 22] = [
    "atomic",
    "create-namespace",
    "debug",
    "dependency-update",
    "devel",
    "disable-openapi-validation",
    "enable-dns",
    "force",
    "force-conflicts",
    "force-replace",
    "hide-notes",
    "kube-insecure-skip-tls-verify",
    "pass-credentials",
    "plain-http",
    "render-subchart-notes",
    "replace",
    "rollback-on-failure",
    "server-side",
    "skip-crds",
    "take-ownership",
    "wait",
    "wait-for-jobs",
];

const VALUES: [&str; 24] = [
    "burst-limit",
    "cert-file",
    "color",
    "colour",
    "content-cache",
    "description",
    "key-file",
    "keyring",
    "kube-apiserver",
    "kube-as-group",
    "kube-as-user",
    "kube-ca-file",
    "kube-tls-server-name",
    "kube-token",
    "labels",
    "password",
    "post-renderer-args",
    "qps",
    "registry-config",
    "repository-cache",
    "repository-config",
    "timeout",
    "username",
    "version",
];

impl Args for IgnoredHelmFlags {
    fn augment_args(command: Command) -> Command {
        let new = |name: &'static str| Arg::new(name).long(name).hide(true);
        let switches = SWITCHES.map(|name| match name {
            // `--wait` also accepts a strategy as its value.
            "wait" => new(name).action(ArgAction::Append).num_args(0..=1).require_equals(true),
            name => new(name).action(ArgAction::SetTrue),
        });
        let values = VALUES.map(|name| {
            let argument = new(name).action(ArgAction::Append).allow_hyphen_values(true);
            if name == "labels" { argument.short('l') } else { argument }
        });
        command.args(switches).args(values)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for IgnoredHelmFlags {
    fn from_arg_matches(_: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self)
    }

    fn update_from_arg_matches(&mut self, _: &ArgMatches) -> Result<(), clap::Error> {
        Ok(())
    }
}

/// Helm flags that are rejected, because they need a cluster, a download or an external tool.
#[derive(Args, Debug)]
pub(super) struct UnsupportedHelmFlags {
    #[arg(long, hide = true)]
    validate: bool,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    dry_run: Option<String>,
    #[arg(long, hide = true)]
    post_renderer: Option<String>,
    #[arg(long, hide = true)]
    repo: Option<String>,
    #[arg(long, hide = true)]
    verify: bool,
}

impl UnsupportedHelmFlags {
    /// Returns an error that names an alternative if one of the unsupported flags is set.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_given = |option: &Option<String>| option.as_ref().is_some_and(|value| !value.is_empty());
        let on_server = |option: &str| {
            format!(
                "{option} is not supported, because this command does not contact a cluster: remove the flag, and \
                 pipe the output to `kubectl apply --dry-run=server -f -`"
            )
        };
        if self.validate {
            return Err(on_server("--validate"));
        }
        match self.dry_run.as_deref() {
            None | Some("client" | "true") => {}
            Some("server") => return Err(on_server("--dry-run=server")),
            Some(other) => return Err(format!("invalid dry-run value ({other:?}). Must be \"server\" or \"client\"")),
        }
        if is_given(&self.post_renderer) {
            return Err(
                "--post-renderer is not supported: pipe the output of this command to the post-renderer instead".into(),
            );
        }
        if is_given(&self.repo) {
            return Err(
                "--repo is not supported, because this command does not download charts: run `helm pull --repo \
                 URL CHART` and pass the downloaded file"
                    .into(),
            );
        }
        if self.verify {
            return Err("--verify is not supported: check the chart's signature with `helm verify FILE` instead".into());
        }
        Ok(())
    }
}
