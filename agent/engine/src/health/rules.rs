//! The table-driven health checks. The rules are in text files, and each is parsed when it is first needed.
//!
//! ```text
//! cert-manager.io Certificate          the kinds, with * in groups and names; several such lines may share a block
//!   Issuing=True -> Progressing        from the top, the first line whose tests all pass
//!   Ready=False|Unknown -> Degraded    without a message of its own it takes the controller's
//!   .status.size>{.spec.size} -> Progressing Shrinking to {.spec.size}
//!   each condition                     the indented lines are tried on one condition after the other
//!     Failed=True @.severity=Error -> Degraded
//!   each .status.pools[]               the same for list elements; a condition is looked up in the element
//!     Ready=False -> Degraded
//! ```
//!
//! Use `each` when several tests must pass for the same element, or when the first matching element decides.
//!
//! | test | passes when |
//! |---|---|
//! | `Ready`, `Ready=True`, `Ready!=True`, `Ready(Reason)=False` | a condition has this type, status and reason |
//! | `.status.pools[]:Ready=False` | one of these places has such a condition |
//! | `.status.pools[]:!Ready` | one of these places has no such condition |
//! | `.status.pools`, `.status.pools?` | a field is not empty; a field is set, even if it is empty |
//! | `.status.phase=Up\|Running`, `.a!=b`, `.a<{.b}` | a field compares; a missing field equals zero and the empty string |
//! | `.a=={.b}` | two fields are equal; a missing field does not equal zero |
//! | `.status.ready=n/n` | a field is a complete ratio, such as `3/3` |
//! | `#.status.pools[]>1`, `@.name=a` | the number of elements compares; a field of the current element of `each` compares |
//! | `stale` | `status.observedGeneration` is set and differs from the generation |
//! | `unseen` | `status.observedGeneration` is missing or differs from the generation |
//! | `outdated` | the `observedGeneration` of a condition differs from the generation |
//! | `!TEST` | the test fails |
//!
//! An object that matches no line is Progressing, because its controller has not reported yet.
//!
//! For every kind that Argo CD has a health check for, the rule must return the same state. `tests/engine/health/differential.rs`
//! checks this and lists the deliberate differences.

#[cfg(test)]
mod cases;
mod field_path;
mod line;
mod step;
mod template;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{LazyLock, OnceLock},
};

use serde_json::Value;
use windlass_formats::{
    glob::{Dialect, Glob},
    json::text,
};
use windlass_model::{
    manifest,
    status::{Health, HealthStatus},
};

use self::{line::Line, step::RuleStep};

/// Returns the object's health according to the rule table, or `None` if the table has no rule for its kind.
pub(super) fn assess(object: &Value) -> Option<Health> {
    let (group, _) = manifest::group_version(object);
    Some(TABLE.0.find(group, manifest::kind(object))?.assess(object))
}

/// The rule table and the syntax errors in its headings. Invalid lines are skipped at run time, and a test fails if there are
/// any.
static TABLE: LazyLock<(Table, Vec<RuleSyntaxError>)> = LazyLock::new(|| Table::read(&FILES));

const FILES: [&str; 4] = [
    include_str!("rules/delivery.txt"),
    include_str!("rules/cloud.txt"),
    include_str!("rules/data.txt"),
    include_str!("rules/platform.txt"),
];

/// The health rules, indexed by group and kind.
#[derive(Debug, Default)]
struct Table {
    rules: Vec<Rule>,
    exact: BTreeMap<(&'static str, &'static str), usize>,
    /// The group and kind patterns with the index of their rule, tried in file order.
    patterns: Vec<(Glob, Glob, usize)>,
}

/// One health rule: the steps of one block in a rule file.
#[derive(Debug, Default)]
struct Rule {
    lines: Vec<&'static str>,
    /// The steps and the syntax errors of the lines. A cluster needs few rules, and all of them would take 0.5 MiB.
    parsed: OnceLock<(Vec<RuleStep>, Vec<RuleSyntaxError>)>,
}

/// A syntax error in a rule file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RuleSyntaxError {
    line: &'static str,
    reason: &'static str,
}

impl Table {
    fn read(files: &[&'static str]) -> (Self, Vec<RuleSyntaxError>) {
        let (mut table, mut mistakes) = (Self::default(), Vec::new());
        for file in files {
            let mut is_open = false;
            for line in file.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("# ")) {
                let is_name = !line.starts_with(' ');
                if is_name && !is_open {
                    table.rules.push(Rule::default());
                }
                is_open = is_name;
                if let Err(reason) = table.take(line, is_name) {
                    mistakes.push(RuleSyntaxError { line, reason });
                }
            }
        }
        (table, mistakes)
    }

    fn take(&mut self, line: &'static str, is_name: bool) -> Result<(), &'static str> {
        let index = self.rules.len().saturating_sub(1);
        if is_name {
            let (group, kinds) = line
                .split_once(' ')
                .ok_or("the heading of a built-in health rule must be an API group followed by at least one kind")?;
            let group = if group == CORE { "" } else { group };
            for kind in kinds.split(' ') {
                if group.contains('*') || kind.contains('*') {
                    let read = |pattern| Glob::new(pattern, Dialect::Text).map_err(|error| error.problem);
                    self.patterns.push((read(group)?, read(kind)?, index));
                } else if self.exact.insert((group, kind), index).is_some() {
                    return Err("the resource kind already has a built-in health rule");
                }
            }
            return Ok(());
        }
        let rule = self
            .rules
            .last_mut()
            .ok_or("a built-in health rule must begin with a line that names its group and kinds")?;
        rule.lines.push(line);
        Ok(())
    }

    fn find(&self, group: &str, kind: &str) -> Option<&Rule> {
        let exact = self.exact.get(&(group, kind)).copied();
        let fits = |(groups, kinds, _): &&(Glob, Glob, usize)| groups.matches(group) && kinds.matches(kind);
        let index = exact.or_else(|| self.patterns.iter().find(fits).map(|(_, _, index)| *index))?;
        self.rules.get(index)
    }
}

/// Parses the next line of a rule, and adds it to the rule's steps.
fn add_line(steps: &mut Vec<RuleStep>, line: &'static str) -> Result<(), &'static str> {
    if line.starts_with(NESTED) {
        let Some(RuleStep::Each(_, lines)) = steps.last_mut() else {
            return Err("in a built-in health rule, an indented line must follow a line that starts with `each`");
        };
        lines.push(Line::parse(line)?);
    } else {
        steps.push(RuleStep::parse(line)?);
    }
    Ok(())
}

impl Rule {
    fn parsed(&self) -> &(Vec<RuleStep>, Vec<RuleSyntaxError>) {
        self.parsed.get_or_init(|| {
            let (mut steps, mut mistakes) = (Vec::new(), Vec::new());
            for &line in &self.lines {
                if let Err(reason) = add_line(&mut steps, line) {
                    mistakes.push(RuleSyntaxError { line, reason });
                }
            }
            (steps, mistakes)
        })
    }

    fn assess(&self, object: &Value) -> Health {
        let (steps, _) = self.parsed();
        let found = steps.iter().find_map(|step| step.assess(object));
        let mut health = found.unwrap_or_else(|| Health::new(HealthStatus::Progressing, ""));
        if health.message.is_empty() && health.status == HealthStatus::Progressing {
            let status = object.get("status");
            let phase =
                status.and_then(|status| PHASES.iter().map(|field| text(status, &[field])).find(|it| !it.is_empty()));
            let words = status.and_then(line::status_message).or_else(|| phase.map(str::to_owned));
            health.message =
                words.unwrap_or_else(|| "Waiting for the resource's controller to report a status".to_owned());
        }
        health
    }
}

/// The indentation of the lines below `each`.
const NESTED: &str = "    ";
/// The status fields in which controllers commonly report their phase.
const PHASES: [&str; 3] = ["phase", "state", "status"];
/// The name that rule files use for the core API group.
const CORE: &str = "core";
