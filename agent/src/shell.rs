//! Writes paths and names into the commands that messages suggest, so that users can copy them into a shell.

use std::ffi::OsStr;
use std::path::Path;

use keymesh_wire::printable::{is_hidden, shell_word};

/// Returns a path as one argument. It has quotes only if it needs them.
pub fn path(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    // Programs would read such a name as an option.
    let is_like_option = path.as_os_str().as_encoded_bytes().starts_with(b"-");
    if is_like_option { word(Path::new(".").join(path)) } else { word(path) }
}

/// Returns a path as one argument in quotes.
pub fn quoted(text: impl AsRef<Path>) -> String {
    let written = path(text);
    if written.ends_with('\'') { written } else { format!("'{written}'") }
}

/// Returns a name as one argument. Bytes that a terminal cannot show are written as escapes.
pub fn word(text: impl AsRef<OsStr>) -> String {
    let text = text.as_ref();
    match text.to_str().filter(|text| !text.chars().any(is_hidden)) {
        Some(text) => shell_word(text),
        None => format!("$'{}'", text.as_encoded_bytes().escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_reads_each_path_as_one_argument() {
        let names: [&[u8]; 6] = [b"/dev/x", "Daten Süd".as_bytes(), b"it's $HOME", b"caf\xe9's", b"a\nb", br"a\x20b"];
        for name in names.map(OsStr::from_bytes) {
            for written in [path(name), quoted(name)] {
                let output = Command::new("bash").args(["-c", &format!("printf '<%s>' {written}")]).output();
                assert_eq!(output.expect("it runs").stdout, [b"<", name.as_bytes(), b">"].concat(), "{written}");
            }
        }
        assert_eq!([path("/dev/x"), path("-x")], ["/dev/x", "./-x"]);
    }
}
