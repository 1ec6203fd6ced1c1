//! Reads the values that the Secrets of a bundle refer to.
//!
//! A tenant can write any manifest, so every rule is checked here. The rules that need no request come first, so that a
//! message cannot tell whether a Secret exists in a namespace that the tenant may not use.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tokio::time::timeout;
use windlass_engine::{
    Failure, FailureReason, Metadata as _, Packed,
    hook::{self, Role},
    tracking,
};
use windlass_formats::json;
use windlass_model::{
    manifest::ResourceKey,
    permitted::Permitted,
    secret_references::{
        self, ALLOW_ANNOTATION, REFERENCES_ANNOTATION, REFERENCES_MAX, ReferenceError, SecretReference,
    },
    sops::FIELDS_ANNOTATION,
};
use windlass_protocol::{
    message::Assignment,
    rules::{ClusterRules, SyncIdentity},
};

use crate::cluster::{ClusterError, ClusterPort, Freshness, Target};

/// The time allowed for reading one Secret. Other bundles wait meanwhile.
const READ_DEADLINE: Duration = Duration::from_secs(10);
/// The maximum size of the values in one bundle, in base64. The memory limit for bundles does not count them.
const VALUES_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The values of a bundle.
pub(crate) type Values = BTreeMap<PlacedReference, ResolvedValue>;

/// The inputs that decide which sources an Application may read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReferenceContext {
    pub(crate) project: String,
    pub(crate) tracking_name: String,
    /// The namespace of the manifests that name none.
    pub(crate) namespace: String,
    pub(crate) identity: Option<SyncIdentity>,
    pub(super) mirrored_namespace: String,
}

impl ReferenceContext {
    pub(crate) fn new(rules: &ClusterRules, assignment: &Assignment) -> Self {
        Self {
            project: assignment.policy.permitted.project.clone(),
            tracking_name: assignment.tracking_name.clone(),
            namespace: assignment.namespace.clone(),
            identity: rules.of(&assignment.application, &assignment.uid).acts_as,
            mirrored_namespace: rules.mirrored_namespace.clone(),
        }
    }
}

/// A reference, and the Secret that has it. The references to one source are adjacent in the sort order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PlacedReference {
    namespace: String,
    reference: SecretReference,
    secret: String,
}

/// The value of a reference.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ResolvedValue {
    base64: Arc<str>,
    /// The reason why this is an earlier value, or none at all.
    kept: Option<SourceProblem>,
}

impl ResolvedValue {
    /// Returns whether this is no value, but the record that its source has refused the access.
    pub(super) fn is_refused(&self) -> bool {
        self.kept.as_ref().is_some_and(|problem| !problem.keeps_value())
    }
}

impl fmt::Debug for ResolvedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResolvedValue").field("kept", &self.kept).finish_non_exhaustive()
    }
}

/// The reason why the references of a bundle cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error("{kind} '{name}': {error}")]
    Invalid { kind: String, name: String, error: ReferenceError },
    #[error("cannot resolve {} in Secret '{}/{}': {problem}; meanwhile, no resource of this revision is synced or self-healed, and its delete hooks cannot run", .placed.reference, .placed.namespace, .placed.secret)]
    Source { placed: Box<PlacedReference>, problem: SourceProblem },
    #[error("the Secrets have more than {REFERENCES_MAX} references: split the Application")]
    TooMany,
    #[error("the values that the Secrets refer to exceed {VALUES_BYTES_MAX} bytes: split the Application")]
    TooLarge,
}

/// The reason why a source gives no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SourceProblem {
    #[error("the source Secret does not exist")]
    Missing,
    #[error("the source Secret does not have that key")]
    MissingKey,
    #[error("the API server did not return the source Secret")]
    Unavailable,
    #[error("the source Secret does not allow it: add the project {0} to its annotation {ALLOW_ANNOTATION}")]
    NotAllowed(String),
    #[error("the source Secret has references itself: refer to its source instead")]
    Chained,
    #[error("references are not supported in the agent's own namespace")]
    OwnNamespace,
    #[error("references are not supported in the namespace whose Secrets the hub mirrors (windlass.mirrorSecrets)")]
    MirroredNamespace,
    #[error("the Secret has no namespace: set spec.destination.namespace")]
    NoNamespace,
    /// The project or the API server forbids the read. Contains their message.
    #[error("{0}")]
    Forbidden(String),
}

impl SourceProblem {
    /// Returns whether an earlier value may be used. It may not once somebody has refused the access.
    const fn keeps_value(&self) -> bool {
        match self {
            Self::Missing | Self::MissingKey | Self::Unavailable => true,
            Self::NotAllowed(_)
            | Self::Chained
            | Self::OwnNamespace
            | Self::MirroredNamespace
            | Self::NoNamespace
            | Self::Forbidden(_) => false,
        }
    }
}

/// The reader of the sources of one Application.
#[derive(Clone, Debug)]
pub(crate) struct SourceReader {
    pub(crate) port: Arc<dyn ClusterPort>,
    pub(crate) own_namespace: String,
    pub(crate) permitted: Permitted,
    pub(crate) context: ReferenceContext,
    /// The values that were last read in this context.
    pub(crate) last: Values,
}

impl SourceReader {
    /// Returns the manifests with the values that they refer to, and those values.
    pub(crate) async fn resolve(&self, mut manifests: Vec<Packed>) -> Result<(Vec<Packed>, Values), ResolveError> {
        let mut wanted = BTreeSet::new();
        for manifest in &manifests {
            wanted.extend(self.references(manifest)?);
            if wanted.len() > REFERENCES_MAX {
                return Err(ResolveError::TooMany);
            }
        }
        let values = self.read(wanted).await?;
        let mut bytes = 0_usize;
        for manifest in manifests.iter_mut().filter(|manifest| has_references(manifest)) {
            let mut secret = manifest.parse();
            for placed in self.references(manifest)? {
                let Some(value) = values.get(&placed) else { continue };
                // A bundle can repeat a Secret, and so use one value many times.
                bytes = bytes.saturating_add(value.base64.len());
                if bytes > VALUES_BYTES_MAX {
                    return Err(ResolveError::TooLarge);
                }
                json::set(&mut secret, &["data", placed.reference.key.as_str()], Value::from(&*value.base64));
            }
            // With this annotation, a user's patch cannot copy a value into a field that is shown.
            if manifest.control_annotation(FIELDS_ANNOTATION).is_none() {
                json::set(&mut secret, &["metadata", "annotations", FIELDS_ANNOTATION], Value::from("data"));
            }
            *manifest = Packed::of(&secret);
        }
        Ok((manifests, values))
    }

    /// Reads the sources of a resolved Secret that is about to be written, because one may have revoked the access since
    /// the last check. Without the consent of its source, a value is written only to a Secret that already has it.
    pub(crate) async fn confirm(&self, manifest: &Packed) -> Result<(), Failure> {
        let mut unresolved = manifest.parse();
        let data = json::remove(&mut unresolved, &["data"]).unwrap_or_default();
        let wanted = self.references(&Packed::of(&unresolved));
        let mut wanted = wanted.map_err(|error| Failure::new(FailureReason::Rejected, error.to_string()))?;
        wanted.sort();
        let (mut source, mut problem) = (String::new(), None::<SourceProblem>);
        let mut live: Option<Value> = None;
        for placed in &wanted {
            self.check_namespace(&placed.namespace)
                .map_err(|it| Failure::new(FailureReason::Rejected, it.to_string()))?;
            if source != placed.reference.source {
                source.clone_from(&placed.reference.source);
                problem = self.source(placed).await.err();
            }
            let Some(problem) = problem.clone() else { continue };
            if live.is_none() && is_object_name(&placed.secret) {
                live = self.secret(&placed.namespace, &placed.secret).await.ok();
            }
            let field = placed.reference.key.as_str();
            let current = live.as_ref().and_then(|live| json::at(live, &["data", field]));
            if current.is_none() || current != data.get(field) {
                let is_transient = problem == SourceProblem::Unavailable;
                let reason = if is_transient { FailureReason::Unavailable } else { FailureReason::Rejected };
                return Err(Failure::new(reason, format!("cannot write {}: {problem}", placed.reference)));
            }
        }
        Ok(())
    }

    /// Returns the records that replace the last values of a source, if `error` is its refusal.
    pub(crate) fn refusals(&self, error: &ResolveError) -> Values {
        let ResolveError::Source { placed, problem } = error else { return Values::new() };
        let refusal = ResolvedValue { base64: Arc::from(""), kept: Some(problem.clone()) };
        let is_refused = |it: &&PlacedReference| {
            refusal.is_refused() && it.namespace == placed.namespace && it.reference.source == placed.reference.source
        };
        self.last.keys().chain([&**placed]).filter(is_refused).map(|it| (it.clone(), refusal.clone())).collect()
    }

    fn references(&self, manifest: &Packed) -> Result<Vec<PlacedReference>, ResolveError> {
        if !has_references(manifest) {
            return Ok(Vec::new());
        }
        let (kind, name) = (manifest.kind(), manifest.name());
        let references = SecretReference::of(&manifest.parse()).map_err(|error| ResolveError::Invalid {
            kind: kind.to_owned(),
            name: name.to_owned(),
            error,
        })?;
        let namespace = Some(manifest.namespace()).filter(|it| !it.is_empty()).unwrap_or(&self.context.namespace);
        let place = |reference| PlacedReference { namespace: namespace.to_owned(), reference, secret: name.to_owned() };
        Ok(references.into_iter().map(place).collect())
    }

    /// Returns a value for every reference. It reads each source once.
    pub(super) async fn read(&self, wanted: BTreeSet<PlacedReference>) -> Result<Values, ResolveError> {
        let (mut values, mut bytes) = (Values::new(), 0_usize);
        let (mut place, mut source) = (None, Err(SourceProblem::Missing));
        for placed in wanted {
            let next = Some((placed.namespace.clone(), placed.reference.source.clone()));
            if place != next {
                let is_unavailable = matches!(source, Err(SourceProblem::Unavailable));
                source = match self.check_namespace(&placed.namespace) {
                    Err(problem) => Err(problem),
                    // One deadline for each source would keep the other Applications waiting for minutes.
                    Ok(()) if is_unavailable => Err(SourceProblem::Unavailable),
                    Ok(()) => self.source(&placed).await,
                };
                place = next;
            }
            let current = match &source {
                Ok(secret) => value_of(secret, &placed.reference.source_key).ok_or(SourceProblem::MissingKey),
                Err(problem) => Err(problem.clone()),
            };
            let value = match current {
                Ok(base64) => ResolvedValue { base64, kept: None },
                Err(problem) => {
                    let earlier =
                        if problem.keeps_value() { self.earlier_value(&placed, &problem).await } else { None };
                    let Some(base64) = earlier else {
                        return Err(ResolveError::Source { placed: Box::new(placed), problem });
                    };
                    ResolvedValue { base64, kept: Some(problem) }
                }
            };
            bytes = bytes.saturating_add(value.base64.len());
            if bytes > VALUES_BYTES_MAX {
                return Err(ResolveError::TooLarge);
            }
            values.insert(placed, value);
        }
        Ok(values)
    }

    pub(crate) fn check_namespace(&self, namespace: &str) -> Result<(), SourceProblem> {
        if namespace.is_empty() {
            return Err(SourceProblem::NoNamespace);
        }
        if namespace == self.own_namespace {
            return Err(SourceProblem::OwnNamespace);
        }
        if namespace == self.context.mirrored_namespace {
            return Err(SourceProblem::MirroredNamespace);
        }
        // The name becomes part of a URL, where another spelling could reach one of the namespaces above.
        if !namespace.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')) {
            return Err(SourceProblem::Forbidden("the name of the namespace is invalid".to_owned()));
        }
        let key = ResourceKey { kind: "Secret".to_owned(), namespace: namespace.to_owned(), ..ResourceKey::default() };
        self.permitted.check_key(&key).map_err(|denied| SourceProblem::Forbidden(denied.to_string()))
    }

    async fn source(&self, placed: &PlacedReference) -> Result<Value, SourceProblem> {
        let source = self.secret(&placed.namespace, &placed.reference.source).await?;
        if !secret_references::allows(&source, &self.context.project) {
            return Err(SourceProblem::NotAllowed(self.context.project.clone()));
        }
        // A copy could pass a value on to a project that its source does not allow, or form a cycle.
        if secret_references::has_references(&source) { Err(SourceProblem::Chained) } else { Ok(source) }
    }

    /// Returns the value that was last read. After a restart, only the Application's own live Secret has it.
    async fn earlier_value(&self, placed: &PlacedReference, problem: &SourceProblem) -> Option<Arc<str>> {
        if let Some(last) = self.last.get(placed) {
            return (!last.is_refused()).then(|| Arc::clone(&last.base64));
        }
        if *problem == SourceProblem::Unavailable || !is_object_name(&placed.secret) {
            return None;
        }
        let live = self.secret(&placed.namespace, &placed.secret).await.ok()?;
        // The key may have come from Git or from another source, and must not pass for this source's value.
        let applied = live.control_annotation(REFERENCES_ANNOTATION).map(windlass_model::secrets::annotation_names)?;
        let is_ours = tracking::tracked_by(&live) == Some(self.context.tracking_name.as_str());
        value_of(&live, &placed.reference.key).filter(|_| is_ours && applied.contains(&placed.reference.to_string()))
    }

    /// Reads a Secret, as the project's service account if it has one.
    async fn secret(&self, namespace: &str, name: &str) -> Result<Value, SourceProblem> {
        let port = match &self.context.identity {
            None => Arc::clone(&self.port),
            Some(SyncIdentity::User(user)) => self.port.acting_as(user),
            Some(SyncIdentity::Nobody(reason)) => return Err(SourceProblem::Forbidden(reason.clone())),
        };
        let read = async {
            let discovery = self.port.discovery(Freshness::Cached).await?;
            let resource = discovery.find("", "Secret", None)?.clone();
            let target = Target { resource, namespace: namespace.to_owned(), name: name.to_owned() };
            port.get(&target).await
        };
        let result: Result<Result<Option<Value>, ClusterError>, _> = timeout(READ_DEADLINE, read).await;
        match result {
            Ok(Ok(secret)) => secret.ok_or(SourceProblem::Missing),
            Ok(Err(error)) if error.code() == 403 => Err(SourceProblem::Forbidden(error.to_string())),
            // The error about an unreadable response can quote that response.
            Ok(Err(_)) | Err(_) => Err(SourceProblem::Unavailable),
        }
    }
}

/// Returns whether a manifest that a sync applies has references, without parsing it.
pub(crate) fn has_references(manifest: &Packed) -> bool {
    manifest.control_annotation(REFERENCES_ANNOTATION).is_some() && hook::role(manifest) != Role::Skipped
}

/// Returns a message for each value that is no longer read from its source.
pub(super) fn warnings(values: &Values) -> impl Iterator<Item = String> {
    values.iter().filter_map(|(PlacedReference { namespace, reference, secret }, value)| {
        let problem = value.kept.as_ref()?;
        let effect = "; its last value is not restored if you delete or edit it";
        Some(format!("Secret '{namespace}/{secret}' no longer follows {reference}, because {problem}{effect}"))
    })
}

/// Returns the Secret and the data key of each value whose source is gone or cannot be read.
pub(super) fn without_source(values: &Values) -> impl Iterator<Item = (ResourceKey, String)> {
    values.iter().filter(|(_, value)| value.kept.is_some()).map(|(placed, _)| {
        let (namespace, name) = (placed.namespace.clone(), placed.secret.clone());
        (ResourceKey { group: String::new(), kind: "Secret".to_owned(), namespace, name }, placed.reference.key.clone())
    })
}

fn value_of(secret: &Value, key: &str) -> Option<Arc<str>> {
    json::at(secret, &["data", key])?.as_str().map(Arc::from)
}

/// Returns whether a name can be part of a URL. A hook with `generateName` has none.
fn is_object_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}
