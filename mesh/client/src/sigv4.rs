//! AWS's Signature Version 4 for requests without a query. Agents sign with it, and gateways verify it.
//!
//! ```text
//! canonical request = METHOD ⏎ PATH ⏎ ⏎ (name:value ⏎ for each signed header) ⏎ NAMES ⏎ hex(SHA-256(body))
//! string to sign    = AWS4-HMAC-SHA256 ⏎ TIME ⏎ DATE/REGION/SERVICE/aws4_request ⏎ hex(SHA-256(canonical request))
//! signing key       = HMAC(HMAC(HMAC(HMAC("AWS4" + secret, DATE), REGION), SERVICE), "aws4_request")
//! ```

use data_encoding::HEXLOWER;
use keymesh_wire::mac;
use keymesh_wire::secret::{Secret32, SecretBytes};
use sha2::{Digest as _, Sha256};

pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
pub const TERMINATOR: &str = "aws4_request";

/// All that a signature covers.
#[derive(Debug, Clone, Copy)]
pub struct Covered<'r> {
    pub method: &'r str,
    /// The path, whose characters need no encoding.
    pub path: &'r str,
    /// Sorted, with names in lower case, and values without repeated spaces.
    pub headers: &'r [(&'r str, &'r str)],
    pub body: &'r [u8],
    /// A time such as `20270630T180000Z`.
    pub time: &'r str,
    /// Its day, such as `20270630`.
    pub date: &'r str,
    pub region: &'r str,
    pub service: &'r str,
}

impl Covered<'_> {
    pub fn signature(&self, key: &DayKey) -> Secret32 {
        let hash = |bytes: &[u8]| HEXLOWER.encode(&Sha256::digest(bytes));
        let lines: String = self.headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let canonical = format!("{}\n{}\n\n{lines}\n{}\n{}", self.method, self.path, self.names(), hash(self.body));
        let text = format!("{ALGORITHM}\n{}\n{}\n{}", self.time, self.scope(), hash(canonical.as_bytes()));
        let key = hmac(key.0.expose_secret(), self.region);
        let key = hmac(key.expose_secret(), self.service);
        let key = hmac(key.expose_secret(), TERMINATOR);
        hmac(key.expose_secret(), &text)
    }

    /// Returns the value of the header `Authorization` for an access key.
    pub fn authorization(&self, key_id: &str, secret: &SecretBytes) -> String {
        let signature = HEXLOWER.encode(self.signature(&DayKey::new(secret, self.date)).expose_secret());
        format!(
            "{ALGORITHM} Credential={key_id}/{}, SignedHeaders={}, Signature={signature}",
            self.scope(),
            self.names()
        )
    }

    fn names(&self) -> String {
        self.headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";")
    }

    fn scope(&self) -> String {
        format!("{}/{}/{}/{TERMINATOR}", self.date, self.region, self.service)
    }
}

/// A key that is derived from a secret access key and makes the signatures of one day, in all regions.
#[derive(Debug)]
pub struct DayKey(Secret32);

impl DayKey {
    pub fn new(secret: &SecretBytes, date: &str) -> Self {
        let key = SecretBytes::build(4 + secret.len(), |out| {
            out[..4].copy_from_slice(b"AWS4");
            out[4..].copy_from_slice(secret.expose_secret());
        });
        Self(hmac(key.expose_secret(), date))
    }
}

fn hmac(key: &[u8], text: &str) -> Secret32 {
    Secret32::build(|out| mac::hmac(key, [text.as_bytes()], out))
}
