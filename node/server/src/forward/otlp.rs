//! Sends log records to an OpenTelemetry collector, by OTLP over HTTP in JSON. The collector responds to each request,
//! so it is known what it accepted.
//!
//! Texts that agents and operators chose are always string values, whatever they look like.

use std::io;
use std::pin::pin;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{CONNECTION, CONTENT_TYPE, HOST, RETRY_AFTER};
use axum::http::{Request, StatusCode};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use keymesh_fetcher::dial;
use keymesh_mesh::evidence::rfc3339;
use keymesh_wire::audit::{AuditRecord, Outcome};
use keymesh_wire::time::WallTime;
use serde_json::{Value, json};

use super::{Failure, ForwardItem, MONTHS};
use crate::clock;
use crate::config::Otlp;

/// Maximum number of records in one request.
pub(super) const MAX_RECORDS: usize = 256;
/// Maximum number of bytes that are read of a response.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
/// Maximum number of characters that are quoted of a response.
const MAX_QUOTED: usize = 200;
/// Severities, as OpenTelemetry numbers them.
const INFO: (u8, &str) = (9, "INFO");
const WARN: (u8, &str) = (13, "WARN");

/// Sends to an OpenTelemetry collector.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) to: Otlp,
    node: String,
}

impl Sender {
    pub(super) fn new(to: Otlp, node: String) -> Self {
        Self { to, node }
    }

    pub(super) async fn send(&self, parcels: &[ForwardItem]) -> Result<(), Failure> {
        let body = export(parcels, &self.node, clock::wall()).to_string();
        let stream = dial::name(&self.to.server).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let request = Request::post(format!("{}/v1/logs", self.to.path))
            .header(HOST, &self.to.server)
            .header(CONTENT_TYPE, "application/json")
            .header(CONNECTION, "close")
            .body(Body::from(body))
            .map_err(io::Error::other)?;
        let answered = async {
            let answer = sender.send_request(request).await.map_err(io::Error::other)?;
            let (head, body) = answer.into_parts();
            let text = to_bytes(Body::new(body), MAX_RESPONSE_BYTES).await.map_err(io::Error::other)?;
            Ok((head, String::from_utf8_lossy(&text).into_owned()))
        };
        let mut answered = pin!(answered);
        // The connection only makes progress while it is polled.
        let answered: io::Result<_> = tokio::select! {
            answered = &mut answered => answered,
            _ = connection => answered.await,
        };
        let (head, text) = answered?;
        let wait = head.headers.get(RETRY_AFTER).and_then(|wait| retry_after(wait.to_str().ok()?, clock::wall()));
        judge(head.status, &text, wait)
    }
}

/// Returns the wait that a `Retry-After` field requests, in seconds or as a date (RFC 9110 section 10.2.3).
fn retry_after(text: &str, now: WallTime) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    // For example `Fri, 31 Dec 1999 23:59:59 GMT`.
    let words: Vec<&str> = text.split_whitespace().collect();
    let [_, day, month, year, time, "GMT"] = words.as_slice() else { return None };
    let month = MONTHS.iter().position(|known| known == month)? + 1;
    let then = rfc3339::parse(&format!("{year}-{month:02}-{day}T{time}Z"))?;
    Some(Duration::from_millis(then.0.saturating_sub(now.0)))
}

/// Evaluates a response. The specification names the statuses after which the same request may be sent again.
fn judge(status: StatusCode, text: &str, wait: Option<Duration>) -> Result<(), Failure> {
    let quoted: String = text.chars().take(MAX_QUOTED).collect();
    match status.as_u16() {
        200..=299 => {
            let response: Value = serde_json::from_str(text).unwrap_or_default();
            let partial = &response["partialSuccess"];
            // 64-bit numbers are strings in this JSON, but some collectors send numbers.
            let rejected = &partial["rejectedLogRecords"];
            let rejected = rejected.as_u64().or_else(|| rejected.as_str()?.parse().ok()).unwrap_or_default();
            if rejected == 0 {
                return Ok(());
            }
            // The response does not say which ones, and the specification forbids sending the request again.
            let why = partial["errorMessage"].as_str().unwrap_or_default();
            Err(Failure::Refused(Some(rejected), format!("{rejected} of them: {why}")))
        }
        429 | 502 | 503 | 504 => Err(Failure::Later(io::Error::other(format!("{status}: {quoted}")), wait)),
        _ => Err(Failure::Refused(None, format!("{status}: {quoted}"))),
    }
}

/// Returns the request for these items.
fn export(parcels: &[ForwardItem], node: &str, now: WallTime) -> Value {
    let version = env!("CARGO_PKG_VERSION");
    let service = [("service.name", "keymesh"), ("service.version", version), ("service.instance.id", node)];
    let records = parcels.iter().map(|parcel| match parcel {
        ForwardItem::Record(sequence, record) => log_record(*sequence, record, now),
        ForwardItem::Notice(notice) => {
            let mut fields = notice.fields();
            fields["tenant"] = json!(notice.tenant);
            let attributes = Vec::from_iter(attributes_of(&fields));
            entry(if notice.is_warning { WARN } else { INFO }, notice.time, now, &notice.message, &json!(attributes))
        }
        ForwardItem::Dropped(dropped) => {
            let number = |name, value: u64| attribute(name, &json!(value));
            let attributes = json!([
                number("keymesh.dropped", dropped.records),
                number("keymesh.dropped_first", dropped.first),
                number("keymesh.dropped_last", dropped.last),
            ]);
            entry(WARN, now, now, &dropped.describe(node), &attributes)
        }
    });
    json!({"resourceLogs": [{
        "resource": {"attributes": service.map(|(name, value)| attribute(name, &json!(value)))},
        "scopeLogs": [{"scope": {"name": "keymesh.audit"}, "logRecords": records.collect::<Vec<_>>()}],
    }]})
}

fn log_record(sequence: u64, record: &AuditRecord, now: WallTime) -> Value {
    let mut attributes = vec![attribute("keymesh.sequence", &json!(sequence))];
    let fields = json!(record);
    attributes.extend(attributes_of(&fields));
    let severity = if record.outcome == Outcome::Allowed { INFO } else { WARN };
    let text = |name: &str| fields[name].as_str().unwrap_or_default();
    let mut body = format!("{} {}", text("kind"), text("outcome"));
    if let Some(reason) = &record.reason {
        body.push_str(": ");
        body.push_str(reason);
    }
    let mut entry = entry(severity, record.time, now, &body, &json!(attributes));
    if let Some(trace) = record.trace.as_deref().filter(|trace| is_trace_id(trace)) {
        entry["traceId"] = json!(trace);
    }
    entry
}

/// Returns an attribute for each field of an object that has a value, except its time.
fn attributes_of(fields: &Value) -> impl Iterator<Item = Value> {
    let fields = fields.as_object().into_iter().flatten();
    let with_values = fields.filter(|(name, value)| *name != "time" && !value.is_null() && **value != json!([]));
    with_values.map(|(name, value)| attribute(&format!("keymesh.{name}"), value))
}

fn entry((number, text): (u8, &str), time: WallTime, now: WallTime, body: &str, attributes: &Value) -> Value {
    let nanoseconds = |time: WallTime| (u128::from(time.0) * 1_000_000).to_string();
    json!({
        "timeUnixNano": nanoseconds(time), "observedTimeUnixNano": nanoseconds(now),
        "severityNumber": number, "severityText": text, "body": {"stringValue": body}, "attributes": attributes,
    })
}

fn attribute(name: &str, value: &Value) -> Value {
    json!({"key": name, "value": any_value(value)})
}

fn any_value(value: &Value) -> Value {
    match value {
        Value::String(text) => json!({"stringValue": text}),
        Value::Array(values) => json!({"arrayValue": {"values": values.iter().map(any_value).collect::<Vec<_>>()}}),
        // 64-bit numbers are strings in this JSON.
        Value::Number(number) => json!({"intValue": number.to_string()}),
        other => json!({"stringValue": other.to_string()}),
    }
}

/// Returns true if a text is a trace id of the W3C trace context.
fn is_trace_id(text: &str) -> bool {
    let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    text.len() == 32 && text.bytes().all(is_hex) && text.bytes().any(|byte| byte != b'0')
}

#[cfg(test)]
mod tests {
    use keymesh_wire::audit::AuditKind;
    use keymesh_wire::ids::{NodeId, RequestId};

    use super::*;

    #[test]
    fn texts_stay_strings_and_numbers_have_the_required_form() {
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
        let text = "\"}],\"x\":\n42 \u{202e}";
        let mut record = AuditRecord::new(AuditKind::Release, Outcome::Refused, WallTime(u64::MAX), node, request);
        (record.reason, record.instance) = (Some(text.to_owned()), Some("42".to_owned()));
        record.trace = Some("4bf92f3577b34da6a3ce929d0e0e4736".to_owned());
        let sent = export(&[ForwardItem::Record(u64::MAX, record)], "n1", WallTime(5)).to_string();
        let read: Value = serde_json::from_str(&sent).expect("JSON");
        let entry = &read["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0];
        assert!(entry["body"]["stringValue"].as_str().is_some_and(|body| body.ends_with(text)), "{entry}");
        assert_eq!((&entry["severityNumber"], &entry["observedTimeUnixNano"]), (&json!(13), &json!("5000000")));
        assert_eq!(entry["traceId"], "4bf92f3577b34da6a3ce929d0e0e4736");
        let attributes = entry["attributes"].as_array().expect("a list");
        let value = |name: &str| attributes.iter().find(|one| one["key"] == name).map(|one| one["value"].clone());
        assert_eq!(value("keymesh.instance"), Some(json!({"stringValue": "42"})));
        assert_eq!(value("keymesh.reason"), Some(json!({"stringValue": text})));
        assert_eq!(value("keymesh.sequence"), Some(json!({"intValue": u64::MAX.to_string()})));
        assert_eq!(value("keymesh.policies"), None);
    }

    #[test]
    fn only_requests_that_may_succeed_later_are_sent_again() {
        let judged = |status: u16, text: &str| judge(StatusCode::from_u16(status).expect("a status"), text, None);
        for taken in ["", "{}", "{\"partialSuccess\":{}}", "{\"partialSuccess\":{\"rejectedLogRecords\":\"0\"}}"] {
            assert!(judged(200, taken).is_ok(), "{taken}");
        }
        for busy in [429, 502, 503, 504] {
            assert!(matches!(judged(busy, ""), Err(Failure::Later(..))), "{busy}");
        }
        for refused in [400, 401, 404, 500, 302] {
            assert!(matches!(judged(refused, ""), Err(Failure::Refused(None, _))), "{refused}");
        }
        let partly = "{\"partialSuccess\":{\"rejectedLogRecords\":\"2\",\"errorMessage\":\"too long\"}}";
        assert!(matches!(judged(200, partly), Err(Failure::Refused(Some(2), why)) if why == "2 of them: too long"));
    }

    #[test]
    fn a_collector_names_the_time_to_wait_in_seconds_or_as_a_date() {
        let now = rfc3339::parse("1999-12-31T23:58:59Z").expect("a time");
        let wait = |text: &str| retry_after(text, now).map(|wait| wait.as_secs());
        assert_eq!((wait("120"), wait("Fri, 31 Dec 1999 23:59:59 GMT")), (Some(120), Some(60)));
        assert_eq!((wait("Thu, 30 Dec 1999 23:59:59 GMT"), wait("soon"), wait("-1")), (Some(0), None, None));
    }
}
