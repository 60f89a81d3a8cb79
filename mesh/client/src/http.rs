//! A minimal HTTP/1.1 client (RFC 9112): one request, or several at once, then a response to each, with a
//! `Content-Length` or in chunks.
//!
//! - The client stores at most [`HEAD_BYTES`] of header and the caller's limit of body, whatever the server announces.
//!   Memory grows with the bytes received, not with those announced.
//! - It rejects responses that are truncated, have two lengths or another encoding, or are followed by more bytes, so
//!   that no two parsers can read them differently.
//!
//! Timeouts belong to the stream, and callers interpret the status.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use keymesh_wire::time::Millis;
use ureq_proto::BodyMode;
use ureq_proto::client::state::{RecvBody, RecvResponse};
use ureq_proto::client::{Call, RecvResponseResult, SendRequestResult};
use ureq_proto::http::{self, Response, Version, header};

/// Maximum size of a response's header, in bytes.
pub(crate) const HEAD_BYTES: usize = 16 * 1024;

/// Number of bytes allocated ahead of the received ones. A record of TLS has at most that many.
const STEP: usize = 16 * 1024;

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
    /// The header, or the lines between chunks, exceed [`HEAD_BYTES`].
    #[error("the response's header is larger than {HEAD_BYTES} bytes")]
    HeadTooLarge,
    /// The body exceeds the caller's limit.
    #[error("the response's body of {announced} bytes is over the limit of {limit}")]
    BodyTooLarge {
        /// The length in the header, or that of the chunks that have arrived.
        announced: u64,
        /// The caller's limit.
        limit: usize,
    },
    /// The response is not valid, or uses a feature that this client does not support.
    #[error("invalid or unsupported HTTP response: {0}")]
    Malformed(String),
    /// The caller's request cannot be encoded as HTTP.
    #[error("cannot send the request: {0}")]
    Request(String),
}

/// Sends `request` and reads its response, with at most `limit` bytes of body. After an error the stream cannot be
/// reused.
pub fn exchange(stream: &mut (impl Read + Write), request: &Request<'_>, limit: usize) -> Result<Answer, HttpError> {
    send(stream, std::slice::from_ref(request))?.read(stream, limit)
}

/// Sends `requests` at once, so that their responses need only one round trip.
pub fn send(stream: &mut impl Write, requests: &[Request<'_>]) -> Result<Responses, HttpError> {
    let mut message = Vec::new();
    let awaited = requests.iter().map(|request| encode(request, &mut message)).collect::<Result<_, _>>();
    let awaited = awaited.map_err(|error| HttpError::Request(error.to_string()))?;
    // Send one write, because a header in its own packet would wait for the server's delayed acknowledgement.
    stream.write_all(&message)?;
    stream.flush()?;
    Ok(Responses { awaited, arrived: Vec::new() })
}

/// The responses to requests that were sent at once, in the order of the requests.
#[derive(Debug)]
pub struct Responses {
    awaited: VecDeque<Call<RecvResponse>>,
    /// The bytes that arrived after the last response.
    arrived: Vec<u8>,
}

impl Responses {
    /// Reads the next response, with at most `limit` bytes of body. After an error the stream cannot be reused.
    pub fn read(&mut self, stream: &mut impl Read, limit: usize) -> Result<Answer, HttpError> {
        let mut call = self.awaited.pop_front().ok_or_else(|| malformed("no request waits for it"))?;
        let head = self.read_head(stream, &mut call)?;
        let body = match call.proceed() {
            Some(RecvResponseResult::RecvBody(call)) => self.read_body(stream, call, limit)?,
            _ => Vec::new(),
        };
        if self.awaited.is_empty() && !self.arrived.is_empty() {
            return Err(malformed("bytes follow the response"));
        }
        let values = |name| head.headers().get_all(name).iter().filter_map(|value| value.to_str().ok());
        let closes = values(header::CONNECTION).any(|value| value.to_ascii_lowercase().contains("close"));
        // Nodes do not use the other form, which is a date.
        let seconds = values(header::RETRY_AFTER).find_map(|value| value.parse::<u64>().ok());
        Ok(Answer {
            status: head.status().as_u16(),
            body,
            // The metadata service of some EC2 instances answers in HTTP/1.0, which closes the connection.
            keeps: head.version() == Version::HTTP_11 && !closes,
            retry_after: seconds.map(|seconds| Millis(seconds.saturating_mul(1000))),
        })
    }

    fn read_head(&mut self, stream: &mut impl Read, call: &mut Call<RecvResponse>) -> Result<Response<()>, HttpError> {
        loop {
            let (used, head) = call.try_response(&self.arrived, false).map_err(malformed)?;
            self.arrived.drain(..used);
            match head {
                Some(head) if !head.status().is_informational() => return unambiguous(head),
                _ if used > 0 => return Err(malformed("a status below 200")),
                _ => {}
            }
            let room = HEAD_BYTES.saturating_sub(self.arrived.len());
            if room == 0 {
                return Err(HttpError::HeadTooLarge);
            }
            if read_some(stream, &mut self.arrived, room)? == 0 {
                return Err(if self.arrived.is_empty() { HttpError::Closed } else { HttpError::Truncated });
            }
        }
    }

    fn read_body(
        &mut self,
        stream: &mut impl Read,
        mut call: Call<RecvBody>,
        limit: usize,
    ) -> Result<Vec<u8>, HttpError> {
        let within_limit = |announced: u64| match announced <= limit as u64 {
            true => Ok(()),
            false => Err(HttpError::BodyTooLarge { announced, limit }),
        };
        match call.body_mode() {
            BodyMode::LengthDelimited(announced) => within_limit(announced)?,
            BodyMode::CloseDelimited => return Err(malformed("no length")),
            BodyMode::Chunked | BodyMode::NoBody => {}
        }
        // `framing` counts the bytes since the last byte of the body, so that endless trailers are refused.
        let (mut body, mut framing) = (Vec::new(), 0);
        while !call.can_proceed() {
            let start = body.len();
            // This makes room for the decoded bytes, which overwrite it.
            body.extend_from_slice(&self.arrived);
            let (used, got) = call.read(&self.arrived, &mut body[start..]).map_err(malformed)?;
            body.truncate(start + got);
            self.arrived.drain(..used);
            within_limit(body.len() as u64)?;
            framing = if got == 0 { framing + used } else { 0 };
            if used == 0 && framing + self.arrived.len() >= HEAD_BYTES {
                return Err(HttpError::HeadTooLarge);
            }
            if used == 0 && read_some(stream, &mut self.arrived, STEP)? == 0 {
                return Err(HttpError::Truncated);
            }
        }
        Ok(body)
    }
}

/// Appends a request to `message`, and returns the reader of its response.
fn encode(request: &Request<'_>, message: &mut Vec<u8>) -> Result<Call<RecvResponse>, Box<dyn std::error::Error>> {
    // The library would send these characters as they are, or omit the rest of the path.
    if !request.path.starts_with('/') || !request.path.is_ascii() || request.path.contains('#') {
        return Err("the path contains a character that needs escaping".into());
    }
    let mut head = http::Request::builder().method(request.method).uri(request.path).header(header::HOST, request.host);
    for (name, value) in request.fields {
        head = head.header(*name, *value);
    }
    let body = request.body.unwrap_or_default();
    if request.method != "GET" {
        head = head.header(header::CONTENT_LENGTH, body.len());
    }
    let (mut call, mut buffer) = (Call::new(head.body(())?)?.proceed(), [0; HEAD_BYTES]);
    while !call.can_proceed() {
        let length = call.write(&mut buffer)?;
        message.extend_from_slice(&buffer[..length]);
    }
    let sent = match call.proceed()? {
        Some(SendRequestResult::RecvResponse(call)) if body.is_empty() => Some(call),
        Some(SendRequestResult::SendBody(mut call)) => {
            message.extend_from_slice(body);
            call.consume_direct_write(body.len())?;
            call.proceed()
        }
        _ => None,
    };
    Ok(sent.ok_or("the method allows no body")?)
}

/// Refuses a header that leaves a choice of how to read the body.
fn unambiguous(head: Response<()>) -> Result<Response<()>, HttpError> {
    let all = |name| head.headers().get_all(name).iter();
    let is_chunked = |value: &http::HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"chunked");
    if all(header::CONTENT_ENCODING).next().is_some() || !all(header::TRANSFER_ENCODING).all(is_chunked) {
        return Err(malformed("an encoding"));
    }
    let has_list = all(header::CONTENT_LENGTH).any(|value| value.as_bytes().contains(&b','));
    if has_list || all(header::CONTENT_LENGTH).chain(all(header::TRANSFER_ENCODING)).count() > 1 {
        return Err(malformed("two lengths"));
    }
    Ok(head)
}

fn malformed(problem: impl ToString) -> HttpError {
    HttpError::Malformed(problem.to_string())
}

/// Appends at most `room` bytes. Returns 0 at the end of the stream.
fn read_some(stream: &mut impl Read, to: &mut Vec<u8>, room: usize) -> Result<usize, HttpError> {
    let from = to.len();
    // Unlike `resize`, this is also fast in the unoptimised builds of the demo and the tests.
    to.extend_from_slice(&[0; STEP][..room.min(STEP)]);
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
        let request = Request { method: "GET", path: "/", host: "a", fields: &[], body: None };
        send(&mut io::sink(), &vec![request; awaited]).expect("sent")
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
        let huge = format!("ffffffffffffffff\r\n{}", "x".repeat(200));
        assert!(matches!(error(&huge), HttpError::BodyTooLarge { .. }));
        for endless in ["0".repeat(HEAD_BYTES), format!("1;{}", "x".repeat(HEAD_BYTES))] {
            assert!(matches!(error(&endless), HttpError::HeadTooLarge));
        }
        assert!(matches!(error(&format!("0\r\n{}", "A: b\r\n".repeat(HEAD_BYTES))), HttpError::HeadTooLarge));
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
        let many = format!("HTTP/1.1 200 OK\r\n{}\r\n", "A: b\r\n".repeat(200));
        assert!(matches!(read(many.as_bytes(), 100), Err(HttpError::Malformed(_))));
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
        assert_eq!(out, b"POST /v1/x HTTP/1.1\r\nhost: [::1]:1\r\na: b c\r\ncontent-length: 2\r\n\r\n{}");
        for path in ["v1", "/a b", "/a\r\nX: y", "/\u{e9}", "/a#b"] {
            assert!(matches!(send(&mut out, &[Request { path, ..request }]), Err(HttpError::Request(_))), "{path:?}");
        }
        let fields = &[("A", "b\r\nC: d")];
        assert!(matches!(send(&mut out, &[Request { fields, ..request }]), Err(HttpError::Request(_))));
    }
}
