//! Checks resources against an AppProject's permitted kinds and namespaces. The hub and the agent both use it.
//!
//! The hub checks at render time, when it knows only the scope of built-in kinds. The agent checks again before
//! applying, with the scopes from API discovery. Neither ever relaxes the rule.

mod names;

use serde::{Deserialize, Serialize};
use windlass_formats::{
    command,
    glob::{self, Dialect},
};

pub use self::names::ClusterResourcePattern;
use crate::manifest::{ResourceKey, Scope};

/// The resource kinds and namespaces that an AppProject permits on one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permitted {
    /// The project name, for error messages.
    pub project: String,
    /// The allowed cluster-scoped kinds (`clusterResourceWhitelist`). [`Self::set_cluster_resources`] writes both lists.
    pub cluster_allow: Vec<KindPattern>,
    /// The denied cluster-scoped kinds (`clusterResourceBlacklist`).
    pub cluster_deny: Vec<KindPattern>,
    /// The allowed namespaced kinds (`namespaceResourceWhitelist`). `None` allows all.
    pub namespace_allow: Option<Vec<KindPattern>>,
    /// The denied namespaced kinds (`namespaceResourceBlacklist`).
    pub namespace_deny: Vec<KindPattern>,
    /// Glob patterns for the namespaces that the project may write to. A leading `!` denies.
    pub namespaces: Vec<String>,
}

/// A pair of glob patterns that matches an API group and a kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KindPattern {
    /// API group glob.
    pub group: String,
    pub kind: String,
}

/// The error for a resource that the project does not permit. The messages match Argo CD's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotPermitted {
    /// The kind is missing from the project's allow list, or is on its deny list.
    #[error("resource {group}:{kind} is not permitted in project {project}")]
    Kind {
        /// API group; empty for core.
        group: String,
        kind: String,
        /// Name of the project.
        project: String,
    },
    /// The namespace is not among the project's destinations on this cluster.
    #[error("namespace {namespace} is not permitted in project '{project}'")]
    Namespace {
        /// Namespace of the object.
        namespace: String,
        /// Name of the project.
        project: String,
    },
    /// The project's lists permit the kind, but not this name.
    #[error(
        "resource {group}:{kind} {name} is not permitted in project {project}: an administrator can list its name in \
         clusterResourceWhitelist, or remove it from clusterResourceBlacklist, with `{}`",
        command!("windlass proj edit {}", .project)
    )]
    Name { group: String, kind: String, name: String, project: String },
    /// The Namespace is neither a destination of the project nor named in its allow list.
    #[error(
        "Namespace {name} is not permitted in project {project}, because no destination matches it: an administrator can \
         allow it with `{}`",
        command!("windlass proj allow-cluster-resource {} '' Namespace {}", .project, .name)
    )]
    ForeignNamespace { name: String, project: String },
    /// Only a rule for names permits the resource, and [these are deferred](Permitted::defer_names).
    #[error(
        "resource {group}:{kind} {name} is permitted by its name only with an agent of 0.3.0 or later, and an upgrade deploys \
         nothing: after the agent's upgrade, run `windlass app sync` or commit a change to the manifests"
    )]
    Deferred { group: String, kind: String, name: String },
}

impl Permitted {
    /// Returns the permission for every kind in every namespace.
    #[must_use]
    pub fn everything() -> Self {
        let all = KindPattern { group: "*".to_owned(), kind: "*".to_owned() };
        Self { cluster_allow: vec![all], namespaces: vec!["*".to_owned()], ..Self::default() }
    }

    /// Checks that the project permits a kind and, if it is namespaced, a namespace. For a known object, use
    /// [`Self::check_key`].
    ///
    /// # Errors
    /// Returns the first violation. The kind is checked before the namespace, as in Argo CD.
    pub fn check(&self, group: &str, kind: &str, scope: Scope, namespace: &str) -> Result<(), NotPermitted> {
        if scope == Scope::Namespaced && self.permits_on_hub(group, kind, namespace) {
            return Ok(());
        }
        if !self.permits_kind(group, kind, scope) {
            let project = self.project.clone();
            return Err(NotPermitted::Kind { group: group.to_owned(), kind: kind.to_owned(), project });
        }
        if scope == Scope::Namespaced && !self.permits_namespace(namespace) {
            return Err(NotPermitted::Namespace { namespace: namespace.to_owned(), project: self.project.clone() });
        }
        Ok(())
    }

    /// Checks a resource whose namespace is already resolved, so that an empty namespace means cluster-scoped.
    ///
    /// # Errors
    /// Same as [`Self::check`].
    pub fn check_key(&self, key: &ResourceKey) -> Result<(), NotPermitted> {
        let scope = if key.namespace.is_empty() { Scope::Cluster } else { Scope::Namespaced };
        self.check_object(key, scope)
    }

    /// Checks a resource like [`Self::check`], and also its name if it is cluster-scoped.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check_object(&self, key: &ResourceKey, scope: Scope) -> Result<(), NotPermitted> {
        self.check(&key.group, &key.kind, scope, &key.namespace)?;
        if scope == Scope::Cluster { self.check_name(key) } else { Ok(()) }
    }

    /// Returns whether some objects of a kind are permitted. Cluster-scoped kinds must be on the allow list, and namespaced kinds only
    /// if that list is set. Deny lists take precedence.
    #[must_use]
    pub fn permits_kind(&self, group: &str, kind: &str, scope: Scope) -> bool {
        let listed = |list: &[KindPattern]| list.iter().any(|pattern| pattern.matches(group, kind));
        match scope {
            Scope::Cluster => self.permits_cluster_kind(group, kind),
            Scope::Namespaced => self.namespace_allow.as_deref().is_none_or(listed) && !listed(&self.namespace_deny),
        }
    }

    /// Returns whether `namespace` matches an allow pattern and no deny pattern (one with a leading `!`).
    #[must_use]
    pub fn permits_namespace(&self, namespace: &str) -> bool {
        let is_match = |pattern: &str| pattern == "*" || glob::matches(pattern, namespace, Dialect::Text);
        let mut denied = self.namespaces.iter().filter_map(|pattern| pattern.strip_prefix('!'));
        let mut allowed = self.namespaces.iter().filter(|pattern| !pattern.starts_with('!'));
        allowed.any(|pattern| is_match(pattern)) && !denied.any(is_match)
    }
}

impl KindPattern {
    /// Returns whether both globs match, using the syntax of Go's `filepath.Match`.
    #[must_use]
    pub fn matches(&self, group: &str, kind: &str) -> bool {
        glob::matches(&self.kind, kind, Dialect::GoPath) && glob::matches(&self.group, group, Dialect::GoPath)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(group: &str, kind: &str) -> KindPattern {
        KindPattern { group: group.into(), kind: kind.into() }
    }

    fn permitted() -> Permitted {
        Permitted {
            project: "p".into(),
            cluster_allow: vec![kind("", "Namespace"), kind("*.example.com", "*")],
            cluster_deny: vec![kind("*", "Secret*")],
            namespace_allow: None,
            namespace_deny: vec![kind("", "ResourceQuota")],
            namespaces: vec!["team-*".into(), "!team-x".into()],
        }
    }

    #[test]
    fn messages_match_argo_cd() {
        let rule = permitted();
        assert_eq!(rule.check("", "Namespace", Scope::Cluster, ""), Ok(()));
        assert_eq!(rule.check("apps", "Deployment", Scope::Namespaced, "team-a"), Ok(()));
        let text = |group, kind, scope, namespace| rule.check(group, kind, scope, namespace).unwrap_err().to_string();
        assert_eq!(
            text("apps", "Deployment", Scope::Namespaced, "team-x"),
            "namespace team-x is not permitted in project 'p'"
        );
        assert_eq!(
            text("apps", "Deployment", Scope::Namespaced, "other"),
            "namespace other is not permitted in project 'p'"
        );
        assert_eq!(
            text("", "ResourceQuota", Scope::Namespaced, "team-a"),
            "resource :ResourceQuota is not permitted in project p"
        );
        assert_eq!(
            text("a.example.com", "SecretStore", Scope::Cluster, ""),
            "resource a.example.com:SecretStore is not permitted in project p"
        );
    }

    #[test]
    fn an_empty_white_list_permits_nothing_and_a_missing_one_everything() {
        let mut rule = permitted();
        assert!(rule.permits_kind("batch", "Job", Scope::Namespaced));
        rule.namespace_allow = Some(vec![]);
        assert!(!rule.permits_kind("batch", "Job", Scope::Namespaced));
        rule.cluster_allow = vec![];
        assert!(!rule.permits_kind("", "Namespace", Scope::Cluster));
    }
}
