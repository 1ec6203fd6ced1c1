//! `rollout explain`: why a rollout does not move, member by member, and what to do.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use windlass_protocol::{
    application,
    application_status::ApplicationStatus,
    json,
    resource::{CONTROL_NAMESPACE, Kind, ROLLOUT_POLICY_ANNOTATION},
    status::conditions,
};

use super::{find, owned, owner_text};
use crate::{
    client::{ApiError, Client, path},
    failure::Failure,
    output::{Document, Output, Table, clean},
    view,
};

/// Members that are shown of those that wait for the same.
const SAME_MAX: usize = 5;
/// Where members stand that wait for nothing.
const SETTLED: [&str; 3] = ["Proven", "Returned", "Superseded"];
/// What an Application says that waits for a rollout, or cannot have one.
pub(super) const PENDING: [&str; 4] = [
    conditions::ROLLOUT_PENDING,
    conditions::QUARANTINED,
    conditions::COMPARISON_ERROR,
    conditions::INVALID_SPEC_ERROR,
];

#[derive(Args, Debug)]
pub(crate) struct Explain {
    /// Name of the rollout, or of the ApplicationSet, Application or AppProject whose newest one is meant; NAMESPACE/NAME in another namespace
    name: String,
    /// Show every member, also where many wait for the same
    #[arg(long)]
    all: bool,
    /// Print what the hub answers instead
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

pub(super) async fn run(client: &Client, options: Explain, output: &mut Output) -> Result<()> {
    let Some(rollout) = find(client, &options.name).await? else {
        return without_rollout(client, &options, output).await;
    };
    let explanation = fetch(client, &rollout).await?;
    if let Some(format) = options.output {
        return output.document(format, &explanation);
    }
    let most = if options.all { usize::MAX } else { SAME_MAX };
    lines(&rollout, &explanation, most).iter().try_for_each(|line| output.line(line))
}

/// What the hub says of a rollout.
pub(super) async fn fetch(client: &Client, rollout: &Value) -> Result<Value, ApiError> {
    let (namespace, name) =
        (json::text(rollout, &["metadata", "namespace"]), json::text(rollout, &["metadata", "name"]));
    client.get(&format!("{}/explanation", path(Kind::Rollout, Some(namespace), Some(name)))).await
}

/// An explanation as text.
pub(crate) fn lines(rollout: &Value, explanation: &Value, most: usize) -> Vec<String> {
    let status = explanation.get("status").unwrap_or(&Value::Null);
    let revision: String = view::brief(json::text(rollout, &["spec", "revision"]));
    let phase = json::text(status, &["phase"]);
    let mut lines =
        vec![format!("{} of {} (commit {revision}) is {phase}", view::qualified(rollout), owner_text(rollout))];
    let whole = status.get("rollout").unwrap_or(&Value::Null);
    if !json::text(whole, &["why"]).is_empty() {
        lines.push(clean(json::text(whole, &["why"])));
    }
    lines.extend(ways(whole).map(|way| format!("    {way}")));
    lines.push(String::new());
    lines.extend(steps(status).render(false).lines().map(str::to_owned));
    let (checks, left) = checks(status, most);
    if let Some(checks) = checks {
        lines.push(String::new());
        lines.extend(checks.render(false).lines().map(str::to_owned));
        lines.extend((left > 0).then(|| format!("and {left} more (--all)")));
    }
    let members = members(status, most);
    if !members.is_empty() {
        lines.push(String::new());
        lines.extend(members);
    }
    let more = status.get("more").and_then(Value::as_u64).unwrap_or_default();
    if more > 0 {
        lines.push(format!("and {more} more"));
    }
    lines
}

/// The commands of something that waits, each with what it brings about.
fn ways(wait: &Value) -> impl Iterator<Item = String> {
    view::items(wait, &["ways"]).map(|way| {
        let (command, effect) = (json::text(way, &["command"]), json::text(way, &["effect"]));
        clean(if effect.is_empty() { command.to_owned() } else { format!("{command}    # {effect}") }.as_str())
    })
}

/// The steps as a table.
pub(super) fn steps(status: &Value) -> Table {
    let mut table = Table::new(&["STEP", "STATE", "MEMBERS", "PROVEN", "ON THE WAY", "FAILED", "LEFT OUT", "GATES"]);
    for step in view::items(status, &["steps"]) {
        let number = |field: &str| step.get(field).and_then(Value::as_u64).unwrap_or_default().to_string();
        let text = |field: &str| json::text(step, &[field]).to_owned();
        table.row([
            text("name"),
            text("state"),
            number("members"),
            number("proven"),
            number("onWay"),
            number("failed"),
            number("leftOut"),
            text("gates"),
        ]);
    }
    table
}

/// What is asked while the current step soaks, as a table: at most so many of each state, and how many are left out.
pub(super) fn checks(status: &Value, most: usize) -> (Option<Table>, usize) {
    let mut table = Table::new(&["CHECK", "APPLICATION", "VALUE", "LIMITS", "STATE"]);
    let (mut shown, mut left) = (BTreeMap::<&str, usize>::new(), 0);
    for check in view::items(status, &["checks"]) {
        let text = |field: &str| json::text(check, &[field]);
        let count = shown.entry(text("state")).or_default();
        if *count >= most {
            left += 1;
            continue;
        }
        *count += 1;
        table.row(["check", "application", "value", "limits", "state"].map(|field| text(field).to_owned()));
    }
    ((!shown.is_empty()).then_some(table), left)
}

/// Who does not move. Those of a step that wait for the same stand together, and only the first `most` of them are named; what holds the
/// whole rollout is not said again.
fn members(status: &Value, most: usize) -> Vec<String> {
    let whole = json::text(status, &["rollout", "why"]);
    let mut groups: Vec<(String, &str, Vec<&Value>)> = Vec::new();
    let stands_still = |member: &&Value| !SETTLED.contains(&json::text(member, &["state"]));
    for member in view::items(status, &["members"]).filter(stands_still) {
        let (state, step, why) =
            (json::text(member, &["state"]), json::text(member, &["step"]), json::text(member, &["why"]));
        let title = if step.is_empty() { state.to_owned() } else { format!("{state}, step {step}") };
        match groups.iter_mut().find(|(known, words, _)| *known == title && *words == why) {
            Some((_, _, same)) => same.push(member),
            None => groups.push((title, why, vec![member])),
        }
    }
    let mut lines = Vec::new();
    for (title, why, same) in &groups {
        let named = same
            .iter()
            .take(most)
            .map(|member| format!("{} on {}", json::text(member, &["application"]), json::text(member, &["cluster"])));
        let left = same.len().saturating_sub(most);
        let more = if left > 0 { format!(" and {left} more (--all)") } else { String::new() };
        lines.push(clean(&format!("{title}: {}{more}", named.collect::<Vec<_>>().join(", "))));
        if *why == whole {
            continue;
        }
        lines.push(format!("    {}", clean(why)));
        let mut commands: Vec<String> = same.iter().take(most).flat_map(|member| ways(member)).collect();
        let mut known = BTreeSet::new();
        commands.retain(|command| known.insert(command.clone()));
        lines.extend(commands.into_iter().map(|way| format!("        {way}")));
    }
    lines
}

/// Applications with one of these conditions, each with what it says.
pub(super) fn waiting(applications: &[Value], kinds: &[&str]) -> Vec<(String, String)> {
    let waits = |app: &Value| {
        let conditions = ApplicationStatus::of(app).conditions();
        let mut pending = conditions.filter(|condition| kinds.contains(&condition.kind()));
        pending.next().map(|condition| (view::qualified(app), condition.message().to_owned()))
    };
    applications.iter().filter_map(waits).collect()
}

/// Nothing of this name has a rollout: its Applications may say why.
async fn without_rollout(client: &Client, options: &Explain, output: &mut Output) -> Result<()> {
    let (namespace, name) = client.qualified(&options.name);
    let (set, applications) = owned(client, &namespace, &name).await?;
    if applications.is_empty() && set.is_none() {
        let message = format!(
            "no rollout, ApplicationSet, Application or AppProject is named {namespace}/{name}: windlass rollout list"
        );
        return Err(Failure::new(message).into());
    }
    let waiting = waiting(&applications, &PENDING);
    if let Some(format) = options.output {
        let items: Vec<Value> = waiting.iter().map(|(name, why)| json!({"application": name, "why": why})).collect();
        return output.document(format, &json!(items));
    }
    if waiting.is_empty() {
        let project = applications
            .first()
            .map(|app| path(Kind::AppProject, Some(CONTROL_NAMESPACE), Some(application::project(app))));
        let project = match project {
            Some(project) => super::or_nothing(client.find(&project).await)?,
            None => None,
        };
        let policy = applications
            .iter()
            .chain(&set)
            .chain(&project)
            .any(|object| !json::text(object, &["metadata", "annotations", ROLLOUT_POLICY_ANNOTATION]).is_empty());
        let hint = if policy { "" } else { ", and it follows no policy" };
        return output.line(format!("{namespace}/{name} has no rollout, and nothing of it waits for one{hint}"));
    }
    output
        .line(format!("{namespace}/{name} has no rollout yet; {} of its Applications wait for one", waiting.len()))?;
    let most = if options.all { usize::MAX } else { SAME_MAX };
    for (application, why) in waiting.iter().take(most) {
        output.line(format!("{application}: {}", clean(why)))?;
    }
    let left = waiting.len().saturating_sub(most);
    if left > 0 { output.line(format!("{left} more: --all shows them")) } else { Ok(()) }
}
