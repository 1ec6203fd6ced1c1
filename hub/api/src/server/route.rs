//! Parses a URL path into a [`Route`], independently of the state and the caller.

use windlass_model::resource::{KINDS, Kind};

use crate::authentication::{CredentialRoute, SignInRoute};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Public(PublicRoute),
    /// Discovery of the core API versions, at `/api`.
    CoreVersions,
    /// Discovery of all API groups, at `/apis`.
    Groups,
    /// Discovery of one API group, at `/apis/GROUP`.
    Group(String),
    /// Discovery of the resources of a group version, at `/api/v1` or `/apis/GROUP/VERSION`.
    GroupVersion {
        group: String,
        version: String,
    },
    /// The list of CustomResourceDefinitions, or the one with this name.
    Definitions(Option<String>),
    OpenApiV2,
    OpenApiV3,
    OpenApiV3Of {
        group: String,
        version: String,
    },
    Resource(ResourceTarget),
    Review(Review),
    Credential(CredentialRoute),
    HubStatus,
    /// The backup download, at `/apis/windlass.io/v1alpha1/hubbackup`.
    HubBackup,
    HubToken,
    HubTrust(RotationStep),
    /// The status of the operator keys: the key that encrypts Secrets, and the keys that each hub has.
    HubKeys,
    /// The settings and metrics of the hub that responds, for a support bundle.
    HubDiagnostics,
    RotateHubKey,
    HubAction {
        node: String,
        action: HubAction,
    },
    JoinToken {
        cluster: String,
    },
    /// The export of an air-gapped Cluster's desired state.
    Export {
        cluster: String,
    },
    Fleet(FleetRoute),
    /// All freezes, or the one with this ID.
    Freezes(Option<String>),
    /// The import of an air-gapped Cluster's report.
    SiteReport {
        cluster: String,
    },
    /// The kit of an air-gapped Cluster.
    SiteKit {
        cluster: String,
    },
    Manifests {
        namespace: String,
        name: String,
    },
    /// A subresource of an Application that needs its cluster's agent, such as logs or live resources.
    Live {
        namespace: String,
        name: String,
        part: LiveSubresource,
    },
    /// A terminal into a Pod of an Application. Its path is `/terminal`, and its query identifies the Application.
    Terminal {
        namespace: String,
        name: String,
    },
    Generate {
        namespace: String,
    },
    /// The prune or deletion of an Application that waits for a confirmation.
    Confirmation {
        namespace: String,
        name: String,
    },
    /// Cancels an Application's deletion that has not been sent.
    CancelDeletion {
        namespace: String,
        name: String,
    },
    /// The explanation of why a Rollout is not progressing.
    Explanation {
        namespace: String,
        name: String,
    },
    /// The changes that an approval of a Rollout would deploy.
    RolloutDiff {
        namespace: String,
        name: String,
    },
    /// Lists or restores the Applications that an ApplicationSet recently deleted.
    Undelete {
        namespace: String,
        name: String,
    },
    /// The repository connection test, at `/apis/windlass.io/v1alpha1/repositorychecks`.
    RepositoryCheck,
    /// The plan of an unmerged change, at `/apis/windlass.io/v1alpha1/plans`.
    Plan,
    /// The effect that other requests would have, at `/apis/windlass.io/v1alpha1/forecasts`.
    Forecast,
    /// Other requests with the confirmation of their forecast, at `/apis/windlass.io/v1alpha1/actions`.
    Action,
    /// The images of an ApplicationSet or a project by step, at `/apis/windlass.io/v1alpha1/images`.
    Images,
    /// The changes that resuming the held objects would make, at `/apis/windlass.io/v1alpha1/recovery/review`.
    RecoveryReview,
    RecoveryResume,
    /// The audit records about Rollouts, at `/apis/windlass.io/v1alpha1/rolloutdecisions`.
    RolloutDecisions,
    /// The audit log, at `/apis/windlass.io/v1alpha1/auditrecords`.
    AuditRecords,
    /// The queued and recent notifications, at `/apis/windlass.io/v1alpha1/notificationdeliveries`.
    NotificationDeliveries,
}

/// A route that needs no authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PublicRoute {
    Version,
    /// The liveness probe, at `/healthz` and `/livez`.
    Health,
    /// The readiness probe, at `/readyz`. It succeeds if the hub has a leader and a majority, so it can serve writes
    /// and up-to-date reads.
    Ready,
    Webhook,
    Badge,
    /// The download of the CLI, at `/download/NAME`.
    Download,
    SignIn(SignInRoute),
}

/// The object, collection or subresource that a Kubernetes API path refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResourceTarget {
    pub(crate) kind: Kind,
    /// The namespace, or `None` for cluster-scoped kinds and for requests across all namespaces.
    pub(crate) namespace: Option<String>,
    /// The object's name, or `None` if the path refers to a collection.
    pub(crate) name: Option<String>,
    pub(crate) part: TargetPart,
}

/// Whether a path refers to the whole object or to its `status` subresource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TargetPart {
    Whole,
    Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LiveSubresource {
    Logs,
    Events,
    ManagedResources,
    Actions,
    ResourceTree,
}

impl LiveSubresource {
    fn of(part: &str) -> Option<Self> {
        match part {
            "logs" => Some(Self::Logs),
            "events" => Some(Self::Events),
            "managedresources" => Some(Self::ManagedResources),
            "actions" => Some(Self::Actions),
            "resourcetree" => Some(Self::ResourceTree),
            _ => None,
        }
    }
}

/// A route for fleet tokens, or for the Cluster requests that agents have made with them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FleetRoute {
    Tokens,
    Token(String),
    Requests,
    /// The approval of the request for the Cluster with this name.
    Approve(String),
    Reject(String),
}

impl FleetRoute {
    fn of(path: &[&str]) -> Option<Self> {
        let ["apis", "windlass.io", "v1alpha1", rest @ ..] = path else { return None };
        Some(match rest {
            ["fleettokens"] => Self::Tokens,
            ["fleettokens", name] => Self::Token((*name).to_owned()),
            ["clusterrequests"] => Self::Requests,
            ["clusterrequests", name, "approve"] => Self::Approve((*name).to_owned()),
            ["clusterrequests", name, "reject"] => Self::Reject((*name).to_owned()),
            _ => return None,
        })
    }
}

/// A step in the rotation of the root certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RotationStep {
    Begin,
    Finish,
}

/// The kind of a Kubernetes authentication or authorization review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Review {
    /// `SelfSubjectAccessReview`: whether the caller may perform an action.
    Access,
    /// `SubjectAccessReview`: whether another user may perform an action.
    AccessOf,
    /// `LocalSubjectAccessReview`: the namespaced form of `SubjectAccessReview`.
    LocalAccessOf,
    /// `SelfSubjectRulesReview`: the actions that the caller may perform in a namespace.
    Rules,
    /// `SelfSubjectReview`: the caller's user name and groups.
    Identity,
}

/// An administrative action on one hub: remove it from the hub cluster, or make it the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HubAction {
    Remove,
    Lead,
}

/// The group and version of the core Kubernetes API.
const CORE: (&str, &str) = ("", "v1");

impl Route {
    /// Returns the route for one of the subresources of a Cluster that have handlers of their own.
    fn of_cluster(cluster: String, subresource: &str) -> Self {
        match subresource {
            "export" => Self::Export { cluster },
            "kit" => Self::SiteKit { cluster },
            "report" => Self::SiteReport { cluster },
            _ => Self::JoinToken { cluster },
        }
    }

    /// Parses a URL path. Returns `None` if it matches no route.
    pub(crate) fn of(path: &str) -> Option<Self> {
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        match parts.as_slice() {
            ["version"] => Some(Self::Public(PublicRoute::Version)),
            ["healthz" | "livez", ..] => Some(Self::Public(PublicRoute::Health)),
            ["readyz", ..] => Some(Self::Public(PublicRoute::Ready)),
            ["api"] => Some(Self::CoreVersions),
            ["apis"] => Some(Self::Groups),
            ["apis", group] => Some(Self::Group((*group).to_owned())),
            ["api", "v1"] => Some(Self::group_version(CORE.0, CORE.1)),
            ["apis", group, version] => Some(Self::group_version(group, version)),
            ["openapi", "v2"] => Some(Self::OpenApiV2),
            ["openapi", "v3"] => Some(Self::OpenApiV3),
            ["openapi", "v3", "api", "v1"] => Some(Self::open_api_of(CORE.0, CORE.1)),
            ["openapi", "v3", "apis", group, version] => Some(Self::open_api_of(group, version)),
            ["download", _] => Some(Self::Public(PublicRoute::Download)),
            ["api", "badge"] => Some(Self::Public(PublicRoute::Badge)),
            ["auth", name] => SignInRoute::of(name).map(|route| Self::Public(PublicRoute::SignIn(route))),
            ["api", "webhook"] => Some(Self::Public(PublicRoute::Webhook)),
            ["hub", "status"] | ["apis", "windlass.io", "v1alpha1", "hubstatus"] => Some(Self::HubStatus),
            ["apis", "windlass.io", "v1alpha1", "hubbackup"] => Some(Self::HubBackup),
            ["apis", "windlass.io", "v1alpha1", "hubtokens"] => Some(Self::HubToken),
            ["apis", "windlass.io", "v1alpha1", "repositorychecks"] => Some(Self::RepositoryCheck),
            ["apis", "windlass.io", "v1alpha1", "plans"] => Some(Self::Plan),
            ["apis", "windlass.io", "v1alpha1", "forecasts"] => Some(Self::Forecast),
            ["apis", "windlass.io", "v1alpha1", "actions"] => Some(Self::Action),
            ["apis", "windlass.io", "v1alpha1", "images"] => Some(Self::Images),
            ["apis", "windlass.io", "v1alpha1", "recovery", "review"] => Some(Self::RecoveryReview),
            ["apis", "windlass.io", "v1alpha1", "recovery", "resume"] => Some(Self::RecoveryResume),
            ["apis", "windlass.io", "v1alpha1", "rolloutdecisions"] => Some(Self::RolloutDecisions),
            ["apis", "windlass.io", "v1alpha1", "auditrecords"] => Some(Self::AuditRecords),
            ["apis", "windlass.io", "v1alpha1", "notificationdeliveries"] => Some(Self::NotificationDeliveries),
            ["apis", "windlass.io", "v1alpha1", "hubtrust", "rotate"] => Some(Self::HubTrust(RotationStep::Begin)),
            ["apis", "windlass.io", "v1alpha1", "hubtrust", "finish"] => Some(Self::HubTrust(RotationStep::Finish)),
            ["apis", "windlass.io", "v1alpha1", "hubdiagnostics"] => Some(Self::HubDiagnostics),
            ["apis", "windlass.io", "v1alpha1", "hubkeys"] => Some(Self::HubKeys),
            ["apis", "windlass.io", "v1alpha1", "hubkeys", "rotate"] => Some(Self::RotateHubKey),
            ["apis", "windlass.io", "v1alpha1", "hubs", node, "remove"] => {
                Some(Self::HubAction { node: (*node).to_owned(), action: HubAction::Remove })
            }
            ["apis", "windlass.io", "v1alpha1", "hubs", node, "lead"] => {
                Some(Self::HubAction { node: (*node).to_owned(), action: HubAction::Lead })
            }
            ["apis", "authorization.k8s.io", "v1", "selfsubjectaccessreviews"] => Some(Self::Review(Review::Access)),
            ["apis", "authorization.k8s.io", "v1", "subjectaccessreviews"] => Some(Self::Review(Review::AccessOf)),
            ["apis", "authorization.k8s.io", "v1", "namespaces", _, "localsubjectaccessreviews"] => {
                Some(Self::Review(Review::LocalAccessOf))
            }
            ["apis", "authorization.k8s.io", "v1", "selfsubjectrulesreviews"] => Some(Self::Review(Review::Rules)),
            ["apis", "authentication.k8s.io", "v1", "selfsubjectreviews"] => Some(Self::Review(Review::Identity)),
            [
                "apis",
                "windlass.io",
                "v1alpha1",
                "clusters",
                cluster,
                name @ ("export" | "kit" | "report" | "token"),
            ] => Some(Self::of_cluster((*cluster).to_owned(), name)),
            ["apis", "apiextensions.k8s.io", "v1", "customresourcedefinitions", name @ ..] if name.len() < 2 => {
                Some(Self::Definitions(name.first().map(|name| (*name).to_owned())))
            }
            ["apis", "windlass.io", "v1alpha1", "freezes", id @ ..] if id.len() < 2 => {
                Some(Self::Freezes(id.first().map(|id| (*id).to_owned())))
            }
            path if let Some(route) = Self::subresource(path) => Some(route),
            path if let Some(route) = FleetRoute::of(path) => Some(Self::Fleet(route)),
            path if let Some(route) = CredentialRoute::of(path) => Some(Self::Credential(route)),
            ["api", "v1", rest @ ..] => resource(CORE.0, CORE.1, rest).map(Self::Resource),
            ["apis", group, version, rest @ ..] => resource(group, version, rest).map(Self::Resource),
            _ => None,
        }
    }

    /// Parses the path of one of Windlass's own subresources of a namespaced kind.
    fn subresource(path: &[&str]) -> Option<Self> {
        let ["apis", group, "v1alpha1", "namespaces", namespace, plural, name, rest @ ..] = path else { return None };
        let (namespace, name) = ((*namespace).to_owned(), (*name).to_owned());
        Some(match (*group, *plural, rest) {
            ("argoproj.io", "applications", ["confirmation"]) => Self::Confirmation { namespace, name },
            ("argoproj.io", "applications", ["undelete"]) => Self::CancelDeletion { namespace, name },
            ("argoproj.io", "applications", ["manifests"]) => Self::Manifests { namespace, name },
            ("argoproj.io", "applications", [part]) => Self::Live { namespace, name, part: LiveSubresource::of(part)? },
            ("argoproj.io", "applicationsets", []) if name == "generate" => Self::Generate { namespace },
            ("argoproj.io", "applicationsets", ["undelete"]) => Self::Undelete { namespace, name },
            ("windlass.io", "rollouts", ["explanation"]) => Self::Explanation { namespace, name },
            ("windlass.io", "rollouts", ["diff"]) => Self::RolloutDiff { namespace, name },
            _ => return None,
        })
    }

    fn open_api_of(group: &str, version: &str) -> Self {
        Self::OpenApiV3Of { group: group.to_owned(), version: version.to_owned() }
    }

    fn group_version(group: &str, version: &str) -> Self {
        Self::GroupVersion { group: group.to_owned(), version: version.to_owned() }
    }
}

impl ResourceTarget {
    /// Returns whether the path refers to a namespaced kind across all namespaces.
    pub(crate) fn spans_namespaces(&self) -> bool {
        self.kind.info().namespaced && self.namespace.is_none()
    }
}

fn resource(group: &str, version: &str, rest: &[&str]) -> Option<ResourceTarget> {
    // `namespaces/NAME` is the Namespace itself, while `namespaces/NAME/PLURAL` is a collection inside it.
    if let ["namespaces", namespace, plural, rest @ ..] = rest
        && KINDS.iter().any(|info| info.namespaced && info.plural == *plural && info.group == group)
    {
        return target(group, version, plural, Some(namespace), rest).filter(|target| target.kind.info().namespaced);
    }
    let (plural, rest) = rest.split_first()?;
    let target = target(group, version, plural, None, rest)?;
    // A namespaced object can only be addressed with its namespace.
    (target.name.is_none() || !target.kind.info().namespaced).then_some(target)
}

fn target(group: &str, version: &str, plural: &str, namespace: Option<&str>, rest: &[&str]) -> Option<ResourceTarget> {
    let kind = Kind::of_path(group, version, plural)?;
    let (name, part) = match rest {
        [] => (None, TargetPart::Whole),
        [name] => (Some(*name), TargetPart::Whole),
        [name, "status"] if kind.info().status => (Some(*name), TargetPart::Status),
        _ => return None,
    };
    Some(ResourceTarget { kind, namespace: namespace.map(str::to_owned), name: name.map(str::to_owned), part })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, kind: Kind, namespace: Option<&str>, name: Option<&str>, part: TargetPart) {
        let (namespace, name) = (namespace.map(str::to_owned), name.map(str::to_owned));
        assert_eq!(Route::of(path), Some(Route::Resource(ResourceTarget { kind, namespace, name, part })), "{path}");
    }

    #[test]
    fn resource_paths_are_parsed() {
        let whole = TargetPart::Whole;
        check("/api/v1/namespaces", Kind::Namespace, None, None, whole);
        check("/api/v1/namespaces/a", Kind::Namespace, None, Some("a"), whole);
        check("/api/v1/namespaces/a/status", Kind::Namespace, None, Some("a"), TargetPart::Status);
        check("/api/v1/namespaces/a/secrets", Kind::Secret, Some("a"), None, whole);
        check("/api/v1/namespaces/a/secrets/b", Kind::Secret, Some("a"), Some("b"), whole);
        check("/api/v1/secrets", Kind::Secret, None, None, whole);
        check("/apis/argoproj.io/v1alpha1/applications", Kind::Application, None, None, whole);
        let status = "/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/status";
        check(status, Kind::Application, Some("a"), Some("b"), TargetPart::Status);
        check("/apis/windlass.io/v1alpha1/clusters/c", Kind::Cluster, None, Some("c"), whole);
    }

    #[test]
    fn other_paths_are_not_resource_routes() {
        for path in [
            "/api/v1/secrets/b",
            "/api/v1/namespaces/a/secrets/b/status",
            "/apis/windlass.io/v1alpha1/namespaces/a/clusters",
            "/apis/argoproj.io/v1/applications",
            "/apis/windlass.io/v1alpha1/clusters/c/other",
            "/",
            "/api/v2",
        ] {
            assert!(!matches!(Route::of(path), Some(Route::Resource(_))), "{path}");
        }
        let explanation = Route::of("/apis/windlass.io/v1alpha1/namespaces/a/rollouts/r/explanation");
        assert_eq!(explanation, Some(Route::Explanation { namespace: "a".to_owned(), name: "r".to_owned() }));
        let token = Route::of("/apis/windlass.io/v1alpha1/clusters/c/token");
        assert_eq!(token, Some(Route::JoinToken { cluster: "c".to_owned() }));
    }
}
