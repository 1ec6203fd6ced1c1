//! Checks that one team cannot change the objects of another, or the hub's settings.

use super::{Promise, Record, Timing, Violation};
use crate::history::{Event, Request};

pub(super) const PROMISE: Promise = Promise {
    name: "untouched",
    rule: "a team's forbidden requests are refused, and nothing that it does changes another team's objects or the settings",
    timing: Timing::Always,
    check,
    #[cfg(test)]
    example,
};

fn check(record: &Record<'_>) -> Option<Violation> {
    let history = record.history;
    let mut commands = history.commands_between(record.start, usize::MAX);
    if let Some(command) =
        commands.find(|it| it.request == Request::Trespass { is_forbidden: true } && it.has_succeeded())
    {
        return Some(Violation::of_all(format!("the hub accepted `{}`", command.line)));
    }
    let states = Vec::from_iter(history.before(history.now()).filter_map(|(moment, event)| match event {
        Event::Inspected(state) => Some((moment, state)),
        _ => None,
    }));
    states.windows(2).find_map(|pair| {
        let [(_, old), (moment, new)] = pair else { return None };
        let name =
            old.keys().chain(new.keys()).find(|name| *moment >= record.start && old.get(*name) != new.get(*name))?;
        let [from, to] = [old, new].map(|state| state.get(name).map_or("nothing", String::as_str));
        Some(Violation::of_all(format!("{name} went from {from} to {to}")))
    })
}

#[cfg(test)]
fn example(story: &mut super::example::Example, is_planted: bool) {
    let state = std::collections::BTreeMap::from([("bank-front".to_owned(), "present".to_owned())]);
    story.push(Event::Inspected(state.clone())).begin(Request::Trespass { is_forbidden: true }).end(1, "");
    story.push(Event::Inspected(state.into_iter().filter(|_| !is_planted).collect()));
}
