//! Reads the problems of the hubs from a status, and turns them into warnings and the exit code.

use anyhow::Result;
use serde_json::Value;
use windlass_formats::json;

use super::upgrade::UpgradeFindings;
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
pub(super) fn check(object: &Value, upgrade: UpgradeFindings, is_strict: bool, output: &mut Output) -> Result<()> {
    let mut others: Vec<String> = messages(object, &["status", "allProblems"]).map(str::to_owned).collect();
    others.retain(|message| critical(object).all(|it| it != message));
    others.extend(upgrade.problems);
    upgrade.warnings.iter().for_each(|message| output.print_message(format!("Warning: {message}")));
    if !is_strict {
        others.drain(..).for_each(|message| output.print_message(format!("Warning: {message}")));
    }
    require_none(critical(object).chain(others.iter().map(String::as_str)))
}

fn messages<'a>(object: &'a Value, path: &'static [&'static str]) -> impl Iterator<Item = &'a str> {
    view::items(object, path).map(|problem| json::text(problem, &["message"]))
}
