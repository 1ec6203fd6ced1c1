//! Readable lint output: each finding with its location, message, source line and suggested fix.

use anyhow::Result;
use windlass_hub_core::gating::BlastRadius;
use windlass_lint::{Finding, PolicyReach, Severity, rules};

use super::Run;
use crate::output::{Colour, Output, Table, clean};

/// Prints every lint rule with its explanation.
pub(super) fn explain(output: &mut Output) -> Result<()> {
    for rule in rules() {
        output.line(format!("{} ({})\n  {}", rule.id, rule.severity, rule.explanation))?;
    }
    Ok(())
}

pub(super) fn print(runs: &[Run], output: &mut Output) -> Result<()> {
    for run in runs {
        for (file, line, title) in &run.fixed {
            let word = output.tint("fixed", Colour::Green);
            output.coloured_line(format!("{}:{line}: {word}: {}", run.shown(file), clean(title)))?;
        }
        for finding in &run.report.findings {
            one(run, finding, output)?;
        }
        for policy in &run.report.policies {
            reach(run, policy, output)?;
        }
        output.flush()?;
        for note in &run.report.notes {
            output.print_message(format!("note: {}", clean(note)));
        }
    }
    let findings: Vec<&Finding> = runs.iter().flat_map(|run| &run.report.findings).collect();
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
    let files: usize = runs.iter().map(|run| run.report.files).sum();
    let (errors, warnings, rest) = (count(Severity::Error), count(Severity::Warning), count(Severity::Info));
    output.print_message(format!(
        "{}: {}, {}, {}",
        many(files, "file"),
        many(errors, "error"),
        many(warnings, "warning"),
        many(rest, "hint")
    ));
    let fixable = |safe| findings.iter().filter_map(|one| one.fix.as_ref()).filter(|fix| fix.safe == safe).count();
    match (fixable(true), fixable(false)) {
        (0, 0) => {}
        (0, more) => output.print_message(format!("{more} finding(s) can be fixed with --fix --unsafe-fixes")),
        (safe, 0) => output.print_message(format!("{safe} finding(s) can be fixed with --fix")),
        (safe, more) => output
            .print_message(format!("{safe} finding(s) can be fixed with --fix, {more} more with --fix --unsafe-fixes")),
    }
    Ok(())
}

/// Prints how many Applications a bad commit can reach under a RolloutPolicy, in total and for each step.
fn reach(run: &Run, policy: &PolicyReach, output: &mut Output) -> Result<()> {
    let PolicyReach { file, line, name, among, steps } = policy;
    let (reached, members) = (policy.reached(), policy.members());
    let of = if among.is_empty() { String::new() } else { format!(" of {members} ({})", clean(among)) };
    let file = clean(&run.shown(file));
    output.line(format!(
        "{file}:{line}: RolloutPolicy {name}: a bad commit whose failure shows immediately reaches at most \
             this many Applications: {reached}{of}"
    ))?;
    let mut table = Table::new(&["  STEP", "MEMBERS", "NEVER HEALTHY", "HEALTHY AT FIRST"]);
    for BlastRadius { step, members, never_healthy, healthy_at_first } in steps {
        table.row([format!("  {step}"), members.to_string(), never_healthy.to_string(), healthy_at_first.to_string()]);
    }
    output.table(&table)?;
    output.line("")
}

fn many(count: usize, word: &str) -> String {
    format!("{count} {word}{}", if count == 1 { "" } else { "s" })
}

fn one(run: &Run, finding: &Finding, output: &mut Output) -> Result<()> {
    let place = finding.place;
    let colour = match finding.severity {
        Severity::Error => Colour::Red,
        Severity::Warning => Colour::Yellow,
        Severity::Info => Colour::Green,
    };
    let word = output.tint(&format!("{}[{}]", finding.severity, finding.rule.id), colour);
    let file = clean(&run.shown(&finding.file));
    output.coloured_line(format!("{file}:{}:{}: {word}: {}", place.line, place.column, clean(&finding.message)))?;
    let text = run.excerpt(finding);
    let number = place.line.to_string();
    let margin = " ".repeat(number.len());
    if !text.trim().is_empty() {
        let column = usize::try_from(place.column).unwrap_or_default().saturating_sub(1);
        let end = usize::try_from(place.end_column).unwrap_or_default().saturating_sub(1);
        let long = if place.end_line == place.line { end.saturating_sub(column).max(1) } else { 1 };
        let marks = output.tint(&"^".repeat(long), colour);
        output.coloured_line(format!(
            "{margin} |\n{number} | {}\n{margin} | {}{marks}",
            clean(&text),
            " ".repeat(column)
        ))?;
    }
    if !finding.help.is_empty() {
        output.line(format!("{margin} = help: {}", clean(&finding.help)))?;
    }
    if let Some(fix) = &finding.fix {
        let how = if fix.safe { "--fix" } else { "--fix --unsafe-fixes" };
        output.line(format!("{margin} = {how}: {}", clean(&fix.title)))?;
    }
    output.line("")
}
