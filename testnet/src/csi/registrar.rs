//! Tells kubelet the socket of the tests' driver.
//!
//! kubelet sends a path as the authority, which HTTP libraries refuse. So this reads no header, and gives both calls the same answer.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::{fs, thread};

use prost::Message as _;

use super::driver::NAME;
use super::messages::Registration;

/// Types and flags of HTTP/2's frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const END: u8 = 1;
const COMPLETE: u8 = 4;

pub(super) fn serve(socket: String) -> io::Result<()> {
    let answer = Registration { kind: "CSIPlugin".into(), name: NAME.into(), socket, versions: vec!["1.0.0".into()] }
        .encode_to_vec();
    let (message, path) =
        ([&[0][..], &(answer.len() as u32).to_be_bytes(), &answer].concat(), format!("/registration/{NAME}-reg.sock"));
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(path)?;
    thread::scope(|scope| listener.incoming().flatten().for_each(|stream| _ = scope.spawn(|| talk(stream, &message))));
    Ok(())
}

fn talk(stream: UnixStream, message: &[u8]) -> io::Result<()> {
    let send = |kind: u8, flags: u8, call: &[u8], content: &[u8]| {
        (&stream).write_all(&[&(content.len() as u32).to_be_bytes()[1..], &[kind, flags], call, content].concat())
    };
    let read = |length: usize| {
        let mut bytes = vec![0; length];
        (&stream).read_exact(&mut bytes).map(|()| bytes)
    };
    let _preface = read(24)?;
    send(SETTINGS, 0, &[0; 4], &[])?;
    loop {
        let head = read(9)?;
        read(u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize)?;
        let call = &head[5..];
        match (head[3], head[4] & END) {
            (SETTINGS, 0) => send(SETTINGS, END, call, &[])?,
            (DATA, END) => {
                send(HEADERS, COMPLETE, call, b"\x88\x00\x0ccontent-type\x10application/grpc")?;
                send(DATA, 0, call, message)?;
                send(HEADERS, COMPLETE | END, call, b"\x00\x0bgrpc-status\x010")?;
            }
            _ => {}
        }
    }
}
