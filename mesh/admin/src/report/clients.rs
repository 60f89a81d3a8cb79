//! Clients of gateways: what they may do, through which machines, and what will end soon.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::Client;
use keymesh_wire::audit::Outcome;
use keymesh_wire::body::{ClientOperation, ClientProtocol, Credential, NewClient};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, PrincipalId, StatementId};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::outcome::{ChangeOutcome, SentReport};
use crate::text::Render;
use crate::text::format::{joined, list_words, printable};
use crate::text::ids::short;
use crate::text::names::{key_path, keyring_path};
use crate::text::table::{Table, cell};
use crate::text::time::moment;
use crate::text::view::View;

/// The time before the end of a registration or certificate in which lists show it.
const WARNING_PERIOD: Millis = Millis::seconds(30 * 86_400);

/// What `keymesh client add` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
pub(crate) struct AddedClient {
    pub client: String,
    pub keyring: KeyringId,
    pub keyring_path: String,
    pub protocol: ClientProtocol,
    pub gateways: Vec<Gateway>,
    /// The keys that it may use; empty for all keys of the keyring.
    pub keys: Vec<KeyId>,
    pub operations: Vec<ClientOperation>,
    pub hourly: u32,
    pub until: Option<WallTime>,
    /// All its credentials, including earlier ones.
    pub credentials: Vec<Credential>,
    /// The certificates that were added.
    pub certificates: Vec<ClientCertificate>,
    /// The paths of the new keyring and keys.
    pub created: Vec<String>,
    /// What to paste into the client. Absent if it contains a secret or is in a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub configuration: Option<String>,
    /// The file with the configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub configuration_file: Option<String>,
    /// What to do with the configuration.
    #[serde(skip)]
    pub instructions: String,
    /// True if the configuration contains a secret and was shown above.
    #[serde(skip)]
    pub is_shown: bool,
    /// True if a policy applies to the keyring, or may apply where the signer's roles hide it. Without one, custodians refuse all requests.
    #[serde(skip)]
    pub has_policy: bool,
}

/// A certificate that a client presents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ClientCertificate {
    pub file: String,
    pub subject: String,
    /// The SHA-256 of its public key.
    pub key: BlobHash,
    pub until: WallTime,
}

/// The result of `keymesh client list`.
#[derive(Debug, Serialize)]
pub struct ClientList {
    pub clients: Vec<ClientReport>,
}

/// The result of `keymesh client show`.
#[derive(Debug, Serialize)]
pub struct ClientDetails {
    #[serde(flatten)]
    pub client: ClientReport,
    /// Its latest requests, one for each key and task. Absent if the audit logs could not be read.
    pub latest_uses: Option<Vec<ClientUse>>,
    /// The reason why they could not.
    #[serde(skip)]
    pub unread: Option<String>,
    /// True if the signer's roles may hide the machines of gateways.
    #[serde(skip)]
    pub is_partial: bool,
}

/// A client of gateways.
#[derive(Debug, Clone, Serialize)]
pub struct ClientReport {
    pub client: String,
    pub keyring: KeyringId,
    pub keyring_path: String,
    pub protocol: ClientProtocol,
    pub gateways: Vec<Gateway>,
    /// The keys that it may use; empty for all keys of the keyring.
    pub keys: Vec<ClientKey>,
    pub operations: Vec<ClientOperation>,
    /// The number of openings that each custodian permits per hour.
    pub hourly: u32,
    pub until: Option<WallTime>,
    pub credentials: Vec<Credential>,
    /// Machines that may not use it any more, by their names in Tang's URLs.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked_machines: BTreeSet<String>,
    /// The key that encrypts the attributes of what gateways store for it, if the registration names one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<KeyId>,
    /// What has ended, or ends within 30 days.
    pub ending: Vec<Ending>,
    /// The statement that registered it.
    pub statement: StatementId,
}

/// A machine that requests keys for clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gateway {
    /// The key of its agent.
    pub agent: PrincipalId,
    /// Absent if it is not enrolled, or if the signer's roles hide its machine.
    pub instance: Option<String>,
}

/// A key that a client may use.
#[derive(Debug, Clone, Serialize)]
pub struct ClientKey {
    pub key: KeyId,
    pub path: String,
}

/// The end of a registration or of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Ending {
    pub what: &'static str,
    pub time: WallTime,
    pub has_ended: bool,
}

/// The latest of a client's equal requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClientUse {
    pub time: WallTime,
    pub key: Option<KeyId>,
    pub key_path: Option<String>,
    pub task: Option<String>,
    pub outcome: Outcome,
    /// The reason for a refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The instance of the gateway.
    pub gateway: Option<String>,
    /// What the client's protocol says about the request. Nobody has verified it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

impl Gateway {
    /// Returns the last part of the instance's id, or else a prefix of the agent's id.
    pub fn name(&self) -> String {
        let instance = self.instance.as_deref().and_then(|instance| instance.rsplit(':').next());
        instance.map_or_else(|| short(&self.agent), str::to_owned)
    }
}

impl ClientReport {
    /// Returns the report of a client. `instances` are those of its gateways, as far as they are enrolled.
    pub fn of(
        tenant: &PartialState,
        client: &Client,
        instances: &BTreeMap<PrincipalId, String>,
        now: WallTime,
    ) -> Self {
        let NewClient { keyring, name, protocol, credentials, gateways, keys, operations, hourly, until, index } =
            &client.new;
        let gateway = |agent: &PrincipalId| Gateway { agent: *agent, instance: instances.get(agent).cloned() };
        Self {
            client: name.clone(),
            keyring: *keyring,
            keyring_path: keyring_path(tenant, keyring),
            protocol: *protocol,
            gateways: gateways.iter().map(gateway).collect(),
            keys: keys.iter().map(|key| ClientKey { key: *key, path: key_path(tenant, key) }).collect(),
            operations: operations.clone(),
            hourly: *hourly,
            until: *until,
            credentials: credentials.clone(),
            revoked_machines: client.revoked_machines.clone(),
            index: *index,
            ending: ending(&client.new, now),
            statement: client.statement,
        }
    }
}

/// Returns what has ended or ends soon.
fn ending(client: &NewClient, now: WallTime) -> Vec<Ending> {
    let certificates = client.credentials.iter().filter_map(|credential| Some(("certificate", credential.until()?)));
    let ends = client.until.map(|until| ("registration", until)).into_iter().chain(certificates);
    let soon = ends.filter(|(_, time)| *time < now.plus(WARNING_PERIOD));
    soon.map(|(what, time)| Ending { what, time, has_ended: time <= now }).collect()
}

impl AddedClient {
    pub fn outcome(&self, sent: SentReport) -> ChangeOutcome {
        let (client, path) = (&self.client, &self.keyring_path);
        let what = format!("client {client} of {path} {} registered", sent.verb());
        let mut lines = Vec::new();
        if !self.created.is_empty() {
            lines.push(format!("  new: {}", list_words(&self.created)));
        }
        lines.extend(self.certificates.iter().map(|certificate| {
            let ClientCertificate { file, subject, until, .. } = certificate;
            printable(&format!("  certificate of {subject} in {file}, valid until {}", moment(*until)))
        }));
        if !self.has_policy {
            lines.push(format!(
                "NOTE: no policy applies to {path} yet, so custodians refuse the gateways; permit them with `keymesh policy \
                 set {path}`"
            ));
        } else {
            lines.push(format!(
                "The policy of {path} must permit the gateways; `keymesh audit --client NAME` shows refusals"
            ));
        }
        match (&self.configuration, &self.configuration_file) {
            (Some(text), _) => lines.push(format!("\n{}:\n\n{text}", self.instructions)),
            (None, Some(file)) => lines.push(format!("The configuration is in {file}. {}.", self.instructions)),
            (None, None) if self.is_shown => lines.push(format!(
                "The configuration is above. Its secret is not stored and cannot be shown again. {}.",
                self.instructions
            )),
            (None, None) => {}
        }
        ChangeOutcome::new(sent, what).lines(lines).facts(self)
    }
}

impl Render for ClientList {
    fn text(&self, view: &View) -> String {
        let titles = ["KEYRING", "CLIENT", "PROTOCOL", "GATEWAYS", "KEYS", "OPERATIONS", "PER HOUR", ""];
        let mut table = Table::new(titles);
        for client in &self.clients {
            table.row([
                client.keyring_path.clone(),
                client.client.clone(),
                client.protocol.to_string(),
                client.gateways.iter().map(Gateway::name).collect::<Vec<_>>().join(", "),
                client.keys_in_words(),
                client.operations_in_words(),
                client.hourly.to_string(),
                client.ending.iter().map(Ending::describe).collect::<Vec<_>>().join("; "),
            ]);
        }
        table.text(view, "no clients yet")
    }
}

impl Render for ClientDetails {
    fn text(&self, view: &View) -> String {
        let client = &self.client;
        let mut lines = vec![
            format!("client {} of {}, {}", client.client, client.keyring_path, client.protocol),
            format!("  operations: {}; keys: {}", client.operations_in_words(), client.keys_in_words()),
            format!("  each custodian opens at most {} per hour", client.hourly),
        ];
        lines.extend(client.gateways.iter().map(|gateway| match &gateway.instance {
            Some(instance) => format!("  gateway {instance}, agent {}", gateway.agent),
            None if self.is_partial => {
                format!("  gateway with agent {}; your roles show no enrolled machine of it", gateway.agent)
            }
            None => format!("  gateway with agent {}, which is not enrolled", gateway.agent),
        }));
        lines.extend(client.credentials.iter().map(|credential| format!("  {}", describe(credential))));
        lines.extend(client.until.map(|until| format!("  registered until {}", moment(until))));
        if !client.revoked_machines.is_empty() {
            let machines: Vec<String> = client.revoked_machines.iter().map(|machine| printable(machine)).collect();
            lines.push(format!("  revoked machines: {}", list_words(&machines)));
        }
        lines.extend(client.ending.iter().map(|ending| format!("WARNING: {}", ending.describe())));
        let mut table = Table::new(["LATEST USE", "KEY", "TASK", "OUTCOME", "GATEWAY", "ORIGIN (CLAIMED)"]);
        self.latest_uses.iter().flatten().for_each(|latest| table.row(latest.cells()));
        lines.push(match &self.unread {
            Some(why) => format!("the latest uses are unknown: {}", printable(why)),
            None => table.text(view, "no uses in the last 30 days"),
        });
        lines.join("\n")
    }
}

impl ClientReport {
    fn keys_in_words(&self) -> String {
        let name = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
        let keys: Vec<String> = self.keys.iter().map(|key| name(&key.path)).collect();
        joined(&keys, ", ", "all")
    }

    fn operations_in_words(&self) -> String {
        self.operations.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }
}

impl Ending {
    fn describe(&self) -> String {
        let verb = if self.has_ended { "ENDED" } else { "ends" };
        format!("{} {verb} at {}", self.what, moment(self.time))
    }
}

impl ClientUse {
    fn cells(&self) -> [String; 6] {
        let outcome = match (self.outcome, &self.reason) {
            (Outcome::Allowed, _) => "allowed".to_owned(),
            (Outcome::Refused, None) => "REFUSED".to_owned(),
            (Outcome::Refused, Some(reason)) => format!("REFUSED: {reason}"),
        };
        let [key, task, gateway, origin] =
            [&self.key_path, &self.task, &self.gateway, &self.origin].map(|text| cell(text.as_ref()));
        [moment(self.time), key, task, outcome, gateway, origin]
    }
}

fn describe(credential: &Credential) -> String {
    match credential {
        Credential::Certificate { key, until } => {
            format!("certificate with the public key {key}, until {}", moment(*until))
        }
        Credential::Secret(key) => format!("secret with the public key {key}"),
        Credential::AccessKey { id, .. } => format!("access key {id}"),
        Credential::Login(login) => login.to_string(),
        Credential::Token(hash) => format!("token with the SHA-256 {hash}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    const NOW: WallTime = WallTime(1_790_000_000_000);
    const KEYRING: KeyringId = KeyringId::from_bytes([3; 32]);
    const KEY: KeyId = KeyId::from_bytes([7; 32]);

    fn days(number: u64) -> WallTime {
        NOW.plus(Millis::seconds(number * 86_400))
    }

    fn certificate(number: u8, until: WallTime) -> Credential {
        Credential::Certificate { key: BlobHash::from_bytes([number; 32]), until }
    }

    fn gateways() -> Vec<Gateway> {
        let instance = Some("aws:123456789012:i-0abc".to_owned());
        let enrolled = Gateway { agent: PrincipalId::from_bytes([11; 32]), instance };
        vec![enrolled, Gateway { agent: PrincipalId::from_bytes([12; 32]), instance: None }]
    }

    /// Returns a KMIP client whose old certificate ends in a week.
    fn vcenter() -> ClientReport {
        let credentials = vec![certificate(1, days(7)), certificate(2, days(700))];
        let client = NewClient {
            keyring: KEYRING,
            name: "vcenter".into(),
            protocol: ClientProtocol::Kmip,
            credentials: credentials.clone(),
            gateways: Vec::new(),
            keys: Vec::new(),
            operations: Vec::new(),
            hourly: 1000,
            until: None,
            index: None,
        };
        ClientReport {
            ending: ending(&client, NOW),
            client: client.name,
            keyring: KEYRING,
            keyring_path: "payments/vmware".into(),
            protocol: client.protocol,
            gateways: gateways(),
            keys: Vec::new(),
            operations: vec![ClientOperation::Read, ClientOperation::Write],
            hourly: client.hourly,
            until: client.until,
            credentials,
            revoked_machines: BTreeSet::new(),
            index: None,
            statement: StatementId::from_bytes([5; 32]),
        }
    }

    #[test]
    fn clients() {
        let key = ClientKey { key: KEY, path: "payments/disks/fleet".into() };
        let fleet = ClientReport {
            client: "fleet".into(),
            keyring_path: "payments/disks".into(),
            protocol: ClientProtocol::Tang,
            gateways: gateways()[..1].to_vec(),
            keys: vec![key],
            operations: vec![ClientOperation::Exchange],
            until: Some(days(0)),
            credentials: vec![Credential::Token(BlobHash::from_bytes([4; 32]))],
            revoked_machines: BTreeSet::from(["web-1".to_owned()]),
            ending: vec![Ending { what: "registration", time: days(0), has_ended: true }],
            ..vcenter()
        };
        assert_matches("client-list", &ClientList { clients: vec![fleet.clone(), vcenter()] });
        let latest = ClientUse {
            time: NOW,
            key: Some(KEY),
            key_path: Some("payments/disks/fleet".into()),
            task: Some("exchange".into()),
            outcome: Outcome::Refused,
            reason: Some("the client's machine is revoked".into()),
            gateway: Some("aws:123456789012:i-0abc".into()),
            origin: Some("machine web-1".into()),
        };
        assert_matches(
            "client-show",
            &ClientDetails { client: fleet, latest_uses: Some(vec![latest]), unread: None, is_partial: false },
        );
    }

    #[test]
    fn new_clients() {
        let vcenter = vcenter();
        let certificate = ClientCertificate {
            file: "vcenter.crt".into(),
            subject: "CN=vcenter".into(),
            key: BlobHash::from_bytes([2; 32]),
            until: days(700),
        };
        let added = AddedClient {
            client: vcenter.client,
            keyring: KEYRING,
            keyring_path: vcenter.keyring_path,
            protocol: vcenter.protocol,
            gateways: vcenter.gateways,
            keys: Vec::new(),
            operations: vcenter.operations,
            hourly: vcenter.hourly,
            until: None,
            credentials: vcenter.credentials,
            certificates: vec![certificate],
            created: vec!["payments/vmware".into(), "payments/vmware/.index".into()],
            configuration: Some("host = GATEWAY\nport = 5696\n".into()),
            configuration_file: None,
            instructions: "Configure the client with these values".into(),
            is_shown: false,
            has_policy: false,
        };
        let waits = sent("add-client", StatementStatus::Waits { have: 1, required: 2 });
        assert_matches("client-add", &added.outcome(waits));
        let in_file = AddedClient {
            client: "web".into(),
            keyring_path: "payments/app".into(),
            protocol: ClientProtocol::Vault,
            credentials: vec![Credential::Secret(PrincipalId::from_bytes([13; 32]))],
            certificates: Vec::new(),
            created: Vec::new(),
            configuration: None,
            configuration_file: Some("web.env".into()),
            instructions: "Set these variables for the client".into(),
            has_policy: true,
            ..added
        };
        let effective = sent("add-client", StatementStatus::Effective);
        assert_matches("client-add-file", &in_file.outcome(effective));
    }
}
