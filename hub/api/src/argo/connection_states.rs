//! The field `connectionState` of repositories. A result is cached, so that listing does not contact every server each
//! time.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio::time::Instant;
use windlass_formats::json;
use windlass_model::{
    repository_settings::{RepositoryEntry, SecretType},
    repository_url::RepositoryUrl,
};

use super::{request::ArgoRequest, secrets};

/// How long the result of a connection test is reused.
const CACHED_TIME: Duration = Duration::from_secs(300);
/// The time limit for all connection tests of one request. Untested repositories have the status `Unknown`.
const TEST_TIME_MAX: Duration = Duration::from_secs(5);
/// The maximum number of concurrent connection tests of one request.
const TESTS_MAX: usize = 16;

/// The recent results, by the name of the Secret. Each has the Secret's resource version and the time of the test.
#[derive(Debug, Default)]
pub(crate) struct ConnectionStates(Mutex<BTreeMap<String, (String, Instant, Value)>>);

/// Returns the repositories in Argo CD's format, with their connection states.
pub(super) async fn with_states(gate: &ArgoRequest<'_>, repositories: Vec<RepositoryEntry>) -> Vec<Value> {
    let cache = &gate.api.connection_states.0;
    cache.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, (_, at, _)| at.elapsed() < CACHED_TIME);
    let until = Instant::now() + TEST_TIME_MAX;
    let templates = secrets::list(gate, SecretType::CredentialTemplate).await.unwrap_or_default();
    let tests: Vec<_> = repositories.into_iter().map(|it| with_state(gate, it, &templates, until)).collect();
    futures::stream::iter(tests).buffered(TESTS_MAX).collect().await
}

async fn with_state(
    gate: &ArgoRequest<'_>,
    repository: RepositoryEntry,
    templates: &[RepositoryEntry],
    until: Instant,
) -> Value {
    let (name, version) = (repository.secret_name.clone(), repository.resource_version.clone());
    let mut shown = repository.to_argo();
    let url = RepositoryUrl::new(repository.url()).normalized();
    let is_inherited = |template: &RepositoryEntry| url.starts_with(&RepositoryUrl::new(template.url()).normalized());
    if !repository.has_credentials() && templates.iter().any(is_inherited) {
        json::set(&mut shown, &["inheritedCreds"], json!(true));
    }
    let cache = &gate.api.connection_states.0;
    let cached = cache.lock().unwrap_or_else(PoisonError::into_inner).get(&name).cloned();
    if let Some((_, _, state)) = cached.filter(|(of, ..)| *of == version && gate.flag("forceRefresh") != Some(true)) {
        json::set(&mut shown, &["connectionState"], state);
    } else if Instant::now() < until {
        let test = gate.api.check_stored_repository(&name, repository.project(), repository.url());
        let (status, message) = match tokio::time::timeout_at(until, test).await {
            Ok(Ok(None)) => ("Successful", String::new()),
            Ok(Ok(Some(problem))) => ("Failed", problem),
            Ok(Err(_)) | Err(_) => return shown,
        };
        let now = gate.api.context.replica.time_of_day();
        let state = json!({"status": status, "message": message, "attemptedAt": now.rfc3339()});
        json::set(&mut shown, &["connectionState"], state.clone());
        cache.lock().unwrap_or_else(PoisonError::into_inner).insert(name, (version, Instant::now(), state));
    }
    shown
}
