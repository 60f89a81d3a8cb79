//! The enumerations of KMIP that this server interprets. It stores and returns all others as they are.

macro_rules! enumerations {
    ($($(#[$about:meta])* $name:ident { $($value:ident = $number:literal,)+ })+) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u32)]
        pub enum $name {
            $($value = $number,)+
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$value),+];

            pub fn from_number(number: u32) -> Option<Self> {
                match number {
                    $($number => Some(Self::$value),)+
                    _ => None,
                }
            }

            pub fn number(self) -> u32 {
                self as u32
            }
        }
    )+};
}

enumerations! {
    /// The operations that this server supports.
    Operation {
        Create = 0x01,
        CreateKeyPair = 0x02,
        Register = 0x03,
        ReKey = 0x04,
        Locate = 0x08,
        Get = 0x0A,
        GetAttributes = 0x0B,
        GetAttributeList = 0x0C,
        AddAttribute = 0x0D,
        ModifyAttribute = 0x0E,
        DeleteAttribute = 0x0F,
        Activate = 0x12,
        Revoke = 0x13,
        Destroy = 0x14,
        Query = 0x18,
        DiscoverVersions = 0x1E,
        Encrypt = 0x1F,
        Decrypt = 0x20,
    }

    /// The kinds of objects that this server stores.
    ObjectType {
        Certificate = 0x01,
        SymmetricKey = 0x02,
        PublicKey = 0x03,
        PrivateKey = 0x04,
        Template = 0x06,
        SecretData = 0x07,
        OpaqueObject = 0x08,
    }

    State {
        PreActive = 0x01,
        Active = 0x02,
        Deactivated = 0x03,
        Compromised = 0x04,
        Destroyed = 0x05,
        DestroyedCompromised = 0x06,
    }

    ResultReason {
        ItemNotFound = 0x01,
        ResponseTooLarge = 0x02,
        AuthenticationNotSuccessful = 0x03,
        InvalidMessage = 0x04,
        OperationNotSupported = 0x05,
        InvalidField = 0x07,
        FeatureNotSupported = 0x08,
        CryptographicFailure = 0x0A,
        PermissionDenied = 0x0C,
        IndexOutOfBounds = 0x0E,
        KeyFormatTypeNotSupported = 0x10,
        GeneralFailure = 0x100,
    }

    BatchErrorContinuationOption {
        Continue = 0x01,
        Stop = 0x02,
        Undo = 0x03,
    }

    QueryFunction {
        QueryOperations = 0x01,
        QueryObjects = 0x02,
        QueryServerInformation = 0x03,
    }

    RevocationReasonCode {
        KeyCompromise = 0x02,
        CaCompromise = 0x03,
    }

    /// The formats between which this server converts keys.
    KeyFormatType {
        Raw = 0x01,
        Opaque = 0x02,
        Pkcs1 = 0x03,
        Pkcs8 = 0x04,
        X509 = 0x05,
    }

    LinkType {
        PublicKey = 0x102,
        PrivateKey = 0x103,
        ReplacementObject = 0x106,
        ReplacedObject = 0x107,
    }

    CryptographicAlgorithm {
        TripleDes = 0x02,
        Aes = 0x03,
        Rsa = 0x04,
    }
}

/// The result status of a successful item.
pub const SUCCESS: u32 = 0;
/// The result status of a failed item.
pub(crate) const OPERATION_FAILED: u32 = 1;
/// The credential type of a user name with a password.
pub(crate) const USERNAME_AND_PASSWORD: u32 = 1;
/// The hashing algorithm of digests.
pub(crate) const SHA_256: u32 = 6;
/// The block cipher mode that clients request for random initialisation vectors.
pub(crate) const CBC: u32 = 1;
/// The padding that clients request together with [`CBC`].
pub(crate) const PKCS5: u32 = 3;
/// The bit for encryption in a usage mask.
pub(crate) const USE_ENCRYPT: i32 = 4;
/// The bit for decryption in a usage mask.
pub(crate) const USE_DECRYPT: i32 = 8;

impl Operation {
    /// Returns the minor version of KMIP 1 that introduced the operation.
    pub(crate) fn since(self) -> i32 {
        if self >= Self::Encrypt {
            2
        } else if self == Self::DiscoverVersions {
            1
        } else {
            0
        }
    }
}
