//! Tests that the log encoding is stable and that no input makes the decoder panic.

use super::*;

fn id(term: u64, node: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, node), index)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn membership() -> Membership {
    let peer = |name: &str| Peer { name: name.into(), address: format!("{name}:7444") };
    let nodes = BTreeMap::from([(1, peer("a")), (2, peer("b"))]);
    Membership::new(vec![BTreeSet::from([1])], nodes)
}

fn entries() -> Vec<(Entry, &'static str)> {
    let entry = |payload| Entry { log_id: id(2, 3, 4), payload };
    let commands = Commands(vec![Arc::from(b"ab".as_slice()), Arc::from(b"".as_slice())]);
    let start = "01000000000000000200000000000000030000000000000004";
    assert_eq!(start.len(), 50);
    vec![
        (entry(EntryPayload::Blank), "0100000000000000020000000000000003000000000000000400"),
        (
            entry(EntryPayload::Normal(commands)),
            "01000000000000000200000000000000030000000000000004010000000200000002616200000000",
        ),
        (
            entry(EntryPayload::Membership(membership())),
            "01000000000000000200000000000000030000000000000004020000000100000001000000000000000100000002\
             0000000000000001000000016100000006613a37343434000000000000000200000001620000000662\
             3a37343434",
        ),
    ]
}

#[test]
fn entries_have_their_golden_bytes() {
    for (entry, golden) in entries() {
        let bytes = encode_entry(&entry);
        assert_eq!(hex(&bytes), golden.replace(' ', ""));
        assert_eq!(decode_entry(&bytes).unwrap(), entry);
    }
}

#[test]
fn votes_and_positions_have_their_golden_bytes() {
    let vote = Vote::new_committed(5, 6);
    assert_eq!(hex(&encode_vote(&vote)), "010000000000000005000000000000000601");
    assert_eq!(decode_vote(&encode_vote(&vote)).unwrap(), vote);
    let vote = Vote::new(5, 6);
    assert_eq!(decode_vote(&encode_vote(&vote)).unwrap(), vote);
    assert_eq!(hex(&encode_log_id(None)), "0100");
    let position = encode_log_id(Some(&id(1, 2, 3)));
    assert_eq!(hex(&position), "0101000000000000000100000000000000020000000000000003");
    assert_eq!(decode_log_id(&position).unwrap(), Some(id(1, 2, 3)));
}

#[test]
fn truncated_or_corrupt_entries_never_cause_a_panic() {
    for (entry, _) in entries() {
        let bytes = encode_entry(&entry);
        for cut in 0..bytes.len() {
            assert_eq!(decode_entry(&bytes[..cut]).unwrap_err(), DecodeError("log entry"));
        }
        for at in 0..bytes.len() {
            for value in [0, 1, 0x7f, 0xff] {
                let mut changed = bytes.clone();
                changed[at] = value;
                // Some changes decode to a different valid entry. The record checksum detects those.
                drop(decode_entry(&changed));
            }
        }
        let longer = [bytes, vec![0]].concat();
        assert!(decode_entry(&longer).is_err());
    }
}
