//! Encodes evidence for enrolments.
//!
//! Nodes decode it with the type of the same name in `keymesh-mesh`, on which this crate does not depend.

use keymesh_wire::body::EvidenceKind;
use keymesh_wire::codec;
use keymesh_wire::evidence::Piece;
use minicbor::Encode;

/// Evidence in the encoding that nodes read. A test pins the bytes.
#[derive(Debug, Clone, PartialEq, Eq, Encode)]
pub enum Evidence {
    /// An AWS instance identity document: the PKCS#7 message in base64, as returned by the metadata service.
    #[n(0)]
    AwsIid {
        #[cbor(n(0), with = "minicbor::bytes")]
        pkcs7: Vec<u8>,
    },
    /// The name of a machine that no provider identifies.
    #[n(1)]
    Join {
        /// The name, as the launch ticket has it after `join:`.
        #[n(0)]
        name: String,
    },
    /// Pieces of any kind.
    #[n(2)]
    Pieces(#[n(0)] Vec<Piece>),
}

impl Evidence {
    /// Creates evidence from these pieces. An identity document of AWS and a join token have encodings of their own.
    pub fn of(pieces: Vec<Piece>) -> Self {
        match pieces.as_slice() {
            [Piece { kind: EvidenceKind::AwsInstanceIdentity, parts }] if parts.len() == 1 => {
                Self::AwsIid { pkcs7: parts[0].to_vec() }
            }
            [Piece { kind: EvidenceKind::JoinToken, parts }] if parts.len() == 1 => {
                Self::Join { name: String::from_utf8_lossy(&parts[0]).into_owned() }
            }
            _ => Self::Pieces(pieces),
        }
    }

    /// Returns the encoded bytes for an enrolment.
    pub fn bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }
}
