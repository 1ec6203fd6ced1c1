//! Who may do what.
//!
//! ```text
//! argocd-rbac-cm, roles of projects -> Policy --(Identity)--> Rights --\
//! an object, or a change of it ------> Permission, made of Needs -------+-> allowed, or what is lacking
//! ```
//!
//! Policies are Argo CD's, and so is their evaluation. Who somebody is, the shell finds out.

mod applications;
pub mod hub_objects;
mod identity;
mod lines;
mod need;
mod objects;
mod pattern;
mod policy;
mod rights;
pub mod sets;
mod sieve;
#[cfg(test)]
mod tests;
mod writes;

pub use self::{
    identity::{ADMIN_ACCOUNT, Identity, Origin},
    need::{Need, Permission, Resource, UnknownNeed},
    objects::{Guarded, Verb, qualified},
    policy::Policy,
    rights::Rights,
};

pub use crate::{audit::POLICY_CONFIG_MAP, projects::without_password};
