//! Describes log entries for the trace.

use windlass_hub_core::{
    Command, Envelope,
    command::{self, PlannedChange, ReceiptBatch},
};
use windlass_protocol::message::Receipt;
use windlass_rollout::Write;

pub(super) fn describe(envelope: &Envelope) -> String {
    let text = match &envelope.command {
        Command::Stage { plan, part, changes } => format!("stage {plan}/{part}: {}", describe_changes(changes)),
        Command::Activate { rollout, owner, parts, changes, .. } => {
            let changes = describe_changes(changes);
            format!("activate {rollout} of {owner}: {parts} parts and {changes}")
        }
        Command::Write { writes } => {
            let names = writes.iter().map(|write| match write {
                command::Write::Create { key, .. } => format!("create {key}"),
                command::Write::Replace { key, part, .. } => format!("replace {key} {part:?}"),
                command::Write::Delete { key } => format!("delete {key}"),
            });
            names.collect::<Vec<_>>().join(", ")
        }
        Command::Batch { hub, sessions, receipts } => {
            let parts: Vec<String> = receipts.iter().map(describe_receipts).collect();
            format!("batch of hub {hub}: {sessions:?} {}", parts.join("; "))
        }
        Command::Transition { scope, serial, part, .. } => {
            format!("transition {serial} of {}: {}", scope.name, describe_writes(&part.writes))
        }
        other => {
            let text = format!("{other:?}");
            text.chars().take(120).collect()
        }
    };
    format!("{:?} by {}: {text}", envelope.request, envelope.source)
}

fn describe_writes(writes: &[Write]) -> String {
    let shown = writes.iter().filter_map(|write| match write {
        Write::Rollout(id, it) => Some(format!("#{} step {} {:?} {:?}", id.0, it.step, it.stage, it.wait)),
        Write::Member(id, name, it) => Some(format!("#{} {} in step {} {:?}", id.0, name.name, it.step, it.state)),
        Write::Track(name, track, Some(_)) => {
            Some(format!("{} gets {}", name.name, track.running()?.version.bundle.digest.short()))
        }
        _ => None,
    });
    shown.collect::<Vec<_>>().join(", ")
}

fn describe_changes(changes: &[PlannedChange]) -> String {
    changes.iter().map(|planned| planned.change.application.name.as_str()).collect::<Vec<_>>().join(" ")
}

fn describe_receipts(batch: &ReceiptBatch) -> String {
    let ReceiptBatch { cluster, incarnation, up_to, receipts } = batch;
    let names = receipts.iter().map(|receipt| match receipt {
        Receipt::V1(receipt) => format!("{} {:?} {:?}", receipt.application.name, receipt.sync, receipt.health),
        Receipt::V2(receipt, release) => {
            format!("{} {:?} {:?} by its release", receipt.application.name, receipt.sync, release.health)
        }
        Receipt::Ended { application, uid, .. } => {
            format!("{}/{} deleted", application.name, uid.get(..4).unwrap_or_default())
        }
        Receipt::Orphaned { application, .. } => format!("{} orphaned", application.name),
        Receipt::EndFailed { application, .. } => format!("{} deletion failed", application.name),
        Receipt::Checked { application, check, answer, .. } => format!("{} {check}: {answer}", application.name),
    });
    let names = names.collect::<Vec<_>>().join(", ");
    format!("status reports from {cluster}/{incarnation} up to {up_to}: {names}")
}
