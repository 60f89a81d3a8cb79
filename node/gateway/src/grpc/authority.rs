//! Corrects the `:authority` that some gRPC clients send over Unix sockets.
//!
//! Clients that use gRPC's C library, such as Python's, send the percent-encoded path of the socket. That is not a valid
//! authority, so the HTTP library would reset each of their calls. This replaces each `%` in the header by `-`. The length
//! stays the same, so the client's and the server's tables of headers still match.

use std::io;
use std::ops::Range;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;

/// The text that a client sends before its first frame.
const PREFACE_BYTES: usize = 24;
/// A frame's length, type, flags and stream.
const FRAME_HEAD: usize = 9;
/// The largest frame that the server announces.
const FRAME_BYTES: usize = 16 * 1024;
/// The type of a frame with headers, and flags that say what precedes them.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The header, by name and by its index in the static table of HPACK.
const AUTHORITY: &[u8] = b":authority";
const AUTHORITY_INDEX: usize = 1;

/// Returns a stream on which the server sees the client's requests with valid authorities.
pub(crate) fn corrected(stream: UnixStream) -> DuplexStream {
    let (server, ours) = tokio::io::duplex(FRAME_HEAD + FRAME_BYTES);
    tokio::spawn(async move {
        let (mut from_client, mut to_client) = stream.into_split();
        let (mut from_server, mut to_server) = tokio::io::split(ours);
        let requests = async {
            if let Err(error) = forward(&mut from_client, &mut to_server).await {
                tracing::debug!(%error, "a connection on a Unix socket ended");
            }
            let _ = to_server.shutdown().await;
            // The server may still have to answer.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = requests => {}
            _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
        }
    });
    server
}

/// Forwards the client's frames until it has sent the last one.
async fn forward(client: &mut OwnedReadHalf, server: &mut tokio::io::WriteHalf<DuplexStream>) -> io::Result<()> {
    let mut frame = vec![0; FRAME_HEAD + FRAME_BYTES];
    client.read_exact(&mut frame[..PREFACE_BYTES]).await?;
    server.write_all(&frame[..PREFACE_BYTES]).await?;
    loop {
        client.read_exact(&mut frame[..FRAME_HEAD]).await?;
        let length = usize::from(frame[0]) << 16 | usize::from(frame[1]) << 8 | usize::from(frame[2]);
        let end = FRAME_HEAD + length;
        if length > FRAME_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame is longer than permitted"));
        }
        client.read_exact(&mut frame[FRAME_HEAD..end]).await?;
        if frame[3] == HEADERS {
            let skipped = usize::from(frame[4] & PADDED != 0) + if frame[4] & PRIORITY != 0 { 5 } else { 0 };
            if let Some(headers) = frame[FRAME_HEAD..end].get_mut(skipped..) {
                correct(headers);
            }
        }
        server.write_all(&frame[..end]).await?;
    }
}

/// Replaces each `%` in the authority. Leaves headers that it cannot read to the server.
fn correct(headers: &mut [u8]) {
    let mut at = 0;
    while let Some((field, next)) = read_header(headers, at) {
        if let Some(value) = field {
            headers[value].iter_mut().filter(|byte| **byte == b'%').for_each(|byte| *byte = b'-');
        }
        at = next;
    }
}

/// Reads the header at this position (RFC 7541, section 6). Returns the place of its value if it is an uncompressed
/// authority, and the position of the next header.
fn read_header(headers: &[u8], at: usize) -> Option<(Option<Range<usize>>, usize)> {
    let first = *headers.get(at)?;
    let (prefix, has_value) = match first {
        0x80.. => (7, false),
        0x40.. => (6, true),
        0x20.. => (5, false),
        _ => (4, true),
    };
    let (index, next) = integer(headers, at, prefix)?;
    if !has_value {
        return Some((None, next));
    }
    let (is_authority, next) = match index {
        0 => {
            let (name, _) = text(headers, next)?;
            (headers[name.clone()] == *AUTHORITY, name.end)
        }
        index => (index == AUTHORITY_INDEX, next),
    };
    let (value, is_compressed) = text(headers, next)?;
    let end = value.end;
    Some(((is_authority && !is_compressed).then_some(value), end))
}

/// Returns the place of a string, and whether it is compressed.
fn text(headers: &[u8], at: usize) -> Option<(Range<usize>, bool)> {
    let is_compressed = headers.get(at)? & 0x80 != 0;
    let (length, start) = integer(headers, at, 7)?;
    let end = start.checked_add(length)?;
    (end <= headers.len()).then_some((start..end, is_compressed))
}

/// Reads an integer whose first byte has this many bits for it. Returns the position after it, too.
fn integer(headers: &[u8], at: usize, prefix: u32) -> Option<(usize, usize)> {
    let most = (1 << prefix) - 1;
    let mut value = usize::from(*headers.get(at)?) & most;
    if value < most {
        return Some((value, at + 1));
    }
    // No field of a frame needs more bytes.
    for (place, byte) in headers.get(at + 1..)?.iter().take(3).enumerate() {
        value += usize::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return Some((value, at + 2 + place));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn corrected(headers: &[u8]) -> Vec<u8> {
        let mut headers = headers.to_vec();
        correct(&mut headers);
        headers
    }

    #[test]
    fn only_the_authority_is_corrected() {
        let path = b"\x83\x40\x05:path\x03/%1";
        for (name, expected) in [(b"\x41".as_slice(), b"a-2Fb"), (b"\x01", b"a-2Fb"), (b"\x40\x0a:authority", b"a-2Fb")]
        {
            let block = |value: &[u8]| [path, name, b"\x05", value, b"\x86\x04\x02%%"].concat();
            assert_eq!(corrected(&block(b"a%2Fb")), block(expected));
        }
        assert_eq!(corrected(b"\x41\x85a%2Fb"), b"\x41\x85a%2Fb", "compressed");
        let long = [b"\x41\x7f\x01".as_slice(), &[b'%'; 128]].concat();
        assert_eq!(corrected(&long)[3..], [b'-'; 128]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(7), ..ProptestConfig::default() })]

        #[test]
        fn other_bytes_never_change(headers in prop::collection::vec(any::<u8>(), 0..200)) {
            for (before, after) in headers.iter().zip(corrected(&headers)) {
                prop_assert!(*before == after || (*before, after) == (b'%', b'-'));
            }
        }
    }
}
