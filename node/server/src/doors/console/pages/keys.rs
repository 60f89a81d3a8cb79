//! The keys that the visitor sees, and the machines that would get one now.

use std::sync::Arc;

use keymesh_advisor::access::heirs;
use keymesh_advisor::words::{self, state_word};
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Key, Lookup};
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::body::KeyState;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::time::WallTime;
use maud::{Html, html};

use super::{Reply, Visit};
use crate::doors::console::fields::link;
use crate::doors::console::layout::Page;
use crate::doors::console::list::{Column, List, Rows};
use crate::doors::console::parts::{Tone, badge, command, counted, machine, moment, name, number, short_name, time_in};
use crate::ops::console::{MAX_EVALUATED, Opener};
use keymesh_entries::paths::{key_path, keyring_path};

/// The number of keys above which their list takes long.
const MANY_KEYS: usize = 20_000;

static KEYS: List<5> = List {
    id: "keys",
    path: "/keys",
    filter: ["key", "Any part of a key's path or state", "payments db"],
    noun: "key",
    columns: [
        Column::text("Key"),
        Column::text("State"),
        Column::value("Versions"),
        Column::value("Expires"),
        Column::value("Id"),
    ],
};

pub(super) static OPENERS: List<5> = List {
    id: "openers",
    path: "/keys",
    filter: ["machine", "Any part of a machine's id, zone, image or launcher", "i-0abc eu-west"],
    noun: "machine",
    columns: [
        Column::text("Machine"),
        Column::text("Zone"),
        Column::text("Image"),
        Column::text("Launched by"),
        Column::text("For"),
    ],
};

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let Some(text) = visit.fields.text("key") else { return list(visit, None).await };
    match find_key(visit.state(), text) {
        Ok(Some(key)) => access(visit, key).await,
        Ok(None) => list(visit, None).await,
        // The list shows all keys with this path.
        Err(error) if error.code == Code::Ambiguous => list(visit, None).await,
        Err(error) => list(visit, Some(error)).await,
    }
}

/// Finds a keyring that the visitor sees, by its path.
fn find_keyring(state: &TenantState, path: &str) -> Option<KeyringId> {
    let (namespace, keyring) = path.trim_matches('/').rsplit_once('/')?;
    let Lookup::One(namespace) = state.find_namespace(namespace) else { return None };
    let Lookup::One(keyring) = state.find_keyring(namespace, keyring) else { return None };
    Some(keyring)
}

/// Finds a key that the visitor sees, by its whole path or id. Returns `None` for other texts, which may be parts of
/// paths.
pub(super) fn find_key(state: &TenantState, text: &str) -> Result<Option<KeyId>, WireError> {
    if let Ok(id) = text.parse::<KeyId>() {
        let missing = || WireError::new(Code::NotFound, format!("you see no key `{text}`; try a part of its path"));
        return state.keys.get(&id).filter(|key| is_visible(state, key)).map(|_| Some(id)).ok_or_else(missing);
    }
    let parts = text.trim_matches('/').rsplit_once('/');
    let found = parts.and_then(|(keyring, key)| Some(state.find_key(find_keyring(state, keyring)?, key)));
    match found {
        Some(Lookup::One(key)) => Ok(Some(key)),
        Some(Lookup::Ambiguous(keys)) => {
            let ids: Vec<String> = keys.iter().map(ToString::to_string).collect();
            Err(WireError::new(Code::Ambiguous, format!("several keys are called `{text}`: {}", ids.join(", "))))
        }
        Some(Lookup::None) | None => Ok(None),
    }
}

/// The visible part of a tenant contains all keys, but only the keyrings that the visitor sees.
fn is_visible(state: &TenantState, key: &Key) -> bool {
    state.keyrings.contains_key(&key.keyring)
}

/// Lists the keys that match the filter.
async fn list(visit: &Visit, problem: Option<WireError>) -> Result<Reply, WireError> {
    if visit.state().keys.len() > MANY_KEYS {
        visit.limit_costly()?;
    }
    let selection = KEYS.selection(&visit.fields);
    let caller = visit.caller();
    let now = visit.now;
    let rows = visit.node.read_keys(&caller, move |state| {
        let row = |(id, key): (&KeyId, &Arc<Key>)| {
            let (path, expires) = (key_path(state, id), state.expiry_of(id).map(words::moment).unwrap_or_default());
            let has_expired = key.state == KeyState::Active && state.expired_since(id, now).is_some();
            [
                path,
                if has_expired { "expired" } else { state_word(key.state) }.to_owned(),
                key.versions.len().to_string(),
                expires,
                id.to_string(),
            ]
        };
        selection.select(state.keys.iter().filter(|(_, key)| is_visible(state, key)).map(row))
    });
    let keyring = visit.fields.text("key").and_then(|text| find_keyring(visit.state(), text));
    let keyring = keyring.map(|keyring| keyring_path(visit.state(), &keyring));
    let commands = vec![visit.command("key list").optional("keyring", keyring.as_deref())];
    Ok(Reply::of(&rows.await?, |rows| Page {
        problem,
        ..Page::new("keys", "Keys", commands, keys_content(rows, visit.now))
    }))
}

fn keys_content(rows: &Rows<5>, now: WallTime) -> Html {
    let cells = |[path, state, versions, expires, id]: &[String; 5]| {
        [
            html! { a href=(link("/keys", &[("key", Some(id))])) { (short_name(path)) } },
            badge(state, if state == "active" { Tone::Good } else { Tone::Quiet }),
            html! { (versions) },
            time_in(expires, now, moment),
        ]
    };
    html! {
        p.intro { "Choose a key to see which machines could open it now." }
        (rows.table("You see no key yet.", cells))
    }
}

async fn access(visit: &Visit, key: KeyId) -> Result<Reply, WireError> {
    let (state, path) = (visit.state(), key_path(visit.state(), &key));
    // A key that was renamed on both sides of a partition has no unique path.
    let shown = if path.contains('|') { key.to_string() } else { path.clone() };
    let commands = vec![visit.command("report access").argument(&shown)];
    let page = |content| Page::new("keys", "Who could open this key now", commands, content);
    if visit.tenant.whole().is_none() {
        return Ok(Reply::Page(page(html! {
            p { "Only people who may read the whole tenant see which machines could open " (name(&path)) "." }
        })));
    }
    visit.limit_costly()?;
    let selection = OPENERS.selection(&visit.fields).keeping("key", key.to_string());
    let filter = selection.clone();
    let wants =
        move |of: &InstanceFacts| filter.wants([&of.instance, &of.zone, &of.image, &of.launched_by].into_iter());
    let openers = visit.node.openers_of(&visit.caller(), key, wants).await?;
    let mut rows = selection.sort(openers.machines.into_iter().map(opener_row));
    rows.gaps.extend(heirs(state, &key).map(|heirs| format!("New members can become heirs, too: {heirs}.")));
    if openers.has_more {
        rows.gaps.push(format!("Only {} machines were examined. Narrow the filter.", number(MAX_EVALUATED)));
    }
    if openers.uncertain > 0 {
        rows.gaps.push(format!(
            "For {}, it depends on how often they used an approval. `keymesh report access` finds that out.",
            counted(openers.uncertain, "machine")
        ));
    }
    let keyring = state.keys.get(&key).map(|key| key.keyring);
    let view = visit.node.view();
    let is_halted = keyring.is_some_and(|keyring| view.halt_of(state, &keyring, visit.now).is_some());
    let explain = visit.command("why").argument("MACHINE").argument(&shown);
    Ok(Reply::of(&rows, |rows| {
        page(html! {
            (access_content(&path, &key, rows, is_halted))
            h2 { "Why a machine gets it or not" }
            (command(&explain))
        })
    }))
}

pub(super) fn opener_row(Opener { facts, purpose }: Opener) -> [String; 5] {
    [facts.instance, facts.zone, facts.image, facts.launched_by, purpose]
}

pub(super) fn access_content(path: &str, key: &KeyId, rows: &Rows<5>, is_halted: bool) -> Html {
    let cells = |[id, zone, image, launcher, purpose]: &[String; 5]| {
        [machine(id), short_name(zone), short_name(image), short_name(launcher), html! { (purpose) }]
    };
    html! {
        p.lead { (name(path)) }
        @if is_halted { p.notice.bad { "Key releases are halted, so no machine gets the key until the halt ends." } }
        p.intro {
            "These machines would get the key, according to the policies and revocations that this node knows. "
            a href=(link("/releases", &[("key", Some(key.to_string().as_str()))])) { "Who asked for it" }
        }
        (rows.table("No machine would get this key.", cells))
    }
}
