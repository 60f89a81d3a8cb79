//! The arguments and examples of the longer subcommands of `keymesh policy`.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::policy::evaluation_context::DraftSource;

/// Selects the text and what to do with it.
#[derive(Debug, Args)]
pub(crate) struct Edit {
    /// Scope: `/`, a namespace or a keyring, by path or id
    #[arg(value_name = "SCOPE-PATH")]
    pub scope: String,
    /// Replace the text with this file
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Discard the text
    #[arg(long, conflicts_with = "file")]
    pub discard: bool,
}

pub(crate) const EDIT: &str = "\
Examples:
  keymesh policy edit payments --file payments.cedar --as ann.key   # share your text
  keymesh policy edit payments > payments.cedar                     # save the shared text
  keymesh policy set payments --edited --as ann.key                 # propose it as the policy

Changes to different rules are merged, including those from both sides of a partition. If two admins changed the same
rule, both texts are shown. The text has no effect until an admin sets it as the policy.";

#[derive(Debug, Args)]
pub(crate) struct Test {
    /// Test file: TOML, JSON or CSV
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub draft: DraftFlags,
    /// Work without a node, with only the policies in the test file or in --policy
    #[arg(long)]
    pub offline: bool,
}

/// Examples for the help of `test`.
pub(crate) const TEST: &str = "\
Examples:
  keymesh policy test payments.toml
  keymesh policy test payments.toml --policy payments.cedar --scope payments   # a draft, before it is set
  keymesh policy test payments.toml --policy payments.cedar --offline          # in CI, without a mesh

payments.toml:
  [[case]]
  name = \"web machines get their volume key\"
  key = \"payments/volumes/web-1\"
  zone = \"aws/eu-west-1a\"
  launched_by = \"deploy\"
  expect = \"permit\"

  [[case]]
  name = \"no other machine does\"
  key = \"payments/volumes/web-1\"
  launched_by = \"eve\"
  expect = \"refuse\"

A case contains facts of a machine (zone, region, image, launched_by, account, pending), or an enrolled instance with
its own facts. If the result depends on a missing fact, the case fails and names the fact. JSON and CSV have the same
fields. A request counts as one for a volume, without approvals, unless the case contains `receipt = false` or
`approvals = 2`. If the result depends on that, a note says so.
`[policies]` with lines such as `payments = \"payments.cedar\"` tests drafts; paths are relative to the test file.
Only policies are evaluated, not revocations: for the current access of an instance, see `keymesh why`.

Exits with 0 if every case has the expected result, 1 if not or if a policy cannot be used, 2 if the test file is wrong,
4 if no node answers.";

#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// Instance: its full id, or its id in the cloud's console
    #[arg(value_name = "INSTANCE")]
    pub instance: String,
    /// Key, by path or id [default: the key that the instance was last refused]
    #[arg(value_name = "KEY")]
    pub key: Option<String>,
    /// Registered client for which the instance asks, if it is a gateway
    #[arg(long, value_name = "NAME")]
    pub client: Option<String>,
    #[command(flatten)]
    pub draft: DraftFlags,
}

/// Examples for the help of `explain`.
pub(crate) const EXPLAIN: &str = "\
Examples:
  keymesh policy explain i-0abc0abc0abc0abc0 payments/volumes/web-1
  keymesh policy explain i-0abc0abc0abc0abc0                # its last refusal in the audit log
  keymesh policy explain i-0abc0abc0abc0abc0 payments/volumes/web-1 --policy payments.cedar --scope payments

PERMITTED means that nodes release the key. DEPENDS means that it depends on the request; the output explains on what.

Exits with 0 only if the result is PERMITTED.";

#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// Cedar text to evaluate
    #[arg(value_name = "DRAFT")]
    pub file: PathBuf,
    /// Scope of the text: `/`, a namespace or a keyring; required if several have a policy
    #[arg(long, value_name = "SCOPE-PATH")]
    pub scope: Option<String>,
    /// Evaluate at most this many past requests
    #[arg(long, value_name = "NUMBER", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub last: u32,
}

/// Examples for the help of `replay`.
pub(crate) const REPLAY: &str = "\
Examples:
  keymesh policy replay payments.cedar
  keymesh policy replay payments.cedar --scope payments --last 500

Reads past requests from the audit logs of all nodes and evaluates each twice: with the policies in force, and with the
draft instead, using the approvals and the receipt of the request. Machines that no longer exist also count, because new
ones will be similar. `keymesh policy check` tests the draft on every enrolled instance and every key instead.

Exits with 1 if a machine would lose access.";

#[derive(Debug, Args)]
pub(crate) struct History {
    /// Show only the policies of this scope
    #[arg(value_name = "SCOPE-PATH")]
    pub scope: Option<String>,
    /// Omit the texts
    #[arg(long)]
    pub short: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Diff {
    /// Scope: `/`, a namespace or a keyring, by path or id
    #[arg(value_name = "SCOPE-PATH")]
    pub scope: String,
    /// Policy by id, as in `keymesh policy history`, or file [default: the policy before the one in force]
    #[arg(value_name = "FROM")]
    pub from: Option<String>,
    /// Policy or file to compare it with [default: the policy in force]
    #[arg(value_name = "TO")]
    pub to: Option<String>,
}

/// Examples for the help of `history`.
pub(crate) const HISTORY: &str = "Examples:\n  keymesh policy history payments\n  keymesh policy history --short";

/// Examples for the help of `diff`.
pub(crate) const DIFF: &str = "\
Examples:
  keymesh policy diff payments                            # the last change
  keymesh policy diff payments payments.cedar             # what a file would change
  keymesh policy diff payments stm_51f0a2c4 stm_00112233

If two policies are in force because they were set on both sides of a partition, this shows how they differ.";

/// The flags for a draft that replaces a policy in force.
#[derive(Debug, Default, Args)]
pub(crate) struct DraftFlags {
    /// Evaluate this Cedar text instead of the policy in force for its scope
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Scope of the text: `/`, a namespace or a keyring; required if several have a policy
    #[arg(long, value_name = "SCOPE-PATH", requires = "policy")]
    scope: Option<String>,
}

impl From<DraftFlags> for DraftSource {
    fn from(DraftFlags { policy, scope }: DraftFlags) -> Self {
        Self { policy, scope }
    }
}
