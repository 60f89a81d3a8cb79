//! The refusals in audit logs that `keymesh why` explains, for machines and fleets.

use keymesh_wire::audit::AuditRecord;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::Millis;

/// The time for which refusals are searched.
pub(crate) const PERIOD: Millis = Millis::seconds(86_400);

/// Returns what helps against a recorded refusal.
pub(crate) fn remedy(record: &AuditRecord) -> &'static str {
    record.cause().map_or("repeat it on the machine; if that fails, see keymesh status", Reason::remedy)
}
