//! Who may do what.
//!
//! ```text
//! argocd-rbac-cm, roles of projects -> Policy --(Identity)--> Rights --\
//! an object, or a change of it ------> Permission, made of Needs -------+-> allowed, or what is lacking
//! ```
//!
//! Policies are Argo CD's, and so is their evaluation. Who somebody is, the shell finds out.

pub(crate) mod applications;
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

pub(crate) use self::objects::{PROJECTS_LABEL, projects_label};
pub use self::{
    identity::{ADMIN_ACCOUNT, Identity, Origin},
    need::{Need, Permission, Resource, UnknownNeed},
    objects::{Guarded, Verb, qualified, without_password},
    policy::{POLICY_CONFIG_MAP, Policy},
    rights::Rights,
};
