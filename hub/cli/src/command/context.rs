//! `windlass context` and `windlass logout`: manage the contexts in the kubeconfig.

use std::path::Path;

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use clap::Args;
use serde_json::{Value, json};
use windlass_formats::json;

use crate::{
    args::Global,
    client::{Client, SessionFile},
    failure::Failure,
    kubeconfig::{self, Files},
    output::{Document, ListFormat, Output, Table},
};

#[derive(Args, Debug)]
pub(crate) struct Context {
    /// Context to switch to; omit it or pass `list` to list all contexts
    #[arg(value_name = "CONTEXT")]
    name: Option<String>,
    /// Delete the context instead of switching to it
    #[arg(long, requires = "name")]
    delete: bool,
    /// Skip the confirmation prompt of --delete
    #[arg(short, long, requires = "delete")]
    yes: bool,
    /// Output format of the list
    #[arg(short, long, value_enum, default_value = "table", hide_default_value = true)]
    output: ListFormat,
}

#[derive(Args, Debug)]
pub(crate) struct Logout {
    /// Context name or hub address to log out from [default: the context that other commands use]
    #[arg(value_name = "CONTEXT")]
    name: Option<String>,
    /// Skip the confirmation prompt, and remove the credentials even if the hub is unreachable
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(global: &Global, options: &Context, output: &mut Output) -> Result<()> {
    let files = Files::find(global.kubeconfig.as_deref());
    match options.name.as_deref() {
        None => list(&files.load()?, options.output, output),
        Some("list") if !options.delete => list(&files.load()?, options.output, output),
        Some(name) => {
            let target = files.target()?;
            let mut config = kubeconfig::read(&target)?.unwrap_or_default();
            let name = kubeconfig::resolve_context(&config, Some(name))?;
            if options.delete {
                if !options.yes && !confirm_credential_removal(&config, &name, &target, output)? {
                    return Ok(());
                }
                if let Some(session) = kubeconfig::user(&config, &name).and_then(SessionFile::of) {
                    abandon(&session, global, output).await?;
                }
                if has_id_token(&config, &name) {
                    abandon_id_token(&config, &name, global, output).await;
                }
                kubeconfig::remove(&mut config, &name);
                kubeconfig::write(&target, &config)?;
                return output.line(format!("Context '{name}' deleted"));
            }
            if json::text(&config, &["current-context"]) == name && used(&config) == name {
                return output.line(format!("Already at context '{name}'"));
            }
            kubeconfig::mark(&mut config, &name);
            kubeconfig::switch(&mut config, &name);
            kubeconfig::write(&target, &config)?;
            output.line(format!("Switched to context '{name}'"))
        }
    }
}

fn list(config: &Value, format: ListFormat, output: &mut Output) -> Result<()> {
    let used = used(config);
    let rows: Vec<Value> = kubeconfig::names(config, "contexts")
        .map(|name| {
            let context = kubeconfig::entry(config, "contexts", name).cloned().unwrap_or_default();
            let cluster = kubeconfig::entry(config, "clusters", json::text(&context, &["cluster"]));
            let server = cluster.map(|cluster| json::text(cluster, &["server"])).unwrap_or_default();
            json!({"name": name, "server": server, "current": name == used})
        })
        .collect();
    match format {
        ListFormat::Json => output.document(Document::Json, &Value::Array(rows)),
        ListFormat::Yaml => output.document(Document::Yaml, &Value::Array(rows)),
        ListFormat::Name => rows.iter().try_for_each(|row| output.line(json::text(row, &["name"]))),
        ListFormat::Table | ListFormat::Wide => {
            let mut table = Table::new(&["CURRENT", "NAME", "SERVER"]);
            for row in &rows {
                let mark = if row["current"] == json!(true) { "*" } else { "" };
                table.row([mark, json::text(row, &["name"]), json::text(row, &["server"])]);
            }
            output.table(&table)
        }
    }
}

/// Returns the context that commands use by default, or an empty string if there is none or the choice is ambiguous.
fn used(config: &Value) -> String {
    kubeconfig::choose(config).ok().flatten().unwrap_or_default()
}

/// Ends the session of a context and removes its credentials. The hub's address is kept, so that `relogin` works.
pub(crate) async fn logout(global: &Global, options: &Logout, output: &mut Output) -> Result<()> {
    let target = Files::find(global.kubeconfig.as_deref()).target()?;
    let mut config = kubeconfig::read(&target)?.unwrap_or_default();
    let named = options.name.as_deref().or(global.context.as_deref());
    let name = match named.and_then(|server| context_for_server(&config, server)) {
        Some(name) => name,
        None => kubeconfig::resolve_context(&config, named)?,
    };
    if !options.yes && !confirm_credential_removal(&config, &name, &target, output)? {
        return Ok(());
    }
    match kubeconfig::user(&config, &name).and_then(SessionFile::of) {
        Some(session) if options.yes => abandon(&session, global, output).await?,
        Some(session) => {
            session
                .end(global.request_timeout)
                .await
                .context("cannot end the session on the hub (pass --yes to remove the local credentials anyway)")?;
            session.delete_file()?;
        }
        None if has_id_token(&config, &name) && options.yes => abandon_id_token(&config, &name, global, output).await,
        None if has_id_token(&config, &name) => revoke_id_token(&config, &name, global)
            .await
            .context("cannot revoke the ID token on the hub (pass --yes to remove the local credentials anyway)")?,
        None if kubeconfig::user(&config, &name).is_some_and(|user| user.get("token").is_some()) => output.print_message(
            "Warning: the token is removed from the kubeconfig, but it is not revoked. Delete an account's token with \
             `windlass account delete-token`.",
        ),
        None => {}
    }
    if !kubeconfig::set_user(&mut config, &name, &json!({})) {
        return Err(Failure::new(format!("context '{name}' has no user to log out")).into());
    }
    kubeconfig::write(&target, &config)?;
    output.line(format!("Logged out from '{name}'"))
}

/// Deletes a session file. Tries to end the session on the hub first, and only warns if that fails.
pub(super) async fn abandon(session: &SessionFile, global: &Global, output: &mut Output) -> Result<()> {
    if let Err(error) = session.end(global.request_timeout).await {
        output.print_message(format!(
            "Warning: cannot end the old session on the hub, so it stays valid until it expires: {error:#}"
        ));
    }
    session.delete_file()
}

/// Returns whether a context's token is a JWT of an identity provider. The hub signs its own tokens with HS256, and other
/// users may share those.
fn has_id_token(config: &Value, name: &str) -> bool {
    let token = kubeconfig::user(config, name).map(|user| json::text(user, &["token"])).unwrap_or_default();
    let header = token.split_once('.').and_then(|(header, _)| URL_SAFE_NO_PAD.decode(header).ok());
    let header: Value = serde_json::from_slice(&header.unwrap_or_default()).unwrap_or_default();
    !matches!(json::text(&header, &["alg"]), "" | "HS256")
}

/// Signs out with the token of a context, at that context's hub.
async fn revoke_id_token(config: &Value, name: &str, global: &Global) -> Result<()> {
    let context = kubeconfig::entry(config, "contexts", name).unwrap_or(&Value::Null);
    let cluster = kubeconfig::entry(config, "clusters", json::text(context, &["cluster"])).unwrap_or(&Value::Null);
    let (user, others) = (kubeconfig::user(config, name).unwrap_or(&Value::Null), kubeconfig::hubs(context));
    let client = Client::from_kubeconfig_entries(cluster, user, &others, global.request_timeout).await?;
    client.delete("/auth/session", &json!({})).await?;
    Ok(())
}

/// Like [`revoke_id_token`], but only warns if that fails.
async fn abandon_id_token(config: &Value, name: &str, global: &Global, output: &mut Output) {
    if let Err(error) = revoke_id_token(config, name, global).await {
        output.print_message(format!(
            "Warning: cannot revoke the ID token on the hub, so it stays valid until it expires: {error:#}"
        ));
    }
}

/// Returns whether a context's credentials may be deleted. Prompts first if they may be the only copy, such as the
/// token that `windlass-hub init` wrote.
fn confirm_credential_removal(config: &Value, name: &str, file: &Path, output: &mut Output) -> Result<bool> {
    if !kubeconfig::may_have_only_copy(config, name) {
        return Ok(true);
    }
    let question = format!(
        "The token of context '{name}' was not saved by `windlass login`, so {} may contain the only copy of that \
         token. Delete the token?",
        file.display()
    );
    let agreed = output.confirm(&question)?;
    if !agreed {
        output.print_message(format!("cancelled: context '{name}' was not changed"));
    }
    Ok(agreed)
}

/// Returns the context for the hub address `server`. Returns `None` if `server` is itself the name of a context.
fn context_for_server(config: &Value, server: &str) -> Option<String> {
    if kubeconfig::entry(config, "contexts", server).is_some() {
        return None;
    }
    let url = crate::client::server_url(server).ok()?;
    let serves = |name: &&str| {
        let cluster = kubeconfig::entry(config, "contexts", name).map(|context| json::text(context, &["cluster"]));
        let cluster = cluster.and_then(|cluster| kubeconfig::entry(config, "clusters", cluster));
        cluster.is_some_and(|cluster| json::text(cluster, &["server"]) == url)
    };
    kubeconfig::names(config, "contexts").find(serves).map(str::to_owned)
}
