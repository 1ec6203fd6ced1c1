//! Triggers: lists of conditions, each with the templates that it sends.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Serialize;
use serde_json::Value;
use sha1::{Digest as _, Sha1};
use windlass_expr::Program;

use crate::fields::{self, Fields};

/// The maximum number of conditions in one trigger.
const CONDITIONS_MAX: usize = 32;
/// The maximum number of templates that one condition sends.
const TEMPLATES_MAX: usize = 32;

/// The value of a `trigger.NAME` key, or a trigger of the catalogue.
#[derive(Clone, Debug)]
pub struct Trigger {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) is_built_in: bool,
    /// Whether the trigger is evaluated for fleet events instead of Applications.
    pub(crate) is_for_events: bool,
}

/// One condition of a [`Trigger`]. It serializes in the format of the ConfigMap.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    pub when: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub once_per: String,
    /// The names of the templates that are merged into one message.
    pub send: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// `None` if `when` is empty, which is never true.
    #[serde(skip)]
    pub(crate) program: Option<Program>,
    #[serde(skip)]
    pub(crate) repetition: Repetition,
    /// The hash of `when` in Argo CD's keys.
    #[serde(skip)]
    pub(crate) argo_hash: String,
    /// The hash of `when` with normalized whitespace, so that reformatting a condition sends nothing again.
    #[serde(skip)]
    pub(crate) hash: String,
}

/// The rule for when a true condition sends again.
#[derive(Clone, Debug)]
pub(crate) enum Repetition {
    /// After the condition was false.
    AfterFalse,
    /// For each new value of the expression.
    OncePer(Program),
    /// Never. Only the catalogue uses this and the following rules.
    Never,
    /// After the synced revision has changed, or after `reset` was true.
    PerRevision { reset: Option<Program> },
    /// Once after each time that `incident` was true.
    Recovery { incident: Program },
}

impl Trigger {
    #[must_use]
    pub fn conditions(&self) -> &[Condition] {
        &self.conditions
    }

    /// Returns whether the trigger is evaluated for fleet events instead of Applications.
    #[must_use]
    pub const fn is_for_events(&self) -> bool {
        self.is_for_events
    }

    /// Returns whether the trigger fires only after an incident, which its conditions do not show.
    #[must_use]
    pub fn is_recovery(&self) -> bool {
        self.conditions.iter().any(|condition| matches!(condition.repetition, Repetition::Recovery { .. }))
    }

    /// Returns whether the trigger comes from the catalogue, and not from the ConfigMap.
    #[must_use]
    pub const fn is_built_in(&self) -> bool {
        self.is_built_in
    }

    /// Parses a trigger of the ConfigMap. `has_event_name` specifies whether a fleet event has the trigger's name.
    pub(crate) fn parse(value: &Value, has_event_name: bool, warnings: &mut Vec<String>) -> Result<Self, String> {
        let entries = fields::list(value, "the value")?;
        if entries.len() > CONDITIONS_MAX {
            return Err(format!("a trigger can have at most {CONDITIONS_MAX} conditions"));
        }
        let mut conditions = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            let entry =
                Fields::new(entry, format!("[{index}]"), &["when", "send", "oncePer", "description"], warnings)?;
            conditions.push(Condition::parse(&entry, warnings)?);
        }
        let mut trigger = Self { conditions, is_built_in: false, is_for_events: false };
        // Settings from Argo CD can use the name of a fleet event for a trigger on Applications.
        let reads_application = trigger.programs().any(|program| program.reads("app"));
        trigger.is_for_events = has_event_name && !reads_application;
        if trigger.is_for_events && trigger.conditions.iter().any(|condition| !condition.once_per.is_empty()) {
            warnings.push(
                "oncePer has no effect, because each fleet event (such as a finished rollout) is sent once. Remove it"
                    .to_owned(),
            );
        }
        Ok(trigger)
    }

    /// Returns all `when` and `oncePer` expressions.
    pub(crate) fn programs(&self) -> impl Iterator<Item = &Program> {
        self.conditions.iter().flat_map(|condition| {
            let once_per = match &condition.repetition {
                Repetition::OncePer(program) => Some(program),
                _ => None,
            };
            condition.program.iter().chain(once_per)
        })
    }
}

impl Condition {
    pub(crate) fn new(when: String, program: Option<Program>, send: Vec<String>, repetition: Repetition) -> Self {
        let (argo_hash, hash) = (hash(&when), hash(&normalize_whitespace(&when)));
        Self { when, once_per: String::new(), send, description: String::new(), program, repetition, argo_hash, hash }
    }

    fn parse(entry: &Fields<'_>, warnings: &mut Vec<String>) -> Result<Self, String> {
        let compile = |field: &str, source: &str| {
            let program = (!source.trim().is_empty()).then(|| Program::compile(source));
            program.transpose().map_err(|error| format!("{}: {error}", entry.path(field)))
        };
        let (when, once_per, send) = (entry.string("when")?, entry.string("oncePer")?, entry.strings("send")?);
        let program = compile("when", &when)?;
        let repetition = compile("oncePer", &once_per)?.map_or(Repetition::AfterFalse, Repetition::OncePer);
        if send.len() > TEMPLATES_MAX {
            return Err(format!("{} can list at most {TEMPLATES_MAX} templates", entry.path("send")));
        }
        if program.is_none() {
            warnings
                .push(format!("{} is empty, so the condition is never true. Add an expression", entry.path("when")));
        }
        if send.is_empty() {
            warnings.push(format!("{} is empty, so the message is empty. Add a template", entry.path("send")));
        }
        Ok(Self { once_per, description: entry.string("description")?, ..Self::new(when, program, send, repetition) })
    }
}

/// Returns the hash that Argo CD uses in its keys: SHA-1 in base64url without padding.
pub(crate) fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha1::digest(text))
}

/// Trims an expression, and replaces each run of whitespace outside string literals with one space.
fn normalize_whitespace(source: &str) -> String {
    let mut normalized = String::with_capacity(source.len());
    let (mut quote, mut is_escaped) = (None, false);
    for character in source.trim().chars() {
        match quote {
            None if character.is_whitespace() => {
                normalized.extend((!normalized.ends_with(' ')).then_some(' '));
                continue;
            }
            None if matches!(character, '\'' | '"' | '`') => quote = Some(character),
            Some(_) if is_escaped => is_escaped = false,
            Some(open) if character == open => quote = None,
            Some(open) => is_escaped = character == '\\' && open != '`',
            None => {}
        }
        normalized.push(character);
    }
    normalized
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whitespace_is_kept_only_in_strings() {
        assert_eq!(normalize_whitespace(" a  ==\n 'b  \\'  c'  or `\\`  \n"), "a == 'b  \\'  c' or `\\`");
    }
}
