//! Lets gix fetch from servers that support only version 0 or 1 of the Git protocol.
//!
//! gix rejects a server without the `multi_ack_detailed` capability. That capability only affects the responses to
//! `have` lines, so a fetch that sends none does not need it. This adapter reports the capability to gix and removes it
//! from the request.

use std::{
    any::Any,
    borrow::Cow,
    cell::Cell,
    io::{self, Write},
};

use gix::{
    bstr::{BStr, ByteSlice as _},
    protocol::transport::{
        Protocol, Service,
        client::{
            Capabilities, Error, MessageKind, TransportWithoutIO, WriteMode,
            blocking_io::{RequestWriter, SetServiceResponse, Transport},
        },
    },
};

use crate::{SourceError, network::guard::Guard};

const DETAILED: &str = "multi_ack_detailed";

/// A Git transport wrapper that adapts the capabilities of protocol v0 and v1 servers for gix.
pub(crate) struct CompatTransport<'a> {
    inner: Box<dyn Transport>,
    guard: &'a Guard,
    /// Set by the handshake if the server lacks `multi_ack_detailed`. If it is already set, this is a retry in which
    /// the caller has disabled `have` lines.
    lacks_detailed_acks: &'a Cell<bool>,
    /// The string that replaces `multi_ack_detailed` in the next request.
    substitute: Option<&'static str>,
}

impl<'a> CompatTransport<'a> {
    pub(crate) fn new(inner: Box<dyn Transport>, guard: &'a Guard, is_terse: &'a Cell<bool>) -> Self {
        Self { inner, guard, lacks_detailed_acks: is_terse, substitute: None }
    }
}

impl TransportWithoutIO for CompatTransport<'_> {
    fn to_url(&self) -> Cow<'_, BStr> {
        self.inner.to_url()
    }

    fn connection_persists_across_multiple_requests(&self) -> bool {
        self.inner.connection_persists_across_multiple_requests()
    }

    fn configure(&mut self, config: &dyn Any) -> gix::Result {
        self.inner.configure(config)
    }
}

impl Transport for CompatTransport<'_> {
    fn handshake<'p>(
        &mut self,
        service: Service,
        parameters: &'p [(&'p str, Option<&'p str>)],
    ) -> Result<SetServiceResponse<'_>, Error> {
        let mut answer = self.inner.handshake(service, parameters)?;
        if answer.capabilities.capability("object-format").is_some_and(|it| it.value().is_some_and(|it| it == "sha256"))
        {
            // gix then fails on the first object ID, and the guard's error replaces its message.
            self.guard.fail(SourceError::sha256_repository(self.guard.label()));
        }
        if answer.actual_protocol == Protocol::V2 {
            return Ok(answer);
        }
        // gix requests every capability that is offered, and with `deepen-relative` a depth of 1 fetches the whole
        // history.
        let offered = answer.capabilities.iter().filter(|one| one.name() != "deepen-relative");
        let mut words: Vec<String> = offered
            .map(|one| one.value().map_or_else(|| one.name().to_string(), |value| format!("{}={value}", one.name())))
            .collect();
        if !answer.capabilities.contains(DETAILED) && self.lacks_detailed_acks.replace(true) {
            self.substitute = Some(if answer.capabilities.contains("multi_ack") { " multi_ack" } else { "" });
            words.retain(|word| word != "no-done");
            words.push(DETAILED.to_owned());
        }
        if let Ok((capabilities, _)) = Capabilities::from_bytes(format!("\0{}", words.join(" ")).as_bytes()) {
            answer.capabilities = capabilities;
        }
        Ok(answer)
    }

    fn request(&mut self, mode: WriteMode, end: MessageKind, trace: bool) -> Result<RequestWriter<'_>, Error> {
        let request = self.inner.request(mode, end, trace)?;
        let Some(substitute) = self.substitute.take() else { return Ok(request) };
        let (to, reader) = request.into_parts();
        Ok(RequestWriter::new_from_bufread(
            FirstWant { to, line: Some(Vec::new()), substitute },
            reader,
            mode,
            end,
            trace,
        ))
    }
}

/// A writer that rewrites the first packet of a request, which lists the client's capabilities.
struct FirstWant<W> {
    to: W,
    /// The buffered start of the first packet. `None` once that packet has been written.
    line: Option<Vec<u8>>,
    substitute: &'static str,
}

impl<W: Write> Write for FirstWant<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(line) = &mut self.line else { return self.to.write(bytes) };
        line.extend_from_slice(bytes);
        // A packet starts with its length as four hex digits, which count towards the length.
        let length = line.get(..4).and_then(|digits| usize::from_str_radix(digits.to_str().ok()?, 16).ok());
        if let Some((packet, rest)) = length.and_then(|length| line.split_at_checked(length)) {
            if let Some(text) = packet.get(4..) {
                let text = text.replace(format!(" {DETAILED}"), self.substitute);
                write!(self.to, "{:04x}{}", text.len() + 4, text.as_bstr())?;
            }
            self.to.write_all(rest)?;
            self.line = None;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
