//! Evaluates the RBAC policy for one identity.
//!
//! As in Argo CD, the default role, the subject and each group are evaluated separately, each with its roles. Access is
//! granted if any of them allows it and does not deny it. A `deny` on one group therefore does not override an `allow`
//! on another.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use serde_json::Value;
use windlass_hub_core::{State, app_of_apps::is_trusted};
use windlass_model::ids::NamespacedName;

use super::{
    grants::{Delegate, ParentGrants, ProjectGrant, grant_for},
    identity::{Identity, Origin},
    lines::{Effect, PolicyLines, PolicyRule},
    list_filter::ApplicationFilter,
    need::{Need, Permission, Resource},
    objects::qualified,
    pattern::MatchExtent,
    policy::Policy,
};

/// The maximum depth of role inheritance, as in Casbin.
const CHAIN_MAX: usize = 10;
/// The resources that the default role can let an anonymous caller read. The others are stored in Secrets, or name users.
const ANONYMOUS_RESOURCES: [Resource; 8] = [
    Resource::Applications,
    Resource::ApplicationSets,
    Resource::Certificates,
    Resource::Clusters,
    Resource::GpgKeys,
    Resource::Hubs,
    Resource::Logs,
    Resource::Projects,
];

#[derive(Debug)]
pub struct Rights {
    policy: Arc<Policy>,
    given: IdentityGrants,
    /// A cache for list requests: each project's `applications, get` rules, sorted by the [`fingerprint`] of the
    /// project's name.
    lists: OnceLock<Vec<(u64, Box<str>, ApplicationFilter)>>,
}

#[derive(Debug, Default, PartialEq)]
struct IdentityGrants {
    is_admin: bool,
    by_default: Grant,
    common: Vec<Grant>,
    /// The grants that replace `common` in projects where the identity has a project role.
    in_projects: BTreeMap<String, Vec<Grant>>,
    /// The project of a project role's token, which has no rights of its own in other projects.
    confined_to: Option<String>,
    /// The principal, if it is not a user. No policy rule applies to it.
    delegate: Option<Delegate>,
}

/// The rules of one subject or group, including those of its roles.
#[derive(Debug, Default, PartialEq)]
struct Grant {
    rules: Vec<Arc<PolicyRule>>,
    /// Whether the rules apply only to `get` on the [`ANONYMOUS_RESOURCES`].
    is_anonymous: bool,
}

impl Rights {
    #[must_use]
    pub fn new(policy: Arc<Policy>, who: &Identity) -> Self {
        let given = if who.is_admin() {
            IdentityGrants { is_admin: true, ..IdentityGrants::default() }
        } else {
            IdentityGrants::new(&policy, who)
        };
        Self { policy, given, lists: OnceLock::new() }
    }

    /// Returns the rights of a caller whom no policy rule allows anything.
    #[must_use]
    pub fn none() -> Self {
        Self { policy: Arc::default(), given: IdentityGrants::default(), lists: OnceLock::new() }
    }

    /// Returns the rights of an app-of-apps parent, which are those of an administrator if its project is trusted.
    #[must_use]
    pub fn of_parent(state: &State, parent: &NamespacedName) -> Self {
        Self::of_grants(state, ParentGrants::of(state, parent))
    }

    /// Returns the current rights of the parent that wrote an ApplicationSet, even if that parent no longer exists. Returns
    /// `None` if they do not limit the ApplicationSet.
    pub(super) fn of_set_parent(state: &State, set: &Value) -> Option<Self> {
        Some(Self::of_grants(state, ParentGrants::of_set(state, set)?)).filter(|rights| !rights.are_unlimited())
    }

    fn of_grants(state: &State, grants: ParentGrants) -> Self {
        let is_admin = grants.project.as_deref().is_some_and(|project| is_trusted(state, project));
        Self::of_delegate(state, Delegate::Parent(Box::new(grants)), is_admin)
    }

    /// Returns the rights of the Secret mirror.
    #[must_use]
    pub fn of_mirror(state: &State) -> Self {
        Self::of_delegate(state, Delegate::Mirror(crate::settings::secret_mirror::listed_names(state)), false)
    }

    pub(super) fn of_delegate(state: &State, delegate: Delegate, is_admin: bool) -> Self {
        let given = IdentityGrants { is_admin, delegate: Some(delegate), ..IdentityGrants::default() };
        Self { policy: Arc::new(Policy::empty(state.control_namespace())), given, lists: OnceLock::new() }
    }

    /// Returns the parent Application whose rights these are.
    pub(super) fn parent(&self) -> Option<&ParentGrants> {
        match self.given.delegate.as_ref()? {
            Delegate::Parent(parent) => Some(parent),
            Delegate::Mirror(_) | Delegate::Set { .. } | Delegate::FleetToken { .. } => None,
        }
    }

    /// Returns an entry of a project annotation that would give a parent the first part of `permission` that it lacks.
    pub(super) fn missing_grant(&self, permission: &Permission) -> Option<ProjectGrant> {
        match permission {
            Permission::Need(need) => match grant_for(need)? {
                ProjectGrant::Project(name) | ProjectGrant::ChildProject(name) => {
                    Some(ProjectGrant::ChildProject(name))
                }
                _ => None,
            },
            Permission::Granted(grant @ (ProjectGrant::HubObject(_) | ProjectGrant::Annotation(..))) => {
                Some(grant.clone())
            }
            Permission::All(all) => self.missing_grant(all.iter().find(|one| !self.have(one))?),
            Permission::Any(any) => any.iter().find_map(|one| self.missing_grant(one)),
            Permission::Because(inner, _) | Permission::Concealed(inner, _) => self.missing_grant(inner),
            Permission::Granted(_)
            | Permission::NotDenied(_)
            | Permission::Somewhere(..)
            | Permission::Prefixed(..)
            | Permission::WholeProject(..)
            | Permission::Everywhere(..) => None,
        }
    }

    #[must_use]
    pub const fn policy(&self) -> &Arc<Policy> {
        &self.policy
    }

    /// Returns whether these are the rights of the `admin` account or of a trusted parent, which need no checks.
    #[must_use]
    pub const fn are_unlimited(&self) -> bool {
        self.given.is_admin
    }

    /// Returns whether these are the rights of a caller without credentials.
    pub(super) const fn are_anonymous(&self) -> bool {
        self.given.by_default.is_anonymous
    }

    /// Returns whether no policy rule applies to the identity.
    #[must_use]
    pub fn are_none(&self) -> bool {
        !self.given.is_admin
            && self.given.by_default.rules.is_empty()
            && self.given.common.is_empty()
            && self.given.in_projects.is_empty()
    }

    /// Returns the hub namespace of a tenant in which the identity has a role, unless `namespace` is not the control
    /// namespace. A request there has probably left the namespace out.
    #[must_use]
    pub fn tenant_instead_of(&self, namespace: &str) -> Option<&str> {
        let is_tenant = |name: &&String| self.policy.projects.get(*name).is_some_and(|project| project.spec.is_tenant);
        let tenant = self.given.in_projects.keys().find(is_tenant)?;
        (namespace == self.policy.control_namespace).then_some(tenant.as_str())
    }

    /// Returns the tenant whose namespace and project clients use by default. The identity has roles only in that
    /// project, and nothing suggests that it also works in the control namespace.
    #[must_use]
    pub fn default_tenant(&self) -> Option<&str> {
        let control = self.policy.control_namespace.as_str();
        let tenant = self.tenant_instead_of(control).filter(|_| self.given.in_projects.len() == 1)?;
        let resources = [Resource::Applications, Resource::ApplicationSets, Resource::Clusters, Resource::Repositories];
        let creates_elsewhere =
            resources.into_iter().any(|it| self.extent(None, it, "create", "") != MatchExtent::None);
        (!creates_elsewhere && !self.allow_in_namespace("sync", tenant, control)).then_some(tenant)
    }

    /// Returns whether both have the same rules.
    #[must_use]
    pub fn are_same(&self, other: &Self) -> bool {
        self.given == other.given
    }

    #[must_use]
    pub fn allow(&self, need: &Need) -> bool {
        self.given.is_admin
            || self.grants(need.resource.project_of(&need.object)).any(|grant| grant.allows(need))
            || self.given.delegate.as_ref().is_some_and(|delegate| delegate.allows(need))
    }

    /// Answers a `can-i` query. Unlike [`Self::allow`], it considers that one action can imply another, and that most
    /// actions on an Application also need `get`.
    #[must_use]
    pub fn can_perform(&self, need: &Need) -> bool {
        let to = |action: &str| self.allow(&Need::new(Resource::Applications, action, need.object.as_str()));
        match (need.resource, need.action.split_once('/')) {
            (Resource::Applications, Some((verb @ ("update" | "delete"), _))) => {
                to("get") && (self.allow(need) || (self.policy.switches.objects_inherit && to(verb)))
            }
            (Resource::Applications, _) if need.action == "rollback" => {
                to("get") && self.have(&self.policy.on_rollback(&need.object))
            }
            (Resource::Applications, _) if need.action == "approve" => {
                to("get") && self.have(&super::applications::on_approval(&need.object))
            }
            (Resource::Applications, None) if !matches!(need.action.as_str(), "sync" | "override" | "plan") => {
                self.allow(need)
            }
            (Resource::Applications | Resource::Logs, _) => to("get") && self.allow(need),
            _ => self.allow(need),
        }
    }

    #[must_use]
    pub fn have(&self, permission: &Permission) -> bool {
        self.given.is_admin
            || match permission {
                Permission::Need(need) => self.allow(need),
                Permission::NotDenied(need) => !self
                    .grants(need.resource.project_of(&need.object))
                    .any(|grant| grant.has_matching_rule(Effect::Deny, need)),
                Permission::Somewhere(resource, action, namespace) => {
                    self.somewhere(*resource, action, namespace.as_deref())
                }
                Permission::Prefixed(resource, action, prefix) => {
                    self.extent(resource.project_of(prefix), *resource, action, prefix) != MatchExtent::None
                }
                Permission::Everywhere(resource, action) => self.everywhere(*resource, action),
                Permission::WholeProject(action, project) => self.allow_in_project(action, project),
                Permission::Granted(grant) => self.given.delegate.as_ref().is_some_and(|it| it.has(grant)),
                Permission::All(all) => all.iter().all(|one| self.have(one)),
                Permission::Any(any) => any.iter().any(|one| self.have(one)),
                Permission::Because(inner, _) | Permission::Concealed(inner, _) => self.have(inner),
            }
    }

    /// Returns whether an action is allowed on every Application of a project, including future ones.
    pub(super) fn allow_in_project(&self, action: &str, project: &str) -> bool {
        self.given.is_admin
            || self.extent(Some(project), Resource::Applications, action, &format!("{project}/")) == MatchExtent::All
    }

    /// Returns whether an action is allowed on every Application that a project has in a namespace.
    pub(super) fn allow_in_namespace(&self, action: &str, project: &str, namespace: &str) -> bool {
        let prefix = qualified(&self.policy.control_namespace, project, &NamespacedName::new(namespace, ""));
        self.given.is_admin || self.extent(Some(project), Resource::Applications, action, &prefix) == MatchExtent::All
    }

    /// Describes the missing permission in policy syntax, or returns `None` if the permission is granted.
    #[must_use]
    pub fn missing_permission(&self, permission: &Permission) -> Option<String> {
        if self.have(permission) {
            return None;
        }
        Some(match permission {
            Permission::Need(need) if *need == Need::everything() => "administrator access is required".to_owned(),
            Permission::Need(need) | Permission::NotDenied(need) => need.to_string(),
            Permission::Somewhere(resource, action, _) | Permission::Prefixed(resource, action, _) => {
                format!("{}, {action}", resource.name())
            }
            Permission::Everywhere(resource, action) => format!("{}, {action}, *", resource.name()),
            Permission::WholeProject(action, project) => format!("applications, {action}, {project}/*"),
            Permission::All(parts) | Permission::Any(parts) => {
                parts.iter().find_map(|one| self.missing_permission(one)).unwrap_or_default()
            }
            Permission::Granted(_) => "a grant of the parent's project is required".to_owned(),
            Permission::Concealed(_, why) => why.clone(),
            Permission::Because(inner, why) => {
                format!("{} ({why})", self.missing_permission(inner).unwrap_or_default())
            }
        })
    }

    /// Returns whether the identity has `applications, get` for an Application. It is optimized for filtering long
    /// lists.
    #[must_use]
    pub fn show_application(&self, project: &str, name: &NamespacedName) -> bool {
        if self.given.is_admin {
            return true;
        }
        let sieves = self.lists.get_or_init(|| self.by_project());
        let key = fingerprint(project);
        let from = sieves.partition_point(|(known, ..)| *known < key);
        let mut alike = sieves.iter().skip(from).take_while(|(known, ..)| *known == key);
        match alike.find(|(_, known, _)| **known == *project) {
            Some((.., sieve)) => sieve.passes(&self.policy.control_namespace, project, name),
            None => self.allow(&Need::new(
                Resource::Applications,
                "get",
                qualified(&self.policy.control_namespace, project, name),
            )),
        }
    }

    fn by_project(&self) -> Vec<(u64, Box<str>, ApplicationFilter)> {
        let of = |project: &String| {
            let grants = self.grants(Some(project)).map(|grant| grant.about(Resource::Applications, "get"));
            (fingerprint(project), project.as_str().into(), ApplicationFilter::new(project, grants))
        };
        let mut sieves: Vec<_> = self.policy.projects.keys().map(of).collect();
        sieves.sort_by_key(|(key, ..)| *key);
        sieves
    }

    fn somewhere(&self, resource: Resource, action: &str, namespace: Option<&str>) -> bool {
        if let Some(namespace) = namespace {
            let start = NamespacedName::new(namespace, "");
            // The empty name represents projects that do not exist yet.
            let mut projects = self.policy.projects_in(namespace).chain([""]);
            return projects.any(|project| {
                self.extent(
                    Some(project),
                    resource,
                    action,
                    &qualified(&self.policy.control_namespace, project, &start),
                ) != MatchExtent::None
            });
        }
        self.extent(None, resource, action, "") != MatchExtent::None
            || self.in_roles(resource, action).any(|extent| extent != MatchExtent::None)
    }

    fn everywhere(&self, resource: Resource, action: &str) -> bool {
        self.given.by_default.extent(resource, action, "") == MatchExtent::All
            || (self.given.confined_to.is_none()
                && self.extent(None, resource, action, "") == MatchExtent::All
                && self.in_roles(resource, action).all(|extent| extent == MatchExtent::All))
    }

    /// Returns, for each project in which the identity has a role, on how many of its objects the action is allowed.
    fn in_roles(&self, resource: Resource, action: &str) -> impl Iterator<Item = MatchExtent> {
        self.given.in_projects.keys().map(move |project| {
            if resource == Resource::Projects {
                return if self.allow(&Need::new(resource, action, project.clone())) {
                    MatchExtent::All
                } else {
                    MatchExtent::None
                };
            }
            let prefix = format!("{project}/");
            self.extent(resource.project_of(&prefix), resource, action, &prefix)
        })
    }

    fn extent(&self, project: Option<&str>, resource: Resource, action: &str, prefix: &str) -> MatchExtent {
        self.grants(project).map(|grant| grant.extent(resource, action, prefix)).max().unwrap_or(MatchExtent::None)
    }

    fn grants(&self, project: Option<&str>) -> impl Iterator<Item = &Grant> {
        let IdentityGrants { by_default, common, in_projects, confined_to, .. } = &self.given;
        let own: &[Grant] = match (project, confined_to) {
            (Some(project), Some(own)) if project != own && self.policy.projects.contains_key(project) => &[],
            _ => project.and_then(|project| in_projects.get(project)).unwrap_or(common),
        };
        std::iter::once(by_default).chain(own)
    }
}

impl IdentityGrants {
    fn new(policy: &Policy, who: &Identity) -> Self {
        // SSO providers and CAs choose names freely, so a name that looks like a role must not grant that role.
        let is_role = |name: &str| name.starts_with("role:") || name.starts_with("proj:");
        let is_ours = matches!(who.origin, Origin::Account | Origin::ProjectRole);
        let subjects = || {
            std::iter::once(who.subject.as_str())
                .chain(who.alias.as_deref())
                .filter(|subject| !who.is_anonymous() && (is_ours || !is_role(subject)))
        };
        let groups = || who.groups.iter().map(String::as_str).filter(|group| !is_role(group));
        let default_role = policy.default_role.as_str();
        let grants = |lines: &[&PolicyLines], more: Option<&str>| -> Vec<Grant> {
            // Argo CD considers only groups that appear in a `g` line.
            let groups = groups().filter(|group| lines.iter().any(|lines| lines.roles.contains_key(*group)));
            let grants = subjects().chain(groups).map(|name| Grant::of(who, name, lines));
            grants.chain(more.map(|name| Grant::of(who, name, lines))).filter(|grant| !grant.rules.is_empty()).collect()
        };
        let common = [&policy.common];
        let names: BTreeSet<&str> =
            subjects().chain(groups()).chain([default_role]).flat_map(|name| with_roles(name, &common)).collect();
        let concerned = policy.projects.iter().filter(|(_, project)| {
            project.lines.rules.keys().chain(project.lines.roles.keys()).any(|name| names.contains(name.as_str()))
        });
        let in_projects = concerned
            .map(|(name, project)| (name.clone(), grants(&[&policy.common, &project.lines], Some(default_role))));
        Self {
            is_admin: false,
            delegate: None,
            by_default: Grant::of(who, default_role, &common),
            common: grants(&common, None),
            in_projects: in_projects.collect(),
            confined_to: who.subject.split(':').nth(1).filter(|_| who.origin == Origin::ProjectRole).map(str::to_owned),
        }
    }
}

impl Grant {
    fn of(who: &Identity, name: &str, lines: &[&PolicyLines]) -> Self {
        let names = with_roles(name, lines).into_iter();
        let rules = names.flat_map(|name| lines.iter().filter_map(move |lines| lines.rules.get(name))).flatten();
        Self { rules: rules.cloned().collect(), is_anonymous: who.is_anonymous() }
    }

    fn about(&self, resource: Resource, action: &str) -> impl Iterator<Item = &Arc<PolicyRule>> {
        let applies = !self.is_anonymous || (action == "get" && ANONYMOUS_RESOURCES.contains(&resource));
        self.rules
            .iter()
            .filter(move |rule| applies && rule.resources.contains(&resource) && rule.action.matches(action))
    }

    fn has_matching_rule(&self, effect: Effect, need: &Need) -> bool {
        self.about(need.resource, &need.action).any(|rule| rule.effect == effect && rule.object.matches(&need.object))
    }

    fn allows(&self, need: &Need) -> bool {
        self.has_matching_rule(Effect::Allow, need) && !self.has_matching_rule(Effect::Deny, need)
    }

    /// Returns whether the action is allowed on all, some or none of the objects whose names start with `prefix`.
    fn extent(&self, resource: Resource, action: &str, prefix: &str) -> MatchExtent {
        let covers = |rule: &Arc<PolicyRule>| {
            if resource.is_always_in_project() && rule.object.covers_paths() {
                MatchExtent::All
            } else {
                rule.object.covers(prefix)
            }
        };
        let of = |effect| {
            self.about(resource, action)
                .filter(|rule| rule.effect == effect)
                .map(covers)
                .max()
                .unwrap_or(MatchExtent::None)
        };
        match of(Effect::Deny) {
            MatchExtent::All => MatchExtent::None,
            MatchExtent::Some => of(Effect::Allow).min(MatchExtent::Some),
            MatchExtent::None => of(Effect::Allow),
        }
    }
}

/// Returns a cheap hash of a project name, which is faster to search than names with common prefixes. Collisions are
/// possible.
fn fingerprint(project: &str) -> u64 {
    project.bytes().fold(0, |sum: u64, byte| sum.rotate_left(7) ^ u64::from(byte))
}

/// Returns `name` with all its direct and inherited roles. An empty name yields nothing.
fn with_roles<'a>(name: &'a str, lines: &[&'a PolicyLines]) -> BTreeSet<&'a str> {
    let mut newest: Vec<&str> = Some(name).filter(|name| !name.is_empty()).into_iter().collect();
    let mut all: BTreeSet<&str> = newest.iter().copied().collect();
    for _ in 0..CHAIN_MAX {
        let roles = newest.iter().flat_map(|name| lines.iter().filter_map(|lines| lines.roles.get(*name))).flatten();
        newest = roles.map(String::as_str).filter(|role| all.insert(*role)).collect();
    }
    all
}
