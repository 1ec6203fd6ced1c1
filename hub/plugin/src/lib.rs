//! A client of Argo CD's protocol for config management plugins, which `argocd-cmp-server` serves in a sidecar.
//!
//! The hub starts no program. It connects only to the sockets and addresses of its [`PluginSettings`]: a name from an
//! Application selects one of them, and never becomes part of a path. Every call has a deadline and a size limit.

mod archive;
mod grpc;
mod plugins;
mod settings;

pub use self::{
    archive::{ArchiveError, Repository},
    grpc::CallError,
    plugins::{PluginError, PluginOutput, Plugins},
    settings::PluginSettings,
};
