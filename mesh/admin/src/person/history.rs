//! Everything that a person or key did, in the mesh and in every tenant that the caller may read.
//!
//! All of it follows from signed statements, except which keys the person's machines received: that is in the audit logs.
//! What could not be read is listed, so that an incomplete history does not look complete.

use std::collections::BTreeSet;

use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Authority;
use keymesh_wire::body::{Body, Person};
use keymesh_wire::ids::{DocumentId, PrincipalId, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::known_keys::{self, KnownKey, LaunchedMachine, known_keys, launched};
use super::rights::{self, Right};
use super::subject::Subject;
use crate::audit::reports::changes::state_of;
use crate::error::AdminError;
use crate::report::pending::Gap;
use crate::report::proposal::summary::describe;
use crate::session::change_set::name_of;
use crate::session::clock;
use crate::session::env::Env;
use crate::session::places::Places;
use crate::text::Render;
use crate::text::format::{list_words, printable};
use crate::text::names::Names;
use crate::text::period::Period;
use crate::text::table::Table;
use crate::text::time::moment;
use crate::text::view::View;

/// Maximum number of rows that the text shows in one table.
const MAX_ROWS: usize = 100;

/// Reads the history of a person, who is given by name, id or key file.
pub fn read(env: &Env, who: &str, period: &Period) -> Result<PersonHistory, AdminError> {
    env.signer()?;
    let places = Places::read(env)?;
    let subject = Subject::find(&places, who)?;
    let (since, until) = period.bounds(clock::best(env))?;
    let covers = |time: WallTime| since.is_none_or(|since| time >= since) && until.is_none_or(|until| time < until);
    let mut unread = places.gaps();
    let mut histories = Vec::new();
    for place in &places.read {
        let mut history = PlaceHistory::of(place.document(), &place.names, &subject, covers);
        if let (Some(tenant), Some(who)) = (place.document().tenant(), &subject.principal) {
            let machines = launched(place.document(), tenant, who);
            let bounds = (since, until);
            let (received, notes) = known_keys::received(env, tenant, &place.doors, &machines, bounds, &place.names);
            unread
                .extend(notes.into_iter().map(|reason| Gap { what: format!("all logs of {}", history.place), reason }));
            history.keys = known_keys(tenant, who, &machines, &received, covers);
            history.machines = machines.into_iter().filter(|machine| covers(machine.enrolled)).collect();
        }
        if !history.is_empty() {
            histories.push(history);
        }
    }
    let report = PersonHistory { subject, since, until, places: histories, unread, hidden: places.hidden };
    Ok(report)
}

/// The result of `keymesh person history`.
#[derive(Debug, Serialize)]
pub struct PersonHistory {
    #[serde(flatten)]
    subject: Subject,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<WallTime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<WallTime>,
    /// The mesh and the tenants in which the person did or had anything.
    places: Vec<PlaceHistory>,
    /// Everything that could not be read.
    unread: Vec<Gap>,
    /// Tenants that this key may not read.
    hidden: BTreeSet<String>,
}

/// What a person did in the mesh or in a tenant.
#[derive(Debug, Serialize)]
struct PlaceHistory {
    document: DocumentId,
    /// The name of the mesh or tenant.
    place: String,
    /// The person's present rights.
    rights: Vec<Right>,
    /// The roots for which the person, or someone of the same name, is a recovery holder.
    recovery_holder_of: BTreeSet<RootId>,
    /// How the person got and lost rights.
    about: Vec<SignedStatement>,
    signed: Vec<SignedStatement>,
    /// Rights that the person gave to others, and that they still have.
    gave: Vec<GivenRight>,
    machines: Vec<LaunchedMachine>,
    /// Keys that the person could have known.
    keys: Vec<KnownKey>,
}

/// A statement with its effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct SignedStatement {
    statement: StatementId,
    /// The time of signing, by the author's clock.
    time: WallTime,
    kind: &'static str,
    what: String,
    by: PrincipalId,
    by_name: String,
    state: String,
}

impl SignedStatement {
    fn of(document: &Document, statement: &CheckedStatement, names: &Names) -> Self {
        let (id, by) = (statement.id(), statement.author());
        Self {
            statement: id,
            time: statement.time(),
            kind: statement.body().map_or("unknown", Body::kind),
            what: describe(document, &id, names),
            by,
            by_name: names.name(&by),
            state: state_of(document, &id),
        }
    }
}

/// A right that a person gave to another one, who still has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct GivenRight {
    pub statement: StatementId,
    pub to: PrincipalId,
    pub name: String,
    pub what: String,
    /// True if no one else agreed to it.
    pub is_alone: bool,
}

/// Returns the person to whom a statement gives rights.
fn empowered(body: &Body) -> Option<Person> {
    let person = |principal: &PrincipalId, name: &String| Person { principal: *principal, name: name.clone() };
    match body {
        Body::AddAdmin(new) => Some(new.clone()),
        Body::Grant(new) => Some(person(&new.principal, &new.name)),
        Body::Delegate(new) => Some(person(&new.principal, &new.name)),
        Body::AssignRoles(new) => Some(person(&new.principal, &new.name)),
        _ => None,
    }
}

/// Returns true if a statement gives rights to a person or takes them away.
fn is_about(body: &Body, who: &PrincipalId) -> bool {
    let names = |people: &[Person]| people.iter().any(|person| person.principal == *who);
    match body {
        Body::MeshGenesis(genesis) => names(&genesis.founders),
        Body::TenantGenesis(genesis) => names(&genesis.admins),
        Body::RemoveAdmin(gone) | Body::SuspendAdmin(gone) | Body::LiftSuspension(gone) => gone == who,
        Body::RevokeGrant(gone) => gone.principal == *who,
        body => empowered(body).is_some_and(|person| person.principal == *who),
    }
}

/// Returns the rights that a person gave to others, and that they still have.
pub(crate) fn given_rights(document: &Document, who: &PrincipalId, names: &Names) -> Vec<GivenRight> {
    let (graph, authority) = (document.graph(), Authority::made(document.graph(), document.judgement()));
    let still_has = |statement: &CheckedStatement, body: &Body, to: &PrincipalId| match document.tenant() {
        Some(tenant) => tenant.follows_from(statement.id(), body) == Some(true),
        None => document.mesh().is_some_and(|mesh| mesh.admins.contains_key(to)),
    };
    let given = graph.frame().iter().filter_map(|index| {
        let statement = &graph.entries()[*index].statement;
        let body = statement.body().filter(|_| statement.author() == *who && authority.is_effective(*index))?;
        let Person { principal: to, name } = empowered(body).filter(|person| person.principal != *who)?;
        still_has(statement, body, &to).then(|| GivenRight {
            statement: statement.id(),
            to,
            name,
            what: describe(document, &statement.id(), names),
            is_alone: authority.support(*index).persons.iter().all(|supporter| supporter == who),
        })
    });
    given.collect()
}

impl PlaceHistory {
    fn of(document: &Document, names: &Names, subject: &Subject, covers: impl Fn(WallTime) -> bool) -> Self {
        let statements = || document.graph().entries().iter().map(|entry| &entry.statement);
        let listed = |is_meant: &dyn Fn(&CheckedStatement, &PrincipalId) -> bool| -> Vec<SignedStatement> {
            let Some(who) = &subject.principal else { return Vec::new() };
            let meant = statements().filter(|statement| covers(statement.time()) && is_meant(statement, who));
            let mut found: Vec<_> = meant.map(|statement| SignedStatement::of(document, statement, names)).collect();
            found.sort_by_key(|found| (found.time, found.statement));
            found
        };
        let concerns = |statement: &CheckedStatement, who: &PrincipalId| {
            statement.author() != *who && statement.body().is_some_and(|body| is_about(body, who))
        };
        Self {
            document: document.id(),
            place: name_of(document),
            rights: subject.principal.iter().flat_map(|who| rights::in_document(document, who)).collect(),
            recovery_holder_of: document.tenant().map(|tenant| subject.recovery_keys(tenant)).unwrap_or_default(),
            about: listed(&concerns),
            signed: listed(&|statement, who| statement.author() == *who),
            gave: subject.principal.iter().flat_map(|who| given_rights(document, who, names)).collect(),
            machines: Vec::new(),
            keys: Vec::new(),
        }
    }

    fn is_empty(&self) -> bool {
        let Self { rights, recovery_holder_of, about, signed, gave, machines, keys, .. } = self;
        let statements = about.is_empty() && signed.is_empty() && gave.is_empty();
        statements && rights.is_empty() && recovery_holder_of.is_empty() && machines.is_empty() && keys.is_empty()
    }

    fn text(&self, name: &str, view: &View) -> String {
        let mut parts = vec![format!("{}:", self.place)];
        let rights: Vec<String> = self.rights.iter().map(|right| right.what().to_owned()).collect();
        parts.push(format!("  rights now: {}", list_words(&rights)));
        let roots: Vec<String> = self.recovery_holder_of.iter().map(ToString::to_string).collect();
        if !roots.is_empty() {
            parts.push(format!("  recovery holder of root {}", list_words(&roots)));
        }
        let mut add = |title: String, table: &[Vec<String>], columns: &[&str]| {
            if table.is_empty() {
                return;
            }
            let mut shown = Table::with_titles(columns.iter().map(|title| (*title).to_owned()).collect());
            table.iter().skip(table.len().saturating_sub(MAX_ROWS)).for_each(|row| shown.row(row.iter().cloned()));
            parts.extend([String::new(), title, shown.text(view, "")]);
            if table.len() > MAX_ROWS {
                parts.push(format!("and {} before these; --json lists all", table.len() - MAX_ROWS));
            }
        };
        let by_others =
            self.about.iter().map(|it| vec![moment(it.time), it.what.clone(), it.by_name.clone(), it.state.clone()]);
        add(
            format!("rights of {name}, as others changed them"),
            &by_others.collect::<Vec<_>>(),
            &["TIME", "CHANGE", "BY", "STATE"],
        );
        let signed = self.signed.iter().map(|it| vec![moment(it.time), it.what.clone(), it.state.clone()]);
        add(
            format!("signed by {name}; times are as signed"),
            &signed.collect::<Vec<_>>(),
            &["TIME", "CHANGE", "STATE"],
        );
        let gave =
            self.gave.iter().map(|it| vec![it.what.clone(), if it.is_alone { "no one" } else { "others" }.to_owned()]);
        add(format!("rights that others still have from {name}"), &gave.collect::<Vec<_>>(), &["RIGHT", "ALSO AGREED"]);
        let machines = self.machines.iter().map(|it| {
            let access = if it.has_access { "yes" } else { "no" };
            vec![it.instance.clone(), it.launched_by.clone(), moment(it.enrolled), access.to_owned()]
        });
        add(
            format!("machines launched by {name}"),
            &machines.collect::<Vec<_>>(),
            &["INSTANCE", "LAUNCHED AS", "ENROLLED", "ACCESS"],
        );
        let keys = self.keys.iter().map(|it| {
            let state = if it.is_newest { "in use" } else { "replaced" };
            vec![it.path.clone(), state.to_owned(), it.reasons()]
        });
        add(
            format!("keys that {name} could have known"),
            &keys.collect::<Vec<_>>(),
            &["KEY", "VERSION", "BECAUSE THEY"],
        );
        parts.join("\n")
    }
}

impl Render for PersonHistory {
    fn text(&self, view: &View) -> String {
        let Self { subject, places, unread, hidden, .. } = self;
        let name = printable(&subject.name());
        let names: Vec<String> = subject.names.iter().cloned().collect();
        let id = subject.principal.map_or_else(|| "no key that signs".to_owned(), |who| who.to_string());
        let mut parts = vec![format!("{}: {id}", list_words(&names))];
        parts.extend(places.iter().map(|place| place.text(&name, view)));
        if places.is_empty() {
            parts.push("nothing in the documents that could be read".to_owned());
        }
        let missing = rights::gaps(unread, hidden).collect::<Vec<_>>().join("\n");
        parts.extend((!missing.is_empty()).then_some(missing));
        parts.join("\n\n")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{KeyState, NewRoles, Role, Scope};
    use keymesh_wire::ids::{KeyId, VersionId};

    use super::*;
    use crate::person::known_keys::Knowledge;
    use crate::session::author::with_former;
    use crate::testing::document::{TestDocument, key_of, person};
    use crate::testing::golden::assert_matches;

    #[test]
    fn a_removed_admin_with_everything_that_it_did() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        let keyring = tenant.keyring();
        tenant.key("bob", keyring, "web");
        let Person { principal, name } = person("thief");
        let (scope, roles) = (Scope::Tenant, vec![Role::Auditor]);
        tenant.sign("bob", &Body::AssignRoles(NewRoles { principal, name, scope, roles, until: None }));
        tenant.make_block();
        let removal = tenant.sign("ann", &Body::RemoveAdmin(key_of("bob").principal()));
        tenant.sign("cem", &Body::Endorse(removal));
        let subject = Subject {
            principal: Some(key_of("bob").principal()),
            names: BTreeSet::from(["bob".to_owned()]),
            called: None,
        };
        let names = with_former(Names::default(), &tenant.document);
        let mut history = PlaceHistory::of(&tenant.document, &names, &subject, |_| true);
        history.keys = known_keys(tenant.state(), &key_of("bob").principal(), &[], &[], |_| true);
        assert_eq!((history.gave.len(), history.gave[0].is_alone), (1, true));
        assert_eq!((history.signed.len(), history.keys.len()), (2, 1));
        let later = |time: WallTime| time > WallTime(1);
        let subject = Subject { principal: Some(key_of("dan").principal()), names: BTreeSet::new(), called: None };
        assert!(PlaceHistory::of(&tenant.document, &names, &subject, later).is_empty());
    }

    #[test]
    fn a_history() {
        let [eve, ann] = [10, 11].map(|byte| PrincipalId::from_bytes([byte; 32]));
        let signed = |byte, what: &str, by, by_name: &str| SignedStatement {
            statement: StatementId::from_bytes([byte; 32]),
            time: WallTime(1_790_000_000_000),
            kind: "remove-admin",
            what: what.into(),
            by,
            by_name: by_name.into(),
            state: "in effect".into(),
        };
        let key = KnownKey {
            versions: Vec::new(),
            key: KeyId::from_bytes([7; 32]),
            path: "payments/disks/web".into(),
            state: KeyState::Active,
            version: VersionId::from_bytes([8; 16]),
            is_newest: true,
            because: BTreeSet::from([Knowledge::Created, Knowledge::OpenedGeneration { generation: 2 }]),
        };
        let given = GivenRight {
            statement: StatementId::from_bytes([4; 32]),
            to: ann,
            name: "helper".into(),
            what: "make helper auditor in /".into(),
            is_alone: true,
        };
        let place = PlaceHistory {
            document: DocumentId::from_bytes([9; 32]),
            place: "tenant acme".into(),
            rights: Vec::new(),
            recovery_holder_of: BTreeSet::new(),
            about: vec![signed(5, "remove admin eve", ann, "ann")],
            signed: vec![signed(6, "create key payments/disks/web", eve, "eve")],
            gave: vec![given],
            machines: Vec::new(),
            keys: vec![key],
        };
        let subject = Subject { principal: Some(eve), names: BTreeSet::from(["eve".to_owned()]), called: None };
        let hidden = BTreeSet::from(["tenant other".to_owned()]);
        let (places, unread) = (vec![place], Vec::new());
        assert_matches("person-history", &PersonHistory { subject, since: None, until: None, places, unread, hidden });
    }
}
