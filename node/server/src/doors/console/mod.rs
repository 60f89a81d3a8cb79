//! The web console: pages for people, rendered on the node, without scripts.
//!
//! Guarantees: the console shows only what the rights of the visitor permit ([`crate::ops::console`]). It signs nothing
//! and shows no key. Apart from signing in and out, requests change nothing. Each page has a limited number of entries,
//! and names the command with the same result.
//!
//! `sign_in` lets people in, `pages` has a file for each page, and `layout`, `parts` and `list` what they
//! have in common.

mod answer;
mod certificate;
mod client_address;
mod command;
mod csv;
mod fields;
mod icons;
mod layout;
mod list;
mod oidc;
mod pages;
mod parts;
mod sign_in;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use hyper::Request;
use hyper::body::Incoming;
use keymesh_listener::client_network::ClientNetwork;
use keymesh_listener::{Listener, Protocol, http};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::PrincipalId;

use self::answer::{cookie, file, html, respond, status_of};
use self::client_address::{client_of, has_unknown_proxy};
use self::fields::Fields;
use self::oidc::SignIn;
use self::pages::{Reply, Visit, person};
use super::Door;
use crate::clock;
use crate::config;
use crate::node::Node;
use crate::node::console::{Console, SIGN_IN, Visitor};
use crate::rate::SharedLimit;

pub(crate) use self::certificate::ConsoleError;

/// Maximum size of a form, in bytes.
const MAX_FORM_BYTES: usize = 4096;
/// Time within which a form must arrive.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of pages per second, and in a burst, for each signed-in person and for all together.
const PAGES: [(u32, u32); 2] = [(15, 150), (50, 500)];
/// The same for files, and for other pages that take long.
const COSTLY_PAGES: [(u32, u32); 2] = [(1, 60), (2, 120)];
/// Maximum number of steps at the identity provider per second, and in a burst, for each network and for all together. Anyone
/// can cause them, and they make this node send requests. Other requests of strangers cost less than their connections,
/// which are limited. The limit for a network is high enough for all people behind a reverse proxy that is not configured.
const PROVIDER_STEPS: [(u32, u32); 2] = [(10, 100), (30, 300)];
const STYLE: &str = include_str!("style.css");

/// The state that all requests share.
struct Shared {
    node: Arc<Node>,
    /// The name of the cookie with a session's secret. It differs between nodes, because browsers use the same cookies
    /// for all ports of a host.
    cookie: String,
    oidc: Option<SignIn>,
    proxies: Vec<IpAddr>,
    has_warned: AtomicBool,
    pages: SharedLimit<Person>,
    costly_pages: SharedLimit<Person>,
    provider_steps: SharedLimit<ClientNetwork>,
}

/// A person, whatever the tenant: the principal and the account at the identity provider.
type Person = (PrincipalId, Option<String>);

/// Binds the port, and reads the files that the configuration names.
///
/// # Errors
/// [`ConsoleError`].
pub fn bind(config: &config::Console) -> Result<Door, ConsoleError> {
    let (tls, certificate, files) = certificate::config(config)?;
    let oidc = config.oidc.as_ref().map(|oidc| SignIn::new(oidc, &config.url)).transpose()?;
    let listener = Listener::bind(config.listen, "console.listen", tls)?;
    let (url, proxies) = (config.url.clone(), config.proxies.clone());
    Ok(Door::new(listener, move |node| {
        // A door is opened only once.
        let _ = node.console.set(Console::new(url, certificate));
        if let Some(files) = files {
            tokio::spawn(files.watch(Arc::downgrade(&node)));
        }
        let cookie = format!("__Host-keymesh-{}", node.me.short());
        WebConsole(Arc::new(Shared {
            node,
            cookie,
            oidc,
            proxies,
            has_warned: false.into(),
            pages: SharedLimit::new(PAGES[0], PAGES[1]),
            costly_pages: SharedLimit::new(COSTLY_PAGES[0], COSTLY_PAGES[1]),
            provider_steps: SharedLimit::new(PROVIDER_STEPS[0], PROVIDER_STEPS[1]),
        }))
    }))
}

/// Handles the requests of all connections.
#[derive(Clone)]
struct WebConsole(Arc<Shared>);

impl Protocol for WebConsole {
    async fn serve(&self, client: keymesh_listener::Connection) {
        let peer = client.peer.ip();
        http::serve(client, |request| self.clone().answer(peer, request)).await;
    }
}

impl WebConsole {
    async fn answer(self, peer: IpAddr, request: Request<Incoming>) -> Response {
        let Self(shared) = self;
        let (head, body) = request.into_parts();
        let answered = shared.route(peer, &head, Body::new(body)).await;
        answered.unwrap_or_else(|error| sign_in::explain(&shared, Some(&error)))
    }
}

impl Shared {
    async fn route(self: &Arc<Self>, peer: IpAddr, head: &Parts, body: Body) -> Result<Response, WireError> {
        let missing = || WireError::new(Code::Unavailable, "the console is starting; try again");
        let console = self.node.console.get().ok_or_else(missing)?;
        let (now, headers) = (clock::now(), &head.headers);
        let fields = Fields::parse(head.uri.query().unwrap_or_default())?;
        match (&head.method, head.uri.path()) {
            (&Method::GET | &Method::HEAD, "/style.css") => {
                Ok(respond(StatusCode::OK, "text/css; charset=utf-8", STYLE))
            }
            (&Method::GET | &Method::HEAD, SIGN_IN) => sign_in::show(self, console, &fields, now),
            (&Method::POST, SIGN_IN) => sign_in::start(self, console, (headers, &form(body).await?), now),
            (&Method::POST, "/sign-out") => sign_in::end(self, console, headers, now),
            (&Method::GET, "/oidc") => {
                self.limit_provider_steps(peer, headers)?;
                sign_in::begin_oidc(self, now).await
            }
            (&Method::GET, oidc::CALLBACK) => {
                self.limit_provider_steps(peer, headers)?;
                sign_in::finish_oidc(self, console, (headers, &fields), now).await
            }
            (&Method::GET | &Method::HEAD, path) => {
                let visitor = cookie(headers, &self.cookie).and_then(|session| console.visitor(session, now.boot));
                match visitor {
                    Some(visitor) => self.page(path, visitor, fields).await,
                    None => Ok(sign_in::explain(self, None)),
                }
            }
            _ => Err(WireError::new(Code::Malformed, "the console does not support this request")),
        }
    }

    /// Shows a page to a visitor.
    async fn page(self: &Arc<Self>, path: &str, visitor: Visitor, fields: Fields) -> Result<Response, WireError> {
        limit(&self.pages, (visitor.principal, visitor.account.clone()))?;
        let visit = Visit::new(self.clone(), visitor, fields).map_err(|error| match error.code {
            Code::Refused => WireError::new(Code::Refused, "your role in this tenant has ended; ask one of its admins"),
            _ => error,
        })?;
        Ok(match pages::open(path, &visit).await.unwrap_or_else(|error| Reply::Page(pages::problem(error))) {
            Reply::Page(page) => html(status_of(page.problem.as_ref()), visit.render(&page)),
            Reply::File(csv) => file(csv),
        })
    }

    fn limit_provider_steps(&self, peer: IpAddr, headers: &HeaderMap) -> Result<(), WireError> {
        if has_unknown_proxy(peer, headers, &self.proxies) && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                %peer,
                "if this is the console's reverse proxy, add it to `console.proxies`; otherwise, one client can use up the \
                 sign-ins of all others"
            );
        }
        limit(&self.provider_steps, client_of(peer, headers, &self.proxies))
    }

    /// Returns how pages name a visitor.
    fn person(&self, visitor: &Visitor) -> String {
        let view = self.node.view();
        let known = view
            .tenants
            .get(&visitor.tenant)
            .map(|held| person(held.tenant(), &self.node.node_names.load(), &visitor.principal));
        visitor.account.clone().or(known).unwrap_or_else(|| visitor.principal.to_string())
    }

    fn provider(&self) -> Result<&SignIn, WireError> {
        let missing =
            "this console has no identity provider; its operator can add one in the section [oidc] of node.toml";
        self.oidc.as_ref().ok_or_else(|| WireError::new(Code::NotFound, missing))
    }

    /// Returns the name of the cookie for a person who is at the identity provider.
    fn state_cookie(&self) -> String {
        format!("{}-oidc", self.cookie)
    }
}

/// Returns an error if a limit is exceeded.
fn limit<U: Ord>(limit: &SharedLimit<U>, user: U) -> Result<(), WireError> {
    let exceeded = || WireError::new(Code::Throttled, "the console got too many requests; try again later");
    if limit.take(user) { Ok(()) } else { Err(exceeded()) }
}

/// Reads a form.
async fn form(body: Body) -> Result<Fields, WireError> {
    let wrong = |what: &str| WireError::new(Code::Malformed, format!("the form {what}"));
    let read = tokio::time::timeout(FORM_TIMEOUT, to_bytes(body, MAX_FORM_BYTES))
        .await
        .map_err(|_| wrong("did not arrive"))?;
    let bytes = read.map_err(|_| wrong("is too large or did not arrive"))?;
    Fields::parse(std::str::from_utf8(&bytes).map_err(|_| wrong("is not text"))?)
}
