//! Decides what happens to a disk. Nothing else lets the proxy create a key, write a header or make a file system.
//!
//! A disk is formatted only on positive evidence: it is blank, and the mesh knows no use of it. Other drivers have destroyed
//! data because they formatted whatever they did not recognise (I11).

/// The state of the volume's own secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Secret {
    None,
    /// It has a key. No pod has got the volume yet.
    Unused,
    /// It also has a copy of the header.
    Used,
}

/// The content of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    Blank,
    /// No header, and blank except for what an interrupted header leaves.
    Begun,
    /// A header of the proxy, with the expected algorithms.
    Header {
        /// True if the key in the volume's own secret opens it.
        opens: bool,
        /// True if its token names the secret of another volume.
        names_other: bool,
        /// True if it has the mark of a volume without a file system.
        is_first_use: bool,
    },
    Other,
}

/// The changes that a request permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    All,
    /// The pod only reads, so it expects data.
    NoFormatting,
    /// The disk cannot be written to.
    None,
}

/// The next step. After each one except the last two, the table is consulted again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    CreateKey,
    /// Confirms the key, and writes a header with the mark of first use.
    WriteHeader,
    /// Makes the file system, and removes the mark.
    MakeFileSystem,
    /// Adds the header to the secret, and confirms that.
    RecordHeader,
    /// Stores the key of a clone's source as its own, with the header unless that has the mark.
    Adopt,
    /// Confirms the secret, lets the token name it, and removes a mark that an old header has brought back.
    CorrectHeader,
    Open,
    OpenWithKeyOfSource,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The disk has something that is not this volume.
    OtherData,
    /// The volume was used, and its header is gone.
    LostHeader,
    /// The header names the volume's own secret, which does not exist.
    LostSecret,
    WrongKey,
    /// The volume needs formatting, which the request does not permit.
    NotFormatted,
}

pub fn next(secret: Secret, disk: Disk, access: Access) -> Result<Step, Refusal> {
    let formatting = |step| if access == Access::All { Ok(step) } else { Err(Refusal::NotFormatted) };
    let unless_read_only = |step, otherwise| Ok(if access == Access::None { otherwise } else { step });
    match (secret, disk) {
        (Secret::None, Disk::Blank) => formatting(Step::CreateKey),
        (Secret::None, Disk::Begun | Disk::Other) | (Secret::Unused, Disk::Other) => Err(Refusal::OtherData),
        (Secret::None, Disk::Header { names_other: false, .. }) => Err(Refusal::LostSecret),
        (Secret::None, Disk::Header { is_first_use: true, .. }) => formatting(Step::Adopt),
        (Secret::None, Disk::Header { .. }) => unless_read_only(Step::Adopt, Step::OpenWithKeyOfSource),
        (Secret::Unused | Secret::Used, Disk::Header { opens: false, .. }) => Err(Refusal::WrongKey),
        (Secret::Unused, Disk::Blank | Disk::Begun) => formatting(Step::WriteHeader),
        (Secret::Unused, Disk::Header { is_first_use: true, .. }) => formatting(Step::MakeFileSystem),
        (Secret::Unused, Disk::Header { .. }) => unless_read_only(Step::RecordHeader, Step::Open),
        (Secret::Used, Disk::Blank | Disk::Begun | Disk::Other) => Err(Refusal::LostHeader),
        (Secret::Used, Disk::Header { names_other: false, is_first_use: false, .. }) => Ok(Step::Open),
        (Secret::Used, Disk::Header { .. }) => unless_read_only(Step::CorrectHeader, Step::Open),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> impl Iterator<Item = (Secret, Disk, Access)> {
        let header =
            |bits: u8| Disk::Header { opens: bits & 1 > 0, names_other: bits & 2 > 0, is_first_use: bits & 4 > 0 };
        let disks = move || (0..8).map(header).chain([Disk::Blank, Disk::Begun, Disk::Other]);
        let pairs = [Secret::None, Secret::Unused, Secret::Used]
            .into_iter()
            .flat_map(move |one| disks().map(move |disk| (one, disk)));
        pairs.flat_map(|(secret, disk)| {
            [Access::All, Access::NoFormatting, Access::None].map(|access| (secret, disk, access))
        })
    }

    /// Follows the steps to their end. Returns them, and the last secret unless the volume is refused.
    fn follow(mut secret: Secret, mut disk: Disk, access: Access) -> (Vec<Step>, Option<Secret>) {
        let mut steps = Vec::new();
        while let Ok(step) = next(secret, disk, access) {
            steps.push(step);
            assert!(steps.len() <= 6, "{steps:?}");
            let (other, marked) = match disk {
                Disk::Header { names_other, is_first_use, .. } => (names_other, is_first_use),
                Disk::Blank | Disk::Begun | Disk::Other => (false, false),
            };
            let header = |names_other, is_first_use| Disk::Header { opens: true, names_other, is_first_use };
            (secret, disk) = match step {
                Step::CreateKey => (Secret::Unused, disk),
                Step::WriteHeader => (secret, header(false, true)),
                Step::MakeFileSystem => (secret, header(other, false)),
                Step::RecordHeader => (Secret::Used, disk),
                Step::Adopt => (if marked { Secret::Unused } else { Secret::Used }, header(other, marked)),
                Step::CorrectHeader => (secret, header(false, false)),
                Step::Open | Step::OpenWithKeyOfSource => return (steps, Some(secret)),
            };
        }
        (steps, None)
    }

    #[test]
    fn only_a_disk_that_was_never_used_is_formatted() {
        for (secret, disk, access) in all() {
            let (steps, _) = follow(secret, disk, access);
            let is_new = match disk {
                Disk::Blank => secret != Secret::Used,
                Disk::Begun => secret == Secret::Unused,
                Disk::Header { is_first_use, .. } => is_first_use && secret != Secret::Used,
                Disk::Other => false,
            };
            let formats = steps.iter().any(|step| matches!(step, Step::WriteHeader | Step::MakeFileSystem));
            assert!(!formats || (is_new && access == Access::All), "{secret:?} {disk:?} {access:?}: {steps:?}");
            let creates = steps.contains(&Step::CreateKey);
            assert!(!creates || (secret, disk) == (Secret::None, Disk::Blank), "{secret:?} {disk:?}");
        }
    }

    #[test]
    fn a_refusal_changes_nothing_and_a_writable_volume_is_on_record_before_it_opens() {
        for (secret, disk, access) in all() {
            match (follow(secret, disk, access), access) {
                ((steps, None), _) => assert_eq!(steps, [], "{secret:?} {disk:?} {access:?}"),
                ((steps, Some(_)), Access::None) => assert_eq!(steps.len(), 1, "{secret:?} {disk:?}"),
                ((_, Some(last)), _) => assert_eq!(last, Secret::Used, "{secret:?} {disk:?} {access:?}"),
            }
        }
    }

    #[test]
    fn a_new_volume_and_a_clone_take_their_steps_in_order() {
        use Step::{Adopt, CorrectHeader, CreateKey, MakeFileSystem, Open, RecordHeader, WriteHeader};
        let steps = |disk| follow(Secret::None, disk, Access::All).0;
        assert_eq!(steps(Disk::Blank), [CreateKey, WriteHeader, MakeFileSystem, RecordHeader, Open]);
        assert_eq!(
            steps(Disk::Header { opens: false, names_other: true, is_first_use: false }),
            [Adopt, CorrectHeader, Open]
        );
    }
}
