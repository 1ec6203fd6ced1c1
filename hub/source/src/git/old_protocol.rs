//! Servers that speak only version 0 or 1 of Git's protocol, made fit for gix.
//!
//! gix refuses one without `multi_ack_detailed`. That capability only changes the answers to `have`, so a fetch that sends none can do
//! without: gix is told that it is there, and the server is not asked for it.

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

const DETAILED: &str = "multi_ack_detailed";

/// A transport to a server of any age.
pub(crate) struct Dialect<'a> {
    inner: Box<dyn Transport>,
    /// Set by the handshake where the capability is missing. If it is set before, the caller has seen to it that no `have` is sent.
    is_terse: &'a Cell<bool>,
    /// What the next request asks for instead.
    substitute: Option<&'static str>,
}

impl<'a> Dialect<'a> {
    pub(crate) fn new(inner: Box<dyn Transport>, is_terse: &'a Cell<bool>) -> Self {
        Self { inner, is_terse, substitute: None }
    }
}

impl TransportWithoutIO for Dialect<'_> {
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

impl Transport for Dialect<'_> {
    fn handshake<'p>(
        &mut self,
        service: Service,
        parameters: &'p [(&'p str, Option<&'p str>)],
    ) -> Result<SetServiceResponse<'_>, Error> {
        let mut answer = self.inner.handshake(service, parameters)?;
        if answer.actual_protocol == Protocol::V2 {
            return Ok(answer);
        }
        // gix asks for all that is offered, and with this one a depth of 1 means the whole history.
        let offered = answer.capabilities.iter().filter(|one| one.name() != "deepen-relative");
        let mut words: Vec<String> = offered
            .map(|one| one.value().map_or_else(|| one.name().to_string(), |value| format!("{}={value}", one.name())))
            .collect();
        if !answer.capabilities.contains(DETAILED) && self.is_terse.replace(true) {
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

/// Rewrites the first packet of a request, which names the capabilities.
struct FirstWant<W> {
    to: W,
    /// Until it is complete.
    line: Option<Vec<u8>>,
    substitute: &'static str,
}

impl<W: Write> Write for FirstWant<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(line) = &mut self.line else { return self.to.write(bytes) };
        line.extend_from_slice(bytes);
        // Four digits say how long a packet is, with themselves.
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
