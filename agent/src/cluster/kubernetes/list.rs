//! Parses list responses item by item as they arrive. The API server limits a page by object count, not by size, so a
//! whole page is never kept in memory.

use http_body_util::BodyExt as _;
use kube::{api::ListParams, core::Request};
use windlass_engine::{Packed, packed::CanonicalJson};

use super::{KubernetesCluster, Page, collection, pack_live};
use crate::cluster::{ClusterError, ResourceType};

/// The nesting depth of the array `items`, which is the only array at the top level of a list.
const ITEMS_DEPTH: usize = 2;

impl KubernetesCluster {
    /// Returns the matching objects, each passed through `reduce`.
    pub(super) async fn list_objects(
        &self,
        resource: &ResourceType,
        namespace: &str,
        selector: &str,
        reduce: fn(Packed) -> Packed,
    ) -> Result<Vec<Packed>, ClusterError> {
        let mut objects = Vec::new();
        let mut params = self.list_params(selector);
        loop {
            let (page, next) = self.list_page(resource, namespace, &params, reduce).await?;
            objects.extend(page);
            match next {
                PageEnd::Continue(token) => params = params.continue_token(&token),
                PageEnd::Last { .. } => return Ok(objects),
            }
        }
    }

    pub(super) fn list_params(&self, selector: &str) -> ListParams {
        let params = ListParams::default().limit(self.shared.list_page);
        if selector.is_empty() { params } else { params.labels(selector) }
    }

    pub(super) async fn list_page(
        &self,
        resource: &ResourceType,
        namespace: &str,
        params: &ListParams,
        reduce: fn(Packed) -> Packed,
    ) -> Result<(Vec<Packed>, PageEnd), ClusterError> {
        let mut objects = Vec::new();
        let request = Request::new(collection(resource, namespace)).list(params);
        let end = self.read_page(request, |item| objects.push(reduce(pack_live(resource, item)))).await?;
        Ok((objects, end))
    }

    /// Requests one page and passes each item to `take` as soon as it is complete.
    pub(super) async fn read_page(
        &self,
        request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
        mut take: impl FnMut(CanonicalJson) + Send,
    ) -> Result<PageEnd, ClusterError> {
        let unreadable = |error: serde_json::Error| ClusterError::Unreadable(error.to_string());
        let read = async {
            let mut body = self.open(request).await?;
            let mut splitter = ItemSplitter::default();
            while let Some(frame) = body.frame().await {
                let Ok(bytes) = frame?.into_data() else { continue };
                splitter.push(&bytes, &mut take).map_err(unreadable)?;
                // Packing takes CPU time, and a fast server never makes this loop wait.
                tokio::task::yield_now().await;
            }
            splitter.finish().map_err(unreadable)
        };
        self.bounded(read).await
    }
}

/// The pagination state at the end of one page of a list.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PageEnd {
    /// More pages follow. This is the continue token.
    Continue(String),
    /// This was the last page. `version` is the list's `resourceVersion`.
    Last { version: String },
}

/// An incremental splitter that extracts the items from the JSON of a list. The JSON parser validates each item and the
/// remaining text.
#[derive(Default)]
struct ItemSplitter {
    /// The list without its items.
    envelope: Vec<u8>,
    /// The bytes of the current item received so far.
    item: Vec<u8>,
    depth: usize,
    in_items: bool,
    in_string: bool,
    is_escaped: bool,
}

impl ItemSplitter {
    fn push(&mut self, bytes: &[u8], take: &mut impl FnMut(CanonicalJson)) -> Result<(), serde_json::Error> {
        for &byte in bytes {
            let was_in_items = self.in_items;
            let is_boundary = self.advance(byte);
            if !was_in_items || !self.in_items {
                self.envelope.push(byte);
            }
            if was_in_items && !is_boundary {
                self.item.push(byte);
            } else if was_in_items {
                if !self.item.trim_ascii().is_empty() {
                    take(serde_json::from_slice(&self.item)?);
                }
                self.item.clear();
            }
        }
        Ok(())
    }

    /// Tracks the nesting. Returns whether the byte ends an item.
    fn advance(&mut self, byte: u8) -> bool {
        if self.in_string {
            self.in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            return false;
        }
        let is_between_items = self.in_items && self.depth == ITEMS_DEPTH;
        match byte {
            b'"' => self.in_string = true,
            b'{' | b'[' => {
                self.depth += 1;
                self.in_items |= byte == b'[' && self.depth == ITEMS_DEPTH;
            }
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                self.in_items &= !is_between_items;
            }
            _ => {}
        }
        is_between_items && matches!(byte, b',' | b']' | b'}')
    }

    /// Returns the pagination state of the page. Fails if the JSON is truncated, so that a partial list is never
    /// treated as complete.
    fn finish(self) -> Result<PageEnd, serde_json::Error> {
        let Page { metadata, .. } = serde_json::from_slice(&self.envelope)?;
        Ok(match metadata.next {
            Some(token) if !token.is_empty() => PageEnd::Continue(token),
            _ => PageEnd::Last { version: metadata.resource_version },
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn split(text: &[u8], chunk: usize) -> Result<(Vec<String>, PageEnd), serde_json::Error> {
        let (mut splitter, mut items) = (ItemSplitter::default(), Vec::new());
        for bytes in text.chunks(chunk) {
            splitter.push(bytes, &mut |item| items.push(item.as_str().to_owned()))?;
        }
        Ok((items, splitter.finish()?))
    }

    fn items() -> Vec<Value> {
        vec![json!({"a": [[1, 2], {"items": []}], "b": "]},\"\\"}), json!({}), json!({"c": "é[{\\\""})]
    }

    #[test]
    fn items_are_found_however_the_text_arrives() {
        let list = json!({"kind": "[List", "items": items(), "metadata": {"continue": "next"}});
        let expected: Vec<String> = items().iter().map(Value::to_string).collect();
        for text in [list.to_string(), format!("{list:#}")] {
            for chunk in 1..=text.len() {
                let found = split(text.as_bytes(), chunk).unwrap();
                assert_eq!(found, (expected.clone(), PageEnd::Continue("next".to_owned())));
            }
        }
    }

    #[test]
    fn empty_lists_have_a_version() {
        for items in ["null", "[]", "[ ]"] {
            let text = format!(r#"{{"metadata":{{"resourceVersion":"7","continue":""}},"items":{items}}}"#);
            assert_eq!(split(text.as_bytes(), 5).unwrap(), (Vec::new(), PageEnd::Last { version: "7".to_owned() }));
        }
    }

    #[test]
    fn a_truncated_list_is_an_error() {
        let text = format!(r#"{{"metadata":{{}},"items":{}}}"#, json!(items()));
        for length in 0..text.len() {
            assert!(split(text.as_bytes().split_at(length).0, 7).is_err(), "{length}");
        }
    }
}
