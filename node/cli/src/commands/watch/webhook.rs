//! Posts events to an incoming webhook of Slack or Mattermost. Its URL is a secret, so no error contains it or a response.

use std::io;
use std::path::{Path, PathBuf};

use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::text::ids::short;
use keymesh_admin::text::time::moment;
use keymesh_admin::watch::Event;
use keymesh_client::https_url::HttpsUrl;
use keymesh_client::keyfile;
use keymesh_fetcher::https::HttpsClient;
use keymesh_wire::printable::printable;
use keymesh_wire::text::{decode_secret, trim_copied};
use serde_json::json;

/// Number of characters from which a message gets no further event. Slack splits longer ones at 4,000, which would end the code block.
const MAX_CHARACTERS: usize = 3_500;

pub(super) struct Webhook {
    url: HttpsUrl,
    client: HttpsClient,
}

impl Webhook {
    /// Reads the URL from a file that only this user can read.
    pub(super) fn open(file: &Path, authorities: Option<&PathBuf>) -> Result<Self, AdminError> {
        let text = file.to_string_lossy();
        if text.contains("://") || (!file.exists() && (text.contains("/hooks/") || text.contains("/services/"))) {
            return Err(AdminError::usage(
                "--webhook needs a file, because other users can read the arguments of a command",
            )
            .hint("write the URL to a file with mode 600, and pass its name"));
        }
        let content = decode_secret(&keyfile::read(file)?).ok();
        let url = content.and_then(|text| trim_copied(str::from_utf8(text.expose_secret()).ok()?).parse().ok());
        let url = url.ok_or_else(|| {
            AdminError::content(file, "the URL of a webhook", "expected one line that begins with https://")
        })?;
        let client = HttpsClient::new(authorities).map_err(|error| AdminError::new(ErrorKind::File, error))?;
        Ok(Self { url, client })
    }

    /// Posts the first events in one message, and returns their number.
    pub(super) async fn post(&self, events: &[Event]) -> io::Result<usize> {
        let (text, taken) = message(events);
        let body = json!({"text": text, "unfurl_links": false, "unfurl_media": false}).to_string();
        match self.client.send(&self.url, None, Some(("application/json", body))).await? {
            (status, _) if status.is_success() => Ok(taken),
            (status, _) => Err(io::Error::other(format!("it responds with {status}"))),
        }
    }
}

/// Returns a code block with a line for each of the first events, and their number.
fn message(events: &[Event]) -> (String, usize) {
    let (mut lines, mut length) = (Vec::new(), 0);
    for event in events {
        let id = event.change.as_ref().map(|change| format!(" [{}]", short(&change.statement))).unwrap_or_default();
        let line = inert(&format!("{} {}: {}{id}", moment(event.time), event.place, event.text));
        length += line.chars().count() + 1;
        if length > MAX_CHARACTERS && !lines.is_empty() {
            break;
        }
        lines.push(line);
    }
    (format!("```\n{}\n```", lines.join("\n")), lines.len())
}

/// Replaces the characters that could end a code block, or form a mention or link in it, by similar ones. The two chats have no
/// escapes in common, and Slack links bare host names even there.
fn inert(line: &str) -> String {
    let line = printable(line);
    let following = line.chars().skip(1).chain([' ']);
    let replace = |pair| match pair {
        ('`', _) => '\'',
        ('<', _) => '‹',
        ('>', _) => '›',
        ('&', _) => '＆',
        ('@', _) => '＠',
        ('#', _) => '＃',
        (':', '/') => '∶',
        ('.' | '。' | '．' | '｡', next) if char::is_alphabetic(next) => '․',
        (other, _) => other,
    };
    line.chars().zip(following).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_admin::watch::Kind;

    use super::*;

    fn event(text: &str) -> Event {
        let (sequence, time, change, machine, condition) = Default::default();
        let (place, text) = ("tenant acme".to_owned(), text.to_owned());
        Event { sequence, time, event: Kind::Start, place, text, change, machine, condition }
    }

    #[test]
    fn a_text_cannot_leave_its_line_mention_or_link() {
        let hostile = "a\n```\n<!channel> @all #ops [x](https://a.example) www.example &lt; 1.5";
        let (text, _) = message(&[event(hostile)]);
        let line = text.strip_prefix("```\n").and_then(|rest| rest.strip_suffix("\n```")).expect("a code block");
        for active in ["\n", "`", "<", ">", "@", "#", "&", "://", ".example"] {
            assert!(!line.contains(active), "{active} in {line}");
        }
        assert!(line.contains("channel") && line.ends_with("1.5"), "{line}");
    }

    #[test]
    fn many_events_need_several_messages() {
        let (text, taken) = message(&vec![event(&"x".repeat(500)); 20]);
        assert!(text.len() < 4_000 && taken == 6, "{taken}");
    }

    #[test]
    fn errors_do_not_contain_the_url() {
        let dir = tempfile::tempdir().expect("a directory");
        let (file, url) = (dir.path().join("url"), "http://chat.example/hooks/secret");
        keyfile::create_with(&file, url.as_bytes()).expect("written");
        for given in [&*file, Path::new(url), Path::new("chat.example/hooks/secret")] {
            let error = Webhook::open(given, None).err().expect("no usable URL");
            assert!(error.kind.status() == 2 && !error.to_string().contains("secret"), "{error}");
        }
    }
}
