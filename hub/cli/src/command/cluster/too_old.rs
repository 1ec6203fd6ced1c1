//! Describes an agent that is older than the oldest version that the hubs work with.

use anyhow::Result;
use windlass_formats::command;
use windlass_model::{version::ProductVersion, views::ClusterRef};

use crate::output::Output;

/// Returns the note for the column MESSAGE, if the cluster's agent is too old.
pub(crate) fn note(cluster: ClusterRef<'_>) -> Option<String> {
    Some(format!("agent {} is too old for Windlass {}", cluster.too_old_agent()?, ProductVersion::CURRENT))
}

/// Prints the effect and the next step, if the cluster's agent is too old.
pub(super) fn show(cluster: ClusterRef<'_>, output: &mut Output) -> Result<()> {
    let Some(version) = cluster.too_old_agent() else { return Ok(()) };
    let (current, oldest) = (ProductVersion::CURRENT, ProductVersion::OLDEST_PEER);
    // The hub in use can still be of an earlier version, so the text names the hubs that it is about.
    output.field(
        "Agent",
        &format!(
            "{version} is too old: hubs of {current} send it no changes, and it self-heals the revisions that it has"
        ),
    )?;
    let next_step = if cluster.spec().is_air_gapped() {
        format!(
            "run `{}`, then `windlass-agent upgrade DIR` at the site",
            command!("windlass airgap export --cluster {} --agent-binary FILE -o DIR", cluster.metadata().name())
        )
    } else {
        format!("upgrade the agent to {oldest} or newer in its cluster, with its chart, manifest or binary")
    };
    output.field("Next step", &next_step)
}
