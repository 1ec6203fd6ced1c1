//! The flags of `windlass cluster list` that select clusters by the facts that their agents report.

use clap::Args;
use windlass_formats::semver::{Constraint, Version};
use windlass_model::{resource::ClusterPhase, views::ClusterRef};

#[derive(Args, Debug)]
pub(crate) struct AgentFilter {
    /// List only clusters whose agent has this version or is in this range, such as 0.4.0, '<0.4.0' or '!=0.4.0'
    #[arg(long, value_name = "VERSION", value_parser = Constraint::parse)]
    agent_version: Option<Constraint>,
    /// List only clusters whose agent has not reported that it knows this hub address
    ///
    /// Air-gapped clusters, and clusters without an enrolled agent, are left out.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    missing_hub_address: Option<String>,
}

impl AgentFilter {
    pub(super) fn matches(&self, cluster: ClusterRef<'_>) -> bool {
        let version = Version::parse(cluster.status().facts().agent_version()).ok();
        let has_version = |range: &Constraint| version.as_ref().is_some_and(|version| range.allows(version));
        self.agent_version.as_ref().is_none_or(has_version)
            && self.missing_hub_address.as_ref().is_none_or(|address| may_lack(cluster, address))
    }
}

/// Returns whether a cluster's agent connects to hubs, and is not known to have `address`.
fn may_lack(cluster: ClusterRef<'_>, address: &str) -> bool {
    use ClusterPhase::{AirGapped, Connected, Disconnected, Pending, Revoked, Scheduled};

    match cluster.phase().known() {
        Some(Pending | Revoked | AirGapped) => false,
        Some(Connected | Disconnected | Scheduled) | None => {
            let known = cluster.status().facts().hub_addresses();
            !known.iter().any(|known| known.eq_ignore_ascii_case(address))
        }
    }
}

fn parse_address(text: &str) -> Result<String, &'static str> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok() => {
            Ok(text.to_owned())
        }
        _ => Err("expected HOST:PORT, such as agents.example.com:7443"),
    }
}
