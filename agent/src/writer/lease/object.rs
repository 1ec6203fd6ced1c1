//! Converts between a [`LeaseRecord`] and a `coordination.k8s.io/v1` Lease.

use serde_json::{Value, json};
use windlass_engine::writer::{lease::LeaseRecord, stamp::CheckpointStamp};
use windlass_formats::{json, time::Millis};
use windlass_model::ids::{Epoch, Generation};

use crate::cluster::Target;

const CLUSTER: [&str; 3] = ["metadata", "annotations", "windlass.io/cluster-uid"];
const EPOCH: [&str; 3] = ["metadata", "annotations", "windlass.io/epoch"];
const GENERATION: [&str; 3] = ["metadata", "annotations", "windlass.io/generation"];
const STAMP: [&str; 3] = ["metadata", "annotations", "windlass.io/checkpoint"];
const HOLDER_BEHIND: [&str; 3] = ["metadata", "annotations", "windlass.io/holder-behind"];
const SUCCESSOR: [&str; 3] = ["metadata", "annotations", "windlass.io/successor"];
const POD_TEMPLATE: [&str; 3] = ["metadata", "annotations", "windlass.io/holder-pod-template"];
const PASSED_TRIAL: [&str; 3] = ["metadata", "annotations", "windlass.io/holder-passed-trial"];
const HOLDER: [&str; 2] = ["spec", "holderIdentity"];
const RENEWED: [&str; 2] = ["spec", "renewTime"];
const DURATION: [&str; 2] = ["spec", "leaseDurationSeconds"];
const TRANSITIONS: [&str; 2] = ["spec", "leaseTransitions"];

/// Returns a Lease without a holder.
pub(super) fn empty(target: &Target) -> Value {
    json!({
        "apiVersion": target.resource.api_version(), "kind": target.resource.kind,
        "metadata": {
            "name": target.name, "namespace": target.namespace,
            "labels": {"app.kubernetes.io/name": "windlass-agent", "app.kubernetes.io/part-of": "windlass"},
        },
    })
}

pub(super) fn read(lease: &Value) -> LeaseRecord {
    let optional = |path: &[&str]| Some(json::text(lease, path)).filter(|text| !text.is_empty()).map(str::to_owned);
    let number = |path: &[&str]| json::text(lease, path).parse().unwrap_or(0);
    LeaseRecord {
        cluster: optional(&CLUSTER),
        holder: optional(&HOLDER),
        renewed: json::text(lease, &RENEWED).to_owned(),
        duration: Millis::from_secs(json::at(lease, &DURATION).and_then(Value::as_u64).unwrap_or(0)),
        position: (Epoch(number(&EPOCH)), Generation(number(&GENERATION))),
        stamp: read_stamp(lease),
        is_holder_behind: json::text(lease, &HOLDER_BEHIND) == "true",
        successor: optional(&SUCCESSOR),
        pod_template: optional(&POD_TEMPLATE),
        has_passed_trial: json::text(lease, &PASSED_TRIAL) == "true",
    }
}

/// Returns `lease` with the content of `record`. Its other fields, including `resourceVersion`, stay.
pub(super) fn write(mut lease: Value, record: &LeaseRecord) -> Value {
    if record.holder.as_deref().is_some_and(|holder| holder != json::text(&lease, &HOLDER)) {
        let transitions = json::at(&lease, &TRANSITIONS).and_then(Value::as_u64).map_or(0, |count| count + 1);
        json::set(&mut lease, &TRANSITIONS, transitions.into());
        json::set(&mut lease, &["spec", "acquireTime"], record.renewed.as_str().into());
    }
    let fields: [(&[&str], Option<Value>); 11] = [
        (&CLUSTER, record.cluster.as_deref().map(Value::from)),
        (&HOLDER, record.holder.as_deref().map(Value::from)),
        (&RENEWED, (!record.renewed.is_empty()).then(|| record.renewed.as_str().into())),
        (&DURATION, Some(record.duration.as_secs().max(1).into())),
        (&EPOCH, Some(record.position.0.to_string().into())),
        (&GENERATION, Some(record.position.1.to_string().into())),
        (&STAMP, record.stamp.map(|stamp| format_stamp(&lease, stamp).into())),
        (&HOLDER_BEHIND, record.is_holder_behind.then(|| "true".into())),
        (&SUCCESSOR, record.successor.as_deref().map(Value::from)),
        (&POD_TEMPLATE, record.pod_template.as_deref().map(Value::from)),
        (&PASSED_TRIAL, record.has_passed_trial.then(|| "true".into())),
    ];
    for (path, value) in fields {
        match value {
            Some(value) => json::set(&mut lease, path, value),
            None => drop(json::remove(&mut lease, path)),
        }
    }
    lease
}

/// Returns the stamp as `TRANSITIONS/LINEAGE/REVISION/CONTENT`. An agent that predates stamps keeps the annotation when
/// it takes over, but it counts the transition, which invalidates the stamp.
fn format_stamp(lease: &Value, CheckpointStamp { lineage, revision, content }: CheckpointStamp) -> String {
    let content = content.map_or_else(|| "partial".to_owned(), |digest| digest.to_string());
    format!("{}/{lineage}/{revision}/{content}", transitions(lease))
}

fn read_stamp(lease: &Value) -> Option<CheckpointStamp> {
    let mut parts = json::text(lease, &STAMP).split('/');
    let mut number = || parts.next()?.parse::<u64>().ok();
    let (written_at, lineage, revision) = (number()?, number()?, number()?);
    let content = parts.next()?.parse().ok();
    (written_at == transitions(lease)).then_some(CheckpointStamp { lineage, revision, content })
}

fn transitions(lease: &Value) -> u64 {
    json::at(lease, &TRANSITIONS).and_then(Value::as_u64).unwrap_or(0)
}

/// Returns a time in the format of a Lease, which has microseconds.
pub(super) fn timestamp(time: Millis) -> String {
    format!("{}.{:03}000Z", time.rfc3339().trim_end_matches('Z'), time.0 % 1_000)
}

#[cfg(test)]
mod tests {
    use windlass_model::ids::Digest;

    use super::*;

    #[test]
    fn a_takeover_keeps_the_stamp_unless_the_new_holder_predates_stamps() {
        let stamp = Some(CheckpointStamp { lineage: 7, revision: 3, content: None });
        let record = |holder: &str| LeaseRecord { holder: Some(holder.to_owned()), stamp, ..LeaseRecord::default() };
        let mut lease = write(write(json!({}), &record("one")), &record("two"));
        assert_eq!(read(&lease).stamp, stamp);
        json::set(&mut lease, &TRANSITIONS, 2.into());
        assert_eq!(read(&lease).stamp, None);
    }

    #[test]
    fn a_record_survives_the_lease_and_other_fields_stay() {
        let held = LeaseRecord {
            cluster: Some("uid".to_owned()),
            holder: Some("one".to_owned()),
            renewed: timestamp(Millis(61_007)),
            duration: Millis::from_secs(13),
            position: (Epoch(2), Generation(40)),
            stamp: Some(CheckpointStamp { lineage: u64::MAX, revision: 3, content: Some(Digest::of(b"rules")) }),
            is_holder_behind: true,
            successor: Some("two".to_owned()),
            pod_template: Some("5d9c7b".to_owned()),
            has_passed_trial: true,
        };
        let lease = write(json!({"metadata": {"resourceVersion": "7"}}), &held);
        assert_eq!(read(&lease), held);
        assert_eq!(lease["spec"]["renewTime"], "1970-01-01T00:01:01.007000Z");
        let released = LeaseRecord { holder: None, is_holder_behind: false, successor: None, ..held };
        let lease = write(lease, &released);
        assert_eq!(read(&lease), released);
        assert_eq!(lease["metadata"]["resourceVersion"], "7");
    }
}
