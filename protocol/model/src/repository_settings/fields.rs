//! The fields of repository Secrets that the CLI and the API read or write.

/// The type of a field's value. A Secret stores every type as a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueType {
    Text,
    /// A string that can be written, but is never returned.
    Confidential,
    Flag,
    Number,
}

/// The place of a field in a `RepositoryCheck` request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckPlace {
    Credentials,
    Spec,
    Absent,
}

/// A field of a repository Secret. It has the same name in Argo CD's `Repository` and `RepoCreds` types.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    pub(super) key: &'static str,
    pub(super) value_type: ValueType,
    check_place: CheckPlace,
    /// Whether Argo CD's API has the field. A request of that API leaves the other fields unchanged.
    is_in_argo_api: bool,
}

impl Field {
    const fn argo(key: &'static str, value_type: ValueType, check_place: CheckPlace) -> Self {
        Self { key, value_type, check_place, is_in_argo_api: true }
    }

    const fn native(key: &'static str, value_type: ValueType, check_place: CheckPlace) -> Self {
        Self { key, value_type, check_place, is_in_argo_api: false }
    }
}

/// Every field except `url`.
const FIELDS: [Field; 31] = {
    use CheckPlace::{Absent, Credentials, Spec};
    use ValueType::{Confidential, Flag, Number, Text};
    [
        Field::argo("username", Text, Credentials),
        Field::argo("password", Confidential, Credentials),
        Field::argo("bearerToken", Confidential, Credentials),
        Field::argo("tlsClientCertData", Confidential, Credentials),
        Field::argo("tlsClientCertKey", Confidential, Credentials),
        Field::argo("sshPrivateKey", Confidential, Credentials),
        Field::native("sshKnownHosts", Text, Credentials),
        Field::argo("githubAppID", Number, Credentials),
        Field::argo("githubAppInstallationID", Number, Credentials),
        Field::argo("githubAppPrivateKey", Confidential, Credentials),
        Field::argo("githubAppEnterpriseBaseUrl", Text, Credentials),
        Field::argo("gcpServiceAccountKey", Confidential, Credentials),
        Field::argo("azureServicePrincipalTenantId", Text, Credentials),
        Field::argo("azureServicePrincipalClientId", Text, Credentials),
        Field::argo("azureServicePrincipalClientSecret", Confidential, Credentials),
        Field::argo("azureActiveDirectoryEndpoint", Text, Credentials),
        Field::native("useAwsIdentity", Flag, Credentials),
        Field::native("useGcpIdentity", Flag, Credentials),
        Field::argo("useAzureWorkloadIdentity", Flag, Credentials),
        Field::argo("project", Text, Spec),
        Field::argo("type", Text, Spec),
        Field::argo("enableOCI", Flag, Spec),
        Field::argo("insecure", Flag, Spec),
        Field::argo("insecureOCIForceHttp", Flag, Spec),
        Field::native("passCredentials", Flag, Spec),
        Field::argo("proxy", Text, Spec),
        Field::argo("noProxy", Text, Spec),
        Field::argo("name", Text, Absent),
        Field::argo("enableLfs", Flag, Absent),
        Field::argo("forceHttpBasicAuth", Flag, Absent),
        Field::argo("insecureIgnoreHostKey", Flag, Absent),
    ]
};

/// The fields of each way to log in over HTTP. A repository uses only one of them.
pub(super) const LOGIN_METHODS: [&[&str]; 8] = [
    &["username", "password"],
    &["bearerToken"],
    &["githubAppID", "githubAppInstallationID", "githubAppPrivateKey", "githubAppEnterpriseBaseUrl"],
    &["gcpServiceAccountKey"],
    &[
        "azureServicePrincipalTenantId",
        "azureServicePrincipalClientId",
        "azureServicePrincipalClientSecret",
        "azureActiveDirectoryEndpoint",
    ],
    &["useAwsIdentity"],
    &["useGcpIdentity"],
    &["useAzureWorkloadIdentity"],
];

/// The fields that name a server other than the repository's, each with the credential that is sent there.
pub(super) const LOGIN_SERVERS: [(&str, &str); 2] = [
    ("githubAppEnterpriseBaseUrl", "githubAppPrivateKey"),
    ("azureActiveDirectoryEndpoint", "azureServicePrincipalClientSecret"),
];

/// Returns whether a field with this value is a secret or an identity to log in with.
pub(super) fn selects_login(key: &str, value: &str) -> bool {
    FIELDS.iter().filter(|field| field.key == key).any(|field| match field.value_type {
        ValueType::Confidential => !value.is_empty(),
        ValueType::Flag => value == "true",
        ValueType::Text | ValueType::Number => false,
    })
}

/// Returns the fields of Argo CD's API.
pub(super) fn of_argo_api() -> impl Iterator<Item = Field> {
    FIELDS.into_iter().filter(|field| field.is_in_argo_api)
}

/// Returns the fields that a `RepositoryCheck` accepts in `spec.credentials`.
pub fn check_credentials() -> impl Iterator<Item = &'static str> {
    keys_in(CheckPlace::Credentials)
}

/// Returns the fields that a `RepositoryCheck` accepts in `spec`, in addition to `url`.
pub fn check_options() -> impl Iterator<Item = &'static str> {
    keys_in(CheckPlace::Spec)
}

fn keys_in(place: CheckPlace) -> impl Iterator<Item = &'static str> {
    FIELDS.into_iter().filter(move |field| field.check_place == place).map(|field| field.key)
}
