//! Decides which of an agent's status reports may share a log entry.
//!
//! Within one entry, `State::apply` ignores the automated syncs that follow the result of a requested sync, so that
//! watchers see that result. An agent reports the end of a sync only once, so such a report needs an entry of its own.

use std::collections::BTreeSet;

use windlass_model::ids::ReceiptSeq;
use windlass_protocol::message::Receipt;

/// Returns how many of the leading reports one entry can apply without losing the result of a sync.
#[must_use]
pub fn lossless_prefix(receipts: &[(ReceiptSeq, Receipt)]) -> usize {
    let mut with_requested_result = BTreeSet::new();
    for (index, (_, receipt)) in receipts.iter().enumerate() {
        let Some(report) = receipt.assignment() else { continue };
        let Some(operation) = &report.operation else { continue };
        if !operation.phase.is_final() {
            continue;
        }
        if operation.id.is_some() {
            with_requested_result.insert(&report.application);
        } else if with_requested_result.contains(&report.application) {
            return index;
        }
    }
    receipts.len()
}
