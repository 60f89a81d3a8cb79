//! Collectors that restart, hang, are busy or reject records, on local sockets.

use keymesh_snapshots::assert_snapshot;
use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::ids::{NodeId, RequestId};
use keymesh_wire::time::WallTime;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket, UnixDatagram};

use super::sent::MAX_KEPT;
use super::*;
use crate::config::Syslog;

/// Far longer than anything here takes. Only reached if something never happens.
const PATIENCE: Duration = Duration::from_secs(120);

fn record() -> AuditRecord {
    let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
    AuditRecord::new(AuditKind::Release, Outcome::Refused, WallTime(0), node, request)
}

type Records = Arc<Mutex<Vec<(u64, AuditRecord)>>>;

impl Log for Records {
    async fn read(&self, after: u64, most: usize) -> Vec<(u64, AuditRecord)> {
        self.lock().expect("no panic").iter().filter(|(sequence, _)| *sequence > after).take(most).cloned().collect()
    }

    async fn changes(&self, _: Position) -> Option<(MeshId, Batch)> {
        None
    }
}

/// A node with one collector.
struct TestNode {
    dir: tempfile::TempDir,
    records: Records,
    forwarders: Forwarders,
}

impl TestNode {
    /// Appends a record to the log.
    fn offer(&self, sequence: u64, record: &AuditRecord) {
        self.records.lock().expect("no panic").push((sequence, record.clone()));
        self.forwarders.announce(sequence);
    }
}

/// Returns a node with an empty log, and the task that forwards its records.
fn one(to: &Forward, metrics: &Arc<Metrics>) -> (TestNode, impl Future<Output = ()> + use<>) {
    let (dir, records) = (tempfile::tempdir().expect("a folder"), Records::default());
    let (forwarders, mut forwarding) = begin(to, "n1", metrics, dir.path(), 0);
    let task = forwarding.pop().expect("a collector").run(records.clone());
    (TestNode { dir, records, forwarders }, task)
}

fn syslog(to: Syslog) -> Forward {
    Forward { syslog: Some(to), otlp: None }
}

#[tokio::test]
async fn a_collector_gets_the_records_that_it_missed_before_a_restart() {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let to = syslog(Syslog::Tcp(server.local_addr().expect("an address").to_string()));
    let (node, forwarding) = one(&to, &Arc::default());
    node.offer(1, &record());
    let task = tokio::spawn(forwarding);
    let mut first = accept(&server).await;
    assert_eq!(numbers(&mut first, 1).await, [1]);
    let is_saved = || std::fs::read(node.dir.path().join("syslog.forwarded")).is_ok_and(|text| text == b"1\n");
    let saved = async {
        while !is_saved() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, saved).await.expect("in time");
    task.abort();

    let last = 2 * READ_RECORDS as u64;
    (2..=last).for_each(|sequence| node.offer(sequence, &record()));
    let (_forwarders, mut forwarding) = begin(&to, "n1", &Arc::default(), node.dir.path(), last);
    let task = tokio::spawn(forwarding.remove(0).run(node.records.clone()));
    assert_eq!(numbers(&mut accept(&server).await, last).await, Vec::from_iter(2..=last));
    task.abort();
}

#[tokio::test]
async fn records_that_left_the_log_are_reported() {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let to = syslog(Syslog::Tcp(server.local_addr().expect("an address").to_string()));
    let metrics = Arc::new(Metrics::default());
    let (outlets, forwarding) = one(&to, &metrics);
    [1, 5].into_iter().for_each(|sequence| outlets.offer(sequence, &record()));
    let task = tokio::spawn(forwarding);
    let (mut stream, _) = server.accept().await.expect("it connects");
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"log of n1") {
        timeout(PATIENCE, stream.read_buf(&mut bytes)).await.expect("in time").expect("messages");
    }
    let text = String::from_utf8(bytes).expect("text");
    let (length, rest) = text.split_once(' ').expect("a length first");
    let (first, rest) = rest.split_at(length.parse().expect("a number"));
    assert!(first.starts_with("<108>1 1970-01-01T00:00:00Z n1 keymesh "), "{first}");
    let event = first.split_once(" audit - ").expect("the event last").1;
    let event: Value = serde_json::from_str(event).expect("JSON");
    assert_eq!(event["metadata"]["sequence"], 1);
    assert!(rest.contains("between number 2 and 4"), "the missing records are named: {rest}");
    assert_eq!(metrics.forward_dropped.load(Ordering::Relaxed), 3);
    task.abort();
}

#[tokio::test]
async fn datagrams_reach_a_server_that_starts_later() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("log");
    let (outlets, forwarding) = one(&syslog(Syslog::Unix(path.clone())), &Arc::default());
    let task = tokio::spawn(forwarding);
    outlets.offer(7, &record());
    sleep(Duration::from_millis(100)).await;
    let server = UnixDatagram::bind(&path).expect("a socket");
    let mut bytes = vec![0; 8000];
    let length = timeout(PATIENCE, server.recv(&mut bytes)).await.expect("in time").expect("a message");
    assert!(bytes[..length].starts_with(b"<108>1 "));
    task.abort();
}

/// Reads syslog messages until the record with this number arrives. Returns the numbers of all records.
async fn numbers(stream: &mut TcpStream, last: u64) -> Vec<u64> {
    let (mut bytes, mut numbers) = (Vec::new(), Vec::new());
    while numbers.last() != Some(&last) {
        let read = timeout(PATIENCE, stream.read_buf(&mut bytes)).await.expect("in time").expect("messages");
        assert!(read > 0, "the connection ended after {numbers:?}");
        while let Some(space) = bytes.iter().position(|byte| *byte == b' ') {
            let length: usize = std::str::from_utf8(&bytes[..space]).expect("text").parse().expect("a length");
            let Some(message) = bytes.get(space + 1..space + 1 + length) else { break };
            let text = std::str::from_utf8(message).expect("text");
            if let Some((_, event)) = text.split_once(" audit - ") {
                let event: Value = serde_json::from_str(event).expect("JSON");
                numbers.push(event["metadata"]["sequence"].as_u64().expect("a number"));
            }
            bytes.drain(..space + 1 + length);
        }
    }
    numbers
}

async fn accept(server: &TcpListener) -> TcpStream {
    timeout(PATIENCE, server.accept()).await.expect("in time").expect("it connects").0
}

#[tokio::test]
async fn a_collector_that_restarts_or_closes_idle_connections_gets_every_record_once() {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = server.local_addr().expect("an address");
    let (outlets, forwarding) = one(&syslog(Syslog::Tcp(address.to_string())), &Arc::default());
    let task = tokio::spawn(forwarding);
    outlets.offer(1, &record());
    let mut first = accept(&server).await;
    assert_eq!(numbers(&mut first, 1).await, [1]);
    sleep(Duration::from_millis(1200)).await;
    drop((first, server));
    // No collector is listening at this point, but no other program can get the port.
    let restarting = TcpSocket::new_v4().expect("a socket");
    restarting.set_reuseaddr(true).expect("set");
    restarting.bind(address).expect("the same port");
    sleep(Duration::from_millis(100)).await;
    outlets.offer(2, &record());
    sleep(Duration::from_millis(100)).await;
    let server = restarting.listen(16).expect("listening");
    let mut second = accept(&server).await;
    outlets.offer(3, &record());
    assert_eq!(numbers(&mut second, 3).await, [2, 3]);
    sleep(Duration::from_millis(1200)).await;
    drop(second);
    outlets.offer(4, &record());
    assert_eq!(numbers(&mut accept(&server).await, 4).await, [4]);
    task.abort();
}

#[tokio::test]
async fn messages_that_a_collector_did_not_read_are_sent_again() {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let to = syslog(Syslog::Tcp(server.local_addr().expect("an address").to_string()));
    let metrics = Arc::new(Metrics::default());
    let (outlets, forwarding) = one(&to, &metrics);
    let task = tokio::spawn(forwarding);
    outlets.offer(1, &record());
    // The connection ends with the message unread.
    let unread = accept(&server).await;
    unread.readable().await.expect("a message");
    drop(unread);
    // This one accepts messages until its buffers are full.
    let hangs = accept(&server).await;
    for sequence in 2..=MAX_KEPT as u64 {
        outlets.offer(sequence, &record());
    }
    let mut reads = accept(&server).await;
    assert_eq!(numbers(&mut reads, MAX_KEPT as u64).await, (1..=MAX_KEPT as u64).collect::<Vec<_>>());
    assert_eq!(metrics.forward_dropped.load(Ordering::Relaxed), 0);
    drop(hangs);
    task.abort();
}

#[tokio::test]
async fn undelivered_datagrams_are_sent_again_and_are_short() {
    let server = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = server.local_addr().expect("an address");
    drop(server);
    let (outlets, forwarding) = one(&syslog(Syslog::Udp(address.to_string())), &Arc::default());
    let task = tokio::spawn(forwarding);
    let mut long = record();
    (long.custodians, long.reason) = (vec![long.node; 30], Some("why".repeat(100)));
    outlets.offer(1, &long);
    sleep(Duration::from_millis(200)).await;
    let server = UdpSocket::bind(address).await.expect("the same port");
    let mut bytes = vec![0; 8000];
    let length = timeout(PATIENCE, server.recv(&mut bytes)).await.expect("in time").expect("a message");
    assert!(length <= 2048, "{length} bytes");
    let text = std::str::from_utf8(&bytes[..length]).expect("text");
    let event: Value = serde_json::from_str(text.split_once(" audit - ").expect("an event").1).expect("JSON");
    assert_eq!(
        (&event["metadata"]["sequence"], &event["unmapped"]["left_out"][0]),
        (&Value::from(1), &Value::from("custodians"))
    );
    task.abort();
}

/// Reads one request and sends this response. Returns the request's head and log records.
async fn answer(server: &TcpListener, status: &str, body: &str) -> (String, Vec<Value>) {
    let (mut stream, _) = server.accept().await.expect("it connects");
    let mut bytes = Vec::new();
    loop {
        stream.read_buf(&mut bytes).await.expect("a request");
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let Some((head, sent)) = text.split_once("\r\n\r\n") else { continue };
        let Ok(sent) = serde_json::from_str::<Value>(sent) else { continue };
        let length = body.len();
        let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
        stream.write_all(answer.as_bytes()).await.expect("it reads");
        let records = sent["resourceLogs"][0]["scopeLogs"][0]["logRecords"].as_array().expect("records").clone();
        return (head.to_owned(), records);
    }
}

#[tokio::test]
async fn a_busy_collector_gets_the_records_again_and_learns_what_it_rejected() {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let otlp = format!("http://{}/base", server.local_addr().expect("an address")).parse().expect("a collector");
    let metrics = Arc::new(Metrics::default());
    let (outlets, forwarding) = one(&Forward { syslog: None, otlp: Some(otlp) }, &metrics);
    outlets.offer(1, &record());
    outlets.offer(2, &record());
    let task = tokio::spawn(forwarding);
    let (head, busy) = answer(&server, "503 Service Unavailable", "").await;
    assert!(head.starts_with("POST /base/v1/logs HTTP/1.1") && head.contains("application/json"), "{head}");
    let (_, again) = answer(&server, "200 OK", "{}").await;
    assert_eq!((busy.len(), again.len()), (2, 2), "they are sent together");
    outlets.offer(3, &record());
    answer(&server, "400 Bad Request", "no").await;
    let (_, told) = answer(&server, "400 Bad Request", "no").await;
    let text = told[0]["body"]["stringValue"].as_str().expect("a text");
    assert_snapshot!("rejected-records", text);
    outlets.offer(4, &record());
    let (_, next) = answer(&server, "200 OK", "{}").await;
    assert_eq!(next.len(), 1, "a rejection is reported once");
    assert!(metrics.forwarded.load(Ordering::Relaxed) >= 2);
    assert_eq!(metrics.forward_dropped.load(Ordering::Relaxed), 1);
    task.abort();
}

#[tokio::test]
async fn one_rejected_record_of_a_batch_counts_once() {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let otlp = format!("http://{}", server.local_addr().expect("an address")).parse().expect("a collector");
    let metrics = Arc::new(Metrics::default());
    let (outlets, forwarding) = one(&Forward { syslog: None, otlp: Some(otlp) }, &metrics);
    (1..=5).for_each(|sequence| outlets.offer(sequence, &record()));
    let task = tokio::spawn(forwarding);
    let partly = "{\"partialSuccess\":{\"rejectedLogRecords\":\"1\",\"errorMessage\":\"too old\"}}";
    assert_eq!(answer(&server, "200 OK", partly).await.1.len(), 5);
    let (_, told) = answer(&server, "200 OK", "{}").await;
    let text = told[0]["body"]["stringValue"].as_str().expect("a text");
    assert_snapshot!("partly-rejected-records", text);
    let counted = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    assert_eq!((counted(&metrics.forwarded), counted(&metrics.forward_dropped)), (4, 1));
    task.abort();
}
