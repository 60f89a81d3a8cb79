//! Tokens of SoftHSM2, which replace those of an HSM. Each set of tokens has its own directory and configuration.

use std::fs;
use std::path::Path;

use crate::error::TestnetError;
use crate::tool::Tool;

/// The program that creates tokens, with its Debian package.
pub const PROGRAM: (&str, &str) = ("softhsm2-util", "softhsm2");
/// The variable that names the configuration of the tokens to use.
pub(crate) const VARIABLE: &str = "SOFTHSM2_CONF";
/// The PIN of every token.
pub(crate) const PIN: &str = "123456";
/// Paths of the PKCS#11 module in Debian's package.
const MODULES: [&str; 2] = ["/usr/lib/softhsm/libsofthsm2.so", "/usr/lib/x86_64-linux-gnu/softhsm/libsofthsm2.so"];

/// Returns the path of the PKCS#11 module.
///
/// # Errors
/// [`TestnetError::Missing`].
pub fn module() -> Result<&'static str, TestnetError> {
    let found = MODULES.into_iter().find(|module| Path::new(module).is_file());
    found.ok_or(TestnetError::Missing { program: "libsofthsm2.so", package: PROGRAM.1 })
}

/// Creates a directory for tokens, with the configuration next to it. Returns the path of the configuration.
pub fn configure(folder: &Path) -> Result<String, TestnetError> {
    fs::create_dir_all(folder).map_err(TestnetError::io("make", folder))?;
    let text = format!("directories.tokendir = {}\nobjectstore.backend = file\nlog.level = ERROR\n", folder.display());
    let file = folder.with_extension("conf");
    fs::write(&file, text).map_err(TestnetError::io("write", &file))?;
    Ok(file.display().to_string())
}

/// Creates a token called `hsm`.
pub(crate) fn create_token(configuration: &str, transcript: &Path) -> Result<(), TestnetError> {
    let tool = Tool::new(Path::new(PROGRAM.0), transcript).setting(VARIABLE, configuration);
    let answer = tool.run(["--init-token", "--free", "--label", "hsm", "--pin", PIN, "--so-pin", "654321"])?;
    if answer.succeeded() { Ok(()) } else { Err(answer.failed()) }
}

/// Returns a shell command for [`Testnet::start_by`](crate::testnet::Testnet::start_by) that starts a node with these
/// tokens.
pub(crate) fn with_tokens(configuration: &str) -> String {
    format!(r#"export {VARIABLE}='{configuration}'; exec "$@""#)
}
