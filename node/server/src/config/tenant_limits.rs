//! The fields of `[limits]` for what tenants contain.

use keymesh_mesh::replica::TenantLimits;

use super::fields::LimitsSection;
use super::number;

pub(super) fn read(section: &LimitsSection) -> TenantLimits {
    let default = TenantLimits::default();
    TenantLimits {
        rights: number(&section.tenant_rights, default.rights),
        rights_mib: number(&section.tenant_rights_mib, default.rights_mib),
        objects: number(&section.tenant_objects, default.objects),
        objects_mib: number(&section.tenant_objects_mib, default.objects_mib),
        daily_mib: number(&section.tenant_daily_mib, default.daily_mib),
        full_tenants: number(&section.full_tenants, default.full_tenants),
    }
}

/// Returns the lines for the limits that differ from the defaults, each after a line break.
pub(super) fn lines(limits: &TenantLimits) -> String {
    let fields = |limits: &TenantLimits| {
        [
            ("tenant_rights", limits.rights),
            ("tenant_rights_mib", limits.rights_mib),
            ("tenant_objects", limits.objects),
            ("tenant_objects_mib", limits.objects_mib),
            ("tenant_daily_mib", limits.daily_mib),
            ("full_tenants", limits.full_tenants),
        ]
    };
    let defaults = fields(&TenantLimits::default());
    let changed = fields(limits).into_iter().filter(|field| !defaults.contains(field));
    changed.map(|(name, value)| format!("\n{name} = {value}")).collect()
}
