//! Parses the `Accept` and `Content-Type` headers.

use http::{HeaderMap, StatusCode, header};

use super::error::ApiError;

/// The representation in which objects are returned, selected by the `Accept` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Representation {
    Full,
    /// Rows and columns, as `kubectl get` shows them.
    Table,
    /// Only each object's metadata (`PartialObjectMetadata`).
    Partial,
}

/// Returns the media types of the `Accept` header, in the order in which the client listed them.
pub(crate) fn accepted(headers: &HeaderMap) -> Vec<MediaType<'_>> {
    let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(MediaType::of).collect()
}

/// Returns the first supported representation in the `Accept` header. Fails with HTTP 406 if the header lists only
/// unsupported ones.
pub(crate) fn form(headers: &HeaderMap) -> Result<Representation, ApiError> {
    let accepted = accepted(headers);
    if accepted.is_empty() {
        return Ok(Representation::Full);
    }
    accepted.iter().find_map(form_of).ok_or_else(|| {
        let message = "only the following media types are accepted: application/json, \
                       application/json;as=Table;g=meta.k8s.io;v=v1";
        ApiError::new(StatusCode::NOT_ACCEPTABLE, "NotAcceptable", message)
    })
}

fn form_of(media: &MediaType<'_>) -> Option<Representation> {
    if !matches!(media.name, "application/json" | "application/*" | "*/*") {
        return None;
    }
    let meta = media.parameter("g") == Some("meta.k8s.io") && media.parameter("v") == Some("v1");
    match media.parameter("as") {
        None => Some(Representation::Full),
        Some("Table") if meta => Some(Representation::Table),
        Some("PartialObjectMetadata" | "PartialObjectMetadataList") if meta => Some(Representation::Partial),
        Some(_) => None,
    }
}

/// One media type with its parameters.
#[derive(Clone, Debug)]
pub(crate) struct MediaType<'a> {
    pub(crate) name: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> MediaType<'a> {
    pub(crate) fn of(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        Self { name, parameters: parts.filter_map(|part| part.split_once('=')).collect() }
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&'a str> {
        self.parameters.iter().find(|(key, _)| *key == name).map(|(_, value)| *value)
    }
}

/// Returns the request's `Content-Type` without parameters. The default is JSON.
pub(crate) fn content_type(headers: &HeaderMap) -> &str {
    let text = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match MediaType::of(text).name {
        "" => "application/json",
        name => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_supported_media_type_is_used() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,\
                     application/json";
        for (accept, form) in [
            (table, Some(Representation::Table)),
            ("application/json", Some(Representation::Full)),
            ("application/vnd.kubernetes.protobuf, application/json", Some(Representation::Full)),
            ("application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", Some(Representation::Partial)),
            ("*/*", Some(Representation::Full)),
            ("application/vnd.kubernetes.protobuf", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT, accept.parse().unwrap());
            assert_eq!(super::form(&headers).ok(), form, "{accept}");
        }
    }
}
