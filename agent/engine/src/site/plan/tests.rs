//! Tests that a plan describes what the site runs, and not what it has stored.

use windlass_model::resource::BY_STEP_OPTION;
use windlass_protocol::message::Automated;

use super::*;
use crate::site::{ReleaseTrial, SiteRollback, SiteVersion};

fn bundle(revision: &str) -> Option<BundleRef> {
    Some(BundleRef::new(Digest::of(revision.as_bytes()), revision.to_owned()))
}

fn tombstone() -> Tombstone {
    Tombstone { application: NamespacedName::new("argocd", "a"), uid: "u".to_owned(), cascade: Cascade::Background }
}

fn manual(revision: &str) -> Assignment {
    let mut assignment = Assignment { released: bundle(revision), ..tombstone().assignment() };
    assignment.policy.automated = None;
    assignment
}

fn automated(revision: &str) -> Assignment {
    let mut assignment = manual(revision);
    assignment.policy.automated = Some(Automated { prune: false, self_heal: true, allow_empty: false });
    assignment
}

fn with_sync(assignment: Assignment, sync_options: &[&str]) -> Assignment {
    let operation = Operation {
        id: OperationId(1),
        bundle: None,
        prune: false,
        dry_run: false,
        force: false,
        resources: Vec::new(),
        sync_options: sync_options.iter().map(|option| (*option).to_owned()).collect(),
        terminate: false,
        initiated_by: "ann".to_owned(),
        confirmed_deletions: None,
        ends_running: false,
    };
    Assignment { operation: Some(operation), ..assignment }
}

fn rules(own: ApplicationRules) -> ClusterRules {
    let own = ApplicationRules { uid: "u".to_owned(), ..own };
    ClusterRules { applications: BTreeMap::from([("argocd/a".to_owned(), own)]), ..ClusterRules::default() }
}

fn paused() -> ApplicationRules {
    ApplicationRules { skip_reconcile: true, ..ApplicationRules::default() }
}

/// Returns a site that runs `v1`, and has stored an assignment and its rules.
fn site(stored: Assignment, own: ApplicationRules) -> SiteSnapshot {
    let progress = SiteProgress { applied: bundle("v1"), ..SiteProgress::default() };
    SiteSnapshot { rules: rules(own), applications: vec![(stored, progress)], ..SiteSnapshot::default() }
}

/// Returns the plan, after checking that the hub computes the same one from a report.
fn plan(site: &SiteSnapshot, desired: &Delta, own: &ApplicationRules) -> String {
    let reported: SiteSnapshot = serde_json::from_value(serde_json::to_value(site).unwrap()).unwrap();
    let [at_site, at_hub] = [site, &reported]
        .map(|site| ImportEffects::new(site, desired, rules(own.clone()), &SiteTrust::new("", &[])).lines());
    assert_eq!(at_site, at_hub);
    at_site.concat().replace("argocd/a: ", "")
}

fn update(site: &SiteSnapshot, new: Assignment, own: &ApplicationRules) -> String {
    plan(site, &Delta { assignments: vec![new], ..Delta::default() }, own)
}

#[test]
fn a_release_is_listed_by_the_import_that_ends_its_freeze_or_pause() {
    let running = ApplicationRules::default();
    let freeze = Some(FreezeRules { ordinal: automated("v2").ordinal, ..FreezeRules::default() });
    let frozen = ApplicationRules { freeze, ..ApplicationRules::default() };
    let waiting = update(&site(automated("v1"), running.clone()), automated("v2"), &frozen);
    assert_eq!(waiting, "revision v1 -> v2; waits for the end of the freeze");
    let [thawed, resumed] =
        [frozen, paused()].map(|own| update(&site(automated("v2"), own), automated("v2"), &running));
    assert_eq!(thawed, "no longer frozen; revision v1 -> v2");
    assert_eq!(resumed, "revision v1 -> v2; no longer paused");
}

#[test]
fn a_release_is_listed_by_the_import_that_starts_its_sync() {
    let own = ApplicationRules::default();
    let waiting = update(&site(manual("v1"), own.clone()), manual("v2"), &own);
    assert_eq!(waiting, "revision v1 -> v2; waits for a manual sync");
    let stored = site(manual("v2"), own.clone());
    assert_eq!(update(&stored, manual("v2"), &own), "");
    assert_eq!(update(&stored, with_sync(manual("v2"), &[]), &own), "revision v1 -> v2; sync requested by ann");
    assert_eq!(update(&stored, automated("v2"), &own), "revision v1 -> v2; settings changed");
}

#[test]
fn a_new_namespace_is_named_with_its_deletions() {
    let own = ApplicationRules::default();
    let [old, new] = ["shop", "mall"].map(|name| Assignment { namespace: name.to_owned(), ..automated("v1") });
    let listed = update(&site(old, own.clone()), new, &own);
    assert_eq!(listed, "namespace shop -> mall, so a sync that prunes deletes its resources and data in shop");
}

#[test]
fn automated_sync_follows_a_requested_sync_of_another_revision() {
    let own = ApplicationRules::default();
    let [automated, manual] = [automated, manual].map(|release| {
        let mut new = with_sync(release("v2"), &[]);
        new.operation.as_mut().unwrap().bundle = bundle("v0");
        update(&site(release("v1"), own.clone()), new, &own)
    });
    assert_eq!(automated, "revision v1 -> v2; sync requested by ann, which first applies v0");
    assert_eq!(manual, "revision v1 -> v0; sync requested by ann");
}

#[test]
fn a_failed_sync_is_neither_taken_as_applied_nor_as_harmless() {
    let own = ApplicationRules::default();
    let mut failed = site(automated("v2"), own.clone());
    failed.applications[0].1.begun = digest(bundle("v2").as_ref());
    assert_eq!(update(&failed, automated("v2"), &own), "");
    assert_eq!(update(&failed, automated("v1"), &own), "replaces the unfinished sync of v2");
    assert_eq!(update(&failed, automated("v3"), &own), "revision v1 -> v3; replaces the unfinished sync of v2");
    assert_eq!(update(&failed, with_sync(automated("v2"), &[]), &own), "revision v1 -> v2; sync requested by ann");
}

#[test]
fn only_other_manifests_or_a_users_sync_end_a_rollback() {
    let own = ApplicationRules::default();
    let mut rolled_back = site(automated("v2"), own.clone());
    let (at, operation) = Default::default();
    rolled_back.applications[0].1.releases = Some(SiteReleases {
        ordinal: automated("v2").ordinal,
        current: SiteVersion::of(&automated("v2")).unwrap(),
        import: Default::default(),
        trial: ReleaseTrial::Unhealthy,
        confirmation: None,
        previous: SiteVersion::of(&automated("v1")),
        rollback: Some(SiteRollback {
            reason: String::new(),
            at,
            operation,
            sequence: 0,
            is_requested: false,
            precedes_sync: false,
        }),
    });
    let listed = |new: Assignment| update(&rolled_back, Assignment { ordinal: new.ordinal.next(), ..new }, &own);
    assert_eq!(listed(automated("v2")), "stays rolled back to v1 at the site");
    assert_eq!(listed(with_sync(automated("v2"), &[BY_STEP_OPTION])), "stays rolled back to v1 at the site");
    assert_eq!(listed(automated("v3")), "revision v1 -> v3; ends the rollback at the site");
    let requested = listed(with_sync(automated("v2"), &[]));
    assert_eq!(requested, "revision v1 -> v2; sync requested by ann; ends the rollback at the site");

    let mut stopped = rolled_back.clone();
    stopped.applications[0].0 = automated("v3");
    assert_eq!(update(&stopped, automated("v2"), &own), "stays rolled back to v1 at the site");
    rolled_back.applications[0].1.kept = vec!["claim".to_owned()];
    assert_eq!(update(&rolled_back, automated("v1"), &own), "ends the rollback at the site; may prune the kept claim");
    rolled_back.applications[0].1.applied = bundle("v2");
    assert_eq!(update(&rolled_back, automated("v2"), &own), "revision v2 -> v1; stays rolled back to v1 at the site");
}

#[test]
fn a_deletion_is_listed_when_it_arrives_and_when_its_pause_ends() {
    let (desired, own) = (Delta { tombstones: vec![tombstone()], ..Delta::default() }, ApplicationRules::default());
    assert_eq!(plan(&SiteSnapshot::default(), &desired, &own), "deleted with its resources");
    let deleting = |own| SiteSnapshot { tombstones: vec![tombstone()], ..site(automated("v1"), own) };
    assert_eq!(plan(&deleting(own.clone()), &desired, &own), "");
    assert_eq!(plan(&deleting(paused()), &desired, &own), "deleted with its resources; no longer paused");
}
