//! A custodian's answers to a request with several items.

use keymesh_custody::mask::SetValues;
use keymesh_wire::gateway::{GatewayAnswers, SignedShare};
use keymesh_wire::ids::NodeId;
use keymesh_wire::label::PartialBinding;
use keymesh_wire::sealing::recipient::Open;

use crate::{Request, SealedAnswer, mask_values};

/// One custodian's answers for one committee.
pub struct ItemAnswers {
    binding: PartialBinding,
    answers: GatewayAnswers,
    pub(crate) values: SetValues,
}

impl ItemAnswers {
    /// Opens a custodian's answers to this many items with the one-time key of the recipient.
    pub fn open(request: &Request, secret: &impl Open, answer: &SealedAnswer<'_>, items: usize) -> Option<Self> {
        Self::open_masked(request, secret, answer, items, false)
    }

    /// Like [`ItemAnswers::open`], with the values of a mask if the capsule `is_masked`.
    pub(crate) fn open_masked(
        request: &Request,
        secret: &impl Open,
        answer: &SealedAnswer<'_>,
        items: usize,
        is_masked: bool,
    ) -> Option<Self> {
        let binding = request.binding(answer);
        let (values, rest) = mask_values::split(secret, &binding, answer.sealed, is_masked)?;
        let answers = GatewayAnswers::open(&rest, &binding, answer.sealed).ok()?;
        (answers.0.len() == items).then_some(Self { binding, answers, values })
    }

    pub fn custodian(&self) -> NodeId {
        self.binding.custodian
    }

    /// Returns the index of the committee. Hardware terms follow the committees.
    pub fn committee(&self) -> usize {
        self.binding.committee.into()
    }

    /// Returns the answer to an item; `None` if the custodian found the item invalid.
    pub fn item(&self, item: usize) -> Option<&[u8]> {
        self.answers.0.get(item).map(|bytes| bytes.as_slice()).filter(|bytes| !bytes.is_empty())
    }

    /// Returns the public share of a Tang key, if the custodian signed it.
    pub(crate) fn signed_share(&self) -> Option<Vec<u8>> {
        SignedShare::open(&self.binding, self.item(0)?)
    }

    /// Returns the bytes that the proof of an item covers.
    pub fn bound(&self, item: usize) -> Vec<u8> {
        self.binding.item_bytes(u32::try_from(item).unwrap_or(u32::MAX))
    }
}
