//! Tests that a site's description, key and statuses follow its exports, its reports and its agent.

use windlass_hub_core::air_gap::{DeliveryChange, ExportNumber, KeyRefusal};
use windlass_model::resource::SKIP_RECONCILE_ANNOTATION;

use super::*;
use crate::agents::{rules::CommonRules, site_description};

fn shown(site: &Site) -> Value {
    cluster(site)["status"]["airGap"].clone()
}

pub(super) fn flags(site: &Site) -> [bool; 2] {
    ["needsExport", "awaitsReport"].map(|flag| shown(site)[flag] == true)
}

/// Does the leader's pass.
fn describe(site: &mut Site, roots: &str) {
    for command in site_description::changes(site.state(), roots) {
        site.hub.apply(command).unwrap();
    }
    assert!(site_description::changes(site.state(), roots).is_empty());
}

pub(super) fn export(site: &mut Site, roots: &str) -> ExportNumber {
    let state = site.state();
    let number = (state.meta().epoch, state.meta().applied);
    let change = DeliveryChange::Exported {
        number,
        generation: header(site, 0).generation,
        description: site_description::describe(&CommonRules::new(state), state, "a", roots).unwrap(),
        releases: vec![(app("a"), state.assignment(&app("a")).unwrap().released.clone().unwrap())],
    };
    site.hub.apply(change.command("a")).unwrap();
    number
}

pub(super) fn confirm(site: &mut Site, export: Option<ExportNumber>) {
    let next = header(site, site.state().air_gap("a").unwrap().report + 1);
    site.hub.apply(DeliveryChange::Imported { report: next, export }.command("a")).unwrap();
    report(site, Healthy, 60);
}

fn settled(site: Site) -> Site {
    let mut site = air_gapped(site, "14d");
    let first = export(&mut site, "0");
    confirm(&mut site, Some(first));
    describe(&mut site, "0");
    assert_eq!(flags(&site), [false, false], "{}", shown(&site));
    site
}

#[test]
fn a_pause_needs_an_export_and_then_a_report_of_that_export() {
    let mut site = settled(Site::without_policy(STATE_VERSION));
    let earlier = export(&mut site, "0");
    assert_eq!(flags(&site), [false, false], "an export that changes nothing needs no report");
    let mut value = cluster(&site);
    value["metadata"]["annotations"][SKIP_RECONCILE_ANNOTATION] = json!("true");
    let key = ObjectKey::new(Kind::Cluster, "", "a");
    let write = Write::Replace { key, part: Part::Main, body: value.to_string(), sealed: None };
    site.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    describe(&mut site, "0");
    assert_eq!(shown(&site)["needsExportReason"], "changed since the last export: releases, pauses");
    let later = export(&mut site, "0");
    site.restart_from_snapshot();
    confirm(&mut site, Some(earlier));
    assert_eq!(flags(&site), [false, true]);
    confirm(&mut site, Some(later));
    assert_eq!(flags(&site), [false, false]);
}

#[test]
fn a_site_that_has_lost_a_confirmed_export_needs_another() {
    for is_report_refused in [false, true] {
        let mut site = settled(Site::without_policy(STATE_VERSION));
        let [earlier, later] = ["0", "1"].map(|roots| export(&mut site, roots));
        confirm(&mut site, Some(later));
        assert_eq!(flags(&site), [false, false]);
        if is_report_refused {
            site.hub.apply(DeliveryChange::Reverted.command("a")).unwrap();
        } else {
            confirm(&mut site, Some(earlier));
        }
        assert_eq!(flags(&site), [true, false]);
        let repair = export(&mut site, "1");
        confirm(&mut site, Some(earlier));
        assert_eq!(flags(&site), [false, true]);
        confirm(&mut site, Some(repair));
        assert_eq!(flags(&site), [false, false]);
    }
}

#[test]
fn an_older_agent_confirms_an_export_with_its_generation() {
    let mut site = settled(Site::without_policy(STATE_VERSION));
    export(&mut site, "1");
    assert_eq!(flags(&site), [false, true]);
    confirm(&mut site, None);
    assert_eq!(flags(&site), [false, false]);
}

#[test]
fn the_end_of_a_rollout_needs_no_export() {
    let mut site = settled(site(CANARY));
    site.commit("v2");
    let number = export(&mut site, "0");
    confirm(&mut site, Some(number));
    site.work(900);
    describe(&mut site, "0");
    assert_eq!(flags(&site), [false, false], "{}", shown(&site));
}

/// Returns a site with an export in transit whose release the hub has rolled back, and the number of that export.
pub(in crate::rollouts::tests) fn with_rolled_back_export() -> (Site, ExportNumber) {
    let mut site = settled(site(CANARY));
    let before = header(&site, 2);
    site.commit("v2");
    let number = export(&mut site, "0");
    assert_eq!(shown(&site)["transitWarning"], Value::Null);
    let failed = status(&site, Degraded, 60);
    import(&mut site, before, failed).unwrap();
    (site, number)
}

#[test]
fn an_export_in_transit_is_named_once_its_release_is_rolled_back() {
    let (mut site, (epoch, sequence)) = with_rolled_back_export();
    let warning = shown(&site)["transitWarning"].to_string();
    assert!(
        warning.contains(&format!("export {epoch}.{sequence} carries revision commit-of-v2 of argocd/a")),
        "{warning}"
    );
    assert!(
        site.condition("a", "StatusOutdated")
            .contains("running revision commit-of-v2, and not the released revision commit-of-v1")
    );
    let newer = export(&mut site, "0");
    confirm(&mut site, Some(newer));
    assert_eq!(shown(&site)["transitWarning"], Value::Null);
}

#[test]
fn a_key_belongs_to_one_cluster_and_a_status_to_its_agent() {
    let mut site = settled(Site::without_policy(STATE_VERSION));
    let enrol = |site: &mut Site, key: &[u8]| {
        let replaces = site.state().cluster("a").unwrap().key;
        site.hub.apply(AirGapCommand::Enrol { cluster: "a".to_owned(), key: Digest::of(key), replaces }.into()).is_ok()
    };
    assert_eq!(site.state().key_refusal("a", Digest::of(b"b")), Some(KeyRefusal::OtherCluster));
    assert!(!site.state().has_details_of_replaced_agent(&app("a")));
    assert!(!enrol(&mut site, b"b") && enrol(&mut site, b"new"));
    assert!(site.state().has_details_of_replaced_agent(&app("a")));
    let status = site.state().object(&ObjectKey::application(&app("a"))).unwrap().value()["status"].clone();
    assert_eq!([&status["sync"]["status"], &status["health"]["status"]], [&json!("Unknown"); 2]);
    assert_eq!(site.state().key_refusal("a", Digest::of(b"a")), Some(KeyRefusal::Replaced));
    assert!(!enrol(&mut site, b"a"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(59), ..ProptestConfig::default() })]

    /// Exports and reports are lost, late or repeated while the root certificates change back and forth.
    #[test]
    fn an_up_to_date_site_has_the_current_description(events in prop::collection::vec((0..5_u8, 0..9_usize), 1..30)) {
        let mut site = air_gapped(Site::without_policy(STATE_VERSION), "14d");
        let (mut roots, mut exports, mut reports) = (0, Vec::new(), Vec::new());
        let mut imported: Option<(ExportNumber, usize)> = None;
        for (event, choice) in events {
            match event {
                0 => roots = choice % 2,
                1 => exports.push((export(&mut site, &roots.to_string()), roots)),
                2 => imported = imported.max(exports.iter().rev().nth(choice % 3).copied()),
                3 => reports.push(imported.map(|(number, _)| number).unwrap_or_default()),
                _ if reports.is_empty() => {}
                _ => {
                    let written = reports.drain(..=choice % reports.len()).next_back();
                    confirm(&mut site, written);
                }
            }
            describe(&mut site, &roots.to_string());
            if flags(&site) == [false, false] {
                prop_assert_eq!(imported.map(|(_, has)| has), Some(roots));
            }
        }
    }
}
