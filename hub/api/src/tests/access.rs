//! Checks which routes an account without a role may use.

use axum::body::Body;
use http::{Request, header};

use super::fixture::*;
use crate::server::route::{Review, Route};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    /// The route is open to every account, even one without a role.
    Open,
    Admin,
}

/// Generates, from one table, an exhaustive match over all routes and a list of their example paths.
macro_rules! routes {
    ($($route:pat => $access:ident $paths:tt,)+) => {
        /// Returns the expected access level of a route, and its example paths.
        const fn decided(route: &Route) -> (Access, &'static [&'static str]) {
            match route { $($route => (Access::$access, &$paths),)+ }
        }
        const PATHS: &[&[&str]] = &[$(&$paths),+];
    };
}

// A new route does not compile until its access level is declared here.
routes! {
    Route::Public(_) => Open ["/version", "/healthz", "/livez", "/readyz", "/api/webhook"],
    Route::CoreVersions => Open ["/api"],
    Route::Groups => Open ["/apis"],
    Route::Group(_) => Open ["/apis/argoproj.io"],
    Route::GroupVersion { .. } => Open ["/api/v1", "/apis/argoproj.io/v1alpha1"],
    Route::OpenApiV2 => Open ["/openapi/v2"],
    Route::Definitions(_) => Open ["/apis/apiextensions.k8s.io/v1/customresourcedefinitions"],
    Route::OpenApiV3 => Open ["/openapi/v3"],
    Route::OpenApiV3Of { .. } => Open ["/openapi/v3/api/v1", "/openapi/v3/apis/argoproj.io/v1alpha1"],
    Route::Review(Review::Access | Review::Rules | Review::Identity) => Open [
        "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
        "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews",
        "/apis/authentication.k8s.io/v1/selfsubjectreviews",
    ],
    Route::Review(Review::AccessOf | Review::LocalAccessOf) => Admin [
        "/apis/authorization.k8s.io/v1/subjectaccessreviews",
        "/apis/authorization.k8s.io/v1/namespaces/a/localsubjectaccessreviews",
    ],
    Route::Resource(_) => Admin [
        "/api/v1/secrets",
        "/api/v1/namespaces/a/secrets/b",
        "/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/status",
    ],
    Route::HubStatus => Admin ["/hub/status", "/apis/windlass.io/v1alpha1/hubstatus"],
    Route::HubBackup => Admin ["/apis/windlass.io/v1alpha1/hubbackup"],
    Route::HubToken => Admin ["/apis/windlass.io/v1alpha1/hubtokens"],
    Route::HubTrust(_) => Admin [
        "/apis/windlass.io/v1alpha1/hubtrust/rotate",
        "/apis/windlass.io/v1alpha1/hubtrust/finish",
    ],
    Route::HubDiagnostics => Admin ["/apis/windlass.io/v1alpha1/hubdiagnostics"],
    Route::HubKeys => Admin ["/apis/windlass.io/v1alpha1/hubkeys"],
    Route::RotateHubKey => Admin ["/apis/windlass.io/v1alpha1/hubkeys/rotate"],
    Route::HubAction { .. } => Admin [
        "/apis/windlass.io/v1alpha1/hubs/1/remove",
        "/apis/windlass.io/v1alpha1/hubs/1/lead",
    ],
    Route::SiteKit { .. } => Admin ["/apis/windlass.io/v1alpha1/clusters/c/kit"],
    Route::SiteReport { .. } => Admin ["/apis/windlass.io/v1alpha1/clusters/c/report"],
    Route::JoinToken { .. } => Admin ["/apis/windlass.io/v1alpha1/clusters/c/token"],
    Route::Export { .. } => Admin ["/apis/windlass.io/v1alpha1/clusters/c/export"],
    Route::Fleet(_) => Admin [
        "/apis/windlass.io/v1alpha1/fleettokens",
        "/apis/windlass.io/v1alpha1/fleettokens/t",
        "/apis/windlass.io/v1alpha1/clusterrequests",
        "/apis/windlass.io/v1alpha1/clusterrequests/c/approve",
        "/apis/windlass.io/v1alpha1/clusterrequests/c/reject",
    ],
    Route::Freezes(_) => Admin ["/apis/windlass.io/v1alpha1/freezes", "/apis/windlass.io/v1alpha1/freezes/f"],
    Route::Manifests { .. } => Admin ["/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/manifests"],
    Route::Confirmation { .. } => Admin ["/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/confirmation"],
    Route::Live { .. } => Admin [
        "/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/logs",
        "/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/events",
        "/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/managedresources",
        "/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/actions",
        "/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/resourcetree",
    ],
    // `/terminal` is served before routing, so no path leads to this route.
    Route::Terminal { .. } => Admin [],
    Route::RecoveryReview => Admin ["/apis/windlass.io/v1alpha1/recovery/review"],
    Route::RecoveryResume => Admin ["/apis/windlass.io/v1alpha1/recovery/resume"],
    // Each of their requests is authorized by itself.
    Route::Forecast => Open ["/apis/windlass.io/v1alpha1/forecasts"],
    Route::Action => Open ["/apis/windlass.io/v1alpha1/actions"],
    Route::Plan => Admin ["/apis/windlass.io/v1alpha1/plans"],
    Route::Generate { .. } => Admin ["/apis/argoproj.io/v1alpha1/namespaces/a/applicationsets/generate"],
    Route::CancelDeletion { .. } => Admin ["/apis/argoproj.io/v1alpha1/namespaces/a/applications/b/undelete"],
    Route::Undelete { .. } => Admin ["/apis/argoproj.io/v1alpha1/namespaces/a/applicationsets/b/undelete"],
    Route::RepositoryCheck => Admin ["/apis/windlass.io/v1alpha1/repositorychecks"],
    Route::Explanation { .. } => Admin ["/apis/windlass.io/v1alpha1/namespaces/a/rollouts/b/explanation"],
    Route::RolloutDiff { .. } => Admin ["/apis/windlass.io/v1alpha1/namespaces/a/rollouts/b/diff"],
    Route::AuditRecords => Admin ["/apis/windlass.io/v1alpha1/auditrecords"],
    Route::NotificationDeliveries => Admin ["/apis/windlass.io/v1alpha1/notificationdeliveries"],
    Route::Images => Admin ["/apis/windlass.io/v1alpha1/images"],
    Route::RolloutDecisions => Admin ["/apis/windlass.io/v1alpha1/rolloutdecisions"],
    Route::Credential(_) => Admin [
        "/apis/windlass.io/v1alpha1/accounts",
        "/apis/windlass.io/v1alpha1/accounts/admin",
        "/apis/windlass.io/v1alpha1/accounts/admin/password",
        "/apis/windlass.io/v1alpha1/accounts/admin/tokens/a",
        "/apis/argoproj.io/v1alpha1/namespaces/argocd/appprojects/default/roles/a/tokens"
    ],
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_that_are_not_declared_open_refuse_accounts_without_a_role() {
    const REFUSED: [u16; 2] = [403, 405];
    let hub = Hub::start().await;
    for (paths, path) in PATHS.iter().flat_map(|paths| paths.iter().map(move |path| (*paths, *path))) {
        let (access, its) = decided(&Route::of(path).unwrap());
        assert_eq!(its, paths, "{path} belongs to another route");
        let mut codes = Vec::new();
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            let request = Request::builder()
                .method(method)
                .uri(path)
                .header(header::AUTHORIZATION, "Bearer guest-token")
                .header(header::CONTENT_TYPE, "application/json")
                .body(Body::from("{}"));
            codes.push(read(hub.send(request.unwrap()).await).await.code);
        }
        assert_eq!(codes.contains(&403), access == Access::Admin, "{path}: {codes:?}");
        assert!(access != Access::Admin || codes.iter().all(|code| REFUSED.contains(code)), "{path}: {codes:?}");
    }
}
