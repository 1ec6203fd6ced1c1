//! Translates stored messages to plain English when they are read.
//!
//! Hubs of different Windlass versions must store identical bytes for the same log entry, so text that `State::apply` can
//! store cannot be reworded at its source. The API, Events and the CLI pass such text through [`translate`] instead.
//!
//! Never call this module from `State::apply` or from code that it calls: the tables may change in any version.

mod objects;
mod pattern;
mod rejections;
mod rollouts;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, collections::BTreeMap, sync::LazyLock};
use windlass_hub_core::state::Wait;

pub use self::objects::{restore_status, translate_object_text, translate_status};
use self::pattern::{Phrase, first_word};

/// All phrases, indexed by their first word. Phrases that begin with a placeholder have the empty key.
static PHRASES: LazyLock<BTreeMap<String, Vec<Phrase>>> = LazyLock::new(|| {
    let mut entries = entries();
    // Longer patterns are more specific, so they are tried first.
    entries.sort_by_key(|(stored, _)| std::cmp::Reverse(stored.len()));
    let mut index: BTreeMap<String, Vec<Phrase>> = BTreeMap::new();
    for (stored, plain) in entries {
        let phrase = Phrase::new(&stored, &plain);
        index.entry(phrase.first_word().to_owned()).or_default().push(phrase);
    }
    index
});

/// Returns every stored pattern with its replacement.
fn entries() -> Vec<(String, String)> {
    let phrases = rollouts::PHRASES.iter().chain(rejections::PHRASES);
    let phrases = phrases.map(|(stored, plain)| ((*stored).to_owned(), (*plain).to_owned()));
    let effects = rollouts::EFFECTS.iter().map(|(command, stored, plain)| {
        (format!("{command}| |{stored}"), format!("`{}` {plain}", address_hub(&command.replace('|', ""))))
    });
    phrases.chain(effects).collect()
}

/// Returns `message` with every known stored phrase replaced by plain English.
///
/// Phrases match whole clauses or distinctive runs of words, so text quoted from Kubernetes, Git or users is kept.
/// Translating a second time changes nothing. The time is linear in the length of the message, and a message without a
/// stored phrase is returned without allocating.
#[must_use]
pub fn translate(message: &str) -> Cow<'_, str> {
    let (mut translated, mut copied) = (String::new(), 0);
    let word_starts = message.bytes().enumerate().filter(|(_, byte)| matches!(byte, b' ' | b'(')).map(|(at, _)| at + 1);
    for start in std::iter::once(0).chain(word_starts) {
        let Some((before, rest)) = message.split_at_checked(start).filter(|_| start >= copied) else { continue };
        let keys = Some(first_word(rest)).filter(|word| !word.is_empty()).into_iter().chain((start == 0).then_some(""));
        let mut phrases = keys.filter_map(|key| PHRASES.get(key)).flatten();
        if let Some((plain, length)) = phrases.find_map(|phrase| phrase.replace(before, rest)) {
            translated.extend([before.get(copied..).unwrap_or_default(), plain.as_str()]);
            copied = start + length;
        }
    }
    if copied == 0 {
        return Cow::Borrowed(message);
    }
    translated.push_str(message.get(copied..).unwrap_or_default());
    Cow::Owned(translated)
}

/// Returns the plain description of what a suggested command does, for output that shows it apart from the command.
#[must_use]
pub fn translate_effect(effect: &'static str) -> &'static str {
    rollouts::EFFECTS.iter().find(|(_, stored, _)| *stored == effect).map_or(effect, |(_, _, plain)| *plain)
}

/// Returns the wait with its stored phrases translated to plain English.
pub(crate) fn translate_wait(mut wait: Wait) -> Wait {
    wait.why = translate(&wait.why).into_owned();
    for way in &mut wait.ways {
        way.command = address_hub(&way.command);
        way.effect = translate_effect(way.effect);
    }
    wait
}

/// Adds the hub's context to a stored kubectl command. The user's current context is usually a workload cluster.
fn address_hub(command: &str) -> String {
    match command.strip_prefix("kubectl ") {
        Some(arguments) if !arguments.starts_with("--context ") => format!("kubectl --context windlass {arguments}"),
        Some(_) | None => command.to_owned(),
    }
}
