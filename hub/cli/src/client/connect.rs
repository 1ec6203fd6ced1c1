//! Builds a client from the flags, the environment and the kubeconfig.

use std::{
    fs,
    path::Path,
    sync::{Arc, RwLock},
    time::Duration,
};

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use windlass_formats::{command, command_line::CommandLine, json};

use super::{
    ApiError, Client, NAMESPACE, SessionFile,
    failover::{FailoverOutcome, HubFailover},
    members::{MemberCache, ReportedMembers},
};
use crate::{
    args::Global,
    failure::Failure,
    kubeconfig::{self, Files},
};

/// The default port of the hub's API.
const PORT: u16 = 7443;

pub(super) async fn connect(global: &Global) -> Result<Client> {
    let files = Files::find(global.kubeconfig.as_deref());
    // With both a server and a token, the kubeconfig is not needed and may be missing.
    let complete = global.server.is_some() && global.token.is_some();
    let known = match files.load() {
        Ok(config) => config,
        Err(_) if complete => json!({}),
        Err(error) => return Err(error),
    };
    let chosen = choose(global, &known)?;
    let namespace = global.namespace.clone().unwrap_or(chosen.namespace);
    if let Some(session) = SessionFile::of(&chosen.user) {
        // The kube client also runs the exec credential plugin, but it would hide the plugin's error message.
        Box::pin(session.credential(global.request_timeout)).await?;
    }
    let cache = MemberCache::of(&chosen.cluster).filter(|_| global.server.is_none());
    let timeout = global.request_timeout;
    let mut client =
        client_from_entries(&chosen.cluster, &chosen.user, &namespace, &chosen.others, cache, timeout).await?;
    if namespace.is_empty() {
        let default = match client.control_namespace().await {
            // If only this request fails, the command's own request reports the failure.
            Ok(name) => client.tenant().await.ok().flatten().unwrap_or_else(|| name.to_owned()),
            Err(error @ ApiError::Timeout { .. }) => return Err(error.into()),
            // The command's own request reports the failure, or retries.
            Err(_) => NAMESPACE.to_owned(),
        };
        client.namespace = default;
    }
    Ok(client)
}

/// Returns the kubeconfig cluster entry of the selected hub, and the URLs of its failover hubs.
pub(crate) fn selected_hub(global: &Global) -> Result<(Value, Vec<String>)> {
    let chosen = choose(global, &Files::find(global.kubeconfig.as_deref()).load()?)?;
    let cache = MemberCache::of(&chosen.cluster).filter(|_| global.server.is_none());
    let others = with_cached(&chosen.others, cache.as_ref());
    Ok((chosen.cluster, others))
}

/// The starts of printed commands, with the flags that select the hub that this process uses.
#[derive(Debug)]
pub(crate) struct HubCommands {
    pub(crate) kubectl: CommandLine,
    pub(crate) windlass: CommandLine,
}

impl HubCommands {
    pub(crate) fn new(global: &Global) -> Result<Self> {
        let known = Files::find(global.kubeconfig.as_deref()).load().unwrap_or_default();
        let context = choose(global, &known)?.context_name;
        let file = global.kubeconfig.as_ref().map(|path| path.display().to_string());
        let server = global.server.as_deref().map(server_url).transpose()?;
        let command = |program: CommandLine, context: Option<&str>| {
            program
                .with(file.as_ref().map(|file| command!("--kubeconfig {}", file)))
                .with(context.map(|context| command!("--context {}", context)))
                .with(server.as_ref().map(|server| command!("--server {}", server)))
        };
        // Without a context, kubectl would send the credentials of the current cluster.
        let kubectl = command(command!("kubectl"), Some(context.as_deref().unwrap_or(kubeconfig::CONTEXT)));
        Ok(Self { kubectl, windlass: command(command!("windlass"), context.as_deref()) })
    }
}

/// Returns the cached members, which are usually more recent, followed by the hubs in `listed`.
fn with_cached(listed: &[String], cache: Option<&MemberCache>) -> Vec<String> {
    cache.map(MemberCache::load).into_iter().flatten().chain(listed.iter().cloned()).collect()
}

pub(super) async fn client_from_entries(
    cluster: &Value,
    user: &Value,
    namespace: &str,
    others: &[String],
    cache: Option<MemberCache>,
    timeout_seconds: u64,
) -> Result<Client> {
    let mut group = Box::pin(HubFailover::new(cluster, user, &with_cached(others, cache.as_ref()))).await?;
    if let FailoverOutcome::Moved(message) | FailoverOutcome::NoHub(message) = Box::pin(group.fail_over()).await {
        super::print_warning(&message);
    }
    Ok(Client {
        link: Arc::new(RwLock::new(group.link())),
        group: Arc::new(Mutex::new(group)),
        members: Arc::new(ReportedMembers::new(cache)),
        namespace: namespace.to_owned(),
        control_namespace: Arc::default(),
        timeout: Duration::from_secs(timeout_seconds.max(1)),
        is_strict: false,
        warnings: None,
    })
}

/// Converts a hub address (`host`, `host:port` or URL) to a URL.
///
/// # Errors
/// The address is invalid, or it uses plain HTTP to a remote host, which would expose the token.
pub(crate) fn server_url(text: &str) -> Result<String> {
    let bad =
        || Failure::usage(format!("invalid hub address {text:?}: use HOST, HOST:PORT or https://HOST:PORT[/PATH]"));
    let text = text.trim();
    let url = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
    let url = url.trim_end_matches('/').to_owned();
    let uri: http::Uri = url.parse().map_err(|_| bad())?;
    let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(bad)?;
    let path = uri.path().trim_end_matches('/');
    match uri.scheme_str() {
        Some("https") => {
            let port = uri.port_u16().unwrap_or(PORT);
            Ok(format!("https://{host}:{port}{path}"))
        }
        Some("http") if is_loopback(host) => Ok(url),
        Some("http") => {
            Err(Failure::usage(format!("plain HTTP to {host} would send your token unencrypted: use https://")).into())
        }
        _ => Err(bad().into()),
    }
}

/// The connection settings that were selected from the flags and the kubeconfig.
struct ConnectionSettings {
    context_name: Option<String>,
    cluster: Value,
    user: Value,
    namespace: String,
    /// The URLs of the other hubs, for failover.
    others: Vec<String>,
}

fn choose(global: &Global, known: &Value) -> Result<ConnectionSettings> {
    let context_name = match (&global.context, &global.server) {
        (Some(name), _) => Some(name.clone()),
        (None, Some(server)) => {
            let is_verified = !global.insecure_skip_tls_verify && global.ca_file.is_none();
            let same_root = || default_context_with_ca(known).filter(|_| is_verified);
            context_for_server(known, &server_url(server)?).or_else(same_root)
        }
        (None, None) => kubeconfig::choose(known)?,
    };
    let context = match &context_name {
        Some(name) => kubeconfig::entry(known, "contexts", name).ok_or_else(|| unknown_context(known, name))?.clone(),
        None if global.server.is_some() => json!({}),
        None => {
            let message = "no hub is configured: log in with `windlass login HOST:PORT`, or pass --server and --token";
            return Err(Failure::usage(message).into());
        }
    };
    let part = |list: &str, key: &str| {
        kubeconfig::entry(known, list, json::text(&context, &[key])).cloned().unwrap_or_else(|| json!({}))
    };
    let mut cluster = part("clusters", "cluster");
    if let Some(server) = &global.server {
        json::set(&mut cluster, &["server"], json!(server_url(server)?));
    }
    if json::text(&cluster, &["server"]).is_empty() {
        let name = context_name.unwrap_or_default();
        return Err(Failure::usage(format!(
            "kubeconfig context {name:?} does not refer to a cluster with a server address"
        ))
        .into());
    }
    apply_tls_flags(global, &mut cluster)?;
    let user = match &global.token {
        Some(token) => json!({"token": token.trim()}),
        None => part("users", "user"),
    };
    let namespace = json::text(&context, &["namespace"]);
    let others = if global.server.is_none() { kubeconfig::hubs(&context) } else { Vec::new() };
    Ok(ConnectionSettings { context_name, cluster, user, namespace: namespace.to_owned(), others })
}

/// Applies the TLS flags to a kubeconfig cluster entry, overriding its own settings.
fn apply_tls_flags(global: &Global, cluster: &mut Value) -> Result<()> {
    if let Some(path) = &global.ca_file {
        drop(json::remove(cluster, &["certificate-authority"]));
        json::set(cluster, &["certificate-authority-data"], json!(STANDARD.encode(read_pem(path)?)));
    }
    if let Some(name) = &global.tls_server_name {
        json::set(cluster, &["tls-server-name"], json!(name));
    }
    if global.insecure_skip_tls_verify {
        drop(json::remove(cluster, &["certificate-authority"]));
        drop(json::remove(cluster, &["certificate-authority-data"]));
        json::set(cluster, &["insecure-skip-tls-verify"], json!(true));
    }
    Ok(())
}

/// Reads a file and checks that it contains at least one PEM certificate.
pub(crate) fn read_pem(path: &Path) -> Result<Vec<u8>> {
    let pem = fs::read(path).with_context(|| format!("cannot read the certificate file {}", path.display()))?;
    if !pem.windows(MARK.len()).any(|part| part == MARK) {
        let message = format!("{} contains no PEM certificate (-----BEGIN CERTIFICATE-----)", path.display());
        return Err(Failure::usage(message).into());
    }
    Ok(pem)
}

/// Returns the context whose server or failover hubs include `server`. Contexts named `windlass*` are preferred.
fn context_for_server(known: &Value, server: &str) -> Option<String> {
    let serves = |name: &&str| {
        let context = kubeconfig::entry(known, "contexts", name);
        let cluster = context.map_or("", |context| json::text(context, &["cluster"]));
        let url = kubeconfig::entry(known, "clusters", cluster).map_or("", |cluster| json::text(cluster, &["server"]));
        let others = context.map(kubeconfig::hubs).unwrap_or_default();
        !url.is_empty() && (url.trim_end_matches('/') == server || others.iter().any(|other| other == server))
    };
    let mut found: Vec<&str> = kubeconfig::names(known, "contexts").filter(serves).collect();
    found.sort_by_key(|name| !name.starts_with(kubeconfig::CONTEXT));
    found.first().map(|name| (*name).to_owned())
}

/// Returns the default context if it specifies its own CA.
///
/// Its token can safely be sent to another address: only hubs of the same installation have a certificate from that CA.
fn default_context_with_ca(known: &Value) -> Option<String> {
    let name = kubeconfig::choose(known).ok().flatten()?;
    let cluster = json::text(kubeconfig::entry(known, "contexts", &name)?, &["cluster"]);
    let cluster = kubeconfig::entry(known, "clusters", cluster)?;
    let has = |field: &str| !json::text(cluster, &[field]).is_empty();
    (has("certificate-authority-data") || has("certificate-authority")).then_some(name)
}

fn unknown_context(known: &Value, name: &str) -> Failure {
    let names: Vec<&str> = kubeconfig::names(known, "contexts").collect();
    let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Failure::usage(format!("context {name:?} not found in the kubeconfig; available contexts: {names}"))
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

const MARK: &[u8] = b"-----BEGIN CERTIFICATE-----";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_commands_select_the_hub_instead_of_the_current_context() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("my config");
        let contexts = ["prod", "windlass", "other"].map(|name| json!({"name": name, "context": {"cluster": "a"}}));
        let clusters = json!([{"name": "a", "cluster": {"server": "https://a.invalid"}}]);
        fs::write(&file, json!({"current-context": "prod", "contexts": contexts, "clusters": clusters}).to_string())
            .unwrap();
        for (given, expected) in [(None, "windlass"), (Some("other".to_owned()), "other")] {
            let global = Global { kubeconfig: Some(file.clone()), context: given, ..Global::default() };
            let commands = HubCommands::new(&global).unwrap();
            let flags = format!("--kubeconfig '{}' --context {expected}", file.display());
            assert_eq!(
                [commands.kubectl, commands.windlass].map(String::from),
                [format!("kubectl {flags}"), format!("windlass {flags}")]
            );
        }
    }

    #[test]
    fn addresses_become_urls() {
        for (text, expected) in [
            ("hub", "https://hub:7443"),
            ("hub:8443", "https://hub:8443"),
            ("https://hub/", "https://hub:7443"),
            ("hub:443/argocd/", "https://hub:443/argocd"),
            ("[::1]:9", "https://[::1]:9"),
            ("http://127.0.0.1:8080", "http://127.0.0.1:8080"),
        ] {
            assert_eq!(server_url(text).unwrap(), expected);
        }
        for text in ["", "http://hub:7443", "ftp://hub", "a b", "https://"] {
            assert!(server_url(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn the_server_flag_reuses_a_token_only_with_the_ca_of_its_context() {
        let known = json!({
            "contexts": [{"name": "other", "context": {"cluster": "o", "user": "o"}},
                {"name": "windlass", "context": {"cluster": "w", "user": "w", "namespace": "ns"}}],
            "clusters": [{"name": "o", "cluster": {"server": "https://o:7443"}},
                {"name": "w", "cluster": {"server": "https://w:7443", "certificate-authority-data": "UEVN"}}],
            "users": [{"name": "o", "user": {"token": "to"}}, {"name": "w", "user": {"token": "tw"}}],
        });
        let global = |server: &str| Global { server: Some(server.to_owned()), ..Global::default() };
        let chosen = choose(&global("w"), &known).unwrap();
        assert_eq!((chosen.user, chosen.namespace), (json!({"token": "tw"}), "ns".to_owned()));
        let chosen = choose(&global("w2"), &known).unwrap();
        assert_eq!(chosen.user, json!({"token": "tw"}));
        let cluster = json!({"server": "https://w2:7443", "certificate-authority-data": "UEVN"});
        assert_eq!(chosen.cluster, cluster, "only a hub with a certificate from the same CA gets the token");
        let unverified = Global { insecure_skip_tls_verify: true, ..global("unverified") };
        assert_eq!(choose(&unverified, &known).unwrap().user, json!({}), "an unverified server gets no token");
        let missing = Global { context: Some("nope".to_owned()), ..Global::default() };
        assert!(choose(&missing, &known).err().unwrap().to_string().contains("other, windlass"));
        assert!(choose(&Global::default(), &json!({})).err().unwrap().to_string().contains("windlass login"));
    }
}
