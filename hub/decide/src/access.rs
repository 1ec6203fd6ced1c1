//! Role-based access control (RBAC) for the hub's API.
//!
//! ```text
//! argocd-rbac-cm and project roles -> Policy --(Identity)--> Rights --\
//! an object, or a change to it -----> Permission, made of Needs -------+-> allowed, or the missing permission
//! ```
//!
//! Policies have Argo CD's format and semantics. The caller is responsible for authentication.

mod applications;
mod freezes;
pub mod hub_objects;
mod identity;
mod lines;
mod list_filter;
mod need;
mod objects;
mod pattern;
mod plans;
mod policy;
mod rights;
pub mod sets;
#[cfg(test)]
mod tests;
mod writes;

pub use windlass_hub_core::audit::POLICY_CONFIG_MAP;

pub use self::{
    identity::{ADMIN_ACCOUNT, Identity, Origin},
    need::{Need, Permission, Resource, UnknownNeed},
    objects::{Authorizer, Verb, qualified},
    plans::PlanAccess,
    policy::Policy,
    rights::Rights,
};
pub use crate::projects::without_password;
