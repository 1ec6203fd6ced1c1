//! Generators that ask a network service, as dialogues without a network: [`Inquiry`] says which requests come next and reads
//! the responses; a shell sends them, keeps the answers, and asks again after the generator's period.
//!
//! ```text
//! generator ─► Request ─► Sources::provider ─► last Answer, or Pending, or an error
//!                 │
//!                 └─► shell: Inquiry::new ─► next_call ─► HTTP ─► handle ─► ... ─► finish ─► Answer
//! ```
//!
//! Parameters, filters and addresses are those of Argo CD 3.6 (`applicationset/services`). Different on purpose: every page of
//! a listing is read, also of Gitea, and an answer that says nothing is an error, never an empty list.

mod app;
mod call;
mod error;
mod event;
mod filter;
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
use windlass_protocol::resource::{
    CONTROL_NAMESPACE, ConfigMapKeyRef, PluginGenerator, PullRequestGenerator, ScmProviderGenerator, SecretRef,
};

use self::{app::Login, plugin::Plugin, pulls::Pulls, repositories::Repositories};
use super::{GenerateCause, Inputs, ParameterSets, Size};

pub use self::{
    app::GithubApp,
    call::{Authorization, Call, HEADERS, Method, Reads, Response},
    error::{ProviderError, Reset, Said},
};

/// Seconds between two questions where the generator names none.
const PERIOD_SECONDS: u64 = 1_800;
/// The longest period, 30 days: beyond it nobody could tell it from never.
const PERIOD_SECONDS_MAX: u64 = 30 * 86_400;
/// Bytes of all responses to one question: 10,000 repositories with their branches fit.
const RESPONSES_BYTES_MAX: usize = 256 << 20;

/// Sets of parameters as Argo CD gives them to Go templates, without `values`.
pub type Answer = Arc<Vec<Map<String, Value>>>;

/// What a generator asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Namespace of the set: where its Secrets and ConfigMaps are.
    pub namespace: String,
    pub question: Question,
    /// Seconds after which the answer is old.
    pub period_seconds: u64,
}

/// The three kinds of questions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// `scmProvider`.
    Repositories(Box<ScmProviderGenerator>),
    /// `pullRequest`.
    PullRequests(Box<PullRequestGenerator>),
    /// `plugin`, which is told the name of the set.
    Plugin(Box<PluginGenerator>, String),
}

/// Where a shell looks up what generators refer to.
pub trait Objects {
    /// The value of a key of a Secret, if it has the key.
    ///
    /// # Errors
    /// [`ProviderError::Field`] when there is no such Secret, or it may not be used.
    fn secret(&self, chosen: Chosen, namespace: &str, reference: &SecretRef) -> Result<Option<String>, ProviderError>;

    /// The data of a ConfigMap.
    ///
    /// # Errors
    /// [`ProviderError::Field`] naming what is missing.
    fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, ProviderError>;
}

/// Who decided that a Secret goes to a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chosen {
    /// The author of the set named the Secret, and the server that gets it.
    ByAuthor,
    /// An administrator did, in the control namespace.
    ByAdministrator,
}

/// How the service is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connection {
    /// The URL that the generator chose itself; empty for a public server.
    pub api: String,
    /// Certificates (PEM) that are trusted besides the system's.
    pub roots: Option<String>,
    /// Any certificate is accepted.
    pub insecure: bool,
    /// Seconds that each response may take.
    pub timeout_seconds: u64,
}

/// What is looked up for a question.
#[derive(Clone, Default)]
struct Access {
    token: Option<String>,
    /// Of a plugin.
    base_url: String,
}

impl Request {
    /// Of `scmProvider`.
    #[must_use]
    pub fn repositories(namespace: &str, spec: &ScmProviderGenerator) -> Self {
        let question = ScmProviderGenerator {
            requeue_after_seconds: None,
            values: BTreeMap::new(),
            template: None,
            ..spec.clone()
        };
        Self::new(namespace, Question::Repositories(Box::new(question)), spec.requeue_after_seconds)
    }

    /// Of `pullRequest`.
    #[must_use]
    pub fn pull_requests(namespace: &str, spec: &PullRequestGenerator) -> Self {
        let question = PullRequestGenerator {
            requeue_after_seconds: None,
            values: BTreeMap::new(),
            template: None,
            ..spec.clone()
        };
        Self::new(namespace, Question::PullRequests(Box::new(question)), spec.requeue_after_seconds)
    }

    /// Of `plugin`, for the set `name`.
    #[must_use]
    pub fn plugin(namespace: &str, name: &str, spec: &PluginGenerator) -> Self {
        let question =
            PluginGenerator { requeue_after_seconds: None, values: BTreeMap::new(), template: None, ..spec.clone() };
        Self::new(namespace, Question::Plugin(Box::new(question), name.to_owned()), spec.requeue_after_seconds)
    }

    fn new(namespace: &str, question: Question, period_seconds: Option<u64>) -> Self {
        let period_seconds = period_seconds.filter(|seconds| *seconds > 0).unwrap_or(PERIOD_SECONDS);
        let period_seconds = period_seconds.min(PERIOD_SECONDS_MAX);
        Self { namespace: namespace.to_owned(), question, period_seconds }
    }

    /// Equal for requests that one answer serves: the same question, asked again after the same time.
    #[must_use]
    pub fn key(&self) -> String {
        let question = serde_json::to_string(&self.question).unwrap_or_default();
        format!("{} {} {question}", self.namespace, self.period_seconds)
    }

    /// Name of the Secret of a GitHub App, if one asks.
    fn app(&self) -> Option<&str> {
        let name = match &self.question {
            Question::Repositories(spec) => &spec.github.as_ref()?.app_secret_name,
            Question::PullRequests(spec) => &spec.github.as_ref()?.app_secret_name,
            Question::Plugin(..) => return None,
        };
        Some(name.as_str()).filter(|name| !name.is_empty())
    }

    fn look_up(&self, objects: &dyn Objects) -> Result<(Access, Connection), ProviderError> {
        let connection =
            |api: &String, insecure: bool| Connection { api: api.clone(), roots: None, insecure, timeout_seconds: 30 };
        let (connection, token, roots) = match &self.question {
            Question::Plugin(spec, _) => return plugin_access(spec, objects),
            Question::Repositories(spec) => match (&spec.github, &spec.gitlab, &spec.gitea) {
                (Some(one), _, _) => (connection(&one.api, false), &one.token_ref, &None),
                (_, Some(one), _) => (connection(&one.api, one.insecure), &one.token_ref, &one.ca_ref),
                (_, _, Some(one)) => (connection(&one.api, one.insecure), &one.token_ref, &None),
                (None, None, None) => return Err(missing(&scm_others(spec))),
            },
            Question::PullRequests(spec) => match (&spec.github, &spec.gitlab, &spec.gitea) {
                (Some(one), _, _) => (connection(&one.api, false), &one.token_ref, &None),
                (_, Some(one), _) => (connection(&one.api, one.insecure), &one.token_ref, &one.ca_ref),
                (_, _, Some(one)) => (connection(&one.api, one.insecure), &one.token_ref, &None),
                (None, None, None) => return Err(missing(&pull_others(spec))),
            },
        };
        let token = token.as_ref().filter(|_| self.app().is_none());
        let secret = |reference| secret(Chosen::ByAuthor, &self.namespace, reference, objects);
        let token = token.map(secret).transpose()?;
        let roots = roots.as_ref().map(|reference| certificates(&self.namespace, reference, objects)).transpose()?;
        // A line end at the end of a token is never part of it, and no header could carry it.
        let token = token.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty());
        Ok((Access { token, base_url: String::new() }, Connection { roots, ..connection }))
    }
}

fn secret(
    chosen: Chosen,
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
    let settings = plugin::Settings::read(name, &objects.config_map(CONTROL_NAMESPACE, name)?)?;
    let token = secret(Chosen::ByAdministrator, CONTROL_NAMESPACE, &settings.token, objects)?.trim().to_owned();
    // The administrator who wrote the ConfigMap chose the URL, not the author of the set.
    let connection = Connection { timeout_seconds: settings.timeout_seconds, ..Connection::default() };
    Ok((Access { token: Some(token), base_url: settings.base_url }, connection))
}

fn scm_others(spec: &ScmProviderGenerator) -> [(&'static str, bool); 4] {
    [
        ("bitbucketServer", spec.bitbucket_server.is_some()),
        ("azureDevOps", spec.azure_dev_ops.is_some()),
        ("bitbucket", spec.bitbucket.is_some()),
        ("awsCodeCommit", spec.aws_code_commit.is_some()),
    ]
}

fn pull_others(spec: &PullRequestGenerator) -> [(&'static str, bool); 3] {
    [
        ("bitbucketServer", spec.bitbucket_server.is_some()),
        ("bitbucket", spec.bitbucket.is_some()),
        ("azuredevops", spec.azure_dev_ops.is_some()),
    ]
}

fn missing(others: &[(&'static str, bool)]) -> ProviderError {
    let known = others.iter().find(|(_, is_set)| *is_set);
    known.map_or(ProviderError::NoProvider, |(provider, _)| ProviderError::Unsupported { provider })
}

/// One dialogue, from the first request to the answer.
///
/// Call [`Self::next_call`] until it gives nothing, send those requests in any order, pass each response to [`Self::handle`],
/// and begin again until [`Self::is_done`]. An error ends the dialogue.
#[derive(Debug)]
pub struct Inquiry {
    dialogue: Dialogue,
    connection: Connection,
    /// Bytes of all responses so far.
    received: usize,
}

#[derive(Debug)]
enum Dialogue {
    Login(Box<Login>),
    Repositories(Box<Repositories>),
    Pulls(Box<Pulls>),
    Plugin(Box<Plugin>),
}

impl Dialogue {
    fn new(question: &Question, access: &Access) -> Result<Self, ProviderError> {
        Ok(match question {
            Question::Repositories(spec) => Self::Repositories(Box::new(Repositories::new(spec, access)?)),
            Question::PullRequests(spec) => Self::Pulls(Box::new(Pulls::new(spec, access)?)),
            Question::Plugin(spec, set) => Self::Plugin(Box::new(Plugin::new(spec, set, access)?)),
        })
    }
}

impl Inquiry {
    /// Looks up what the request refers to, and prepares the first call.
    ///
    /// # Errors
    /// A field, a Secret or a ConfigMap that cannot be used, or a provider that is not supported.
    pub fn new(request: &Request, objects: &dyn Objects) -> Result<Self, ProviderError> {
        let (access, connection) = request.look_up(objects)?;
        let dialogue = match request.app() {
            Some(secret) => Dialogue::Login(Box::new(Login::new(request.question.clone(), secret, objects)?)),
            None => Dialogue::new(&request.question, &access)?,
        };
        Ok(Self { dialogue, connection, received: 0 })
    }

    /// How all of its requests are to be sent.
    #[must_use]
    pub const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// The next request that can be sent now.
    pub fn next_call(&mut self) -> Option<Call> {
        match &mut self.dialogue {
            Dialogue::Login(one) => one.next_call(),
            Dialogue::Repositories(one) => one.next_call(),
            Dialogue::Pulls(one) => one.next_call(),
            Dialogue::Plugin(one) => one.next_call(),
        }
    }

    /// Takes the response to the call with this id.
    ///
    /// # Errors
    /// What the server refuses, or what cannot be read.
    pub fn handle(&mut self, id: usize, response: &Response) -> Result<(), ProviderError> {
        self.received += response.body.len();
        if self.received > RESPONSES_BYTES_MAX {
            return Err(ProviderError::Limit { name: "bytes in all responses together", limit: RESPONSES_BYTES_MAX });
        }
        match &mut self.dialogue {
            Dialogue::Login(one) => {
                if let Some((question, token)) = one.handle(id, response)? {
                    self.dialogue = Dialogue::new(&question, &Access { token: Some(token), ..Access::default() })?;
                }
                Ok(())
            }
            Dialogue::Repositories(one) => one.handle(id, response),
            Dialogue::Pulls(one) => one.handle(id, response),
            Dialogue::Plugin(one) => one.handle(id, response),
        }
    }

    /// Whether every call has its response.
    #[must_use]
    pub fn is_done(&self) -> bool {
        match &self.dialogue {
            Dialogue::Login(_) => false,
            Dialogue::Repositories(one) => one.is_done(),
            Dialogue::Pulls(one) => one.is_done(),
            Dialogue::Plugin(one) => one.is_done(),
        }
    }

    /// The answer; [`ProviderError::Pending`] while a response is missing.
    ///
    /// # Errors
    /// Only that one.
    pub fn finish(self) -> Result<Answer, ProviderError> {
        if !self.is_done() {
            return Err(ProviderError::Pending);
        }
        Ok(Arc::new(match self.dialogue {
            Dialogue::Login(_) => return Err(ProviderError::Pending),
            Dialogue::Repositories(one) => one.parameters(),
            Dialogue::Pulls(one) => one.parameters(),
            Dialogue::Plugin(one) => one.parameters(),
        }))
    }
}

/// The sets of parameters of a generator.
pub(super) fn sets<'a>(
    request: &Request,
    values: &BTreeMap<String, String>,
    inputs: &Inputs<'a>,
) -> Result<ParameterSets<'a>, GenerateCause> {
    // The caller remembers every question that a run asks, so this is never released.
    inputs.budget.charge(Size::of_bytes(request.key().len()))?;
    let mut sets = ParameterSets::new(inputs.budget);
    for parameters in inputs.sources.provider(request)?.iter() {
        let mut set = inputs.engine.set_of(parameters, inputs.budget)?;
        // Argo CD gives them to Go templates only; the `labels` of a repository are one text.
        if !inputs.engine.is_go() && matches!(request.question, Question::PullRequests(_)) {
            set.retain(|name, _| !name.starts_with("labels."));
        }
        inputs.engine.append_values(values, &mut set, inputs.budget)?;
        sets.push(set)?;
    }
    Ok(sets)
}

/// The first characters of a commit id.
fn short(sha: &str, length: usize) -> &str {
    sha.get(..length).unwrap_or(sha)
}
