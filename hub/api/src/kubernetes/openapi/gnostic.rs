//! Encodes an OpenAPI 2 document as the protobuf message `openapi.v2.Document` of google/gnostic, which kubectl and
//! client-go request.
//!
//! The field numbers come from gnostic's `OpenAPIv2.proto`. Only the fields that [`super`] produces are encoded, and
//! there is no decoder.

use serde_json::{Map, Value};

pub(super) fn encode(document: &Value) -> Vec<u8> {
    let mut out = Message::default();
    out.text(1, document, "swagger");
    if let Some(info) = document.get("info") {
        let mut inner = Message::default();
        inner.text(1, info, "title");
        inner.text(2, info, "version");
        out.message(2, &inner);
    }
    let mut paths = Message::default();
    for (name, path) in entries(document, "paths") {
        paths.named(2, name, &path_item(path));
    }
    out.message(8, &paths);
    let mut definitions = Message::default();
    for (name, schema) in entries(document, "definitions") {
        definitions.named(1, name, &encode_schema(schema));
    }
    out.message(9, &definitions);
    out.0
}

/// A protobuf message under construction.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn number(&mut self, mut number: u64) {
        while let Some(low) = u8::try_from(number & 0x7f).ok().filter(|_| number > 0x7f) {
            self.0.push(low | 0x80);
            number >>= 7;
        }
        self.0.extend(u8::try_from(number));
    }

    fn bytes(&mut self, field: u64, content: &[u8]) {
        self.number(field << 3 | 2);
        self.number(u64::try_from(content.len()).unwrap_or(u64::MAX));
        self.0.extend_from_slice(content);
    }

    fn message(&mut self, field: u64, inner: &Self) {
        self.bytes(field, &inner.0);
    }

    fn text(&mut self, field: u64, source: &Value, name: &str) {
        if let Some(text) = source.get(name).and_then(Value::as_str) {
            self.bytes(field, text.as_bytes());
        }
    }

    fn texts(&mut self, field: u64, source: &Value, name: &str) {
        for text in source.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str) {
            self.bytes(field, text.as_bytes());
        }
    }

    fn whole(&mut self, field: u64, source: &Value, name: &str) {
        if let Some(number) = source.get(name).and_then(Value::as_u64) {
            self.number(field << 3);
            self.number(number);
        }
    }

    fn flag(&mut self, field: u64, source: &Value, name: &str) {
        if source.get(name) == Some(&Value::Bool(true)) {
            self.number(field << 3);
            self.number(1);
        }
    }

    /// Appends a gnostic `Any` field. Its content must be YAML, so the value is written as JSON, which is valid YAML.
    fn any(&mut self, field: u64, value: &Value) {
        let mut any = Self::default();
        any.bytes(2, format!("{value}\n").as_bytes());
        self.message(field, &any);
    }

    /// Appends one map entry, which gnostic encodes as a message with a name and a value.
    fn named(&mut self, field: u64, name: &str, value: &Self) {
        let mut entry = Self::default();
        entry.bytes(1, name.as_bytes());
        entry.message(2, value);
        self.message(field, &entry);
    }

    fn extensions(&mut self, field: u64, source: &Value) {
        for (name, value) in source.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("x-")) {
            let mut entry = Self::default();
            entry.bytes(1, name.as_bytes());
            entry.any(2, value);
            self.message(field, &entry);
        }
    }
}

fn entries<'a>(source: &'a Value, name: &str) -> impl Iterator<Item = (&'a String, &'a Value)> {
    source.get(name).and_then(Value::as_object).into_iter().flat_map(Map::iter)
}

fn path_item(path: &Value) -> Message {
    let mut out = Message::default();
    for (field, method) in [(2, "get"), (3, "put"), (4, "post"), (5, "delete"), (8, "patch")] {
        if let Some(operation) = path.get(method) {
            out.message(field, &encode_operation(operation));
        }
    }
    parameters(&mut out, 9, path);
    out
}

fn encode_operation(operation: &Value) -> Message {
    let mut out = Message::default();
    out.texts(1, operation, "tags");
    out.text(3, operation, "description");
    out.text(5, operation, "operationId");
    out.texts(6, operation, "produces");
    out.texts(7, operation, "consumes");
    parameters(&mut out, 8, operation);
    let mut responses = Message::default();
    for (code, response) in entries(operation, "responses") {
        let mut inner = Message::default();
        inner.text(1, response, "description");
        if let Some(schema) = response.get("schema") {
            let mut item = Message::default();
            item.message(1, &encode_schema(schema));
            inner.message(2, &item);
        }
        let mut value = Message::default();
        value.message(1, &inner);
        responses.named(1, code, &value);
    }
    out.message(9, &responses);
    out.extensions(13, operation);
    out
}

fn parameters(out: &mut Message, field: u64, source: &Value) {
    for parameter in source.get("parameters").and_then(Value::as_array).into_iter().flatten() {
        let mut inner = Message::default();
        let mut outer = Message::default();
        if parameter.get("in").and_then(Value::as_str) == Some("body") {
            inner.text(2, parameter, "name");
            inner.text(3, parameter, "in");
            inner.flag(4, parameter, "required");
            if let Some(schema) = parameter.get("schema") {
                inner.message(5, &encode_schema(schema));
            }
            outer.message(1, &inner);
        } else {
            let path = parameter.get("in").and_then(Value::as_str) == Some("path");
            inner.flag(1, parameter, "required");
            inner.text(2, parameter, "in");
            inner.text(3, parameter, "description");
            inner.text(4, parameter, "name");
            inner.text(if path { 5 } else { 6 }, parameter, "type");
            inner.flag(if path { 18 } else { 19 }, parameter, "uniqueItems");
            let mut kind = Message::default();
            kind.message(if path { 4 } else { 3 }, &inner);
            outer.message(2, &kind);
        }
        let mut item = Message::default();
        item.message(1, &outer);
        out.message(field, &item);
    }
}

fn encode_schema(schema: &Value) -> Message {
    let mut out = Message::default();
    out.text(1, schema, "$ref");
    out.text(2, schema, "format");
    out.text(4, schema, "description");
    if let Some(default) = schema.get("default") {
        out.any(5, default);
    }
    out.whole(11, schema, "maxLength");
    out.whole(12, schema, "minLength");
    out.text(13, schema, "pattern");
    out.texts(19, schema, "required");
    for value in schema.get("enum").and_then(Value::as_array).into_iter().flatten() {
        out.any(20, value);
    }
    if let Some(values) = schema.get("additionalProperties") {
        let mut item = Message::default();
        item.message(1, &encode_schema(values));
        out.message(21, &item);
    }
    if schema.get("type").is_some() {
        let mut kind = Message::default();
        kind.text(1, schema, "type");
        out.message(22, &kind);
    }
    if let Some(items) = schema.get("items") {
        let mut item = Message::default();
        item.message(1, &encode_schema(items));
        out.message(23, &item);
    }
    if schema.get("properties").is_some() {
        let mut properties = Message::default();
        for (name, property) in entries(schema, "properties") {
            properties.named(1, name, &encode_schema(property));
        }
        out.message(25, &properties);
    }
    out.extensions(31, schema);
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn documents_use_the_gnostic_field_numbers() {
        let long = "x".repeat(200);
        let document = json!({
            "swagger": "2.0", "info": {"title": "T", "version": "1"},
            "definitions": {"A": {"type": "object", "description": long}},
        });
        let mut schema = vec![0x22, 0xc8, 0x01];
        schema.extend(long.as_bytes());
        schema.extend(b"\xb2\x01\x08\x0a\x06object");
        let mut named = b"\x0a\x01A\x12\xd6\x01".to_vec();
        named.extend(&schema);
        let mut expect = b"\x0a\x032.0\x12\x06\x0a\x01T\x12\x011\x42\x00\x4a".to_vec();
        let mut definitions = b"\x0a\xdc\x01".to_vec();
        definitions.extend(&named);
        expect.extend([0xdf, 0x01]);
        expect.extend(&definitions);
        assert_eq!(encode(&document), expect);
    }
}
