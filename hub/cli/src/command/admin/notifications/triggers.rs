//! `admin notifications trigger run` and `get`.

use std::sync::Arc;

use anyhow::{Result, anyhow, bail};
use serde_json::Map;
use windlass_notify::{ApplicationInput, Mode, NoRepository, Settings};

use super::{EVENT_ADVICE, Inputs, Listing, Trial, inputs::SECRET_ADVICE, report_problems};
use crate::{
    command::now,
    failure::Failure,
    output::{Output, Table, clean},
};

pub(super) async fn run(
    inputs: &mut Inputs<'_>,
    settings: &Settings,
    trial: &Trial,
    output: &mut Output,
) -> Result<()> {
    let trigger = settings.triggers().find(|(name, _)| *name == trial.name).map(|(_, trigger)| trigger);
    // A trigger that names an undefined template can still be evaluated.
    if report_problems(settings, "trigger", |name| name == trial.name && trigger.is_none(), output) {
        return Err(Failure::quiet(1).into());
    }
    let name = &trial.name;
    if trigger.is_some_and(|trigger| trigger.is_for_events()) {
        bail!("{name} is evaluated for fleet events, so it cannot be tested with an Application. {EVENT_ADVICE}");
    }
    if trigger.is_some_and(|trigger| trigger.is_recovery()) {
        output.print_message(format!("warning: the hub sends {name} only if the Application was Degraded before"));
    }
    let conditions = trigger.into_iter().flat_map(|trigger| trigger.conditions());
    let source: String = conditions.map(|condition| condition.when.as_str()).collect();
    if !inputs.has_secret() && source.contains("secrets") {
        output.print_message(format!("warning: the trigger's variable `secrets` is empty, because {SECRET_ADVICE}"));
    }
    let application = inputs.application(&trial.application, output).await?;
    let project = inputs.project(&application, &source, output).await;
    let input = ApplicationInput {
        application: &application,
        project: project.as_ref(),
        now: now(),
        mode: Mode::Send,
        repository: Arc::new(NoRepository),
    };
    let results = settings.run_trigger(&trial.name, &input).map_err(|problem| anyhow!("{problem}"))?;
    let mut table = Table::new(&["CONDITION", "RESULT"]);
    for condition in &results {
        table.row([condition.when.clone(), (condition.result == Ok(true)).to_string()]);
    }
    output.table(&table)?;
    output.flush()?;
    let mut has_failed = false;
    for (number, condition) in (1..).zip(&results) {
        if let Err(reason) = &condition.result {
            output.print_message(format!("error: condition {number} of trigger.{name} failed: {}", clean(reason)));
            has_failed = true;
        }
    }
    if has_failed { Err(Failure::quiet(1).into()) } else { Ok(()) }
}

pub(super) fn get(settings: &Settings, listing: &Listing, output: &mut Output) -> Result<()> {
    let mut table = Table::new(&["NAME", "TEMPLATE", "CONDITION"]);
    let mut items = Map::new();
    for (name, trigger) in settings.triggers().filter(|(name, _)| listing.selects(name)) {
        for (index, condition) in trigger.conditions().iter().enumerate() {
            table.row([if index == 0 { name } else { "" }, &condition.send.join(", "), &condition.when]);
        }
        items.insert(name.to_owned(), serde_json::to_value(trigger.conditions())?);
    }
    listing.print(settings, "trigger", items, &table, output)
}
