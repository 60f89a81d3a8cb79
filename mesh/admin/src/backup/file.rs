//! Writes and reads the file of a backup. It appears under its name complete, or not at all.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::vec;

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::holder::HolderSecret;
use keymesh_client::system::randomness;
use keymesh_wire::backup::{
    BackupError, BackupOpener, BackupSealer, HEADER_BYTES, MAGIC, PART_BYTES, Place, Record, SEALED_PART_BYTES,
};
use keymesh_wire::sealing::SealingPublic;
use keymesh_wire::sealing::hybrid::HybridPublic;

use crate::error::AdminError;

/// A holder who can open a backup.
#[derive(Debug)]
pub struct Recipient {
    pub name: String,
    pub key: SealingPublic,
    /// Absent on cards of earlier versions.
    pub hybrid: Option<HybridPublic>,
}

/// A backup that is being written.
#[derive(Debug)]
pub(crate) struct BackupWriter {
    path: PathBuf,
    draft: AtomicFile,
    file: File,
    sealer: BackupSealer,
    /// The records of the next part, and their size.
    records: Vec<Record>,
    size: usize,
    /// The number of bytes written.
    written: u64,
}

impl BackupWriter {
    /// Starts a backup that these recipients can open. It uses their hybrid keys if all of them have one.
    pub fn create(path: &Path, recipients: &[Recipient]) -> Result<Self, AdminError> {
        let (draft, file) = AtomicFile::create(path).map_err(write_error(path))?;
        let hybrid = recipients.iter().map(|one| Some((one.name.clone(), one.key, one.hybrid.clone()?)));
        let (sealer, first) = match hybrid.collect::<Option<Vec<_>>>() {
            Some(hybrid) => BackupSealer::hybrid(&hybrid, &mut randomness()),
            None => {
                let classical: Vec<_> = recipients.iter().map(|one| (one.name.clone(), one.key)).collect();
                BackupSealer::new(&classical, &mut randomness())
            }
        };
        let (records, size, written) = (Vec::new(), 0, 0);
        let mut backup = Self { path: path.to_owned(), draft, file, sealer, records, size, written };
        backup.write(&first)?;
        Ok(backup)
    }

    /// Adds a record.
    pub fn add(&mut self, record: Record) -> Result<(), AdminError> {
        self.size += record.size();
        self.records.push(record);
        if self.size >= PART_BYTES { self.write_part(Place::Inner) } else { Ok(()) }
    }

    /// Writes the rest, and gives the file its name once everything is on disk. Returns its size.
    pub fn finish(mut self) -> Result<u64, AdminError> {
        self.write_part(Place::Last)?;
        let Self { path, draft, written, .. } = self;
        draft.place().map_err(write_error(&path))?;
        Ok(written)
    }

    fn write_part(&mut self, place: Place) -> Result<(), AdminError> {
        let records = std::mem::take(&mut self.records);
        self.size = 0;
        let part = self.sealer.seal(records, place, &mut randomness());
        self.write(&part)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), AdminError> {
        self.file.write_all(bytes).map_err(write_error(&self.path))?;
        self.written += bytes.len() as u64;
        Ok(())
    }
}

fn write_error(path: &Path) -> impl FnOnce(io::Error) -> AdminError {
    let path = path.to_owned();
    move |source| AdminError::file(path, "write", source)
}

/// A backup that is being read.
#[derive(Debug)]
pub struct BackupReader {
    path: PathBuf,
    file: BufReader<File>,
    opener: BackupOpener,
    records: vec::IntoIter<Record>,
    is_last: bool,
}

impl BackupReader {
    /// Opens a backup with the key of one of its recipients.
    pub fn open(path: &Path, secret: &HolderSecret) -> Result<Self, AdminError> {
        let failed = |source| AdminError::file(path, "read", source);
        let mut file = BufReader::new(File::open(path).map_err(failed)?);
        let mut magic = [0; MAGIC.len()];
        if !fill(path, &mut file, &mut magic)? || magic != MAGIC {
            return Err(invalid(path, "it has no backup header"));
        }
        let header = read_block(path, &mut file, HEADER_BYTES)?;
        let opener = BackupOpener::with_keys(&header, &secret.sealing(), Some(&secret.hybrid()));
        let opener = opener.map_err(|error| unopened(path, &error))?;
        Ok(Self { path: path.to_owned(), file, opener, records: Vec::new().into_iter(), is_last: false })
    }

    /// Like [`BackupReader::open`], with the first of these keys that opens it.
    pub fn open_with_any(path: &Path, secrets: &[HolderSecret]) -> Result<Self, AdminError> {
        let opened = secrets.iter().map(|secret| Self::open(path, secret)).reduce(Result::or);
        opened.unwrap_or_else(|| Err(AdminError::usage("no holder's key was given")))
    }

    /// Returns the next record, or `None` at the end of a complete backup.
    pub(crate) fn next_record(&mut self) -> Result<Option<Record>, AdminError> {
        loop {
            if let Some(record) = self.records.next() {
                return Ok(Some(record));
            }
            let mut place = [0];
            match (fill(&self.path, &mut self.file, &mut place)?, self.is_last) {
                (false, true) => return Ok(None),
                (false, false) => return Err(truncated(&self.path)),
                (true, true) => return Err(invalid(&self.path, "more data follows its end")),
                (true, false) => {}
            }
            let Some(place) = Place::from_byte(place[0]) else {
                return Err(invalid(&self.path, "it is damaged"));
            };
            let sealed = read_block(&self.path, &mut self.file, SEALED_PART_BYTES)?;
            let records = self.opener.open(place, &sealed).map_err(|error| unopened(&self.path, &error))?;
            (self.records, self.is_last) = (records.into_iter(), place == Place::Last);
        }
    }

    /// Returns the error for a backup whose content is wrong.
    pub fn invalid(&self, what: impl Display) -> AdminError {
        invalid(&self.path, what)
    }
}

/// Reads a length and as many bytes.
fn read_block(path: &Path, file: &mut BufReader<File>, limit: usize) -> Result<Vec<u8>, AdminError> {
    let mut length = [0; 4];
    if !fill(path, file, &mut length)? {
        return Err(truncated(path));
    }
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > limit {
        return Err(invalid(path, "it is damaged"));
    }
    let mut block = vec![0; length];
    if fill(path, file, &mut block)? { Ok(block) } else { Err(truncated(path)) }
}

/// Fills the buffer. Returns false if the file ends before.
fn fill(path: &Path, file: &mut BufReader<File>, buffer: &mut [u8]) -> Result<bool, AdminError> {
    match file.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        Err(source) => Err(AdminError::file(path, "read", source)),
    }
}

fn truncated(path: &Path) -> AdminError {
    invalid(path, "its end is missing; copy it again, or use an older backup")
}

fn unopened(path: &Path, error: &BackupError) -> AdminError {
    match error {
        BackupError::OtherRecipients(_) => AdminError::usage(format!("{}: {error}", path.display())),
        error => invalid(path, error),
    }
}

fn invalid(path: &Path, what: impl Display) -> AdminError {
    AdminError::content(path, "a valid backup", what)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use keymesh_snapshots::assert_snapshot;

    use super::*;

    fn ciphertext(byte: u8) -> Record {
        Record::Ciphertext { bytes: vec![byte; 60_000] }
    }

    fn secret() -> HolderSecret {
        HolderSecret::generate(&mut randomness())
    }

    fn recipient(name: &str, secret: &HolderSecret) -> Recipient {
        Recipient { name: name.into(), key: secret.sealing().public(), hybrid: Some(secret.hybrid().public().clone()) }
    }

    fn read(path: &Path, secret: &HolderSecret) -> Result<Vec<Record>, AdminError> {
        let mut backup = BackupReader::open(path, secret)?;
        let mut records = Vec::new();
        while let Some(record) = backup.next_record()? {
            records.push(record);
        }
        Ok(records)
    }

    #[test]
    fn a_backup_of_several_parts_reads_back_and_every_shorter_one_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("mesh.backup");
        let secret = secret();
        let mut backup = BackupWriter::create(&path, &[recipient("ann", &secret)]).expect("started");
        for byte in 0..40 {
            backup.add(ciphertext(byte)).expect("added");
        }
        assert!(!path.exists(), "it has no name before it is complete");
        let size = backup.finish().expect("finished");
        assert_eq!(fs::metadata(&path).expect("a file").len(), size);
        assert_eq!(read(&path, &secret).expect("a valid backup"), (0..40).map(ciphertext).collect::<Vec<_>>());

        let whole = fs::read(&path).expect("a backup");
        let other = folder.path().join("other.backup");
        let refusal = |bytes: &[u8]| {
            fs::write(&other, bytes).expect("written");
            read(&other, &secret).expect_err("refused").to_string()
        };
        // The first two parts are complete, so only the missing mark of the last one shows that it is truncated.
        let part =
            |from: usize| 5 + u32::from_be_bytes(whole[from + 1..from + 5].try_into().expect("a length")) as usize;
        let first = MAGIC.len() + 4 + u32::from_be_bytes(whole[15..19].try_into().expect("a length")) as usize;
        let (second, third) = (first + part(first), first + part(first) + part(first + part(first)));
        assert_eq!(third + part(third), whole.len(), "three parts");
        for end in [0, 10, 17, first - 1, first, first + 3, second - 1, second, third, whole.len() - 1] {
            let refused = refusal(&whole[..end]);
            assert!(refused.contains("other.backup"), "{end}: {refused}");
        }
        assert_snapshot!("damaged-backups", refusal(&whole[..first]), refusal(&[&whole[..], b"\n"].concat()));
    }

    #[test]
    fn a_backup_uses_hybrid_keys_only_if_all_cards_have_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let (ann, bob) = (secret(), secret());
        for (name, hybrid) in [("old", None), ("new", recipient("bob", &bob).hybrid)] {
            let (path, is_hybrid) = (folder.path().join(name), hybrid.is_some());
            let recipients = [recipient("ann", &ann), Recipient { hybrid, ..recipient("bob", &bob) }];
            BackupWriter::create(&path, &recipients).expect("started").finish().expect("finished");
            let mut file = BufReader::new(File::open(&path).expect("a backup"));
            file.seek_relative(MAGIC.len() as i64).expect("a backup");
            let header = read_block(&path, &mut file, HEADER_BYTES).expect("a header");
            for holder in [&ann, &bob] {
                assert_eq!(read(&path, holder).expect("a recipient"), []);
                assert_eq!(BackupOpener::new(&header, &holder.sealing()).is_err(), is_hybrid);
            }
        }
    }

    #[test]
    fn an_unfinished_backup_leaves_no_file_and_an_existing_one_stays() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("mesh.backup");
        let recipients = [recipient("ann", &secret())];
        let mut backup = BackupWriter::create(&path, &recipients).expect("started");
        backup.add(ciphertext(1)).expect("added");
        drop(backup);
        assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 0);

        fs::write(&path, "older").expect("written");
        let backup = BackupWriter::create(&path, &recipients).expect("started");
        assert!(backup.finish().is_err());
        assert_eq!(fs::read(&path).expect("the older one"), b"older");
    }

    #[test]
    fn the_key_of_another_holder_is_refused_with_the_names_of_the_recipients() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("mesh.backup");
        let recipients = [recipient("ann", &secret()), recipient("bob", &secret())];
        BackupWriter::create(&path, &recipients).expect("started").finish().expect("finished");
        assert_snapshot!("backup-for-others", read(&path, &secret()).expect_err("refused"));
    }
}
