//! The tenants in which the visitor sees something. A session shows one of them.

use keymesh_wire::error::WireError;
use keymesh_wire::ids::TenantId;
use maud::{Html, html};

use super::{Reply, Visit};
use crate::doors::console::command::ShellCommand;
use crate::doors::console::fields::link;
use crate::doors::console::layout::Page;
use crate::doors::console::parts::{command, name, pager, table};
use crate::ops::console::TenantPage;

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let after = visit.fields.parsed::<TenantId>("after")?;
    let tenants = match visit.visitor.account {
        // The same reader can stand for people of several tenants, who need not know each other.
        Some(_) => TenantPage { tenants: vec![(visit.visitor.tenant, visit.state().name.clone())], next: None },
        None => visit.node.tenants_of(visit.visitor.principal, after).await?,
    };
    let content = content(&tenants, &visit.visitor.tenant, visit.visitor.account.is_some());
    Ok(Reply::Page(Page::new("tenants", "Tenants", vec![ShellCommand::new("tenant list")], content)))
}

/// Shows a page of tenants. `has_account` is true for people who signed in through an identity provider.
pub(super) fn content(tenants: &TenantPage, present: &TenantId, has_account: bool) -> Html {
    let cells = |(id, called): &(TenantId, String)| -> [Html; 2] {
        let login = ShellCommand::new("console login").option("tenant", &id.to_string());
        [
            html! { (name(called)) small { "ten_" (id.short()) "…" } },
            html! { @if id == present { "This session shows it." } @else { (command(&login)) } },
        ]
    };
    let rows: Vec<[Html; 2]> = tenants.tenants.iter().map(cells).collect();
    let next = tenants.next.map(|after| link("/tenants", &[("after", Some(after.to_string().as_str()))]));
    html! {
        p.intro { "On this node, you see something of these tenants:" }
        (table("tenants", ["Tenant", "To see it"], &rows, "No tenant is on this page."))
        (pager(None, next.map(|next| ("Next page", next))))
        @if has_account { p { "To see another tenant, " a href="/oidc" { "sign in again" } "." } }
    }
}
