//! Compatibility with scripts written for `argocd`: its environment variables, and its flags that have no effect here.

use clap::Args;

use crate::{args::Global, kubeconfig};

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
