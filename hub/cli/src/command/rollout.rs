//! `windlass rollout`: changes under way, looked at and decided about.

mod explain;
mod history;
mod show;
mod watch;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use windlass_protocol::{
    application,
    application_status::{ApplicationStatus, ConditionView},
    json,
    resource::{CONTROL_NAMESPACE, DECISION_ANNOTATION, Decision, Kind},
    status::conditions,
};

pub(crate) use self::explain::lines as explained;
use crate::{
    client::{ApiError, Client, Query, path},
    failure::Failure,
    output::{Output, clean},
    view,
};

/// Phases in which nothing more happens.
const OVER: [&str; 4] = ["Succeeded", "Superseded", "RolledBack", "Aborted"];

#[derive(Debug, Subcommand)]
pub(crate) enum Rollout {
    /// List rollouts
    #[command(visible_alias = "ls")]
    List(show::List),
    /// Show one rollout
    Get(show::Get),
    /// Say why a rollout does not move, member by member, and what ends that
    Explain(explain::Explain),
    /// Follow a rollout until it is over; fails unless it succeeds
    Watch(watch::Watch),
    /// List the finished rollouts of an ApplicationSet, Application or AppProject, the newest first
    History(history::History),
    /// Let the step start that waits for an approval
    Approve(Decided),
    /// Go on without the approval, the window or the soak of the current step; health still counts
    Promote(Promote),
    /// Go on without the members of the current step that do not move; health of the others still counts
    Skip(Decided),
    /// Hold everything, the way back included, until it is resumed
    Pause(Decided),
    /// End a pause
    Resume(Decided),
    /// Take everyone back to what ran before, now
    Rollback(Decided),
    /// Release nothing more; who has the change keeps it
    Abort(Decided),
    /// Release again what has failed, from the first step on
    Retry(Decided),
}

#[derive(Debug, Args)]
pub(crate) struct Decided {
    /// Name of the rollout, or of the ApplicationSet, Application or AppProject whose newest one is meant; NAMESPACE/NAME in another namespace
    name: String,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    #[command(flatten)]
    of: Decided,
    /// The same for all steps that are left: everybody gets the change at once, as soon as one member is healthy with it
    #[arg(long)]
    emergency: bool,
}

pub(crate) async fn run(client: &Client, command: Rollout, output: &mut Output) -> Result<()> {
    match command {
        Rollout::List(options) => show::list(client, options, output).await,
        Rollout::Get(options) => show::get(client, options, output).await,
        Rollout::Explain(options) => explain::run(client, options, output).await,
        Rollout::Watch(options) => watch::run(client, options, output).await,
        Rollout::History(options) => history::run(client, options, output).await,
        Rollout::Approve(of) => decide(client, &of, Decision::Approve, output).await,
        Rollout::Promote(Promote { of, emergency: false }) => decide(client, &of, Decision::Promote, output).await,
        Rollout::Promote(Promote { of, emergency: true }) => decide(client, &of, Decision::Emergency, output).await,
        Rollout::Skip(of) => decide(client, &of, Decision::Skip, output).await,
        Rollout::Pause(of) => decide(client, &of, Decision::Pause, output).await,
        Rollout::Resume(of) => decide(client, &of, Decision::Resume, output).await,
        Rollout::Rollback(of) => decide(client, &of, Decision::Rollback, output).await,
        Rollout::Abort(of) => decide(client, &of, Decision::Abort, output).await,
        Rollout::Retry(of) => decide(client, &of, Decision::Retry, output).await,
    }
}

async fn decide(client: &Client, of: &Decided, decision: Decision, output: &mut Output) -> Result<()> {
    let rollout = find_or_fail(client, &of.name).await?;
    let (namespace, name) =
        (json::text(&rollout, &["metadata", "namespace"]), json::text(&rollout, &["metadata", "name"]));
    let patch = json!({"metadata": {"annotations": {DECISION_ANNOTATION: decision.as_str()}}});
    let decided = client.patch(&path(Kind::Rollout, Some(namespace), Some(name)), &patch).await?;
    if decision == Decision::Retry {
        // Another one takes its place.
        return output.line(format!("rollout {} is tried again", view::qualified(&decided)));
    }
    let (phase, message) = (json::text(&decided, &["status", "phase"]), json::text(&decided, &["status", "message"]));
    let message = if message.is_empty() { String::new() } else { format!(": {}", clean(message)) };
    output.line(format!("rollout {} is {phase}{message}", view::qualified(&decided)))
}

/// A Rollout by its own name, or the newest one of an owner.
async fn find(client: &Client, named: &str) -> Result<Option<Value>, ApiError> {
    let (namespace, name) = client.qualified(named);
    if let Some(rollout) = client.find(&path(Kind::Rollout, Some(&namespace), Some(&name))).await? {
        return Ok(Some(rollout));
    }
    let own = of_name(client, &namespace, &name).await?.into_iter();
    Ok(own.max_by_key(rank))
}

/// Fails where there is none; with the reason, where something waits for its first one.
async fn find_or_fail(client: &Client, named: &str) -> Result<Value> {
    if let Some(rollout) = find(client, named).await? {
        return Ok(rollout);
    }
    let (namespace, name) = client.qualified(named);
    let (_, applications) = owned(client, &namespace, &name).await?;
    let message = match explain::waiting(&applications, &explain::PENDING).first() {
        Some((application, why)) => format!("{namespace}/{name} has no rollout yet: {application}: {}", clean(why)),
        None => {
            format!("no rollout is named {namespace}/{name}, and nothing of this name has one: windlass rollout list")
        }
    };
    Err(Failure::new(message).into())
}

/// The ApplicationSet of a name with its Applications, or the Application, or the AppProject with those that people write into it.
async fn owned(client: &Client, namespace: &str, name: &str) -> Result<(Option<Value>, Vec<Value>), ApiError> {
    let set = client.find(&path(Kind::ApplicationSet, Some(namespace), Some(name))).await;
    if matches!(set, Err(ApiError::Forbidden { .. })) {
        // Who sees only Applications knows a set by what it owns.
        let is_it = |object: &Value, field: &[&str]| json::text(object, field) == name;
        let mut all = client.list(Kind::Application, Some(namespace), &Query::default()).await?;
        all.retain(|app| {
            is_it(app, &["metadata", "name"])
                || view::items(app, &["metadata", "ownerReferences"]).any(|it| is_it(it, &["name"]))
        });
        return Ok((None, all));
    }
    let Some(set) = set? else {
        let application = client.find(&path(Kind::Application, Some(namespace), Some(name))).await?;
        if application.is_some() || namespace != CONTROL_NAMESPACE {
            return Ok((None, application.into_iter().collect()));
        }
        let Some(project) = or_nothing(client.find(&path(Kind::AppProject, Some(namespace), Some(name))).await)? else {
            return Ok((None, Vec::new()));
        };
        let mut all = client.list(Kind::Application, Some(namespace), &Query::default()).await?;
        all.retain(|app| {
            application::project(app) == name && view::items(app, &["metadata", "ownerReferences"]).next().is_none()
        });
        return Ok((Some(project), all));
    };
    let uid = json::text(&set, &["metadata", "uid"]);
    let is_own = |app: &Value| {
        view::items(app, &["metadata", "ownerReferences"]).any(|owner| json::text(owner, &["uid"]) == uid)
    };
    let mut all = client.list(Kind::Application, Some(namespace), &Query::default()).await?;
    all.retain(is_own);
    Ok((Some(set), all))
}

/// Does without what the caller may not see: a Rollout is for all who get its Applications.
fn or_nothing<T: Default>(answer: Result<T, ApiError>) -> Result<T, ApiError> {
    if matches!(answer, Err(ApiError::Forbidden { .. })) { Ok(T::default()) } else { answer }
}

/// The Rollouts of an ApplicationSet, an Application or an AppProject.
async fn of_owner(client: &Client, namespace: &str, name: &str) -> Result<Vec<Value>, ApiError> {
    let mut all = client.list(Kind::Rollout, Some(namespace), &Query::default()).await?;
    let owner = format!("{namespace}/{name}");
    all.retain(|rollout| name_of(json::at(rollout, &["spec", "owner"])) == owner);
    Ok(all)
}

/// The same, with those that release an Application with others.
async fn of_name(client: &Client, namespace: &str, name: &str) -> Result<Vec<Value>, ApiError> {
    let mut found = of_owner(client, namespace, name).await?;
    let Some(application) = client.find(&path(Kind::Application, Some(namespace), Some(name))).await? else {
        return Ok(found);
    };
    let sets = view::items(&application, &["metadata", "ownerReferences"]);
    let sets = sets.filter(|owner| json::text(owner, &["kind"]) == Kind::ApplicationSet.info().name);
    let mut owners: Vec<(String, String)> =
        sets.map(|set| (namespace.to_owned(), json::text(set, &["name"]).to_owned())).collect();
    owners.push((CONTROL_NAMESPACE.to_owned(), application::project(&application).to_owned()));
    for (namespace, name) in owners {
        let shared = of_owner(client, &namespace, &name).await?.into_iter();
        found.extend(shared.filter(|rollout| releases(rollout, &application)));
    }
    found.sort_by_cached_key(view::qualified);
    found.dedup_by_key(|rollout| view::qualified(rollout));
    Ok(found)
}

/// Whether an Application is among the members of a Rollout. Of very large steps only the first are listed: for the others, its commit
/// and what the hub says of the Application tell, so that nobody decides about a Rollout that is not theirs.
fn releases(rollout: &Value, application: &Value) -> bool {
    let (name, revision) = (view::qualified(application), json::text(rollout, &["spec", "revision"]));
    let listed: Vec<&Value> =
        view::items(rollout, &["spec", "steps"]).flat_map(|step| view::items(step, &["members"])).collect();
    if listed.iter().any(|member| name_of(member.get("application")) == name) {
        return true;
    }
    let members = json::at(rollout, &["status", "members"]).and_then(Value::as_u64).unwrap_or_default();
    let is_whole = u64::try_from(listed.len()).is_ok_and(|listed| listed >= members);
    let its_name = view::qualified(rollout);
    let names_it = |condition: ConditionView<'_>| {
        let mut words = condition.message().split([' ', ':', ',']);
        condition.kind() == conditions::ROLLOUT_PENDING && words.any(|word| word == its_name)
    };
    let status = ApplicationStatus::of(application);
    let has_its_commit = !revision.is_empty() && status.sync().revision() == revision;
    !is_whole && (has_its_commit || status.conditions().any(names_it))
}

/// The newest Rollout of an ApplicationSet, in a line: its name, and where it stands; before the first, what is waited for.
pub(crate) async fn newest_of(client: &Client, namespace: &str, name: &str) -> Result<Option<String>, ApiError> {
    let is_its = |rollout: &Value| json::text(rollout, &["spec", "ownerKind"]) == Kind::ApplicationSet.info().name;
    let own = of_owner(client, namespace, name).await?.into_iter().filter(is_its);
    let Some(rollout) = own.max_by_key(rank) else {
        let (_, applications) = owned(client, namespace, name).await?;
        let waiting = explain::waiting(&applications, &[conditions::ROLLOUT_PENDING]);
        return Ok(waiting.first().map(|(application, why)| format!("none yet: {application}: {why}")));
    };
    let (phase, message) = (json::text(&rollout, &["status", "phase"]), json::text(&rollout, &["status", "message"]));
    let message = if message.is_empty() { String::new() } else { format!(": {message}") };
    Ok(Some(format!("{} is {phase}{message}", view::qualified(&rollout))))
}

/// Which one is meant by its owner's name: the newest that still has steps to go, else the newest. One without a policy may never end.
fn rank(rollout: &Value) -> (bool, (String, u64)) {
    (!is_over(rollout) && json::at(rollout, &["status", "stepName"]).is_some(), age(rollout))
}

/// Which one is newer: of two that began in the same second, the one that was changed last.
fn age(rollout: &Value) -> (String, u64) {
    let text = |field: &str| json::text(rollout, &["metadata", field]).to_owned();
    (text("creationTimestamp"), text("resourceVersion").parse().unwrap_or_default())
}

/// Whether nothing more will happen.
fn is_over(rollout: &Value) -> bool {
    OVER.contains(&json::text(rollout, &["status", "phase"]))
}

fn owner_text(rollout: &Value) -> String {
    format!("{}/{}", json::text(rollout, &["spec", "ownerKind"]), name_of(json::at(rollout, &["spec", "owner"])))
}

/// A reference is a text `namespace/name`, or a map of both.
fn name_of(value: Option<&Value>) -> String {
    match value {
        Some(Value::String(text)) => text.clone(),
        Some(value) => format!("{}/{}", json::text(value, &["namespace"]), json::text(value, &["name"])),
        None => String::new(),
    }
}

fn number(rollout: &Value, field: &str) -> String {
    json::at(rollout, &["status", field]).and_then(Value::as_u64).unwrap_or_default().to_string()
}
