//! The roots that providers publish, so that admins need no files from web pages.
//!
//! Each certificate in `published_roots/` follows its name and its source, and the lines at the top of a file say what it was
//! compared with. Add one only if two independent sources agree, and update the date.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::LazyLock;

use keymesh_mesh::evidence::{describe, read_trusted};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::ids::BlobHash;

/// A provider whose roots this program contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cloud {
    pub kind: EvidenceKind,
    file: &'static str,
    /// Gaps in the roots' coverage.
    pub limits: &'static str,
}

/// The day on which the sources were compared.
pub const COMPARED: &str = "2026-12-27";

impl FromStr for Cloud {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (kind, file, limits) = match text.trim().to_lowercase().as_str() {
            "aws" => (
                EvidenceKind::AwsInstanceIdentity,
                include_str!("published_roots/aws.pem"),
                "regions without a built-in root, and NitroTPM, need their certificate from the EC2 user guide, with --cert",
            ),
            "azure" => (
                EvidenceKind::AzureAttestedDocument,
                include_str!("published_roots/azure.pem"),
                "for machines without internet access, also add Azure's intermediate certificates, with --cert",
            ),
            "intel" => (
                EvidenceKind::TdxQuote,
                include_str!("published_roots/intel.pem"),
                "Intel's other files expire; keymesh-evidence.timer adds and renews them",
            ),
            "amd" => (
                EvidenceKind::SnpReport,
                include_str!("published_roots/amd.pem"),
                "if a cloud signs instead of the chip (VLEK), as AWS does, also add that authority, with --cert",
            ),
            "gcp" | "google" => {
                return Err("Google replaces its certificates too often; pass the file from \
                            https://www.googleapis.com/oauth2/v1/certs in --cert");
            }
            _ => return Err("expected aws, azure, intel or amd"),
        };
        Ok(Self { kind, file, limits })
    }
}

/// Returns the name and source of a root that this program contains. The roots of AWS all have the same subject.
pub fn source_of(kind: EvidenceKind, root: &[u8]) -> Option<&'static str> {
    static SOURCES: LazyLock<BTreeMap<(EvidenceKind, BlobHash), &str>> = LazyLock::new(|| {
        let mut sources = BTreeMap::new();
        for (_, cloud) in Cloud::all() {
            let roots = cloud.certificates().into_iter();
            sources.extend(roots.map(|(source, root)| ((cloud.kind, BlobHash::of(&root)), source)));
        }
        sources
    });
    SOURCES.get(&(kind, BlobHash::of(root))).copied()
}

/// Returns true if a root that this program contains has this subject.
pub(crate) fn has_subject(subject: &str) -> bool {
    static SUBJECTS: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let roots = |cloud: Cloud| cloud.certificates().into_iter().map(move |(_, root)| describe(cloud.kind, &root));
        Cloud::all().flat_map(|(_, cloud)| roots(cloud)).flatten().map(|root| root.subject).collect()
    });
    SUBJECTS.contains(subject)
}

impl Cloud {
    /// Returns all providers with their names.
    pub fn all() -> impl Iterator<Item = (&'static str, Self)> {
        ["aws", "azure", "intel", "amd"].into_iter().filter_map(|name| Some((name, name.parse().ok()?)))
    }

    /// Returns each root's name and source, and the root as a tenant stores it.
    pub fn certificates(self) -> Vec<(&'static str, Vec<u8>)> {
        let read = |(source, pem): (&'static str, &str)| {
            let roots = read_trusted(self.kind, pem.as_bytes(), None).expect("the built-in roots are valid");
            roots.into_iter().map(move |root| (source, root))
        };
        self.roots().flat_map(read).collect()
    }

    /// Returns each root's name and source, and its PEM.
    fn roots(self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.file.split("\n## ").skip(1).filter_map(|entry| entry.split_once('\n'))
    }
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::evidence::recognise;

    use super::*;

    #[test]
    fn the_roots_are_usable_and_those_that_were_compared() {
        for (name, count, digest) in [
            ("aws", 27, "c246b603258b33b404e5e37da221a74e0e192e55229b42f239f48256f84eb9b0"),
            ("azure", 2, "38d663fbfc1358443b142f450d03d552f08715838313a9e95969f8fabe05d307"),
            ("intel", 1, "44a0196b2b99f889b8e149e95b807a350e7424964399e885a7cbb8ccfab674d3"),
            ("amd", 6, "d3b835afaf6e284ce732517a38a03873ba8e39c13f3be8b363f30c2ff04de7ef"),
        ] {
            let cloud: Cloud = name.parse().expect("a cloud");
            let read = |(source, pem): (&str, &str)| {
                assert_eq!(recognise(pem.as_bytes()), Ok(cloud.kind), "{source}");
                read_trusted(cloud.kind, pem.as_bytes(), None).expect(source)
            };
            let roots: Vec<Vec<u8>> = cloud.roots().flat_map(read).collect();
            assert_eq!(
                (roots.len(), data_encoding::HEXLOWER.encode(BlobHash::of(&roots.concat()).as_bytes()).as_str()),
                (count, digest)
            );
        }
    }
}
