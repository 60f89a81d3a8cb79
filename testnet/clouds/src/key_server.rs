//! Publishes an issuer's keys over HTTPS on loopback. It also stands in for the webhook of a chat.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::{KeyType, Purpose, Signer};

/// A server that answers every request equally. Dropping it ends the server.
#[derive(Debug)]
pub struct KeyServer {
    /// The authority of its certificate.
    pub authority: Signer,
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// `None` ends the server.
    response: Option<String>,
    connections: usize,
    bodies: Vec<String>,
}

impl KeyServer {
    /// Starts a server with this key set.
    pub fn start(keys: &str) -> Self {
        let authority = Signer::root("authority of an issuer", KeyType::P256);
        let own = authority.signer("issuer", KeyType::P256, &Purpose { service: &["127.0.0.1"], ..Purpose::default() });
        let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
        let key = PrivatePkcs8KeyDer::from(own.key.serialize_der());
        let config = Arc::new(builder.with_single_cert(vec![own.der.into()], key.into()).expect("a certificate"));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let server = Self { authority, address: listener.local_addr().expect("an address"), state: Arc::default() };
        server.publish(keys);
        let state = server.state.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = state.clone();
                let mut state = state.lock().expect("no panic");
                state.connections += 1;
                let (Some(response), config) = (state.response.clone(), config.clone()) else { return };
                thread::spawn(move || answer(stream, config, &response, &shared));
            }
        });
        server
    }

    /// Returns the address of the keys.
    pub fn url(&self) -> String {
        format!("https://{}/keys", self.address)
    }

    /// Replaces the key set.
    pub fn publish(&self, keys: &str) {
        self.respond(200, keys);
    }

    /// Sets the response to later requests.
    pub fn respond(&self, status: u16, body: &str) {
        let response = format!("HTTP/1.1 {status} Test\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        self.state.lock().expect("no panic").response = Some(response);
    }

    /// Returns the content of each request so far.
    pub fn bodies(&self) -> Vec<String> {
        self.state.lock().expect("no panic").bodies.clone()
    }

    /// Returns the number of connections so far.
    pub fn connections(&self) -> usize {
        self.state.lock().expect("no panic").connections
    }
}

impl Drop for KeyServer {
    fn drop(&mut self) {
        self.state.lock().expect("no panic").response = None;
        // Wakes the thread.
        drop(TcpStream::connect(self.address));
    }
}

fn answer(stream: TcpStream, config: Arc<ServerConfig>, response: &str, state: &Mutex<State>) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut stream = StreamOwned::new(ServerConnection::new(config).map_err(io::Error::other)?, stream);
    let (mut request, mut body) = (BufReader::new(&mut stream), String::new());
    let head = request.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head: Vec<String> = head.collect::<io::Result<_>>()?;
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    request.take(length.unwrap_or(0)).read_to_string(&mut body)?;
    state.lock().expect("no panic").bodies.push(body);
    stream.write_all(response.as_bytes())?;
    stream.conn.send_close_notify();
    stream.flush()
}
