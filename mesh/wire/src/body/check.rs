//! Checks of statements that need no state: sizes, ranges, names, distinct entries.

use super::Inheritance;
use super::{
    AccusationError, Body, CommitteeSpec, Credential, CustodyClass, EditOp, EpochMessage, EpochRef, EpochStatement,
    Forgetting, Generation, HardwareTerm, HolderSet, HybridGeneration, NewClient, NewFleet, OwnKey, Owner, Person,
    SetMessage, Subject,
};
use crate::quorum::ImpossibleCommittee;
use crate::receipt::ForkError;
use crate::{evidence, limits, name};

/// A limit that a statement violates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// A name is empty, too long, or has characters other than `a-z 0-9 . _ -`.
    #[error("a name must be 1 to {limit} of a-z, 0-9, '.', '_', '-'", limit = limits::NAME_BYTES)]
    Name,
    /// A text is too long.
    #[error("{field} is longer than {limit} bytes")]
    Text { field: &'static str, limit: usize },
    /// A list is empty, too long, or contains duplicates.
    #[error("{field} must have 1 to {limit} distinct entries")]
    List { field: &'static str, limit: usize },
    /// A number is out of its range.
    #[error("{field} must be {range}")]
    Range {
        field: &'static str,
        /// The permitted range.
        range: &'static str,
    },
    /// An accusation that its own evidence does not support.
    #[error("the accusation: {0}")]
    Accusation(#[from] AccusationError),
    /// A fork report whose receipts do not contradict each other.
    #[error("the fork: {0}")]
    Fork(#[from] ForkError),
}

impl Body {
    /// Checks every limit that needs no state.
    pub fn check(&self) -> Result<(), BodyError> {
        match self {
            Self::MeshGenesis(genesis) => {
                name(&genesis.name)?;
                people(&genesis.founders)?;
                endorsements(genesis.endorsements, genesis.founders.len())
            }
            Self::AdmitNode(card) => {
                name(&card.name)?;
                place(&card.zone, &card.provider)?;
                for addresses in [&card.mesh, &card.door] {
                    list("addresses", addresses, limits::ADDRESSES)?;
                    addresses.iter().try_for_each(|address| text("address", address, limits::NAME_BYTES))?;
                }
                Ok(())
            }
            Self::AddAdmin(person) => name(&person.name),
            Self::Step(step) => step.check(),
            Self::Edit(ops) => {
                if ops.is_empty() || ops.len() > limits::EDIT_OPS {
                    return Err(BodyError::List { field: "operations", limit: limits::EDIT_OPS });
                }
                ops.iter().try_for_each(|op| {
                    let (EditOp::Put { path, .. } | EditOp::Delete { path }) = op;
                    if path.is_empty() || path.len() > 4 {
                        return Err(BodyError::List { field: "path", limit: 4 });
                    }
                    path.iter().try_for_each(|field| name(field))?;
                    match op {
                        EditOp::Put { value, .. } => text("value", value, limits::TEXT_BYTES),
                        EditOp::Delete { .. } => Ok(()),
                    }
                })
            }
            Self::TenantGenesis(genesis) => {
                name(&genesis.name)?;
                people(&genesis.admins)?;
                endorsements(genesis.endorsements, genesis.admins.len())?;
                let nodes: Vec<_> = genesis.nodes.iter().map(|placed| placed.node).collect();
                list("nodes", &nodes, limits::TENANT_NODES)?;
                genesis.nodes.iter().try_for_each(|placed| place(&placed.zone, &placed.provider))
            }
            Self::PlaceNode(placed) => place(&placed.zone, &placed.provider),
            Self::AcceptProvider(provider) => name(provider),
            Self::SetSecrets(statement) => set_message(&statement.act),
            Self::SendSetShares(shares) => text("shares", &shares.sealed, limits::DEAL_BYTES),
            Self::ProposeRoot(spec) => {
                if spec.committees.is_empty() || spec.committees.len() > limits::COMMITTEES {
                    return Err(BodyError::List { field: "committees", limit: limits::COMMITTEES });
                }
                spec.committees.iter().try_for_each(committee)?;
                if spec.hardware.is_empty() { Ok(()) } else { hardware(&spec.hardware) }
            }
            Self::ServeHardware(of) if usize::from(of.term) >= limits::HARDWARE_TERMS => {
                Err(BodyError::Range { field: "hardware term", range: "0 to 3" })
            }
            Self::ReshareRoot(change) => {
                later_epoch(&change.sharing)?;
                committee(&change.spec)?;
                let Some(recovery) = &change.recovery else { return Ok(()) };
                list("deals", &recovery.deals, limits::COMMITTEE)?;
                public_package(&recovery.public)
            }
            Self::NameHolders(set) => holders(set),
            Self::DealToHolders(new) => text("deal", &new.deal, limits::DEAL_BYTES),
            Self::PassDrill(passed) => {
                list("holders", &passed.holders, limits::HOLDERS)?;
                list("deals", &passed.deals, limits::COMMITTEES * limits::COMMITTEE)
            }
            Self::DealForRecovery(new) => {
                later_epoch(&new.sharing)?;
                text("deal", &new.deal, limits::DEAL_BYTES)
            }
            Self::RefreshShares(sharing) => later_epoch(sharing),
            Self::Sharing(statement) => sharing(statement),
            Self::AttestRoot(attestation) => public_package(&attestation.public),
            Self::CreateNamespace(namespace) => name(&namespace.name),
            Self::Grant(grant) => name(&grant.name),
            Self::CreateKeyring(keyring) => {
                name(&keyring.name)?;
                match &keyring.class {
                    CustodyClass::Leased { generation, lease } => {
                        if generation.number != 1 {
                            return Err(BodyError::Range { field: "first generation", range: "1" });
                        }
                        if lease.0 < limits::LEASE_MIN_MS || lease.0 > limits::LEASE_MAX_MS {
                            return Err(BodyError::Range { field: "lease", range: "1 second to 1 day" });
                        }
                        hybrid_id(generation)
                    }
                    CustodyClass::Quorum => Ok(()),
                }
            }
            Self::OpenGeneration(new) if new.generation.number < 2 => {
                Err(BodyError::Range { field: "further generation", range: "above 1" })
            }
            Self::OpenGeneration(new) | Self::CopyGeneration(new) => hybrid_id(&new.generation),
            Self::CreateKey(key) => name(&key.name).and(key.owner.as_deref().map_or(Ok(()), owner)),
            Self::SetOwner(change) => change.owner.as_ref().map_or(Ok(()), owner),
            Self::SetPolicy(policy) => text("policy", &policy.text, limits::POLICY_BYTES),
            Self::TrustEvidence(root) if root.kind == super::EvidenceKind::TdxQuote => {
                text("certificate", &root.certificate, limits::INTEL_FILE_BYTES)
            }
            Self::TrustEvidence(root) if root.kind == super::EvidenceKind::OidcToken => super::Issuer::check(root),
            Self::TrustEvidence(root) => text("certificate", &root.certificate, 8 * 1024),
            Self::VoteEnrolment(vote) => {
                let facts = &vote.facts;
                [&facts.instance, &facts.provider, &facts.account, &facts.region, &facts.zone, &facts.image]
                    .into_iter()
                    .chain([&facts.launched_by])
                    .chain(facts.further.iter().flat_map(|further| further.measured.iter().chain(&further.spiffe_id)))
                    .try_for_each(|fact| text("fact", fact, 256))?;
                let Some(further) = &facts.further else { return Ok(()) };
                list("kinds of evidence", &further.attested_by, evidence::PIECES)?;
                if further.measured.len() > limits::MEASURED {
                    return Err(BodyError::List { field: "measured", limit: limits::MEASURED });
                }
                Ok(())
            }
            Self::Revoke(revocation) => {
                text("reason", &revocation.reason, limits::TEXT_BYTES)?;
                match &revocation.subject {
                    Subject::Instance(instance) => text("instance", instance, 256),
                    Subject::Agent(_) => Ok(()),
                    Subject::Fleet(fleet) => name(fleet),
                }
            }
            Self::SetFleet(new) => fleet(new),
            Self::VoteKey(vote) => vote.own.as_ref().map_or(Ok(()), own_key),
            Self::Halt(halt) => text("reason", &halt.reason, limits::TEXT_BYTES),
            Self::AccuseCustodian(accusation) => Ok(accusation.claim().map(drop)?),
            Self::ReportFork(fork) => Ok(fork.receipts().map(drop)?),
            Self::CopyHeader(signed) => {
                signed.verify().map_err(|_| BodyError::Range { field: "signature", range: "the volume's signature" })
            }
            Self::Witness(targets) => list("witnessed statements", targets, limits::WITNESS_TARGETS),
            Self::Rename(renaming) | Self::SetName(renaming) => name(&renaming.name),
            Self::ReplaceAgents(old) => {
                text("instance", &old.instance, 256)?;
                list("agents", &old.agents, limits::LIFT_TARGETS)
            }
            Self::UndoDeactivations(undone) => list("deactivations", &undone.statements, limits::LIFT_TARGETS),
            Self::DeclareLost(nodes) => list("lost custodians", nodes, limits::COMMITTEE),
            Self::Lift(targets) => list("reversed statements", targets, limits::LIFT_TARGETS),
            Self::Delegate(delegation) => {
                name(&delegation.name)?;
                list("roles", &delegation.roles, limits::ROLES)
            }
            Self::AssignRoles(new) => {
                name(&new.name)?;
                list("roles", &new.roles, limits::ROLES)
            }
            Self::ForgetInstances(Forgetting::Instances(instances)) => {
                list("instances", instances, limits::FORGET_TARGETS)?;
                instances.iter().try_for_each(|instance| text("instance", instance, 256))
            }
            Self::NameVoters(nodes) if !nodes.is_empty() => list("voters", nodes, limits::VOTERS),
            Self::Restore(restore) => {
                list("nodes", &restore.nodes, limits::VOTERS)?;
                let heads = restore.heads.as_deref().filter(|heads| !heads.is_empty());
                heads.map_or(Ok(()), |heads| list("heads", heads, limits::RESTORED_HEADS))
            }
            Self::SetEndorsements(number) => endorsements(*number, limits::ADMINS),
            Self::Approve(approval) if approval.uses.is_some_and(|uses| uses == 0 || uses > limits::APPROVAL_USES) => {
                Err(BodyError::Range { field: "uses", range: "1 to 1000" })
            }
            Self::SetMaxAge(limit) if limit.age.is_some_and(|age| age.0 == 0) => {
                Err(BodyError::Range { field: "maximum age", range: "above 0" })
            }
            Self::SetInheritance(rule) => match rule.after {
                Some(after) if !(Inheritance::SHORTEST..=Inheritance::LONGEST).contains(&after) => {
                    Err(BodyError::Range { field: "silence", range: "5 minutes to 7 days" })
                }
                _ => name(&rule.fleet),
            },
            Self::MarkDisk(signed) if signed.is_authentic() => Ok(()),
            Self::MarkDisk(_) => Err(BodyError::Range { field: "signature", range: "the agent's signature" }),
            Self::VoteTransfer(transfer) => owner(&transfer.from.machine).and(owner(&transfer.to.machine)),
            Self::WaiveProof(waiver) => match &waiver.subject {
                Subject::Instance(instance) => text("instance", instance, 256),
                Subject::Fleet(fleet) => name(fleet),
                Subject::Agent(_) => Err(BodyError::Range { field: "subject", range: "a machine or a fleet" }),
            },
            Self::LendKey(loan) => owner(&loan.machine),
            Self::DeclareUnused(destructions) => list("destructions", destructions, limits::LIFT_TARGETS),
            Self::ReportNeed(_) | Self::ReportUse(_) | Self::WaiveBackup(_) | Self::EndVersion(_) => Ok(()),
            Self::RequireBackup(Some(required)) if usize::from(required.committee) >= limits::COMMITTEES => {
                Err(BodyError::Range { field: "committee", range: "one that a root can have" })
            }
            Self::RequireBackup(required) => required.as_ref().map_or(Ok(()), |required| name(&required.name)),
            Self::ConfirmErasure(keys) => list("erased keys", keys, limits::ERASED_KEYS),
            Self::AddClient(new) => client(new),
            Self::RevokeClient(gone) => {
                name(&gone.name)?;
                match &gone.machine {
                    Some(machine) if machine.is_empty() => {
                        Err(BodyError::Range { field: "machine", range: "a name that is not empty" })
                    }
                    Some(machine) => text("machine", machine, limits::CLIENT_MACHINE_BYTES),
                    None => Ok(()),
                }
            }
            Self::Block(block) if block.number == 0 => Err(BodyError::Range { field: "block", range: "1 or more" }),
            Self::RemoveNode(_)
            | Self::Endorse(_)
            | Self::RemoveAdmin(_)
            | Self::SuspendAdmin(_)
            | Self::LiftSuspension(_)
            | Self::DisplaceNode(_)
            | Self::RevokeGrant(_)
            | Self::AttestGeneration(_)
            | Self::AccuseGeneration(_)
            | Self::AddVersion(_)
            | Self::SetKeyState(_)
            | Self::DistrustEvidence(_)
            | Self::SetQuota(_)
            | Self::Approve(_)
            | Self::BeginHistory(_)
            | Self::Withdraw(_)
            | Self::ForgetInstances(_)
            | Self::NameVoters(_)
            | Self::Resume(_)
            | Self::SetMaxAge(_)
            | Self::SetExpiry(_)
            | Self::VerifyBackup(_)
            | Self::Resubmitted(_)
            | Self::CountAdditions(_)
            | Self::ProposeChange(_)
            | Self::ServeHardware(_)
            | Self::ReplaceRoot(_)
            | Self::UseMasks(_)
            | Self::RetireRoot(_)
            | Self::RetireTenant
            | Self::SetAttributes(_)
            | Self::WaiveDenials(_)
            | Self::AdoptLevel(_)
            | Self::Block(_) => Ok(()),
        }
    }
}

fn committee(spec: &CommitteeSpec) -> Result<(), BodyError> {
    list("committee members", &spec.members, limits::COMMITTEE)?;
    match spec.quorum().check() {
        Ok(_) => Ok(()),
        Err(ImpossibleCommittee::Threshold) => {
            Err(BodyError::Range { field: "threshold", range: "2 to the number of members" })
        }
        Err(ImpossibleCommittee::Faults) => Err(BodyError::Range { field: "faults", range: "below the threshold" }),
    }
}

fn hardware(terms: &[HardwareTerm]) -> Result<(), BodyError> {
    let names: Vec<&String> = terms.iter().map(|term| &term.name).collect();
    let keys: Vec<&[u8]> = terms.iter().map(|term| term.key.as_slice()).collect();
    list("names of hardware terms", &names, limits::HARDWARE_TERMS)?;
    list("keys of hardware terms", &keys, limits::HARDWARE_TERMS)?;
    terms.iter().try_for_each(|term| {
        name(&term.name)?;
        match term.key.len() {
            limits::HARDWARE_KEY_BYTES => Ok(()),
            _ => Err(BodyError::Range { field: "hardware key", range: "a compressed point of 33 bytes" }),
        }
    })
}

fn owner(owner: &Owner) -> Result<(), BodyError> {
    [&owner.instance, &owner.launcher].into_iter().try_for_each(|part| {
        if part.is_empty() || !part.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(BodyError::Range { field: "owner", range: "an instance and a launcher in visible ASCII" });
        }
        text("owner", part, 256)
    })
}

fn fleet(new: &NewFleet) -> Result<(), BodyError> {
    name(&new.name)?;
    text("account", &new.account, 256)?;
    if !(1..=limits::FLEET_HOURLY).contains(&new.hourly) {
        return Err(BodyError::Range { field: "hourly limit", range: "1 to 10000" });
    }
    if !(limits::TERM_MIN_MS..=limits::TERM_MAX_MS).contains(&new.term.0) {
        return Err(BodyError::Range { field: "term", range: "10 seconds to 366 days" });
    }
    new.cloud.rule().map_or(Ok(()), |rule| rule.check())
}

fn own_key(key: &OwnKey) -> Result<(), BodyError> {
    if !(1..=limits::OWN_KEYS).contains(&key.number) {
        return Err(BodyError::Range { field: "number of the key", range: "1 to 64" });
    }
    owner(&key.owner)
}

fn hybrid_id(generation: &Generation) -> Result<(), BodyError> {
    match &generation.hybrid {
        Some(hybrid) if HybridGeneration::id_of(&hybrid.key) != generation.public => {
            Err(BodyError::Range { field: "public key", range: "the id of the hybrid key" })
        }
        _ => Ok(()),
    }
}

fn set_message(message: &SetMessage) -> Result<(), BodyError> {
    match message {
        SetMessage::Offer { epochs, .. } if epochs.len() > limits::COMMITTEES => {
            Err(BodyError::List { field: "epochs", limit: limits::COMMITTEES })
        }
        SetMessage::Offer { keys, .. } => list("keys of sets", keys, limits::SETS),
        SetMessage::Hold { offers, .. } => list("offers", offers, limits::SETS),
        SetMessage::BackUp { set, .. } if usize::from(*set) >= limits::SETS => {
            Err(BodyError::Range { field: "set", range: "0 to 55" })
        }
        SetMessage::BackUp { shares, .. } => text("shares", shares, limits::DEAL_BYTES),
        SetMessage::Adopt { .. } | SetMessage::ConfirmBackups { .. } | SetMessage::AwaitShares { .. } => Ok(()),
    }
}

fn holders(set: &HolderSet) -> Result<(), BodyError> {
    let names: Vec<&String> = set.holders.iter().map(|holder| &holder.name).collect();
    let keys: Vec<[u8; 32]> = set.holders.iter().map(|holder| holder.sealing).collect();
    list("names of holders", &names, limits::HOLDERS)?;
    list("keys of holders", &keys, limits::HOLDERS)?;
    if set.threshold < 2 || usize::from(set.threshold) > set.holders.len() {
        return Err(BodyError::Range { field: "threshold", range: "2 to the number of holders" });
    }
    set.holders.iter().try_for_each(|holder| {
        name(&holder.name)?;
        text("holder's key", &holder.key, limits::EPOCH_KEY_BYTES)
    })
}

fn client(new: &NewClient) -> Result<(), BodyError> {
    name(&new.name)?;
    list("gateways", &new.gateways, limits::CLIENT_GATEWAYS)?;
    list("operations", &new.operations, limits::CLIENT_OPERATIONS)?;
    // Clients without credentials or with all keys of the keyring have empty lists.
    if !new.credentials.is_empty() {
        list("credentials", &new.credentials, limits::CLIENT_CREDENTIALS)?;
    }
    if !new.keys.is_empty() {
        list("keys", &new.keys, limits::CLIENT_KEYS)?;
    }
    new.credentials.iter().try_for_each(|credential| match credential {
        Credential::AccessKey { id, .. } => text("access key id", id, limits::ACCESS_KEY_ID_BYTES),
        Credential::Login(rule) if new.credentials.len() == 1 && new.protocol == super::ClientProtocol::Vault => {
            rule.check()
        }
        Credential::Login(_) => {
            Err(BodyError::Range { field: "rule for tokens", range: "the only credential of a Vault client" })
        }
        Credential::Certificate { .. } | Credential::Secret(_) | Credential::Token(_) => Ok(()),
    })?;
    if new.hourly == 0 || new.hourly > limits::CLIENT_HOURLY {
        return Err(BodyError::Range { field: "hourly limit", range: "1 to 1000000" });
    }
    Ok(())
}

fn public_package(public: &[u8]) -> Result<(), BodyError> {
    text("public key package", public, limits::STATEMENT_BYTES / 2)
}

fn later_epoch(sharing: &EpochRef) -> Result<(), BodyError> {
    if sharing.epoch == 0 {
        return Err(BodyError::Range { field: "epoch", range: "1 or more: key generation makes the first sharing" });
    }
    Ok(())
}

fn sharing(statement: &EpochStatement) -> Result<(), BodyError> {
    if !matches!(statement.act, EpochMessage::Erase) {
        later_epoch(&statement.sharing)?;
    }
    match &statement.act {
        EpochMessage::OfferKey { key, .. } => text("one-time key", key, limits::EPOCH_KEY_BYTES),
        EpochMessage::CallDeals { offers, .. } => list("offers", offers, limits::COMMITTEE),
        EpochMessage::Deal { deal, .. } => text("deal", deal, limits::DEAL_BYTES),
        EpochMessage::Complain { complaint, .. } => text("complaint", complaint, limits::COMPLAINT_BYTES),
        EpochMessage::Propose { transcript, .. } => {
            list("deals", &transcript.deals, limits::COMMITTEE)?;
            public_package(&transcript.public)
        }
        EpochMessage::Prepare { .. }
        | EpochMessage::Ready { .. }
        | EpochMessage::Commit { .. }
        | EpochMessage::Hold
        | EpochMessage::Erase => Ok(()),
    }
}

fn name(text: &str) -> Result<(), BodyError> {
    if name::is_valid(text) { Ok(()) } else { Err(BodyError::Name) }
}

fn place(zone: &str, provider: &str) -> Result<(), BodyError> {
    name(provider)?;
    zone.split('/').try_for_each(name)?;
    text("zone", zone, limits::NAME_BYTES)
}

fn text(field: &'static str, value: impl AsRef<[u8]>, limit: usize) -> Result<(), BodyError> {
    if value.as_ref().len() > limit { Err(BodyError::Text { field, limit }) } else { Ok(()) }
}

fn list<T: Ord + Clone>(field: &'static str, entries: &[T], limit: usize) -> Result<(), BodyError> {
    let mut sorted = entries.to_vec();
    sorted.sort();
    sorted.dedup();
    if entries.is_empty() || entries.len() > limit || sorted.len() != entries.len() {
        return Err(BodyError::List { field, limit });
    }
    Ok(())
}

fn people(people: &[Person]) -> Result<(), BodyError> {
    let principals: Vec<_> = people.iter().map(|person| person.principal).collect();
    list("admins", &principals, limits::ADMINS)?;
    people.iter().try_for_each(|person| name(&person.name))
}

fn endorsements(required: u8, of: usize) -> Result<(), BodyError> {
    if required == 0 || usize::from(required) > of {
        return Err(BodyError::Range { field: "endorsements", range: "1 to the number of admins" });
    }
    Ok(())
}
