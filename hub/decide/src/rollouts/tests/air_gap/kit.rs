//! Tests of the kit that stands in for a site's agent until the first report.

use windlass_hub_core::air_gap::{DeliveryChange, KitChange, KitStatus};

use super::*;

fn change(site: &mut Site, change: KitChange) -> bool {
    site.hub.apply(DeliveryChange::Kit(change).command("a")).is_ok()
}

fn create(site: &mut Site, id: Digest) -> bool {
    let replaces = site.state().cluster("a").unwrap().key;
    change(site, KitChange::Create { id, recipient: "age1kit".to_owned(), replaces })
}

#[test]
fn the_first_report_continues_the_site_of_the_kit_and_asks_for_an_export() {
    let (mut site, id) = (air_gapped(Site::without_policy(STATE_VERSION), "14d"), Digest::of(b"kit"));
    assert!(create(&mut site, id));
    assert_eq!(cluster(&site)["status"]["recipient"], "age1kit");
    let number = description::export(&mut site, "0");
    assert_eq!(description::flags(&site), [false, true]);
    assert!(!change(&mut site, KitChange::Enrol { id, key: Digest::of(b"b") }), "the key of another Cluster");
    assert!(change(&mut site, KitChange::Enrol { id, key: Digest::of(b"a") }));
    site.restart_from_snapshot();
    description::confirm(&mut site, Some(number));
    assert_eq!(
        cluster(&site)["status"]["airGap"]["needsExportReason"],
        "changed since the last export: the agent's own keys"
    );
    let number = description::export(&mut site, "0");
    assert_eq!(description::flags(&site), [false, true]);
    description::confirm(&mut site, Some(number));
    assert_eq!(description::flags(&site), [false, false]);
}

#[test]
fn only_the_earlier_agent_continues_its_reports_after_a_new_kit() {
    for (key, expected) in [(b"a", 1), (b"z", 0)] {
        let (mut site, id) = (air_gapped(Site::without_policy(STATE_VERSION), "14d"), Digest::of(b"kit"));
        description::confirm(&mut site, None);
        assert!(create(&mut site, Digest::of(b"destroyed")) && create(&mut site, id));
        assert!(change(&mut site, KitChange::Enrol { id, key: Digest::of(key) }));
        assert_eq!(site.state().air_gap("a").unwrap().report, expected);
    }
}

#[test]
fn a_revocation_marks_the_key_groups_and_removes_only_a_cluster_without_an_agent() {
    for has_agent in [false, true] {
        let (mut site, id) = (air_gapped(Site::without_policy(STATE_VERSION), "14d"), Digest::of(b"kit"));
        let key = site.state().control_key(Kind::ConfigMap, "windlass-key-group-plants");
        let metadata = json!({"name": key.name.name, "namespace": key.name.namespace});
        let body =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"holder.a": "entry"}});
        let write = Write::Create { key: key.clone(), uid: "group".to_owned(), body: body.to_string(), sealed: None };
        site.hub.apply(Command::Write { writes: vec![write] }).unwrap();
        assert!(create(&mut site, id));
        assert!(!has_agent || change(&mut site, KitChange::Enrol { id, key: Digest::of(b"own") }));
        assert!(change(&mut site, KitChange::Revoke { id }));
        let group = site.state().object(&key).unwrap().value();
        assert_eq!(group["data"]["rotationDue"], "true");
        assert_eq!(group["data"]["holder.a"].is_string(), has_agent);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn a_kit_enrols_one_agent_and_none_once_it_is_revoked(events in prop::collection::vec((0..3_u8, 0..3_u8), 1..16)) {
        let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
        let (mut pending, mut agent) = (None, Some(Digest::of(b"a")));
        for (step, (event, kit)) in (10_u8..).zip(events) {
            let (id, key) = (Digest::of(&[kit]), Digest::of(&[step]));
            match event {
                0 => {
                    let is_new = site.state().kit_status("a", id) == KitStatus::Unknown;
                    prop_assert_eq!(create(&mut site, id), is_new);
                    if is_new {
                        (pending, agent) = (Some(id), None);
                    }
                }
                1 => {
                    prop_assert_eq!(change(&mut site, KitChange::Enrol { id, key }), pending == Some(id));
                    agent = pending.take_if(|pending| *pending == id).map(|_| key).or(agent);
                }
                _ if change(&mut site, KitChange::Revoke { id }) => {
                    prop_assert_eq!(site.state().kit_status("a", id), KitStatus::Revoked);
                    if pending.take().is_some() {
                        prop_assert!(cluster(&site)["status"]["recipient"].is_null());
                    }
                }
                _ => prop_assert_ne!(pending, Some(id)),
            }
            prop_assert_eq!(site.state().cluster("a").unwrap().key, pending.or(agent));
        }
    }
}
