//! Reads a list of any size while it arrives, so that the caller keeps only the part that it needs.

use http::{Method, Request};
use http_body_util::BodyExt as _;
use kube::client::Body;
use serde_json::{Deserializer, Value};

use super::{ApiError, Client, MEMBERS_HEADER, RESPONSE_BYTES_MAX};

const START: &[u8] = br#"{"items":["#;
const END: &[u8] = b"]}";

/// A parser for `{"items":[...]}`. It parses the received items at each line break and at the end.
#[derive(Default)]
struct ItemParser {
    unparsed: Vec<u8>,
    has_started: bool,
}

impl Client {
    /// Calls `visit` for each item of the list at an API path. The request timeout applies to each part of the response.
    pub(crate) async fn for_each_item(&self, path: &str, mut visit: impl FnMut(Value)) -> Result<(), ApiError> {
        let request = Request::builder().method(Method::GET).uri(path).header(MEMBERS_HEADER, "1").body(Body::empty());
        let response = self.send_for_stream(path, request).await?;
        let server = self.server();
        self.check_freshness(response.headers(), &server)?;
        let broken = |reason: String| ApiError::Body { server: server.clone(), reason };
        let (mut body, mut parser) = (response.into_body(), ItemParser::default());
        while let Some(frame) = self.with_timeout(body.frame()).await? {
            let frame = frame.map_err(|error| broken(format!("{error}; the hub's log may have the cause")))?;
            parser.push(&frame.into_data().unwrap_or_default(), &mut visit).map_err(broken)?;
        }
        parser.finish(&mut visit).map_err(broken)
    }
}

impl ItemParser {
    fn push(&mut self, chunk: &[u8], visit: &mut impl FnMut(Value)) -> Result<(), String> {
        let (lines, rest) = chunk.split_at(chunk.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
        if !lines.is_empty() {
            self.unparsed.extend_from_slice(lines);
            self.parse(visit)?;
        }
        self.unparsed.extend_from_slice(rest);
        if self.unparsed.len() > RESPONSE_BYTES_MAX {
            return Err(format!("an item of the list exceeds {} MiB", RESPONSE_BYTES_MAX >> 20));
        }
        Ok(())
    }

    fn finish(mut self, visit: &mut impl FnMut(Value)) -> Result<(), String> {
        self.parse(visit)?;
        if self.unparsed.trim_ascii() == END { Ok(()) } else { Err("the list is incomplete".to_owned()) }
    }

    fn parse(&mut self, visit: &mut impl FnMut(Value)) -> Result<(), String> {
        let mut rest = self.unparsed.as_slice();
        if !std::mem::replace(&mut self.has_started, true) {
            rest = rest.strip_prefix(START).ok_or("the response is not a list")?;
        }
        loop {
            rest = rest.strip_prefix(b",").unwrap_or(rest).trim_ascii_start();
            let mut items = Deserializer::from_slice(rest).into_iter();
            let Some(item) = (!rest.starts_with(END)).then(|| items.next()).flatten() else { break };
            visit(item.map_err(|error| error.to_string())?);
            rest = rest.get(items.byte_offset()..).unwrap_or_default();
        }
        self.unparsed = rest.to_vec();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str, chunk_bytes: usize) -> Result<Vec<Value>, String> {
        let (mut parser, mut items) = (ItemParser::default(), Vec::new());
        let mut visit = |item| items.push(item);
        text.as_bytes().chunks(chunk_bytes).try_for_each(|chunk| parser.push(chunk, &mut visit))?;
        parser.finish(&mut visit)?;
        Ok(items)
    }

    #[test]
    fn a_list_is_read_in_any_chunks_and_only_if_it_is_complete() {
        for separator in [",", ",\n"] {
            let text = format!(r#"{{"items":[{{"a":"]}}"}}{separator}{{"b":2}}]}}"#);
            for size in 1..text.len() {
                assert_eq!(read(&text, size), Ok(vec![json!({"a": "]}"}), json!({"b": 2})]));
                assert!(read(&text[..size], 3).is_err(), "{size}");
            }
        }
        assert_eq!(read(r#"{"items":[]}"#, 4), Ok(Vec::new()));
    }
}
