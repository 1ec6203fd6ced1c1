//! Tests that restored hubs find the incidents that their lost history has opened.

use windlass_hub_core::{
    freeze::{Freeze, FreezeCommand},
    notifications::DeliveryRecord,
};
use windlass_protocol::history::RunningReport;

use super::*;
use crate::notifications::outbox::{DELIVERIES_MAX, INCIDENTS_LOST};

const DAY: u64 = 24 * 3_600;
const ALERT: &str = "\"t-1/incidents-unwatched\"";

impl World {
    /// Returns hubs whose PagerDuty service can list its incidents.
    fn with_token() -> Self {
        let mut world = Self { token: "read-only", ..Self::new() };
        world.subscribe(true);
        world
    }

    pub(super) fn restore(&mut self, backup: State) {
        (self.hub.state, self.hub.ring) = (backup, EventRing::default());
        self.change_leader();
        self.hub.apply(HoldCommand::Begin.into());
    }

    /// Adds a cluster with an agent, so that restored hubs wait for its return.
    pub(super) fn add_agent(&mut self) {
        self.hub.put(ObjectKey::new(Kind::Cluster, "", "east"), Part::Main, json!({}));
        self.join(b"first");
    }

    fn join(&mut self, key: &[u8]) {
        let (hash, expires_at) = (Digest::of(key), WALL.plus(Millis::from_secs(60)));
        self.hub.apply(Command::AddToken { hash, cluster: "east".to_owned(), expires_at });
        self.hub.apply(Command::RedeemToken { hash, key: hash, serial: [9; 16] });
    }

    pub(super) fn return_agent(&mut self) {
        let cluster = self.hub.state.object(&ObjectKey::new(Kind::Cluster, "", "east")).unwrap().uid.clone();
        self.hub.apply(HoldCommand::Report { cluster, report: RunningReport::Complete(Vec::new()) }.into());
    }

    fn freeze(&mut self) {
        let freeze = Freeze { reason: "sale".to_owned(), ..Freeze::default() };
        self.hub.apply(FreezeCommand::begin("f1".to_owned(), freeze).into());
        let (request, proposed_at) = (RequestId([9; 16]), WALL.plus(Millis::from_secs(5)));
        let (subject, command) = ("hub".to_owned(), Command::Tick { elapsed: Millis::from_secs(5) });
        let tick =
            Envelope { request, subject, source: String::new(), proposed_at, preconditions: Vec::new(), command };
        self.hub.state.apply(&tick).result.unwrap();
        self.run(true);
    }

    /// Opens an incident in PagerDuty without the hubs.
    fn page(&mut self, key: &str, origin: &str) {
        self.services.pages.insert(json!(key).to_string());
        self.services.origins.insert(json!(key).to_string(), json!(origin));
    }

    fn reports(&self) -> Vec<DeliveryRecord> {
        let all = self.hub.state.notifications().deliveries().map(|(_, it)| it.clone());
        all.filter(|it| it.header.trigger == INCIDENTS_LOST).collect()
    }
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    prop::collection::vec(event().prop_filter("a rename", |it| !matches!(it, Event::Installation(_))), 0..15)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_restore_ends_with_exactly_the_problems_that_last(
        (has_token, is_subscribed) in any::<(bool, bool)>(),
        in_backup in any::<[Option<bool>; 3]>(),
        (lost, later) in (events(), events()),
        at_end in any::<[Option<bool>; 3]>(),
    ) {
        let mut world = if has_token { World::with_token() } else { World::new() };
        world.subscribe(is_subscribed);
        for (index, lasts) in in_backup.into_iter().enumerate() {
            lasts.into_iter().for_each(|lasts| world.set_problem(index, lasts));
        }
        world.work(4, 0);
        let (backup, mut problems) = (world.hub.state.clone(), [false; 3]);
        world.subscribe(true);
        lost.iter().for_each(|event| world.cause(event, &mut problems));
        world.restore(backup);
        later.iter().for_each(|event| world.cause(event, &mut problems));

        world.subscribe(true);
        for (index, lasts) in at_end.into_iter().enumerate() {
            // Only a listing finds the incident of an Application that never returns.
            let is_gone = lasts.is_none() && has_token && index != BACKUP;
            let event = if is_gone { Event::Deletion(index) } else { Event::Problem(index, lasts == Some(true)) };
            world.cause(&event, &mut problems);
        }
        world.settle(6);
        world.work(1, DAY);
        world.settle(18);
        prop_assert_eq!(world.open(), problems.map(|lasts| [usize::from(lasts); 2]));
        prop_assert_eq!(world.services.pages.contains(ALERT), !has_token);
    }
}

#[test]
fn a_restore_resolves_the_incidents_of_the_lost_history() {
    let mut world = World::new();
    (0..=BACKUP).for_each(|index| world.set_problem(index, false));
    world.run(true);
    let backup = world.hub.state.clone();
    (0..=BACKUP).for_each(|index| world.set_problem(index, true));
    world.work(4, 1);
    assert_eq!(world.open(), [[1, 1]; 3]);

    world.restore(backup);
    world.set_problem(1, true);
    world.work(12, 100);
    assert_eq!(world.open(), [[0, 0], [1, 1], [0, 0]]);
}

#[test]
fn a_restore_opens_the_incidents_that_the_lost_history_has_resolved() {
    let mut world = World::new();
    world.set_problem(0, true);
    world.run(true);
    let backup = world.hub.state.clone();
    world.set_problem(0, false);
    world.work(2, 1);
    assert_eq!(world.open()[0], [0, 0]);

    world.restore(backup);
    world.work(12, 100);
    assert_eq!(world.open()[0], [1, 1]);
}

#[test]
fn a_restore_opens_the_incident_of_a_restored_freeze_again() {
    let mut world = World::new();
    world.freeze();
    assert_eq!(world.services.pages.len(), 1);

    world.services.pages.clear();
    world.change_leader();
    world.hub.apply(HoldCommand::Begin.into());
    world.work(12, 100);
    assert_eq!(world.services.pages.iter().filter(|key| key.contains("freeze/")).count(), 1);
}

#[test]
fn a_listing_finds_lost_objects_and_the_keys_of_lost_templates_and_then_stops() {
    let mut world = World::with_token();
    let backup = world.hub.state.clone();
    let template = json!({
        "message": "down",
        "pagerdutyv2": {"dedupKey": "own key"},
        "alertmanager": {"labels": {"installation": "eu", "incident": ""}},
    });
    world.entries = json!({"template.app-health-degraded": template.to_string()});
    world.subscribe(true);
    world.set_problem(0, true);
    world.freeze();
    world.work(2, 1);
    assert_eq!([world.services.alerts.len(), world.services.pages.len()], [2, 2]);
    world.page("alert", "t-1//ops/incidents-unwatched");
    world.page("tenant", "t-1/team/ops/incidents-unwatched/team");
    world.page("neighbour", "t-10//ops/backup-failed");

    world.restore(backup);
    world.work(1, DAY);
    world.settle(8);
    assert_eq!(world.services.alerts, BTreeSet::new());
    assert_eq!(Vec::from_iter(&world.services.pages), ["\"neighbour\"", "\"tenant\""]);
    assert_eq!(world.reports(), []);
    let listings = world.services.listings;
    world.change_leader();
    world.settle(3);
    assert_eq!(world.services.listings, listings);
}

#[test]
fn the_incident_of_a_lost_application_stays_open_while_it_can_return() {
    let mut world = World::with_token();
    let backup = world.hub.state.clone();
    world.set_problem(0, true);
    world.work(2, 1);
    world.restore(backup);
    world.settle(6);
    assert_eq!(world.open()[0], [1, 1]);
    world.set_problem(0, false);
    world.settle(3);
    assert_eq!(world.open()[0], [0, 0]);
}

#[test]
fn an_application_that_returns_late_gets_one_guess() {
    let mut world = World::new();
    let backup = world.hub.state.clone();
    world.set_problem(0, true);
    world.work(2, 1);
    world.restore(backup);
    world.settle(6);
    assert_eq!(world.open()[0], [1, 1]);
    world.set_problem(0, false);
    world.settle(3);
    assert_eq!(world.open()[0], [0, 0]);

    let ends = world.services.page_ends;
    world.change_leader();
    world.subscribe(true);
    world.settle(3);
    assert_eq!(world.services.page_ends, ends);
}

#[test]
fn a_service_that_cannot_list_is_reported_until_it_can() {
    let mut world = World::new();
    let backup = world.hub.state.clone();
    world.set_problem(0, true);
    world.work(2, 1);
    world.restore(backup);
    world.settle(6);
    let listed = world.reports();
    let [report] = listed.as_slice() else { panic!("{listed:?}") };
    assert!(report.destination.service == "pagerdutyv2" && report.header.error.contains("apiToken"), "{report:?}");
    assert!(world.services.pages.contains(ALERT), "{:?}", world.services.pages);

    let mut outbox = Outbox::new(world.hub.state.notifications(), world.hub.now, WALL);
    let mut other = report.header.clone();
    other.trigger = "other".to_owned();
    (0..DELIVERIES_MAX).for_each(|_| outbox.report_unresolved(&report.destination, other.clone(), false));
    world.hub.apply(outbox.into_command().unwrap());
    assert_eq!(world.reports(), listed);

    // The cause can change, and its correction can replace the key.
    (world.token, world.services.behaviour) = ("wrong", Behaviour::RefusesCredentials);
    world.subscribe(true);
    world.work(2, 1);
    assert!(world.reports().last().unwrap().header.error.contains("HTTP 401"), "{:?}", world.reports());
    (world.token, world.recipients) = ("read-only", "ops: other");
    world.subscribe(true);
    world.work(1, DAY);
    world.settle(3);
    assert_eq!(world.services.pages, BTreeSet::new());
}

#[test]
fn a_lost_recipient_is_reported_and_searched_when_it_returns() {
    let mut world = World::with_token();
    world.page("lost", "t-1//night/backup-failed");
    world.restore(world.hub.state.clone());
    world.settle(6);
    assert!(world.reports()[0].header.error.contains("unknown recipient \"night\""), "{:?}", world.reports());
    world.recipients = "ops: key, night: other";
    world.set_problem(BACKUP, false);
    world.subscribe(true);
    world.settle(3);
    assert_eq!(world.services.pages, BTreeSet::new());
}

#[test]
fn the_service_of_a_tenant_learns_nothing_about_other_namespaces() {
    let mut world = World::new();
    world.hub.put(ObjectKey::new(Kind::Namespace, "", "team"), Part::Main, json!({}));
    let parameters = json!({"data": {"notificationscontroller.selfservice.enabled": "true"}});
    world.hub.put(ObjectKey::new(Kind::ConfigMap, "argocd", "argocd-cmd-params-cm"), Part::Main, parameters);
    world.hub.configure("argocd", json!({"data": {}}));
    let service = "{apiURL: 'https://pages.test', apiToken: read-only, serviceKeys: {ops: key}}";
    world.hub.configure("team", json!({"data": {"service.pagerdutyv2": service}}));
    world.set_problem(0, false);
    let foreign = ["cluster-disconnected/east", "health-degraded/argocd/a0", "hub-down/7"];
    for key in foreign.into_iter().chain(["health-degraded/team/shop"]) {
        world.page(key, &format!("t-1/team/ops/{key}"));
    }
    world.restore(world.hub.state.clone());
    world.work(1, DAY);
    world.settle(4);
    assert_eq!(world.services.pages, foreign.map(|key| json!(key).to_string()).into());
}

#[test]
fn only_an_agent_of_the_backup_lets_renamed_hubs_search_under_their_earlier_name() {
    for is_successor in [false, true] {
        let mut world = World::with_token();
        world.add_agent();
        let backup = world.hub.state.clone();
        world.set_problem(0, true);
        world.work(2, 1);
        world.restore(backup);
        world.work(3, DAY);
        assert_eq!((world.open()[0], world.services.listings), ([1, 1], 0));

        world.installation = Some("other".to_owned());
        world.subscribe(true);
        if !is_successor {
            world.join(b"second");
        }
        world.return_agent();
        world.settle(6);
        assert_eq!(world.open()[0], [usize::from(!is_successor); 2]);

        // Another installation has taken the earlier name when a new key starts the next search.
        world.work(1, 7 * DAY);
        world.page("other", "t-1//ops/hub-down/7");
        let listings = world.services.listings;
        world.recipients = "ops: other";
        world.subscribe(true);
        world.settle(4);
        assert!(world.services.listings > listings && world.services.pages.contains("\"other\""));
    }
}

#[test]
fn a_guess_opens_no_incident_after_a_new_key() {
    let mut world = World::new();
    world.hub.put_application(("argocd", "a0"), Part::Main, json!({"metadata": {"labels": {"health": "Missing"}}}));
    world.restore(world.hub.state.clone());
    world.settle(4);
    assert!(world.hub.state.notifications().incidents().any(|(_, record)| record.is_guess));
    world.recipients = "ops: other";
    world.subscribe(true);
    world.settle(4);
    assert_eq!(world.open()[0], [0, 0]);
}

#[test]
fn a_guess_does_not_suppress_an_outage_whose_trigger_has_already_sent() {
    let mut world = World::new();
    let trigger =
        "[{when: \"app.status.health.status == 'Degraded'\", oncePer: app.metadata.name, send: [app-health-degraded]}]";
    world.entries = json!({"trigger.on-health-degraded": trigger});
    world.subscribe(true);
    for lasts in [true, false] {
        world.set_problem(0, lasts);
        world.work(2, 0);
    }
    world.hub.put_application(("argocd", "a0"), Part::Main, json!({"metadata": {"labels": {"health": "Progressing"}}}));
    world.restore(world.hub.state.clone());
    world.settle(4);
    assert_eq!(world.open()[0], [0, 0]);
    world.set_problem(0, true);
    world.settle(2);
    assert_eq!(world.open()[0], [1, 1]);
}

#[test]
fn a_lost_incident_without_an_installation_is_reported_until_it_is_closed() {
    let mut world = World::with_token();
    world.set_problem(BACKUP, false);
    world.page("backup-failed", "");
    world.page("another tool", "");
    world.services.alerts.insert(json!({"incident": "backup-failed"}).to_string());
    world.restore(world.hub.state.clone());
    world.settle(6);
    let errors: Vec<String> = world.reports().into_iter().map(|it| it.header.error).collect();
    assert!(errors.len() == 2 && errors.iter().all(|it| it.contains("names no installation")), "{errors:?}");
    assert!(world.services.pages.contains(ALERT));
    assert_eq!(world.open()[BACKUP], [1, 1], "they may belong to another installation");

    world.services.pages.remove("\"backup-failed\"");
    world.work(1, DAY);
    world.settle(3);
    assert_eq!(Vec::from_iter(&world.services.pages), ["\"another tool\""]);
}
