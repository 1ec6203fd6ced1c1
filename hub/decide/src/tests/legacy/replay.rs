//! Replays the logs that a release has recorded from Rollouts of state versions 5 and 6.
//!
//! `tests/data/legacy/README.md` describes the format.

use std::{fs, path::PathBuf};

use windlass_hub_core::{Envelope, snapshot};
use windlass_protocol::codec;

use super::*;

/// The maximum size of a decompressed log, and of each of its records.
const BYTES_MAX: usize = 256 << 20;

/// The progress of one replay.
#[derive(Default)]
struct Replay {
    state: State,
    /// Every state so far, by its number.
    states: Vec<State>,
    /// The number of the current state.
    current: usize,
    case: String,
    /// The last command and its result.
    last: Option<(Command, Result<Reply, Rejection>)>,
}

/// Removes a length-prefixed field from the start of `bytes`.
fn take_field<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let (length, rest) = bytes.split_first_chunk().unwrap();
    let (field, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
    *bytes = rest;
    field
}

impl Replay {
    fn run(&mut self, tag: u8, mut payload: &[u8]) {
        match tag {
            b'C' => {
                self.case = String::from_utf8(payload.to_vec()).unwrap();
                self.resume(0);
            }
            b'G' => self.resume(u32::from_le_bytes(payload.try_into().unwrap()) as usize),
            b'S' => {
                let records = std::iter::from_fn(|| (!payload.is_empty()).then(|| take_field(&mut payload)));
                self.state = snapshot::read(records).unwrap();
                self.number_state();
            }
            b'A' | b'P' => self.apply(codec::from_bytes(payload, BYTES_MAX).unwrap()),
            b'R' => {
                let recorded = codec::from_bytes(payload, BYTES_MAX).unwrap();
                assert_eq!(self.last.as_ref().unwrap().1, recorded, "the result differs: {self}");
            }
            b'H' => assert!(snapshot::hash(&self.state).0.starts_with(payload), "the state hash differs: {self}"),
            b'I' | b'O' | b'V' => {}
            _ => panic!("unknown record {tag}: {self}"),
        }
    }

    fn resume(&mut self, number: usize) {
        (self.state, self.current, self.last) = (self.states[number].clone(), number, None);
    }

    fn number_state(&mut self) {
        self.current = self.states.len();
        self.states.push(self.state.clone());
    }

    fn apply(&mut self, envelope: Envelope) {
        let result = self.state.apply(&envelope).result;
        self.last = Some((envelope.command, result));
        self.number_state();
    }
}

impl std::fmt::Display for Replay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "case {}, state {}", self.case, self.current)?;
        self.last.iter().try_for_each(|(command, _)| write!(f, ", after {command:?}"))
    }
}

impl Drop for Replay {
    /// Names the case also if a panic comes from the code under test.
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the replay stopped in {self}");
        }
    }
}

fn path(name: &str) -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    PathBuf::from(package).join("../../tests/data/legacy").join(name)
}

/// Replays a log, and returns its states.
fn replay(name: &str) -> Vec<State> {
    let log = windlass_compression::decompress(&fs::read(path(name)).unwrap(), BYTES_MAX).unwrap();
    let (mut replay, mut rest) = (Replay::default(), log.as_slice());
    replay.number_state();
    while let Some(tag) = rest.split_off_first() {
        replay.run(*tag, take_field(&mut rest));
    }
    std::mem::take(&mut replay.states)
}

#[test]
fn rollouts_of_four_applications_replay_as_recorded() {
    assert_eq!(replay("rollouts.log.zst").len(), 14_852);
}

#[test]
fn rollouts_to_many_clusters_replay_as_recorded() {
    assert_eq!(replay("many-clusters.log.zst").len(), 2_586);
}

/// Raises a copy of a state to each of `versions`, and describes the result without the counters of applied commands.
fn raised(state: &State, versions: impl Iterator<Item = u32>) -> Vec<String> {
    let meta = state.meta();
    let mut hub = Hub { state: state.clone(), requests: u64::MAX / 2, clock: meta.wall, ..Hub::default() };
    versions.for_each(|version| drop(hub.apply_alone(Command::RaiseVersion { version }).unwrap()));
    let (state, mut lines) = (&hub.state, Vec::new());
    for (_, record) in windlass_model::resource::KINDS.iter().flat_map(|info| state.objects(info.kind, None)) {
        let mut object = record.value();
        object["metadata"]["resourceVersion"].take();
        lines.push(object.to_string());
    }
    lines.extend(state.assignments().map(|(name, record)| format!("{name} {:?}", record.assignment(name))));
    lines.extend(state.ledger().scopes().map(|(id, scope)| format!("{id:?} {:?}", scope.tracks().collect::<Vec<_>>())));
    for (_, scope) in state.ledger().scopes() {
        lines.extend(scope.rollouts().map(|(id, it)| format!("{it:?} {:?}", scope.members(id).collect::<Vec<_>>())));
    }
    lines.extend(state.internals().quarantined.iter().map(|entry| format!("{entry:?}")));
    // A mark has the version that the raise started from, and only counts as outdated or not.
    for (name, mark) in state.internals().renderings.iter() {
        lines.push(format!("{name} {} {:?} {}", mark.uid, mark.held, mark.version < STATE_VERSION));
    }
    lines
}

#[test]
fn one_raise_to_the_current_version_equals_a_raise_to_each_version() {
    let states = replay("many-clusters.log.zst");
    for (number, state) in states.iter().enumerate().skip(20).step_by(100) {
        let steps = state.meta().version + 1..=STATE_VERSION;
        let (at_once, in_steps) = (raised(state, [STATE_VERSION].into_iter()), raised(state, steps));
        assert_eq!(at_once.len(), in_steps.len(), "state {number}");
        at_once.iter().zip(&in_steps).for_each(|(one, other)| assert_eq!(one, other, "state {number}"));
    }
}
