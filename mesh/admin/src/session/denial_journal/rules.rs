//! The policies and clients that commands proposed or endorsed on this machine.
//!
//! A new policy can shut a machine out, and a new definition of a client can drop a leaked token. But both can also give access, so a
//! restore only names those that it lost. They have their own file, because large policies would displace denials.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;

/// Maximum lag of a person's clock behind a block's time.
const CLOCKS: Millis = Millis::seconds(3600);

/// Returns the path of the file that belongs to a context.
pub fn path(context: &Path) -> PathBuf {
    context.with_extension("rules")
}

/// Returns true if the file records proposals with this content.
pub fn is_rule(body: &Body) -> bool {
    matches!(body, Body::SetPolicy(_) | Body::AddClient(_))
}

pub fn append(context: &Path, proposals: &[&CheckedStatement]) -> io::Result<()> {
    super::append_to(&path(context), proposals)
}

pub fn read(context: &Path) -> io::Result<Vec<CheckedStatement>> {
    super::read_all(&path(context))
}

/// Returns the last proposal for each policy and client, if it is newer than the backup of a restored tenant, and not in effect.
pub fn lost<'r>(recorded: &'r [CheckedStatement], document: &Document) -> Vec<&'r Body> {
    let Some((tenant, restored)) = document.tenant().and_then(|tenant| Some((tenant, tenant.restored.as_ref()?)))
    else {
        return Vec::new();
    };
    let ours = recorded.iter().filter(|proposal| proposal.document() == document.id());
    let last: BTreeMap<_, _> = ours.filter_map(|proposal| Some((proposal.body()?.targets(), proposal))).collect();
    let newer = last
        .into_values()
        .filter(|one| one.time().plus(CLOCKS) > restored.since && !document.graph().contains(&one.id()));
    newer.filter_map(CheckedStatement::body).filter(|body| tenant.shows(body) != Some(true)).collect()
}
