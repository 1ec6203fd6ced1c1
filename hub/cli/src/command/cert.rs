//! `windlass cert`: manages the SSH host keys and TLS CA certificates of repository servers.

use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;
use windlass_formats::json;
use windlass_model::repository_settings::{
    certificates::{
        self, HostKey as _, HostKeyConflict, HostOverlap, KNOWN_HOSTS_CONFIG_MAP, TLS_CERTS_CONFIG_MAP, TlsConflict,
    },
    config_map::ConfigData,
};
use windlass_source::KnownHost;
use windlass_transport::subjects;

use super::{
    list::{self, Columns},
    trusted,
};
use crate::{
    client::{Client, WriteRequest},
    failure::Failure,
    forecast::{WriteFlags, Writer},
    output::{ListFormat, Output},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    /// Add SSH host keys, in the format that `ssh-keyscan` prints
    AddSsh {
        #[command(flatten)]
        input: Input,
        /// Accepted for argocd compatibility; several keys are always allowed
        #[arg(long)]
        batch: bool,
    },
    /// Add the CA certificates (PEM) to trust for an HTTPS repository server
    AddTls {
        /// Host name of the server, without a port
        host: String,
        #[command(flatten)]
        input: Input,
    },
    /// List SSH host keys and TLS certificates
    #[command(visible_alias = "ls")]
    List {
        /// List only entries whose host name matches this pattern
        #[arg(long, value_name = "PATTERN", default_value = "*")]
        hostname_pattern: String,
        #[command(flatten)]
        filter: Filter,
        /// Column to sort by
        #[arg(long, value_parser = ["hostname", "type"], default_value = "hostname")]
        sort: String,
        /// Output format
        #[arg(short, long, value_enum, default_value = "table", hide_default_value = true)]
        output: ListFormat,
    },
    /// Remove the SSH host keys and TLS certificates of a server
    #[command(visible_alias = "remove")]
    Rm {
        /// Host name of the server, or a pattern
        host: String,
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        write: WriteFlags,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Input {
    /// File to read [default: standard input]
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Replace the server's existing keys or certificates
    #[arg(long)]
    upsert: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Filter {
    /// Select only entries of this type
    #[arg(long, value_enum)]
    cert_type: Option<Type>,
    /// Select only SSH keys with this algorithm, such as ssh-ed25519
    #[arg(long, value_name = "ALGORITHM")]
    cert_sub_type: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Type {
    Ssh,
    Https,
}

impl Filter {
    fn ssh(&self, pattern: &str, key: &KnownHost) -> bool {
        let names = key.names();
        // A hashed host name cannot be matched by a pattern, only by the exact name.
        let is_named = names == pattern
            || (names.starts_with('|') && key.is_for(pattern))
            || names.split(',').any(|name| KnownHost::fits(pattern, name));
        self.cert_type != Some(Type::Https)
            && is_named
            && self.cert_sub_type.as_ref().is_none_or(|wanted| *wanted == key.algorithm())
    }

    fn https(&self, pattern: &str, host: &str) -> bool {
        self.cert_type != Some(Type::Ssh) && self.cert_sub_type.is_none() && KnownHost::fits(pattern, host)
    }
}

pub(crate) async fn run(client: &Client, command: Cert, output: &mut Output) -> Result<()> {
    match command {
        Cert::AddSsh { input, batch: _ } => add_ssh(client, &input, output).await,
        Cert::AddTls { host, input } => add_tls(client, &host.to_lowercase(), &input, output).await,
        Cert::List { hostname_pattern, filter, sort, output: format } => {
            let mut shown = find(client, &hostname_pattern, &filter).await?;
            let text = |one: &Value, field: &str| json::text(one, &[field]).to_owned();
            shown.sort_by_key(|one| text(one, if sort == "type" { "certType" } else { "serverName" }));
            let columns = Columns { narrow: &["HOSTNAME", "TYPE", "SUBTYPE", "INFO"], wide: &[] };
            let row = |one: &Value| {
                ["serverName", "certType", "certSubType", "certInfo"].map(|field| text(one, field)).into()
            };
            list::print(output, format, &columns, shown, |one| text(one, "serverName"), row)
        }
        Cert::Rm { host, filter, write } => Box::pin(remove(write.writer(client, output), &host, &filter)).await,
    }
}

async fn add_ssh(client: &Client, input: &Input, output: &mut Output) -> Result<()> {
    let (bytes, name) = trusted::input(input.from.as_deref())?;
    let (text, mut given) = (String::from_utf8_lossy(&bytes), Vec::new());
    for (line, number) in
        text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
    {
        let key = KnownHost::parse(line)
            .with_context(|| format!("{name}:{number}: expected HOST TYPE KEY, as printed by `ssh-keyscan`"))?;
        ensure!(
            !line.starts_with("@cert-authority"),
            "{name}:{number}: @cert-authority lines are not supported; add the keys of the hosts instead"
        );
        given.push((key, line.to_owned()));
    }
    ensure!(!given.is_empty(), "{name} contains no SSH host keys");
    let change = |data: &mut ConfigData| {
        certificates::add_host_keys(data, &given, HostOverlap::AnyName, input.upsert).map_err(
            |HostKeyConflict { names, algorithm }| {
                anyhow!("{names} already has a different host key of type {algorithm}: pass --upsert to replace it")
            },
        )
    };
    let count = trusted::edit(client, KNOWN_HOSTS_CONFIG_MAP, change).await?;
    output.line(format!("Successfully created {count} SSH known host entries"))
}

async fn add_tls(client: &Client, host: &str, input: &Input, output: &mut Output) -> Result<()> {
    if !certificates::is_tls_host(host) {
        return Err(Failure::usage(format!(
            "invalid server name {host:?}: specify a host name without a scheme or port"
        ))
        .into());
    }
    let (bytes, name) = trusted::input(input.from.as_deref())?;
    let pem = String::from_utf8_lossy(&bytes);
    let count =
        subjects::of(&pem).with_context(|| format!("{name} must contain PEM certificates and no private keys"))?.len();
    let change = |data: &mut ConfigData| {
        certificates::add_tls(data, host, &pem, input.upsert)
            .map_err(|TlsConflict| anyhow!("{host} already has different certificates: pass --upsert to replace them"))
    };
    trusted::edit(client, TLS_CERTS_CONFIG_MAP, change).await?;
    output.line(format!("Created entry for repository server {host} with {count} PEM certificates"))
}

/// Returns the matching SSH keys and TLS certificates in the format of Argo CD's `RepositoryCertificate`.
async fn find(client: &Client, pattern: &str, filter: &Filter) -> Result<Vec<Value>> {
    let keys: Vec<KnownHost> = certificates::host_keys(&trusted::read(client, KNOWN_HOSTS_CONFIG_MAP).await?);
    let mut found: Vec<Value> = keys.iter().filter(|key| filter.ssh(pattern, key)).map(KnownHost::to_argo).collect();
    for (host, pem) in
        trusted::read(client, TLS_CERTS_CONFIG_MAP).await?.iter().filter(|(host, _)| filter.https(pattern, host))
    {
        for subject in subjects::of(pem).unwrap_or_else(|| vec!["cannot be read".to_owned()]) {
            found.push(certificates::tls_to_argo(host, "x509", &subject));
        }
    }
    Ok(found)
}

async fn remove(mut writer: Writer<'_>, pattern: &str, filter: &Filter) -> Result<()> {
    let client = writer.client;
    if pattern == "*" {
        return Err(Failure::usage(
            "the pattern * would remove all keys and certificates: specify a host name or a narrower pattern",
        )
        .into());
    }
    let found = find(client, pattern, filter).await?;
    ensure!(!found.is_empty(), "no SSH key or TLS certificate matches {pattern}: see `windlass cert list`");
    let ssh = |data: &mut ConfigData| Ok(certificates::remove_host_keys(data, |key| filter.ssh(pattern, key)));
    let https = |data: &mut ConfigData| {
        data.retain(|host, _| !filter.https(pattern, host));
        Ok(())
    };
    if writer.is_reviewing() {
        let (of_ssh, _) = trusted::request(client, KNOWN_HOSTS_CONFIG_MAP, ssh).await?;
        let (of_https, ()) = trusted::request(client, TLS_CERTS_CONFIG_MAP, https).await?;
        writer.review(&Vec::from_iter(of_ssh.into_iter().chain(of_https))).await?;
    }
    let mut send = async |request: &WriteRequest| writer.send(request).await;
    trusted::edit_with(client, KNOWN_HOSTS_CONFIG_MAP, ssh, &mut send).await?;
    trusted::edit_with(client, TLS_CERTS_CONFIG_MAP, https, &mut send).await?;
    found.iter().try_for_each(|one| {
        writer.output.line(format!("Removed cert for {} of type {}", one["serverName"], one["certSubType"]))
    })
}
