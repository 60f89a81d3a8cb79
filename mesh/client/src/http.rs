//! A minimal HTTP/1.1 client (RFC 9112): one request, or several at once, then a response to each, with a
//! `Content-Length` or in chunks.
//!
//! - The client stores at most [`HEAD_BYTES`] of header and the caller's limit of body, whatever the server announces.
//!   Memory grows with the bytes received, not with those announced.
//! - It rejects responses that are truncated, have two lengths or another encoding, or are followed by more bytes, so
//!   that no two parsers can read them differently.
//!
//! Timeouts belong to the stream, and callers interpret the status.

use std::io::{self, Read, Write};
use std::mem;

use keymesh_wire::time::Millis;

/// Maximum size of a response's header, in bytes.
pub const HEAD_BYTES: usize = 16 * 1024;

/// Maximum number of header fields in a response.
const FIELDS: usize = 64;

/// Maximum size of a chunk's first line, and of each field that follows the last chunk, in bytes.
const LINE_BYTES: usize = 1024;

/// Number of bytes allocated ahead of the received ones.
const STEP: usize = 64 * 1024;

#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    pub method: &'a str,
    /// The path with its query.
    pub path: &'a str,
    /// The value of the `Host` field.
    pub host: &'a str,
    /// Additional header fields.
    pub fields: &'a [(&'a str, &'a str)],
    pub body: Option<&'a [u8]>,
}

/// A response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The status, 200 to 599.
    pub status: u16,
    pub body: Vec<u8>,
    /// True if the server keeps the connection open.
    pub keeps: bool,
    /// The delay before the next request that the server asked for, if it gave one in seconds.
    pub retry_after: Option<Millis>,
}

/// An error of an exchange.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The stream failed or timed out.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The connection was closed before the first byte of a response.
    #[error("the connection was closed before a response arrived")]
    Closed,
    /// The connection was closed within a response.
    #[error("the response is truncated")]
    Truncated,
    /// The header exceeds [`HEAD_BYTES`].
    #[error("the response's header is larger than {HEAD_BYTES} bytes")]
    HeadTooLarge,
    /// The body exceeds the caller's limit.
    #[error("the response's body of {announced} bytes is over the limit of {limit}")]
    BodyTooLarge {
        /// The length in the header, or that of the chunks up to the one that exceeds the limit.
        announced: u64,
        /// The caller's limit.
        limit: usize,
    },
    /// The response is not valid, or uses a feature that this client does not support.
    #[error("invalid or unsupported HTTP response: {0}")]
    Malformed(&'static str),
    /// The caller's request cannot be encoded as HTTP.
    #[error("cannot send the request: {0}")]
    Request(&'static str),
}

/// Sends `request` and reads its response, with at most `limit` bytes of body. After an error the stream cannot be
/// reused.
pub fn exchange(stream: &mut (impl Read + Write), request: &Request<'_>, limit: usize) -> Result<Answer, HttpError> {
    send(stream, std::slice::from_ref(request))?.read(stream, limit)
}

/// Sends `requests` at once, so that their responses need only one round trip.
pub fn send(stream: &mut impl Write, requests: &[Request<'_>]) -> Result<Responses, HttpError> {
    let mut message = Vec::new();
    for request in requests {
        encode(request, &mut message)?;
    }
    // Send one write, because a header in its own packet would wait for the server's delayed acknowledgement.
    stream.write_all(&message)?;
    stream.flush()?;
    Ok(Responses { awaited: requests.len(), arrived: Vec::with_capacity(4096) })
}

/// The responses to requests that were sent at once, in the order of the requests.
#[derive(Debug)]
pub struct Responses {
    awaited: usize,
    /// The bytes that arrived after the last response.
    arrived: Vec<u8>,
}

impl Responses {
    /// Reads the next response, with at most `limit` bytes of body. After an error the stream cannot be reused.
    pub fn read(&mut self, stream: &mut impl Read, limit: usize) -> Result<Answer, HttpError> {
        let answer = receive(stream, &mut self.arrived, limit)?;
        self.awaited = self.awaited.saturating_sub(1);
        if self.awaited == 0 && !self.arrived.is_empty() {
            return Err(HttpError::Malformed("bytes follow the response"));
        }
        Ok(answer)
    }
}

fn encode(request: &Request<'_>, message: &mut Vec<u8>) -> Result<(), HttpError> {
    let plain = |text: &str| text.bytes().all(|byte| (0x21..0x7f).contains(&byte));
    if !request.path.starts_with('/') || !plain(request.path) || !plain(request.method) || !plain(request.host) {
        return Err(HttpError::Request("method, path or host contains a character that needs escaping"));
    }
    let mut head = format!("{} {} HTTP/1.1\r\nHost: {}\r\n", request.method, request.path, request.host);
    for (name, value) in request.fields {
        if !plain(name) || !value.bytes().all(|byte| (0x20..0x7f).contains(&byte)) {
            return Err(HttpError::Request("a header field contains a control character"));
        }
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    if let Some(body) = request.body {
        head.push_str(&format!("Content-Length: {}\r\n", body.len()));
    }
    head.push_str("\r\n");
    message.extend_from_slice(head.as_bytes());
    message.extend_from_slice(request.body.unwrap_or_default());
    Ok(())
}

/// The parsed header, with the length of the body that follows.
struct Head {
    bytes: usize,
    status: u16,
    length: Length,
    keeps: bool,
    retry_after: Option<Millis>,
}

#[derive(Clone, Copy)]
enum Length {
    Bytes(u64),
    Chunked,
}

/// Reads a response that starts with the bytes in `arrived`, and leaves there what follows it.
fn receive(stream: &mut impl Read, arrived: &mut Vec<u8>, limit: usize) -> Result<Answer, HttpError> {
    let head = loop {
        if let Some(head) = parse(arrived)? {
            break head;
        }
        if arrived.len() >= HEAD_BYTES {
            return Err(HttpError::HeadTooLarge);
        }
        let room = 4096.min(HEAD_BYTES - arrived.len());
        if read_some(stream, arrived, room)? == 0 {
            return Err(if arrived.is_empty() { HttpError::Closed } else { HttpError::Truncated });
        }
    };
    arrived.drain(..head.bytes);
    let body = match head.length {
        Length::Bytes(announced) => take(stream, arrived, within(limit, announced)?)?,
        Length::Chunked => take_chunks(stream, arrived, limit)?,
    };
    Ok(Answer { status: head.status, body, keeps: head.keeps, retry_after: head.retry_after })
}

fn within(limit: usize, announced: u64) -> Result<usize, HttpError> {
    let length = usize::try_from(announced).ok().filter(|length| *length <= limit);
    length.ok_or(HttpError::BodyTooLarge { announced, limit })
}

/// Reads a body in chunks (RFC 9112, section 7.1). Ignores their extensions, and the fields after the last one.
fn take_chunks(stream: &mut impl Read, arrived: &mut Vec<u8>, limit: usize) -> Result<Vec<u8>, HttpError> {
    let mut body = Vec::new();
    loop {
        let line = take_line(stream, arrived)?;
        let digits = line.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii_end();
        let size = number(digits, 16).ok_or(HttpError::Malformed("a chunk without a valid size"))?;
        if size == 0 {
            break;
        }
        let total = within(limit, size.saturating_add(body.len() as u64))?;
        body.extend(take(stream, arrived, total - body.len())?);
        if take(stream, arrived, 2)? != b"\r\n" {
            return Err(HttpError::Malformed("a chunk that is longer than its size"));
        }
    }
    for _ in 0..=FIELDS {
        if take_line(stream, arrived)?.is_empty() {
            return Ok(body);
        }
    }
    Err(HttpError::HeadTooLarge)
}

/// Returns the next line between chunks, without its end.
fn take_line(stream: &mut impl Read, arrived: &mut Vec<u8>) -> Result<Vec<u8>, HttpError> {
    loop {
        if let Some(length) = arrived.iter().take(LINE_BYTES).position(|byte| b"\r\n".contains(byte)) {
            let line = take(stream, arrived, length)?;
            let is_whole = take(stream, arrived, 2)? == b"\r\n";
            return if is_whole { Ok(line) } else { Err(HttpError::Malformed("a line that does not end with CRLF")) };
        }
        if arrived.len() >= LINE_BYTES {
            return Err(HttpError::Malformed("a long line between chunks"));
        }
        if read_some(stream, arrived, LINE_BYTES)? == 0 {
            return Err(HttpError::Truncated);
        }
    }
}

/// Returns the next `length` bytes, starting with those in `arrived`.
fn take(stream: &mut impl Read, arrived: &mut Vec<u8>, length: usize) -> Result<Vec<u8>, HttpError> {
    while arrived.len() < length {
        let room = STEP.min(length - arrived.len());
        if read_some(stream, arrived, room)? == 0 {
            return Err(HttpError::Truncated);
        }
    }
    let rest = arrived.split_off(length);
    Ok(mem::replace(arrived, rest))
}

/// Parses digits without the sign that `from_str_radix` would accept.
fn number(digits: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'))?, radix).ok()
}

/// Appends at most `room` bytes. Returns 0 at the end of the stream.
fn read_some(stream: &mut impl Read, to: &mut Vec<u8>, room: usize) -> Result<usize, HttpError> {
    let from = to.len();
    to.resize(from + room, 0);
    let got = loop {
        match stream.read(&mut to[from..]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // TLS reports this error if the connection ends without a closing alert.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break Ok(0),
            other => break other,
        }
    };
    to.truncate(from + *got.as_ref().unwrap_or(&0));
    Ok(got?)
}

/// Parses the header at the start of `bytes`. Returns `None` if it is incomplete.
fn parse(bytes: &[u8]) -> Result<Option<Head>, HttpError> {
    let mut fields = [httparse::EMPTY_HEADER; FIELDS];
    let mut response = httparse::Response::new(&mut fields);
    let head = match response.parse(bytes) {
        Ok(httparse::Status::Complete(head)) => head,
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(httparse::Error::TooManyHeaders) => return Err(HttpError::HeadTooLarge),
        Err(_) => return Err(HttpError::Malformed("the header cannot be parsed")),
    };
    let status = response.code.filter(|code| (200..600).contains(code));
    let status = status.ok_or(HttpError::Malformed("a status outside 200 to 599"))?;
    // The metadata service of some EC2 instances answers in HTTP/1.0, which closes the connection.
    let (mut lengths, mut keeps, mut retry_after) = (Vec::new(), response.version == Some(1), None);
    for field in response.headers.iter() {
        if field.name.eq_ignore_ascii_case("transfer-encoding") {
            // HTTP/1.0 has no chunks.
            if !field.value.eq_ignore_ascii_case(b"chunked") || response.version != Some(1) {
                return Err(HttpError::Malformed("a transfer encoding"));
            }
            lengths.push(Length::Chunked);
        } else if field.name.eq_ignore_ascii_case("content-encoding") {
            return Err(HttpError::Malformed("a content encoding"));
        } else if field.name.eq_ignore_ascii_case("content-length") {
            let bytes = number(field.value, 10).ok_or(HttpError::Malformed("a length that is not a number"))?;
            lengths.push(Length::Bytes(bytes));
        } else if field.name.eq_ignore_ascii_case("retry-after") {
            // Nodes do not use the other form, which is a date.
            let seconds = std::str::from_utf8(field.value).ok().and_then(|text| text.trim().parse::<u64>().ok());
            retry_after = seconds.map(|seconds| Millis(seconds.saturating_mul(1000)));
        } else if field.name.eq_ignore_ascii_case("connection") {
            keeps &= !String::from_utf8_lossy(field.value).to_ascii_lowercase().split(',').any(|s| s.trim() == "close");
        }
    }
    let length = match (&lengths[..], status) {
        ([] | [Length::Chunked], 204 | 304) => Length::Bytes(0),
        ([length], _) => *length,
        ([_, _, ..], _) => return Err(HttpError::Malformed("two lengths")),
        ([], _) => return Err(HttpError::Malformed("no length")),
    };
    Ok(Some(Head { bytes: head, status, length, keeps, retry_after }))
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use keymesh_snapshots::assert_snapshot;

    use super::*;

    /// Returns its bytes in small pieces, like a network.
    struct Pieces(Cursor<Vec<u8>>, usize);

    impl Read for Pieces {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            let room = self.1.min(out.len());
            self.0.read(&mut out[..room])
        }
    }

    /// Returns the responses to this many requests.
    fn awaited(awaited: usize) -> Responses {
        Responses { awaited, arrived: Vec::new() }
    }

    fn read(text: &[u8], limit: usize) -> Result<Answer, HttpError> {
        awaited(1).read(&mut Pieces(Cursor::new(text.to_vec()), 7), limit)
    }

    fn refusal(text: &str) -> String {
        read(text.as_bytes(), 100).expect_err("a refusal").to_string()
    }

    #[test]
    fn reads_a_response_that_arrives_in_pieces() {
        let answer = read(b"HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\nhello world", 11).expect("an answer");
        assert_eq!((answer.status, &answer.body[..], answer.keeps), (200, &b"hello world"[..], true));
        let answer = read(b"HTTP/1.1 403 No\r\nconnection: Close\r\ncontent-length: 0\r\n\r\n", 0).expect("an answer");
        assert_eq!((answer.status, answer.keeps), (403, false));
    }

    #[test]
    fn reads_responses_that_arrive_together_in_their_order() {
        let both = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\noneHTTP/1.1 403 No\r\nContent-Length: 3\r\n\r\ntwo";
        for size in 1..=both.len() {
            let (mut stream, mut responses) = (Pieces(Cursor::new(both.to_vec()), size), awaited(2));
            let [first, second] = [(); 2].map(|()| responses.read(&mut stream, 3).expect("an answer"));
            assert_eq!((first.status, &first.body[..]), (200, &b"one"[..]));
            assert_eq!((second.status, &second.body[..]), (403, &b"two"[..]));
        }
        let followed = [&both[..], b"x"].concat();
        let (mut stream, mut responses) = (Cursor::new(followed), awaited(2));
        responses.read(&mut stream, 3).expect("an answer");
        assert!(matches!(responses.read(&mut stream, 3), Err(HttpError::Malformed(_))));
    }

    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n";

    #[test]
    fn reads_chunks_however_they_arrive_and_only_if_they_are_complete() {
        let one = format!("{CHUNKED}2\r\n\r\n\r\n00A ;name=value\r\n0123456789\r\n0\r\nTrailer: x\r\n\r\n");
        let both = format!("{one}{CHUNKED}0\r\n\r\n").into_bytes();
        for size in 1..=both.len() {
            let (mut stream, mut responses) = (Pieces(Cursor::new(both.clone()), size), awaited(2));
            let bodies = [(); 2].map(|()| responses.read(&mut stream, 12).expect("an answer").body);
            assert_eq!(bodies, [&b"\r\n0123456789"[..], b""]);
        }
        for len in 1..one.len() {
            assert!(matches!(read(&one.as_bytes()[..len], 100), Err(HttpError::Truncated)), "{len} bytes");
        }
    }

    #[test]
    fn limits_chunks_and_everything_around_them() {
        let error = |rest: &str| read(format!("{CHUNKED}{rest}").as_bytes(), 100).expect_err("a refusal");
        assert!(matches!(error(&"1\r\nx\r\n".repeat(101)), HttpError::BodyTooLarge { announced: 101, limit: 100 }));
        assert!(matches!(error("1\r\nx\r\nffffffffffffffff\r\n"), HttpError::BodyTooLarge { .. }));
        for endless in ["0".repeat(HEAD_BYTES), format!("1;{}", "x".repeat(HEAD_BYTES))] {
            assert!(matches!(error(&endless), HttpError::Malformed(_)));
        }
        assert!(matches!(error(&format!("0\r\n{}", "A: b\r\n".repeat(FIELDS + 1))), HttpError::HeadTooLarge));
    }

    #[test]
    fn rejects_chunks_that_parsers_could_read_differently() {
        let is_malformed = |text: String| matches!(read(text.as_bytes(), 100), Err(HttpError::Malformed(_)));
        for chunk in ["\r\n", "+1\r\nx", "0x1\r\nx", "1\nx", "1;\n\r\nx", "1\r\nxy", "10000000000000001\r\nx"] {
            assert!(is_malformed(format!("{CHUNKED}{chunk}\r\n0\r\n\r\n")), "{chunk:?}");
        }
        for start in ["1.1 200 OK\r\nContent-Length: 5", "1.1 200 OK\r\nTransfer-Encoding: chunked", "1.0 200 OK"] {
            assert!(is_malformed(format!("HTTP/{start}\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n")), "{start:?}");
        }
    }

    #[test]
    fn reads_retry_after_only_in_seconds() {
        let wait = |text: &str| {
            let head = format!("HTTP/1.1 429 X\r\nRetry-After: {text}\r\nContent-Length: 0\r\n\r\n");
            read(head.as_bytes(), 0).expect("an answer").retry_after
        };
        assert_eq!(wait("7"), Some(Millis::seconds(7)));
        assert_eq!(wait("18446744073709551615"), Some(Millis(u64::MAX)));
        for wrong in ["soon", "-1", "1.5", "", "Fri, 31 Dec 1999 23:59:59 GMT"] {
            assert_eq!(wait(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn rejects_truncated_responses() {
        let whole = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
        assert!(matches!(read(&whole[..0], 100), Err(HttpError::Closed)));
        for len in 1..whole.len() {
            assert!(matches!(read(&whole[..len], 100), Err(HttpError::Truncated)), "{len} bytes");
        }
    }

    #[test]
    fn rejects_an_oversized_header_without_storing_it() {
        let long = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "a".repeat(HEAD_BYTES));
        assert!(matches!(read(long.as_bytes(), 100), Err(HttpError::HeadTooLarge)));
        let many = format!("HTTP/1.1 200 OK\r\n{}\r\n", "A: b\r\n".repeat(FIELDS + 1));
        assert!(matches!(read(many.as_bytes(), 100), Err(HttpError::HeadTooLarge)));
        let endless = awaited(1).read(&mut io::repeat(b'a'), 100);
        assert!(matches!(endless, Err(HttpError::Malformed(_) | HttpError::HeadTooLarge)));
    }

    #[test]
    fn rejects_an_oversized_body_before_reading_it() {
        let error = read(b"HTTP/1.1 200 OK\r\nContent-Length: 101\r\n\r\n", 100).expect_err("a refusal");
        assert!(matches!(error, HttpError::BodyTooLarge { announced: 101, limit: 100 }));
        let error = read(b"HTTP/1.1 200 OK\r\nContent-Length: 18446744073709551615\r\n\r\n", 100);
        assert!(matches!(error, Err(HttpError::BodyTooLarge { .. })));
    }

    #[test]
    fn accepts_http_1_0_without_keeping_the_connection() {
        let answer = read(b"HTTP/1.0 200 OK\r\nConnection: x\r\nContent-Length: 1\r\n\r\nx", 1).expect("an answer");
        assert_eq!((&answer.body[..], answer.keeps), (&b"x"[..], false));
    }

    #[test]
    fn rejects_responses_that_parsers_could_read_differently() {
        let ok = "HTTP/1.1 200 OK\r\n";
        assert_snapshot!(
            "malformed-responses",
            refusal(&format!("{ok}Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n")),
            refusal(&format!("{ok}Content-Length: 1\r\nContent-Length: 1\r\n\r\nx")),
            refusal(&format!("{ok}Content-Length: +1\r\n\r\nx")),
            refusal(&format!("{ok}Content-Length: 1, 1\r\n\r\nx")),
            refusal(&format!("{ok}Content-Length: 1\r\n\r\nxHTTP/1.1 200 OK\r\n")),
            refusal(&format!("{ok}\r\nx")),
            refusal(&format!("{ok}Content-Length: 1\r\nContent-Encoding: gzip\r\n\r\nx")),
            refusal("HTTP/1.1 100 Continue\r\n\r\n"),
            refusal("SSH-2.0-OpenSSH_9.2\r\n")
        );
    }

    #[test]
    fn a_request_is_one_write_without_injected_lines() {
        let mut out = Vec::new();
        let request =
            Request { method: "POST", path: "/v1/x", host: "[::1]:1", fields: &[("A", "b c")], body: Some(b"{}") };
        send(&mut out, &[request]).expect("sent");
        assert_eq!(out, b"POST /v1/x HTTP/1.1\r\nHost: [::1]:1\r\nA: b c\r\nContent-Length: 2\r\n\r\n{}");
        for path in ["v1", "/a b", "/a\r\nX: y", "/\u{e9}"] {
            assert!(matches!(send(&mut out, &[Request { path, ..request }]), Err(HttpError::Request(_))), "{path:?}");
        }
        let fields = &[("A", "b\r\nC: d")];
        assert!(matches!(send(&mut out, &[Request { fields, ..request }]), Err(HttpError::Request(_))));
    }
}
