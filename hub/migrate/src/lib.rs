//! The decisions of a migration from Argo CD, for `windlass migrate` and `windlass admin import`.
//!
//! The CLI reads an export or a running Argo CD into one [`Installation`](installation::Installation). [`findings`]
//! assesses it, so the import warns about the same problems as `migrate check`. The import uses only the hub's public API.
//! It writes no owner references: ApplicationSets adopt their Applications afterwards
//! (`hub/decide/src/planner/adoption.rs`).
//!
//! This crate never reads a clock, a socket, a disk or a random number.
//!
//! # Where decisions are made
//!
//! | decision | file |
//! |---|---|
//! | whether a file comes from Argo CD or from a hub | `installation.rs` |
//! | whether an object works with Windlass | `findings.rs` |
//! | what an imported app-of-apps parent may write | `parents.rs` |
//! | what an import changes | `import/plan.rs` |
//! | which value wins if both sides have changed a field | `import/merge.rs` |
//! | which tokens of Argo CD stay valid | `tokens.rs` |
//! | which objects and fields an export omits | `export.rs` |
//! | whether both systems render the same manifests | `differences.rs` |
//! | whether a cluster can be cut over | `readiness.rs` |

pub mod argo_cd;
pub mod differences;
pub mod export;
mod fields;
pub mod findings;
pub mod fleet;
pub mod import;
pub mod installation;
mod parents;
pub mod readiness;
pub mod tokens;
