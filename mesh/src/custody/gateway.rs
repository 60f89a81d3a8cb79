//! Whether a custodian answers a gateway's request, which uses a key for one of the gateway's clients.
//!
//! The custodian checks everything on its own replica (I5): the gateway's machine and the policies, as for a blind
//! release, and the client's registration, credential and hourly limit. It records the request, checks again, and only
//! then computes the answer (I7).
//!
//! A capsule that the gateway sends is verified for the label of sealed data under exactly this key. So nobody can
//! present a stolen capsule of a key as data.

mod client;

use std::sync::Arc;

use keymesh_custody::hardware::HardwareTerms;
use keymesh_custody::mask::Layers;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{ClientOperation, CustodyClass};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::gateway::{
    CAPSULE_BYTES, DerivationInput, DerivationPurpose, GatewayRequest, GatewayTask, MAX_ITEMS, ORIGIN_BYTES,
    SELECTOR_BYTES, SUBJECT_BYTES, TangMachine,
};
use keymesh_wire::ids::{BlobHash, RootId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, PartialPurpose};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{Now, WallTime};
use minicbor::bytes::ByteVec;

use super::client_rates::{ClientId, ClientItems};
use super::grant::{Condition, GrantRequest, PartialDecision, PartialGrant, grant, still_permitted};
use super::mask::MaskRequest;
use super::message::{Refusal, RefusalCode};
use super::partial::{finish, fresh, hardware_of, refusal, refused, stored_version};
use super::seats::{SeatRef, SeatTable, tang_label};
use super::work::{SealedItems, TangWork, Work};
use crate::release::{Permitted, ReleaseRequest, RequestHistory, permit};
use crate::view::{TenantView, View};
use client::{ClientRefusal, ClientUse};

const MALFORMED_TASK: &str = "the task is malformed";

/// The length of a compressed point on P-256.
const POINT_BYTES: usize = 33;

/// What must still be true when a contribution to a gateway's request is sent.
#[derive(Debug)]
pub(super) struct ClientCondition {
    decided_on: Arc<TenantView>,
    release: ReleaseRequest,
    usage: ClientUse,
    items: ClientItems,
}

impl ClientCondition {
    /// Refuses the request if the client or the gateway has lost its permission.
    pub(super) fn check(&self, view: &View, tenant: &TenantView, now: WallTime) -> Result<(), Refusal> {
        self.usage.client(tenant.tenant(), now).map_err(not_for_client)?;
        still_permitted(view, &self.decided_on, &self.release, now)
    }

    pub(super) fn items(&self) -> &ClientItems {
        &self.items
    }
}

/// Returns the request for a key that policies and approvals decide about.
pub fn as_release(request: &GatewayRequest, remembered: RequestHistory) -> ReleaseRequest {
    ReleaseRequest {
        agent: request.agent,
        tenant: request.tenant,
        key: request.key,
        version: request.version,
        request: request.request,
        trace: None,
        remembered,
        client: Some(request.client.clone()),
    }
}

/// Returns true if the gateway may use the key for the client as far as policies do not matter.
pub fn is_for_client(view: &View, request: &Verified<GatewayRequest>, now: Now) -> bool {
    let Some(tenant) = view.tenant(&request.tenant) else { return false };
    let mut usage = ClientUse::new(request);
    usage.prove(tenant.tenant(), request, now.wall).is_ok()
}

/// Decides about a gateway's request, based on this custodian's own replica and request history.
pub(crate) fn decide_gateway(
    view: &View,
    request: &Verified<GatewayRequest>,
    hybrid: Option<&HybridPublic>,
    remembered: RequestHistory,
    now: Now,
) -> PartialDecision {
    let mut record = AuditRecord::new(AuditKind::QuorumPartial, Outcome::Refused, now.wall, view.me, request.request);
    record.tenant = Some(request.tenant);
    record.asker = Some(request.agent);
    record.key = Some(request.key);
    record.version = request.version;
    record.client = Some(shortened(&request.client, limits::NAME_BYTES));
    record.task = Some(request.task.name().to_owned());
    record.items = u32::try_from(request.task.items()).ok();
    record.origin = origin(request);
    let decision = decide(view, request, hybrid, remembered, now, &mut record);
    finish(decision, record)
}

/// Returns what the gateway says about the request, with the name of the machine that uses Tang.
fn origin(request: &GatewayRequest) -> Option<String> {
    let machine = match &request.task {
        GatewayTask::Advertise(machine) | GatewayTask::Exchange(machine, _) => {
            Some(format!("machine {}", machine.name))
        }
        GatewayTask::Open(_) | GatewayTask::Unseal(_) | GatewayTask::Derive(_) => None,
    };
    let parts: Vec<&str> = [&machine, &request.origin].into_iter().flatten().map(String::as_str).collect();
    (!parts.is_empty()).then(|| shortened(&parts.join(", "), ORIGIN_BYTES))
}

fn shortened(text: &str, limit: usize) -> String {
    text[..text.floor_char_boundary(limit)].to_owned()
}

fn not_for_client(reason: ClientRefusal) -> Refusal {
    refused(reason.cause(), reason.to_string())
}

fn decide(
    view: &View,
    request: &Verified<GatewayRequest>,
    hybrid: Option<&HybridPublic>,
    remembered: RequestHistory,
    now: Now,
    record: &mut AuditRecord,
) -> Result<PartialGrant, Refusal> {
    let release = as_release(request, remembered);
    // Evaluate the policies in any case, so that a gateway without this client learns nothing from the time.
    let permitted = permit(view, &release, record);
    let expires = fresh(view, request.issued, now)?;
    check_form(&request.task).map_err(|what| refused(Reason::InvalidRequest, what))?;
    let tenant = view
        .tenant(&request.tenant)
        .ok_or_else(|| refused(Reason::NotServed, "this node does not serve the tenant"))?;
    let mut usage = ClientUse::new(request);
    let client = usage.prove(tenant.tenant(), request, now.wall);
    if let Some(subject) = usage.subject() {
        let rest = record.origin.take().map(|origin| format!(", {origin}")).unwrap_or_default();
        record.origin = Some(format!("sub {}{rest}", shortened(subject, SUBJECT_BYTES)));
    }
    let client = client.map_err(not_for_client)?;
    let permitted = permitted.map_err(|denied| refused(denied.cause, denied.text))?;
    match &permitted.keyring.class {
        CustodyClass::Quorum => {}
        CustodyClass::Leased { .. } => {
            return Err(refused(Reason::UnfitForClients, "clients of gateways use only quorum keyrings"));
        }
    }
    let name = client.new.name.clone();
    let items = ClientItems {
        client: ClientId { tenant: request.tenant, keyring: permitted.keyring_id, name },
        items: u32::try_from(request.task.items()).unwrap_or(u32::MAX),
        hourly: client.new.hourly,
    };
    let root = permitted.keyring.root_of(&permitted.version.sealed_to(permitted.keyring_id));
    let root = root.unwrap_or(permitted.keyring.root);
    let Prepared { work, terms, mask, subject } = prepare(view, request, &permitted, root)?;
    let release = ReleaseRequest { version: Some(permitted.version.version), ..release };
    grant(
        view,
        permitted.tenant,
        GrantRequest {
            root,
            work,
            terms,
            mask,
            subject,
            purpose: PartialPurpose::Gateway,
            request: request.request,
            suite: request.suite,
            recipient: request.recipient,
            hybrid: hybrid.cloned(),
            expires,
            condition: Condition::Client(ClientCondition {
                decided_on: permitted.tenant.clone(),
                release,
                usage,
                items,
            }),
        },
    )
}

/// Checks the number and sizes of a task's items.
fn check_form(task: &GatewayTask) -> Result<(), &'static str> {
    let is_named = |machine: &TangMachine| (1..=limits::NAME_BYTES).contains(&machine.name.len());
    let is_valid = match task {
        GatewayTask::Open(_) => true,
        GatewayTask::Unseal(capsules) => capsules.iter().all(|capsule| capsule.len() <= CAPSULE_BYTES),
        GatewayTask::Derive(selectors) => selectors.iter().all(|selector| selector.len() == SELECTOR_BYTES),
        GatewayTask::Advertise(machine) => is_named(machine),
        GatewayTask::Exchange(machine, point) => is_named(machine) && point.len() == POINT_BYTES,
    };
    let has_items = (1..=MAX_ITEMS).contains(&task.items());
    (is_valid && has_items).then_some(()).ok_or(MALFORMED_TASK)
}

/// What the custodian computes for a request.
struct Prepared {
    work: Work,
    /// The hardware terms of the capsule to open.
    terms: Option<HardwareTerms>,
    mask: Option<MaskRequest>,
    /// The hash to which the answers are bound.
    subject: BlobHash,
}

fn prepare(
    view: &View,
    request: &GatewayRequest,
    permitted: &Permitted<'_>,
    root: RootId,
) -> Result<Prepared, Refusal> {
    let (tenant, keyring) = (permitted.tenant, permitted.keyring_id);
    let (key, version) = (request.key, permitted.version.version);
    let has_hardware = !hardware_of(tenant, &root).is_empty();
    let work = match &request.task {
        GatewayTask::Open(operation) => {
            let (Layers { capsule, hardware, mask }, purpose) = stored_version(view, permitted, root, key)?;
            if matches!(purpose, CapsulePurpose::Secret { .. }) && *operation != ClientOperation::Read {
                return Err(refused(
                    Reason::ClientNotPermitted,
                    "the value is a secret, so it is opened only for clients that may read it",
                ));
            }
            let (mask, subject) = (MaskRequest::of(mask, permitted.version.envelope), permitted.version.ciphertext);
            return Ok(Prepared { work: Work::Open(capsule), terms: Some(hardware), mask, subject });
        }
        GatewayTask::Unseal(capsules) => {
            let purpose = CapsulePurpose::Sealed { key, version };
            let label =
                CapsuleLabel { suite: Suite::V1, mesh: view.mesh, tenant: request.tenant, root, keyring, purpose };
            let publics = tenant.roots.get(&root).cloned();
            let publics = publics.ok_or_else(|| refusal(RefusalCode::NotReady, "the root is not live"))?;
            Work::Unseal(SealedItems { capsules: capsules.clone(), label: label.bytes(), publics })
        }
        GatewayTask::Derive(_) if has_hardware => {
            return Err(refused(Reason::UnfitForClients, "roots with hardware terms derive no keys"));
        }
        GatewayTask::Derive(selectors) => {
            let input = |selector: &ByteVec| {
                let purpose = DerivationPurpose::Selector { key, version, selector: selector.to_vec() };
                DerivationInput { suite: Suite::V1, tenant: request.tenant, root, purpose }.bytes()
            };
            Work::Derive(selectors.iter().map(input).collect())
        }
        GatewayTask::Advertise(machine) => Work::Tang(tang(view, request, permitted, root, machine, None)?),
        GatewayTask::Exchange(machine, point) => {
            let point = <[u8; POINT_BYTES]>::try_from(point.as_slice());
            let point = point.map_err(|_| refused(Reason::InvalidRequest, MALFORMED_TASK))?;
            Work::Tang(tang(view, request, permitted, root, machine, Some(point))?)
        }
    };
    Ok(Prepared { work, terms: None, mask: None, subject: BlobHash::of(&codec::encode(&request.task)) })
}

fn tang(
    view: &View,
    request: &GatewayRequest,
    permitted: &Permitted<'_>,
    root: RootId,
    machine: &TangMachine,
    point: Option<[u8; POINT_BYTES]>,
) -> Result<TangWork, Refusal> {
    let table = permitted.tenant.tenant().roots.get(&root).and_then(SeatTable::from_root);
    let table = table.ok_or_else(|| {
        refused(
            Reason::UnfitForClients,
            "Tang needs a root with one committee of a few custodians and without hardware terms",
        )
    })?;
    let seat = table.seat_of(&view.me);
    let seat = seat.ok_or_else(|| refusal(RefusalCode::NotReady, "this node has no seat of the root"))?;
    Ok(TangWork {
        seat: SeatRef { tenant: request.tenant, root, seat },
        label: tang_label(request.tenant, root, request.key, &machine.name),
        point,
        seeds: Err("they were not requested".to_owned()),
    })
}

#[cfg(test)]
mod tests;
