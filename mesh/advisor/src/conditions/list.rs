//! The list of conditions, the most urgent first. The parent module says how to add one.

use keymesh_mesh::replica::Limit;
use keymesh_wire::time::Millis;

use super::Severity::{self, Critical, Info, Warning};
use super::{
    Audience, Check, Condition, Stops, backups, custody, fleets, keys, lost_roots, mesh, node, survey, tenant,
};
use crate::situation::Operation;

/// The code of a node's own trouble, which `/healthz` shows by itself.
pub const NOT_SERVING: &str = "not-serving";
/// The code under which a node counts the events in its status.
pub const REPORTED: &str = "reported-problems";
/// The code of a node that does not catch up with its peers.
pub const BEHIND: &str = "missing-statements";
/// The codes of the conditions under which stopping the node would lose data.
pub const ONLY_IN_MEMORY: [&str; 2] = ["lost-store", "lost-share-files"];
// The codes of the conditions that other code looks for.
pub const TOO_FEW_CUSTODIANS: &str = "too-few-custodians";
pub const PARTLY_HALTED: &str = "releases-partly-halted";
pub const NO_LEASE: &str = "no-lease";
pub const NO_HARDWARE_TERM: &str = "no-hardware-term";
pub(crate) const SUSPENDED_CUSTODY: &str = "suspended-custody";
pub const LOST_ROOT: &str = "lost-root";
pub(super) const LOST_VERSIONS: &str = "lost-versions";
pub const NO_LESSEE: &str = "no-lessee";
pub(super) const UNCOUNTED_APPROVALS: &str = "uncounted-approvals";
pub const CUSTODIAN_WITHOUT_BACKUP: &str = "custodian-without-backup";
pub(super) const OLDER_MESH_RULES: &str = "older-mesh-rules";
pub const STUCK_CHANGES: &str = "stuck-changes";
pub const NEWER_TENANTS: &str = "newer-tenants";
pub const LOCKED_OUT: &str = "locked-out-machines";
pub const RETIRED: &str = "retired-tenant";
pub const NO_ROOT: &str = "no-root";
pub const LOST_REDUNDANCY: &str = "lost-redundancy";
pub const OPEN_WORK: &str = "open-work";
pub(crate) const OPEN_REVIEW: &str = "open-review";
pub const WAITING_DISKS: &str = "waiting-disks";
pub const UNNAMED_BACKUP: &str = "unnamed-backup";
pub const UNFORMATTED_DISKS: &str = "unformatted-disks";
pub const KEYS_WITHOUT_BACKUP: &str = "keys-without-backup";
pub const MISSING_CIPHERTEXTS: &str = "missing-ciphertexts";

/// The codes of the conditions that `/healthz` showed at level 3. This list never grows.
pub(super) const LIMITS_OF_LEVEL_3: [&str; 20] = [
    "all-releases-halted",
    "awaited-operators",
    "releases-halted",
    PARTLY_HALTED,
    TOO_FEW_CUSTODIANS,
    NO_LEASE,
    NO_HARDWARE_TERM,
    "unusable-token",
    "lost-store",
    "lost-share-files",
    "no-spare-custodian",
    "cut-off",
    "identity-used-twice",
    "silent-custodian",
    "missing-share",
    BEHIND,
    "little-disk-space",
    "uncopied-audit-records",
    "expired-certificate",
    "expiring-certificate",
];

const NEW_BACKUP: &str =
    "`keymesh backup create FILE --to HOLDER --tenant TENANT`, then `keymesh backup verify FILE --holder HOLDER-KEY`";

/// All conditions, the most urgent first.
pub static CONDITIONS: &[Condition] = &[
    // Machines get no keys, or only until leases end.
    Condition::new(NOT_SERVING, Critical, Check::Node(node::not_serving))
        .says("the node serves no agents")
        .remedy("do what its `/healthz` says; until then, machines try the other nodes")
        .stops(Stops::All),
    Condition::new("all-releases-halted", Critical, Check::Mesh(mesh::halted))
        .says("operators stopped all key releases")
        .remedy("`keymesh halt lift --mesh`, once the reason is gone")
        .stops(Stops::All),
    Condition::new("awaited-operators", Critical, Check::Mesh(mesh::awaited_denials))
        .says("the mesh was restored from a backup and releases no keys until its operators have signed newer halts again")
        .remedy("each operator runs `keymesh backup resubmit`; the others can waive one who cannot, with `--waive`")
        .stops(Stops::All),
    Condition::new("releases-halted", Critical, Check::Tenant(tenant::halted))
        .says("admins stopped all key releases")
        .remedy("`keymesh halt lift --tenant TENANT`, once the reason is gone")
        .stops(Stops::All),
    Condition::new("awaited-admins", Critical, Check::Tenant(tenant::awaited_denials))
        .says(
            "it was restored from a backup and releases no keys until its admins have signed newer revocations again",
        )
        .remedy(
            "each admin runs `keymesh backup resubmit --tenant TENANT`; the others can waive one who cannot, with \
             `--waive`",
        )
        .stops(Stops::All),
    // These two come before the missing custodians, whose advice does not help then.
    Condition::new("undone-decisions", Critical, Check::Tenant(tenant::undone_decisions))
        .says("under the rules of an earlier version, its lost custodians undid earlier decisions, so keys may not open")
        .remedy("erase no node, and do not restore a backup; upgrade all nodes, then run `keymesh tenant upgrade TENANT`")
        .stops(Stops::Part),
    Condition::new(LOST_ROOT, Critical, Check::Tenant(lost_roots::unreplaced))
        .says("a root has lost its custodians and has no recovery holders, so these nodes can never open its keys")
        .remedy(
            "copy the data of volumes that are still open, and erase no former custodian; for new keys, run `keymesh root replace \
             ROOT --to \"T of NODE ...\" --holders CARD... --threshold 2 --tenant TENANT` once another root opens; if none opens or can be recovered, create \
             another tenant",
        )
        // If no other root is left, the next condition applies, too.
        .stops(Stops::Part),
    Condition::new(TOO_FEW_CUSTODIANS, Critical, Check::Situation(custody::too_few))
        .says("too few custodians answer, so no keys are released once the current leases end")
        .repairs(Operation::BlindRelease)
        .after(10)
        .stops(Stops::AfterLeases),
    Condition::new(NO_LEASE, Critical, Check::Tenant(custody::no_lease))
        .says("a node's last releases failed for lack of leases or partials, although enough custodians are connected")
        .remedy("see the log of this node and of the custodians, and the other warnings of `keymesh status`")
        .after(10)
        .stops(Stops::AfterLeases),
    Condition::new(NO_HARDWARE_TERM, Critical, Check::Situation(custody::no_hardware_term))
        .says("no node can use the key of a hardware term, so no keys are released once the current leases end")
        .remedy("start the node next to the token, and check the token")
        .after(10)
        .stops(Stops::AfterLeases)
        .details_for(Audience::Everyone),
    Condition::new(SUSPENDED_CUSTODY, Critical, Check::Tenant(tenant::suspended_custody))
        .says("custodians agreed on two different epochs, so no keys are released once the current leases end")
        .remedy("replace the root: `keymesh root replace --to \"T of NODE ...\" --same-holders --tenant TENANT`")
        .stops(Stops::AfterLeases),
    Condition::new(LOST_VERSIONS, Critical, Check::Tenant(lost_roots::replaced))
        .says("a lost root was replaced, but the key versions that only it protected never open again")
        .remedy(
            "copy the data of such volumes that are still open, and run `keymesh key rotate --due --tenant TENANT`; then confirm \
             the loss: `keymesh root replace ROOT --retire --end-old-versions --tenant TENANT`",
        )
        .stops(Stops::Part),
    Condition::new(PARTLY_HALTED, Critical, Check::Tenant(tenant::partly_halted))
        .says("admins stopped some key releases")
        .remedy("`keymesh halt lift --scope PATH --tenant TENANT`, once the reason is gone")
        .stops(Stops::Part),
    Condition::new(NO_LESSEE, Critical, Check::Situation(custody::no_lessee))
        .says("no node answers that may release leased keys")
        .remedy("start one, or let another node lease: `keymesh tenant place NODE --tenant TENANT`")
        .after(10)
        .stops(Stops::Part),
    Condition::new(UNCOUNTED_APPROVALS, Critical, Check::Situation(custody::uncounted_approvals))
        .says("too few custodians answer to count approvals, so keys that need one for each opening are not released")
        .repairs(Operation::ApprovedRelease)
        .after(10)
        .stops(Stops::Part),
    Condition::new("conflicting-policies", Critical, Check::Tenant(tenant::conflicting_policies))
        .says("different policies were set at the same time, so machines get only the keys that all of them permit")
        .remedy(
            "compare them with `keymesh policy diff PATH --tenant TENANT`, and replace them with one: `keymesh policy \
             set PATH --file FILE --tenant TENANT`",
        )
        .after(10)
        .stops(Stops::Part),
    Condition::new(LOCKED_OUT, Critical, Check::Tenant(tenant::locked_out))
        .says("its policies refuse machines that got the same keys before")
        .remedy("`keymesh why --tenant TENANT` names the policy; if it is meant to refuse them, revoke or stop these machines")
        .after(10)
        .stops(Stops::Part)
        .without_limit(),
    // The next failure stops machines, locks out admins or destroys keys.
    Condition::new("lost-store", Warning, Check::Node(node::lost_store))
        .says("its store was deleted or replaced while it ran")
        .remedy("do not stop it before `keymesh digest` shows that other nodes have every tenant of this node")
        .after(4),
    Condition::new("lost-share-files", Warning, Check::Node(node::lost_share_files))
        .says("files with its shares of root keys were deleted while it ran")
        .remedy("do not stop it, and give all custodians new shares with `keymesh root refresh --tenant TENANT`")
        .after(4),
    Condition::new("unchecked", Warning, Check::Survey(survey::unchecked))
        .says("not checked")
        .remedy("repeat the command with a key that may read everything, when all nodes answer"),
    Condition::new("no-spare-custodian", Warning, Check::Tenant(custody::no_spare))
        .says("if one more custodian fails, no keys are released, and if its disk is lost, all keys may be lost")
        .repairs(Operation::BlindRelease)
        .after(600)
        .limits_nodes(),
    Condition::new("outdated-nodes", Warning, Check::Tenant(tenant::outdated_nodes))
        .says("nodes run a version that is too old for its rules, so they do not serve it")
        .remedy("upgrade these nodes")
        .after(10),
    Condition::new("cut-off", Warning, Check::Node(node::cut_off))
        .says("it reaches at most half of the mesh's nodes, itself included")
        .remedy("check that they run, and the network between them")
        .after(10),
    Condition::new("unusable-token", Warning, Check::Node(node::unusable_token))
        .says("it cannot use its key of a hardware term")
        .remedy("check the token, then restart the node")
        .after(10),
    Condition::new("stuck-mesh-changes", Warning, Check::Mesh(mesh::stuck_changes))
        .says("too few voters of the mesh answer, so no operator or node can be added or removed")
        .remedy("start them; if their disks are lost: `keymesh mesh lost NODE`")
        .after(60)
        .details_for(Audience::Everyone),
    Condition::new("removed-voters", Warning, Check::Mesh(mesh::removed_voters))
        .says("removed nodes still vote on its changes, because no more than half of the operators removed them")
        .remedy(
            "keep them running until another operator also ran `keymesh node remove NODE`; if they cannot run any more: \
             `keymesh mesh lost NODE`",
        )
        .details_for(Audience::Everyone),
    Condition::new("needed-nodes", Warning, Check::Survey(survey::needed))
        .says("tenants need nodes that the mesh removed, for their votes or shares of a root")
        .remedy("do not erase them before an admin has moved the root; `keymesh root status --tenant TENANT` names the next step"),
    Condition::new("returned-custodians", Warning, Check::Situation(custody::returned))
        .says("machines get keys only because custodians run that are declared lost; these have no vote, so nothing can change")
        .repairs(Operation::RightsChange),
    Condition::new(STUCK_CHANGES, Warning, Check::Situation(custody::stuck_changes))
        .says("too few custodians answer for new machines, admins, roles and policies")
        .repairs(Operation::RightsChange)
        .after(60),
    Condition::new("silent-node", Warning, Check::Mesh(mesh::silent_nodes))
        .says("nodes do not answer")
        .remedy("start them; if one is lost, follow the manual's page about disaster recovery")
        .after(60)
        .details_for(Audience::Everyone),
    Condition::new("replaced-nodes", Warning, Check::Survey(survey::replaced))
        .says("nodes from before a restore still serve, and may give keys to machines that were revoked since")
        .remedy("stop them"),
    Condition::new("forgotten-denials", Warning, Check::Survey(survey::forgotten))
        .says("the nodes lack revocations or other denials that you signed, for example because all started from old copies")
        .remedy("you and the other admins sign them again with `keymesh backup resubmit`"),
    Condition::new("pending-revocation", Warning, Check::Tenant(tenant::pending_revocations))
        .says("a revocation is not effective everywhere yet")
        .remedy("start the missing nodes; until then, see `keymesh revocation status --tenant TENANT`")
        .after(60),
    Condition::new(OPEN_WORK, Warning, Check::Survey(|_| Vec::new()))
        .says("work is left after a removal")
        .remedy("run the commands that `keymesh status` names for each item; authority.md lists the items"),
    Condition::new("dishonest-custodian", Warning, Check::Tenant(tenant::dishonest_custodians))
        .says("a custodian sent false data, or two machines use its identity")
        .remedy("find out who runs it, and replace it as `keymesh root status --tenant TENANT` says"),
    Condition::new("cloned-machines", Warning, Check::Tenant(tenant::cloned_machines))
        .says("two machines use the key of one agent, and neither gets keys")
        .remedy(
            "decide with `keymesh instance accept ID --tenant TENANT` or `keymesh instance reject ID --tenant TENANT`; \
             `keymesh instance list --tenant TENANT` shows them",
        ),
    Condition::new("rival-agents", Warning, Check::Keys(keys::rival_agents))
        .says("several agents claim one machine, and none of them is enrolled")
        .remedy("revoke each agent that is not the machine's own with `keymesh revoke AGENT --tenant TENANT`; `keymesh machine list --tenant TENANT` shows them")
        .after(60),
    Condition::new("few-operators", Warning, Check::Mesh(mesh::few_operators))
        .says("too few operators are active to agree on all changes")
        .remedy("`keymesh admin remove NAME --mesh` removes suspended ones, and `keymesh admin add NAME=ID --mesh` adds others"),
    Condition::new("few-admins", Warning, Check::Tenant(tenant::few_admins))
        .says("too few admins are active to agree on all changes")
        .remedy(
            "`keymesh admin remove NAME --tenant TENANT` removes suspended ones, and `keymesh admin add NAME=ID --tenant \
             TENANT` adds others",
        ),
    Condition::new("identity-used-twice", Warning, Check::Node(node::replaced))
        .says("another machine has used its identity, so it no longer acts as a custodian")
        .remedy("the warnings of `keymesh status` say what to do")
        .after(20),
    Condition::new(REPORTED, Warning, Check::Node(node::events))
        .says("it reported a problem in the last ten minutes, or one that lasts")
        .remedy("`keymesh status` shows it")
        .without_limit(),
    Condition::new(NEWER_TENANTS, Warning, Check::Node(node::newer_tenants))
        .says("it cannot serve tenants that need a newer version")
        .remedy("upgrade this node"),
    Condition::new("little-disk-space", Warning, Check::Node(node::little_space))
        .says("less than 512 MiB of its disk are free, or less than 5 % of a small one")
        .remedy("free some space"),
    Condition::new("filling-disk", Warning, Check::Node(node::filling_disk))
        .says("its disk is full within 30 days if tenants add as much each day as today")
        .remedy("enlarge the disk, or lower `limits.tenant_daily_mib` in its `node.toml`")
        .without_limit(),
    Condition::new("full-node", Warning, Check::Node(node::nearly_full))
        .says("all its tenants together have used 80 % of a limit")
        .remedy("place tenants on other nodes, or raise `limits.full_tenants` in its `node.toml`")
        .without_limit(),
    Condition::new("many-rights", Warning, Check::Limit(Limit::Rights))
        .says("it or one of its authors has used 80 % of the limit for statements about rights, keyrings and policies")
        .remedy("an operator raises `limits.tenant_rights` or `limits.tenant_rights_mib` on all its nodes"),
    Condition::new("many-objects", Warning, Check::Limit(Limit::Objects))
        .says("it or one of its authors has used 80 % of the limit for keys and machines")
        .remedy(
            "destroy keys and forget revoked machines, or an operator raises `limits.tenant_objects` or \
             `limits.tenant_objects_mib` on all its nodes",
        ),
    Condition::new("many-changes", Warning, Check::Limit(Limit::Daily))
        .says("it or one of its authors has used 80 % of the limit for changes in a day")
        .remedy("if they are intended, an operator raises `limits.tenant_daily_mib` on all its nodes"),
    Condition::new("clocks-differ", Warning, Check::Node(node::clocks))
        .says("its clock and that of another node differ by more than a second")
        .remedy("check the time synchronisation of both nodes, because a large difference stops releases")
        .after(60)
        .without_limit(),
    Condition::new("unconnected-nodes", Warning, Check::Survey(survey::unconnected))
        .says("nodes answer but do not reach each other")
        .remedy("check the network between them"),
    Condition::new("moved-nodes", Warning, Check::Survey(survey::moved))
        .says("nodes do not know each other's new addresses; the following command tells them")
        .remedy(""),
    // The state does not say what is on a node's disk, so the node makes this finding.
    Condition::new(MISSING_CIPHERTEXTS, Warning, Check::Keys(|_, _| None))
        .says("a node lacks the ciphertexts of some keys, so it cannot release them or back them up")
        .remedy(
            "it fetches them from the tenant's other nodes, so start those. If all lack them, keep all backups and close no \
             volume; see \"A ciphertext is missing\" in troubleshooting.md",
        )
        .after(40),
    Condition::new("missing-share", Warning, Check::Node(node::missing_share))
        .says("its share of a root key is missing and not yet repaired")
        .remedy("the other custodians repair it, and `keymesh root repair --tenant TENANT` shows the progress")
        .after(60),
    Condition::new("silent-custodian", Warning, Check::Node(node::silent))
        .says("it does not act as a custodian, because others have not yet confirmed that its data is up to date")
        .remedy("start the other custodians")
        .after(20),
    Condition::new("missing-data", Warning, Check::Survey(survey::without_data))
        .says("tenants are placed on nodes that have none of their data")
        .remedy("if that lasts, run `keymesh tenant place NODE --tenant TENANT` again"),
    Condition::new(BEHIND, Warning, Check::Node(node::behind))
        .says("its peers have more statements, and it does not catch up")
        .remedy("see its log for the reason")
        .after(60),
    Condition::new("documents-differ", Warning, Check::Survey(survey::differing))
        .says("nodes have different versions of documents")
        .remedy("some are briefly behind, or the network is partitioned: `keymesh digest`"),
    Condition::new("uncopied-audit-records", Warning, Check::Node(node::uncopied_records))
        .says("its audit records have had no copy on another node for a minute")
        .remedy("check that the other nodes run, are reachable and have free disk space"),
    // Only the custodians' memory has this, so `of_unformatted_disks` makes it.
    Condition::new(UNFORMATTED_DISKS, Warning, Check::Survey(|_| Vec::new()))
        .says("machines do not format and mount their disks, because these may have data")
        .remedy("`keymesh-agent status` on each machine gives the reason; if the disk is new, run `keymesh-agent disk format DIRECTORY` there"),
    Condition::new(WAITING_DISKS, Warning, Check::Survey(|_| Vec::new()))
        .says("new disks wait for their keys, because too few custodians or lessees write the required backup")
        .remedy("repair the backups of the nodes that the other warnings name, or in an emergency run `keymesh backup waive --tenant TENANT`"),
    Condition::new(UNNAMED_BACKUP, Warning, Check::Tenant(backups::unnamed))
        .says("new disks and secrets wait for a backup, and admins have not named its recipient")
        .remedy("`keymesh backup require CARD --tenant TENANT`, with a card from the section `[backup]` of the nodes' `node.toml`"),
    Condition::new("waived-backup", Warning, Check::Tenant(backups::waived))
        .says("admins let new keys wait for no backup, so a disaster can lose them")
        .remedy("once backups work again: `keymesh backup waive --end --tenant TENANT`"),
    Condition::new("lagging-backup", Warning, Check::Node(backups::lagging))
        .says("its continuous backup fails or is behind, so a disaster can lose new keys and revocations")
        .remedy("its log has the details, and `keymesh backup probe` on its machine tries each destination")
        .without_limit(),
    Condition::new("ending-backup-credentials", Warning, Check::Node(backups::ending_credentials))
        .says("its credentials for a bucket end within 30 days, or have ended")
        .remedy("put new ones into their file, and keep its owner; the node reads it automatically. Also check those for pruning and restores")
        .without_limit(),
    Condition::new("missing-required-backup", Warning, Check::Node(backups::unmet_requirements))
        .says("it writes no backup to a recipient that a tenant requires, so new disks may wait for their keys")
        .remedy("`keymesh tenant show TENANT` names the recipient; add its card to the section `[backup]` of the node's `node.toml`")
        .without_limit(),
    // This comparison also needs the tenant, so `of_backups` makes it.
    Condition::new(CUSTODIAN_WITHOUT_BACKUP, Warning, Check::Survey(|_| Vec::new()))
        .says("custodians have no complete continuous backup, although their committee has or had one")
        .remedy("if their `node.toml` has no section `[backup]`, add one with the files that it names, and restart them; see continuous-backups.md. If you ended all these backups on purpose, run `keymesh status --accept-losses`"),
    Condition::new("unforwarded-audit-records", Warning, Check::Node(node::drops_forwarded))
        .says("a collector has been unavailable for 30 seconds, or rejected audit records in the last ten minutes")
        .remedy("check the collector in the section `[forward]` of its `node.toml`")
        .without_limit(),
    // A date in the next weeks stops something.
    Condition::new("unreachable-issuer", Warning, Check::Node(node::unreachable_issuers))
        .says("it cannot fetch the keys of a fleet's issuer, so within a day it stops enrolling and renewing these machines")
        .remedy("its log names the address; check `keymesh issuer list --tenant TENANT`, and the section `[issuers]` of its `node.toml`")
        .without_limit(),
    Condition::new("untrusted-issuer", Warning, Check::Tenant(tenant::clients_without_issuer))
        .says("clients cannot log in, because their issuer is not trusted")
        .remedy("trust it again, or revoke them; see `keymesh issuer list --tenant TENANT`"),
    Condition::new("expired-certificate", Warning, Check::Keys(keys::ended_certificates))
        .says("a certificate that verifies new machines has expired without a successor, so they cannot enrol")
        .remedy(
            "`keymesh evidence trust --cert FILE --tenant TENANT` with its successor, or `keymesh evidence distrust \
             SHA256 --tenant TENANT`; see `keymesh evidence list --tenant TENANT`",
        )
        .limits_nodes(),
    Condition::new("expiring-certificate", Warning, Check::Keys(keys::ending_certificates))
        .says("a certificate that verifies new machines expires soon, without a successor")
        .remedy(
            "`keymesh evidence trust --cert FILE --tenant TENANT` with the provider's next file, or \
             a new `--tdx-exception`; see `keymesh evidence list --tenant TENANT`",
        )
        .limits_nodes(),
    Condition::new("closed-fleet", Warning, Check::Keys(fleets::closed))
        .says("the machines of a fleet can neither enrol nor renew")
        .remedy("`keymesh fleet show FLEET --tenant TENANT` says what to do"),
    Condition::new("full-fleet", Warning, Check::Keys(fleets::full))
        .says("a fleet has reached its hourly limit of new machines")
        .remedy("check who launches them, or raise it: `keymesh fleet add FLEET --hourly 500 --tenant TENANT`"),
    Condition::new("overdue-renewals", Warning, Check::Keys(fleets::overdue))
        .says("no machine of a fleet has renewed in time, so all of them will lose access")
        .remedy("if any still runs, see `keymesh why fleet:FLEET --tenant TENANT`, and the log of its agent"),
    Condition::new("missing-denials", Warning, Check::Tenant(tenant::missing_denials))
        .says("it was restored from a backup, and machines may get keys again that these admins revoked since then")
        .remedy("these admins run `keymesh backup resubmit --tenant TENANT`"),
    Condition::new("closed-old-versions", Warning, Check::Situation(custody::closed_old_versions))
        .says("too few custodians of a replaced root answer, so volumes and other data with older versions of keys do not open")
        .remedy(
            "start its custodians, or place them again, and keep their disks; `keymesh root replace --status --tenant \
             TENANT` names the keys",
        )
        .after(10),
    Condition::new("waived-proofs", Warning, Check::Tenant(tenant::waived_proofs))
        .says("members need not prove their instances, so their snapshots get keys")
        .remedy("once their cloud issues evidence again: `keymesh machine waive-proof MACHINE --end --tenant TENANT`"),
    Condition::new("unrecoverable-root", Warning, Check::Tenant(tenant::unrecoverable_roots))
        .says("if too many custodians are lost, so are all keys, because no recovery holders can replace them")
        .remedy(
            "name recovery holders: `keymesh root holders ann.holder bob.holder carl.holder --threshold 2 --tenant \
             TENANT`",
        ),
    Condition::new("backup-without-shares", Warning, Check::Tenant(tenant::backup_without_shares))
        .says("the newest verified backup lacks the shares of the recovery holders, so they cannot recover keys from it")
        .remedy(NEW_BACKUP),
    Condition::new("missing-set-secrets", Warning, Check::Tenant(custody::missing_set_secrets))
        .says("custodians lack secrets for the protection against quantum computers, so it is weaker, or fewer of them can fail")
        .remedy("see what they wait for: `keymesh tenant post-quantum --tenant TENANT`")
        .after(10),
    Condition::new("expiring-console-certificate", Warning, Check::Node(node::console_certificate))
        .says("the certificate of its web console ends within 14 days")
        .remedy("replace the file, which the node reads automatically")
        .without_limit(),
    Condition::new("old-mesh-backup", Warning, Check::Mesh(mesh::backup))
        .says("no backup of the mesh was verified within a week")
        .remedy("`keymesh backup create FILE --to HOLDER`, then `keymesh backup verify FILE --holder HOLDER-KEY`"),
    Condition::new("old-backup", Warning, Check::Tenant(tenant::backup))
        .says("no backup was verified within a week")
        .remedy(NEW_BACKUP),
    Condition::new("ending-clients", Warning, Check::Keys(keys::ending_clients))
        .says("clients of gateways stop working within 30 days, or have stopped")
        .remedy("register them again: `keymesh client list --tenant TENANT`"),
    Condition::new("expiring-keys", Warning, Check::Keys(keys::expiring))
        .says("keys or keyrings expire within 30 days")
        .remedy(
            "if that is not intended, postpone it with `keymesh key expire KEY --on 90d --tenant TENANT`; see \
             `keymesh report keys --tenant TENANT`",
        ),
    Condition::new("old-keys", Warning, Check::Keys(keys::old))
        .says("keys are past their maximum age")
        .remedy("`keymesh key rotate --due --tenant TENANT`"),
    Condition::new("exposed-keys", Warning, Check::Keys(keys::exposed))
        .says("a replaced root protected keys that are in use, and anyone who opened it may know them")
        .remedy("`keymesh key rotate --due --tenant TENANT`, then `keymesh-agent volume rotate` on the machines"),
    Condition::new("keys-in-retired-tenant", Warning, Check::Tenant(tenant::keys_after_retirement))
        .says("it got keys while it was being retired, and so still needs its custodians")
        .remedy("move their data to another tenant, and run `keymesh tenant retire TENANT --destroy-keys`"),
    Condition::new(LOST_REDUNDANCY, Warning, Check::Survey(|_| Vec::new()))
        .says("it can no longer spare what it once could")
        .remedy("start or replace what is missing, as losses.md describes; if that is intended, run `keymesh status --accept-losses`"),
    // Weaknesses to remove in the next months.
    Condition::new(RETIRED, Info, Check::Tenant(tenant::retired))
        .says("it is retired, has no keys, and needs no node")
        .remedy("if you need its audit records, save them before its nodes are removed: `keymesh audit --format jsonl --tenant TENANT`"),
    Condition::new(OPEN_REVIEW, Info, Check::Survey(|_| Vec::new()))
        .says("a check is left after a removal")
        .remedy("check what `keymesh status` names, and then run `keymesh status --dismiss ITEM`"),
    Condition::new(NO_ROOT, Info, Check::Tenant(tenant::no_root))
        .says("it has no root key yet, and so no keys")
        .remedy("`keymesh root create --tenant TENANT`; `keymesh root status --tenant TENANT` shows the progress"),
    Condition::new("delayed-erasure", Info, Check::Tenant(keys::delayed_erasure))
        .says("an erasure is overdue, because too few nodes agree on a block; until they do, admins can still cancel it")
        .remedy("start the nodes that do not answer, and check their clocks; the erasure follows an hour later"),
    Condition::new("unfinished-epoch", Info, Check::Tenant(tenant::unfinished_epochs))
        .says("custodians have no share of the newest epoch, so shares of earlier epochs stay in use")
        .remedy("start them, or replace them; `keymesh root status --tenant TENANT` shows the progress")
        .after(3600),
    Condition::new("uncopied-generations", Info, Check::Keys(keys::uncopied_generations))
        .says("leased keys still need a replaced root")
        .remedy("nodes copy them automatically, except during a halt; `keymesh root replace --status --tenant TENANT` shows the progress")
        .after(3600),
    Condition::new("replaced-root", Info, Check::Tenant(tenant::replaced_roots))
        .says("a replaced root still exists")
        .remedy("`keymesh root replace --status --tenant TENANT` shows what is left to do"),
    Condition::new(KEYS_WITHOUT_BACKUP, Info, Check::Keys(backups::keys_without_backup))
        .says("keys were created or rotated that no verified or continuous backup has yet")
        .remedy(NEW_BACKUP),
    Condition::new("aging-keys", Info, Check::Keys(keys::aging_soon))
        .says("keys reach their maximum age soon")
        .remedy("`keymesh key rotate --due --tenant TENANT` when they do"),
    Condition::new("awaited-nodes", Info, Check::Survey(survey::awaited))
        .says("the admission of nodes waits until other operators agree")
        .remedy("another operator runs `keymesh approve`"),
    Condition::new("mesh-proposals", Info, Check::Mesh(mesh::proposals))
        .says("proposals wait for other operators")
        .remedy("`keymesh inbox` shows them, and what each one needs"),
    Condition::new("proposals", Info, Check::Tenant(tenant::proposals))
        .says("proposals wait for other admins")
        .remedy("`keymesh inbox --tenant TENANT` shows them, and what each one needs"),
    Condition::new("disposable-tenant", Info, Check::Tenant(backups::disposable))
        .says("it is disposable: its keys wait for no backup, so a disaster can lose them")
        .remedy("for data that you need, name recovery holders, and run `keymesh backup require CARD --tenant TENANT`"),
    Condition::new("untested-holders", Info, Check::Tenant(tenant::drills))
        .says("recovery holders passed no drill within half a year, so they may be unable to recover the root")
        .remedy("`keymesh root drill --tenant TENANT`"),
    Condition::new("ending-roles", Info, Check::Tenant(tenant::ending_roles))
        .says("roles end within 14 days")
        .remedy("if that is not intended, grant them again: `keymesh role grant NAME=ID auditor --tenant TENANT`"),
    Condition::new("full-quota", Info, Check::Keys(keys::full_quotas))
        .says("nine tenths of a quota are used")
        .remedy("raise it with `keymesh namespace quota PATH 100000 --tenant TENANT`, or destroy old keys"),
    Condition::new("one-provider", Info, Check::Tenant(custody::one_provider))
        .says("one provider has enough shares of the root key to open it alone")
        .remedy("add nodes elsewhere, then move the keys: `keymesh root replace --to \"T of NODE ...\" --same-holders --tenant TENANT`"),
    Condition::new("one-zone", Info, Check::Tenant(custody::one_zone))
        .says("the failure of a single zone stops key releases")
        .remedy("place lessees and tokens in several zones, and add custodians in other ones: `keymesh root reshare --to \"T of NODE ...\" --tenant TENANT`"),
    Condition::new("one-operator", Info, Check::Mesh(mesh::one_operator))
        .says("only one operator can change the mesh, and the loss of this key is final")
        .remedy("`keymesh admin add NAME=ID --mesh`"),
    Condition::new("one-admin", Info, Check::Tenant(tenant::one_admin))
        .says("only one admin can change the tenant, and the loss of this key is final")
        .remedy("`keymesh admin add NAME=ID --tenant TENANT`"),
    Condition::new("older-rules", Info, Check::Tenant(tenant::older_rules))
        .says("it has the rules of an earlier version, so snapshots of members get keys, and any permit can give away an owned key; below level 6, admins can only revoke and repair")
        .remedy("run `keymesh tenant upgrade TENANT`"),
    Condition::new(OLDER_MESH_RULES, Info, Check::Survey(|_| Vec::new()))
        .says("it has the rules of an earlier version, which below level 6 let operators change its nodes, but not add operators")
        .remedy("run `keymesh mesh upgrade`"),
    Condition::new("unprotected-key", Info, Check::Node(node::plain_key))
        .says("the thief of its disk could act as this node and read its shares of root keys")
        .remedy("as root on its machine: `keymesh node protect --config /var/lib/keymesh/node/node.toml --with tpm`; operations.md has other ways")
        .without_limit(),
    Condition::new("versions-differ", Info, Check::Survey(survey::versions))
        .says("nodes run different versions")
        .remedy("finish the upgrade"),
    Condition::new("former-nodes", Info, Check::Survey(survey::former))
        .says("not in the mesh, but in your context")
        .remedy("`keymesh context set --refresh`"),
];

impl Condition {
    const fn new(code: &'static str, severity: Severity, check: Check) -> Self {
        let is_limit = matches!(severity, Critical) || matches!(check, Check::Node(_));
        let details_for = match check {
            Check::Mesh(_) | Check::Tenant(_) | Check::Situation(_) | Check::Keys(_) | Check::Limit(_) => {
                Audience::Readers
            }
            // They name nodes, which `/healthz` has always done.
            Check::Node(_) | Check::Survey(_) => Audience::Everyone,
        };
        let (sentence, remedy, after) = ("", "", Millis(0));
        Self { code, severity, check, is_limit, details_for, sentence, remedy, after, repairs: None, stops: None }
    }

    const fn repairs(self, operation: Operation) -> Self {
        let remedy = "start or repair the missing custodians; `keymesh root status --tenant TENANT` shows what \
                      they lack";
        Self { remedy, repairs: Some(operation), ..self }
    }

    const fn says(self, sentence: &'static str) -> Self {
        Self { sentence, ..self }
    }

    const fn remedy(self, remedy: &'static str) -> Self {
        Self { remedy, ..self }
    }

    const fn after(self, seconds: u64) -> Self {
        Self { after: Millis::seconds(seconds), ..self }
    }

    const fn stops(self, what: Stops) -> Self {
        Self { stops: Some(what), ..self }
    }

    const fn limits_nodes(self) -> Self {
        Self { is_limit: true, ..self }
    }

    const fn without_limit(self) -> Self {
        Self { is_limit: false, ..self }
    }

    const fn details_for(self, details_for: Audience) -> Self {
        Self { details_for, ..self }
    }
}
