//! The history has every sync, even if an agent's reports arrive together.

use super::{status::report, *};
use crate::agents::report_batches::lossless_prefix;

/// Reports a manual sync of v1 and an automated sync of v2, in entries of the chosen lengths. Returns the status.
fn status_after(entry_length: fn(&[(ReceiptSeq, Receipt)]) -> usize) -> Value {
    let mut hub = Hub::running(true);
    hub.operate(json!({"sync": {"prune": true}}));
    hub.target("web", "u1", "v2", true).unwrap();
    let known = hub.state.assignment(&NamespacedName::new("argocd", "web")).unwrap().receipt.clone().unwrap();
    let mut queued = Vec::new();
    for (seq, id, content) in [(2, 1, "v1"), (3, 0, "v2")] {
        let operation = report(id, content, OperationPhase::Succeeded, 20);
        let receipt =
            AssignmentReceipt { applied: Some(operation.bundle), operation: Some(operation), ..known.clone() };
        queued.push((ReceiptSeq(seq), Receipt::V1(receipt)));
    }
    while !queued.is_empty() {
        let length = entry_length(&queued);
        let up_to = queued[length - 1].0;
        let receipts = queued.drain(..length).map(|(_, receipt)| receipt).collect();
        hub.apply(Command::Receipts { cluster: CLUSTER.to_owned(), incarnation: Incarnation(1), up_to, receipts })
            .unwrap();
    }
    hub.object("web").unwrap()["status"].clone()
}

#[test]
fn an_automated_sync_directly_after_a_manual_one_is_recorded() {
    let shown = |status: Value| {
        let newest = status["history"].as_array().unwrap().last().unwrap();
        [newest["revision"].clone(), status["operationState"]["syncResult"]["revision"].clone()]
    };
    assert_eq!(shown(status_after(<[_]>::len)), ["commit-of-v1"; 2], "a shared entry loses the automated sync");
    assert_eq!(shown(status_after(lossless_prefix)), ["commit-of-v2"; 2]);
}
