//! `windlass`: the command-line client.
//!
//! It is a thin client of the hub's Kubernetes-style API, so `kubectl` can send the same requests with the same
//! kubeconfig. Its only state is a context in that kubeconfig, and it leaves all decisions to the hub. Data is written
//! to stdout, and progress messages and warnings to stderr.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | in which clusters `cluster add` installs an agent | `command/cluster/install/plan.rs` |
//! | whether hubs and agents can follow an upgrade | `command/hub/upgrade.rs` |
//! | whether a write is forecast and confirmed | `forecast.rs` |
//! | which hub the CLI uses | `client/failover.rs`, among the members that it has learned (`client/members.rs`) |
//!
//! The rules of `migrate` and `admin import` are in [`windlass_migrate`].

mod argocd;
mod args;
mod client;
mod command;
#[cfg(feature = "demo")]
mod demo;
mod failure;
mod follow;
mod forecast;
mod help;
mod kubeconfig;
mod manifest;
mod output;
mod patch;
mod private;
mod resource_filter;
mod secret_input;
mod switches;
#[cfg(test)]
mod tests;
mod view;

use std::process::ExitCode;

use clap::FromArgMatches as _;

fn main() -> ExitCode {
    if let Some(code) = windlass_interpreter::serve_if_child().or_else(windlass_interpreter::serve_jsonnet_if_child) {
        return code;
    }
    windlass_transport::install_crypto_provider();
    let words = switches::normalize_boolean_flags(args::command, std::env::args_os());
    let given = match args::command().try_get_matches_from(&words) {
        Ok(given) => given,
        Err(error) => match argocd::explain(&error, &args::command(), &words) {
            Some(advice) => return failure::report(&failure::Failure::usage(advice).into()),
            None => error.exit(),
        },
    };
    let mut arguments = args::Arguments::from_arg_matches(&given).unwrap_or_else(|error| error.exit());
    if args::is_namespace_flag_misused(&given) {
        let words = "--namespace is the namespace of the Application: use --resource-namespace to select a resource by \
             its namespace";
        return failure::report(&failure::Failure::usage(words).into());
    }
    // Also accept the name that matches `ARGOCD_AUTH_TOKEN`, which argocd users expect.
    if arguments.global.token.is_none() {
        arguments.global.token = std::env::var("WINDLASS_AUTH_TOKEN").ok().filter(|token| !token.is_empty());
    }
    if argocd::is_called_as_argocd()
        && let Ok(text) = std::env::var("ARGOCD_OPTS")
        && let Err(error) = argocd::apply_default_flags(&mut arguments.global, &text)
    {
        return failure::report(&error);
    }
    argocd::apply_argocd_variables(&mut arguments.global, |name| std::env::var(name).ok());
    // A hub creates its own async runtime.
    #[cfg(feature = "demo")]
    if let args::Command::DemoHub(options) = &arguments.command {
        return demo::serve(options);
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = match runtime.enable_all().thread_stack_size(windlass_render::STACK_BYTES).build() {
        Ok(runtime) => runtime,
        Err(error) => return failure::report(&anyhow::Error::new(error).context("cannot start the async runtime")),
    };
    let mut output = output::Output::standard();
    match runtime.block_on(command::run(arguments, &mut output)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failure::report(&error),
    }
}
