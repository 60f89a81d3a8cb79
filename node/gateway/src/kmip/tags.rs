//! The tags that this server reads or writes.

use std::fmt;

/// The tag of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag(u32);

impl Tag {
    pub const fn from_bytes([first, second, third]: [u8; 3]) -> Self {
        Self(u32::from_be_bytes([0, first, second, third]))
    }

    pub const fn to_bytes(self) -> [u8; 3] {
        let [_, first, second, third] = self.0.to_be_bytes();
        [first, second, third]
    }
}

macro_rules! tags {
    ($($name:ident = $number:literal $text:literal;)+) => {
        $(pub const $name: Tag = Tag($number);)+

        impl fmt::Display for Tag {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.0 {
                    $($number => f.write_str($text),)+
                    other => write!(f, "the item with tag 0x{other:06X}"),
                }
            }
        }
    };
}

tags! {
    ATTRIBUTE = 0x42_0008 "Attribute";
    ATTRIBUTE_INDEX = 0x42_0009 "Attribute Index";
    ATTRIBUTE_NAME = 0x42_000A "Attribute Name";
    ATTRIBUTE_VALUE = 0x42_000B "Attribute Value";
    AUTHENTICATION = 0x42_000C "Authentication";
    BATCH_COUNT = 0x42_000D "Batch Count";
    BATCH_ERROR_CONTINUATION_OPTION = 0x42_000E "Batch Error Continuation Option";
    BATCH_ITEM = 0x42_000F "Batch Item";
    BLOCK_CIPHER_MODE = 0x42_0011 "Block Cipher Mode";
    CERTIFICATE = 0x42_0013 "Certificate";
    CERTIFICATE_TYPE = 0x42_001D "Certificate Type";
    CERTIFICATE_VALUE = 0x42_001E "Certificate Value";
    COMMON_TEMPLATE_ATTRIBUTE = 0x42_001F "Common Template-Attribute";
    COMPROMISE_OCCURRENCE_DATE = 0x42_0021 "Compromise Occurrence Date";
    CREDENTIAL = 0x42_0023 "Credential";
    CREDENTIAL_TYPE = 0x42_0024 "Credential Type";
    CREDENTIAL_VALUE = 0x42_0025 "Credential Value";
    CRITICALITY_INDICATOR = 0x42_0026 "Criticality Indicator";
    CRYPTOGRAPHIC_ALGORITHM = 0x42_0028 "Cryptographic Algorithm";
    CRYPTOGRAPHIC_LENGTH = 0x42_002A "Cryptographic Length";
    CRYPTOGRAPHIC_PARAMETERS = 0x42_002B "Cryptographic Parameters";
    DIGEST_VALUE = 0x42_0035 "Digest Value";
    HASHING_ALGORITHM = 0x42_0038 "Hashing Algorithm";
    IV_COUNTER_NONCE = 0x42_003D "IV/Counter/Nonce";
    KEY_BLOCK = 0x42_0040 "Key Block";
    KEY_COMPRESSION_TYPE = 0x42_0041 "Key Compression Type";
    KEY_FORMAT_TYPE = 0x42_0042 "Key Format Type";
    KEY_MATERIAL = 0x42_0043 "Key Material";
    KEY_VALUE = 0x42_0045 "Key Value";
    KEY_WRAPPING_DATA = 0x42_0046 "Key Wrapping Data";
    KEY_WRAPPING_SPECIFICATION = 0x42_0047 "Key Wrapping Specification";
    LINK_TYPE = 0x42_004B "Link Type";
    LINKED_OBJECT_IDENTIFIER = 0x42_004C "Linked Object Identifier";
    MAXIMUM_ITEMS = 0x42_004F "Maximum Items";
    MAXIMUM_RESPONSE_SIZE = 0x42_0050 "Maximum Response Size";
    MESSAGE_EXTENSION = 0x42_0051 "Message Extension";
    NAME = 0x42_0053 "Name";
    NAME_TYPE = 0x42_0054 "Name Type";
    NAME_VALUE = 0x42_0055 "Name Value";
    OBJECT_TYPE = 0x42_0057 "Object Type";
    OFFSET = 0x42_0058 "Offset";
    OPAQUE_DATA_TYPE = 0x42_0059 "Opaque Data Type";
    OPAQUE_DATA_VALUE = 0x42_005A "Opaque Data Value";
    OPAQUE_OBJECT = 0x42_005B "Opaque Object";
    OPERATION = 0x42_005C "Operation";
    PADDING_METHOD = 0x42_005F "Padding Method";
    PRIVATE_KEY = 0x42_0064 "Private Key";
    PRIVATE_KEY_TEMPLATE_ATTRIBUTE = 0x42_0065 "Private Key Template-Attribute";
    PRIVATE_KEY_UNIQUE_IDENTIFIER = 0x42_0066 "Private Key Unique Identifier";
    PROTOCOL_VERSION = 0x42_0069 "Protocol Version";
    PROTOCOL_VERSION_MAJOR = 0x42_006A "Protocol Version Major";
    PROTOCOL_VERSION_MINOR = 0x42_006B "Protocol Version Minor";
    PUBLIC_KEY = 0x42_006D "Public Key";
    PUBLIC_KEY_TEMPLATE_ATTRIBUTE = 0x42_006E "Public Key Template-Attribute";
    PUBLIC_KEY_UNIQUE_IDENTIFIER = 0x42_006F "Public Key Unique Identifier";
    QUERY_FUNCTION = 0x42_0074 "Query Function";
    REQUEST_HEADER = 0x42_0077 "Request Header";
    REQUEST_MESSAGE = 0x42_0078 "Request Message";
    REQUEST_PAYLOAD = 0x42_0079 "Request Payload";
    RESPONSE_HEADER = 0x42_007A "Response Header";
    RESPONSE_MESSAGE = 0x42_007B "Response Message";
    RESPONSE_PAYLOAD = 0x42_007C "Response Payload";
    RESULT_MESSAGE = 0x42_007D "Result Message";
    RESULT_REASON = 0x42_007E "Result Reason";
    RESULT_STATUS = 0x42_007F "Result Status";
    REVOCATION_REASON = 0x42_0081 "Revocation Reason";
    REVOCATION_REASON_CODE = 0x42_0082 "Revocation Reason Code";
    SECRET_DATA = 0x42_0085 "Secret Data";
    SECRET_DATA_TYPE = 0x42_0086 "Secret Data Type";
    SERVER_INFORMATION = 0x42_0088 "Server Information";
    STORAGE_STATUS_MASK = 0x42_008E "Storage Status Mask";
    SYMMETRIC_KEY = 0x42_008F "Symmetric Key";
    TEMPLATE = 0x42_0090 "Template";
    TEMPLATE_ATTRIBUTE = 0x42_0091 "Template-Attribute";
    TIME_STAMP = 0x42_0092 "Time Stamp";
    UNIQUE_BATCH_ITEM_ID = 0x42_0093 "Unique Batch Item ID";
    UNIQUE_IDENTIFIER = 0x42_0094 "Unique Identifier";
    USERNAME = 0x42_0099 "Username";
    VENDOR_IDENTIFICATION = 0x42_009D "Vendor Identification";
    PASSWORD = 0x42_00A1 "Password";
    OBJECT_GROUP_MEMBER = 0x42_00AC "Object Group Member";
    DATA = 0x42_00C2 "Data";
    RANDOM_IV = 0x42_00C5 "Random IV";
    OFFSET_ITEMS = 0x42_00D4 "Offset Items";
    CORRELATION_VALUE = 0x42_00D6 "Correlation Value";
    INIT_INDICATOR = 0x42_00D7 "Init Indicator";
    FINAL_INDICATOR = 0x42_00D8 "Final Indicator";
    AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA = 0x42_00FE "Authenticated Encryption Additional Data";
    CLIENT_CORRELATION_VALUE = 0x42_0105 "Client Correlation Value";
}
