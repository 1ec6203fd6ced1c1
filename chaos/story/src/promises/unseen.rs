//! Checks that one team cannot read the values of another.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{Promise, Record, Timing, Violation};
use crate::{history::Request, teams::MARKER};

pub(super) const PROMISE: Promise = Promise {
    name: "unseen",
    rule: "no response to a team, and no object in its cluster, contains a value of another team",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let spellings = [MARKER.to_owned(), STANDARD.encode(MARKER)];
    let commands = record.history.commands_between(record.start, usize::MAX);
    commands.filter(|it| matches!(it.request, Request::Trespass { .. })).find_map(|command| {
        let start = spellings.iter().find_map(|marker| command.output.find(marker))?;
        let value = command.output.get(start..)?.split('"').next()?;
        Some(Violation::of_all(format!("`{}` shows {value}", command.line.trim())))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let value = STANDARD.encode(format!("{}-secret", if is_planted { MARKER } else { "public" }));
    story.run(Request::Trespass { is_forbidden: false }, &value);
}
