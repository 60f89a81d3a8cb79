//! Counts the traffic of a swarm by node and purpose.

/// The purpose of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Pushes, announcements and requests of statements.
    Spreading = 0,
    /// Digests.
    Comparing = 1,
    /// Reconciliations and the transfers that follow.
    Mending = 2,
}

/// Returns the purpose of a frame from the message's number, which follows the version byte and the head of the array.
fn purpose(frame: &[u8]) -> Purpose {
    match frame.get(2) {
        Some(0..=4) => Purpose::Spreading,
        Some(5) => Purpose::Comparing,
        _ => Purpose::Mending,
    }
}

/// Numbers of frames and bytes, without the overhead of a transport.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    pub frames: u64,
    pub bytes: u64,
}

impl Count {
    pub fn add(&mut self, other: Self) {
        self.frames += other.frames;
        self.bytes += other.bytes;
    }
}

/// All traffic since the last call to [`Tally::clear`].
#[derive(Debug)]
pub(crate) struct Tally {
    sent: Vec<[Count; 3]>,
    sessions: u64,
}

impl Tally {
    /// Creates a tally for `nodes` nodes without traffic.
    pub fn new(nodes: usize) -> Self {
        Self { sent: vec![[Count::default(); 3]; nodes], sessions: 0 }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.sent.len());
    }

    /// Counts a frame that a node sent.
    pub(crate) fn sent(&mut self, node: usize, frame: &[u8]) {
        let purpose = purpose(frame);
        self.sent[node][purpose as usize].add(Count { frames: 1, bytes: frame.len() as u64 });
        if frame.get(2) == Some(&6) {
            self.sessions += 1;
        }
    }

    /// Returns the traffic of all nodes for one purpose.
    pub(crate) fn total(&self, purpose: Purpose) -> Count {
        let mut total = Count::default();
        self.sent.iter().for_each(|of| total.add(of[purpose as usize]));
        total
    }

    /// Returns the traffic of all nodes.
    pub fn all(&self) -> Count {
        let mut total = Count::default();
        (0..self.sent.len()).for_each(|node| total.add(self.of(node)));
        total
    }

    /// Returns the traffic of one node.
    pub fn of(&self, node: usize) -> Count {
        let mut total = Count::default();
        self.sent[node].iter().for_each(|of| total.add(*of));
        total
    }

    /// Returns the traffic of the node that sent the most bytes.
    pub(crate) fn busiest(&self) -> Count {
        (0..self.sent.len()).map(|node| self.of(node)).max_by_key(|count| count.bytes).unwrap_or_default()
    }

    /// Returns the number of reconciliations that were started.
    pub(crate) fn sessions(&self) -> u64 {
        self.sessions
    }
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::gossip::Message;
    use keymesh_wire::ids::DocumentId;

    use super::*;

    #[test]
    fn the_third_byte_determines_the_purpose_of_a_frame() {
        let document = DocumentId::from_bytes([1; 32]);
        let push = Message::Push { document, statements: Vec::new(), blobs: Vec::new() };
        let blobs = Message::Blobs { document, blobs: Vec::new() };
        let open = Message::Open { document, session: 1, salt: [0; 16] };
        let credit = Message::Credit { document, session: 1, fresh: 1 };
        let of = |message: &Message| purpose(&message.to_frame());
        assert_eq!((of(&push), of(&blobs)), (Purpose::Spreading, Purpose::Spreading));
        assert_eq!(of(&Message::Digests { summaries: Vec::new() }), Purpose::Comparing);
        assert_eq!((of(&open), of(&credit)), (Purpose::Mending, Purpose::Mending));
        let mut tally = Tally::new(2);
        tally.sent(1, &open.to_frame());
        assert_eq!((tally.sessions(), tally.busiest(), tally.of(0)), (1, tally.of(1), Count::default()));
    }
}
