//! `keymesh tenant show` for users who have roles in single namespaces only, and so cannot read the whole document.

use keymesh_admin::error::AdminError;
use keymesh_admin::report::tenant::PartialTenantReport;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names::principal_names;
use keymesh_admin::session::partial_tenant;
use keymesh_admin::text::view::Detail;
use keymesh_mesh::state::TenantState;

use crate::output::Output;

/// Shows the part of the tenant that the signer's roles allow.
pub fn show(env: &Env) -> Result<Output, AdminError> {
    let me = env.signer()?.principal();
    partial_tenant::with(env, NodeSelection::First, |part| {
        let tenant: &TenantState = part.tenant();
        let report = PartialTenantReport { tenant, partial: true, names: principal_names(env, tenant), me };
        Ok(Output::of(&report, Detail::Summary))
    })
}
