//! Every public item that the released library crates had keeps its path, so that programs written for them still compile.
//! Renamed items have an alias with the old name. `.ci/interfaces` checks members and signatures before a release.

#![allow(unused_imports, reason = "importing them is the test")]

mod node {
    use keymesh::{
        cli as _, clock as _, config as _, custodian as _, disk as _, doors as _, entries as _, expiry as _,
        hardening as _, keyfile as _, node as _, node_key as _, ocsf as _, ops as _, runtime as _, sockets as _,
        transport as _,
    };
}

mod access {
    use keymesh_access::{
        AddressCache as _, Agent as _, Answered as _, Basis as _, CheckedKey as _, Class as _, Evidence as _,
        EvidenceCheck as _, KeyRequest as _, Known as _, Member as _, NewSlot as _, NewVersion as _, NodePool as _,
        NodePoolError as _, Opening as _, OwnVersion as _, OwnedKey as _, Purpose as _, Reading as _, RootPin as _,
        Stored as _, Times as _,
    };
}

mod admin {
    use keymesh_admin::{
        AddedMachine as _, Addition as _, AdminError as _, ChangeOutcome as _, Consequences as _, Context as _,
        ContextNode as _, Env as _, ErrorKind as _, JoinFile as _, KeyChoice as _, NewMachine as _, OldAgent as _,
        Options as _, Plan as _, PlannedChange as _, Revoked as _, ToleranceChange as _, Unattended as _, User as _,
        add_machine as _, revoke_machine as _,
    };
}

mod advisor {
    use keymesh_advisor::conditions::list::{
        BEHIND as _, CONDITIONS as _, NEWER_TENANTS as _, NO_HARDWARE_TERM as _, NO_LEASE as _, NO_LESSEE as _,
        NO_ROOT as _, NOT_SERVING as _, ONLY_IN_MEMORY as _, REPORTED as _, STUCK_CHANGES as _, SUSPENDED_CUSTODY as _,
        TOO_FEW_CUSTODIANS as _,
    };
    use keymesh_advisor::conditions::{
        Audience as _, CONDITIONS as _, Check as _, CommitteeHealth as _, Condition as _, DiskFacts as _, Finding as _,
        Hindrance as _, NodeCustody as _, NodeFacts as _, PublicCondition as _, Releases as _, Severity as _,
        Stops as _, Subject as _, Surroundings as _, Survey as _, answer as _, committees as _, decides_releases as _,
        health_text as _, is_cut_off as _, joined as _, lacks_a_share as _, missing_shares as _, of_keys as _,
        of_lessees as _, of_limits as _, of_mesh as _, of_node as _, of_releases as _, of_root as _, of_survey as _,
        of_tenant as _, public as _,
    };
    use keymesh_advisor::expiry::{Certificates as _, Roots as _, Stage as _};
    use keymesh_advisor::fleets::{
        FleetStatus as _, Obstacle as _, account_of as _, former_members as _, has_reached_limit as _, root_kind as _,
        who_can_enrol as _,
    };
    use keymesh_advisor::history::{History as _, document_at as _, have_same_rules as _};
    use keymesh_advisor::materialise::{
        Contender as _, Field as _, HistoryEntry as _, HumanEdit as _, Materialised as _, PATH as _, ViewOp as _,
        fields_about as _, fields_of as _, materialise as _,
    };
    use keymesh_advisor::names::Names as _;
    use keymesh_advisor::natural_order::{NaturalKey as _, natural_key as _};
    use keymesh_advisor::outlook::{
        ApprovalLogs as _, MissingApprovals as _, Outlook as _, may_have as _, outlook as _, outlook_for_client as _,
    };
    use keymesh_advisor::paths::{
        client_path as _, joined as _, key_path as _, keyring_path as _, namespace_path as _, scope_path as _,
    };
    use keymesh_advisor::planner::{
        AnswerError as _, Answers as _, BreakingPoint as _, Distance as _, Failure as _, FailureDomain as _,
        Handover as _, Hardware as _, LayoutChange as _, NodeSize as _, Operation as _, Plan as _, PlanError as _,
        PlannedCommittee as _, PlannedNode as _, RoundTrip as _, Tolerance as _, committee_among as _,
    };
    use keymesh_advisor::policy::draft::{Draft as _, with_drafts as _};
    use keymesh_advisor::policy::edit::{Rules as _, TooLong as _, edits as _, merged as _, named as _, split as _};
    use keymesh_advisor::policy::explain::{
        Change as _, Condition as _, Explainer as _, Explanation as _, Fact as _, PolicyAnswer as _,
        PolicyExplanation as _, Rule as _,
    };
    use keymesh_advisor::policy::history::{Endorsement as _, State as _, Version as _, history as _};
    use keymesh_advisor::policy::review::{
        Access as _, Finding as _, Review as _, attestable as _, completed as _, other_facts as _, review as _,
        unmeasured as _,
    };
    use keymesh_advisor::policy::{check_annotations as _, weakens as _};
    use keymesh_advisor::proposal::summary::{
        describe as _, describe_body as _, in_words as _, mask_scope as _, name_in as _,
    };
    use keymesh_advisor::proposal::{
        Details as _, GatheredDetails as _, NO_REQUEST as _, PolicyOrder as _, details as _, details_in_overview as _,
        follows_from_overview as _, permanent_effect as _, role_words as _,
    };
    use keymesh_advisor::requests::{Delivery as _, SAME_REQUEST as _, SentParts as _, wait_of as _};
    use keymesh_advisor::token_rules::{login_warnings as _, warnings as _};
    use keymesh_advisor::trust_basis::{TrustBasis as _, trust_bases as _};
    use keymesh_advisor::words::{
        MIN_ID_DIGITS as _, all_committees as _, digits as _, exact as _, exact_span as _, hardware_term as _,
        holder_names as _, moment as _, owner as _, short as _, shorten_ids as _, state_word as _, whose as _,
        with_hardware_terms as _,
    };
}

mod agent {
    use keymesh_agent::access::heartbeat::{AccessTracker as _, End as _, INTERVAL as _, KeyAccess as _};
    use keymesh_agent::access::keeper::{AccessEnforcer as _, Mesh as _, RenewalReply as _};
    use keymesh_agent::access::loaded::{FOLDER as _, Loaded as _, MAX_KEYS as _, read as _};
    use keymesh_agent::access::machine::{Machine as _, Step as _, System as _, Volume as _, steps as _};
    use keymesh_agent::access::nodes::{KnownNode as _, Nodes as _};
    use keymesh_agent::access::round::{Finding as _, MAX_ASKED as _, Peer as _, Reply as _, Round as _, Voter as _};
    use keymesh_agent::access::status::{
        Contact as _, Enforcement as _, Event as _, PATH as _, Right as _, Status as _, VolumeStatus as _,
    };
    use keymesh_agent::access::{Service as _, Settings as _, run as _, run_with as _};
    use keymesh_agent::address_cache::AddressCache as _;
    use keymesh_agent::client::{
        ANSWER_BYTES as _, Client as _, READ_BYTES as _, Session as _, Trust as _, is_refusal as _,
    };
    use keymesh_agent::confidential::kept_key::{KeptKeyError as _, read as _, write as _};
    use keymesh_agent::confidential::{
        Confidential as _, LocalProcessor as _, QuoteError as _, REPORTS as _, RTMR3 as _, Technology as _, extend as _,
    };
    use keymesh_agent::config::{
        Config as _, ConfigError as _, IDENTITY as _, KeyName as _, Node as _, Overrides as _, PATH as _, VERSION as _,
        candidate as _, confidential as _, metadata_address as _, node as _, nodes as _,
    };
    use keymesh_agent::data_key::DataKey as _;
    use keymesh_agent::device::{
        contents as _, contents_from as _, file_system as _, format as _, in_use as _, partition_table as _,
        raid_member as _,
    };
    use keymesh_agent::draft::Draft as _;
    use keymesh_agent::enrol::{Evidence as _, WAIT as _, challenge as _, enrol as _};
    use keymesh_agent::error::ClientError as _;
    use keymesh_agent::evidence::{Evidence as _, EvidenceFileError as _, certificate_of as _, join as _, read as _};
    use keymesh_agent::fleet::{
        AT_ONCE as _, Answered as _, Candidate as _, Fleet as _, FleetError as _, MOST_ADDRESSES as _, Renewed as _,
        SPARE as _, Times as _,
    };
    use keymesh_agent::handover::{HandoverError as _, check_descriptor as _, to_descriptor as _, to_keyring as _};
    use keymesh_agent::http::{Answer as _, HEAD_BYTES as _, HttpError as _, Request as _, exchange as _};
    use keymesh_agent::image::Image as _;
    use keymesh_agent::image::gpt::{GptError as _, Partition as _, Table as _};
    use keymesh_agent::image::measure::{MeasureError as _, Measurements as _, Register as _, measure as _};
    use keymesh_agent::key_use::{
        encrypt_image as _, format as _, format_checked as _, install as _, install_planned as _, load as _,
        rebuild as _, reveal as _, seal_for_plan as _, to_descriptor as _, to_keyring as _,
    };
    use keymesh_agent::keyfile::{
        KeyFileError as _, KeyKind as _, create as _, create_with as _, load as _, read as _,
    };
    use keymesh_agent::keyring::{
        MAX_NAME as _, MOST_NAME as _, is_gone as _, is_permitted as _, load as _, prolong as _, revoke as _, user as _,
    };
    use keymesh_agent::keys::{Class as _, ClassError as _, Got as _, ReleasedKey as _, find as _, get as _};
    use keymesh_agent::luks::header::{Header as _, HeaderError as _, KeySlot as _, slots_of as _};
    use keymesh_agent::luks::layout::{Layout as _, SECTOR as _};
    use keymesh_agent::luks::marks::Purpose as _;
    use keymesh_agent::luks::{
        Activation as _, Credential as _, Cryptsetup as _, LuksError as _, PACKAGE as _, is_marked_unfinished as _,
    };
    use keymesh_agent::machine_key::{CheckError as _, MachineKey as _};
    use keymesh_agent::memory::Memory as _;
    use keymesh_agent::metadata::nitro_tpm::evidence as _;
    use keymesh_agent::metadata::tpm::{evidence as _, keys as _, open as _, seal as _};
    use keymesh_agent::metadata::{
        DEFAULT as _, Metadata as _, MetadataError as _, NO_DEFAULT_ADDRESSES as _, Sts as _, StsError as _,
        amd_certificate as _, ask_until as _, gives as _, identifies as _, issues_evidence as _, tdx_quote as _,
        ticket as _, with_intermediates as _,
    };
    use keymesh_agent::network::{Network as _, leave as _, send_small_packets as _};
    use keymesh_agent::node_pool::{
        Answered as _, CachedRequest as _, Candidate as _, MAX_ADDRESSES as _, MAX_CONCURRENT as _, NodePool as _,
        NodePoolError as _, SPARE as _, Times as _,
    };
    use keymesh_agent::passphrase::Passphrase as _;
    use keymesh_agent::prompts::answerer::Answerer as _;
    use keymesh_agent::prompts::clone_check::{
        ENDING as _, instance as _, is_outside_clouds as _, is_same as _, original as _, record_instance as _,
        report as _,
    };
    use keymesh_agent::prompts::copied::{ENDING as _, note as _, original as _, report as _};
    use keymesh_agent::prompts::cryptroot::Cryptroot as _;
    use keymesh_agent::prompts::crypttab::{
        Entry as _, FSTAB as _, INITRAMFS as _, PATH as _, mounted as _, read as _,
    };
    use keymesh_agent::prompts::header::{MeshVolume as _, Ours as _, Recovery as _, read as _};
    use keymesh_agent::prompts::release::{Delay as _, Mesh as _, Request as _, Source as _};
    use keymesh_agent::prompts::systemd::{FOLDER as _, PasswordAgent as _};
    use keymesh_agent::prompts::{Answer as _, Prompt as _, Prompts as _};
    use keymesh_agent::quorum::{
        BlindReleaseRequest as _, Fault as _, KeyRequest as _, Question as _, QuorumError as _, QuorumKey as _,
        RootPin as _, RootPinError as _, Wanted as _, Warning as _, accuse as _, blob_hash as _,
        decode_committees as _, seal_version as _, verified_capsule as _,
    };
    use keymesh_agent::right::heartbeat::{End as _, Heartbeat as _, INTERVAL as _, Standing as _};
    use keymesh_agent::right::keeper::{Heard as _, Keeper as _, Mesh as _};
    use keymesh_agent::right::loaded::{FOLDER as _, Loaded as _, MOST as _, read as _};
    use keymesh_agent::right::machine::{Machine as _, Step as _, System as _, Volume as _, steps as _};
    use keymesh_agent::right::nodes::{Known as _, Nodes as _};
    use keymesh_agent::right::round::{Finding as _, MOST_ASKED as _, Peer as _, Reply as _, Round as _, Voter as _};
    use keymesh_agent::right::status::{
        Act as _, Contact as _, Event as _, PATH as _, Right as _, Status as _, VolumeStatus as _,
    };
    use keymesh_agent::right::{Service as _, Settings as _, run as _};
    use keymesh_agent::shell::{path as _, quoted as _, word as _};
    use keymesh_agent::space::{free as _, has_swap as _, is_in_memory as _, lacking as _, warning as _};
    use keymesh_agent::system::{boot as _, luck as _, now as _, random_bytes as _, randomness as _, wall as _};
    use keymesh_agent::typed::{PassphraseError as _, at_terminal as _, from_file as _};
    use keymesh_agent::volume::change::{Change as _, Owner as _, adoptable as _, is_complete as _, owners as _};
    use keymesh_agent::volume::checked::{CheckedHeader as _, is_empty as _};
    use keymesh_agent::volume::disk::{TYPE as _, record_size as _, refuse_raid_member as _, refuse_short as _};
    use keymesh_agent::volume::header_copy::matching::{Disk as _, Match as _};
    use keymesh_agent::volume::header_copy::nodes::{Copies as _, CopyStore as _, Found as _, Outcome as _};
    use keymesh_agent::volume::header_copy::{Facts as _, HeaderCopy as _};
    use keymesh_agent::volume::key_slots::{
        KeySlotEditor as _, Owner as _, adoptable as _, is_complete as _, owners as _,
    };
    use keymesh_agent::volume::machine::{Found as _, Machine as _, Mapping as _};
    use keymesh_agent::volume::make::{LEAST_BYTES as _, MIN_BYTES as _, NewVolume as _, Place as _};
    use keymesh_agent::volume::receipt::{History as _, TYPE as _, last as _, next as _};
    use keymesh_agent::volume::recovery::{Mistyped as _, Passphrase as _};
    use keymesh_agent::volume::roles::{Roles as _, TYPE as _};
    use keymesh_agent::volume::root::boot_partition::{
        Space as _, have_it_read as _, is_unread as _, needs_grub_setup as _, set_up_grub as _,
    };
    use keymesh_agent::volume::root::dracut::{MODULE as _, open_root_at_boot as _};
    use keymesh_agent::volume::root::file_system::{FileSystem as _, uuid_text as _};
    use keymesh_agent::volume::root::fstab::{
        PATH as _, below_boot as _, mounts as _, rename_root as _, replace as _, with_boot as _,
    };
    use keymesh_agent::volume::root::install_header::{
        Disk as _, HEADER as _, ROOM as _, install_header as _, is_interrupted as _,
    };
    use keymesh_agent::volume::root::partition::Partition as _;
    use keymesh_agent::volume::root::place::{Disk as _, is_interrupted as _, place as _};
    use keymesh_agent::volume::root::plan::{
        FOLDER as _, HEADER as _, Plan as _, Sealed as _, Stage as _, VERSION as _,
    };
    use keymesh_agent::volume::root::restart::{
        REMEDY as _, expect as _, failure as _, has_begun as _, note_obstacle as _,
    };
    use keymesh_agent::volume::root::shrink::{CHANGES as _, clean_up as _, shrink as _};
    use keymesh_agent::volume::root::survey::{Boot as _, HeaderSpace as _, Room as _, Root as _};
    use keymesh_agent::volume::root::{HEADER as _, ROOM as _, begin as _, progress as _, start_encryption as _};
    use keymesh_agent::volume::slots::{Forms as _, may_open as _, open as _};
    use keymesh_agent::volume::token::{
        TYPE as _, Token as _, TokenFields as _, VERSION as _, all_in_header as _, forget_interruption as _,
        in_header as _, read_token as _,
    };
    use keymesh_agent::volume::{
        LEAST_BYTES as _, MIN_BYTES as _, NewVolume as _, Place as _, Token as _, TokenFields as _, VolumeError as _,
        forget_interruption as _, read_token as _,
    };
}

mod cli {
    use keymesh_cli::{Cli as _, CliError as _, main as _};
}

mod client {
    use keymesh_client::admins_file::{AdminsFile as _, AdminsFileError as _};
    use keymesh_client::atomic_file::AtomicFile as _;
    use keymesh_client::client::{
        ANSWER_BYTES as _, Client as _, READ_BYTES as _, ReleaseResult as _, Session as _, Trust as _, is_refusal as _,
        request_for as _,
    };
    use keymesh_client::committee_proof::{
        CommitteeProofError as _, EndorsedCommittees as _, KnownAdmins as _, STATEMENTS as _, is_proposal as _,
    };
    use keymesh_client::custodian_answers::{RootQuorums as _, agreed as _, agreed_by as _, undisputed as _};
    use keymesh_client::data_key::DataKey as _;
    use keymesh_client::deadline_stream::DeadlineStream as _;
    use keymesh_client::error::ClientError as _;
    use keymesh_client::holder::{HolderCard as _, HolderError as _, HolderSecret as _};
    use keymesh_client::http::{
        Answer as _, HEAD_BYTES as _, HttpError as _, Request as _, Responses as _, exchange as _, send as _,
    };
    use keymesh_client::https_url::{HttpsUrl as _, HttpsUrlError as _};
    use keymesh_client::keyfile::{
        KeyFileError as _, KeyKind as _, PROTECTED_HEADER as _, create as _, create_with as _, encode as _, load as _,
        read as _,
    };
    use keymesh_client::names::{
        Candidate as _, LOOK_UP as _, NodeName as _, is_host_with_port as _, is_name as _, look_up as _,
    };
    use keymesh_client::passphrase_input::{
        PassphraseError as _, at_terminal as _, from_descriptor as _, from_file as _, is_interactive as _,
        optional_at_terminal as _, spellings as _, without_line_end as _,
    };
    use keymesh_client::pins::{PinnedRoot as _, Pins as _, PinsError as _, VERSION as _};
    use keymesh_client::platform::{Connection as _, Platform as _, Randomness as _, System as _};
    use keymesh_client::programs::{ProgramError as _, Programs as _, failed as _, find as _};
    use keymesh_client::query::{escaped as _, query as _};
    use keymesh_client::recovery::{Mistyped as _, Passphrase as _};
    use keymesh_client::roster_file::RosterFile as _;
    use keymesh_client::sigv4::{ALGORITHM as _, Covered as _, DayKey as _, TERMINATOR as _};
    use keymesh_client::system::{
        boot as _, now as _, random_bytes as _, random_fraction as _, randomness as _, wall as _,
    };
    use keymesh_client::tpm::{
        evidence as _, keys as _, open as _, paravisor_quote as _, paravisor_report as _, seal as _,
    };
    use keymesh_client::web_tls::{Authorities as _, system_authorities as _};
}

mod custody {
    use keymesh_custody::derive::{Derived as _, DerivedPartial as _, combine_derived as _, derive_partial as _};
    use keymesh_custody::epochs::danger::{false_complaint as _, false_deal as _};
    use keymesh_custody::epochs::holder::{
        HolderKeyError as _, MAX_HOLDERS as _, is_proven as _, public_key as _, public_keys as _, secret as _,
    };
    use keymesh_custody::epochs::repair::{
        Commitment as _, Delta as _, Help as _, Kind as _, Repair as _, RepairError as _, Sigma as _,
    };
    use keymesh_custody::epochs::{
        Change as _, ChangeError as _, CheckError as _, Complaint as _, Deal as _, DealError as _, DealingError as _,
        EpochKey as _, EpochSecret as _, Fault as _, ForeignComplaint as _, RedistributeError as _, Redistributed as _,
        SubShare as _, TakeError as _, VerifiedDeal as _, deal as _, redistribute as _, take as _,
    };
    use keymesh_custody::hardware::{
        HardwareTerms as _, KEY_LEN as _, MAX_TERMS as _, SoftwareKey as _, StoredCapsule as _, TermKey as _,
        TermQuestion as _, TermValue as _,
    };
    use keymesh_custody::mask::backup::{SHARE_BYTES as _, combine as _, create as _, open as _};
    use keymesh_custody::mask::plan::{
        Known as _, MAX_SETS as _, Sets as _, assign as _, custodians_needed as _, each as _, hand_over as _,
        quantum_threshold as _, spread as _, union as _,
    };
    use keymesh_custody::mask::{
        Author as _, CAPSULE_OVERHEAD as _, Envelope as _, Layers as _, MaskContext as _, Secret as _, SetValues as _,
        Unmasked as _, VERSION_OVERHEAD as _, open_version as _, public_key as _, set_secret as _,
    };
    use keymesh_custody::mutant::{COMPILED_IN as _, Mistake as _, is as _};
    use keymesh_custody::seats::{
        Combined as _, ExchangeError as _, ExchangePartial as _, MAX_SEATS as _, MAX_SEEDS as _, POINT_BYTES as _,
        PublicShare as _, Seat as _, SeatPlan as _, combine_exchange as _, combine_exchange_with_culprits as _,
        combine_public as _, combine_public_with_culprits as _,
    };
    use keymesh_custody::{
        Abort as _, BoundPartial as _, Broadcast as _, Capsule as _, CapsuleError as _, CapsuleHead as _,
        Ciphersuite as _, CombineError as _, Committee as _, CommitteeError as _, Culprit as _, DecodeError as _,
        Derived as _, DerivedPartial as _, Disagreement as _, Dkg as _, DkgError as _, DkgMessage as _, Echo as _,
        Element as _, ExchangeError as _, ExchangePartial as _, KeyShare as _, MAX_COMMITTEES as _, MAX_LABEL as _,
        MAX_PAYLOAD as _, MemberIndex as _, MessageKind as _, Offer as _, Opened as _, Outcome as _, Output as _,
        Partial as _, PartialError as _, PublicShare as _, Ristretto as _, RootPublic as _, Round1 as _, Scalar as _,
        Seat as _, SeatPlan as _, SubShare as _, Suite as _, Threshold as _, VerifiedCapsule as _, combine as _,
        combine_derived as _, combine_exchange as _, combine_public as _, derive_partial as _, open_partial as _,
        public_hash as _, seal as _,
    };
}

mod entries {
    use keymesh_entries::approvals::{ApprovalReader as _, WITHOUT_DECISIONS as _, WaitingReleases as _, refusal as _};
    use keymesh_entries::changes::{Change as _, latest as _, proposals as _};
    use keymesh_entries::ciphertexts::page as _;
    use keymesh_entries::clients::{of as _, put as _};
    use keymesh_entries::custody::{CommitteeProofError as _, EndorsedCommittees as _, custody_proof as _};
    use keymesh_entries::document::{decisions as _, stage as _, statements as _};
    use keymesh_entries::excerpts::inbox::{
        DeletedInKeyring as _, InboxExcerpt as _, MAX_DELETED as _, SignedProposal as _, deleted as _,
        former_and_present as _, held as _,
    };
    use keymesh_entries::excerpts::machines::{
        Holder as _, MachineExcerpt as _, MachineNames as _, MachineQuery as _, NameQuery as _, RevocationExcerpt as _,
    };
    use keymesh_entries::excerpts::policies::{PolicyExcerpt as _, PolicyOrigin as _};
    use keymesh_entries::excerpts::summary::{
        DrillEntry as _, MAX_STATEMENTS as _, Presence as _, PresenceQuery as _, Summary as _, SummaryQuery as _,
        UnconfirmedRevocation as _, resubmitted as _,
    };
    use keymesh_entries::instances::{entry as _, is_spelt_like as _, machine as _, page as _};
    use keymesh_entries::key_lengths::{KeyLength as _, of_key as _};
    use keymesh_entries::keys::{page as _, page_with as _, put as _, usage as _, usage_of as _};
    use keymesh_entries::members::MemberProof as _;
    use keymesh_entries::overview::{MAX_BYTES as _, bytes as _, of as _, state as _, trust as _};
    use keymesh_entries::paths::{
        client_path as _, joined as _, key_path as _, keyring_path as _, namespace_path as _, scope_path as _,
    };
    use keymesh_entries::reader::{Reader as _, ensure_client_knows as _, ensure_statements as _, served as _};
    use keymesh_entries::revocations::{effective_since as _, page as _};
    use keymesh_entries::sealing_keys::sealing_keys as _;
    use keymesh_entries::session::{Caller as _, Endpoint as _, Session as _, no_session as _};
    use keymesh_entries::visible_part::VisiblePart as _;
}

mod fetcher {
    use keymesh_fetcher::https::{AuthorityError as _, HttpsClient as _};
    use keymesh_fetcher::{
        FetchError as _, FetchSettings as _, KeyFetcher as _, Network as _, POLL_INTERVAL as _, Problem as _,
        Proxy as _,
    };
}

mod gateway {
    use keymesh_gateway::authority::{
        Authority as _, AuthorityError as _, IssuedCertificate as _, LOCAL_NAMES as _, RENEWAL_MARGIN as _,
        check_end as _, end_of as _, time_of as _, warning_about as _,
    };
    use keymesh_gateway::cipher::fixed::{ADDITIONAL_BYTES as _, Metadata as _, SelectedKey as _, Selector as _};
    use keymesh_gateway::cipher::sealed::{CAPSULE_BYTES as _, OVERHEAD_BYTES as _, SealedData as _, seal as _};
    use keymesh_gateway::config::{
        Config as _, ConfigError as _, KmipAddress as _, KmsSocket as _, LogLevel as _, PATH as _, STATE as _,
        SecureAddress as _, VERSION as _,
    };
    use keymesh_gateway::gateway::{GatewayError as _, check as _, run as _};
    use keymesh_gateway::http::{BODY_BYTES as _, ClientAddress as _, HttpProtocol as _};
    use keymesh_gateway::kmip::Server as _;
    use keymesh_gateway::kmip::attributes::{
        ACTIVATION_DATE as _, Attribute as _, Attributes as _, CERTIFICATE_TYPE as _, COMPROMISE_DATE as _,
        COMPROMISE_OCCURRENCE_DATE as _, CRYPTOGRAPHIC_ALGORITHM as _, CRYPTOGRAPHIC_LENGTH as _,
        CRYPTOGRAPHIC_PARAMETERS as _, CRYPTOGRAPHIC_USAGE_MASK as _, DEACTIVATION_DATE as _, DIGEST as _,
        EXTRACTABLE as _, INITIAL_DATE as _, LAST_CHANGE_DATE as _, LINK as _, NAME as _, OBJECT_TYPE as _,
        PROCESS_START_DATE as _, PROTECT_STOP_DATE as _, REVOCATION_REASON as _, SENSITIVE as _, STATE as _,
        UNIQUE_IDENTIFIER as _, check_change as _, check_new as _, is_known_in as _, named as _,
    };
    use keymesh_gateway::kmip::authenticate::{LogLimit as _, Peer as _, certificate_key as _, unknown_client as _};
    use keymesh_gateway::kmip::enums::{
        BatchErrorContinuationOption as _, CBC as _, CryptographicAlgorithm as _, KeyFormatType as _, LinkType as _,
        OPERATION_FAILED as _, ObjectType as _, Operation as _, PKCS5 as _, QueryFunction as _, ResultReason as _,
        RevocationReasonCode as _, SHA_256 as _, SUCCESS as _, State as _, USE_DECRYPT as _, USE_ENCRYPT as _,
        USERNAME_AND_PASSWORD as _,
    };
    use keymesh_gateway::kmip::failure::Failure as _;
    use keymesh_gateway::kmip::message::{
        Login as _, Request as _, RequestItem as _, ResponseItem as _, Version as _, refuse as _, respond as _,
        response_size as _, seconds as _,
    };
    use keymesh_gateway::kmip::objects::{ObjectId as _, Record as _, Stored as _, link as _};
    use keymesh_gateway::kmip::server::Server as _;
    use keymesh_gateway::kmip::tags::{
        ATTRIBUTE as _, ATTRIBUTE_INDEX as _, ATTRIBUTE_NAME as _, ATTRIBUTE_VALUE as _,
        AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA as _, AUTHENTICATION as _, BATCH_COUNT as _,
        BATCH_ERROR_CONTINUATION_OPTION as _, BATCH_ITEM as _, BLOCK_CIPHER_MODE as _, CERTIFICATE as _,
        CERTIFICATE_TYPE as _, CERTIFICATE_VALUE as _, CLIENT_CORRELATION_VALUE as _, COMMON_TEMPLATE_ATTRIBUTE as _,
        COMPROMISE_OCCURRENCE_DATE as _, CORRELATION_VALUE as _, CREDENTIAL as _, CREDENTIAL_TYPE as _,
        CREDENTIAL_VALUE as _, CRITICALITY_INDICATOR as _, CRYPTOGRAPHIC_ALGORITHM as _, CRYPTOGRAPHIC_LENGTH as _,
        CRYPTOGRAPHIC_PARAMETERS as _, DATA as _, DIGEST_VALUE as _, FINAL_INDICATOR as _, HASHING_ALGORITHM as _,
        INIT_INDICATOR as _, IV_COUNTER_NONCE as _, KEY_BLOCK as _, KEY_COMPRESSION_TYPE as _, KEY_FORMAT_TYPE as _,
        KEY_MATERIAL as _, KEY_VALUE as _, KEY_WRAPPING_DATA as _, KEY_WRAPPING_SPECIFICATION as _, LINK_TYPE as _,
        LINKED_OBJECT_IDENTIFIER as _, MAXIMUM_ITEMS as _, MAXIMUM_RESPONSE_SIZE as _, MESSAGE_EXTENSION as _,
        NAME as _, NAME_TYPE as _, NAME_VALUE as _, OBJECT_GROUP_MEMBER as _, OBJECT_TYPE as _, OFFSET as _,
        OFFSET_ITEMS as _, OPAQUE_DATA_TYPE as _, OPAQUE_DATA_VALUE as _, OPAQUE_OBJECT as _, OPERATION as _,
        PADDING_METHOD as _, PASSWORD as _, PRIVATE_KEY as _, PRIVATE_KEY_TEMPLATE_ATTRIBUTE as _,
        PRIVATE_KEY_UNIQUE_IDENTIFIER as _, PROTOCOL_VERSION as _, PROTOCOL_VERSION_MAJOR as _,
        PROTOCOL_VERSION_MINOR as _, PUBLIC_KEY as _, PUBLIC_KEY_TEMPLATE_ATTRIBUTE as _,
        PUBLIC_KEY_UNIQUE_IDENTIFIER as _, QUERY_FUNCTION as _, RANDOM_IV as _, REQUEST_HEADER as _,
        REQUEST_MESSAGE as _, REQUEST_PAYLOAD as _, RESPONSE_HEADER as _, RESPONSE_MESSAGE as _, RESPONSE_PAYLOAD as _,
        RESULT_MESSAGE as _, RESULT_REASON as _, RESULT_STATUS as _, REVOCATION_REASON as _,
        REVOCATION_REASON_CODE as _, SECRET_DATA as _, SECRET_DATA_TYPE as _, SERVER_INFORMATION as _,
        STORAGE_STATUS_MASK as _, SYMMETRIC_KEY as _, TEMPLATE as _, TEMPLATE_ATTRIBUTE as _, TIME_STAMP as _,
        Tag as _, UNIQUE_BATCH_ITEM_ID as _, UNIQUE_IDENTIFIER as _, USERNAME as _, VENDOR_IDENTIFICATION as _,
    };
    use keymesh_gateway::kmip::ttlv::{
        HEADER_BYTES as _, Item as _, Kind as _, MAX_DEPTH as _, MAX_ITEMS as _, Structure as _, TtlvError as _,
        Value as _, Writer as _, parse as _,
    };
    use keymesh_gateway::kms2::messages::{
        DecryptRequest as _, DecryptResponse as _, EncryptRequest as _, EncryptResponse as _, StatusRequest as _,
        StatusResponse as _,
    };
    use keymesh_gateway::kms2::serve as _;
    use keymesh_gateway::kms2::socket::bind as _;
    use keymesh_gateway::logins::{
        ClientLogin as _, LoginReport as _, Logins as _, check_issuers as _, follow_issuers as _,
    };
    use keymesh_gateway::mesh::{MeshService as _, MeshSettings as _, THREADS as _, Used as _, admins_file as _};
    use keymesh_gateway::metrics::{MeteredService as _, Metrics as _};
    use keymesh_gateway::monitoring::{Monitored as _, router as _};
    use keymesh_gateway::service::{
        ATTRIBUTE_BYTES as _, Caller as _, CallerSession as _, Encrypted as _, FixedSize as _, Gaps as _, Health as _,
        Item as _, KeyService as _, KeyTest as _, NewObject as _, NewValue as _, OBJECT_NAME_BYTES as _, Object as _,
        ObjectTest as _, ObjectVersion as _, RegisteredClient as _, Reply as _, ServiceError as _, VALUE_BYTES as _,
        Value as _, check_length as _,
    };
    use keymesh_gateway::tang::router as _;
    use keymesh_gateway::tls::{
        CHECK_INTERVAL as _, CertificateError as _, CertificateSource as _, ClientCertificates as _,
        ListenerCertificate as _, config as _,
    };
    use keymesh_gateway::vault::importer::{
        Address as _, Entry as _, Import as _, ImportError as _, PAUSES as _, Report as _, Server as _, Status as _,
    };
    use keymesh_gateway::vault::router as _;
    use keymesh_gateway::xks::router as _;
}

mod listener {
    use keymesh_listener::client_network::ClientNetwork as _;
    use keymesh_listener::connection_limiter::{ConnectionLimiter as _, ConnectionSlot as _, Request as _};
    use keymesh_listener::http::serve as _;
    use keymesh_listener::pem::{PemFileError as _, content as _, end_of as _, read as _};
    use keymesh_listener::sockets::{explain as _, is_every_address as _, listen as _};
    use keymesh_listener::tls::config as _;
    use keymesh_listener::write_timeout::WriteTimeout as _;
    use keymesh_listener::{
        BindError as _, Clients as _, Closing as _, Connection as _, Counters as _, Handshake as _, Listener as _,
        OpenListener as _, Plain as _, PlainStream as _, Protocol as _, Secure as _, SecureStream as _,
    };
}

mod manual {
    use keymesh_manual::guesses::Guesses as _;
    use keymesh_manual::help::{Group as _, by_use as _, find as _};
    use keymesh_manual::version::{NUMBER as _, commit as _, long as _, short as _};
    use keymesh_manual::{Shell as _, Typing as _, completions as _, write as _};
}

mod mesh {
    use keymesh_mesh::accusation::{
        AccusationContext as _, AccusationRejected as _, Fault as _, ProvenFault as _, VerdictCache as _, verify as _,
    };
    use keymesh_mesh::agreement::{Agreement as _, Ballot as _, Committee as _, Proposal as _};
    use keymesh_mesh::archive::{Archive as _, Changes as _, DocumentArchive as _, Row as _};
    use keymesh_mesh::buckets::{
        BucketHash as _, MAX_BUCKETS as _, bounds as _, bucket as _, bucket_count as _, hash as _, root as _,
    };
    use keymesh_mesh::cold_store::{Ciphertexts as _, ColdStore as _, SMALL_CIPHERTEXT as _};
    use keymesh_mesh::custody::agent_histories::{AgentHistories as _, receipt_of_request as _};
    use keymesh_mesh::custody::answering::{
        Answering as _, Decided as _, Granted as _, Next as _, Recording as _, add_version as _, count as _, enrol as _,
    };
    use keymesh_mesh::custody::ballots::BallotTimer as _;
    use keymesh_mesh::custody::collect::refusals::{
        describe_shortfall as _, missing_term as _, most_common_refusal as _, most_common_refusal_with_hint as _,
        wrong_class_error as _,
    };
    use keymesh_mesh::custody::collect::{
        AddingVersion as _, Enrolling as _, Goal as _, Intake as _, Next as _, OpeningCollector as _,
        PartialCollector as _, VoteCollector as _, intake as _,
    };
    use keymesh_mesh::custody::enrolment::{
        EnrolmentDecision as _, Hint as _, check_evidence as _, decide_enrolment as _, vote_response as _,
    };
    use keymesh_mesh::custody::gateway::{as_release as _, decide_gateway as _, is_for_client as _};
    use keymesh_mesh::custody::grant::{PartialDecision as _, PartialGrant as _};
    use keymesh_mesh::custody::memory::{CustodianMemory as _, Remembered as _};
    use keymesh_mesh::custody::message::{
        Answer as _, AuditHead as _, CeremonyContent as _, CeremonyMessage as _, CountRequest as _,
        CountedNumbers as _, CustodyMessage as _, Hello as _, LeaseRequest as _, PartialReply as _, Prerequisites as _,
        Refusal as _, RefusalCode as _, RepairContent as _, RepairMessage as _, SecretsOf as _, SeedRequest as _,
        Verdict as _, WantedNumber as _,
    };
    use keymesh_mesh::custody::openings::{OpeningCounts as _, REPEAT_TIME as _};
    use keymesh_mesh::custody::own_keys::decide_version as _;
    use keymesh_mesh::custody::partial::{
        PartialDecision as _, PartialGrant as _, as_release as _, decide_lease as _, decide_quorum as _,
        generation_purpose as _, hardware_keys as _, refusal as _, stored_capsule as _, verified_capsule as _,
    };
    use keymesh_mesh::custody::receipts::{ReceiptConflict as _, ReceiptScope as _, Receipts as _};
    use keymesh_mesh::custody::request::{CustodyRequest as _, key_to_forward as _, quote_to_forward as _};
    use keymesh_mesh::custody::seats::{SeatRef as _, SeatSeeds as _, SeatTable as _};
    use keymesh_mesh::custody::seeds::{SeedCollector as _, decide_seeds as _};
    use keymesh_mesh::custody::slot::{NoSlot as _, Slot as _};
    use keymesh_mesh::custody::voting::{Vote as _, vote_response as _};
    use keymesh_mesh::evidence::fleet::{FleetEvidence as _, InstanceClaims as _, MAX_AGE as _};
    use keymesh_mesh::evidence::forms::{
        Provider as _, instance_of_link as _, instance_rule as _, is_instance as _, is_zone as _, parts as _,
        provider_of as _, providers as _, region_of as _,
    };
    use keymesh_mesh::evidence::join::{PROVIDER as _, TRUSTED as _};
    use keymesh_mesh::evidence::rfc3339::{format as _, midnight as _, parse as _};
    use keymesh_mesh::evidence::snp::{Family as _, Firmware as _, FirmwareError as _, LAUNCH as _, SnpError as _};
    use keymesh_mesh::evidence::tdx::{
        Exception as _, Lockout as _, PlatformName as _, PlatformNameError as _, REGISTER_BYTES as _, REGISTERS as _,
        TdxError as _, TdxFileError as _,
    };
    use keymesh_mesh::evidence::{
        AwsDocument as _, BerError as _, CERTIFICATE_LIMIT as _, CertificateError as _, DOCUMENT_LIMIT as _,
        Edition as _, Evidence as _, EvidenceError as _, EvidenceExpectation as _, EvidenceRoots as _, Facts as _,
        Fingerprint as _, GOOGLE_ISSUERS as _, JsonWebKey as _, MAX_KEY_BITS as _, MIN_KEY_BITS as _, PARAVISOR as _,
        PinnedCertificate as _, TicketMismatch as _, Trusted as _, describe as _, fits_ticket as _, identity_kind as _,
        is_azure_intermediate as _, is_needed as _, is_reencoded_renewal as _, is_renewal as _, kinds as _,
        missing as _, needs_anchor as _, read_trusted as _, recognise as _, verified_claims as _, verify as _,
        verify_quote as _,
    };
    use keymesh_mesh::gossip::{
        Action as _, Comparison as _, Digests as _, DocumentSummary as _, Flood as _, FrameError as _, Gossip as _,
        GossipLimits as _, Inventory as _, LACKING as _, LIST as _, Message as _, Misbehaviour as _, NeededBy as _,
        PeerLag as _, SaltedId as _, Summary as _, VERSION as _, greeting as _, is_comparison as _,
    };
    use keymesh_mesh::keygen::ceremony::{Ceremonies as _, Ceremony as _, CeremonyPlan as _, Outcome as _};
    use keymesh_mesh::leases::request::{
        ASK_TIMEOUT as _, PendingLeaseRequest as _, Progress as _, has_false_capsule as _,
    };
    use keymesh_mesh::masks::backups::context as _;
    use keymesh_mesh::masks::recovery::{
        ENTRY_BYTES as _, RecoveryPlan as _, SetBackup as _, backups as _, custodian_with_other_secrets as _,
        requests as _, shares_info as _,
    };
    use keymesh_mesh::masks::{Authors as _, Recipient as _, Sealed as _, SealingError as _};
    use keymesh_mesh::mutant::{COMPILED_IN as _, Mutant as _, NoSuchMutant as _, active as _, is as _, with as _};
    use keymesh_mesh::policy::facts::{
        MEMORY_ENCRYPTED as _, OWNS as _, Value as _, age as _, facts_of as _, further_of as _,
    };
    use keymesh_mesh::policy::{
        Action as _, Answer as _, CedarRequest as _, MAX_POLICIES as _, Permit as _, Policy as _, PolicyError as _,
        PolicyRequest as _, RequestFacts as _, ScopeHeads as _, Subject as _, Target as _, Verdict as _, evaluate as _,
        evaluate_prepared as _, locate as _,
    };
    use keymesh_mesh::record_copies::chain_history::{ChainCheck as _, ChainHistory as _};
    use keymesh_mesh::record_copies::outbox::{
        Gap as _, Outbox as _, Outgoing as _, Owner as _, Saved as _, UncopiedRecords as _,
    };
    use keymesh_mesh::record_copies::{
        BATCH as _, BATCH_BYTES as _, CopyAck as _, CopyOutcome as _, RecordCopies as _, RecordCopy as _, keepers as _,
    };
    use keymesh_mesh::recovery::{
        AnswerError as _, AnswerPart as _, CallError as _, CommitteeDeals as _, DrillResult as _, HolderAnswer as _,
        HolderRequest as _, HolderSetError as _, HolderTask as _, NotDealt as _, RecoveryCall as _, RequestError as _,
        SetAnswer as _, SetRecovery as _, SetTask as _, VerifiedCall as _, WrongAnswer as _, choose_deals as _,
        dealers as _, holder_change as _,
    };
    use keymesh_mesh::relay::{Outgoing as _, Received as _, RelayError as _, Relays as _};
    use keymesh_mesh::release::{
        ApprovalNeeded as _, Assume as _, CountedApprovals as _, Decision as _, Denied as _, Grant as _,
        GrantError as _, IS_LEASED as _, IS_QUORUM as _, Prepared as _, QuoteStatus as _, RENEWAL_REFUSED as _,
        Recorded as _, RefusalReason as _, ReleaseRequest as _, RequestHistory as _, ShownQuote as _, Source as _,
        ValidQuote as _, access_status as _, approvals_needed as _, approvals_to_count as _, decide as _,
        opening_id as _, refusal as _, required_approvals as _,
    };
    use keymesh_mesh::repair::{RecipientKeys as _, RepairFrame as _, RepairKey as _};
    use keymesh_mesh::replica::{
        Batch as _, Cause as _, Channel as _, DocumentStore as _, Durable as _, Effect as _, Input as _,
        InsertOutcome as _, Limit as _, LimitStatus as _, PendingEffects as _, Replica as _, ReplicaConfig as _,
        ReplyTo as _, RestoreError as _, Step as _, Stored as _, TenantCreators as _, TenantLimits as _, Write as _,
    };
    use keymesh_mesh::resharing::context::{EpochContext as _, index_of as _, session_context as _};
    use keymesh_mesh::resharing::requests::{
        DECIDING as _, EpochRequests as _, MIN_AGE as _, PostponedBecause as _, active_members as _, least_age as _,
        may_erase as _, unconfirmed_members as _,
    };
    use keymesh_mesh::resharing::session::{EpochAction as _, ResharingSession as _};
    use keymesh_mesh::state::assembly::{Assembled as _, assemble as _, assemble_by as _, assemble_on as _};
    use keymesh_mesh::state::authority::{
        Authority as _, AuthorityState as _, Block as _, Blocks as _, ChainLink as _, EVERY_DOCUMENT as _,
        EndorsementStatus as _, FirstBlockTrust as _, Restores as _, RoleAssignment as _, Rule as _, Succession as _,
        includes as _,
    };
    use keymesh_mesh::state::departures::{SeatedNode as _, Standing as _};
    use keymesh_mesh::state::document::{
        DeletedKey as _, Document as _, Fold as _, LostRight as _, Pending as _, Quarantined as _, RestoreRules as _,
        awaiting_decision as _,
    };
    use keymesh_mesh::state::epochs::{
        CommitteeEpochs as _, EarlierLosses as _, EpochLog as _, EpochRecord as _, PastSharing as _,
    };
    use keymesh_mesh::state::graph::{
        AncestorSet as _, Entries as _, Entry as _, Graph as _, Index as _, Insertion as _, PivotalAncestors as _,
    };
    use keymesh_mesh::state::halts::{ALONE as _, Halt as _};
    use keymesh_mesh::state::layout::{
        LoneProvider as _, is_enough_at as _, lone_provider as _, providers_that_open_alone as _,
        restricted_providers as _,
    };
    use keymesh_mesh::state::mesh::MeshState as _;
    use keymesh_mesh::state::tenant::{
        Admin as _, ApprovalDecision as _, Approvals as _, BindingStatus as _, ByRoot as _, CANCEL_BEFORE as _,
        Claim as _, Client as _, Clients as _, DESTROY_DELAY as _, DealtSharing as _, Denial as _, Drill as _,
        EarlierAttributes as _, EditionDelay as _, Enrolment as _, Erasures as _, Expiries as _, Fleet as _,
        Fleets as _, GenerationState as _, GrantedRole as _, HeaderCopies as _, Histories as _, History as _, Key as _,
        KeyVersion as _, Keyring as _, Lookup as _, Namespace as _, Opening as _, PolicyHead as _, QuotaExceeded as _,
        RecoverySet as _, Root as _, RootClaim as _, RootCommittee as _, RootUsage as _, RotationDue as _,
        ServedTerm as _, StoredHeader as _, TenantState as _, TicketUsers as _, Unrecoverable as _,
        UnusableGeneration as _, WARNING_PERIOD as _, Weakening as _, is_same_instance as _, launcher_scope as _,
    };
    use keymesh_mesh::state::{
        Document as _, DocumentState as _, Fold as _, MeshState as _, Restored as _, TenantState as _,
    };
    use keymesh_mesh::view::{
        Agents as _, BoundAgent as _, ByTenant as _, EnvelopeOpener as _, GenerationSecret as _, HeldShare as _,
        HeldShares as _, KeyTarget as _, Lease as _, LeaseTarget as _, PolicyCache as _, SetSecrets as _, Sharing as _,
        TenantView as _, View as _, class_name as _, newest_sufficient as _, releasable as _, with_request as _,
    };
    use keymesh_mesh::warning::{Misconduct as _, OLD_DISK as _, Warning as _};
}

mod opening {
    use keymesh_opening::{
        Authors as _, Fault as _, Invalid as _, ItemAnswers as _, Part as _, Point as _, Recipient as _, Reply as _,
        Request as _, Sealed as _, SealedAnswer as _, SealingError as _, SignedPartial as _, Target as _,
        Unusable as _, WithValues as _,
    };
}

mod server {
    use keymesh_server::clock::{now as _, set_offset as _, wall as _};
    use keymesh_server::config::{
        Addresses as _, AdvertisedHost as _, AdvertisedNames as _, CertificateFiles as _, Config as _,
        ConfigError as _, Console as _, FetchSettings as _, FinalAfter as _, Forward as _, HardwareKey as _, Hint as _,
        HttpsUrl as _, HttpsUrlError as _, Limits as _, Log as _, LogFormat as _, LogLevel as _, Oidc as _,
        OidcReader as _, Otlp as _, Syslog as _, TenantCreators as _, TenantLimits as _, VERSION as _, Zone as _,
        ZoneError as _, is_hint as _,
    };
    use keymesh_server::critical_tasks::{CriticalTask as _, CriticalTasks as _};
    use keymesh_server::custodian::{
        decide_quorum as _, deliver as _, respond as _, serve as _, serve_receipt as _, vote_for_version as _,
    };
    use keymesh_server::disk::archive::{DiskArchive as _, FILE as _};
    use keymesh_server::disk::audit_log::archived::{Archived as _, Moved as _, archive as _};
    use keymesh_server::disk::audit_log::frame::{MAX_PAYLOAD as _, chain as _};
    use keymesh_server::disk::audit_log::index::{Describe as _, Index as _, IndexQuery as _, SearchKeys as _};
    use keymesh_server::disk::audit_log::reader::{Record as _, Records as _, TornTail as _};
    use keymesh_server::disk::audit_log::{
        Appended as _, AuditLog as _, Head as _, Options as _, Pending as _, Record as _, Records as _, TornTail as _,
        log_id as _,
    };
    use keymesh_server::disk::blobs::{Blobs as _, MAX_BLOB as _};
    use keymesh_server::disk::cells::{Cells as _, LARGEST as _, OpenedCells as _};
    use keymesh_server::disk::ciphertexts::{Ciphertexts as _, OpenedCiphertexts as _};
    use keymesh_server::disk::cold_store::{DiskColdStore as _, put_link as _};
    use keymesh_server::disk::error::DiskError as _;
    use keymesh_server::disk::lock::DirLock as _;
    use keymesh_server::disk::mesh_copy::MeshCopy as _;
    use keymesh_server::disk::record_copies::{
        FOLDER as _, StoredCopy as _, Writers as _, hash_after as _, log_id as _, read_note as _, write_note as _,
    };
    use keymesh_server::disk::redb_store::{
        MIGRATIONS as _, Migrating as _, Migration as _, Reading as _, RedbStore as _, RolledBack as _, SCHEMA as _,
        StoreOptions as _,
    };
    use keymesh_server::disk::slots::{CAPACITY as _, HALF as _, Slots as _};
    use keymesh_server::disk::space::Space as _;
    use keymesh_server::disk::store::{
        Batch as _, Change as _, Family as _, Record as _, Store as _, Verified as _, statement_key as _,
        statement_of_key as _,
    };
    use keymesh_server::disk::{
        AuditLog as _, Batch as _, Blobs as _, Ciphertexts as _, DataDir as _, DiskArchive as _, DiskColdStore as _,
        DiskError as _, Family as _, MeshCopy as _, OpenedCiphertexts as _, Record as _, RedbStore as _, Slots as _,
        Space as _, Store as _,
    };
    use keymesh_server::doors::console::{ConsoleError as _, ProviderError as _, bind as _};
    use keymesh_server::doors::native::{bind as _, paths as _};
    use keymesh_server::doors::peers::receive as _;
    use keymesh_server::doors::{BindError as _, Door as _};
    use keymesh_server::entries::approvals::{
        ApprovalReader as _, WITHOUT_DECISIONS as _, WaitingReleases as _, refusal as _,
    };
    use keymesh_server::entries::changes::{Change as _, latest as _, proposals as _};
    use keymesh_server::entries::ciphertexts::page as _;
    use keymesh_server::entries::clients::{of as _, put as _};
    use keymesh_server::entries::custody::{CommitteeProofError as _, EndorsedCommittees as _, custody_proof as _};
    use keymesh_server::entries::document::{decisions as _, stage as _, statements as _};
    use keymesh_server::entries::document_query::DocumentQuery as _;
    use keymesh_server::entries::excerpts::inbox::{
        DeletedInKeyring as _, InboxExcerpt as _, MAX_DELETED as _, SignedProposal as _, deleted as _,
        former_and_present as _, held as _,
    };
    use keymesh_server::entries::excerpts::machines::{
        Holder as _, MachineExcerpt as _, MachineNames as _, MachineQuery as _, NameQuery as _, RevocationExcerpt as _,
    };
    use keymesh_server::entries::excerpts::policies::{PolicyExcerpt as _, PolicyOrigin as _};
    use keymesh_server::entries::excerpts::summary::{
        DrillEntry as _, MAX_STATEMENTS as _, Presence as _, PresenceQuery as _, Summary as _, SummaryQuery as _,
        UnconfirmedRevocation as _, resubmitted as _,
    };
    use keymesh_server::entries::instances::{entry as _, is_spelt_like as _, machine as _, page as _};
    use keymesh_server::entries::key_lengths::{KeyLength as _, of_key as _};
    use keymesh_server::entries::keys::{page as _, page_with as _, put as _, usage as _, usage_of as _};
    use keymesh_server::entries::members::MemberProof as _;
    use keymesh_server::entries::overview::{MAX_BYTES as _, bytes as _, of as _, state as _, trust as _};
    use keymesh_server::entries::paths::{
        client_path as _, joined as _, key_path as _, keyring_path as _, namespace_path as _, scope_path as _,
    };
    use keymesh_server::entries::reader::{Reader as _, ensure_client_knows as _, ensure_statements as _, served as _};
    use keymesh_server::entries::revocations::{effective_since as _, page as _};
    use keymesh_server::entries::sealing_keys::sealing_keys as _;
    use keymesh_server::entries::session::{Caller as _, Endpoint as _, Session as _, no_session as _};
    use keymesh_server::entries::visible_part::VisiblePart as _;
    use keymesh_server::expiry::{Certificates as _, Roots as _, Stage as _};
    use keymesh_server::forward::{Forwarders as _, Forwarding as _, begin as _};
    use keymesh_server::hardening::{Descriptors as _, Hardening as _, harden as _};
    use keymesh_server::hardware::token::{OpenKey as _, public_key as _};
    use keymesh_server::hardware::{Hardware as _, public_key as _};
    use keymesh_server::keyfile::{
        KeyFileError as _, KeyKind as _, create as _, create_with as _, encode as _, load as _, read as _,
    };
    use keymesh_server::logging::{flush as _, start as _};
    use keymesh_server::node::addresses::{AddressUpdate as _, Addresses as _, ReachedAt as _};
    use keymesh_server::node::allowance::Allowance as _;
    use keymesh_server::node::audit_search::day::{
        Day as _, DayCounters as _, HOUR as _, HOURS as _, Hour as _, Tally as _,
    };
    use keymesh_server::node::audit_search::newest::{
        Decided as _, RequestFilter as _, RequestWindow as _, read_newest as _,
    };
    use keymesh_server::node::audit_search::record_copies::read_copies as _;
    use keymesh_server::node::audit_search::{Readable as _, Search as _, read_audit as _};
    use keymesh_server::node::auditor::Auditor as _;
    use keymesh_server::node::conditions::{present as _, served_tenants as _, surroundings as _, token_trouble as _};
    use keymesh_server::node::console::queries::{
        Answer as _, Message as _, Queries as _, Question as _, Silence as _, Waiting as _,
    };
    use keymesh_server::node::console::{
        Console as _, ConsoleCertificate as _, LINK_LIFETIME as _, MAX_ACCOUNT_CHARACTERS as _, SESSION_LIFETIME as _,
        SIGN_IN as _, Visitor as _,
    };
    use keymesh_server::node::crash::{Crash as _, Kind as _, Plan as _, Side as _};
    use keymesh_server::node::custodian::Custodian as _;
    use keymesh_server::node::document_query::DocumentQuery as _;
    use keymesh_server::node::ended_access::{End as _, EndedAccess as _};
    use keymesh_server::node::entries::{Entries as _, Trust as _};
    use keymesh_server::node::health::Health as _;
    use keymesh_server::node::metrics::{Gauges as _, Histogram as _, Metrics as _};
    use keymesh_server::node::peers::{HelloFindings as _, Peer as _, Peers as _};
    use keymesh_server::node::record_copies::{AuditCopier as _, Keeper as _};
    use keymesh_server::node::replies::Replies as _;
    use keymesh_server::node::responses::ResponseRouter as _;
    use keymesh_server::node::seats::Seats as _;
    use keymesh_server::node::waiting_releases::WaitingReleases as _;
    use keymesh_server::node::warnings::{TAMPERING_WARNING_TIME as _, Warning as _, Warnings as _};
    use keymesh_server::node::{Command as _, Node as _, Parts as _, receipts as _, relay as _};
    use keymesh_server::node_key::error::NodeKeyError as _;
    use keymesh_server::node_key::protected_file::{ProtectedFile as _, RecoveryCopy as _};
    use keymesh_server::node_key::protection::{
        Cost as _, MissingKey as _, NewProtection as _, Protection as _, SecretSource as _,
    };
    use keymesh_server::node_key::rejected_pins::{RejectedPins as _, try_pin as _};
    use keymesh_server::node_key::token::{TokenError as _, TokenKey as _};
    use keymesh_server::node_key::{
        NewProtection as _, NodeKey as _, NodeKeyError as _, Protection as _, SecretSource as _, TokenError as _,
        TokenKey as _, create as _, has_recovery as _, inspect as _, is_open_to_readers as _, open as _, protect as _,
        unprotect as _,
    };
    use keymesh_server::ocsf::{event as _, shortened as _};
    use keymesh_server::ops::console::{
        AllWaiting as _, Line as _, MAX_EVALUATED as _, Missing as _, Opener as _, Openers as _, PAGE as _,
        ReleaseCount as _, Releases as _, TenantPage as _, VisibleTenant as _, caller_of as _,
    };
    use keymesh_server::ops::{Caller as _, LEASE_TIMEOUT as _, REFUSED_BY_CUSTODIANS as _, Released as _};
    use keymesh_server::rate::{Bucket as _, SharedLimit as _};
    use keymesh_server::runtime::addresses::own::{follow as _, reached_at as _};
    use keymesh_server::runtime::addresses::{follow_hints as _, keep as _};
    use keymesh_server::runtime::core::{Core as _, Disk as _};
    use keymesh_server::runtime::dispatch::{custody as _, events as _, hellos as _, to_myself as _};
    use keymesh_server::runtime::hardware::watch as _;
    use keymesh_server::runtime::health::{Files as _, surroundings as _, watch as _, watch_core as _};
    use keymesh_server::runtime::introduce::run as _;
    use keymesh_server::runtime::issuers::follow as _;
    use keymesh_server::runtime::join::{ask as _, is_admitted as _};
    use keymesh_server::runtime::lifetimes::watch as _;
    use keymesh_server::runtime::new_data::NewData as _;
    use keymesh_server::runtime::open::{GENESIS_FILE as _, Opened as _, open as _, open_with as _};
    use keymesh_server::runtime::priority::lower_priority as _;
    use keymesh_server::runtime::record_copies::keeper::{keep as _, open as _};
    use keymesh_server::runtime::record_copies::writer::{on_ack as _, run as _};
    use keymesh_server::runtime::recover::{Loaded as _, kept_stores as _, open_store as _};
    use keymesh_server::runtime::{Running as _, RuntimeError as _, run as _};
    use keymesh_server::sockets::{explain as _, is_every_address as _, listen as _};
    use keymesh_server::transport::peer_id::{PeerIdError as _, node_id_of as _, peer_id_of as _};
    use keymesh_server::transport::{
        Carrier as _, Channel as _, ChannelStats as _, Event as _, Events as _, Limits as _, MAX_FRAME as _,
        Misbehaviour as _, PeerEntry as _, PeerStats as _, Rate as _, SendError as _, Stats as _, Transport as _,
        TransportConfig as _, TransportError as _, TransportHandle as _,
    };
}

mod wire {
    use keymesh_wire::addresses::{
        AddressRecord as _, RECORD_ADDRESSES as _, RECORD_BYTES as _, newest as _, open as _,
    };
    use keymesh_wire::api::{
        Accuse as _, Accused as _, Addresses as _, AuditCopies as _, AuditEntry as _, AuditPage as _, AuditQuery as _,
        AuditRef as _, Blob as _, CheckEvidence as _, ConditionStatus as _, ConsoleLink as _, DO_NOT_STOP as _,
        DocumentStatements as _, DocumentStatus as _, Enrol as _, Enrolled as _, EvidenceAccepted as _,
        FinalityConditions as _, FirstBlock as _, HYBRID_KEY_HEADER as _, HaltStatus as _, LEVEL_HEADER as _,
        LeaseStatus as _, Membership as _, MembershipQuery as _, NodeInfo as _, OpenConsole as _, PeerStatus as _,
        QuorumRelease as _, QuorumReleased as _, Release as _, Released as _, Renew as _, Renewed as _,
        SealedPartial as _, SessionOpen as _, SessionOpened as _, SignedOperators as _, SignedRoster as _, Status as _,
        Submit as _, Submitted as _,
    };
    use keymesh_wire::audit::{AuditKind as _, AuditRecord as _, CountedOpening as _, Outcome as _};
    use keymesh_wire::backup::{
        AuditHead as _, BackupError as _, BackupOpener as _, BackupSealer as _, HEADER_BYTES as _, Header as _,
        MAGIC as _, PART_BYTES as _, Place as _, RECIPIENTS as _, Recipient as _, Record as _, SEALED_PART_BYTES as _,
    };
    use keymesh_wire::body::{
        AccusationError as _, Approval as _, BlockAct as _, BlockMessage as _, BlockStatement as _, BlockWord as _,
        Body as _, BodyError as _, ClientOperation as _, ClientProtocol as _, ClientRevocation as _,
        CommitteeSpec as _, Contribution as _, Credential as _, CustodianAccusation as _, CustodyClass as _,
        Delegation as _, DenialWaiver as _, DrillPassed as _, EditOp as _, EnrolmentVote as _, EnvelopeRef as _,
        EpochMessage as _, EpochRef as _, EpochStatement as _, EvidenceKind as _, EvidenceRoot as _, Expiry as _,
        FleetCloud as _, Forgetting as _, FurtherFacts as _, Generation as _, GenerationRef as _, HardwareRef as _,
        HardwareTerm as _, Holder as _, HolderDeal as _, HolderSet as _, HolderSharing as _, HybridGeneration as _,
        InstanceFacts as _, InstanceName as _, Issuer as _, IssuerKeys as _, KeyAddress as _, KeyOrigin as _,
        KeyState as _, KeyStateChange as _, KeyVote as _, LoginRule as _, MaskScope as _, MaxAge as _,
        MeshGenesis as _, NO_ADDRESS as _, Named as _, NewAttributes as _, NewClient as _, NewFleet as _,
        NewGeneration as _, NewHalt as _, NewKey as _, NewKeyring as _, NewNamespace as _, NewPolicy as _,
        NewRoles as _, NewVersion as _, NodeCard as _, OwnKey as _, Owner as _, OwnerChange as _, PartialClaim as _,
        Person as _, Placement as _, Quota as _, RecoveryDeal as _, RecoveryShares as _, Renaming as _, Reshare as _,
        Restore as _, Revocation as _, Role as _, RoleGrant as _, RoleRevocation as _, RootAttestation as _,
        RootReplacement as _, RootRetirement as _, RootSpec as _, Scope as _, SetMessage as _, SetStatement as _,
        SharingAct as _, SharingRef as _, SharingWord as _, Subject as _, TenantGenesis as _, TokenRule as _,
        Transcript as _, Verdict as _, VerifiedBackup as _, VoteTerm as _, WrappedVersion as _, fleet_of_launcher as _,
        key_id as _, keyring_id as _, launcher_of_fleet as _,
    };
    use keymesh_wire::carried::{CarriedText as _, Damage as _, explain_wrapping as _};
    use keymesh_wire::certificates::{CertificatesError as _, read as _};
    use keymesh_wire::codec::base64::{deserialize as _, serialize as _};
    use keymesh_wire::codec::base64_list::{deserialize as _, serialize as _};
    use keymesh_wire::codec::base64_option::{deserialize as _, serialize as _};
    use keymesh_wire::codec::{CodecError as _, decode as _, encode as _};
    use keymesh_wire::duration::{DurationError as _, FORMS as _, parse_for_policy as _};
    use keymesh_wire::entries::{
        AdminEntry as _, Anomaly as _, AwaitedEntry as _, AwaitedReleases as _, CiphertextPage as _,
        CiphertextQuery as _, ClaimEntry as _, ClientEntry as _, Clients as _, CommitteeEntry as _, Custody as _,
        CustodyProof as _, DecisionEntry as _, DenialStanding as _, DenialStatus as _, Entry as _, EvidenceEntry as _,
        Frame as _, GenerationEntry as _, GrantEntry as _, HaltEntry as _, InstanceEntry as _, InstanceQuery as _,
        KeyEntry as _, KeyQuery as _, KeyringEntry as _, KeyringUsage as _, LoginEntry as _, NamespaceEntry as _,
        PAGE_ENTRIES as _, Page as _, Parents as _, PendingApprovals as _, PolicyEntry as _, ProposalEntry as _,
        ReceivedEntry as _, RevocationEntry as _, RevocationQuery as _, RevokedRight as _, RootEntry as _,
        SealedCount as _, ShownAuthor as _, Stage as _, StatementPage as _, StatementProgress as _,
        StatementQuery as _, TenantOverview as _, Unusual as _, Usage as _, VersionEntry as _,
    };
    use keymesh_wire::envelope::{ENVELOPE_OVERHEAD as _, EnvelopeError as _, Signable as _, Verified as _};
    use keymesh_wire::error::{AWAITS_APPROVAL as _, Code as _, FULL_QUOTA as _, WireError as _};
    use keymesh_wire::evidence::{
        Challenge as _, KIND_NAMES as _, PARTS as _, PIECES as _, Piece as _, Processor as _, kind_named as _,
    };
    use keymesh_wire::fleet::{
        AddOwnVersion as _, Application as _, FleetMembership as _, FleetToJoin as _, OwnKeys as _,
        OwnVersionAdded as _, SealingKeys as _, VersionRequest as _,
    };
    use keymesh_wire::gateway::{
        CAPSULE_BYTES as _, ClientConsent as _, ClientSession as _, ClientSignature as _, ClientToken as _,
        DerivationInput as _, DerivationPurpose as _, GatewayAnswers as _, GatewayRequest as _, GatewayTask as _,
        GatewayUse as _, INDEX_KEY as _, LOGIN_DURATION as _, LoginRefusal as _, LoginTerms as _, MAX_ITEMS as _,
        ORIGIN_BYTES as _, SELECTOR_BYTES as _, SUBJECT_BYTES as _, SignedShare as _, TOKEN_PREFIX as _,
        TangMachine as _, TokenLogin as _, client_identity as _, client_token as _,
    };
    use keymesh_wire::hardening::{Hardening as _, harden as _};
    use keymesh_wire::hash::{HashError as _, read as _, read_prefix as _};
    use keymesh_wire::header_copy::{
        FindHeaderCopies as _, HeaderChange as _, HeaderCopies as _, HeaderCopy as _, SealedHeader as _,
        SignedHeaderChange as _, StoreHeaderCopy as _, volume_identity as _,
    };
    use keymesh_wire::ids::{
        BlobHash as _, DocumentId as _, IdError as _, KeyId as _, KeyringId as _, MeshId as _, NamespaceId as _,
        NodeId as _, Nonce as _, PrincipalId as _, RequestId as _, RootId as _, StatementId as _, TenantId as _,
        VersionId as _,
    };
    use keymesh_wire::invite::{Invite as _, invite_secret as _, is_first_block_proof as _, prove_first_block as _};
    use keymesh_wire::kinds::{
        Condition as _, Denial as _, EndorsementRule as _, Object as _, Order as _, Properties as _, References as _,
        Rights as _, RoleRule as _, Signer as _, TakesEffect as _,
    };
    use keymesh_wire::label::{
        CapsuleLabel as _, CapsulePurpose as _, PartialBinding as _, PartialPurpose as _, VersionLabel as _,
    };
    use keymesh_wire::limits::{
        ACCESS_KEY_ID_BYTES as _, ADDRESSES as _, ADMINS as _, APPROVAL_USES as _, ATTRIBUTES_BYTES as _,
        BLOB_BYTES as _, BODY_BYTES as _, CAPSULE_HEAD_BYTES as _, CLAIM_BYTES as _, CLIENT_CREDENTIALS as _,
        CLIENT_GATEWAYS as _, CLIENT_HOURLY as _, CLIENT_KEYS as _, CLIENT_MACHINE_BYTES as _, CLIENT_OPERATIONS as _,
        COMMITTEE as _, COMMITTEES as _, COMPLAINT_BYTES as _, DATA_KEY_BYTES as _, DEAL_BYTES as _, EDIT_OPS as _,
        ENDED_ACCESS_INTERVAL as _, EPOCH_KEY_BYTES as _, ERASED_KEYS as _, EVIDENCE_BYTES as _, FLEET_HOURLY as _,
        FORGET_TARGETS as _, FRAME_BYTES as _, HARDWARE_KEY_BYTES as _, HARDWARE_TERMS as _, HEADER_COPIES_PAGE as _,
        HEADER_COPY_BYTES as _, HOLDERS as _, INTEL_FILE_BYTES as _, ISSUER_BYTES as _, ISSUER_KEYS as _,
        LEASE_MAX_MS as _, LEASE_MIN_MS as _, LIFT_TARGETS as _, MEASURED as _, NAME_BYTES as _,
        OWN_CAPSULE_BYTES as _, OWN_KEYS as _, OWN_VERSION_AGE_MS as _, OWN_VERSIONS_DAILY as _, PARENTS as _,
        PARTIAL_BYTES as _, POLICY_BYTES as _, RENEWAL_KEYS as _, REQUEST_LIFE_MS as _, RESTORED_HEADS as _,
        ROLES as _, RULE_CLAIMS as _, SETS as _, STATEMENT_BYTES as _, TENANT_NODES as _, TERM_MAX_MS as _,
        TERM_MIN_MS as _, TEXT_BYTES as _, VOTERS as _, WITNESS_TARGETS as _,
    };
    use keymesh_wire::masks::{Dealer as _, Edition as _, Masks as _, RootMasks as _, SetKeys as _};
    use keymesh_wire::membership::{
        ConfirmedOperators as _, ConfirmedRoster as _, GenesisError as _, MEMBERSHIP_BYTES as _,
        MEMBERSHIP_STATEMENTS as _, MemberHistory as _, Members as _, MembershipError as _, OperatorList as _,
        Roster as _, RosterError as _, RosterPin as _, read_genesis as _, required_from_own_store as _,
        required_statements as _, restore_hash as _, select_rosters as _, telling as _,
    };
    use keymesh_wire::moment::{FORMS as _, TimeInput as _, TimeInputError as _};
    use keymesh_wire::mutant::{COMPILED_IN as _, takes_forgeries as _};
    use keymesh_wire::name::{NameError as _, is_valid as _, new_name as _};
    use keymesh_wire::printable::{count as _, is_hidden as _, list_words as _, printable as _, shell_word as _};
    use keymesh_wire::quorum::{ImpossibleCommittee as _, Quorum as _, majority as _};
    use keymesh_wire::reason::Reason as _;
    use keymesh_wire::reason::texts::{
        RENEWAL_REFUSED as _, details as _, forbids_stop as _, is_renewal as _, of_record as _,
    };
    use keymesh_wire::receipt::{
        DetectedFork as _, Fork as _, ForkError as _, Forked as _, NewHistory as _, ReceiptSummary as _, Shown as _,
        Sighting as _, SignedReceipt as _, VerifiedReceipt as _,
    };
    use keymesh_wire::request::{
        EXPORTER_LABEL as _, EnrolmentRequest as _, QuorumRequest as _, Receipt as _, SessionProof as _,
        session_info as _,
    };
    use keymesh_wire::rfc3339::{format as _, midnight as _, parse as _};
    use keymesh_wire::right::{
        AccessStatus as _, AccessTerms as _, Demand as _, LEAST_GRACE as _, MIN_GRACE as _, OFFLINE_GRACE as _,
        Right as _, WHEN_REVOKED as _, WhenRevoked as _, WhenRevokedError as _,
    };
    use keymesh_wire::sealing::hybrid::{
        ENCAPSULATED as _, HybridPublic as _, HybridSecret as _, PUBLIC as _, open_with as _, seal_to as _,
    };
    use keymesh_wire::sealing::recipient::{
        OneTimeKeys as _, Open as _, RecipientKey as _, Seal as _, request_id as _,
    };
    use keymesh_wire::sealing::{
        ENCAPSULATED as _, MAX_INFO as _, MOST_INFO as _, SealError as _, SealingPublic as _, SealingSecret as _,
        SessionOpener as _, SessionSealer as _, TAG as _, open_again_with as _, open_at_rest as _,
        open_secret_with as _, open_with as _, seal_at_rest as _, seal_to as _,
    };
    use keymesh_wire::secret::arena::{Kind as _, Status as _, status as _, take_warning as _};
    use keymesh_wire::secret::{
        Secret as _, Secret32 as _, Secret64 as _, SecretBytes as _, leaving_no_trace as _, wipe_deep_stack_after as _,
        wipe_stack_after as _,
    };
    use keymesh_wire::sign::signature_cache::{Scope as _, scope as _};
    use keymesh_wire::sign::{
        Identity as _, NoSignature as _, SIGNATURE_BYTES as _, Signer as _, SigningError as _, remembered as _,
        verify as _,
    };
    use keymesh_wire::span::{FORMS as _, SpanError as _};
    use keymesh_wire::spelling::{allowed as _, distance as _, nearest as _};
    use keymesh_wire::statement::{
        Checked as _, CheckedStatement as _, Content as _, Statement as _, StatementError as _,
    };
    use keymesh_wire::suite::{LEVEL as _, Level as _, Suite as _};
    use keymesh_wire::text::{
        MANGLED as _, NotText as _, TextError as _, TextFileError as _, decode as _, decode_armour as _,
        decode_secret as _, describe_other_file_type as _, explain_invalid_file as _, explain_look_alike as _,
        explain_parse_error as _, explained as _, from_base64 as _, json_error_without_values as _, line_of as _,
        look_alike as _, read as _, read_bytes as _, trim_copied as _, typed as _, typed_field as _, unarmoured as _,
        was_mangled as _,
    };
    use keymesh_wire::ticket::{Ticket as _, TicketFile as _, TicketFileError as _, Voucher as _};
    use keymesh_wire::time::{Boot as _, BootTime as _, Millis as _, Now as _, Wall as _, WallTime as _};
    use keymesh_wire::token::{
        Claims as _, FetchedKeys as _, FormError as _, JsonWebKey as _, KEYS_LIFETIME as _, KeySetError as _,
        KeysByAddress as _, Token as _, TokenError as _, Verifier as _, clip as _, read_key_set as _,
    };
    use keymesh_wire::toml_file::{parse as _, parse_released as _};
    use keymesh_wire::tpm::{AttestationKey as _, EndorsementKey as _, TpmKeys as _, TpmName as _};
}
