//! Audit records and notices as events of the Open Cybersecurity Schema Framework, which SIEMs read without a custom mapping.
//!
//! Every record is an *API Activity* (class 6003) of version 1.3.0, with the profile *cloud* if it concerns an
//! instance. Values for which the class has no field are under `unmapped`, with their names in keymesh.

use keymesh_advisor::news::{Change, Event};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::ids::TenantId;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::WallTime;
use serde_json::{Value, json};

const VERSION: &str = "1.3.0";
const CATEGORY: u32 = 6;
const CLASS: u32 = 6003;

/// Returns the activity for a kind of record, with its caption.
fn activity(kind: AuditKind) -> (u32, &'static str) {
    match kind {
        AuditKind::Release
        | AuditKind::QuorumPartial
        | AuditKind::LeasePartial
        | AuditKind::LeaseOpened
        | AuditKind::TangSeed
        | AuditKind::ConsoleQuery => (2, "Read"),
        AuditKind::Enrolment | AuditKind::KeyVote => (1, "Create"),
        AuditKind::ShareRepair | AuditKind::ApprovalUse | AuditKind::Transfer => (3, "Update"),
        AuditKind::Start => (99, "Other"),
    }
}

/// Returns the event for record number `sequence` of a node's log. `key` is the key's path, if it is known.
pub fn event(record: &AuditRecord, sequence: u64, node_name: &str, key: Option<&str>) -> Value {
    let (activity_id, activity_name) = activity(record.kind);
    let (status_id, status, severity_id, severity) = match record.outcome {
        Outcome::Allowed => (1, "Success", 1, "Informational"),
        Outcome::Refused => (2, "Failure", 2, "Low"),
    };
    // Without an instance, a node acts on its own or for another node.
    let source = match &record.instance {
        Some(instance) => json!({"instance_uid": instance}),
        None => json!({"svc_name": "keymesh", "uid": record.asker.unwrap_or(record.node)}),
    };
    let mut event = json!({
        "category_uid": CATEGORY, "category_name": "Application Activity",
        "class_uid": CLASS, "class_name": "API Activity",
        "activity_id": activity_id, "activity_name": activity_name, "type_uid": CLASS * 100 + activity_id,
        "time": record.time, "severity_id": severity_id, "severity": severity,
        "status_id": status_id, "status": status,
        "metadata": {
            "version": VERSION, "log_name": "audit", "sequence": sequence,
            "uid": format!("{}/{sequence}", record.node), "correlation_uid": record.request,
            "product": product(),
        },
        "actor": {"user": {"uid": record.asker.unwrap_or(record.node), "type_id": 3, "type": "System"}},
        "api": {"operation": record.kind, "service": {"name": "keymesh"}, "request": {"uid": record.request}},
        "src_endpoint": source,
        "dst_endpoint": {"svc_name": "keymesh", "name": node_name, "uid": record.node},
        "unmapped": {
            "image": record.image, "launched_by": record.launched_by, "keyring": record.keyring, "class": record.class,
            "version": record.version, "policies": record.policies, "approvers": record.approvers,
            "custodians": record.custodians, "trace": record.trace, "client": record.client, "task": record.task,
            "items": record.items, "origin": record.origin,
        },
    });
    if let Some(reason) = &record.reason {
        event["status_detail"] = json!(reason);
    }
    if let Some(code) = record.reason_code.as_deref().or_else(|| record.cause().map(Reason::code)) {
        event["unmapped"]["reason_code"] = json!(code);
    }
    if let Some(tenant) = &record.tenant {
        event["metadata"]["tenant_uid"] = json!(tenant);
    }
    if let Some(id) = &record.key {
        event["resources"] =
            json!([{"uid": id, "name": key.map_or_else(|| id.to_string(), str::to_owned), "type": "key"}]);
    }
    // The formats are `aws/eu-west-1a` and `aws:ACCOUNT:MACHINE`.
    if let Some((provider, zone)) = record.zone.as_deref().and_then(|zone| zone.split_once('/')) {
        event["cloud"] = json!({"provider": provider, "zone": zone});
        event["metadata"]["profiles"] = json!(["cloud"]);
        if let Some(account) = record.instance.as_deref().and_then(|instance| instance.split(':').nth(1)) {
            event["cloud"]["account"] = json!({"uid": account});
        }
    }
    if let Some(Value::Object(unmapped)) = event.get_mut("unmapped") {
        unmapped.retain(|_, value| !value.is_null() && value != &json!([]));
    }
    event
}

/// An event that is no audit record: a change of rights or rules, or anything else that `keymesh watch` finds.
#[derive(Debug, Clone)]
pub struct Notice {
    /// The name of its stream.
    pub log: &'static str,
    /// Its number there, if the stream has numbers.
    pub sequence: Option<u64>,
    /// The time at which it was noticed.
    pub time: WallTime,
    pub message: String,
    pub is_warning: bool,
    pub tenant: Option<TenantId>,
    pub change: Option<Change>,
    /// An object with further fields. `event` has the kind of the notice.
    pub details: Value,
}

impl Notice {
    /// Returns a node's notice about a document. `tenant` is absent for the mesh's.
    pub(crate) fn of_change(event: Event, change: Change, tenant: Option<TenantId>, time: WallTime) -> Self {
        let details = json!({"event": event});
        let message = format!("{}: {}", details["event"].as_str().unwrap_or_default(), operation(&change));
        let is_warning = event == Event::Revocation;
        Self { log: "changes", sequence: None, time, message, is_warning, tenant, change: Some(change), details }
    }

    /// Returns its fields that are neither time nor text.
    pub(crate) fn fields(&self) -> Value {
        let mut fields = self.details.clone();
        if let Value::Object(change) = json!(self.change) {
            change.into_iter().for_each(|(name, value)| fields[name] = value);
        }
        fields
    }

    /// Returns the event. `source` is the name of the node or program that sends it.
    pub fn event(&self, source: &str) -> Value {
        let (activity_id, activity_name) = if self.change.is_some() { (3, "Update") } else { (99, "Other") };
        let (severity_id, severity) = if self.is_warning { (3, "Medium") } else { (1, "Informational") };
        let kind = self.details["event"].as_str().unwrap_or_default();
        let mut event = json!({
            "category_uid": CATEGORY, "category_name": "Application Activity",
            "class_uid": CLASS, "class_name": "API Activity",
            "activity_id": activity_id, "activity_name": activity_name, "type_uid": CLASS * 100 + activity_id,
            "time": self.time, "severity_id": severity_id, "severity": severity, "message": self.message,
            "metadata": {"version": VERSION, "log_name": self.log, "product": product()},
            "actor": {"app_name": "keymesh"},
            "api": {"operation": kind, "service": {"name": "keymesh"}},
            "src_endpoint": {"svc_name": "keymesh", "name": source},
            "unmapped": self.fields(),
        });
        if let Some(change) = &self.change {
            // All nodes send the same id, so that a SIEM can count the event once.
            event["metadata"]["uid"] = json!(format!("{}/{kind}", change.statement));
            event["actor"] = json!({"user": {"uid": change.author}});
            event["api"]["operation"] = json!(operation(change));
        }
        if let Some(sequence) = self.sequence {
            event["metadata"]["sequence"] = json!(sequence);
        }
        if let Some(tenant) = self.tenant {
            event["metadata"]["tenant_uid"] = json!(tenant);
        }
        event
    }
}

fn operation(change: &Change) -> String {
    Vec::from_iter(change.kinds.iter().map(String::as_str)).join(",")
}

fn product() -> Value {
    json!({"name": "keymesh", "vendor_name": "keymesh", "version": env!("CARGO_PKG_VERSION")})
}

/// Fields of `unmapped` that a short event can omit, starting with those whose information is elsewhere, too.
const SPARE: [&str; 16] = [
    "author",
    "kinds",
    "endorsed_by",
    "subjects",
    "custodians",
    "policies",
    "approvers",
    "trace",
    "image",
    "version",
    "class",
    "launched_by",
    "keyring",
    "items",
    "task",
    "origin",
];
/// Length to which texts are cut in an event that is still too long.
const SHORTENED_LEN: usize = 80;

/// Returns an event as text of at most `room` bytes. `unmapped.left_out` names what was omitted or cut.
pub fn shortened(mut event: Value, room: usize) -> String {
    let mut left_out: Vec<String> = Vec::new();
    let mut note = |event: &mut Value, name: &str| {
        left_out.push(name.to_owned());
        event["unmapped"]["left_out"] = json!(left_out);
    };
    for name in SPARE {
        let text = event.to_string();
        if text.len() <= room {
            return text;
        }
        if event["unmapped"].as_object_mut().and_then(|unmapped| unmapped.remove(name)).is_some() {
            note(&mut event, name);
        }
    }
    for (object, name) in [("", "message"), ("", "status_detail"), ("src_endpoint", "instance_uid"), ("cloud", "zone")]
    {
        let text = event.to_string();
        if text.len() <= room {
            return text;
        }
        let place =
            if object.is_empty() { event.get_mut(name) } else { event.get_mut(object).and_then(|o| o.get_mut(name)) };
        if let Some(Value::String(long)) = place
            && let Some((at, _)) = long.char_indices().nth(SHORTENED_LEN)
        {
            long.truncate(at);
            long.push('…');
            note(&mut event, name);
        }
    }
    let text = event.to_string();
    if text.len() <= room {
        return text;
    }
    // The record's number is enough to find the rest in the node's log.
    let kept = ["category_uid", "class_uid", "activity_id", "type_uid", "time", "severity_id", "status_id"];
    let mut least = json!({"metadata": {"version": VERSION, "sequence": event["metadata"]["sequence"]}});
    if let Some(uid) = event["metadata"].get("uid") {
        least["metadata"]["uid"] = uid.clone();
    }
    kept.iter().for_each(|name| least[*name] = event[*name].take());
    least["unmapped"] = json!({"left_out": ["everything else"]});
    least.to_string()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{KeyId, NodeId, RequestId};
    use keymesh_wire::time::WallTime;

    use super::*;

    #[test]
    fn an_event_has_what_its_class_requires() {
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
        let start = AuditRecord::new(AuditKind::Start, Outcome::Allowed, WallTime(5), node, request);
        let refused = AuditRecord {
            reason: Some("no policy permits it".to_owned()),
            instance: Some("aws:123456789012:i-0abc0abc0abc0abc0".to_owned()),
            zone: Some("aws/eu-west-1a".to_owned()),
            key: Some(KeyId::from_bytes([3; 32])),
            ..AuditRecord::new(AuditKind::Release, Outcome::Refused, WallTime(5), node, request)
        };
        for record in [&start, &refused] {
            let event = event(record, 7, "n1", Some("a/b/c"));
            for required in ["actor", "api", "src_endpoint", "metadata", "time", "severity_id", "activity_id"] {
                assert!(!event[required].is_null(), "{required} in {event}");
            }
            let class = event["class_uid"].as_u64().expect("a number");
            assert_eq!(event["type_uid"], class * 100 + event["activity_id"].as_u64().expect("a number"));
            assert_eq!(event["time"], 5);
        }
        let event = event(&refused, 7, "n1", Some("a/b/c"));
        assert_eq!((&event["status_detail"], &event["status_id"]), (&json!("no policy permits it"), &json!(2)));
        assert_eq!(event["resources"][0]["name"], "a/b/c");
        assert_eq!(
            event["cloud"],
            json!({"provider": "aws", "zone": "eu-west-1a", "account": {"uid": "123456789012"}})
        );
        assert!(event["unmapped"].as_object().is_some_and(serde_json::Map::is_empty), "{event}");
    }

    #[test]
    fn a_short_event_is_valid_and_names_what_it_lacks() {
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
        let mut record = AuditRecord::new(AuditKind::Release, Outcome::Refused, WallTime(5), node, request);
        (record.custodians, record.class) = (vec![node; 20], Some("leased".to_owned()));
        let short = |record: &AuditRecord| -> Value {
            let text = shortened(event(record, 7, "n1", None), 1950);
            assert!(text.len() <= 1950, "{text}");
            serde_json::from_str(&text).expect("JSON")
        };
        let few = short(&record);
        assert_eq!(few["unmapped"], json!({"class": "leased", "left_out": ["custodians"]}));
        record.reason = Some("\u{1}é".repeat(500));
        let cut = short(&record);
        assert!(cut["status_detail"].as_str().is_some_and(|detail| detail.ends_with('…')), "{cut}");
        record.instance = Some("\u{1}".repeat(2000));
        record.zone = Some(format!("\u{1}/{}", "\u{1}".repeat(2000)));
        record.launched_by = record.instance.clone();
        let least = short(&record);
        assert_eq!((&least["metadata"]["sequence"], &least["status_id"]), (&json!(7), &json!(2)));
        assert_eq!(event(&record, 7, "n1", None).to_string(), shortened(event(&record, 7, "n1", None), usize::MAX));
    }
}
