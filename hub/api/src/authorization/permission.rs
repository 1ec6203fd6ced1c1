//! The permission that each route requires. It is used both to authorize requests and to respond to access reviews.

use http::Method;
use serde_json::Value;
use windlass_decide::access::{Authorizer, Identity, Permission, PlanAccess, Resource, Verb, sets};
use windlass_formats::json;
use windlass_hub_core::ObjectKey;
use windlass_model::{ids::NamespacedName, manifest, resource::Kind};

use crate::{
    kubernetes::query::Query,
    server::route::{LiveSubresource, ResourceTarget, Review, Route, TargetPart},
    subresources::{fleet_tokens, freezes, live},
};

/// The parts of a request that determine which permission it requires.
#[derive(Debug)]
pub(crate) struct PermissionInput<'a> {
    pub(crate) method: &'a Method,
    pub(crate) query: &'a Query,
    /// The parsed request body. It is null unless [the route's permission depends on it](Route::is_judged_by_body).
    pub(crate) body: &'a Value,
    pub(crate) identity: &'a Identity,
}

impl Route {
    /// Returns the permission that a request to this route requires. The match is exhaustive, so a new route does not
    /// compile until it has a permission.
    pub(crate) fn permission(&self, input: &PermissionInput<'_>, objects: &Authorizer<'_>) -> Permission {
        let is_read = input.method == Method::GET;
        let named =
            |verb, kind, namespace: &str, name: &str| objects.on_name(verb, &ObjectKey::new(kind, namespace, name));
        let some_application = || objects.on_some(Verb::Get, Kind::Application, None);
        match self {
            Self::Public(_)
            | Self::CoreVersions
            | Self::Groups
            | Self::Group(_)
            | Self::GroupVersion { .. }
            | Self::Definitions(_)
            | Self::OpenApiV2
            | Self::OpenApiV3
            | Self::OpenApiV3Of { .. }
            // Each of their requests is authorized by itself.
            | Self::Forecast
            | Self::Action
            | Self::Review(Review::Access | Review::Rules | Review::Identity) => Permission::NONE,
            Self::Review(Review::AccessOf | Review::LocalAccessOf)
            | Self::HubBackup
            | Self::HubToken
            | Self::HubTrust(_)
            | Self::HubKeys
            | Self::HubDiagnostics
            | Self::RotateHubKey
            | Self::HubAction { .. } => Permission::administrators(),
            // Clients read the hub status to find another hub when theirs is down, so read access to any Application is
            // enough. The list of deliveries is filtered for the caller.
            Self::HubStatus | Self::NotificationDeliveries => {
                Permission::to(Resource::Hubs, "get", "*").or(some_application())
            }
            Self::Credential(route) => route.permission(input.method, input.identity),
            Self::AuditRecords => whole_audit(),
            Self::RolloutDecisions => whole_audit().or(some_application()),
            Self::Resource(target) if target.kind == Kind::Secret && input.identity.is_anonymous() => {
                Permission::administrators().concealed("anonymous users cannot read Secrets")
            }
            Self::Resource(target) => resource(target, input.method, objects),
            // An export reveals as much as the cluster's agent can download.
            Self::JoinToken { cluster } | Self::Export { cluster } => objects.on_join_token(cluster),
            Self::Fleet(route) => fleet_tokens::permission(route, input.method, objects),
            Self::Freezes(_) => freezes::permission(input.method, objects),
            // A report can enrol an agent, as a join token does.
            Self::SiteReport { cluster } => objects.on_join_token(cluster),
            // The export of a kit needs this, because the cluster has a key by then.
            Self::SiteKit { cluster } => named(Verb::Update, Kind::Cluster, "", cluster),
            Self::Confirmation { namespace, name } => named(Verb::Get, Kind::Application, namespace, name),
            Self::Manifests { namespace, name } if is_read => named(Verb::Get, Kind::Application, namespace, name),
            Self::Manifests { namespace, name } => {
                objects.on_preview(&ObjectKey::new(Kind::Application, namespace, name), input.body)
            }
            Self::Live { namespace, name, part } => {
                live_permission(&NamespacedName::new(namespace, name), *part, input, objects)
            }
            Self::Terminal { namespace, name } => terminal(&NamespacedName::new(namespace, name), input, objects),
            Self::Generate { namespace } => generate_permission(namespace, input, objects),
            Self::Explanation { namespace, name } | Self::RolloutDiff { namespace, name } => {
                named(Verb::Get, Kind::Rollout, namespace, name)
            }
            Self::Undelete { namespace, name } => {
                named(if is_read { Verb::Get } else { Verb::Update }, Kind::ApplicationSet, namespace, name)
            }
            // The Application would otherwise be gone, and it can leave its owner.
            Self::CancelDeletion { namespace, name } => {
                let to = |verb| named(verb, Kind::Application, namespace, name);
                to(Verb::Update).and(to(Verb::Create))
            }
            // Each held object is checked separately.
            Self::RecoveryReview | Self::RecoveryResume => {
                some_application().or(objects.on_some(Verb::Get, Kind::ApplicationSet, None))
            }
            // The report is made from the Applications that the caller may read.
            Self::Images => some_application(),
            Self::Plan => PlanAccess::permission(),
            Self::RepositoryCheck => objects
                .on_repository_check(input.body.get("spec").filter(|spec| spec.is_object()).unwrap_or(input.body)),
        }
    }

    pub(super) const fn permission_depends_on_body(&self) -> bool {
        matches!(
            self,
            Self::Manifests { .. }
                | Self::Generate { .. }
                | Self::RepositoryCheck
                | Self::Live { part: LiveSubresource::Actions, .. }
        )
    }

    /// Returns the key of the single object that this route refers to, if there is one.
    pub(crate) fn object(&self) -> Option<ObjectKey> {
        Some(match self {
            Self::Resource(ResourceTarget { kind, namespace, name, .. }) => {
                ObjectKey::new(*kind, namespace.as_deref().unwrap_or_default(), name.as_ref()?)
            }
            Self::JoinToken { cluster } | Self::Export { cluster } => ObjectKey::new(Kind::Cluster, "", cluster),
            Self::Confirmation { namespace, name }
            | Self::CancelDeletion { namespace, name }
            | Self::Manifests { namespace, name }
            | Self::Terminal { namespace, name }
            | Self::Live { namespace, name, .. } => ObjectKey::new(Kind::Application, namespace, name),
            Self::Explanation { namespace, name } | Self::RolloutDiff { namespace, name } => {
                ObjectKey::new(Kind::Rollout, namespace, name)
            }
            Self::SiteReport { cluster } | Self::SiteKit { cluster } => ObjectKey::new(Kind::Cluster, "", cluster),
            Self::Undelete { namespace, name } => ObjectKey::new(Kind::ApplicationSet, namespace, name),
            _ => return None,
        })
    }
}

fn terminal(application: &NamespacedName, input: &PermissionInput<'_>, objects: &Authorizer<'_>) -> Permission {
    let exec = objects.on_application(Resource::Exec, "create", application);
    let reads = live_permission(application, LiveSubresource::ResourceTree, input, objects);
    exec.and(reads).and(objects.on_live_change(application))
}

pub(crate) fn whole_audit() -> Permission {
    Permission::to(Resource::Audit, "get", "*")
}

fn resource(target: &ResourceTarget, method: &Method, objects: &Authorizer<'_>) -> Permission {
    let verb = match *method {
        Method::GET => Verb::Get,
        _ if target.part == TargetPart::Status => return Permission::administrators(),
        Method::POST => Verb::Create,
        Method::DELETE => Verb::Delete,
        _ => Verb::Update,
    };
    let namespace = target.namespace.as_deref();
    let Some(name) = &target.name else { return objects.on_some(verb, target.kind, namespace) };
    let key = ObjectKey::new(target.kind, namespace.unwrap_or_default(), name);
    if objects.state.object(&key).is_none() && matches!(*method, Method::GET | Method::PATCH) {
        // `kubectl apply` starts to create an object with a GET or a PATCH, so `create` permission is enough.
        return objects.on_name(verb, &key).or(objects.on_name(Verb::Create, &key));
    }
    if target.kind == Kind::AppProject && verb == Verb::Update {
        // The write itself is authorized by the fields that it changes.
        return objects.on_name(verb, &key).or(Permission::to_update_part(name, "windows"));
    }
    objects.on_name(verb, &key)
}

fn generate_permission(namespace: &str, input: &PermissionInput<'_>, objects: &Authorizer<'_>) -> Permission {
    // Check the ApplicationSet with the project restrictions that the handler will apply, as for a write.
    let mut set = input.body.clone();
    sets::MARKS.iter().for_each(|mark| json::set(&mut set, mark, "true".into()));
    objects.on_preview(&ObjectKey::new(Kind::ApplicationSet, namespace, manifest::name(&set)), &set)
}

fn live_permission(
    application: &NamespacedName,
    part: LiveSubresource,
    input: &PermissionInput<'_>,
    objects: &Authorizer<'_>,
) -> Permission {
    let to = |resource, action: &str| objects.on_application(resource, action, application);
    let more = match part {
        LiveSubresource::Logs => to(Resource::Logs, "get"),
        LiveSubresource::Events | LiveSubresource::ResourceTree => Permission::NONE,
        LiveSubresource::Actions | LiveSubresource::ManagedResources if input.method == Method::GET => Permission::NONE,
        LiveSubresource::Actions => {
            let (object, action) = live::action_of(input.body);
            to(Resource::Applications, &format!("action/{}/{}/{action}", object.group, object.kind))
                .and(objects.on_live_change(application))
        }
        LiveSubresource::ManagedResources => {
            let verb = if input.method == Method::DELETE { Verb::Delete } else { Verb::Update };
            objects
                .on_deployed(verb, application, &live::object_of(input.query, "namespace"))
                .and(objects.on_live_change(application))
        }
    };
    to(Resource::Applications, "get").and(more).and(objects.on_agent_request(application))
}
