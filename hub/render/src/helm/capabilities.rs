//! Helm's `.Capabilities` object, which describes the destination cluster to chart templates.

use std::{cell::RefCell, rc::Rc};

use windlass_formats::semver::Version;
use windlass_template::go::{
    Arguments, Call, Error, Object, Signature,
    Type::{self, Text as T},
    Value,
};

use super::metadata::record;
use crate::environment::ApiQueries;

/// The Helm version whose output is reproduced. Conformance tests compare the output with this version's.
const HELM_VERSION: &str = "v4.3.3";
/// The Kubernetes version that this Helm version was built for.
pub(super) const KUBERNETES_VERSION: &str = "v1.37.0";

/// The API versions that Helm assumes every cluster serves, in Helm's order.
const API_VERSIONS: [&str; 57] = [
    "v1",
    "admissionregistration.k8s.io/v1",
    "admissionregistration.k8s.io/v1alpha1",
    "admissionregistration.k8s.io/v1beta1",
    "internal.apiserver.k8s.io/v1alpha1",
    "apps/v1",
    "apps/v1beta1",
    "apps/v1beta2",
    "authentication.k8s.io/v1",
    "authentication.k8s.io/v1alpha1",
    "authentication.k8s.io/v1beta1",
    "authorization.k8s.io/v1",
    "authorization.k8s.io/v1beta1",
    "autoscaling/v1",
    "autoscaling/v2",
    "batch/v1",
    "batch/v1beta1",
    "certificates.k8s.io/v1",
    "certificates.k8s.io/v1beta1",
    "certificates.k8s.io/v1alpha1",
    "coordination.k8s.io/v1alpha2",
    "coordination.k8s.io/v1beta1",
    "coordination.k8s.io/v1",
    "discovery.k8s.io/v1",
    "discovery.k8s.io/v1beta1",
    "events.k8s.io/v1",
    "events.k8s.io/v1beta1",
    "extensions/v1beta1",
    "flowcontrol.apiserver.k8s.io/v1",
    "flowcontrol.apiserver.k8s.io/v1beta1",
    "flowcontrol.apiserver.k8s.io/v1beta2",
    "flowcontrol.apiserver.k8s.io/v1beta3",
    "lifecycle.k8s.io/v1alpha1",
    "networking.k8s.io/v1",
    "networking.k8s.io/v1beta1",
    "node.k8s.io/v1",
    "node.k8s.io/v1alpha1",
    "node.k8s.io/v1beta1",
    "policy/v1",
    "policy/v1beta1",
    "rbac.authorization.k8s.io/v1",
    "rbac.authorization.k8s.io/v1beta1",
    "rbac.authorization.k8s.io/v1alpha1",
    "resource.k8s.io/v1",
    "resource.k8s.io/v1beta2",
    "resource.k8s.io/v1beta1",
    "resource.k8s.io/v1alpha3",
    "scheduling.k8s.io/v1alpha3",
    "scheduling.k8s.io/v1beta1",
    "scheduling.k8s.io/v1",
    "storage.k8s.io/v1beta1",
    "storage.k8s.io/v1",
    "storage.k8s.io/v1alpha1",
    "storagemigration.k8s.io/v1",
    "storagemigration.k8s.io/v1beta1",
    "apiextensions.k8s.io/v1beta1",
    "apiextensions.k8s.io/v1",
];

/// A Kubernetes version, exposed to templates as `.Capabilities.KubeVersion`.
#[derive(Clone, Debug)]
pub(super) struct KubeVersion {
    pub(super) full: String,
    /// The version without a provider suffix such as `-eks-1234`.
    pub(super) plain: String,
    numbers: [String; 2],
}

impl KubeVersion {
    /// Parses a version such as `1.34`, `v1.34.2` or `v1.34.2-eks-1234`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let full = if text.starts_with('v') { text.to_owned() } else { format!("v{text}") };
        let end = full.char_indices().skip(1).find(|(_, next)| !next.is_ascii_digit() && *next != '.');
        let plain = full.get(..end.map_or(full.len(), |(place, _)| place)).unwrap_or_default().to_owned();
        let parts: Vec<&str> = plain.trim_start_matches('v').split('.').collect();
        let is_number = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        match parts.as_slice() {
            [major, minor, rest @ ..] if parts.iter().all(is_number) && rest.len() < 3 => {
                let numbers = [(*major).to_owned(), (*minor).to_owned()];
                Ok(Self { numbers, plain, full })
            }
            _ => Err(format!("could not parse {text:?} as version")),
        }
    }

    /// Returns the semantic version that a chart's `kubeVersion` constraint is checked against.
    pub(super) fn version(&self) -> Option<Version> {
        Version::parse(&self.plain).ok()
    }
}

impl Object for KubeVersion {
    fn type_name(&self) -> &'static str {
        "common.KubeVersion"
    }

    fn plain(&self) -> Value {
        let [major, minor] = &self.numbers;
        record([
            ("Version", self.full.as_str().into()),
            ("Major", major.as_str().into()),
            ("Minor", minor.as_str().into()),
        ])
    }

    fn is_struct(&self) -> bool {
        true
    }

    fn text(&self) -> Option<String> {
        Some(self.plain.clone())
    }

    fn method(&self, name: &str) -> Option<Signature> {
        matches!(name, "String" | "GitVersion").then_some(Signature { fixed: &[], rest: None })
    }

    fn call(&self, name: &str, _: &Call<'_>, _: Arguments<'_>) -> Result<Value, Error> {
        Ok(if name == "GitVersion" { &self.full } else { &self.plain }.as_str().into())
    }
}

/// The `.Capabilities.APIVersions` template object. It records every use of its names.
#[derive(Clone, Debug)]
struct VersionSet {
    names: Vec<String>,
    queries: Rc<RefCell<ApiQueries>>,
}

impl Object for VersionSet {
    fn type_name(&self) -> &'static str {
        "common.VersionSet"
    }

    fn plain(&self) -> Value {
        self.queries.replace(ApiQueries::All);
        Value::texts(self.names.iter().map(String::as_str))
    }

    fn method(&self, name: &str) -> Option<Signature> {
        const FIXED: &[Type] = &[T];
        (name == "Has").then_some(Signature { fixed: FIXED, rest: None })
    }

    fn call(&self, _: &str, _: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
        // No cluster serves a name that is not UTF-8.
        let Ok(name) = std::str::from_utf8(arguments.bytes(0)) else { return Ok(false.into()) };
        self.queries.borrow_mut().record(name);
        Ok(self.names.iter().any(|known| known == name).into())
    }
}

/// The `.Capabilities` template object.
#[derive(Clone, Debug)]
pub(super) struct Capabilities(Value);

impl Capabilities {
    /// Creates the capabilities of a cluster that serves the API versions in `served` in addition to Helm's defaults.
    pub(super) fn new(version: &KubeVersion, served: &[String], queries: Rc<RefCell<ApiQueries>>) -> Self {
        let known = API_VERSIONS.into_iter().map(str::to_owned);
        let names = known.chain(served.iter().cloned()).collect();
        let client = KUBERNETES_VERSION.trim_end_matches(".0");
        let helm = record([
            ("Version", HELM_VERSION.into()),
            ("GitCommit", "".into()),
            ("GitTreeState", "".into()),
            ("GoVersion", "".into()),
            ("KubeClientVersion", client.into()),
        ]);
        Self(record([
            ("KubeVersion", Value::Object(Rc::new(version.clone()))),
            ("APIVersions", Value::Object(Rc::new(VersionSet { names, queries }))),
            ("HelmVersion", helm),
        ]))
    }
}

impl Object for Capabilities {
    fn type_name(&self) -> &'static str {
        "*common.Capabilities"
    }

    fn plain(&self) -> Value {
        self.0.clone()
    }

    fn is_struct(&self) -> bool {
        true
    }

    fn method(&self, name: &str) -> Option<Signature> {
        (name == "Copy").then_some(Signature { fixed: &[], rest: None })
    }

    fn call(&self, _: &str, _: &Call<'_>, _: Arguments<'_>) -> Result<Value, Error> {
        Ok(Value::Object(Rc::new(self.clone())))
    }
}
