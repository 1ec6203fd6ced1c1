//! Tests that a restored or reverted hub sends nothing from its old state, and how its holds end.

use windlass_hub_core::{
    holds::{HoldCommand, Resumption},
    state::HubRecord,
};
use windlass_model::{
    ids::{Digest, Epoch, Generation, OperationId},
    resource::RESOURCES_FINALIZER,
    status::{HealthStatus, SyncStatus, conditions},
    windows::Moment,
};
use windlass_protocol::{
    history::{HistoryClaim, RunningApplication, RunningReport},
    message::{Cascade, Delta},
    rules::ClusterRules,
};

use super::*;
use crate::{
    agents::{desired, rules::CommonRules},
    projects::windows::tests::Hours,
    rollouts::RolloutView,
};

const ALL: [&str; 4] = ["a", "b", "c", "d"];

/// Applies the commands of a restore to a copy of an earlier site. No agent is connected afterwards.
pub(super) fn restore(mut backup: Site) -> Site {
    let hub = HubRecord {
        store: [7; 16],
        name: "hub".to_owned(),
        address: String::new(),
        agents: Vec::new(),
        key: Digest::of(b"hub"),
        software: String::new(),
        state_version: STATE_VERSION,
        joined_at: backup.hub.clock,
        removed: false,
    };
    let restored = Command::Restored { cluster_id: "new".to_owned(), node: 1, hub };
    for command in [restored, Command::RaiseVersion { version: STATE_VERSION }, HoldCommand::Begin.into()] {
        backup.hub.apply(command).unwrap();
    }
    backup.renders = crate::planner::Renders::default();
    backup.restart_from_snapshot();
    backup
}

fn cluster_rules(site: &Site, cluster: &str) -> ClusterRules {
    let moment = Moment { calendar: &Hours, now: site.hub.clock };
    CommonRules::new(site.state()).document(site.state(), cluster, moment).unwrap().rules().unwrap()
}

/// Connects agents that have what `lost` had sent to them.
pub(super) fn connect(site: &mut Site, lost: &Site, clusters: &[&str]) {
    for cluster in clusters {
        site.set_reachable(cluster, true);
        let rules = cluster_rules(lost, cluster);
        let releases = lost.state().assignments_of(cluster).map(|(name, record)| {
            let applied = record.receipt.as_ref().and_then(|receipt| receipt.applied);
            RunningApplication::new(record.assignment(name), &rules, (applied, OperationId::ZERO))
        });
        for report in RunningReport::parts(releases.collect()) {
            site.hub.apply(HoldCommand::Report { cluster: (*cluster).to_owned(), report }.into()).unwrap();
        }
    }
    site.run();
}

pub(super) fn resume(site: &mut Site, names: &[&str], confirms_deletion: bool) {
    let resumption = |name: &&str| Resumption {
        object: ObjectKey::application(&app(name)),
        uid: (*name).to_owned(),
        confirms_deletion,
        has_manifests: false,
    };
    site.hub.apply(HoldCommand::Resume { objects: names.iter().map(resumption).collect() }.into()).unwrap();
}

fn held(site: &Site) -> String {
    ALL.into_iter().filter(|name| site.state().application_hold(&app(name)).is_some()).collect()
}

fn full_state(site: &Site, cluster: &str) -> Delta {
    desired::delta(site.state(), cluster, Epoch::ZERO, Generation::ZERO).pop().unwrap()
}

/// Returns the revision that a new session of each cluster may apply, or `-` if it gets no assignment.
fn sent(site: &Site) -> String {
    let revision = |cluster| {
        let released =
            full_state(site, cluster).assignments.pop().map(|it| it.released.unwrap_or_else(|| bundle("none")));
        released.map_or_else(|| "-".to_owned(), |it| it.revision.replace("commit-of-", ""))
    };
    ALL.map(revision).join(" ")
}

fn roll_out(site: &mut Site, content: &str) {
    site.commit(content);
    site.work(30);
    site.decide("approve");
    site.work(60);
}

fn open_rollouts(site: &Site) -> usize {
    RolloutView::all(site.state()).filter(|view| !view.rollout.is_finished()).count()
}

#[test]
fn a_backup_of_any_state_version_sends_nothing_and_shows_no_old_status() {
    for version in 5..=STATE_VERSION {
        let mut site = restore(Site::without_policy(version));
        site.wait(60);
        assert_eq!((held(&site).as_str(), sent(&site).as_str()), ("abcd", "- - - -"), "state version {version}");
        assert_eq!(full_state(&site, "a").known, Some(vec![app("a")]));
        let status = site.state().status_inputs(&app("a"), "a");
        assert_eq!((status.sync(), status.health()), (SyncStatus::Unknown, HealthStatus::Unknown));
        assert!(site.condition("a", conditions::HELD).contains("windlass recovery review"));
    }
}

#[test]
fn a_fleet_that_runs_gits_version_continues_without_a_rollout() {
    let mut lost = site(APPROVAL);
    let backup = lost.copy();
    roll_out(&mut lost, "v2");
    let mut site = restore(backup);
    connect(&mut site, &lost, &ALL);
    assert_eq!(sent(&site), "- - - -", "Git has not been read");
    site.commit("v2");
    assert_eq!((held(&site).as_str(), sent(&site).as_str(), open_rollouts(&site)), ("", "v2 v2 v2 v2", 0));
    assert_eq!(site.state().assignment(&app("b")).unwrap().last_good, Some(bundle("v2")));

    site.commit("bad");
    site.work(60);
    assert_eq!((site.runs().as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "RolledBack"));
}

#[test]
fn other_sync_rules_or_a_pause_keep_an_application_held() {
    let mut lost = Site::without_policy(STATE_VERSION);
    let backup = lost.copy();
    lost.git.get_mut("a").unwrap().policy.automated = None;
    lost.git.get_mut("b").unwrap().namespace = "other".to_owned();
    lost.plan();
    lost.edit(Kind::Application, "c", |it| {
        it["metadata"]["annotations"] = json!({"argocd.argoproj.io/skip-reconcile": "true"})
    });
    let mut site = restore(backup);
    site.commit("v1");
    connect(&mut site, &lost, &ALL);
    assert_eq!(sent(&site), "- - - v1");
}

#[test]
fn the_backups_approval_does_not_act_after_a_resume() {
    let mut lost = site(APPROVAL);
    lost.commit("v2");
    lost.work(30);
    let waiting = lost.copy();
    lost.decide("approve");
    let mut site = restore(lost.copy());
    site.commit("v2");
    connect(&mut site, &waiting, &ALL);
    site.work(60);
    assert_eq!((held(&site).as_str(), open_rollouts(&site)), ("abcd", 0), "the canary's rollout had not succeeded");

    resume(&mut site, &ALL, false);
    site.plan();
    site.run();
    ALL.into_iter().for_each(|name| site.report(name, Healthy));
    site.work(60);
    assert_eq!(sent(&site), "v2 v1 v1 v1");
    site.decide("approve");
    site.work(60);
    assert_eq!((sent(&site).as_str(), site.phase().as_str()), ("v2 v2 v2 v2", "Succeeded"));
}

#[test]
fn a_release_that_the_hub_lacks_stays_until_git_has_passed_the_gates() {
    let mut lost = site(APPROVAL);
    let backup = lost.copy();
    roll_out(&mut lost, "v2");
    let mut site = restore(backup);
    site.commit("v3");
    connect(&mut site, &lost, &ALL);
    assert!(site.condition("b", conditions::HELD).contains("commit-of-v2"));
    resume(&mut site, &ALL, false);
    site.plan();
    site.work(60);
    assert_eq!(sent(&site), "v3 - - -");
    site.decide("approve");
    site.work(60);
    assert_eq!(sent(&site), "v3 v3 v3 v3");
}

#[test]
fn a_resume_keeps_the_rollbacks_that_the_backup_lacks() {
    for has_policy in [true, false] {
        let mut lost = if has_policy { site(APPROVAL) } else { Site::without_policy(STATE_VERSION) };
        let backup = lost.copy();
        if has_policy {
            roll_out(&mut lost, "v2");
            lost.decide("rollback");
        } else {
            lost.commit("v2");
            lost.work(30);
            ALL.into_iter().for_each(|name| assert_eq!(lost.operate(name, Site::operation(Some("v1"), false)), None));
        }
        lost.work(60);
        assert_eq!(lost.runs(), "v1 v1 v1 v1");

        let mut site = restore(backup);
        site.commit("v2");
        connect(&mut site, &lost, &ALL);
        resume(&mut site, &ALL, false);
        site.plan();
        site.work(60);
        assert_eq!(sent(&site), "v1 v1 v1 v1", "policy: {has_policy}");
        site.commit("v3");
        site.work(60);
        assert!(sent(&site).starts_with("v3"), "policy: {has_policy}");
    }
}

#[test]
fn a_resume_without_git_never_releases_the_backups_target() {
    let mut lost = Site::without_policy(STATE_VERSION);
    let backup = lost.copy();
    lost.commit("v2");
    let mut site = restore(backup);
    connect(&mut site, &lost, &ALL);
    resume(&mut site, &ALL, false);
    let refusal = Command::RefuseOperation { application: app("a"), uid: "a".to_owned(), message: "no".to_owned() };
    site.hub.apply(refusal).unwrap();
    site.wait(60);
    assert_eq!(sent(&site), "- - - -");
    site.commit("v1");
    assert_eq!(sent(&site), "v1 v1 v1 v1");
}

#[test]
fn a_deletion_from_the_backup_needs_its_own_confirmation() {
    let mut lost = Site::without_policy(STATE_VERSION);
    let cancelled = lost.copy();
    lost.set_reachable("b", false);
    for name in ["a", "b"] {
        lost.edit(Kind::Application, name, |it| it["metadata"]["finalizers"] = json!([RESOURCES_FINALIZER]));
        lost.delete(Kind::Application, name);
    }
    let mut site = restore(lost);
    site.commit("v1");
    connect(&mut site, &cancelled, &ALL);
    resume(&mut site, &ALL, false);
    site.wait(60);
    let deletions = |site: &Site, from: [Generation; 2]| {
        let delta =
            |cluster, from| desired::delta(site.state(), cluster, site.state().meta().epoch, from).pop().unwrap();
        let tombstones = ["a", "b"].into_iter().zip(from).flat_map(|(cluster, from)| delta(cluster, from).tombstones);
        tombstones.map(|tombstone| tombstone.cascade).collect::<Vec<_>>()
    };
    assert_eq!((held(&site).as_str(), deletions(&site, [Generation::ZERO; 2])), ("ab", Vec::new()));
    let acknowledged = ["a", "b"].map(|cluster| site.state().cluster(cluster).unwrap().generation);
    resume(&mut site, &ALL, true);
    assert_eq!(deletions(&site, acknowledged), [Cascade::Background; 2]);
}

#[test]
fn an_agent_without_a_checkpoint_gets_nothing_and_a_sync_is_refused() {
    let mut site = restore(Site::without_policy(STATE_VERSION));
    site.commit("v1");
    site.set_reachable("a", true);
    let report = RunningReport::Complete(Vec::new());
    site.hub.apply(HoldCommand::Report { cluster: "a".to_owned(), report }.into()).unwrap();
    let operate = Command::Operate {
        application: app("a"),
        uid: "a".to_owned(),
        operation: Site::operation(None, false),
        notes: Default::default(),
    };
    site.hub.apply(operate).unwrap();
    site.wait(60);
    assert_eq!(sent(&site), "- - - -");
    assert_eq!(site.state().assignment(&app("a")).unwrap().operation, None);
}

#[test]
fn a_reverted_hub_notices_an_agent_even_after_its_counter_has_passed_it() {
    let mut lost = Site::without_policy(STATE_VERSION);
    let mut site = lost.copy();
    // Real request IDs are random.
    site.hub.requests += 1 << 16;
    let claim = |site: &Site| {
        let generation = site.state().cluster("a").unwrap().generation;
        HistoryClaim::new((site.state().meta().epoch, generation), site.state().history_mark("a"))
    };
    let shared = claim(&lost);
    lost.commit("v2");
    let ahead = claim(&lost);
    for content in ["v3", "v4", "v5"] {
        assert!(site.state().knows_history("a", &shared) && !site.state().knows_history("a", &ahead), "{content}");
        site.commit(content);
    }
    site.hub.apply(HoldCommand::Diverged { cluster: "a".to_owned(), claim: ahead }.into()).unwrap();
    assert_eq!(sent(&site), "- v5 v5 v5");
    assert!(site.state().knows_history("a", &ahead), "the next connection must not hold the cluster again");
    let next = desired::delta(site.state(), "a", ahead.epoch, ahead.generation).pop().unwrap();
    assert!(next.known.is_some() && next.to > ahead.generation);
    resume(&mut site, &["a"], false);
    site.plan();
    assert_eq!(sent(&site), "v5 v5 v5 v5");
}

#[test]
fn a_reverted_hub_notices_a_lost_pause_or_setting_and_holds_the_owners() {
    for is_pause in [true, false] {
        let mut lost = Site::without_policy(STATE_VERSION);
        let mut site = lost.copy();
        if is_pause {
            let annotations = json!({"argocd.argoproj.io/skip-reconcile": "true"});
            lost.edit(Kind::Application, "a", |it| it["metadata"]["annotations"] = annotations);
        } else {
            let data = json!({"resource.exclusions": "[]"});
            let body =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "argocd-cm"}, "data": data});
            lost.hub.create(Kind::ConfigMap, "argocd", "argocd-cm", "settings", body).unwrap();
        }
        let claim = HistoryClaim::new((Epoch::ZERO, Generation::ZERO), lost.state().history_mark("a"));
        assert!(lost.state().knows_history("a", &claim));
        site.hub.apply(HoldCommand::Diverged { cluster: "a".to_owned(), claim }.into()).unwrap();
        assert_eq!(held(&site), "a");
        assert!(site.state().hold(&ObjectKey::new(Kind::ApplicationSet, "argocd", "fleet")).is_some());
    }
}

#[test]
fn a_new_application_is_held_only_if_its_agent_has_a_namesake() {
    for has_namesake in [true, false] {
        let mut backup = Site::without_policy(STATE_VERSION);
        backup.add("e");
        let mut lost = backup.copy();
        if has_namesake {
            lost.commit("v2");
        }
        backup.delete(Kind::Application, "e");
        let mut site = restore(backup);
        let body = json!({
            "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "e"},
            "spec": {"destination": {"name": "e"}, "syncPolicy": {"automated": {}}},
        });
        site.hub.create(Kind::Application, "argocd", "e", "e", body).unwrap();
        site.commit("v1");
        assert!(full_state(&site, "e").assignments.is_empty());
        connect(&mut site, &lost, &["e"]);
        site.plan();
        assert_eq!(full_state(&site, "e").assignments.is_empty(), has_namesake);
    }
}

#[test]
fn a_cluster_that_joins_is_held_while_its_set_differs_from_the_other_clusters() {
    let mut lost = Site::without_policy(STATE_VERSION);
    let mut site = restore(lost.copy());
    lost.commit("v2");
    connect(&mut site, &lost, &ALL);
    site.add("e");
    site.commit("v1");
    assert!(site.state().application_hold(&app("e")).is_some() && full_state(&site, "e").assignments.is_empty());
}
