//! The counters of this hub's most expensive operations. Unlike CPU time, they do not depend on the machine.

use std::fmt;

use windlass_hub_core::work::ObjectWork;
use windlass_hub_state::blobs::Bundles;
use windlass_metrics::Exposition;

pub(super) fn write(out: &mut Exposition<'_>, bundles: &Bundles) -> fmt::Result {
    let blobs = bundles.activity();
    let counters = [
        ("windlass_object_parses_total", "The parses of the JSON of stored objects.", ObjectWork::Parse.total()),
        ("windlass_status_rebuilds_total", "The statuses that were rebuilt.", ObjectWork::StatusRebuild.total()),
        ("windlass_blob_reads_total", "The manifests and detailed statuses that were read from disk.", blobs.reads),
        ("windlass_blob_fsyncs_total", "The fsync calls for new manifests and detailed statuses.", blobs.fsyncs),
        ("windlass_log_fsyncs_total", "The fsync calls for writes to the Raft log.", windlass_store::journal_fsyncs()),
    ];
    counters.into_iter().try_for_each(|(name, help, count)| out.counters(name, help)?.add(&[], count))
}
