//! The SCM provider, pull request and plugin generators, implemented without network access.
//!
//! An [`QueryRun`] produces HTTP requests and parses their responses. The caller sends the requests, caches the result
//! and repeats the query at the generator's interval.
//!
//! ```text
//! generator ─► Request ─► Sources::provider ─► last Answer, or Pending, or an error
//!                 │
//!                 └─► caller: Inquiry::new ─► next_call ─► HTTP ─► handle ─► ... ─► finish ─► Answer
//! ```
//!
//! Parameters, filters and URLs follow Argo CD 3.6 (`applicationset/services`), with two deliberate differences. Every
//! page of a list is read, even from Gitea, and a response that lacks the expected data is an error instead of an empty
//! list.

mod app;
mod call;
mod error;
mod event;
mod filter;
mod hosted;
mod plugin;
mod pulls;
mod repositories;
mod service;
mod slug;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use windlass_model::resource::{
    ConfigMapKeyRef, PluginGenerator, PullRequestGenerator, ScmProviderGenerator, SecretRef,
};

pub use self::{
    app::{AppInstallation, GithubApp},
    call::{Authorization, Call, HEADERS, Method, Reads, Response},
    error::{ProviderError, Reset, ServerMessage},
};
use self::{
    hosted::{HostedQuery, HostedSpec},
    plugin::Plugin,
    pulls::Pulls,
    repositories::Repositories,
};
use super::{GenerateCause, Inputs, ParameterSets, Size};

/// The default value of `requeueAfterSeconds`.
const PERIOD_SECONDS: u64 = 1_800;
/// The upper bound for `requeueAfterSeconds`: 30 days.
const PERIOD_SECONDS_MAX: u64 = 30 * 86_400;
/// The size limit for all HTTP responses of one query. It fits 10,000 repositories with their branches.
const RESPONSES_BYTES_MAX: usize = 256 << 20;

/// The parameter sets that a provider returned, in Argo CD's format for Go templates and without `values`.
pub type ProviderResponse = Arc<Vec<Map<String, Value>>>;

/// A generator's request for data from an SCM provider or plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The namespace of the ApplicationSet, in which referenced Secrets and ConfigMaps are looked up.
    pub namespace: String,
    pub question: ProviderQuery,
    /// The number of seconds after which the query is repeated.
    pub period_seconds: u64,
}

/// The part of a generator's spec that determines which data is fetched from the provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProviderQuery {
    /// The query of an `scmProvider` generator.
    Repositories(Box<ScmProviderGenerator>),
    /// The query of a `pullRequest` generator.
    PullRequests(Box<PullRequestGenerator>),
    /// The query of a `plugin` generator, and the ApplicationSet name that is sent to the plugin.
    Plugin(Box<PluginGenerator>, String),
}

/// Looks up the Secrets and ConfigMaps that a generator refers to.
pub trait Objects {
    /// Returns the namespace of the Secrets and ConfigMaps that an administrator chooses.
    fn control_namespace(&self) -> &str {
        windlass_model::resource::CONTROL_NAMESPACE
    }

    /// Returns the value of a key in a Secret, or `None` if the Secret lacks that key.
    ///
    /// # Errors
    /// Returns [`ProviderError::Field`] if the Secret does not exist or may not be used.
    fn secret(
        &self,
        chosen: SecretChooser,
        namespace: &str,
        reference: &SecretRef,
    ) -> Result<Option<String>, ProviderError>;

    /// Returns the data of a ConfigMap.
    ///
    /// # Errors
    /// Returns [`ProviderError::Field`] if the ConfigMap does not exist.
    fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, ProviderError>;
}

/// The role that selected a Secret to be sent to a provider, which determines whether it may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretChooser {
    /// The ApplicationSet's author specified both the Secret and the server that receives it.
    ByAuthor,
    /// An administrator configured the Secret in the control namespace.
    ByAdministrator,
}

/// The TLS and timeout settings for connecting to a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connection {
    /// The API URL from the generator's spec. Empty for the provider's public service.
    pub api: String,
    /// CA certificates (PEM) to trust in addition to the system's.
    pub roots: Option<String>,
    /// Whether to skip verification of the server's certificate.
    pub insecure: bool,
    /// The timeout for each HTTP request.
    pub timeout_seconds: u64,
}

/// The token and plugin URL for a query, as resolved from Secrets and ConfigMaps.
#[derive(Clone, Default)]
struct Access {
    token: Option<String>,
    /// The base URL of a plugin. Empty for other generators.
    base_url: String,
}

impl Request {
    /// Returns the request for an `scmProvider` generator.
    #[must_use]
    pub fn repositories(namespace: &str, spec: &ScmProviderGenerator) -> Self {
        let question = ScmProviderGenerator {
            requeue_after_seconds: None,
            values: BTreeMap::new(),
            template: None,
            ..spec.clone()
        };
        Self::new(namespace, ProviderQuery::Repositories(Box::new(question)), spec.requeue_after_seconds)
    }

    /// Returns the request for a `pullRequest` generator.
    #[must_use]
    pub fn pull_requests(namespace: &str, spec: &PullRequestGenerator) -> Self {
        let question = PullRequestGenerator {
            requeue_after_seconds: None,
            values: BTreeMap::new(),
            template: None,
            ..spec.clone()
        };
        Self::new(namespace, ProviderQuery::PullRequests(Box::new(question)), spec.requeue_after_seconds)
    }

    /// Returns the request for a `plugin` generator of the ApplicationSet `name`.
    #[must_use]
    pub fn plugin(namespace: &str, name: &str, spec: &PluginGenerator) -> Self {
        let question =
            PluginGenerator { requeue_after_seconds: None, values: BTreeMap::new(), template: None, ..spec.clone() };
        Self::new(namespace, ProviderQuery::Plugin(Box::new(question), name.to_owned()), spec.requeue_after_seconds)
    }

    fn new(namespace: &str, question: ProviderQuery, period_seconds: Option<u64>) -> Self {
        let period_seconds = period_seconds.filter(|seconds| *seconds > 0).unwrap_or(PERIOD_SECONDS);
        let period_seconds = period_seconds.min(PERIOD_SECONDS_MAX);
        Self { namespace: namespace.to_owned(), question, period_seconds }
    }

    /// Returns the cache key. Requests with the same namespace, query and interval share one result.
    #[must_use]
    pub fn key(&self) -> String {
        let question = serde_json::to_string(&self.question).unwrap_or_default();
        format!("{} {} {question}", self.namespace, self.period_seconds)
    }

    /// Returns `github.appSecretName` if the generator authenticates as a GitHub App.
    fn app(&self) -> Option<&str> {
        let name = match &self.question {
            ProviderQuery::Repositories(spec) => &spec.github.as_ref()?.app_secret_name,
            ProviderQuery::PullRequests(spec) => &spec.github.as_ref()?.app_secret_name,
            ProviderQuery::Plugin(..) => return None,
        };
        Some(name.as_str()).filter(|name| !name.is_empty())
    }

    fn look_up(&self, objects: &dyn Objects) -> Result<(Access, Connection), ProviderError> {
        let connection =
            |api: &String, insecure: bool| Connection { api: api.clone(), roots: None, insecure, timeout_seconds: 30 };
        let (connection, token, roots) = match &self.question {
            ProviderQuery::Plugin(spec, _) => return plugin_access(spec, objects),
            ProviderQuery::Repositories(spec) => match (&spec.github, &spec.gitlab, &spec.gitea) {
                (Some(one), _, _) => (connection(&one.api, false), &one.token_ref, &None),
                (_, Some(one), _) => (connection(&one.api, one.insecure), &one.token_ref, &one.ca_ref),
                (_, _, Some(one)) => (connection(&one.api, one.insecure), &one.token_ref, &None),
                (None, None, None) if spec.aws_code_commit.is_some() => {
                    return Err(ProviderError::Unsupported { provider: "awsCodeCommit" });
                }
                (None, None, None) => return Err(ProviderError::NoProvider),
            },
            ProviderQuery::PullRequests(spec) => match (&spec.github, &spec.gitlab, &spec.gitea) {
                (Some(one), _, _) => (connection(&one.api, false), &one.token_ref, &None),
                (_, Some(one), _) => (connection(&one.api, one.insecure), &one.token_ref, &one.ca_ref),
                (_, _, Some(one)) => (connection(&one.api, one.insecure), &one.token_ref, &None),
                (None, None, None) => return Err(ProviderError::NoProvider),
            },
        };
        let token = token.as_ref().filter(|_| self.app().is_none());
        let secret = |reference| secret(SecretChooser::ByAuthor, &self.namespace, reference, objects);
        let token = token.map(secret).transpose()?;
        let roots = roots.as_ref().map(|reference| certificates(&self.namespace, reference, objects)).transpose()?;
        // A trailing newline is never part of a token, and is invalid in an HTTP header.
        let token = token.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty());
        Ok((Access { token, base_url: String::new() }, Connection { roots, ..connection }))
    }
}

fn secret(
    chosen: SecretChooser,
    namespace: &str,
    reference: &SecretRef,
    objects: &dyn Objects,
) -> Result<String, ProviderError> {
    let SecretRef { secret_name, key } = reference;
    let missing = || ProviderError::field(format!("Secret {namespace}/{secret_name}"), format!("has no key {key:?}"));
    objects.secret(chosen, namespace, reference)?.ok_or_else(missing)
}

fn certificates(namespace: &str, from: &ConfigMapKeyRef, objects: &dyn Objects) -> Result<String, ProviderError> {
    let mut entries = objects.config_map(namespace, &from.config_map_name)?;
    entries.remove(&from.key).ok_or_else(|| {
        ProviderError::field(
            "caRef",
            format!("ConfigMap {namespace}/{} has no key {:?}", from.config_map_name, from.key),
        )
    })
}

fn plugin_access(spec: &PluginGenerator, objects: &dyn Objects) -> Result<(Access, Connection), ProviderError> {
    let name = &spec.config_map_ref.name;
    let settings = plugin::Settings::read(name, &objects.config_map(objects.control_namespace(), name)?)?;
    let token = secret(SecretChooser::ByAdministrator, objects.control_namespace(), &settings.token, objects)?
        .trim()
        .to_owned();
    // Leave `api` empty, because the URL comes from an administrator's ConfigMap and not from the ApplicationSet's
    // author.
    let connection = Connection { timeout_seconds: settings.timeout_seconds, ..Connection::default() };
    Ok((Access { token: Some(token), base_url: settings.base_url }, connection))
}

/// A state machine that runs one provider query as a series of HTTP requests.
///
/// Call [`Self::next_call`] until it returns `None`, send those requests in any order, and pass each response to
/// [`Self::handle`]. Repeat until [`Self::is_done`] returns true. Any error ends the query.
#[derive(Debug)]
pub struct QueryRun {
    dialogue: QueryState,
    connection: Connection,
    installation: Option<AppInstallation>,
    /// The total size of the response bodies received so far.
    received: usize,
}

#[derive(Debug)]
enum QueryState {
    Repositories(Box<Repositories>),
    Pulls(Box<Pulls>),
    Plugin(Box<Plugin>),
    Hosted(Box<HostedQuery>),
}

impl QueryState {
    fn new(question: &ProviderQuery, access: &Access) -> Result<Self, ProviderError> {
        Ok(match question {
            ProviderQuery::Repositories(spec) => Self::Repositories(Box::new(Repositories::new(spec, access)?)),
            ProviderQuery::PullRequests(spec) => Self::Pulls(Box::new(Pulls::new(spec, access)?)),
            ProviderQuery::Plugin(spec, set) => Self::Plugin(Box::new(Plugin::new(spec, set, access)?)),
        })
    }
}

impl QueryRun {
    /// Resolves the request's Secrets and ConfigMaps, and prepares the first HTTP request.
    ///
    /// # Errors
    /// Fails if the provider is unsupported, or if a field, Secret or ConfigMap is invalid.
    pub fn new(request: &Request, objects: &dyn Objects) -> Result<Self, ProviderError> {
        if let Some(spec) = HostedSpec::of(&request.question)? {
            let query = HostedQuery::new(&request.question, &spec, spec.authorization(&request.namespace, objects)?)?;
            let connection = spec.connection(&request.namespace, objects)?;
            return Ok(Self {
                dialogue: QueryState::Hosted(Box::new(query)),
                connection,
                installation: None,
                received: 0,
            });
        }
        let (access, connection) = request.look_up(objects)?;
        let mut question = request.question.clone();
        let installation =
            request.app().map(|secret| AppInstallation::read(&mut question, secret, objects)).transpose()?;
        Ok(Self { dialogue: QueryState::new(&question, &access)?, connection, installation, received: 0 })
    }

    /// Returns the GitHub App installation whose token the caller must add to every request, if the query uses one.
    #[must_use]
    pub const fn installation(&self) -> Option<&AppInstallation> {
        self.installation.as_ref()
    }

    /// Returns the connection settings for all HTTP requests of this query.
    #[must_use]
    pub const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the next HTTP request that is ready to be sent, if any.
    pub fn next_call(&mut self) -> Option<Call> {
        match &mut self.dialogue {
            QueryState::Repositories(one) => one.next_call(),
            QueryState::Pulls(one) => one.next_call(),
            QueryState::Plugin(one) => one.next_call(),
            QueryState::Hosted(one) => one.next_call(),
        }
    }

    /// Processes the response to the HTTP request with this ID.
    ///
    /// # Errors
    /// Fails if the server returned an error, the response cannot be parsed, or a limit is exceeded.
    pub fn handle(&mut self, id: usize, response: &Response) -> Result<(), ProviderError> {
        self.received += response.body.len();
        if self.received > RESPONSES_BYTES_MAX {
            return Err(ProviderError::Limit { name: "bytes of responses", limit: RESPONSES_BYTES_MAX });
        }
        match &mut self.dialogue {
            QueryState::Repositories(one) => one.handle(id, response),
            QueryState::Pulls(one) => one.handle(id, response),
            QueryState::Plugin(one) => one.handle(id, response),
            QueryState::Hosted(one) => one.handle(id, response),
        }
    }

    /// Returns whether all HTTP requests have been answered and the result is complete.
    #[must_use]
    pub fn is_done(&self) -> bool {
        match &self.dialogue {
            QueryState::Repositories(one) => one.is_done(),
            QueryState::Pulls(one) => one.is_done(),
            QueryState::Plugin(one) => one.is_done(),
            QueryState::Hosted(one) => one.is_done(),
        }
    }

    /// Returns the parameter sets that the query produced.
    ///
    /// # Errors
    /// Returns [`ProviderError::Pending`] if a response is still outstanding.
    pub fn finish(self) -> Result<ProviderResponse, ProviderError> {
        if !self.is_done() {
            return Err(ProviderError::Pending);
        }
        Ok(Arc::new(match self.dialogue {
            QueryState::Repositories(one) => one.parameters(),
            QueryState::Pulls(one) => one.parameters(),
            QueryState::Plugin(one) => one.parameters(),
            QueryState::Hosted(one) => one.parameters(),
        }))
    }
}

/// Returns the parameter sets of a provider generator from its latest result, with `values` added.
pub(super) fn sets<'a>(
    request: &Request,
    values: &BTreeMap<String, String>,
    inputs: &Inputs<'a>,
) -> Result<ParameterSets<'a>, GenerateCause> {
    // The caller keeps every request that a run makes, so this charge is never released.
    inputs.budget.charge(Size::of_bytes(request.key().len()))?;
    let mut sets = ParameterSets::new(inputs.budget);
    for parameters in inputs.sources.provider(request)?.iter() {
        let mut set = inputs.engine.set_of(parameters, inputs.budget)?;
        // Argo CD exposes pull request labels only to Go templates. Repository labels are a single string and are not
        // affected.
        if !inputs.engine.is_go() && matches!(request.question, ProviderQuery::PullRequests(_)) {
            set.retain(|name, _| !name.starts_with("labels."));
        }
        let element = crate::Fingerprint::of_parameters("provider", &set);
        inputs.engine.append_values(values, &mut set, inputs.budget)?;
        sets.push(set, vec![element])?;
    }
    Ok(sets)
}

/// Returns the first `length` characters of a commit SHA.
fn short(sha: &str, length: usize) -> &str {
    sha.get(..length).unwrap_or(sha)
}
