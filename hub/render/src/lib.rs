//! Rendering: an immutable tree of files and a source's options become manifests.
//!
//! Pure: it reads only through [`Tree`], never a file system, a clock, the environment or the network, and starts no
//! process. The same inputs give the same bytes on every node. It never panics on input: whatever is wrong with
//! a tree comes back as a [`RenderError`] that names file, line or field, and cause.
//!
//! - [`render`] is what a hub calls for an Application: type detection, overrides, plain directories, Kustomize, charts.
//! - [`kustomize_build`] is `kustomize build` alone, and [`helm_template`] `helm template`, byte for byte.

mod build_options;
mod corrections;
mod dependencies;
mod detect;
mod directory;
mod encoding;
mod environment;
mod error;
mod helm;
mod jsonnet;
mod kustomize;
mod limits;
mod mounted;
mod overrides;
mod path;
mod reader;
mod remote;
mod request;
mod secrets;
mod tree;

pub use windlass_template::go::Circumstances;

pub use crate::{
    corrections::Corrections,
    dependencies::{ChartDependency, ChartOrigin},
    detect::SourceType,
    directory::holds_manifests,
    environment::BuildEnvironment,
    error::{Problem, ProblemKind, RenderError},
    helm::{
        ArchiveError, ArchiveLimits, Chance, ChartAt, ChartDocument, HelmOptions, HelmValues, HelmWarnings, ReadFile,
        helm_release_name, helm_shown, helm_template, helm_text, unpack_chart, unpack_files,
    },
    kustomize::{Built, KustomizeFlags, KustomizeHelm, LoadRestrictions, Reorder, kustomize_build},
    limits::{Limits, STACK_BYTES},
    mounted::Mounted,
    remote::{GitDirectory, is_web_address},
    request::{Rendered, Request, render, render_all},
    secrets::find_unresolved_secret,
    tree::{Entry, EntryKind, MemoryTree, Remote, Tree, TreeError},
};
