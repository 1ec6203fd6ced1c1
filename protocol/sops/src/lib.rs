//! Reads files that SOPS has encrypted, and refers to their values from manifests.
//!
//! The hub parses a file into a [`SopsFile`] and renders with a [`Reference`] in place of each encrypted value. [`attach`] then
//! adds the unchanged file to each manifest that refers to it. The agent's [`Resolver`] verifies the MAC of that file and replaces
//! the references. Kustomize can therefore change a resource without breaking the MAC.
//!
//! The crate has no private keys: callers supply [`DataKeys`]. No error contains a decrypted value.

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
    decrypt::{DataKeys, DecryptedFile, NAMESPACES_KEY},
    error::{FileError, ResourceError, SopsError},
    file::{CIPHERTEXT_START, Format, SopsFile},
    metadata::{KeyType, WrappedKey, fingerprint},
    reference::{Encoding, Reference, Selection, attach, attached_files},
    resolve::Resolver,
};
