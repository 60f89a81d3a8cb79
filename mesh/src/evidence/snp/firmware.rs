//! The families of AMD's processors, and the lowest firmware that admins accept for each.
//!
//! Each decision is an entry among what the tenant trusts. A processor needs to satisfy only one, so removing an entry
//! never admits more machines.

use std::fmt;
use std::str::FromStr;

use keymesh_wire::text::trim_copied;

/// The start of an entry.
const TRUSTED: &str = "keymesh: AMD's processors from the firmware ";

/// The last numbers of the extensions in which a certificate names the version of a part of the firmware.
const BOOT_LOADER: u32 = 1;
const SECURE_SYSTEM: u32 = 2;
const SNP: u32 = 3;
const MICROCODE: u32 = 8;
const FIRST_CODE: u32 = 9;

/// A model of processors. Each has its own numbers for its microcode. The first three also name the models that share their root,
/// and below level 5, an entry for them covers all of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Milan,
    Genoa,
    Turin,
    MilanX,
    GenoaX,
    /// Also Siena.
    Bergamo,
    TurinDense,
}

impl Family {
    /// Each model with its name, and the family, model and stepping in its CPUID.
    const ALL: [(Self, &'static str, [u8; 3]); 7] = [
        (Self::Milan, "milan", [0x19, 0x01, 1]),
        (Self::MilanX, "milan-x", [0x19, 0x01, 2]),
        (Self::Genoa, "genoa", [0x19, 0x11, 1]),
        (Self::GenoaX, "genoa-x", [0x19, 0x11, 2]),
        (Self::Bergamo, "bergamo", [0x19, 0xa0, 2]),
        (Self::Turin, "turin", [0x1a, 0x02, 1]),
        (Self::TurinDense, "turin-dense", [0x1a, 0x11, 0]),
    ];

    /// Returns the model after which AMD names the root of this one.
    pub fn of_root(self) -> Self {
        match self {
            Self::Milan | Self::MilanX => Self::Milan,
            Self::Genoa | Self::GenoaX | Self::Bergamo => Self::Genoa,
            Self::Turin | Self::TurinDense => Self::Turin,
        }
    }

    /// Returns the model with this CPUID among those that share a root with this one.
    pub(super) fn model(self, cpuid: [u8; 3]) -> Option<Self> {
        Self::ALL.into_iter().find(|(model, _, id)| *id == cpuid && model.of_root() == self).map(|(model, ..)| model)
    }

    /// Returns the family of an authority with a name such as `CN=SEV-Genoa` or `CN=SEV-VLEK-Genoa`.
    pub(super) fn of_issuer(issuer: &str) -> Option<Self> {
        let name = issuer.split(',').find_map(|part| part.strip_prefix("CN=SEV-"))?;
        Self::named(name.trim_start_matches("VLEK-"))
    }

    fn named(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(_, name, _)| name.eq_ignore_ascii_case(text)).map(|(family, ..)| family)
    }

    /// Returns the parts of the firmware, each with the index of its version in a report.
    pub(super) fn parts(self) -> &'static [(u32, usize)] {
        match self.of_root() {
            Self::Turin => &[(FIRST_CODE, 0), (BOOT_LOADER, 1), (SECURE_SYSTEM, 2), (SNP, 3), (MICROCODE, 7)],
            _ => &[(BOOT_LOADER, 0), (SECURE_SYSTEM, 1), (SNP, 6), (MICROCODE, 7)],
        }
    }
}

/// A family with the security versions that AMD's bulletins name, written as `genoa:23:84`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Firmware {
    pub family: Family,
    pub snp: u8,
    pub microcode: u8,
}

/// An error for text that names no [`Firmware`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected FAMILY:SNP:MICROCODE, as in genoa:23:84 or genoa:0x17:0x54; the family is milan, milan-x, genoa, genoa-x, \
     bergamo, turin or turin-dense, and the versions are numbers up to 255"
)]
pub struct FirmwareError;

impl Firmware {
    /// Returns the entry by which a tenant accepts this and later firmware.
    pub fn to_trusted(self) -> Vec<u8> {
        format!("{TRUSTED}{self}").into_bytes()
    }

    pub(super) fn from_trusted(entry: &[u8]) -> Option<Self> {
        str::from_utf8(entry.strip_prefix(TRUSTED.as_bytes())?).ok()?.parse().ok()
    }

    /// Reads the versions in a report.
    pub(super) fn of(family: Family, versions: [u8; 8]) -> Self {
        let version = |part| family.parts().iter().find(|(known, _)| *known == part).map_or(0, |(_, at)| versions[*at]);
        Self { family, snp: version(SNP), microcode: version(MICROCODE) }
    }

    pub(super) fn is_at_least(self, lowest: Self) -> bool {
        self.family == lowest.family && self.snp >= lowest.snp && self.microcode >= lowest.microcode
    }
}

impl FromStr for Firmware {
    type Err = FirmwareError;

    fn from_str(text: &str) -> Result<Self, FirmwareError> {
        let number = |text: &str| match text.strip_prefix("0x") {
            Some(digits) => u8::from_str_radix(digits, 16).ok(),
            None => text.parse().ok(),
        };
        let read = || {
            let [family, snp, microcode] = trim_copied(text).split(':').collect::<Vec<_>>().try_into().ok()?;
            Some(Self { family: Family::named(family)?, snp: number(snp)?, microcode: number(microcode)? })
        };
        read().ok_or(FirmwareError)
    }
}

impl fmt::Display for Firmware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Family::ALL.into_iter().find(|(family, ..)| *family == self.family).map_or("", |(_, name, _)| name);
        write!(f, "{name}:{}:{}", self.snp, self.microcode)
    }
}
