//! Pins the encoded bytes of every message between agent and hub. A difference means that two Windlass versions can no
//! longer communicate; append a new variant instead.
//!
//! `protocol/tests/golden/messages.txt` has one message per line: its name and its bytes in hexadecimal. Add a line for
//! each new variant (the failing test prints it), and never change a line.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;
use windlass_formats::{json::Json, time::Millis};
use windlass_model::{
    ids::{Digest, Epoch, Generation, Incarnation, NamespacedName, OperationId, Ordinal, ReceiptSeq},
    manifest::ResourceKey,
    permitted::{KindPattern, Permitted},
    status::{HealthStatus, OperationPhase, SyncStatus},
};
use windlass_protocol::{
    ask::{AskControl, AskFailure, AskReply, AskRequest, AskScope, LogQuery, ObjectChange, RequestedApplication},
    bandwidth::Bandwidth,
    checks::CheckResult,
    codec,
    message::{
        AgentControl, AgentEnrolment, Assignment, AssignmentPolicy, AssignmentReceipt, AttachedBlob, Automated,
        BlobEncoding, BlobReply, BlobRequest, BundleIndex, BundleRef, Cascade, ContentChecksum, Delta, DetailBase,
        Dismissal, EnrolReply, EnrolRequest, GoAway, Hello, HubControl, Occupancy, Operation, OperationReport, Receipt,
        ReceiptReply, ReceiptUpload, ReleaseHealth, ResourceRef, Retry, StreamOpen, Tombstone,
    },
    terminal::{TerminalId, TerminalInput, TerminalRequest},
};

const LIMIT: usize = 1 << 20;

/// A collector of golden lines, which also checks that each message survives a round trip.
struct Lines(Vec<String>);

impl Lines {
    fn add<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(&mut self, name: &str, message: &T) {
        let bytes = codec::to_bytes(message, LIMIT).unwrap();
        assert_eq!(&codec::from_bytes::<T>(&bytes, LIMIT).unwrap(), message, "{name}");
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        self.0.push(format!("{name} {hex}"));
    }
}

fn text(text: &str) -> String {
    text.to_owned()
}

fn application() -> NamespacedName {
    NamespacedName::new("argocd", "shop")
}

fn bundle(byte: u8) -> BundleRef {
    BundleRef::new(Digest([byte; 32]), text("abc"))
}

fn key() -> ResourceKey {
    ResourceKey { group: text("apps"), kind: text("Deployment"), namespace: text("shop"), name: text("web") }
}

fn assignment() -> Assignment {
    let pattern = KindPattern { group: text("*"), kind: text("Secret") };
    Assignment {
        application: application(),
        uid: text("u1"),
        tracking_name: text("shop"),
        namespace: text("shop"),
        target: Some(bundle(2)),
        released: Some(bundle(1)),
        last_good: None,
        ordinal: Ordinal(7),
        policy: AssignmentPolicy {
            automated: Some(Automated { prune: true, self_heal: true, allow_empty: false }),
            sync_options: vec![text("CreateNamespace=true")],
            ignore_differences: vec![Json(json!({"kind": "Deployment"}))],
            namespace_labels: vec![(text("team"), text("a"))],
            permitted: Permitted {
                project: text("default"),
                namespace_allow: Some(vec![pattern.clone()]),
                cluster_deny: vec![pattern],
                namespaces: vec![text("shop-*")],
                ..Permitted::default()
            },
            held: Some(text("window")),
            parameters: 9,
            ..AssignmentPolicy::default()
        },
        operation: Some(Operation {
            id: OperationId(3),
            bundle: Some(bundle(2)),
            prune: true,
            dry_run: false,
            force: false,
            resources: vec![key()],
            sync_options: Vec::new(),
            terminate: false,
            initiated_by: text("user:admin"),
            confirmed_deletions: None,
            ends_running: false,
        }),
    }
}

fn receipt() -> Receipt {
    Receipt::V1(AssignmentReceipt {
        application: application(),
        uid: text("u1"),
        ordinal: Ordinal(7),
        target: Some(Digest([2; 32])),
        applied: Some(Digest([1; 32])),
        sync: SyncStatus::OutOfSync,
        health: HealthStatus::Progressing,
        worst_health: HealthStatus::Degraded,
        message: text("waiting"),
        operation: Some(OperationReport {
            id: Some(OperationId(3)),
            bundle: Digest([2; 32]),
            phase: OperationPhase::Running,
            message: String::new(),
            started_at: Millis(1_000),
            finished_at: None,
            retries: 1,
            code: None,
        }),
        detail: Some(Digest([4; 32])),
        observed_at: Millis(2_000),
        health_of_existing: None,
    })
}

fn from_agent(lines: &mut Lines) {
    let hello =
        Hello { version_min: 1, version_max: 1, capabilities: vec![text("a")], software: text("windlass-agent/0.1.0") };
    for (name, open) in [
        ("stream.enrol", StreamOpen::Enrol),
        ("stream.control", StreamOpen::Control),
        ("stream.blobs", StreamOpen::Blobs),
        ("stream.receipts", StreamOpen::Receipts),
    ] {
        lines.add(name, &open);
    }
    lines.add("agent.hello", &AgentControl::Hello { hello, incarnation: Incarnation(5) });
    lines.add("agent.have", &AgentControl::Have { epoch: Epoch(2), generation: Generation(300) });
    lines.add("agent.facts", &AgentControl::Facts { facts: Json(json!({"version": "v1.36"})) });
    lines.add("agent.renew", &AgentControl::Renew { signing_request: vec![1, 2, 3] });
    lines.add("blobs.want", &BlobRequest::Want { digests: vec![Digest([1; 32])] });
    let (ended, uid) = (application(), text("u1"));
    let receipts = vec![
        (ReceiptSeq(1), receipt()),
        (ReceiptSeq(2), Receipt::Ended { application: ended.clone(), uid: uid.clone(), kept: String::new() }),
        (ReceiptSeq(3), Receipt::Orphaned { application: ended.clone(), uid: uid.clone() }),
        (ReceiptSeq(4), Receipt::EndFailed { application: ended, uid, message: text("forbidden") }),
    ];
    lines.add("receipts.receipts", &ReceiptUpload::Receipts { receipts });
    let detail = ReceiptUpload::Detail { digest: Digest([4; 32]), offset: 0, total: 2, content: vec![7, 8] };
    lines.add("receipts.detail", &detail);
    let (signing_request, software) = (vec![1, 2, 3], text("windlass-agent/0.1.0"));
    let first =
        EnrolRequest::V1 { token: text("wlj_x"), signing_request: signing_request.clone(), software: software.clone() };
    lines.add("enrol.v1", &first);
    let fleet = EnrolRequest::Fleet {
        token: text("wlf_x"),
        cluster: text("c1"),
        labels: [(text("a"), text("b"))].into(),
        signing_request: signing_request.clone(),
        software: software.clone(),
    };
    lines.add("enrol.fleet", &fleet);
    lines.add("enrol.renew", &EnrolRequest::Renew { cluster_uid: text("c1"), signing_request, software });
}

fn from_hub(lines: &mut Lines) {
    let hello =
        Hello { version_min: 1, version_max: 2, capabilities: Vec::new(), software: text("windlass-hub/0.1.0") };
    lines.add("hub.hello", &HubControl::Hello { hello, hub: 3, epoch: Epoch(2) });
    lines.add("hub.refused", &HubControl::Refused { reason: text("revoked"), retry: Retry::Never });
    let tombstone = Tombstone { application: application(), uid: text("u0"), cascade: Cascade::Background };
    let delta = Delta {
        epoch: Epoch(2),
        from: Generation(1),
        to: Generation(300),
        assignments: vec![assignment()],
        tombstones: vec![tombstone],
        known: Some(vec![application()]),
        complete: true,
    };
    lines.add("hub.desired", &HubControl::Desired(delta));
    for (name, reason) in [
        ("hub.go-away.no-quorum", GoAway::NoQuorum),
        ("hub.go-away.drain", GoAway::Drain),
        ("hub.go-away.rebalance", GoAway::Rebalance),
    ] {
        lines.add(name, &HubControl::GoAway { reason });
    }
    lines.add("hub.certificate", &HubControl::Certificate { chain: text("PEM") });
    lines.add("hub.trust", &HubControl::Trust { roots: text("PEM"), hubs: vec![text("hub:7443")] });
    lines.add("hub.refresh", &HubControl::Refresh { application: application(), hard: true });
    lines.add("blobs.chunk", &BlobReply::Chunk { digest: Digest([1; 32]), offset: 1, total: 3, content: vec![9, 9] });
    lines.add("blobs.unavailable", &BlobReply::Unavailable { digest: Digest([1; 32]) });
    lines.add("receipts.committed", &ReceiptReply::Committed { up_to: ReceiptSeq(4) });
    lines.add("receipts.busy", &ReceiptReply::Busy);
    let enrolled = AgentEnrolment {
        cluster: text("east"),
        cluster_uid: text("c1"),
        chain: text("PEM"),
        roots: text("PEM"),
        hubs: vec![text("hub:7443")],
    };
    lines.add("enrol.accepted", &EnrolReply::Accepted(enrolled));
    lines.add("enrol.refused", &EnrolReply::Refused { reason: text("unknown"), retry: Retry::Later });
    let resource = ResourceRef { key: key(), digest: Digest([1; 32]), size: 120, sealed: true };
    lines.add("bundle.index", &BundleIndex::V1 { resources: vec![resource] });
}

fn questions(lines: &mut Lines) {
    let of = RequestedApplication { application: application(), uid: text("u1") };
    let query = LogQuery {
        object: key(),
        pod: text("web-1"),
        container: text("main"),
        follow: true,
        tail_lines: Some(10),
        since_seconds: Some(60),
        since_time: Some(text("2026-01-01T00:00:00Z")),
        previous: false,
        filter: text("!debug"),
    };
    lines.add("ask.logs", &AskRequest::Logs { of: of.clone(), query });
    lines.add("ask.events", &AskRequest::Events { of: of.clone(), object: key(), uid: text("u2") });
    lines.add("ask.live", &AskRequest::Live { of: of.clone(), keys: vec![key()] });
    lines.add("ask.actions", &AskRequest::Actions { of: of.clone(), object: key() });
    let parameters = vec![(text("replicas"), text("3"))];
    let (action, subject) = (text("scale"), text("user:admin"));
    lines.add("ask.act", &AskRequest::Act { of, object: key(), action, parameters, subject });
    lines.add("ask.more", &AskControl::More { parts: 3 });
    lines.add("answer.accepted", &AskReply::Accepted);
    lines.add("answer.part", &AskReply::Part { content: b"{}\n".to_vec() });
    lines.add("answer.end", &AskReply::End);
    for (name, reason) in [
        ("not-found", AskFailure::NotFound),
        ("invalid", AskFailure::Invalid),
        ("limit", AskFailure::Limit),
        ("forbidden", AskFailure::Forbidden),
        ("conflict", AskFailure::Conflict),
        ("unavailable", AskFailure::Unavailable),
        ("timeout", AskFailure::Timeout),
        ("unreachable", AskFailure::Unreachable),
        ("too-old", AskFailure::TooOld),
    ] {
        lines.add(&format!("answer.failed.{name}"), &AskReply::Failed { reason, message: text("why") });
    }
}

/// Adds the variants that were introduced after the first Windlass version.
fn added(lines: &mut Lines) {
    let part = HubControl::Rules { digest: Digest([5; 32]), offset: 0, total: 2, content: b"{}".to_vec() };
    lines.add("hub.rules", &part);
    let of = RequestedApplication { application: application(), uid: text("u1") };
    lines.add("ask.tree", &AskRequest::Tree { of: of.clone() });
    let scope = AskScope { permitted: Permitted::default(), user: Some(text("deployer")) };
    lines.add("ask.scope", &AskRequest::Scope { of: of.clone(), scope });
    lines.add("ask.mirror", &AskRequest::MirroredSecrets { namespace: text("argocd") });
    for (name, change) in [
        ("delete", ObjectChange::Delete { orphan: true, force: false }),
        ("merge", ObjectChange::Merge { patch: text("{}") }),
        ("strategic", ObjectChange::Strategic { patch: text("{}") }),
        ("operations", ObjectChange::Operations { patch: text("[]") }),
    ] {
        let (of, subject) = (of.clone(), text("user:admin"));
        lines.add(&format!("ask.change.{name}"), &AskRequest::Change { of, object: key(), change, subject });
    }
    for (name, answer) in [
        ("values", CheckResult::Values { lowest: text("0.1"), highest: text("0.2") }),
        ("status", CheckResult::Status(204)),
        ("no-data", CheckResult::NoData),
        ("unanswered", CheckResult::Unanswered(text("why"))),
    ] {
        let (uid, check) = (text("u1"), text("errors"));
        let receipt = Receipt::Checked { application: application(), uid, ordinal: Ordinal(7), check, answer };
        lines.add(
            &format!("receipts.checked.{name}"),
            &ReceiptUpload::Receipts { receipts: vec![(ReceiptSeq(1), receipt)] },
        );
    }
    let (health, new_health) = (HealthStatus::Degraded, HealthStatus::Healthy);
    let release = ReleaseHealth {
        health,
        worst_health: health,
        new_health,
        message: text("why"),
        is_unconfirmed: false,
        is_suspended: false,
        unapproved_swap: None,
    };
    let receipt = Receipt::of(receipt().assignment().cloned().expect("it is of an assignment"), Some(release));
    lines.add("receipts.v2", &ReceiptUpload::Receipts { receipts: vec![(ReceiptSeq(1), receipt)] });
    lines.add("hub.time", &HubControl::Time { now: Millis(2_000) });
}

fn dismissals(lines: &mut Lines) {
    let newest = Incarnation(5);
    for (name, dismissal) in [
        ("revoked", Dismissal::Revoked),
        ("removed", Dismissal::Removed),
        ("outdated-certificate", Dismissal::OutdatedCertificate),
        ("superseded", Dismissal::Superseded { newest }),
        ("standby.vacant", Dismissal::Standby { newest, occupancy: Occupancy::Vacant }),
        ("standby.active", Dismissal::Standby { newest, occupancy: Occupancy::Active }),
        ("standby.blocked", Dismissal::Standby { newest, occupancy: Occupancy::Blocked }),
    ] {
        lines.add(&format!("hub.dismissed.{name}"), &HubControl::Dismissed(dismissal));
    }
}

fn compressed(lines: &mut Lines) {
    lines.add("agent.compressed", &AgentControl::Compressed { frame: vec![7, 8] });
    lines.add("hub.compressed", &HubControl::Compressed { frame: vec![7, 8] });
    lines.add("hub.bandwidth", &HubControl::Bandwidth(Some(Bandwidth(64_000))));
    lines.add("receipts.compressed", &ReceiptUpload::Compressed { frame: vec![7, 8] });
    let base = Some(DetailBase { digest: Digest([4; 32]), proof: [5; 16] });
    lines.add("receipts.compressed-detail", &ReceiptUpload::CompressedDetail { base, frame: vec![7, 8] });
}

fn downloads(lines: &mut Lines) {
    use windlass_protocol::message::{BlobPart, DeltaBase, FetchRequest, ResumeOffset, WantedBlob};

    let (epoch, generation) = (Epoch(2), Generation(3));
    lines.add("agent.received", &AgentControl::Received { epoch, generation });
    lines.add("agent.stored", &AgentControl::Stored { epoch, generation });
    let (digest, checksum) = (Digest([1; 32]), ContentChecksum([3; 16]));
    let base = Some(DeltaBase { digest: Digest([2; 32]), proof: ContentChecksum([4; 16]) });
    let blobs = vec![WantedBlob { digest, base, resume: Some(ResumeOffset { checksum, offset: 5 }) }];
    lines.add("blobs.fetch", &BlobRequest::Fetch(FetchRequest { blobs, bytes_max: 6 }));
    let encoding = BlobEncoding { checksum, size: 7, base: Some(Digest([2; 32])) };
    lines.add("blobs.part", &BlobReply::Part(BlobPart { digest, encoding, offset: 5, content: vec![9, 9] }));
    lines.add("blobs.end", &BlobReply::End);
}

fn terminals(lines: &mut Lines) {
    let (of, id) = (RequestedApplication { application: application(), uid: text("u1") }, TerminalId([1; 16]));
    lines.add("ask.search", &AskRequest::SearchLogs { of: of.clone(), query: LogQuery::default() });
    let request =
        TerminalRequest { id, pod: key(), container: text("c"), shells: vec![text("sh")], subject: text("s") };
    lines.add("ask.terminal", &AskRequest::Terminal { of: of.clone(), request });
    let inputs = vec![TerminalInput::Keys(text("a")), TerminalInput::Resize { columns: 80, rows: 24 }];
    lines.add("ask.input", &AskRequest::TerminalInput { of, id, inputs });
}

fn selections(lines: &mut Lines) {
    use windlass_protocol::ask::{ResourceSelection, ResourceView};

    let of = RequestedApplication { application: application(), uid: text("u1") };
    let selection = ResourceSelection { view: ResourceView::Summary, ..ResourceSelection::of_keys([key()]) };
    lines.add("ask.resources", &AskRequest::Resources { of, selection });
}

fn histories(lines: &mut Lines) {
    use windlass_protocol::history::{HistoryMark, RunningReport};

    lines.add("hub.mark", &HubControl::Mark(HistoryMark { epoch: Epoch(2), generation: Generation(3), tag: 4 }));
    lines.add("hub.list", &HubControl::ListReleases);
    let encoding = BlobEncoding { checksum: ContentChecksum([2; 16]), size: 1, base: None };
    let attached = AttachedBlob { digest: Digest([1; 32]), encoding, frame: vec![3] };
    lines.add("hub.attached", &HubControl::Attached(vec![attached]));
    lines.add("agent.releases", &AgentControl::Releases(RunningReport::Applications(Vec::new())));
    lines.add("agent.listed", &AgentControl::Releases(RunningReport::Complete(vec![application()])));
}

#[test]
fn no_message_has_changed_its_bytes() {
    let mut lines = Lines(Vec::new());
    from_agent(&mut lines);
    from_hub(&mut lines);
    questions(&mut lines);
    added(&mut lines);
    dismissals(&mut lines);
    compressed(&mut lines);
    downloads(&mut lines);
    terminals(&mut lines);
    histories(&mut lines);
    selections(&mut lines);
    let golden: Vec<&str> = include_str!("golden/messages.txt").lines().collect();
    for (number, line) in lines.0.iter().enumerate() {
        assert_eq!(Some(&line.as_str()), golden.get(number), "line {}:\n{line}", number + 1);
    }
    assert_eq!(golden.len(), lines.0.len(), "a message in the golden file is no longer tested");
}

#[test]
fn conditions_are_read_back_from_records() {
    use windlass_model::status::Condition;

    let condition = Condition::new("SyncError", "why");
    for condition in [condition.clone(), Condition { last_transition_time: Some("now".to_owned()), ..condition }] {
        let bytes = codec::to_bytes(&condition, 1024).unwrap();
        assert_eq!(codec::from_bytes::<Condition>(&bytes, 1024).unwrap(), condition);
    }
}
