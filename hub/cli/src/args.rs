//! Definition of the command line: the global options and the tree of commands.

use std::{ffi::OsStr, path::PathBuf};

use clap::{Args, CommandFactory as _, Parser, Subcommand};

use crate::{argocd::IgnoredArgocdFlags, command};

/// Deploy from Git to fleets of Kubernetes clusters
///
/// Most commands send requests to a hub, the Windlass server. Run `windlass login` first, or pass --server and --token.
#[derive(Debug, Parser)]
#[command(name = "windlass", version, max_term_width = 110, propagate_version = false)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Global options that select the hub and the credentials.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Global {
    /// Path to the kubeconfig file [default: the files in KUBECONFIG, or ~/.kube/config]
    #[arg(long, global = true, env = "WINDLASS_KUBECONFIG", value_name = "FILE", help_heading = HUB)]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use [default: the context that `windlass login` wrote, or the current context]
    #[arg(long, global = true, env = "WINDLASS_CONTEXT", value_name = "NAME", alias = "argocd-context", help_heading = HUB)]
    pub(crate) context: Option<String>,
    /// Address of the hub (HOST:PORT or URL); overrides the server of the context
    #[arg(long, global = true, env = "WINDLASS_SERVER", value_name = "SERVER", help_heading = HUB)]
    pub(crate) server: Option<String>,
    /// Bearer token for the hub; overrides the credentials of the context
    #[arg(
        long, global = true, env = "WINDLASS_TOKEN", hide_env_values = true, value_name = "TOKEN",
        alias = "auth-token", help_heading = HUB
    )]
    pub(crate) token: Option<String>,
    /// File with the CA certificates (PEM) that verify the hub's certificate
    #[arg(long, global = true, value_name = "FILE", alias = "server-crt", alias = "certificate-authority", help_heading = HUB)]
    pub(crate) ca_file: Option<PathBuf>,
    /// Server name to expect in the hub's certificate [default: the host in the hub's address]
    #[arg(long, global = true, value_name = "NAME", help_heading = HUB)]
    pub(crate) tls_server_name: Option<String>,
    /// Skip verification of the hub's certificate; anyone who intercepts the connection can read your token
    #[arg(long, global = true, alias = "insecure", help_heading = HUB)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// Namespace on the hub that contains the objects [default: the namespace of the context, or argocd]
    #[arg(short, long, global = true, value_name = "NAMESPACE", aliases = ["app-namespace", "appset-namespace"], short_alias = 'N', help_heading = HUB)]
    pub(crate) namespace: Option<String>,
    /// Timeout for each request to the hub, in seconds
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600), help_heading = HUB)]
    pub(crate) request_timeout: u64,
    #[command(flatten)]
    pub(crate) habits: IgnoredArgocdFlags,
}

const HUB: &str = "Hub";

/// Returns the command tree with its examples, set up to ignore environment variables that are empty.
///
/// CI systems often define unused variables as empty strings, and kubectl also treats those as unset.
pub(crate) fn command() -> clap::Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    crate::help::with_examples(Arguments::command()).mut_args(|arg| match arg.get_env().is_some_and(is_empty) {
        true => arg.env(None::<&'static str>),
        false => arg,
    })
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Log in to a hub and save a kubeconfig context for it
    ///
    /// The hub's certificate and your credentials are verified first, so a failed login does not change the kubeconfig.
    /// Without --username, --sso or --client-crt, the command expects a token. kubectl can use the same context.
    Login(command::login::Login),
    /// Log in again to the hub of an existing context
    ///
    /// If you last logged in with a password or with single sign-on, the same method is used by default.
    Relogin(command::login::Relogin),
    /// End the login session of a context and remove its credentials
    ///
    /// The hub's address stays in the kubeconfig, so you can log in again with `windlass relogin`.
    Logout(command::context::Logout),
    /// Print the token of a login session as a kubectl exec credential
    ///
    /// kubectl runs this command automatically. The token is renewed if it is about to expire.
    Credential(command::login::Credential),
    /// List, switch or delete kubeconfig contexts
    #[command(visible_alias = "ctx")]
    Context(command::context::Context),
    /// Manage Applications
    #[command(subcommand, visible_alias = "apps")]
    App(command::app::App),
    /// Manage ApplicationSets
    #[command(subcommand, visible_alias = "appsets")]
    Appset(command::appset::Appset),
    /// Manage projects (AppProjects)
    #[command(subcommand, visible_alias = "projects")]
    Proj(command::proj::Proj),
    /// Manage repositories and their credentials
    #[command(subcommand, visible_alias = "repos")]
    Repo(command::repo::Repo),
    /// Manage the SSH host keys and TLS certificates of repository servers
    #[command(subcommand)]
    Cert(command::cert::Cert),
    /// Manage the GPG public keys that verify commit signatures
    #[command(subcommand)]
    Gpg(command::gpg::Gpg),
    /// Manage credentials that apply to all repositories with a URL prefix
    #[command(subcommand)]
    Repocreds(command::repocreds::Repocreds),
    /// Manage accounts, their passwords and their tokens
    #[command(subcommand)]
    Account(command::account::Account),
    /// Manage clusters and the join tokens of their agents
    #[command(subcommand, visible_alias = "clusters")]
    Cluster(command::cluster::Cluster),
    /// Manage keys that several clusters share to decrypt SOPS files
    #[command(subcommand, visible_alias = "key-groups")]
    KeyGroup(command::key_group::KeyGroupCommand),
    /// Exchange exports and reports with clusters that have no link to the hub
    #[command(subcommand)]
    Airgap(command::airgap::AirgapCommand),
    /// Inspect and control rollouts
    ///
    /// A rollout delivers one change, such as a commit, to the Applications that it affects. With a RolloutPolicy, the
    /// rollout proceeds in steps and can roll back automatically.
    #[command(subcommand, visible_alias = "rollouts")]
    Rollout(command::rollout::Rollout),
    /// List the versions of images by rollout step, and promote them
    #[command(subcommand, visible_alias = "images")]
    Image(command::image::ImageCommand),
    /// Stop the automatic syncs, prunes and deletions of Applications
    ///
    /// Self-heal and rollbacks continue. Without --selector and --project, the freeze covers the Applications of all
    /// projects and namespaces. You need the permission `override` for each of them, and so does a manual sync or deletion
    /// during the freeze.
    Freeze(command::freeze::Freeze),
    /// End a freeze
    ///
    /// The changes that have waited are then deployed, under their rollout policies. Applications that are held after a
    /// restore stay held.
    Unfreeze(command::freeze::Unfreeze),
    /// List, export and verify the audit log
    ///
    /// The audit log records requests to the hub and decisions about rollouts.
    #[command(subcommand)]
    Audit(command::audit::Audit),
    /// Show which notifications were delivered, have failed or are queued
    ///
    /// To test triggers and templates, use `windlass admin notifications`.
    #[command(subcommand, visible_alias = "notification")]
    Notifications(command::notifications::Notifications),
    /// Inspect and manage the hubs, the servers of Windlass
    #[command(subcommand)]
    Hub(command::hub::Hub),
    /// Back up, restore, export and import the hub's data, and test settings
    #[command(subcommand)]
    Admin(command::admin::Admin),
    /// Review and resume the Applications that are held after a restore
    ///
    /// A hub that may be behind its agents holds all changes. Applications whose cluster already runs the manifests in
    /// Git continue automatically.
    #[command(subcommand)]
    Recovery(command::recovery::Recovery),
    /// Move from Argo CD to Windlass
    #[command(subcommand)]
    Migrate(command::migrate::Migrate),
    /// Create or update objects on the hub from YAML or JSON files
    ///
    /// Like `kubectl apply`, this command does a three-way merge, so you can use both tools on the same object. It
    /// accepts only the kinds that the hub stores, such as Applications and AppProjects.
    Apply(command::apply::Apply),
    /// Show what merging a branch would do to the fleet
    ///
    /// The hub follows the change through app-of-apps and ApplicationSets, and changes nothing. The command exits with
    /// 0 if nothing changes, 1 if something changes or cannot be planned, and 20 on errors.
    Plan(command::plan::Plan),
    /// Find and fix misconfigurations in a GitOps repository
    ///
    /// The command runs locally and needs no hub. It reads the whole repository, but reports only findings in the
    /// specified paths. It exits with 1 if it finds an error.
    Lint(command::lint::Lint),
    /// Render a kustomization or an Application locally
    ///
    /// With a directory or a URL, this command replaces `kustomize build`. With --app, it prints the manifests that the
    /// hub would deploy for an Application. It needs no hub.
    Render(command::render::Render),
    /// Render Helm charts locally, without the helm binary
    #[command(subcommand)]
    Helm(command::helm::Helm),
    /// Print a shell completion script
    Completion(command::completion::Completion),
    /// Run a local demo with three hubs and simulated clusters
    ///
    /// The demo deploys an application, kills the leader hub during a rollout, and rolls back a broken commit. It then
    /// keeps running until you press Ctrl-C. It needs only git.
    #[cfg(feature = "demo")]
    Demo(crate::demo::DemoArgs),
    /// Run one hub process of `windlass demo`
    #[cfg(feature = "demo")]
    #[command(hide = true)]
    DemoHub(crate::demo::DemoHubArgs),
    /// Write one archive with versions, settings, hub status, blockers, events and metrics, without secrets
    ///
    /// The archive contains only objects that you may read. The hub's own settings and metrics need an administrator.
    SupportBundle(command::support_bundle::SupportBundleOptions),
    /// Print the versions of the CLI and the hub
    Version(command::version::Version),
}

/// Returns whether `--namespace` was probably meant as the namespace of a resource, as it is in `argocd`.
///
/// Here the flag is the Application's namespace, and it is ignored if the Application is specified as `NAMESPACE/NAME`.
/// The command could then delete the wrong resource.
pub(crate) fn is_namespace_flag_misused(given: &clap::ArgMatches) -> bool {
    let verb = std::iter::successors(Some(given), |it| Some(it.subcommand()?.1)).last().unwrap_or(given);
    let text = |id| verb.try_get_one::<String>(id).ok().flatten();
    let of_name = text("name").and_then(|name| name.split_once('/'));
    let chooses = text("kind").is_some() || text("action").is_some();
    chooses && of_name.is_some() && text("resource_namespace").is_none() && text("namespace").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn global_options_are_accepted_in_any_position() {
        for line in [
            &["windlass", "-n", "team", "app", "list"][..],
            &["windlass", "app", "list", "--app-namespace", "team"],
            &["windlass", "app", "list", "-N", "team"],
        ] {
            let parsed = Arguments::try_parse_from(line).unwrap();
            assert_eq!(parsed.global.namespace.as_deref(), Some("team"), "{line:?}");
        }
    }

    #[test]
    fn invalid_command_lines_are_usage_errors() {
        for line in [
            &["windlass"][..],
            &["windlass", "app", "get"],
            &["windlass", "app", "list", "-o", "xml"],
            &["windlass", "app", "wait", "a", "--timeout", "soon"],
            &["windlass", "app", "sync", "a", "--resource", "Deployment"],
            &["windlass", "cluster", "add", "a", "--label", "novalue"],
            &["windlass", "login", "hub:7443", "--token", "t", "--root-pin", "x", "--ca-file", "y"],
            &["windlass", "completion", "tcsh"],
        ] {
            let error = Arguments::try_parse_from(line).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line:?}");
        }
    }

    #[test]
    fn an_ignored_namespace_flag_is_detected() {
        for (rest, is_mistake) in
            [("a/web --namespace b", true), ("web --namespace b", false), ("a/web --resource-namespace b", false)]
        {
            let given =
                command().get_matches_from(format!("windlass app delete-resource --kind Pod {rest}").split(' '));
            assert_eq!(is_namespace_flag_misused(&given), is_mistake, "{rest}");
        }
    }
}
