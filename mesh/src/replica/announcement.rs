//! The frame in which a voter tells the other voters which ballot it has entered.
//!
//! It is no statement and names no block, so no node can count it as a vote. It only affects timers
//! ([`crate::custody::ballots`]).

use keymesh_wire::codec;
use keymesh_wire::ids::DocumentId;
use minicbor::{Decode, Encode};

use crate::agreement::Ballot;

/// The first byte of the frame. The frames of gossip, which reach the core in the same input, start with lower ones.
const VERSION: u8 = 3;
const MAX_BYTES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Announcement {
    #[n(0)]
    pub(super) document: DocumentId,
    /// The number of the block.
    #[n(1)]
    pub(super) number: u32,
    #[n(2)]
    pub(super) ballot: Ballot,
}

impl Announcement {
    pub(super) fn to_frame(self) -> Vec<u8> {
        [vec![VERSION], codec::encode(&self)].concat()
    }

    /// Decodes a frame. Returns `None` for any other frame.
    pub(super) fn from_frame(frame: &[u8]) -> Option<Self> {
        codec::decode(frame.strip_prefix(&[VERSION])?, MAX_BYTES).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::{self, Message};

    #[test]
    fn only_a_whole_announcement_is_read() {
        let largest = Announcement { document: DocumentId::from_bytes([7; 32]), number: u32::MAX, ballot: Ballot::MAX };
        let frame = largest.to_frame();
        assert_eq!(Announcement::from_frame(&frame), Some(largest));
        assert!((0..frame.len()).all(|end| Announcement::from_frame(&frame[..end]).is_none()));
        for other in [[frame, vec![0]].concat(), gossip::greeting(), Message::Digests { summaries: vec![] }.to_frame()]
        {
            assert_eq!(Announcement::from_frame(&other), None);
        }
    }
}
