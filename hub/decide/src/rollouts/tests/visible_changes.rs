//! Tests that gated rollouts, freezes, holds and dependencies change no status without a new resource version.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::Value;
use windlass_hub_core::{
    command::{SessionChange, Write},
    freeze::FreezeCommand,
};
use windlass_model::ids::StateRevision;
use windlass_protocol::message::Receipt;

use super::{
    freezes::freeze_of,
    holds::{connect, restore, resume},
    *,
};
use crate::tests::apply::visible_changes::{outdated, tick};

/// The Applications. The first four have a cluster of the same name, and the others depend on `a` and `b`.
const NAMES: [&str; 6] = ["a", "b", "c", "d", "0a", "0b"];
const DECISIONS: [&str; 6] = ["approve", "pause", "resume", "abort", "rollback", "retry"];

type Cache = BTreeMap<ObjectKey, (StateRevision, Value)>;

#[derive(Clone, Debug)]
enum Event {
    Push(&'static str),
    /// One pass of the leader.
    Pass,
    Report {
        name: &'static str,
        is_healthy: bool,
    },
    Work,
    Decide(&'static str),
    Reachable {
        cluster: &'static str,
        is_reachable: bool,
    },
    Acknowledge(&'static str),
    Freeze(bool),
    Ring {
        name: &'static str,
        is_canary: bool,
    },
    Policy(bool),
    Restore,
    Connect(&'static str),
    Resume(&'static str),
    Restart,
}

fn event() -> impl Strategy<Value = Event> {
    let one_of = |all: &'static [&'static str]| prop::sample::select(all);
    let cluster = || one_of(&["a", "b", "c", "d"]);
    prop_oneof![
        3 => one_of(&["v2", "v3", "bad"]).prop_map(Event::Push),
        8 => Just(Event::Pass),
        4 => (one_of(&NAMES), any::<bool>()).prop_map(|(name, is_healthy)| Event::Report { name, is_healthy }),
        4 => Just(Event::Work),
        2 => one_of(&DECISIONS).prop_map(Event::Decide),
        2 => (cluster(), any::<bool>()).prop_map(|(cluster, is_reachable)| Event::Reachable { cluster, is_reachable }),
        2 => cluster().prop_map(Event::Acknowledge),
        2 => any::<bool>().prop_map(Event::Freeze),
        2 => (one_of(&NAMES), any::<bool>()).prop_map(|(name, is_canary)| Event::Ring { name, is_canary }),
        1 => any::<bool>().prop_map(Event::Policy),
        1 => Just(Event::Restore),
        1 => cluster().prop_map(Event::Connect),
        1 => one_of(&NAMES).prop_map(Event::Resume),
        1 => Just(Event::Restart),
    ]
}

/// Plays an event. A command that does not fit the state is rejected, which changes nothing.
fn play(site: &mut Site, cache: &mut Cache, event: &Event) {
    match *event {
        Event::Push(content) => site.push(&[], content),
        Event::Pass => {
            for command in site.pass().commands.into_iter().flatten() {
                let _ = site.hub.apply(command);
                outdated(cache, site.state());
            }
        }
        Event::Report { name, is_healthy } => {
            let receipt = site.receipt(name, if is_healthy { Healthy } else { Degraded });
            site.send(name, Receipt::V1(receipt));
        }
        Event::Work => site.work(10),
        Event::Decide(decision) => {
            let newest = crate::rollouts::RolloutView::all(site.state()).filter(|it| it.is_listed()).last();
            if let Some(name) = newest.map(|it| it.name.clone()) {
                let _ = site.annotate(&name, decision);
            }
        }
        Event::Reachable { cluster, is_reachable } => site.set_reachable(cluster, is_reachable),
        Event::Acknowledge(cluster) => {
            let (epoch, generation) = (site.state().meta().epoch, site.state().cluster(cluster).unwrap().generation);
            let sessions = vec![SessionChange::Acknowledged { cluster: cluster.to_owned(), epoch, generation }];
            site.hub.apply(Command::Batch { hub: 1, sessions, receipts: Vec::new() }).unwrap();
        }
        Event::Freeze(true) => {
            drop(site.hub.apply(FreezeCommand::begin("f1".to_owned(), freeze_of("ring=prod")).into()))
        }
        Event::Freeze(false) => drop(site.hub.apply(FreezeCommand::End { id: "f1".to_owned() }.into())),
        Event::Ring { name, is_canary } => site.edit(Kind::Application, name, |value| {
            value["metadata"]["labels"]["ring"] = json!(if is_canary { "canary" } else { "prod" });
        }),
        Event::Policy(exists) => {
            let key = ObjectKey::new(Kind::RolloutPolicy, "argocd", "careful");
            if !exists {
                let _ = site.hub.apply(Command::Write { writes: vec![Write::Delete { key }] });
            } else if site.state().object(&key).is_none() {
                site.create_policy("careful", APPROVAL);
            }
        }
        Event::Restore if site.state().is_restored_with_holds() => {}
        Event::Restore => {
            *site = restore(site.copy());
            // Clients list again after a restore.
            cache.clear();
        }
        Event::Connect(cluster) => {
            let lost = site.copy();
            connect(site, &lost, &[cluster]);
        }
        Event::Resume(name) if site.state().application_hold(&app(name)).is_some() => resume(site, &[name], false),
        Event::Resume(_) => {}
        Event::Restart => site.restart_from_snapshot(),
    }
}

/// Returns a site with two ApplicationSets of one policy. The Applications of `apps` depend on those of `fleet`.
fn two_sets() -> Site {
    let mut site = site(CANARY);
    site.add_dependants("apps", "0a");
    site
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_visible_change_raises_the_resource_version(
        has_approval in any::<bool>(),
        events in prop::collection::vec((event(), any::<bool>()), 1..30),
    ) {
        let (mut site, mut cache) = (two_sets(), Cache::new());
        if has_approval {
            let spec: Value = serde_json::from_str(APPROVAL).unwrap();
            site.edit(Kind::RolloutPolicy, "careful", |value| value["spec"] = spec);
        }
        outdated(&mut cache, site.state());
        for (event, is_ticking) in &events {
            play(&mut site, &mut cache, event);
            outdated(&mut cache, site.state());
            if *is_ticking {
                tick(&mut site.hub);
                let found = outdated(&mut cache, site.state());
                prop_assert!(found.is_empty(), "after {:?}: {:#?}", event, found);
            }
        }
    }
}

#[test]
fn a_warning_about_a_skipped_step_follows_the_members_of_another_set() {
    let (mut site, mut cache) = (two_sets(), Cache::new());
    for name in NAMES {
        site.edit(Kind::Application, name, |value| {
            value["spec"]["source"] = json!({"repoURL": "https://git.example/r"});
            value["spec"]["project"] = json!(if name.starts_with('0') { "default" } else { "other" });
        });
    }
    play(&mut site, &mut cache, &Event::Ring { name: "0a", is_canary: false });
    let key = ObjectKey::new(Kind::ApplicationSet, "argocd", "apps");
    for is_canary in [true, false, true] {
        play(&mut site, &mut cache, &Event::Ring { name: "a", is_canary });
        tick(&mut site.hub);
        assert_eq!(outdated(&mut cache, site.state()), Vec::new());
        assert_eq!(cache[&key].1.to_string().contains("RolloutOrderWarning"), is_canary);
    }
}

#[test]
fn an_idle_site_gets_no_new_resource_versions() {
    let mut site = site(APPROVAL);
    site.commit("v2");
    site.work(40);
    let revision = site.state().meta().revision;
    site.wait(30);
    assert_eq!(site.state().meta().revision, revision);
}
