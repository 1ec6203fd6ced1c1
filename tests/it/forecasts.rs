//! Tests that a forecast equals the effect of its action, with a hub and agents on simulated clusters.
//!
//! `WINDLASS_FORECAST_SEED` and `WINDLASS_FORECAST_ACTIONS` replay one seed.

mod actions;
mod cases;
mod endpoints;
mod fleet;
mod oracle;
mod play;
mod repository;
mod settling;

use anyhow::{Result, ensure};
use futures::future::join_all;
use windlass_test_support::short_or_long;
use windlass_tests::scenario;

use self::{actions::ActionKind, play::Tally};

#[test]
fn each_forecast_equals_the_effect_of_its_action() -> Result<()> {
    let setting = |name: &str| std::env::var(format!("WINDLASS_FORECAST_{name}")).ok().map(|it| it.parse().unwrap());
    let replayed: Option<u64> = setting("SEED");
    let seeds = replayed.map_or_else(|| short_or_long(1..=1, 1..=4), |seed| seed..=seed);
    let actions = setting("ACTIONS").unwrap_or_else(|| short_or_long(60, 250));
    scenario(async {
        let (mut total, mut failures) = (Tally::default(), Vec::new());
        for result in join_all(seeds.map(|seed| Box::pin(play::run(seed, actions)))).await {
            match result {
                Ok(tally) => total.add(tally),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        println!("{total}");
        ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
        let idle = Vec::from_iter(ActionKind::all().filter(|kind| !total.has_effect(*kind)));
        // A short run is too small for every kind to meet a fleet in which it does something.
        let idle_max = short_or_long(ActionKind::all().count() / 2, 0);
        ensure!(replayed.is_some() || idle.len() <= idle_max, "these actions never had an effect: {idle:?}");
        let rare = short_or_long(&[][..], &["Recreate", "Keep", "data", "wait", "refused as changed", "late deletion"]);
        let unseen = ["Create", "Update", "Delete"].iter().chain(rare).find(|event| !total.has_seen(event));
        ensure!(replayed.is_some() || unseen.is_none(), "the run never had the event {unseen:?}");
        Ok(())
    })
}
