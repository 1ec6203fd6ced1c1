//! Role-based access control (RBAC) for the hub's API.
//!
//! ```text
//! argocd-rbac-cm and project roles -> Policy --(Identity)--> Rights --\
//! an object, or a change to it -----> Permission, made of Needs -------+-> allowed, or the missing permission
//! ```
//!
//! A parent Application gets its [`Rights`] from its project instead, an ApplicationSet from its author, and an agent from its
//! fleet token. [`Rights::authorize`] decides every write.
//!
//! Policies have Argo CD's format and semantics. The caller is responsible for authentication.

mod applications;
mod authors;
mod effects;
mod freezes;
mod gate;
mod generated;
mod grants;
mod identity;
mod lines;
mod list_filter;
mod need;
mod objects;
mod older_authors;
mod older_writers;
mod ownership;
mod pattern;
mod plans;
mod policy;
mod revoked;
mod rights;
mod routes;
mod set_limits;
pub mod sets;
mod tenant_clusters;
#[cfg(test)]
mod tests;
mod writes;

pub use windlass_hub_core::audit::POLICY_CONFIG_MAP;

pub use self::{
    gate::{WriteDenied, check_enrolment, check_hub_object, check_manifest, check_sync, first_denied_write},
    generated::{ADOPTION_ANNOTATION, authorize_run},
    grants::{GRANT_ANNOTATIONS, ProjectGrant, assumed_project},
    identity::{ADMIN_ACCOUNT, Identity, Origin},
    need::{Need, Permission, Resource, UnknownNeed},
    objects::{Authorizer, Verb, qualified},
    older_authors::resolve_older_authors,
    plans::PlanAccess,
    policy::{OWNER_ROLE, Policy},
    revoked::{matches_setting, replacement, trusted_projects},
    rights::Rights,
    routes::RouteAuthors,
    set_limits::SetLimits,
};
pub use crate::projects::without_password;
