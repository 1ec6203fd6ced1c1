//! Renders an Application source to manifests, given an immutable file tree and the source's options.
//!
//! The crate reads only through [`Tree`]. It never uses the file system, clock, environment or network, and starts no
//! process, so the same inputs give the same bytes on every hub. Invalid input never causes a panic: it returns a
//! [`RenderError`] with the file, the line or field, and the cause.
//!
//! - [`render`] renders an Application source: it detects the tool, applies overrides, and handles plain directories,
//!   Kustomize and Helm.
//! - [`kustomize_build`] and [`helm_template`] reproduce `kustomize build` and `helm template` byte for byte.

mod build_options;
mod dependencies;
mod detect;
mod directory;
mod discovery;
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
mod plugin;
mod reader;
mod remote;
mod request;
mod secrets;
mod sops;
mod tree;

pub use windlass_template::go::TimeAndSeed;

pub use crate::{
    dependencies::{ChartDependency, ChartOrigin},
    detect::SourceType,
    directory::{contains_manifests, list_items, parse_yaml_manifests},
    discovery::{deployable_directories, detect_source_type},
    encoding::decode_manifest_file,
    environment::{ApiQueries, BuildEnvironment, ClusterCapabilities, ClusterValues, EnvironmentReads},
    error::{Problem, ProblemKind, RenderError},
    helm::{
        ArchiveError, ArchiveLimits, ChartDetails, ChartDocument, ChartLocation, Cluster, EffectiveValue, HelmOptions,
        HelmValues, HelmWarnings, OriginKind, Randomness, ReadFile, ReleaseState, ValueOrigin, chart_details,
        effective_values, helm_release_name, helm_show_only, helm_template, helm_text, render_release, unpack_chart,
        unpack_files,
    },
    kustomize::{KustomizeFlags, KustomizeHelm, KustomizeOutput, LoadRestrictions, Reorder, kustomize_build},
    limits::{Limits, STACK_BYTES},
    mounted::MountedTree,
    plugin::{PluginCall, plugin_call},
    reader::ReadUsage,
    remote::{GitDirectory, is_web_address},
    request::{OwnOverride, RenderedSource, Request, own_override, render, render_all},
    secrets::find_unresolved_secret,
    sops::{HelmSecrets, SopsOptions},
    tree::{Entry, EntryKind, MemoryTree, Remote, Tree, TreeError},
};
