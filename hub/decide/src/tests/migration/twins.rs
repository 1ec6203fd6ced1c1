//! Upgrades a hub after a random history, and compares it with a twin that stays at state version 6.

use std::{collections::BTreeMap, panic::AssertUnwindSafe};

use windlass_hub_core::{ObjectKey, State};
use windlass_model::{ids::NamespacedName, resource::Decision};
use windlass_rollout::Action;
use windlass_test_support::{Random, short_or_long};

use super::*;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// The gates of the first step and of the second.
const GATES: [(&str, &str); 5] = [
    (r#""soak": "20s""#, r#""soak": "10s""#),
    (r#""soak": "0s""#, r#""approval": true, "maxUpdate": 1"#),
    (r#""onFailure": "pause""#, r#""approval": true, "onFailure": "pause""#),
    (r#""approval": true"#, r#""maxFailures": 1, "soak": "20s""#),
    (r#""unreachable": "wait""#, r#""maxUpdate": 2"#),
];

/// The bundles that Applications may run, as pairs of a name and a digest.
type Releases = BTreeSet<(NamespacedName, Digest)>;

#[test]
fn nothing_that_was_blocked_is_released_and_both_hubs_converge() {
    let (mut failures, mut stages) = (Vec::new(), BTreeSet::new());
    for seed in 0..short_or_long(60, 300) {
        let mut history = Vec::new();
        let result = std::panic::catch_unwind(AssertUnwindSafe(|| {
            let site = random_site(seed, &mut history);
            stages.extend(site.state().internals().gates.values().map(|gates| format!("{:?}", gates.stage)));
            compare(site)
        }));
        let problem = result.unwrap_or_else(|_| Err("panic".to_owned())).err();
        failures.extend(problem.map(|problem| format!("seed {seed}: {problem}\n  {}", history.join(", "))));
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures[..failures.len().min(22)].join("\n"));
    for stage in ["Approval", "Releasing", "Returning", "Halted", "Succeeded", "RolledBack", "Superseded", "Aborted"] {
        assert!(stages.contains(stage), "no history ends in {stage}");
    }
}

fn random_site(seed: u64, history: &mut Vec<String>) -> Site {
    let mut random = Random::new(seed);
    let (first, second) = *random.pick(&GATES);
    let canary = format!(r#"{{"name": "canary", "applications": {{"matchLabels": {{"ring": "canary"}}}}, {first}}}"#);
    let mut site =
        Site::new(6, &format!(r#"{{"deadline": "60s", "steps": [{canary}, {{"name": "fleet", {second}}}]}}"#));
    let first_commit = *random.pick(&["v2", "bad"]);
    history.push(format!("{first} / {second}: {first_commit}").replace('"', ""));
    site.push(&[], first_commit);
    for number in 0..random.below(14) {
        // The last event is left for the leader to process, so that the upgrade can come in between.
        site.run();
        history.push(random_event(&mut site, &mut random, number));
    }
    site
}

fn random_event(site: &mut Site, random: &mut Random, number: usize) -> String {
    let name = *random.pick(&NAMES);
    let content = random.pick(&["v1", "v2", "bad", "bad+N", "vN", "vN"]).replace('N', &(number + 3).to_string());
    match random.below(16) {
        0 | 1 => {
            site.push(&[], &content);
            format!("push {content}")
        }
        2 => {
            site.push(&[name], &content);
            format!("push {content} to {name}")
        }
        3..=8 => {
            let seconds = *random.pick(&[10, 10, 20, 40]);
            site.work(seconds);
            format!("work {seconds}")
        }
        9..=12 => {
            let decision = if random.below(2) == 0 { Decision::Approve } else { *random.pick(&Decision::ALL) };
            let has_rollout = !site.state().internals().gates.is_empty();
            let is_accepted = has_rollout && site.annotate(&site.newest(), decision.as_str()).is_ok();
            if is_accepted { decision.as_str() } else { "-" }.to_owned()
        }
        13 => {
            let is_reachable = site.state().has_no_session(name);
            site.set_reachable(name, is_reachable);
            format!("{name} reachable {is_reachable}")
        }
        14 => {
            let (content, overrides) = (*random.pick(&[None, Some("v1")]), random.below(2) == 0);
            site.operate(name, Site::operation(content, overrides));
            format!("sync {name} {content:?} {overrides}")
        }
        _ => {
            site.wait(70);
            "wait 70".to_owned()
        }
    }
}

fn compare(mut twin: Site) -> Result<(), String> {
    let (blocked, protected) = (blocked(twin.state()), protected(&twin));
    let mut site = twin.copy();
    site.upgrade_and_run();
    for (name, content) in protected.iter().filter(|(name, content)| site.content(name) == *content) {
        let track = site.state().ledger().track(&app(name)).map(|(_, _, track)| track);
        let has_succeeded = RolloutView::all(site.state()).any(|view| {
            let member = view.scope.member(view.id, &app(name));
            let running = track.and_then(|track| track.running());
            view.rollout.has_succeeded() && member.zip(running).is_some_and(|(member, it)| member.deploys(&it.version))
        });
        if !has_succeeded && !site.rules(name).keeps_data {
            return Err(format!("{name} may prune data on {content}"));
        }
    }
    let (released, allowed) = (releases(&mut site), releases(&mut twin));
    if let Some((name, _)) = released.intersection(&blocked).find(|release| !allowed.contains(release)) {
        return Err(format!("{name} got a blocked bundle: {} instead of {}", site.runs(), twin.runs()));
    }
    for site in [&mut site, &mut twin] {
        NAMES.into_iter().for_each(|name| site.set_reachable(name, true));
        site.commit("last");
        for _ in 0..40 {
            give_approvals(site);
            site.work(10);
            if site.runs() == "last last last last" {
                break;
            }
        }
        if site.runs() != "last last last last" {
            return Err(format!(
                "version {} stops at {}: {}",
                site.state().meta().version,
                site.runs(),
                site.message()
            ));
        }
    }
    Ok(())
}

/// Returns the bundles that wait for a user, or that are quarantined for any Application.
fn blocked(state: &State) -> Releases {
    let is_quarantined =
        |digest| NAMES.iter().any(|it| state.quarantine(&ObjectKey::application(&app(it)), digest).is_some());
    let targets = state.assignments().filter_map(|(name, record)| Some((name, &record.target.as_ref()?.digest)));
    let held = targets.filter(|(_, digest)| {
        state.internals().gates.values().any(|it| !it.paused_by.is_empty()) || is_quarantined(digest)
    });
    let mut blocked: Releases = held.map(|(name, digest)| (name.clone(), *digest)).collect();
    for (name, gates) in state.internals().gates {
        let stage = format!("{:?}", gates.stage);
        let is_stopped = stage == "Approval" || stage == "Halted";
        let is_unfinished = ["Succeeded", "RolledBack", "Superseded", "Aborted"].iter().all(|it| stage != *it);
        if is_stopped || (is_unfinished && !gates.paused_by.is_empty()) {
            let rollout = state.rollout(name).unwrap();
            blocked.extend(rollout.members().map(|member| (member.application.clone(), member.digest)));
        }
    }
    &blocked - &running(state)
}

/// Returns the content of each Application whose agent keeps data because a rollback is possible.
fn protected(site: &Site) -> BTreeMap<&'static str, String> {
    let is_protected = |name: &&str| {
        site.state().unconverted_rollback_target(&app(name)).is_some_and(|it| it != bundle(site.content(name)).digest)
    };
    NAMES.into_iter().filter(is_protected).map(|name| (name, site.content(name).to_owned())).collect()
}

fn running(state: &State) -> Releases {
    state.assignments().filter_map(|(name, record)| Some((name.clone(), record.released.as_ref()?.digest))).collect()
}

/// Returns all bundles that are released within a few minutes without any action of a user.
fn releases(site: &mut Site) -> Releases {
    let mut released = Releases::new();
    for _ in 0..16 {
        site.run();
        released.extend(running(site.state()));
        site.work(10);
    }
    released
}

fn give_approvals(site: &mut Site) {
    let state = site.state().clone();
    for decision in [Decision::Resume, Decision::Approve] {
        let old = state.internals().gates.keys().filter(|name| state.unconverted_refusal(name, decision).is_none());
        let new = RolloutView::all(&state).filter(|view| view.refusal(Action::Decide(decision)).is_none());
        for name in old.chain(new.map(|view| view.name)) {
            site.annotate(name, decision.as_str()).unwrap();
        }
    }
}
