//! Reads files that SOPS has encrypted, and refers to their values from manifests.
//!
//! The hub parses a file into a [`SopsFile`] and renders with a [`Reference`] in place of each encrypted value. [`attach`] then
//! adds the unchanged file to each manifest that refers to it. The agent's [`Resolver`] verifies the MAC of that file and replaces
//! the references. Kustomize can therefore change a resource without breaking the MAC.
//!
//! The crate has no private keys: callers supply [`DataKeys`]. No error contains a decrypted value.
//!
//! # Rules
//!
//! The renderer replaces encrypted values with references (`hub/render/src/sops.rs`), and `attach` adds the original
//! file to the manifest. Bundles, checkpoints and exports therefore need no new format, and one bundle serves all
//! clusters. The agent's `Decrypter` resolves the references when it loads a bundle, so the sync engine sees ordinary
//! manifests.
//!
//! - A tenant can write references by hand, so `Resolver` enforces every rule. The hub's checks only fail earlier.
//! - A file is bound to namespaces by an encrypted value. The MAC of SOPS does not authenticate the keys of unencrypted
//!   values.
//! - The renderer decrypts Helm values only if its caller passes `HelmSecrets` with keys. Only the planner does.
//! - Key groups (`hub/cli/src/command/key_group.rs`) are a ConfigMap and Cluster annotations, so `State::apply` does
//!   not know them.

mod cluster_keys;
mod decrypt;
mod emit;
mod error;
mod file;
mod metadata;
mod parse;
mod reference;
mod resolve;
mod shamir;
mod tree;

pub use crate::{
    cluster_keys::{ClusterKeys, GROUP_FINGERPRINTS},
    decrypt::{DataKeys, DecryptedFile, NAMESPACES_KEY},
    error::{FileError, ResourceError, SopsError},
    file::{CIPHERTEXT_START, Format, SopsFile},
    metadata::{KeyType, WrappedKey, fingerprint},
    reference::{Encoding, Reference, Selection, attach, attached_files},
    resolve::Resolver,
};
