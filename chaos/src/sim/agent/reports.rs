//! The agent's queue of numbered status reports, which are kept until the hub commits them. A newer report for an
//! assignment replaces the queued one.

use std::collections::BTreeMap;

use windlass_engine::StatusView;
use windlass_formats::time::Millis;
use windlass_model::ids::{NamespacedName, ReceiptSeq};
use windlass_protocol::message::{RECEIPT_MESSAGE_MAX, Receipt};

#[derive(Debug, Default)]
pub(in crate::sim) struct Reports {
    next: u64,
    waiting: BTreeMap<ReceiptSeq, Receipt>,
    told: BTreeMap<NamespacedName, (Receipt, Option<ReceiptSeq>)>,
    failures: BTreeMap<NamespacedName, String>,
}

impl Reports {
    /// Queues a status report if the assignment's status has changed. Returns whether it did.
    pub(super) fn offer(&mut self, view: &StatusView, now: Millis) -> bool {
        let mut receipt = view.receipt(now, None);
        let mut replaced = None;
        let is_its = |told: &Receipt| told.assignment().is_some_and(|told| told.uid == view.uid);
        if let Some((told, waiting)) = self.told.get(&view.application).filter(|(told, _)| is_its(told)) {
            if waiting.is_some() {
                receipt.inherit_worst(told);
            }
            if !receipt.needs_sending_after(told) {
                return false;
            }
            replaced = *waiting;
        }
        if let Some(seq) = replaced {
            self.waiting.remove(&seq);
        }
        let seq = self.push(receipt.clone());
        self.told.insert(view.application.clone(), (receipt, Some(seq)));
        true
    }

    pub(super) fn ended(&mut self, application: &NamespacedName, uid: &str) {
        if let Some((_, Some(seq))) = self.told.remove(application) {
            self.waiting.remove(&seq);
        }
        self.failures.remove(application);
        self.push(Receipt::Ended { application: application.clone(), uid: uid.to_owned(), kept: String::new() });
    }

    pub(super) fn orphaned(&mut self, application: &NamespacedName, uid: &str) {
        self.push(Receipt::Orphaned { application: application.clone(), uid: uid.to_owned() });
    }

    pub(super) fn failing(&mut self, application: &NamespacedName, uid: &str, message: &str) {
        let message: String = message.chars().take(RECEIPT_MESSAGE_MAX).collect();
        if self.failures.get(application) != Some(&message) {
            self.failures.insert(application.clone(), message.clone());
            self.push(Receipt::EndFailed { application: application.clone(), uid: uid.to_owned(), message });
        }
    }

    /// Queues a rollout check result, replacing any queued result of the same check.
    pub(in crate::sim) fn checked(&mut self, answer: Receipt) {
        let subject = |receipt: &Receipt| match receipt {
            Receipt::Checked { application, check, .. } => Some((application.clone(), check.clone())),
            _ => None,
        };
        let own = subject(&answer);
        self.waiting.retain(|_, receipt| subject(receipt).is_none_or(|subject| Some(subject) != own));
        self.push(answer);
    }

    /// Drops the reports up to `up_to`, which the hub has committed. Returns the assignments whose deletion they
    /// confirmed.
    pub(super) fn committed(&mut self, up_to: ReceiptSeq) -> Vec<(NamespacedName, String)> {
        let rest = self.waiting.split_off(&up_to.next());
        let done = std::mem::replace(&mut self.waiting, rest);
        for (_, waiting) in self.told.values_mut() {
            if waiting.is_some_and(|seq| seq <= up_to) {
                *waiting = None;
            }
        }
        let ended = done.into_values().filter_map(|receipt| match receipt {
            Receipt::Ended { application, uid, .. } => Some((application, uid)),
            Receipt::V1(_)
            | Receipt::V2(..)
            | Receipt::Orphaned { .. }
            | Receipt::EndFailed { .. }
            | Receipt::Checked { .. } => None,
        });
        ended.collect()
    }

    /// Returns the queued reports after `cursor` and advances the cursor.
    pub(super) fn upload(&self, cursor: &mut ReceiptSeq) -> Vec<(ReceiptSeq, Receipt)> {
        let receipts: Vec<_> =
            self.waiting.range(cursor.next()..).map(|(seq, receipt)| (*seq, receipt.clone())).collect();
        if let Some((seq, _)) = receipts.last() {
            *cursor = *seq;
        }
        receipts
    }

    fn push(&mut self, receipt: Receipt) -> ReceiptSeq {
        self.next += 1;
        let seq = ReceiptSeq(self.next);
        self.waiting.insert(seq, receipt);
        seq
    }
}
