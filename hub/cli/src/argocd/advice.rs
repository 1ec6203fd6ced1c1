//! Advice for the flags of `argocd` that Windlass does not have. It replaces the parser's error, so a flag that a command
//! does have is never affected.

use std::ffi::OsString;

use clap::{
    Command,
    error::{ContextKind, ErrorKind},
};

/// The commands to which each advice applies (prefixes, where an empty list means all), the flags, and the advice. A
/// flag that ends in `*` is a prefix.
const ADVICE: &[(&[&str], &[&str], &str)] = &[
    (&[], &["--plaintext"], "the CLI always uses TLS. Remove the flag, and connect to the hub's HTTPS port"),
    (&[], &["--core", "--kube-context"], "the hub stores the Applications itself. Run `windlass login` instead"),
    (
        &[],
        &["--port-forward", "--port-forward-namespace"],
        "run `kubectl port-forward service/windlass-hub 7443`, and pass --server localhost:7443",
    ),
    (&[], &["--header", "-H"], "the CLI sends no additional headers. Use an address of the hub that needs none"),
    (&[], &["--config"], "logins are stored in a kubeconfig. Use --kubeconfig"),
    (
        &[],
        &["--client-crt", "--client-crt-key", "--client-certificate", "--client-key"],
        "log in with `windlass login --client-crt FILE --client-crt-key FILE`, which saves the certificate",
    ),
    (
        &["repo", "repocreds"],
        &["--username", "--password"],
        "only `windlass repo add` and `windlass repocreds add` take a repository's credentials",
    ),
    (&[], &["--as", "--as-group", "--as-uid"], "the hub has no impersonation. Run `windlass login` as that user"),
    (
        &[],
        &["--cluster", "--user", "--username", "--password"],
        "select the hub and the user with --context, or run `windlass login`",
    ),
    (&[], &["--proxy-url"], "set HTTPS_PROXY instead"),
    (&[], &["--disable-compression"], "remove the flag"),
    (
        &["app"],
        &["--dry-source-*", "--hydrate-to-branch", "--sync-source-*", "--hydrated"],
        "there is no source hydrator. Deploy the source directly, with --repo and --path",
    ),
    (
        &["app add-source"],
        &[
            "--allow-empty",
            "--auto-prune",
            "--dest-*",
            "--project",
            "--revision-history-limit",
            "--self-heal",
            "--sync-*",
            "--validate",
        ],
        "this flag does not describe a source. Pass it to `windlass app set`",
    ),
    (&["app"], &["--project"], "the name identifies the Application. Remove the flag"),
    (&["app"], &["--env"], "Argo CD ignores it too. Remove the flag"),
    (&["app create"], &["--source-name"], "name the source in a manifest, and pass that with --file"),
    (&["app diff"], &["--server-side-generate"], "--local renders the files as the hub does. Remove the flag"),
    (
        &["app diff", "app sync"],
        &["--server-side-diff*", "--ignore-normalizer-jq-execution-timeout"],
        "the agent always computes the differences. Remove the flag",
    ),
    (
        &["app diff"],
        &["--local-include"],
        "--local renders the files on your machine, and uploads none. Remove the flag",
    ),
    (&["app sync"], &["--local-repo-root"], "only commits can be synced. Push the files, and use --revision"),
    (&["appset create"], &["--wait"], "wait for the generated Applications with `windlass app wait --selector`"),
    (&["appset get"], &["--show-params"], "use `-o yaml`, which includes the template's parameters"),
    (&["cluster add"], &["--name"], "pass the name as the argument: `windlass cluster add NAME`"),
    (&["cluster add"], &["--cluster-resources"], "set spec.clusterResources and spec.namespaces in the Cluster"),
    (&["cluster add"], &["--shard"], "each cluster has its own agent, so there are no shards. Remove the flag"),
    (
        &["cluster add"],
        &[
            "--aws-*",
            "--cluster-endpoint",
            "--exec-command*",
            "--in-cluster",
            "--service-account",
            "--system-namespace",
        ],
        "the hub does not connect to clusters. Run `windlass cluster add NAME`, and install the agent as it describes",
    ),
    (&["login", "relogin"], &["--callback"], "the callback is always on localhost. Choose its port with --sso-port"),
    (&["repo add"], &["--depth"], "the hub keeps a mirror of the repository. Remove the flag"),
    (&["repo add"], &["--insecure-ignore-host-key"], "register the host key with `windlass cert add-ssh`"),
    (&["repo get", "repo list"], &["--refresh"], "the hub polls repositories automatically. Remove the flag"),
];

/// Returns the message for a parser error, if it was caused by a flag of `argocd`.
pub(crate) fn explain(error: &clap::Error, root: &Command, arguments: &[OsString]) -> Option<String> {
    let flag = error.get(ContextKind::InvalidArg).filter(|_| error.kind() == ErrorKind::UnknownArgument)?.to_string();
    let (mut at, mut names) = (root, Vec::new());
    for argument in arguments.iter().skip(1) {
        if let Some(below) = at.find_subcommand(argument) {
            at = below;
            names.push(below.get_name());
        }
    }
    let path = format!("{} ", names.join(" "));
    let is_flag = |known: &&str| known.strip_suffix('*').map_or(flag == *known, |prefix| flag.starts_with(prefix));
    let (_, _, advice) = ADVICE.iter().find(|(commands, flags, _)| {
        let is_command = commands.is_empty() || commands.iter().any(|command| path.starts_with(&format!("{command} ")));
        is_command && flags.iter().any(is_flag)
    })?;
    Some(format!("the argocd flag {flag} is not supported: {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_of_argocd_get_advice() {
        for (line, expected) in [
            ("app list --plaintext", Some("always uses TLS")),
            ("--core app list", Some("windlass login")),
            ("apps add-source web --dest-name=east", Some("app set")),
            ("cluster add east --shard 1", Some("no shards")),
            ("cluster add east --shard 1", Some("no shards")),
            ("app list --as alice", Some("impersonation")),
            ("app list --shard 1", None),
            ("app list --plaintxt", None),
        ] {
            let arguments: Vec<OsString> = format!("argocd {line}").split(' ').map(OsString::from).collect();
            let error = crate::args::command().try_get_matches_from(&arguments).unwrap_err();
            let advice = explain(&error, &crate::args::command(), &arguments);
            assert_eq!(advice.is_some(), expected.is_some(), "{line}");
            assert!(advice.unwrap_or_default().contains(expected.unwrap_or_default()), "{line}");
        }
    }
}
