//! The query parameters and body fields that each route of the Argo CD gateway implements. [`super::parameters`]
//! reports all others.
//!
//! Add a parameter here together with the code that reads it.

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
    /// The method and the path below `/api/v1`, with `*` for one segment.
    pattern: &'static str,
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

const fn route(pattern: &'static str, query: Parameters) -> Route {
    Route { pattern, query, body: Some(&[]) }
}

const fn with_body(pattern: &'static str, query: Parameters, body: Parameters) -> Route {
    Route { pattern, query, body: Some(body) }
}

const fn with_object(pattern: &'static str, query: Parameters) -> Route {
    Route { pattern, query, body: None }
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
    any("bearerToken"),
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

/// All routes that write or that have parameters. A `GET` route that is not listed has no parameters.
const ROUTES: &[Route] = &[
    with_body("PUT account/password", &[], &[&[selecting("name"), any("currentPassword"), any("newPassword")]]),
    with_body("POST account/*/token", &[], &[TOKEN, &[any("name")]]),
    route("DELETE account/*/token/*", &[]),
    route("GET applications", &[APPLICATION, APPLICATION_LIST]),
    with_object("POST applications", &[APPLICATION, &[UPSERT, VALIDATE]]),
    route("GET applications/*", &[APPLICATION, &[any("refresh"), FIELDS]]),
    with_object("PUT applications/*", &[APPLICATION, &[VALIDATE]]),
    with_body(
        "PATCH applications/*",
        &[APPLICATION],
        &[APPLICATION_BODY, &[plain("patch", Shape::Text), selecting("patchType")]],
    ),
    route(
        "DELETE applications/*",
        &[APPLICATION, EXPECTED, &[limiting("cascade", Shape::Flag), selecting("propagationPolicy")]],
    ),
    with_object("PUT applications/*/spec", &[APPLICATION, &[VALIDATE]]),
    with_body("POST applications/*/sync", &[APPLICATION], &[APPLICATION_BODY, OPERATION, SYNC, EXPECTED]),
    with_body("POST applications/*/overwrites", &[APPLICATION], &[&[any("spec")]]),
    with_body(
        "POST applications/*/rollback",
        &[APPLICATION],
        &[APPLICATION_BODY, OPERATION, &[limiting("id", Shape::Any)]],
    ),
    route("DELETE applications/*/operation", &[APPLICATION]),
    route(
        "GET applications/*/events",
        &[APPLICATION, &[any("resourceNamespace"), any("resourceName"), any("resourceUID")]],
    ),
    route("GET applications/*/links", &[APPLICATION, &[selecting("namespace")]]),
    route("GET applications/*/logs", &[APPLICATION, LOGS]),
    route("GET applications/*/pods/*/logs", &[APPLICATION, LOGS]),
    route("GET applications/*/managed-resources", &[APPLICATION, RESOURCE_FILTER]),
    route("GET applications/*/manifests", &[APPLICATION, &[any("revision"), any("revisions"), any("sourcePositions")]]),
    route("GET applications/*/resource-tree", &[APPLICATION, RESOURCE_FILTER, &[any("version")]]),
    route("GET applications/*/resource", &[APPLICATION, RESOURCE]),
    with_object("POST applications/*/resource", &[APPLICATION, RESOURCE, &[selecting("patchType")]]),
    route(
        "DELETE applications/*/resource",
        &[APPLICATION, RESOURCE, &[plain("force", Shape::Flag), limiting("orphan", Shape::Flag)]],
    ),
    route("GET applications/*/resource/actions", &[APPLICATION, RESOURCE]),
    with_body("POST applications/*/resource/actions", &[APPLICATION, RESOURCE], &[&[any("action")]]),
    with_body(
        "POST applications/*/resource/actions/v2",
        &[APPLICATION],
        &[APPLICATION_BODY, RESOURCE, &[any("action"), any("resourceActionParameters")]],
    ),
    route("GET applications/*/resource/links", &[APPLICATION, RESOURCE]),
    route("GET applications/*/revisions/*/metadata", &[APPLICATION]),
    route("GET applications/*/server-side-diff", &[APPLICATION]),
    route("GET applications/*/syncwindows", &[APPLICATION]),
    route("GET applicationsets", &[&[SET_NAMESPACE, any("projects"), any("selector")]]),
    with_object("POST applicationsets", &[&[UPSERT, DRY_RUN]]),
    route("GET applicationsets/*", &[&[SET_NAMESPACE]]),
    route("DELETE applicationsets/*", &[&[SET_NAMESPACE]]),
    route("GET applicationsets/*/resource-tree", &[&[SET_NAMESPACE]]),
    route("GET applicationsets/*/events", &[&[SET_NAMESPACE]]),
    route("GET certificates", &[CERTIFICATE]),
    with_body("POST certificates", &[&[UPSERT]], &[&[plain("items", Shape::List), any("metadata")]]),
    route("DELETE certificates", &[CERTIFICATE]),
    route("GET gpgkeys", &[&[any("keyID")]]),
    with_body("POST gpgkeys", &[&[UPSERT]], &[&[plain("keyData", Shape::Text)]]),
    route("DELETE gpgkeys", &[&[selecting("keyID")]]),
    route("GET clusters", &[CLUSTER_ID, &[any("id.value")]]),
    with_body("POST clusters", &[&[UPSERT]], &[CLUSTER]),
    route("GET clusters/*", &[CLUSTER_ID]),
    with_body("PUT clusters/*", &[CLUSTER_ID, &[limiting("updatedFields", Shape::List)]], &[CLUSTER]),
    route("DELETE clusters/*", &[CLUSTER_ID]),
    with_object("POST clusters/*/invalidate-cache", &[CLUSTER_ID]),
    route("GET projects", &[&[any("name")]]),
    with_body("POST projects", &[], &[&[any("project"), UPSERT]]),
    with_body("PUT projects/*", &[], &[&[any("project")]]),
    route("DELETE projects/*", &[]),
    with_body("POST projects/*/roles/*/token", &[], &[TOKEN, &[any("project"), any("role")]]),
    route("DELETE projects/*/roles/*/token/*", &[&[selecting("id")]]),
    route("GET repocreds", &[&[any("url")]]),
    with_body("POST repocreds", &[&[UPSERT]], &[CREDENTIALS, &[any("url")]]),
    with_body("PUT repocreds/*", &[&[APP_PROJECT]], &[CREDENTIALS, &[any("url")]]),
    route("DELETE repocreds/*", &[&[APP_PROJECT]]),
    route("GET repositories", &[&[any("repo"), APP_PROJECT, FORCE_REFRESH]]),
    with_body("POST repositories", &[&[UPSERT]], &[CREDENTIALS, &[any("repo")]]),
    route("GET repositories/*", &[&[APP_PROJECT, FORCE_REFRESH]]),
    with_body("PUT repositories/*", &[&[APP_PROJECT]], &[CREDENTIALS, &[any("repo")]]),
    route("DELETE repositories/*", &[&[APP_PROJECT]]),
    with_object("POST repositories/*/validate", &[ACCESS]),
    route("GET stream/applications", &[APPLICATION, APPLICATION_LIST, &[any("resourceVersion")]]),
    route(
        "GET stream/applicationsets",
        &[&[any("name"), any("projects"), any("selector"), any("appSetNamespace"), any("resourceVersion")]],
    ),
    route("GET stream/applications/*/resource-tree", &[APPLICATION, RESOURCE_FILTER, &[any("version")]]),
];

/// Returns the route of a request, or `None` if it is not listed.
pub(super) fn find(method: &str, path: &[&str]) -> Option<&'static Route> {
    ROUTES.iter().find(|route| {
        let Some(pattern) = route.pattern.strip_prefix(method).and_then(|rest| rest.strip_prefix(' ')) else {
            return false;
        };
        pattern.split('/').count() == path.len()
            && pattern.split('/').zip(path).all(|(expected, segment)| expected == "*" || expected == *segment)
    })
}

#[cfg(test)]
pub(super) fn patterns() -> impl Iterator<Item = &'static str> {
    ROUTES.iter().map(|route| route.pattern)
}
