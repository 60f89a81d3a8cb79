//! Gets the key that a volume's token names.

use std::cell::Cell;
use std::path::Path;

use keymesh_access::{Basis, CheckedKey, Opening};
use keymesh_agent::config::KeyName;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::receipt::History;
use keymesh_agent::volume::slots::{self, Fit};
use keymesh_agent::volume::{self, Token, TokenFields};
use keymesh_client::data_key::DataKey;
use keymesh_client::names::Candidate;
use keymesh_wire::error::Code;
use keymesh_wire::ids::KeyId;
use keymesh_wire::request::Receipt;

use super::header::{has_copy_under_other_version, way_back};
use crate::commands::failure::{Failure, Status};
use crate::commands::key::get_opening;
use crate::commands::options::WantedKey;
use crate::commands::settings::Settings;

/// A volume's key, and the token that names it.
pub struct Opener {
    /// The token's index in the header.
    pub number: String,
    pub token: Token,
    /// The released key.
    pub got: CheckedKey<Opening>,
    /// True if the key has just opened the key slot that the token names.
    pub is_tested: bool,
}

impl Opener {
    /// Reads the token of the volume at `file` and gets the key that it names. Queries the token's nodes in addition to
    /// the configured ones.
    pub fn get(settings: &mut Settings, cryptsetup: &Cryptsetup, file: &Path) -> Result<Self, Failure> {
        let (number, token) = volume::read_token(cryptsetup, file)?;
        configure(settings, file, &token)?;
        let receipt = next_receipt(settings, file);
        // The first key that fits is the result, so the last check is about it.
        let last = Cell::new(Fit::Wrong);
        let opens = |key: &DataKey| {
            last.set(slots::check(cryptsetup, file, key, &number));
            last.get() != Fit::Wrong
        };
        let got = fitting_key(settings, file, &token, receipt, opens)?;
        let is_tested = *got.basis() == Basis::Volume && last.get() == Fit::Usual;
        Ok(Self { number, token, got, is_tested })
    }
}

/// Gets the version of the key that a volume's token names. If a node's key does not open the volume, asks the others.
pub(super) fn present_key(
    settings: &mut Settings,
    cryptsetup: &Cryptsetup,
    file: &Path,
    token: &Token,
    receipt: Receipt,
) -> Result<CheckedKey<Opening>, Failure> {
    fitting_key(settings, file, token, receipt, |key| slots::may_open(cryptsetup, file, key))
}

fn fitting_key(
    settings: &mut Settings,
    file: &Path,
    token: &Token,
    receipt: Receipt,
    opens: impl Fn(&DataKey) -> bool,
) -> Result<CheckedKey<Opening>, Failure> {
    let wanted = WantedKey { receipt, ..wanted(token) };
    let got = get_opening(settings, token.key, &wanted, opens);
    got.map_err(|failure| with_needed_version(settings, failure, file, token))
}

/// Adds to a refusal which version the volume needs. Nodes do not tell a machine whether that version exists.
fn with_needed_version(settings: &mut Settings, failure: Failure, file: &Path, token: &Token) -> Failure {
    if failure.code != Some(Code::Refused) {
        return failure;
    }
    let mut text = format!(
        "{}\n{} needs version {} of its key. An admin sees the reason with `keymesh why`",
        failure.text,
        file.display(),
        token.key_version,
    );
    if has_copy_under_other_version(settings, token) {
        text += ". This machine may use the key, so the mesh may have been restored from a backup that is older than this \
                 version. ";
        text += &way_back(file, token.key);
    }
    Failure { text, ..failure }
}

/// Returns the next receipt in the history of the volume at `file`, to be sent with the request for its key. Call this
/// before [`KeySlotEditor::begin`](keymesh_agent::volume::key_slots::KeySlotEditor::begin), which locks the header.
pub(in crate::commands) fn next_receipt(settings: &mut Settings, file: &Path) -> Receipt {
    history(settings).and_then(|history| history.write_next(file)).unwrap_or_default()
}

/// Like [`next_receipt`], for requests whose key will get a key slot.
pub(super) fn next_receipt_for_new_slot(settings: &mut Settings, file: &Path) -> Receipt {
    history(settings).and_then(|history| history.write_next_for_new_slot(file)).unwrap_or_default()
}

pub(in crate::commands) fn history(settings: &mut Settings) -> Option<History> {
    let history = History::beside(&settings.identity_path());
    (!settings.config.without_receipts).then_some(history)
}

/// Takes mesh and tenant from a volume's token, and adds its nodes to the configured ones.
pub(in crate::commands) fn configure(settings: &mut Settings, file: &Path, token: &Token) -> Result<(), Failure> {
    let other = |what: &str, ours: &dyn ToString, its: &dyn ToString| {
        let (file, ours, its) = (file.display(), ours.to_string(), its.to_string());
        Failure::new(Status::Refused, format!("{file} is for {what} {its}, but this agent is configured for {ours}"))
    };
    match (settings.config.mesh, settings.config.tenant) {
        (Some(mesh), _) if mesh != token.mesh => return Err(other("mesh", &mesh, &token.mesh)),
        (_, Some(tenant)) if tenant != token.tenant => return Err(other("tenant", &tenant, &token.tenant)),
        _ => {}
    }
    settings.config.mesh = Some(token.mesh);
    settings.config.tenant = Some(token.tenant);
    // Configured addresses come first, because the token's may be outdated.
    let has_nodes = !settings.config.nodes.is_empty() || !settings.config.names.is_empty();
    for address in &token.addresses {
        if !settings.config.nodes.iter().any(|node| node.address == *address) {
            settings.fallbacks.extend(has_nodes.then_some(address));
            settings.config.nodes.push(Candidate { address: *address, zone: None });
        }
    }
    Ok(())
}

/// Converts a token to the options that would select its key on the command line.
pub(in crate::commands) fn wanted(token: &Token) -> WantedKey {
    WantedKey {
        key: KeyName::Id(token.key),
        key_version: Some(token.key_version),
        class: Some(token.class),
        root_public: token.root_public,
        receipt: Receipt::default(),
    }
}

/// Returns the id of the `wanted` key after checking the settings that a request needs, so that a mistake causes no
/// release.
pub(in crate::commands) fn checked_key(settings: &mut Settings, wanted: &WantedKey) -> Result<KeyId, Failure> {
    settings.mesh()?;
    settings.tenant()?;
    let key = settings.config.key(&wanted.key)?;
    settings.machine_key()?;
    Ok(key)
}

/// Returns the token for a released key, with the nodes that are configured now.
pub(in crate::commands) fn fields<P>(
    settings: &Settings,
    key: KeyId,
    got: &CheckedKey<P>,
) -> Result<TokenFields, Failure> {
    Ok(TokenFields {
        mesh: settings.mesh()?,
        tenant: settings.tenant()?,
        key,
        key_version: got.version(),
        class: got.class(),
        addresses: settings.config.nodes.iter().map(|node| node.address).collect(),
        root_public: got.root(),
    })
}
