//! The twin test: the real Argo CD and Windlass play the same histories on one API server, and must get the same results.
//!
//! | module | purpose |
//! |---|---|
//! | `history`, `manifests` | the steps that a history can have, and the resources that they change |
//! | `generator` | creates histories from a seed |
//! | `installation`, `cluster`, `recorder` | run both products, prepare the cluster, and watch it |
//! | `player`, `writers` | play one history, and act as the other tools |
//! | `round`, `outcome` | wait for both products, and find the differences |
//! | `exceptions`, `matchers` | accept the documented differences |
//! | `api` | sends the same commands of the `argocd` CLI to both products |
//! | `month`, `previews` | count the commands that an ordinary month needs |

mod api;
mod cluster;
mod exceptions;
mod generator;
mod history;
mod installation;
mod manifests;
mod matchers;
mod month;
mod outcome;
mod player;
mod previews;
mod recorder;
mod round;
mod writers;

use std::{collections::BTreeMap, env, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, future::join_all, stream};
use windlass_test_support::short_or_long;
use windlass_tests::{scenario, skip};

use self::{
    history::{Event, Histories},
    installation::{Components, Installation},
    player::Player,
};

/// The number of histories that take steps at the same time. More would only wait for the CPU, against their deadlines.
const CONCURRENT_HISTORIES: usize = 12;
/// The number of failed histories that races in Argo CD can plausibly explain.
const REPLAYS_MAX: usize = 3;

#[test]
fn fixed_histories_end_as_in_argo_cd() -> Result<()> {
    let text = match env::var_os("WINDLASS_TWIN_FILE") {
        Some(path) => fs::read_to_string(path).context("read WINDLASS_TWIN_FILE")?,
        None => include_str!("twin/histories.yaml").to_owned(),
    };
    let histories = serde_json::from_value(windlass_formats::yaml::value(&text)?)?;
    scenario(play(histories, "cargo it twin::fixed"))
}

#[test]
fn generated_histories_end_as_in_argo_cd() -> Result<()> {
    let seed = env::var("WINDLASS_SEED").map_or(Ok(1), |text| text.parse()).context("read WINDLASS_SEED")?;
    let histories = generator::generate(seed, short_or_long(4, 32));
    scenario(play(histories, &format!("WINDLASS_LONG=1 WINDLASS_SEED={seed} cargo it twin::generated")))
}

/// Plays all histories, and fails if one has an undocumented difference. `command` runs the calling test again.
async fn play(mut histories: Histories, command: &str) -> Result<()> {
    if let Ok(selected) = env::var("WINDLASS_TWIN_ONLY") {
        histories.retain(|name, _| selected.split(',').any(|selected| selected == name));
        ensure!(!histories.is_empty(), "WINDLASS_TWIN_ONLY names no history of this test");
    }
    let [Some(argocd), Some(redis)] = ["WINDLASS_ARGOCD", "WINDLASS_REDIS"].map(skip::peer) else { return Ok(()) };
    let mut players: Vec<Player<'_>> =
        histories.iter().map(|(name, steps)| Player::new(name, steps, command)).collect();
    play_to_the_end(&mut players, &argocd, &redis).await?;
    let mut replays: Vec<Player<'_>> = players.iter().filter_map(Player::replay).collect();
    if (1..=REPLAYS_MAX).contains(&replays.len()) {
        eprintln!("\nReplaying the failed histories, in case Argo CD's result was the effect of a race.");
        play_to_the_end(&mut replays, &argocd, &redis).await?;
        players.retain(|player| replays.iter().all(|replay| replay.name() != player.name()));
        players.extend(replays);
    }
    summarize(&players)
}

/// Plays the histories in a new installation, with the events that any of them awaits.
async fn play_to_the_end(players: &mut [Player<'_>], argocd: &Path, redis: &Path) -> Result<()> {
    let mut installation = Box::pin(Installation::start(argocd, redis, Components::ForHistories)).await?;
    advance(players, &installation).await;
    for event in Event::ALL {
        if !players.iter().any(|player| player.awaits(event)) {
            continue;
        }
        installation.begin(event).await?;
        players.iter_mut().try_for_each(|player| player.begin_event(&installation, event))?;
        installation.finish(event).await?;
        join_all(players.iter_mut().map(|player| player.finish_event(&installation))).await;
        advance(players, &installation).await;
    }
    Ok(())
}

/// Plays each history up to its next event.
async fn advance(players: &mut [Player<'_>], installation: &Installation) {
    stream::iter(players).for_each_concurrent(CONCURRENT_HISTORIES, |player| player.advance(installation)).await;
}

fn summarize(players: &[Player<'_>]) -> Result<()> {
    let mut exceptions = BTreeMap::<&str, usize>::new();
    for id in players.iter().flat_map(Player::used_exceptions) {
        *exceptions.entry(id).or_default() += 1;
    }
    let rounds: usize = players.iter().map(Player::rounds).sum();
    println!("measured: {} histories, {rounds} rounds, histories per exception: {exceptions:?}", players.len());
    let failed: Vec<&str> = players.iter().filter(|player| player.has_failed()).map(Player::name).collect();
    ensure!(failed.is_empty(), "these histories failed, as printed above: {}", failed.join(", "));
    Ok(())
}
