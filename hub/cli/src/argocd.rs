//! Compatibility with scripts written for `argocd`: its environment variables, and its flags that have no effect here.

mod advice;

use std::{ffi::OsString, path::Path};

use anyhow::Result;
use clap::{Args, CommandFactory as _, Parser};

use crate::{args::Global, failure::Failure, kubeconfig, switches};

pub(crate) use self::advice::explain;

/// Global `argocd` flags that are accepted and ignored, so that existing scripts keep working.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct IgnoredArgocdFlags {
    #[arg(long, global = true, hide = true)]
    grpc_web: bool,
    #[arg(long, global = true, hide = true, value_name = "PATH")]
    grpc_web_root_path: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "LEVEL")]
    loglevel: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "FORMAT")]
    logformat: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "COUNT")]
    http_retry_max: Option<u32>,
    #[arg(long, global = true, hide = true)]
    prompts_enabled: bool,
    #[arg(long, global = true, hide = true)]
    skip_test_tls: bool,
    #[arg(
        long, global = true, hide = true, value_name = "NAME", action = clap::ArgAction::Append,
        aliases = ["redis-compress", "redis-haproxy-name", "redis-name", "repo-server-name", "server-name"]
    )]
    controller_name: Vec<String>,
}

// The flags that `ARGOCD_OPTS` can contain.
#[derive(Parser)]
#[command(name = "ARGOCD_OPTS", args_override_self = true, disable_help_flag = true)]
struct DefaultFlags {
    #[command(flatten)]
    global: Global,
}

/// Returns whether the binary was started under the name `argocd`, for example through a symbolic link.
pub(crate) fn is_called_as_argocd() -> bool {
    std::env::args_os().next().is_some_and(|path| Path::new(&path).file_stem().is_some_and(|name| name == "argocd"))
}

/// Fills in the global flags that the command line omits from `text`, the value of `ARGOCD_OPTS`. Errors never quote
/// the value, which can contain a token.
pub(crate) fn apply_default_flags(global: &mut Global, text: &str) -> Result<()> {
    let words = shlex::split(text).ok_or_else(|| Failure::usage("ARGOCD_OPTS has an unclosed quote"))?;
    let words = std::iter::once("argocd".to_owned()).chain(words).map(OsString::from);
    let words = switches::normalize_boolean_flags(DefaultFlags::command, words);
    let parsed = DefaultFlags::try_parse_from(&words).map_err(|error| {
        let advice = explain(&error, &DefaultFlags::command(), &words);
        let advice = advice.as_deref().unwrap_or("only global flags are allowed, such as --server and --insecure");
        Failure::usage(format!("ARGOCD_OPTS: {advice}"))
    });
    let defaults = parsed?.global;
    // A token must not be sent to another hub than the one that it is listed with.
    let is_other_hub = (global.context.is_some() && global.context != defaults.context)
        || (global.server.is_some() && defaults.server.is_some() && global.server != defaults.server);
    if !is_other_hub {
        global.server = global.server.take().or(defaults.server);
        global.token = global.token.take().or(defaults.token);
    }
    global.context = global.context.take().or(defaults.context);
    global.kubeconfig = global.kubeconfig.take().or(defaults.kubeconfig);
    global.namespace = global.namespace.take().or(defaults.namespace);
    global.tls_server_name = global.tls_server_name.take().or(defaults.tls_server_name);
    if global.ca_file.is_none() && !global.insecure_skip_tls_verify {
        (global.ca_file, global.insecure_skip_tls_verify) = (defaults.ca_file, defaults.insecure_skip_tls_verify);
    }
    Ok(())
}

/// Fills in the hub address and token from `ARGOCD_SERVER`, `ARGOCD_AUTH_TOKEN` and `ARGOCD_OPTS`.
///
/// The variables are ignored if a context or kubeconfig is specified, or if the user has logged in to a hub: they may
/// then still point at an Argo CD server.
pub(crate) fn apply_argocd_variables(global: &mut Global, variable: impl Fn(&str) -> Option<String>) {
    if global.context.is_some() || global.kubeconfig.is_some() || kubeconfig::has_login() {
        return;
    }
    let given = |name: &str| variable(name).filter(|text| !text.trim().is_empty());
    if global.server.is_none() {
        global.server = given("ARGOCD_SERVER");
        let options = given("ARGOCD_OPTS").unwrap_or_default();
        global.insecure_skip_tls_verify |= options.split_whitespace().any(|option| option == "--insecure");
    }
    if global.server.is_some() && global.token.is_none() {
        global.token = given("ARGOCD_AUTH_TOKEN");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argocd_opts_supplies_defaults_and_never_appears_in_errors() {
        let text = "--grpc-web --server hub:7443 --auth-token=secret --insecure=true --redis-name 'a b'";
        let mut global = Global::default();
        apply_default_flags(&mut global, text).unwrap();
        assert_eq!((global.server.as_deref(), global.token.as_deref()), (Some("hub:7443"), Some("secret")));
        assert!(global.insecure_skip_tls_verify);

        let mut global = Global { server: Some("other".to_owned()), ..Global::default() };
        apply_default_flags(&mut global, text).unwrap();
        assert_eq!((global.server.as_deref(), global.token.as_deref()), (Some("other"), None));

        for (text, expected) in [("--plaintext", "uses TLS"), ("secret", "global flags"), ("'secret", "quote")] {
            let message = apply_default_flags(&mut Global::default(), text).unwrap_err().to_string();
            assert!(message.contains(expected) && !message.contains("secret"), "{message}");
        }
    }
}
