//! Reads the problems of the hubs from a status, and turns them into warnings and the exit code.

use anyhow::Result;
use serde_json::Value;
use windlass_decide::hubs::fitness::{LAG_ENTRIES_MAX, Problem};
use windlass_formats::json;

use crate::{failure::Failure, output::Output, view};

/// Returns the messages of the problems that always make a command fail.
pub(super) fn critical(object: &Value) -> impl Iterator<Item = &str> {
    messages(object, &["status", "problems"])
}

pub(super) fn require_none<'a>(problems: impl Iterator<Item = &'a str>) -> Result<()> {
    let problems: Vec<&str> = problems.collect();
    if problems.is_empty() { Ok(()) } else { Err(Failure::new(problems.join(". Also, ")).into()) }
}

/// Fails on the critical problems of a hub status. The other problems are warnings, unless `is_strict`.
pub(super) fn check(object: &Value, is_strict: bool, output: &mut Output) -> Result<()> {
    let mut others: Vec<String> = if json::at(object, &["status", "allProblems"]).is_some() {
        messages(object, &["status", "allProblems"]).map(str::to_owned).collect()
    } else {
        member_problems(object)
    };
    others.retain(|message| critical(object).all(|it| it != message));
    if !is_strict {
        others.drain(..).for_each(|message| output.print_message(format!("Warning: {message}")));
    }
    require_none(critical(object).chain(others.iter().map(String::as_str)))
}

fn messages<'a>(object: &'a Value, path: &'static [&'static str]) -> impl Iterator<Item = &'a str> {
    view::items(object, path).map(|problem| json::text(problem, &["message"]))
}

/// Returns the problems that follow from the list of members. An older hub does not report them, and an upgrade starts
/// with such hubs.
fn member_problems(object: &Value) -> Vec<String> {
    let hubs = || view::items(object, &["status", "hubs"]);
    let number = |hub: &Value, field: &str| hub.get(field).and_then(Value::as_u64).unwrap_or_default();
    let newest = hubs().map(|hub| number(hub, "applied")).max().unwrap_or_default();
    let problem = |hub: &Value| {
        let entries = newest.saturating_sub(number(hub, "applied"));
        let problem = if hub.get("up") == Some(&Value::Bool(true)) {
            (entries > LAG_ENTRIES_MAX).then_some(Problem::Lagging { entries })?
        } else {
            Problem::Unreachable
        };
        Some(problem.on(number(hub, "node")).message)
    };
    hubs().filter_map(problem).collect()
}
