//! Uses this machine's TPM through tpm2-tools: its public keys, secrets that are sealed to it, and its quotes.
//!
//! Nothing is stored, neither on disk nor in the TPM. Both keys are derived from the seed that every TPM 2.0 has for
//! its endorsement keys, so they are the same each time. A secret that is sealed to one TPM cannot be opened by
//! another.
//!
//! The programs are used instead of a library, so that the agent links no C code for the TPM. Only [`sealing`] speaks to
//! the TPM itself.

pub mod sealing;

use data_encoding::HEXLOWER;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::tpm::{AttestationKey, TpmKeys};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::programs::{ProgramError, Programs, failed};

const PACKAGE: &str = "tpm2-tools";

/// Attributes of a key that never leaves the TPM and signs only statements of the TPM about itself.
const ATTESTING: &str = "fixedtpm|fixedparent|sensitivedataorigin|userwithauth|restricted|sign";

/// The registers in a quote. Custodians select those that identify the booted software.
const REGISTERS: &str = "sha256:0,1,2,3,4,5,6,7,8,9,10,11,12,13,14";

/// The places in the TPM where Azure's paravisor stores its report and its attestation key.
const PARAVISOR_REPORT: &str = "0x01400001";
const PARAVISOR_KEY: &str = "0x81000003";

/// Maximum number of quotes until the registers do not change in between.
const ATTEMPTS: u32 = 5;

/// Returns both public keys in the encoding of [`TpmKeys`].
///
/// # Errors
/// [`ProgramError`].
pub fn keys() -> Result<Vec<u8>, ProgramError> {
    let tools = Programs::new(PACKAGE)?;
    let keys = [make_endorsement(&tools)?, make_attestation(&tools)?].concat();
    match TpmKeys::read(&keys) {
        Some(_) => Ok(keys),
        None => Err(failed("tpm2_createek", "this TPM cannot create a standard RSA endorsement key".to_owned())),
    }
}

/// Seals a secret so that only the TPM with these keys can open it. Sealing itself needs no TPM.
///
/// # Errors
/// [`ProgramError`].
pub fn seal(keys: &TpmKeys<'_>, secret: &[u8]) -> Result<Vec<u8>, ProgramError> {
    let tools = Programs::new(PACKAGE)?;
    tools.write("ek.pub", keys.endorsement.bytes())?;
    // A name starts with the id of its hash algorithm, SHA-256.
    let name = format!("000b{}", HEXLOWER.encode(keys.attestation.hash().as_bytes()));
    let line = ["-Q", "-T", "none", "-e", "ek.pub", "-s", "-", "-n", &name, "-o", "sealed"];
    tools.run("tpm2_makecredential", &line, secret)?;
    tools.read("sealed")
}

/// Opens a secret that was sealed to this machine's TPM.
///
/// # Errors
/// [`ProgramError`], also if it was sealed to another TPM.
pub fn open(sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, ProgramError> {
    let tools = Programs::new(PACKAGE)?;
    tools.write("sealed", sealed)?;
    make_endorsement(&tools)?;
    make_attestation(&tools)?;
    tools.run("tpm2_startauthsession", &["-Q", "--policy-session", "-S", "session"], &[])?;
    tools.run("tpm2_policysecret", &["-Q", "-S", "session", "-c", "e"], &[])?;
    let line = ["-Q", "-c", "ak", "-C", "ek", "-i", "sealed", "-P", "session:session", "-o", "/dev/stdout"];
    let opened = tools.run("tpm2_activatecredential", &line, &[]).map(Zeroizing::new).map_err(|ProgramError { program, reason }| {
        failed(
            program,
            format!(
                "the launch ticket is for another machine's TPM; issue one with `keymesh ticket issue --tpm` and the \
                 output of `keymesh-agent identity tpm` on this machine ({reason})"
            ),
        )
    });
    // The TPM has space for few sessions, so always end this one. Report the first error.
    let cleared = tools.run("tpm2_flushcontext", &["session"], &[]).and_then(|_| clear(&tools));
    let opened = opened?;
    cleared.map(|()| opened)
}

/// Returns a quote for `challenge`.
///
/// # Errors
/// [`ProgramError`].
pub fn evidence(challenge: &Challenge) -> Result<Piece, ProgramError> {
    let tools = Programs::new(PACKAGE)?;
    let key = make_attestation(&tools)?;
    let [quote, signature, registers] = quote(&tools, "ak", challenge.text().as_bytes())?;
    clear(&tools)?;
    Ok(Piece::new(EvidenceKind::TpmQuote, [key, quote, signature, registers]))
}

/// Returns the report that Azure's paravisor has stored in the TPM of a confidential machine.
///
/// # Errors
/// [`ProgramError`].
pub fn paravisor_report() -> Result<Vec<u8>, ProgramError> {
    Programs::new(PACKAGE)?.run("tpm2_nvread", &["-C", "o", PARAVISOR_REPORT], &[])
}

/// Returns a quote for `challenge` by the key that the paravisor's report names, its signature, and the registers.
///
/// # Errors
/// [`ProgramError`].
pub fn paravisor_quote(challenge: &Challenge) -> Result<[Vec<u8>; 3], ProgramError> {
    quote(&Programs::new(PACKAGE)?, PARAVISOR_KEY, &challenge.report_hash())
}

/// Returns a quote by `key`, its signature, and the values of its registers.
fn quote(tools: &Programs, key: &str, nonce: &[u8]) -> Result<[Vec<u8>; 3], ProgramError> {
    let nonce = HEXLOWER.encode(nonce);
    let what = ["-Q", "-c", key, "-l", REGISTERS, "-q", &nonce, "-m", "quote", "-s", "signature"];
    for _ in 0..ATTEMPTS {
        tools.run("tpm2_quote", &what, &[])?;
        // `tpm2_quote` can write the plain register values only since version 5.2.
        tools.run("tpm2_pcrread", &["-Q", "-o", "registers", REGISTERS], &[])?;
        let (quote, registers) = (tools.read("quote")?, tools.read("registers")?);
        // A quote ends with the digest of its registers. They may have changed in between, because systemd measures
        // each phase of a boot.
        if quote.ends_with(Sha256::digest(&registers).as_slice()) {
            return Ok([quote, tools.read("signature")?, registers]);
        }
    }
    Err(failed("tpm2_quote", "the TPM's registers keep changing, or it has no SHA-256 registers".to_owned()))
}

/// Creates the endorsement key as `ek`.
fn make_endorsement(tools: &Programs) -> Result<Vec<u8>, ProgramError> {
    tools.run("tpm2_createek", &["-Q", "-G", "rsa", "-c", "ek", "-u", "ek.pub"], &[])?;
    clear(tools)?;
    tools.read("ek.pub")
}

/// Creates the attestation key as `ak`.
fn make_attestation(tools: &Programs) -> Result<Vec<u8>, ProgramError> {
    let key = ["-G", "ecc256:ecdsa-sha256:null", "-g", "sha256", "-a", ATTESTING];
    tools.run("tpm2_createprimary", &[&["-Q", "-C", "e", "-c", "ak"], &key[..]].concat(), &[])?;
    tools.run("tpm2_readpublic", &["-Q", "-c", "ak", "-o", "ak.pub"], &[])?;
    clear(tools)?;
    let public = tools.read("ak.pub")?;
    match AttestationKey::read(&public) {
        Some(_) => Ok(public),
        None => Err(failed("tpm2_createprimary", "it created a key of another type than requested".to_owned())),
    }
}

/// Unloads keys from the TPM, which has space for three. Only the kernel's `/dev/tpmrm0` does this automatically.
fn clear(tools: &Programs) -> Result<(), ProgramError> {
    tools.run("tpm2_flushcontext", &["-t"], &[]).map(drop)
}
