//! The permissions that a request requires, as the resources, actions and objects of Argo CD's RBAC.

use std::fmt;

use super::grants::ProjectGrant;

/// A resource type in an RBAC policy, such as `applications` or `clusters`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Accounts,
    Applications,
    ApplicationSets,
    Certificates,
    Clusters,
    Exec,
    Extensions,
    GpgKeys,
    Logs,
    Projects,
    Repositories,
    WriteRepositories,
    Audit,
    /// The hubs themselves. `update` on this resource is equivalent to full administrator access.
    Hubs,
    /// The Secrets, ConfigMaps and similar objects in a tenant's namespace.
    Namespaces,
}

impl Resource {
    pub const ALL: [Self; 15] = [
        Self::Accounts,
        Self::Applications,
        Self::ApplicationSets,
        Self::Certificates,
        Self::Clusters,
        Self::Exec,
        Self::Extensions,
        Self::GpgKeys,
        Self::Logs,
        Self::Projects,
        Self::Repositories,
        Self::WriteRepositories,
        Self::Audit,
        Self::Hubs,
        Self::Namespaces,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accounts => "accounts",
            Self::Applications => "applications",
            Self::ApplicationSets => "applicationsets",
            Self::Certificates => "certificates",
            Self::Clusters => "clusters",
            Self::Exec => "exec",
            Self::Extensions => "extensions",
            Self::GpgKeys => "gpgkeys",
            Self::Logs => "logs",
            Self::Projects => "projects",
            Self::Repositories => "repositories",
            Self::WriteRepositories => "write-repositories",
            Self::Audit => "audit",
            Self::Hubs => "hubs",
            Self::Namespaces => "namespaces",
        }
    }

    /// Returns the valid actions. An action that ends in a slash is a prefix, followed by the live resource that it
    /// targets.
    #[must_use]
    pub const fn actions(self) -> &'static [&'static str] {
        match self {
            Self::Applications => &[
                "get", "create", "update", "delete", "sync", "rollback", "override", "approve", "plan", "action/",
                "update/", "delete/",
            ],
            Self::Accounts | Self::Hubs => &["get", "update"],
            Self::Audit | Self::Logs => &["get"],
            Self::Exec => &["create"],
            Self::Extensions => &["invoke"],
            Self::GpgKeys => &["get", "create", "delete"],
            Self::Projects => &["get", "create", "update", "delete", "update/"],
            Self::ApplicationSets
            | Self::Certificates
            | Self::Clusters
            | Self::Namespaces
            | Self::Repositories
            | Self::WriteRepositories => &["get", "create", "update", "delete"],
        }
    }

    /// Returns whether only Windlass has this resource. A wildcard does not grant it, because the policy may have been
    /// written for Argo CD.
    pub(super) const fn is_our_own(self) -> bool {
        matches!(self, Self::Audit | Self::Hubs | Self::Namespaces)
    }

    /// Returns whether every object of this resource is named `PROJECT/NAME`.
    pub(super) const fn is_always_in_project(self) -> bool {
        matches!(self, Self::Applications | Self::ApplicationSets | Self::Logs | Self::Exec)
    }

    /// Returns the project whose roles apply to `object`, if any.
    pub(super) fn project_of(self, object: &str) -> Option<&str> {
        if self == Self::Projects {
            return Some(object);
        }
        let may_be_in_one = self.is_always_in_project() || matches!(self, Self::Clusters | Self::Repositories);
        object.split_once('/').filter(|_| may_be_in_one).map(|(project, _)| project)
    }
}

/// An unknown resource or action in a permission query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownNeed {
    #[error("unknown resource {:?}; the valid resources are {}", .0, Resource::ALL.map(Resource::name).join(", "))]
    Resource(String),
    #[error("the resource {} has no action {:?}; its actions are {}", .0.name(), .1, .0.actions().join(", "))]
    Action(Resource, String),
}

/// One RBAC requirement: an action on an object of a resource type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Need {
    pub resource: Resource,
    pub action: String,
    pub object: String,
}

impl Need {
    #[must_use]
    pub fn new(resource: Resource, action: &str, object: impl Into<String>) -> Self {
        Self { resource, action: action.to_owned(), object: object.into() }
    }

    /// Parses a permission query, accepting the same resource abbreviations as the `argocd` CLI.
    ///
    /// # Errors
    /// Returns [`UnknownNeed`], which lists the valid values.
    pub fn parse(resource: &str, action: &str, object: &str) -> Result<Self, UnknownNeed> {
        let plural = match resource {
            "app" | "apps" => "applications",
            "appset" | "appsets" => "applicationsets",
            "cert" | "certs" => "certificates",
            "key" => "gpgkeys",
            "proj" | "projs" | "appprojects" => "projects",
            "repo" | "repos" | "repository" => "repositories",
            other => other,
        };
        let is_named = |known: &Resource| known.name() == plural || known.name().strip_suffix('s') == Some(plural);
        let resource =
            Resource::ALL.into_iter().find(is_named).ok_or_else(|| UnknownNeed::Resource(resource.to_owned()))?;
        let action = if action == "list" { "get" } else { action };
        let is_meant =
            |known: &&str| action == known.trim_end_matches('/') || (known.ends_with('/') && action.starts_with(known));
        if action != "*" && !resource.actions().iter().any(is_meant) {
            return Err(UnknownNeed::Action(resource, action.to_owned()));
        }
        let object = match object {
            "" | "*" if resource.is_always_in_project() => "*/*",
            "" => "*",
            object => object,
        };
        Ok(Self::new(resource, action, object))
    }

    /// Returns the requirement that identifies administrators: `hubs, update, *`.
    #[must_use]
    pub fn everything() -> Self {
        Self::new(Resource::Hubs, "update", "*")
    }
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {}", self.resource.name(), self.action, self.object)
    }
}

/// The complete authorization requirement of a request, as a tree of conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permission {
    Need(Need),
    /// None of the caller's rules denies this action.
    NotDenied(Need),
    /// The action is allowed on at least one object, optionally within a namespace. List requests need this.
    Somewhere(Resource, &'static str, Option<String>),
    /// The action is allowed on at least one object whose name starts with this prefix.
    Prefixed(Resource, &'static str, String),
    /// The action is allowed on every object, including future ones.
    Everywhere(Resource, &'static str),
    /// The action is allowed on every Application of this project, including future ones.
    WholeProject(&'static str, String),
    /// The principal is a parent whose project has this grant.
    Granted(ProjectGrant),
    All(Vec<Self>),
    /// At least one of these permissions is granted. A denial names the first.
    Any(Vec<Self>),
    /// A permission with an explanation that is appended to a denial.
    Because(Box<Self>, String),
    /// A permission whose denial shows only this explanation, because its details could leak information.
    Concealed(Box<Self>, String),
}

impl Permission {
    /// The empty requirement, which every authenticated caller meets.
    pub const NONE: Self = Self::All(Vec::new());

    #[must_use]
    pub fn to(resource: Resource, action: &str, object: impl Into<String>) -> Self {
        Self::Need(Need::new(resource, action, object))
    }

    /// Returns the permission to change only one `part` of a project. A wildcard grants it, so a policy that denies
    /// `update` must deny it too.
    #[must_use]
    pub fn to_update_part(project: &str, part: &str) -> Self {
        let whole = Need::new(Resource::Projects, "update", project);
        let own = Self::to(Resource::Projects, &format!("update/{part}"), project);
        Self::Need(whole.clone()).or(own.and(Self::NotDenied(whole)))
    }

    #[must_use]
    pub fn to_manage_tokens(project: &str, role: &str) -> Self {
        Self::to_update_part(project, &format!("tokens/{role}"))
    }

    #[must_use]
    pub fn administrators() -> Self {
        Self::Need(Need::everything())
    }

    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self::All(vec![self, other])
    }

    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self::Any(vec![self, other])
    }

    #[must_use]
    pub fn concealed(self, why: impl Into<String>) -> Self {
        Self::Concealed(Box::new(self), why.into())
    }

    #[must_use]
    pub fn because(self, why: impl Into<String>) -> Self {
        Self::Because(Box::new(self), why.into())
    }
}
