//! An auditor of one namespace asks for the data of another one, in every route.

use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_wire::api::{AuditCopies, AuditPage};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::{Body, NewNamespace, NewPolicy, Revocation, Role, RoleGrant, Scope, Subject};
use keymesh_wire::entries::{InstanceEntry, KeyEntry, Page, PendingApprovals, RevocationEntry, TenantOverview, Usage};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{DocumentId, KeyId, KeyringId, NamespaceId, StatementId};
use keymesh_wire::sign::Identity;
use keymesh_wire::time::Millis;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::support::{Made, Mesh, POLICY, Tenant, admin, connect, eventually, identity};

/// The machines of the two teams. That of `prod` has a launcher for the whole tenant.
const DEV_MACHINE: &str = "aws:123456789012:i-dev";
const PROD_MACHINE: &str = "aws:123456789012:i-prod";

/// A tenant with the namespaces `dev` and `prod`, each with a key and a machine.
struct TwoTeams {
    mesh: Mesh,
    tenant: Tenant,
    namespaces: [NamespaceId; 2],
    keys: [Made; 2],
    agents: [Identity; 2],
}

impl TwoTeams {
    fn begin() -> Self {
        let mesh = Mesh::of(3);
        let mut tenant = Tenant::begin(&mesh);
        let root = tenant.root(&mesh, 2);
        tenant.policy(POLICY);
        tenant.accept_machines();
        let namespaces = ["dev", "prod"].map(|name| {
            let new = NewNamespace { parent: None, name: name.into() };
            NamespaceId::from(tenant.say(&Body::CreateNamespace(new), &admin(), vec![]))
        });
        let keys = namespaces.map(|namespace| tenant.leased(namespace, root, Millis::seconds(60)));
        let agents = [identity(100), identity(101)];
        let of_dev = identity(203);
        tenant.register_launcher(&of_dev, "deploy-dev", Scope::Namespace(namespaces[0]));
        tenant.bind_by(&of_dev, &agents[0], "i-dev", "a");
        tenant.bind(&agents[1], "i-prod", "a");
        mesh.until_equal(&[0, 1, 2], 2);
        Self { mesh, tenant, namespaces, keys, agents }
    }

    /// Grants a role for `dev`, and waits until it shows audit records.
    fn reader(&mut self, number: u8, role: Role) -> Identity {
        let reader = identity(number);
        let scope = Scope::Namespace(self.namespaces[0]);
        let grant = RoleGrant { principal: reader.principal(), name: format!("reader-{number}"), role, scope };
        self.tenant.say(&Body::Grant(grant), &admin(), vec![]);
        eventually("the role", || self.tenant.session(&reader).get_json::<AuditPage>("/v1/audit").ok());
        reader
    }

    /// Returns the keyrings of `dev` and `prod`.
    fn keyrings(&mut self) -> [KeyringId; 2] {
        let state = self.tenant.read();
        [0, 1].map(|place| state.keys[&self.keys[place].key].keyring)
    }

    /// Returns a part of the document.
    fn part<T: DeserializeOwned>(&self, session: &mut Session, part: &str) -> Result<T, ClientError> {
        session.get_json(&format!("/v1/documents/{}{part}", DocumentId::from(self.tenant.id)))
    }
}

#[test]
fn an_auditor_of_dev_learns_nothing_about_prod_from_any_route() {
    let mut teams = TwoTeams::begin();
    let [of_dev, of_prod] = teams.keyrings();
    let [dev_key, prod_key] = [0, 1].map(|place| teams.keys[place].key);
    for (agent, key) in teams.agents.iter().zip([dev_key, prod_key]) {
        eventually("a release", || teams.tenant.session(agent).release(key, None).ok());
    }
    // The machine of `prod` also gets the key of `dev`, but not the other way round.
    eventually("a release by a launcher for the whole tenant", || {
        teams.tenant.session(&teams.agents[1]).release(dev_key, None).ok()
    });
    let refused = teams.tenant.session(&teams.agents[0]).release(prod_key, None).expect_err("another namespace");
    assert_eq!(refused.code(), Some(Code::Refused));
    // The records of these requests name no machine and no keyring.
    for key in [dev_key, prod_key] {
        teams.tenant.session(&identity(99)).release(key, None).expect_err("no machine has this key");
    }

    // Requests for either key now wait for an approval.
    for namespace in teams.namespaces {
        let text = "forbid(principal, action, resource) unless { context.approvals >= 1 };".to_owned();
        let policy = NewPolicy { scope: Scope::Namespace(namespace), text };
        teams.tenant.say(&Body::SetPolicy(policy), &admin(), vec![]);
    }
    for (agent, key) in teams.agents.iter().zip([dev_key, prod_key]) {
        eventually("a request that waits", || {
            let error = teams.tenant.session(agent).release(key, None).err()?;
            error.awaits_approval().is_some().then_some(())
        });
    }

    for (number, role) in [(120, Role::Auditor), (121, Role::NamespaceAdmin)] {
        let reader = teams.reader(number, role);
        let (mut session, mut whole) = (teams.tenant.session(&reader), teams.tenant.session(&admin()));
        // The enrolment of a machine belongs to the scope of its launcher.
        let is_about_dev = |record: &AuditRecord| match (record.keyring, record.key) {
            (None, None) => record.instance.as_deref() == Some(DEV_MACHINE),
            (keyring, key) => keyring == Some(of_dev) || key == Some(dev_key),
        };

        let all: AuditPage = whole.get_json("/v1/audit").expect("a page");
        let page: AuditPage = session.get_json("/v1/audit").expect("a page");
        let shown = |sequence: u64| page.records.iter().any(|entry| entry.sequence == sequence);
        let (dev, others): (Vec<_>, Vec<_>) = all.records.iter().partition(|entry| is_about_dev(&entry.record));
        assert!(dev.iter().all(|entry| shown(entry.sequence)) && !others.iter().any(|entry| shown(entry.sequence)));
        assert!(dev.iter().any(|entry| entry.record.keyring.is_none()), "a request without a machine");
        assert!(others.iter().any(|entry| entry.record.key == Some(prod_key)) && page.verified);
        for filter in [format!("keyring={of_prod}"), format!("key={prod_key}"), "kind=share-repair".to_owned()] {
            let page: AuditPage = session.get_json(&format!("/v1/audit?{filter}")).expect("a page");
            assert!(page.records.is_empty(), "{role}: {filter}");
        }
        for place in [0, 1, 2] {
            let copies: AuditCopies = eventually("the role on each node", || {
                let client = connect(teams.mesh.door(place), &teams.mesh.trust(place));
                client.open_session(&reader, teams.tenant.id).ok()?.get_json("/v1/audit/copies").ok()
            });
            assert!(copies.records.iter().all(|entry| is_about_dev(&entry.record)), "{role}: copies");
        }

        let frame: TenantOverview = teams.part(&mut session, "/frame").expect("a part");
        assert_eq!(frame.keyrings.iter().map(|ring| ring.keyring).collect::<Vec<_>>(), [of_dev]);
        assert!(frame.namespaces.iter().all(|space| space.namespace == teams.namespaces[0]));
        assert!(frame.policies.iter().all(|policy| policy.scope == Scope::Namespace(teams.namespaces[0])));
        let keys: Page<KeyEntry, KeyId> = teams.part(&mut session, "/keys").expect("a page");
        assert_eq!(keys.entries.iter().map(|entry| entry.key).collect::<Vec<_>>(), [dev_key]);
        let keys: Page<KeyEntry, KeyId> = teams.part(&mut session, &format!("/keys?id={prod_key}")).expect("a page");
        assert!(keys.entries.is_empty());
        let hidden = teams.part::<Value>(&mut session, &format!("/keys?keyring={of_prod}")).expect_err("hidden");
        assert_eq!(hidden.code(), Some(Code::NotFound));
        let mut length = |key: KeyId| teams.part::<Value>(&mut session, &format!("/keys/{key}/length"));
        assert_eq!(length(dev_key).expect("a length")["bytes"], 32);
        assert_eq!(length(prod_key).expect_err("hidden").code(), Some(Code::NotFound));
        let usage: Usage = teams.part(&mut session, "/usage").expect("counts");
        assert_eq!(usage.keyrings.iter().map(|usage| usage.keyring).collect::<Vec<_>>(), [of_dev]);

        let instances = |session: &mut Session, filter: &str| -> Vec<String> {
            let page: Page<InstanceEntry, String> =
                teams.part(session, &format!("/instances{filter}")).expect("a page");
            page.entries.into_iter().map(|entry| entry.instance).collect()
        };
        assert_eq!(instances(&mut session, ""), [DEV_MACHINE]);
        assert_eq!(instances(&mut whole, ""), [DEV_MACHINE, PROD_MACHINE]);
        let of_agent = format!("?agent={}", teams.agents[1].principal());
        for filter in ["?named=aws:123456789012:i-prod", "?named=i-prod", "?like=i-prod", &of_agent] {
            assert!(!instances(&mut session, filter).contains(&PROD_MACHINE.to_owned()), "{filter}");
            assert!(instances(&mut whole, filter).contains(&PROD_MACHINE.to_owned()), "{filter}");
        }

        let waiting = |session: &mut Session| -> Vec<KeyId> {
            let waiting: PendingApprovals = teams.part(session, "/approvals").expect("a list");
            waiting.waiting.into_iter().map(|entry| entry.key).collect()
        };
        assert_eq!((waiting(&mut session), waiting(&mut whole).len()), (vec![dev_key], 2));

        teams.part::<Value>(&mut session, "/parents").expect("needed to sign");
        teams.part::<Value>(&mut session, "/custody").expect("needed to seal");
        let blob = all_blobs(&teams.part(&mut whole, "/keys").expect("a page")).remove(0);
        for hidden in ["", "/statements", &format!("/blobs/{blob}")] {
            let error = teams.part::<Value>(&mut session, hidden).expect_err("the whole tenant");
            assert_eq!(error.code(), Some(Code::Refused), "{role}: {hidden}");
            teams.part::<Value>(&mut whole, hidden).expect("an admin");
        }
    }

    for instance in [DEV_MACHINE, PROD_MACHINE] {
        let revocation = Revocation { subject: Subject::Instance(instance.into()), reason: "stolen".into() };
        teams.tenant.say(&Body::Revoke(revocation), &admin(), vec![]);
    }
    let revoked = |who: &Identity| -> Vec<Subject> {
        let mut session = teams.tenant.session(who);
        let page: Page<RevocationEntry, StatementId> = teams.part(&mut session, "/revocations").expect("a page");
        page.entries.into_iter().map(|entry| entry.subject).collect()
    };
    eventually("both revocations", || (revoked(&admin()).len() == 2).then_some(()));
    assert_eq!(revoked(&identity(120)), [Subject::Instance(DEV_MACHINE.into())]);
    teams.mesh.stop_all();
}

/// Returns the ciphertexts of the listed keys.
fn all_blobs(keys: &Page<KeyEntry, KeyId>) -> Vec<String> {
    let versions = keys.entries.iter().flat_map(|entry| &entry.versions);
    versions.map(|version| version.wrapped.ciphertext.to_string()).collect()
}
