//! `app wait`: until Applications are as wanted, and the waiting itself, which `app sync` shares.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;
use clap::Args;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use windlass_hub_core::status::RECONCILE_SKIPPED;
use windlass_protocol::{
    application::is_skipped,
    json,
    resource::{Kind, REFRESH_ANNOTATION, SKIP_RECONCILE_ANNOTATION},
    status::{UNREAD, conditions},
};

use super::{
    Targets, app_path,
    diff::problems,
    is_deleting, is_operating,
    outcome::sync_failed,
    progress::{HOLDS, Progress},
    undo,
};
use crate::{
    client::Client,
    failure::Failure,
    follow::{AGAIN, Follow, Key, PATIENCE, Patience},
    output::{Document, Output},
    resource_filter::{ResourceFilter, picks},
    view::{self, ResourceRow},
};

/// Options of `app wait`; without a state: --sync --health --operation.
#[derive(Args, Debug)]
pub(crate) struct Wait {
    #[command(flatten)]
    pub(super) targets: Targets,
    #[command(flatten)]
    states: States,
    /// Only look at these resources, GROUP:KIND:NAME
    #[arg(long = "resource", value_name = "GROUP:KIND:NAME")]
    resources: Vec<ResourceFilter>,
    /// For one Application: go back to what ran before if its sync fails or it is Degraded for 10 s. Exits 0: Healthy, 1: it went back, 2:
    /// there is nothing to go back to, 3: timed out (300 s), 4: the sync changed nothing, 20: nobody can tell, or it has not come back
    #[arg(long, conflicts_with_all = ["resources", "sync", "health", "operation", "suspended", "degraded", "delete"])]
    rollback_on_failure: bool,
    /// Seconds to wait; 0 waits forever
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    pub(super) timeout: u64,
    /// Print the objects at the end instead of their pages
    #[arg(short, long, value_enum)]
    pub(super) output: Option<Document>,
}

/// What is waited for; all of the sync, operation and health parts, where any of the health words will do.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct States {
    /// Until Synced
    #[arg(long)]
    pub(super) sync: bool,
    /// Until Healthy
    #[arg(long)]
    pub(super) health: bool,
    /// Until no operation runs; fails where the last one did
    #[arg(long)]
    pub(super) operation: bool,
    /// Until Suspended
    #[arg(long)]
    pub(super) suspended: bool,
    /// Until Degraded
    #[arg(long)]
    pub(super) degraded: bool,
    /// Until deleted
    #[arg(long)]
    pub(super) delete: bool,
}

impl States {
    /// Argo CD's choice when none is named.
    fn or_default(self) -> Self {
        let Self { sync, health, operation, suspended, degraded, delete } = self;
        if sync || health || operation || suspended || degraded || delete {
            return self;
        }
        Self { sync: true, health: true, operation: true, ..self }
    }

    /// Whether it takes somebody who looks at the cluster.
    const fn look(self) -> bool {
        self.sync || self.health || self.suspended || self.degraded
    }

    /// Whether an Application is as wanted.
    fn hold(self, app: &Value, filters: &[ResourceFilter]) -> bool {
        if self.delete || (self.operation && is_operating(app)) {
            return false;
        }
        if filters.is_empty() {
            return self.fit(view::sync_status(app), view::health(app));
        }
        let mut chosen =
            view::items(app, &["status", "resources"]).filter(|resource| picks(filters, resource)).peekable();
        // A resource that is not there yet is waited for.
        chosen.peek().is_some()
            && chosen.all(|resource| {
                let health = json::text(resource, &["health", "status"]);
                // Kinds without a rule have no health to wait for.
                self.fit(json::text(resource, &["status"]), if health.is_empty() { "Healthy" } else { health })
            })
    }

    fn fit(self, sync: &str, health: &str) -> bool {
        let wanted = [(self.health, "Healthy"), (self.suspended, "Suspended"), (self.degraded, "Degraded")];
        let any = wanted.iter().any(|(wanted, _)| *wanted);
        let healthy = !any || wanted.iter().any(|(wanted, word)| *wanted && *word == health);
        (!self.sync || sync == "Synced") && healthy
    }
}

/// Requests on their way at a time.
const ASKED_AT_ONCE: usize = 16;
/// An Application that is not there may appear within this time.
const APPEARS: Duration = Duration::from_secs(5);

pub(super) async fn run(client: &Client, options: Wait, output: &mut Output) -> Result<()> {
    if options.rollback_on_failure {
        return undo::run(client, options, output).await;
    }
    let states = options.states.or_default();
    let asked = tokio::time::Instant::now();
    let limit = limit(options.timeout);
    let left = || limit.map(|limit| limit.saturating_sub(Duration::from_secs(asked.elapsed().as_secs())));
    let keys = find(client, &options.targets, limit, output).await?;
    if states.sync {
        ask_for_comparison(client, &keys, left(), output).await;
    }
    let limit = left();
    let begun = tokio::time::Instant::now();
    let filters = &options.resources;
    let is_unmatched = Cell::new(false);
    let what = |app: Option<&Value>| match app {
        None if states.delete => Ok(true),
        // An ApplicationSet that was just applied makes its Applications in a moment.
        None if begun.elapsed() < APPEARS => Ok(false),
        None => Err(Failure::new("does not exist (or was deleted while it was waited for)")),
        Some(app) if states.look() && is_skipped(app) => {
            let why = "so nobody compares it with Git, and its health is that of before";
            Err(Failure::new(format!("it is left alone ({SKIP_RECONCILE_ANNOTATION}), {why}")))
        }
        Some(app)
            if states.look()
                && let Some(paused) = problems(app, &[RECONCILE_SKIPPED]).next() =>
        {
            Err(Failure::new(json::text(paused, &["message"])))
        }
        Some(app) if states.sync && is_comparing(app) => Ok(false),
        Some(app) => match (hopeless(app), sync_failed(app)) {
            (Some(problems), _) if states.sync => Err(Failure::new(problems)),
            (_, Some(failure)) if states.operation && !(states.sync && has_next(app)) => Err(Failure::new(failure)),
            // What Git holds now is not known.
            _ if states.sync && problems(app, &[conditions::COMPARISON_ERROR]).next().is_some() => Ok(false),
            _ => {
                let mut resources = view::items(app, &["status", "resources"]);
                is_unmatched.set(!filters.is_empty() && !resources.any(|resource| picks(filters, resource)));
                Ok(states.hold(app, filters))
            }
        },
    };
    let waited = until(client, keys, limit, output, view::resource_rows, what).await;
    // How it stands is told in either case: whoever waits in vain looks there first.
    print(&waited.last, options.output, view::resource_rows, output)?;
    match waited.ended {
        Err(error) if is_unmatched.get() => Err(error.context("no resource fits --resource")),
        ended => ended,
    }
}

/// Which Applications are meant. A hub that is away is asked again, for as long as the waiting may take.
async fn find(client: &Client, targets: &Targets, limit: Option<Duration>, output: &mut Output) -> Result<Vec<Key>> {
    let mut patience = Patience::new(limit.unwrap_or(PATIENCE).saturating_sub(AGAIN));
    loop {
        let error = match targets.keys(client).await {
            Ok(keys) => return Ok(keys),
            Err(error) => error,
        };
        match error.downcast_ref() {
            Some(refused) if patience.bears(client, refused, output).await => {}
            _ => return Err(error),
        }
    }
}

/// What no waiting mends: the source was read, and gives no manifests. The hub notes that with a time; what an agent says is of this
/// moment, and passes with it, such as an API server that restarts.
pub(super) fn hopeless(app: &Value) -> Option<String> {
    if json::text(app, &["status", "sync", "status"]) != "Unknown" {
        return None;
    }
    // Beside a revision it is a mere warning: the commit gives manifests all the same.
    let types: &[&str] = match json::text(app, &["status", "sync", "revision"]) {
        "" => &[conditions::COMPARISON_ERROR, conditions::INVALID_SPEC_ERROR],
        _ => &[conditions::COMPARISON_ERROR],
    };
    let noted = problems(app, types).filter(|condition| condition.get("lastTransitionTime").is_some());
    let problems: Vec<&str> = noted.map(|condition| json::text(condition, &["message"])).collect();
    // Nobody knows what Git holds while the hub cannot read it.
    let is_known = !problems.iter().any(|problem| problem.contains(UNREAD));
    (is_known && !problems.is_empty()).then(|| problems.join("\n"))
}

/// Synced is meant to what Git holds at this moment, not to the commit of the last poll. The hub takes the annotation away once it has
/// compared, or cannot reach Git.
pub(super) async fn ask_for_comparison(client: &Client, keys: &[Key], limit: Option<Duration>, output: &mut Output) {
    let patch = json!({"metadata": {"annotations": {REFRESH_ANNOTATION: "normal"}}});
    let mut patience = Patience::new(limit.unwrap_or(PATIENCE).min(PATIENCE).saturating_sub(AGAIN));
    let mut left: Vec<&Key> = keys.iter().collect();
    while !left.is_empty() {
        let asking = stream::iter(left).map(async |key| (key, client.change(&app_path(key), &patch).await));
        let answers: Vec<_> = asking.buffer_unordered(ASKED_AT_ONCE).collect().await;
        let mut unheard = Vec::new();
        for (key, answer) in answers {
            match answer {
                Err(error) if error.is_not_found() => {
                    let seconds = APPEARS.as_secs();
                    output.say(format!("{}/{} does not exist; it may appear within {seconds} s", key.0, key.1));
                }
                Err(error) => unheard.push((key, error)),
                Ok(()) => {}
            }
        }
        // Whoever was not asked because a hub went away would be judged by an older commit.
        let is_borne = match unheard.iter().find(|(_, error)| error.is_passing()) {
            Some((_, error)) => patience.bears(client, error, output).await,
            None => false,
        };
        left = Vec::new();
        for (key, error) in unheard {
            if is_borne && error.is_passing() {
                left.push(key);
            } else {
                output.say(format!("Warning: {}/{}: no fresh comparison with Git: {error}", key.0, key.1));
            }
        }
    }
}

/// Whether a new operation begins by itself: Git holds something else than what the last one was on.
pub(super) fn has_next(app: &Value) -> bool {
    let automated = json::at(app, &["spec", "syncPolicy", "automated"]).filter(|automated| !automated.is_null());
    let is_on = automated.is_some_and(|automated| automated.get("enabled") != Some(&Value::Bool(false)));
    let last = json::text(app, &["status", "operationState", "syncResult", "revision"]);
    // Until its agent has compared it, nobody knows whether anything is left to do.
    is_on && view::sync_status(app) != "Synced" && last != json::text(app, &["status", "sync", "revision"])
}

pub(super) fn is_comparing(app: &Value) -> bool {
    json::at(app, &["metadata", "annotations", REFRESH_ANNOTATION]).is_some()
}

/// The pages, or the objects, of what was waited for; `rows` makes the table of a page.
pub(super) fn print(
    last: &BTreeMap<Key, Option<Value>>,
    format: Option<Document>,
    rows: fn(&Value) -> Vec<ResourceRow>,
    output: &mut Output,
) -> Result<()> {
    let apps: Vec<&Value> = last.values().flatten().collect();
    if let Some(format) = format {
        let value = match apps.as_slice() {
            [only] => (*only).clone(),
            several => Value::Array(several.iter().map(|app| (*app).clone()).collect()),
        };
        return output.document(format, &value);
    }
    for (index, app) in apps.into_iter().enumerate() {
        if index > 0 {
            output.line("")?;
        }
        view::summary(output, app)?;
        view::operation(output, app)?;
        view::resources(output, rows(app))?;
    }
    Ok(())
}

/// `--timeout`: 0 is forever.
pub(super) fn limit(seconds: u64) -> Option<Duration> {
    Some(Duration::from_secs(seconds)).filter(|limit| !limit.is_zero())
}

/// What was waited for.
pub(super) struct Waited {
    /// The last version of each Application that was heard of.
    pub(super) last: BTreeMap<Key, Option<Value>>,
    /// Why the waiting ended too early: something was refused, the time is up, or the hub cannot be asked.
    pub(super) ended: Result<()>,
}

/// Follows Applications until `done` holds for each, and tells each change of their `rows` on stderr.
pub(super) async fn until(
    client: &Client,
    keys: Vec<Key>,
    limit: Option<Duration>,
    output: &mut Output,
    rows: impl Fn(&Value) -> Vec<ResourceRow>,
    done: impl FnMut(Option<&Value>) -> Result<bool, Failure>,
) -> Waited {
    let mut last = BTreeMap::new();
    let ended = follow(client, &keys, &mut last, limit, output, rows, done).await;
    Waited { last, ended }
}

async fn follow(
    client: &Client,
    keys: &[Key],
    last: &mut BTreeMap<Key, Option<Value>>,
    limit: Option<Duration>,
    output: &mut Output,
    rows: impl Fn(&Value) -> Vec<ResourceRow>,
    mut done: impl FnMut(Option<&Value>) -> Result<bool, Failure>,
) -> Result<()> {
    let mut waiting: BTreeSet<Key> = keys.iter().cloned().collect();
    let mut follow = Follow::new(client, Kind::Application, waiting.clone()).patient(limit);
    let mut progress = Progress::new(keys.len() > 1);
    let deadline = limit.map(|limit| tokio::time::Instant::now() + limit);
    while !waiting.is_empty() {
        let next = follow.next(output);
        let news = match deadline {
            None => Ok(next.await),
            Some(deadline) => tokio::time::timeout_at(deadline, next).await,
        };
        if follow.take_break() {
            // How they stood before a hub went away says nothing of now: all are looked at again.
            waiting.extend(keys.iter().cloned());
            last.clear();
        }
        let Ok(news) = news else { return Err(timed_out(&waiting, last, limit).into()) };
        let news = news?;
        for (key, app) in news {
            if !waiting.contains(&key) || is_stale(last.get(&key), app.as_ref()) {
                continue;
            }
            if let Some(app) = &app {
                progress.tell(app, rows(app), output);
            }
            let held = done(app.as_ref());
            let name = format!("{}/{}", key.0, key.1);
            if matches!(held, Ok(true)) {
                waiting.remove(&key);
            }
            last.insert(key, app);
            held.map_err(|failure| anyhow::Error::new(failure).context(name))?;
        }
    }
    Ok(())
}

/// A read and a watch may overtake each other; resource versions of one object only grow.
fn is_stale(known: Option<&Option<Value>>, new: Option<&Value>) -> bool {
    let version = |app: &Value| json::text(app, &["metadata", "resourceVersion"]).parse::<u64>().ok();
    let uid = |app: &Value| json::text(app, &["metadata", "uid"]).to_owned();
    match (known, new) {
        (Some(Some(known)), Some(new)) => uid(known) == uid(new) && version(new) < version(known),
        _ => false,
    }
}

fn timed_out(waiting: &BTreeSet<Key>, last: &BTreeMap<Key, Option<Value>>, limit: Option<Duration>) -> Failure {
    let seconds = limit.map(|limit| limit.as_secs()).unwrap_or_default();
    let mut message = format!("timed out after {seconds} s (--timeout) waiting for:");
    for key in waiting {
        let state = match last.get(key) {
            Some(Some(app)) => {
                let has_begun = !app.get("operation").is_some_and(Value::is_object);
                let text = |field: &str| json::text(app, &["status", "operationState", field]);
                let (phase, said) = match text("phase") {
                    _ if is_deleting(app) => ("ended by the deletion", ""),
                    _ if !has_begun => ("asked for", "it begins once the hub has read Git"),
                    "" => ("none", ""),
                    phase => (phase, text("message")),
                };
                let said = if said.is_empty() { String::new() } else { format!(": {said}") };
                let errors = view::items(app, &["status", "conditions"])
                    .filter(|condition| HOLDS.contains(&json::text(condition, &["type"])))
                    .map(|condition| format!("\n    {}", json::text(condition, &["message"])));
                let errors: String = errors.collect();
                format!(
                    "sync {}, health {}, operation {phase}{said}{errors}",
                    view::sync_status(app),
                    view::health(app)
                )
            }
            Some(None) => "it is not there".to_owned(),
            None => "not heard of".to_owned(),
        };
        message.push_str(&format!("\n  {}/{}: {state}", key.0, key.1));
    }
    Failure::new(message)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn app(sync: &str, health: &str, phase: &str) -> Value {
        json!({"status": {"sync": {"status": sync}, "health": {"status": health}, "operationState": {"phase": phase},
            "resources": [{"group": "apps", "kind": "Deployment", "name": "a", "status": "Synced", "health": {"status": "Healthy"}},
                {"kind": "ConfigMap", "name": "c", "status": "OutOfSync"}]}})
    }

    #[test]
    fn states_are_those_of_argo_cd() {
        let default = States::default().or_default();
        let none: &[ResourceFilter] = &[];
        assert!(default.hold(&app("Synced", "Healthy", "Succeeded"), none));
        assert!(!default.hold(&app("Synced", "Healthy", "Running"), none));
        assert!(!default.hold(&app("OutOfSync", "Healthy", "Succeeded"), none));
        assert!(!default.hold(&app("Synced", "Progressing", "Succeeded"), none));
        let health = States { health: true, ..States::default() }.or_default();
        assert!(health.hold(&app("OutOfSync", "Healthy", "Running"), none));
        let either = States { suspended: true, degraded: true, ..States::default() }.or_default();
        assert!(either.hold(&app("OutOfSync", "Degraded", "Failed"), none));
        assert!(!either.hold(&app("Synced", "Healthy", "Succeeded"), none));
        let gone = States { delete: true, ..States::default() }.or_default();
        assert!(!gone.hold(&app("Synced", "Healthy", "Succeeded"), none));
    }

    #[test]
    fn resources_narrow_what_is_looked_at() {
        let default = States::default().or_default();
        let app = app("OutOfSync", "Degraded", "");
        let filters = |text: &str| vec![text.parse::<ResourceFilter>().unwrap()];
        assert!(default.hold(&app, &filters("apps:Deployment:a")));
        assert!(!default.hold(&app, &filters(":ConfigMap:c")));
        assert!(!default.hold(&app, &filters(":ConfigMap:not-yet")));
    }

    #[test]
    fn only_a_source_that_gives_nothing_ends_the_waiting() {
        let blind = |message: &str, time: Option<&str>| {
            let mut condition = json!({"type": "ComparisonError", "message": message});
            time.into_iter().for_each(|time| json::set(&mut condition, &["lastTransitionTime"], json!(time)));
            let mut app = app("Unknown", "Healthy", "Succeeded");
            json::set(&mut app, &["status", "conditions"], json!([condition]));
            app
        };
        let now = Some("2026-01-01T00:00:00Z");
        assert_eq!(hopeless(&blind("Deployment: the API server cannot be reached: connection refused", None)), None);
        let unread = "repository https://git/x cannot be reached: timeout; the hub goes on trying";
        assert_eq!(hopeless(&blind(unread, now)), None);
        let gone = "path shop does not exist in commit 0123456";
        assert_eq!(hopeless(&blind(gone, now)).as_deref(), Some(gone));
    }

    #[test]
    fn older_versions_are_not_news() {
        let version = |text: &str, uid: &str| json!({"metadata": {"resourceVersion": text, "uid": uid}});
        assert!(is_stale(Some(&Some(version("10", "a"))), Some(&version("9", "a"))));
        assert!(!is_stale(Some(&Some(version("9", "a"))), Some(&version("10", "a"))));
        assert!(!is_stale(Some(&Some(version("9", "a"))), Some(&version("9", "a"))));
        assert!(!is_stale(Some(&Some(version("10", "a"))), Some(&version("9", "b"))));
        assert!(!is_stale(None, Some(&version("9", "b"))));
    }
}
