//! Signing in and out.
//!
//! A link or an identity provider only leads to a page with a button, because browsers and chat programs open links in
//! advance. The button uses the link's secret and gets a cookie for it.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::TenantId;
use keymesh_wire::time::{Millis, Now};
use maud::html;

use super::Shared;
use super::answer::{SentWith, cookie, html as page, is_from_own_page, redirect, status_of, with_cookie};
use super::command::ShellCommand;
use super::fields::Fields;
use super::layout::outside;
use super::oidc::login_state::LIFE;
use super::parts::{command, name, problem};
use crate::node::console::{Console, SESSION_LIFETIME, SIGN_IN, Visitor, new_secret};
use crate::ops::console::caller_of;

/// The error for a link that was used or has expired.
const OLD_LINK: &str = "this link works once and for a minute; get a new one";

/// Shows the page that a link opens, or explains how to sign in.
pub(super) fn show(shared: &Shared, console: &Console, fields: &Fields, now: Now) -> Result<Response, WireError> {
    let Some(link) = fields.text("link") else { return Ok(explain(shared, None)) };
    let visitor = console.invited(link, now.boot).ok_or_else(|| WireError::new(Code::Refused, OLD_LINK))?;
    Ok(offer(shared, vec![(link.to_owned(), visitor)]))
}

/// Uses a link and starts a session.
pub(super) fn start(
    shared: &Shared,
    console: &Console,
    (headers, form): (&HeaderMap, &Fields),
    now: Now,
) -> Result<Response, WireError> {
    ensure_own_page(headers)?;
    let session =
        form.text("link").map(|link| console.sign_in(link, form.text("page"), now.boot)).transpose()?.flatten();
    let session = session.ok_or_else(|| WireError::new(Code::Refused, OLD_LINK))?;
    Ok(with_cookie(redirect("/"), &shared.cookie, &session, SESSION_LIFETIME, SentWith::OwnPages))
}

/// Ends a session.
pub(super) fn end(shared: &Shared, console: &Console, headers: &HeaderMap, now: Now) -> Result<Response, WireError> {
    ensure_own_page(headers)?;
    if let Some(session) = cookie(headers, &shared.cookie) {
        console.sign_out(session, now.boot);
    }
    Ok(with_cookie(redirect(SIGN_IN), &shared.cookie, "", Millis(0), SentWith::OwnPages))
}

/// Sends a person to the identity provider.
pub(super) async fn begin_oidc(shared: &Shared, now: Now) -> Result<Response, WireError> {
    let (page, state) = shared.provider()?.begin(now).await?;
    Ok(with_cookie(redirect(&page), &shared.state_cookie(), &state, LIFE, SentWith::Links))
}

/// Receives a person whom the identity provider sent back.
pub(super) async fn finish_oidc(
    shared: &Shared,
    console: &Console,
    (headers, fields): (&HeaderMap, &Fields),
    now: Now,
) -> Result<Response, WireError> {
    let visitors = shared.provider()?.finish(fields, cookie(headers, &shared.state_cookie()), now).await?;
    let visitors = with_roles(shared, console, visitors, now)?;
    let invite = |visitor: Visitor| console.invite(visitor.clone(), now.boot).map(|link| (link, visitor));
    let page = offer(shared, visitors.into_iter().map(invite).collect::<Result<_, _>>()?);
    Ok(with_cookie(page, &shared.state_cookie(), "", Millis(0), SentWith::Links))
}

/// Returns the visitors whose readers see something. Tells the operator and the tenants' admins about the others.
fn with_roles(shared: &Shared, console: &Console, visitors: Vec<Visitor>, now: Now) -> Result<Vec<Visitor>, WireError> {
    let (view, mut admitted, mut refusal) = (shared.node.view(), Vec::new(), None);
    for visitor in visitors {
        if shared.node.visible_tenant(&caller_of(&visitor)).is_ok() {
            admitted.push(visitor);
            continue;
        }
        let (tenant, reader, account) = (visitor.tenant, visitor.principal, visitor.account.clone());
        let (why, helper) = match view.tenant(&tenant) {
            Some(_) => {
                ("its reader has no role in the tenant", "an admin of the tenant, who finds this on the overview")
            }
            None => ("this node does not serve its tenant", "the operator of this node to check `oidc.readers`"),
        };
        tracing::warn!(account, %tenant, %reader, "refused a sign-in: an entry of `oidc.readers` matches, but {why}");
        refusal = Some(format!("your account is known here, but {why}; ask {helper}"));
        console.turn_away(visitor, now.wall);
    }
    match refusal {
        Some(refusal) if admitted.is_empty() => Err(WireError::new(Code::Refused, refusal)),
        _ => Ok(admitted),
    }
}

fn ensure_own_page(headers: &HeaderMap) -> Result<(), WireError> {
    let foreign = || WireError::new(Code::Refused, "another site sent this form; open the console and try again");
    if is_from_own_page(headers) { Ok(()) } else { Err(foreign()) }
}

/// Offers to sign in with these links.
fn offer(shared: &Shared, links: Vec<(String, Visitor)>) -> Response {
    let view = shared.node.view();
    let tenant = |id: &TenantId| view.tenants.get(id).map_or_else(|| id.to_string(), |held| held.tenant().name.clone());
    let content = html! {
        @for (link, visitor) in &links {
            form.offer method="post" action=(SIGN_IN) {
                input type="hidden" name="link" value=(link);
                input type="hidden" name="page" value=(new_secret());
                p { "As " (name(&shared.person(visitor))) ", in tenant " strong { (name(&tenant(&visitor.tenant))) } }
                button type="submit" { "Sign in" }
            }
        }
    };
    page(StatusCode::OK, outside("Sign in to keymesh", "sign-in", &content))
}

/// Explains how to sign in, after the reason why that is necessary.
pub(super) fn explain(shared: &Shared, error: Option<&WireError>) -> Response {
    let content = html! {
        @if let Some(error) = error { (problem(error)) }
        @if shared.oidc.is_some() {
            p { a #oidc .button.primary href="/oidc" { "Sign in with your account" } }
        }
        p { "Run this command on the machine with your key, if you have one, and open the link that it prints:" }
        (command(&ShellCommand::new("console login")))
    };
    page(status_of(error), outside("Sign in to keymesh", "sign-in", &content))
}
