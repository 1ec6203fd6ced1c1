//! The bytes of a log entry. From state version 9, they are the request ID followed by the envelope with named fields.
//!
//! Invariant: every hub reads the whole command. A field that a hub of the earlier release would drop never enters the
//! log, because that hub's state would diverge. So a new field needs no switch of its own.

use windlass_protocol::codec::{self, CodecError, Layout};

use super::{Command, ENVELOPE_BYTES_MAX, Envelope};
use crate::{State, feature::Feature};

/// The size of the request ID. Both layouts start with it, so the tag of the named layout follows it.
const REQUEST_ID_BYTES: usize = 16;

/// The reason why a command cannot become a log entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    #[error("some hubs run an earlier Windlass version, which cannot store this request: upgrade all hubs first")]
    NeedsUpgrade,
    #[error(transparent)]
    Codec(#[from] CodecError),
}

impl State {
    /// Returns the layout of new log entries and snapshot records.
    #[must_use]
    pub fn layout(&self) -> Layout {
        if self.has(Feature::NamedFields) { Layout::Named } else { Layout::Positional }
    }
}

impl Envelope {
    /// Returns the log entry of this envelope.
    ///
    /// # Errors
    /// Fails if the entry is too large, or if the layout has no room for one of its fields.
    pub fn encode(&self, layout: Layout) -> Result<Vec<u8>, EncodeError> {
        match layout {
            Layout::Named => {
                let named = layout.encode(self, ENVELOPE_BYTES_MAX - REQUEST_ID_BYTES)?;
                Ok([self.request.0.as_slice(), &named].concat())
            }
            Layout::Positional => {
                let entry = layout.encode(self, ENVELOPE_BYTES_MAX)?;
                let is_whole = self.has_only_reports() || Self::decode(&entry)? == *self;
                if is_whole { Ok(entry) } else { Err(EncodeError::NeedsUpgrade) }
            }
        }
    }

    /// Reads a log entry of any state version.
    ///
    /// # Errors
    /// Fails if the entry is damaged or has an unknown command.
    pub fn decode(entry: &[u8]) -> Result<Self, CodecError> {
        let rest = entry.get(REQUEST_ID_BYTES..).unwrap_or_default();
        match Layout::of(rest) {
            Layout::Named => Layout::Named.decode(rest),
            Layout::Positional => codec::from_bytes(entry, ENVELOPE_BYTES_MAX),
        }
    }

    /// Returns the entry that this hub may append for a hub of a later release, whose commands can have further fields.
    ///
    /// # Errors
    /// Fails if this hub would lose a part of the command.
    pub fn accept_from_newer_hub(entry: &[u8], layout: Layout) -> Result<Vec<u8>, EncodeError> {
        let envelope = Self::decode(entry).map_err(|_| EncodeError::NeedsUpgrade)?;
        let own = envelope.encode(layout)?;
        if own == entry || envelope.has_only_reports() { Ok(own) } else { Err(EncodeError::NeedsUpgrade) }
    }

    /// Returns whether the command comes from agents. Without its new fields it equals that of older agents, and a refusal
    /// would stop the status of a whole hub.
    const fn has_only_reports(&self) -> bool {
        matches!(self.command, Command::Batch { .. } | Command::Receipts { .. })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use windlass_formats::time::Millis;
    use windlass_model::{
        ids::{Digest, NamespacedName, RequestId},
        version::ProductVersion,
    };
    use windlass_protocol::message::BundleRef;

    use super::*;
    use crate::command::InitialBundle;

    fn envelope(command: Command) -> Envelope {
        let (subject, source) = ("hub".to_owned(), String::new());
        // The ID looks like the tag of the named layout.
        Envelope {
            request: RequestId([0xFF; 16]),
            subject,
            source,
            proposed_at: Millis(1),
            preconditions: vec![],
            command,
        }
    }

    fn with_bundle(min_agent_version: Option<ProductVersion>) -> Envelope {
        let bundle = BundleRef { min_agent_version, ..BundleRef::new(Digest::of(b""), "c1".to_owned()) };
        let joined = InitialBundle { application: NamespacedName::new("argocd", "shop"), uid: "u".to_owned(), bundle };
        envelope(Command::Join { joined: vec![joined] })
    }

    #[test]
    fn a_new_field_waits_until_all_hubs_can_store_it() {
        let (old, new) = (with_bundle(None), with_bundle(Some(ProductVersion::CURRENT)));
        for (envelope, layout) in [(&old, Layout::Positional), (&old, Layout::Named), (&new, Layout::Named)] {
            assert_eq!(Envelope::decode(&envelope.encode(layout).unwrap()).as_ref(), Ok(envelope));
        }
        assert_eq!(new.encode(Layout::Positional), Err(EncodeError::NeedsUpgrade));
    }

    #[test]
    fn a_leader_refuses_unknown_fields_except_in_status_reports() {
        let accept = |envelope: &Envelope, edit: fn(&mut Value)| {
            let mut fields = json!(envelope);
            edit(&mut fields);
            let entry = [&[0; 16][..], &Layout::Named.encode(&fields, 10_000).unwrap()].concat();
            Envelope::accept_from_newer_hub(&entry, Layout::Named)
        };
        let known = with_bundle(None).encode(Layout::Named).unwrap();
        assert_eq!(Envelope::accept_from_newer_hub(&known, Layout::Named), Ok(known));
        let unknown_field = accept(&with_bundle(None), |it| it["command"]["Join"]["reason"] = json!("new"));
        assert_eq!(unknown_field, Err(EncodeError::NeedsUpgrade));
        assert_eq!(accept(&with_bundle(None), |it| it["command"] = json!("Later")), Err(EncodeError::NeedsUpgrade));

        let batch = envelope(Command::Batch { hub: 1, sessions: vec![], receipts: vec![] });
        assert_eq!(accept(&batch, |it| it["command"]["Batch"]["load"] = json!(1)), batch.encode(Layout::Named));
    }
}
