//! Every route of Argo CD's REST API, and therefore of its gRPC API, with its permission, query parameters and body
//! fields. [`super::parameters`] reports all other parameters.
//!
//! A route cannot be declared without a permission, and no handler runs for a request that is not declared here. Add a
//! parameter together with the code that reads it.

use windlass_decide::access::Resource;
use windlass_model::resource::Kind;

use super::permission::Access::{self, Any, Browse, Create, Delete, Edit, List, Public, Read, SignedIn, Tokens};

/// The type of a query parameter or a body field.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    /// Any value is accepted here. The handler or the Kubernetes API validates it.
    Any,
    Flag,
    Text,
    List,
    /// An object with these fields, or a list of such objects.
    Fields(&'static [Parameter]),
}

/// A query parameter or a body field.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    /// Whether the parameter restricts a write or selects its target. A write must fail rather than ignore such a
    /// parameter.
    pub(super) limits_write: bool,
}

const fn plain(name: &'static str, shape: Shape) -> Parameter {
    Parameter { name, shape, limits_write: false }
}

const fn limiting(name: &'static str, shape: Shape) -> Parameter {
    Parameter { name, shape, limits_write: true }
}

const fn any(name: &'static str) -> Parameter {
    plain(name, Shape::Any)
}

const fn selecting(name: &'static str) -> Parameter {
    limiting(name, Shape::Text)
}

/// A route's parameters, as a list of groups that routes can share.
pub(super) type Parameters = &'static [&'static [Parameter]];

/// A route of the Argo CD gateway and the parameters that it implements.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    /// The method and the path below `/api/v1`, with `*` for one segment and a final `**` for any number.
    pattern: &'static str,
    pub(super) access: Access,
    /// Whether [`super::parameters`] reads the body and checks the parameters.
    pub(super) is_checked: bool,
    pub(super) query: Parameters,
    /// The supported body fields. `None` if the body is not checked here, because it is a Kubernetes object or a
    /// string.
    pub(super) body: Option<Parameters>,
}

impl Route {
    /// Returns whether the body is a whole Application.
    pub(super) fn takes_application(&self) -> bool {
        matches!(self.pattern, "POST applications" | "PUT applications/*")
    }

    /// Returns whether the query parameter `namespace` is the Application's namespace, and not a resource's.
    pub(super) fn has_namespace_alias(&self) -> bool {
        self.pattern == "GET applications/*/links"
    }
}

const fn route(pattern: &'static str, access: Access, query: Parameters) -> Route {
    with_body(pattern, access, query, &[])
}

const fn with_body(pattern: &'static str, access: Access, query: Parameters, body: Parameters) -> Route {
    Route { pattern, access, is_checked: true, query, body: Some(body) }
}

const fn with_object(pattern: &'static str, access: Access, query: Parameters) -> Route {
    Route { pattern, access, is_checked: true, query, body: None }
}

/// Returns a route that takes no parameters and changes no object.
const fn bare(pattern: &'static str, access: Access) -> Route {
    Route { pattern, access, is_checked: false, query: &[], body: None }
}

/// Argo CD's parameters that restrict a write. A write route that does not implement one of them rejects requests that
/// set it.
pub(super) const LIMITING: &[Parameter] = &[
    DRY_RUN,
    limiting("credsOnly", Shape::Flag),
    selecting("appNamespace"),
    selecting("appProject"),
    selecting("appsetNamespace"),
    selecting("namespace"),
    selecting("project"),
    selecting("selector"),
    selecting("updatedFields"),
];

const DRY_RUN: Parameter = limiting("dryRun", Shape::Flag);
const UPSERT: Parameter = plain("upsert", Shape::Flag);
const VALIDATE: Parameter = plain("validate", Shape::Flag);
const FIELDS: Parameter = any("fields");
const APP_PROJECT: Parameter = selecting("appProject");
const SET_NAMESPACE: Parameter = selecting("appsetNamespace");
const ID_TYPE: Parameter = selecting("id.type");

const APPLICATION: &[Parameter] = &[selecting("appNamespace"), selecting("project"), selecting("projects")];
/// The body fields that identify an Application. As in Argo CD, the name in the path takes precedence over `name`.
const APPLICATION_BODY: &[Parameter] = &[selecting("appNamespace"), selecting("project"), any("name")];
const APPLICATION_LIST: &[Parameter] = &[any("name"), any("repo"), any("selector"), FIELDS];
const RESOURCE: &[Parameter] =
    &[selecting("group"), any("version"), selecting("kind"), selecting("namespace"), selecting("resourceName")];
const RESOURCE_FILTER: &[Parameter] = &[any("group"), any("kind"), any("namespace"), any("name")];
const LOGS: &[Parameter] = &[
    any("container"),
    any("filter"),
    any("group"),
    any("kind"),
    any("namespace"),
    any("podName"),
    any("resourceName"),
    any("sinceSeconds"),
    any("sinceTime"),
    any("sinceTime.seconds"),
    any("tailLines"),
    plain("follow", Shape::Flag),
    plain("previous", Shape::Flag),
];
const OPERATION: &[Parameter] = &[
    DRY_RUN,
    plain("infos", Shape::List),
    plain("prune", Shape::Flag),
    plain("retryStrategy", Shape::Fields(&[any("limit"), any("backoff"), any("refresh")])),
    selecting("revision"),
];
const ROLLBACK: &[Parameter] =
    &[limiting("id", Shape::Any), limiting("keepResources", Shape::Flag), plain("terminateOperation", Shape::Flag)];
const SYNC: &[Parameter] = &[
    limiting("manifests", Shape::List),
    limiting(
        "resources",
        Shape::Fields(&[selecting("group"), selecting("kind"), selecting("name"), selecting("namespace")]),
    ),
    limiting("revisions", Shape::List),
    limiting("sourcePositions", Shape::List),
    limiting("strategy", Shape::Fields(&[limiting("apply", Shape::Any), any("hook")])),
    limiting("syncOptions", Shape::Fields(&[limiting("items", Shape::List)])),
];
/// The properties that an Application must still have. See [`super::expectations`].
const EXPECTED: &[Parameter] = &[
    selecting("expectedCreationTimestamp"),
    selecting("expectedGeneration"),
    selecting("expectedRevision"),
    selecting("expectedUID"),
];
const CLUSTER_ID: &[Parameter] = &[ID_TYPE, selecting("name"), selecting("server")];
/// The body fields of a cluster. `connectionState`, `info` and `serverVersion` are read-only, but clients send them
/// back.
const CLUSTER: &[Parameter] = &[
    any("annotations"),
    plain("clusterResources", Shape::Flag),
    any("config"),
    any("connectionState"),
    any("info"),
    any("labels"),
    any("serverVersion"),
    any("shard"),
    limiting("namespaces", Shape::List),
    plain("name", Shape::Text),
    plain("server", Shape::Text),
    selecting("project"),
];
/// The body fields of a repository or credential template. They are stored in a Secret, whose validation warns about
/// unsupported ones. `connectionState` and `inheritedCreds` are read-only.
const CREDENTIALS: &[Parameter] = &[
    any("connectionState"),
    any("githubAppID"),
    any("githubAppInstallationID"),
    any("inheritedCreds"),
    plain("azureActiveDirectoryEndpoint", Shape::Text),
    plain("azureServicePrincipalClientId", Shape::Text),
    plain("azureServicePrincipalClientSecret", Shape::Text),
    plain("azureServicePrincipalTenantId", Shape::Text),
    plain("bearerToken", Shape::Text),
    plain("enableLfs", Shape::Flag),
    plain("enableOCI", Shape::Flag),
    plain("forceHttpBasicAuth", Shape::Flag),
    plain("gcpServiceAccountKey", Shape::Text),
    plain("githubAppEnterpriseBaseUrl", Shape::Text),
    plain("githubAppPrivateKey", Shape::Text),
    plain("insecure", Shape::Flag),
    plain("insecureIgnoreHostKey", Shape::Flag),
    plain("insecureOCIForceHttp", Shape::Flag),
    plain("name", Shape::Text),
    plain("noProxy", Shape::Text),
    plain("password", Shape::Text),
    plain("proxy", Shape::Text),
    plain("sshPrivateKey", Shape::Text),
    plain("tlsClientCertData", Shape::Text),
    plain("tlsClientCertKey", Shape::Text),
    plain("type", Shape::Text),
    plain("useAzureWorkloadIdentity", Shape::Flag),
    plain("username", Shape::Text),
    selecting("project"),
];
const CERTIFICATE: &[Parameter] = &[selecting("hostNamePattern"), selecting("certType"), selecting("certSubType")];
const FORCE_REFRESH: Parameter = plain("forceRefresh", Shape::Flag);
/// The options and credentials of a connection test. `name` does not affect the connection.
const ACCESS: &[Parameter] = &[
    any("azureActiveDirectoryEndpoint"),
    any("azureServicePrincipalClientId"),
    any("azureServicePrincipalClientSecret"),
    any("azureServicePrincipalTenantId"),
    any("bearerToken"),
    any("gcpServiceAccountKey"),
    any("githubAppEnterpriseBaseUrl"),
    any("githubAppID"),
    any("githubAppInstallationID"),
    any("githubAppPrivateKey"),
    any("name"),
    any("password"),
    any("project"),
    any("proxy"),
    any("sshPrivateKey"),
    any("tlsClientCertData"),
    any("tlsClientCertKey"),
    any("type"),
    any("username"),
    plain("enableOci", Shape::Flag),
    plain("insecure", Shape::Flag),
    plain("insecureOciForceHttp", Shape::Flag),
    plain("useAzureWorkloadIdentity", Shape::Flag),
];
const TOKEN: &[Parameter] = &[any("id"), limiting("expiresIn", Shape::Any)];

const READ_APPLICATION: Access = Read(Kind::Application);

/// All routes. The permission admits a request to its handler. As in the Kubernetes API, a change is authorized again
/// once its content is known.
const ROUTES: &[Route] = &[
    bare("GET version", Public),
    bare("POST session", Public),
    bare("DELETE session", Public),
    bare("GET session/userinfo", Public),
    bare("GET settings", Public),
    bare("GET settings/banner", SignedIn),
    bare("GET settings/plugins", SignedIn),
    bare("GET settings/warnings", SignedIn),
    bare("GET notifications/*", SignedIn),
    bare("GET account", SignedIn),
    bare("GET account/*", SignedIn),
    bare("GET account/can-i/*/*/**", SignedIn),
    bare("POST applications/manifestsWithFiles", Any(Resource::Applications, "override")),
    bare("GET applications/*/revisions/*/chartdetails", READ_APPLICATION),
    bare("GET applications/*/revisions/*/ocimetadata", READ_APPLICATION),
    bare("POST applicationsets/generate", List(Kind::ApplicationSet)),
    bare("GET gpgkeys/*", Any(Resource::GpgKeys, "get")),
    bare("GET projects/*", Read(Kind::AppProject)),
    bare("GET projects/*/detailed", Read(Kind::AppProject)),
    bare("GET projects/*/events", Read(Kind::AppProject)),
    bare("GET projects/*/globalprojects", Read(Kind::AppProject)),
    bare("GET projects/*/links", Read(Kind::AppProject)),
    bare("GET projects/*/syncwindows", Read(Kind::AppProject)),
    // These routes only explain that they are not supported.
    bare("POST clusters/*/rotate-auth", SignedIn),
    bare("* write-repositories/**", SignedIn),
    bare("* write-repocreds/**", SignedIn),
    with_body(
        "PUT account/password",
        SignedIn,
        &[],
        &[&[selecting("name"), any("currentPassword"), any("newPassword")]],
    ),
    with_body("POST account/*/token", Tokens, &[], &[TOKEN, &[any("name")]]),
    route("DELETE account/*/token/*", Tokens, &[]),
    route("GET applications", List(Kind::Application), &[APPLICATION, APPLICATION_LIST]),
    with_object("POST applications", Create(Kind::Application), &[APPLICATION, &[UPSERT, VALIDATE]]),
    route("GET applications/*", READ_APPLICATION, &[APPLICATION, &[any("refresh"), FIELDS]]),
    with_object("PUT applications/*", READ_APPLICATION, &[APPLICATION, &[VALIDATE]]),
    with_body(
        "PATCH applications/*",
        READ_APPLICATION,
        &[APPLICATION],
        &[APPLICATION_BODY, &[plain("patch", Shape::Text), selecting("patchType")]],
    ),
    route(
        "DELETE applications/*",
        Delete(Kind::Application),
        &[APPLICATION, EXPECTED, &[limiting("cascade", Shape::Flag), selecting("propagationPolicy")]],
    ),
    with_object("PUT applications/*/spec", READ_APPLICATION, &[APPLICATION, &[VALIDATE]]),
    with_body(
        "POST applications/*/sync",
        READ_APPLICATION,
        &[APPLICATION],
        &[APPLICATION_BODY, OPERATION, SYNC, EXPECTED],
    ),
    with_body("POST applications/*/overwrites", Edit, &[APPLICATION], &[&[any("spec")]]),
    with_body(
        "POST applications/*/rollback",
        READ_APPLICATION,
        &[APPLICATION],
        &[APPLICATION_BODY, OPERATION, ROLLBACK],
    ),
    route("DELETE applications/*/operation", READ_APPLICATION, &[APPLICATION]),
    route(
        "GET applications/*/events",
        READ_APPLICATION,
        &[APPLICATION, &[any("resourceNamespace"), any("resourceName"), any("resourceUID")]],
    ),
    route("GET applications/*/helm-values", READ_APPLICATION, &[APPLICATION, &[any("sourceIndex")]]),
    route("GET applications/*/links", READ_APPLICATION, &[APPLICATION, &[selecting("namespace")]]),
    route("GET applications/*/logs", READ_APPLICATION, &[APPLICATION, LOGS]),
    route("GET applications/*/pods/*/logs", READ_APPLICATION, &[APPLICATION, LOGS]),
    route("GET applications/*/managed-resources", READ_APPLICATION, &[APPLICATION, RESOURCE_FILTER]),
    route(
        "GET applications/*/manifests",
        READ_APPLICATION,
        &[APPLICATION, &[any("revision"), any("revisions"), any("sourcePositions")]],
    ),
    route("GET applications/*/resource-tree", READ_APPLICATION, &[APPLICATION, RESOURCE_FILTER, &[any("version")]]),
    route("GET applications/*/resource", READ_APPLICATION, &[APPLICATION, RESOURCE]),
    with_object("POST applications/*/resource", READ_APPLICATION, &[APPLICATION, RESOURCE, &[selecting("patchType")]]),
    route(
        "DELETE applications/*/resource",
        READ_APPLICATION,
        &[APPLICATION, RESOURCE, &[plain("force", Shape::Flag), limiting("orphan", Shape::Flag)]],
    ),
    route("GET applications/*/resource/actions", READ_APPLICATION, &[APPLICATION, RESOURCE]),
    with_body("POST applications/*/resource/actions", READ_APPLICATION, &[APPLICATION, RESOURCE], &[&[any("action")]]),
    with_body(
        "POST applications/*/resource/actions/v2",
        READ_APPLICATION,
        &[APPLICATION],
        &[APPLICATION_BODY, RESOURCE, &[any("action"), any("resourceActionParameters")]],
    ),
    route("GET applications/*/resource/links", READ_APPLICATION, &[APPLICATION, RESOURCE]),
    route("GET applications/*/revisions/*/metadata", READ_APPLICATION, &[APPLICATION]),
    route("GET applications/*/server-side-diff", READ_APPLICATION, &[APPLICATION]),
    route("GET applications/*/syncwindows", READ_APPLICATION, &[APPLICATION]),
    route("GET applicationsets", List(Kind::ApplicationSet), &[&[SET_NAMESPACE, any("projects"), any("selector")]]),
    with_object("POST applicationsets", Create(Kind::ApplicationSet), &[&[UPSERT, DRY_RUN]]),
    route("GET applicationsets/*", Read(Kind::ApplicationSet), &[&[SET_NAMESPACE]]),
    route("DELETE applicationsets/*", Delete(Kind::ApplicationSet), &[&[SET_NAMESPACE]]),
    route("GET applicationsets/*/resource-tree", Read(Kind::ApplicationSet), &[&[SET_NAMESPACE]]),
    route("GET applicationsets/*/events", Read(Kind::ApplicationSet), &[&[SET_NAMESPACE]]),
    route("GET certificates", Any(Resource::Certificates, "get"), &[CERTIFICATE]),
    with_body(
        "POST certificates",
        Any(Resource::Certificates, "create"),
        &[&[UPSERT]],
        &[&[plain("items", Shape::List), any("metadata")]],
    ),
    route("DELETE certificates", Any(Resource::Certificates, "delete"), &[CERTIFICATE]),
    route("GET gpgkeys", Any(Resource::GpgKeys, "get"), &[&[any("keyID")]]),
    with_body("POST gpgkeys", Any(Resource::GpgKeys, "create"), &[&[UPSERT]], &[&[plain("keyData", Shape::Text)]]),
    route("DELETE gpgkeys", Any(Resource::GpgKeys, "delete"), &[&[selecting("keyID")]]),
    route("GET clusters", List(Kind::Cluster), &[CLUSTER_ID, &[any("id.value")]]),
    with_body("POST clusters", List(Kind::Cluster), &[&[UPSERT]], &[CLUSTER]),
    route("GET clusters/*", List(Kind::Cluster), &[CLUSTER_ID]),
    with_body(
        "PUT clusters/*",
        Any(Resource::Clusters, "update"),
        &[CLUSTER_ID, &[limiting("updatedFields", Shape::List)]],
        &[CLUSTER],
    ),
    route("DELETE clusters/*", Any(Resource::Clusters, "delete"), &[CLUSTER_ID]),
    with_object("POST clusters/*/invalidate-cache", List(Kind::Cluster), &[CLUSTER_ID]),
    route("GET projects", List(Kind::AppProject), &[&[any("name")]]),
    with_body("POST projects", Create(Kind::AppProject), &[], &[&[any("project"), UPSERT]]),
    with_body("PUT projects/*", Read(Kind::AppProject), &[], &[&[any("project")]]),
    route("DELETE projects/*", Delete(Kind::AppProject), &[]),
    with_body("POST projects/*/roles/*/token", Tokens, &[], &[TOKEN, &[any("project"), any("role")]]),
    route("DELETE projects/*/roles/*/token/*", Tokens, &[&[selecting("id")]]),
    route("GET repocreds", List(Kind::Secret), &[&[any("url")]]),
    with_body("POST repocreds", List(Kind::Secret), &[&[UPSERT]], &[CREDENTIALS, &[any("url")]]),
    with_body(
        "PUT repocreds/*",
        Any(Resource::Repositories, "update"),
        &[&[APP_PROJECT]],
        &[CREDENTIALS, &[any("url")]],
    ),
    route("DELETE repocreds/*", Any(Resource::Repositories, "delete"), &[&[APP_PROJECT]]),
    route("GET repositories", List(Kind::Secret), &[&[any("repo"), APP_PROJECT, FORCE_REFRESH]]),
    with_body("POST repositories", List(Kind::Secret), &[&[UPSERT, VALIDATE]], &[CREDENTIALS, &[any("repo")]]),
    route("GET repositories/*", List(Kind::Secret), &[&[APP_PROJECT, FORCE_REFRESH]]),
    with_body(
        "PUT repositories/*",
        Any(Resource::Repositories, "update"),
        &[&[APP_PROJECT]],
        &[CREDENTIALS, &[any("repo")]],
    ),
    route("DELETE repositories/*", Any(Resource::Repositories, "delete"), &[&[APP_PROJECT]]),
    route("GET repositories/*/apps", Browse, &[&[APP_PROJECT, any("appName"), any("revision")]]),
    route("GET repositories/*/helmcharts", Browse, &[&[APP_PROJECT, FORCE_REFRESH, any("chart")]]),
    route("GET repositories/*/oci-tags", Browse, &[&[APP_PROJECT, FORCE_REFRESH]]),
    route("GET repositories/*/refs", Browse, &[&[APP_PROJECT, FORCE_REFRESH]]),
    with_body("POST repositories/*/appdetails", Browse, &[], &[&[APP_PROJECT, selecting("appName"), any("source")]]),
    with_object("POST repositories/*/validate", List(Kind::Secret), &[ACCESS]),
    route(
        "GET stream/applications",
        List(Kind::Application),
        &[APPLICATION, APPLICATION_LIST, &[any("resourceVersion")]],
    ),
    route(
        "GET stream/applicationsets",
        List(Kind::ApplicationSet),
        &[&[any("name"), any("projects"), any("selector"), any("appSetNamespace"), any("resourceVersion")]],
    ),
    route(
        "GET stream/applications/*/resource-tree",
        READ_APPLICATION,
        &[APPLICATION, RESOURCE_FILTER, &[any("version")]],
    ),
];

/// Returns the route of a request, or `None` if it is not listed.
pub(super) fn find(method: &str, path: &[&str]) -> Option<&'static Route> {
    ROUTES.iter().find(|route| {
        let (own_method, pattern) = route.pattern.split_once(' ').unwrap_or_default();
        let (pattern, is_open) = pattern.strip_suffix("/**").map_or((pattern, false), |start| (start, true));
        let count = pattern.split('/').count();
        [method, "*"].contains(&own_method)
            && (count == path.len() || (is_open && count < path.len()))
            && pattern.split('/').zip(path).all(|(expected, segment)| expected == "*" || expected == *segment)
    })
}

/// Returns the patterns of the routes whose parameters are checked.
#[cfg(test)]
pub(super) fn patterns() -> impl Iterator<Item = &'static str> {
    ROUTES.iter().filter(|route| route.is_checked).map(|route| route.pattern)
}

/// Returns the pattern and the permission of every route.
#[cfg(test)]
pub(crate) fn permissions() -> impl Iterator<Item = (&'static str, Access)> {
    ROUTES.iter().map(|route| (route.pattern, route.access))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn every_grpc_method_has_a_route() {
        let tables: Value = serde_json::from_str(include_str!("../../../grpc/src/argo.json")).unwrap();
        for (name, method) in tables["methods"].as_object().unwrap() {
            for template in method["paths"].as_array().unwrap() {
                let path = crate::argo::path(template.as_str().unwrap()).unwrap();
                let path: Vec<&str> = path.iter().map(String::as_str).collect();
                assert!(find(method["verb"].as_str().unwrap(), &path).is_some(), "{name}: {template}");
            }
        }
    }
}
