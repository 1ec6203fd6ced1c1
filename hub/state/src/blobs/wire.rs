//! Wire format of blob requests between hubs. For compatibility, only append variants to these enums.

use serde::{Deserialize, Serialize};
use windlass_model::ids::Digest;

/// A blob request to another hub.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PeerBlobRequest {
    /// Makes the receiver store these blobs and lease them temporarily. It fetches missing ones from the sender.
    Hold { digests: Vec<Digest> },
    /// Requests as much of these blobs as fits into one response, in order, starting at `offset` in the first blob.
    Get { digests: Vec<Digest>, offset: u64 },
    /// Requests the number of blobs that the receiver's state references but its disk lacks.
    Complete,
    /// Does the same as `Hold`, and brings the content of some of the blobs.
    Push { digests: Vec<Digest>, details: Vec<PushedBlob> },
}

/// A detailed status report in a [`PeerBlobRequest::Push`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PushedBlob {
    pub(super) digest: Digest,
    #[serde(with = "windlass_protocol::codec::as_bytes")]
    pub(super) content: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PeerBlobResponse {
    Held,
    /// The content of the first requested blobs, in order. Only the last one can be incomplete.
    Pieces(Vec<Piece>),
    Complete {
        revision: u64,
        missing: u64,
        lost: u64,
    },
}

/// A blob or a chunk of a blob in a response to another hub.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Piece {
    /// The responding hub lacks the blob, or its copy is damaged.
    Absent,
    Part {
        /// Size of the complete blob in bytes.
        total: u64,
        #[serde(with = "windlass_protocol::codec::as_bytes")]
        content: Vec<u8>,
    },
}

/// Maximum blob content in one response. It limits memory use on both hubs and the time that one response occupies a
/// slow link.
pub(super) const PIECES_BYTES: usize = 1 << 20;
/// Maximum blob content in a [`PeerBlobRequest::Push`]. The receiver fetches the rest.
pub(super) const PUSH_BYTES_MAX: usize = 1 << 20;
/// Maximum number of digests in a [`PeerBlobRequest::Get`].
pub(super) const GET_DIGESTS_MAX: usize = 1_024;
/// Maximum number of digests in a [`PeerBlobRequest::Hold`].
pub(super) const HOLD_DIGESTS_MAX: usize = 4_096;
/// Maximum size of an encoded blob request or response.
pub(super) const MESSAGE_BYTES_MAX: usize = 2 << 20;

#[cfg(test)]
mod tests {
    use windlass_protocol::codec;

    use super::*;

    #[test]
    fn messages_have_their_golden_bytes() {
        let digest = Digest([7; 32]);
        let seven = [7; 32];
        let encode = |request: &PeerBlobRequest| codec::to_bytes(request, MESSAGE_BYTES_MAX).unwrap();
        assert_eq!(encode(&PeerBlobRequest::Hold { digests: vec![digest] }), [&[0, 1], seven.as_slice()].concat());
        let get = PeerBlobRequest::Get { digests: vec![digest], offset: 5 };
        assert_eq!(encode(&get), [&[1, 1], seven.as_slice(), &[5]].concat());
        assert_eq!(encode(&PeerBlobRequest::Complete), [2]);
        let push =
            PeerBlobRequest::Push { digests: vec![digest], details: vec![PushedBlob { digest, content: vec![9] }] };
        assert_eq!(encode(&push), [&[3, 1], seven.as_slice(), &[1], seven.as_slice(), &[1, 9]].concat());
        let encode = |answer: &PeerBlobResponse| codec::to_bytes(answer, MESSAGE_BYTES_MAX).unwrap();
        assert_eq!(encode(&PeerBlobResponse::Held), [0]);
        let pieces = PeerBlobResponse::Pieces(vec![Piece::Absent, Piece::Part { total: 9, content: vec![1, 2] }]);
        assert_eq!(encode(&pieces), [1, 2, 0, 1, 9, 2, 1, 2]);
        assert_eq!(encode(&PeerBlobResponse::Complete { revision: 1, missing: 2, lost: 3 }), [2, 1, 2, 3]);
    }
}
