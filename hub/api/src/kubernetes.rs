//! The Kubernetes API: discovery, OpenAPI, and the verbs on the hub's own objects.

pub(crate) mod admission;
pub(crate) mod app_of_apps;
pub(crate) mod apply;
pub(crate) mod columns;
pub(crate) mod commit;
pub(crate) mod decisions;
pub(crate) mod delete;
pub(crate) mod detail;
pub(crate) mod discovery;
pub(crate) mod encoded_events;
pub(crate) mod list_stream;
pub(crate) mod multiplex;
pub(crate) mod object;
pub(crate) mod openapi;
pub(crate) mod pace;
pub(crate) mod paging;
pub(crate) mod patch;
pub(crate) mod protobuf;
pub(crate) mod query;
pub(crate) mod read;
pub(crate) mod reviews;
pub(crate) mod selector;
pub(crate) mod summary;
pub(crate) mod table;
pub(crate) mod watch;
pub(crate) mod write;
