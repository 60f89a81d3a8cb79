//! What `keymesh person revoke` did, what waits for whom, and what remains.

use std::collections::BTreeSet;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId};
use serde::Serialize;

use super::ending::admins_of;
use super::known_versions::{self, KnownVersion};
use super::next_steps::NextStep;
use crate::key::rotate::RotationReport;
use crate::person::rights::gaps;
use crate::person::subject::Subject;
use crate::report::outcome::StatementStatus;
use crate::report::pending::Gap;
use crate::session::change_set::{name_of, status_of};
use crate::session::places::Place;
use crate::text::Render;
use crate::text::format::{count, indent, list_words, printable};
use crate::text::names::Names;
use crate::text::table::TERMINAL_WIDTH;
use crate::text::view::{Detail, View};

/// The result of `keymesh person revoke`.
#[derive(Debug, Serialize)]
pub struct RevokedPerson {
    #[serde(flatten)]
    pub subject: Subject,
    pub dry_run: bool,
    /// True if nothing is left to do in the documents that the caller may read.
    pub complete: bool,
    pub places: Vec<PlaceOutcome>,
    /// What remains for every person who had rights.
    pub next: Vec<NextStep>,
    /// Everything that could not be read.
    pub unread: Vec<Gap>,
    /// Tenants that this key may not read.
    pub hidden: BTreeSet<String>,
}

/// What ended in the mesh or a tenant.
#[derive(Debug, Default, Serialize)]
pub struct PlaceOutcome {
    pub document: Option<DocumentId>,
    /// The name of the mesh or tenant.
    pub place: String,
    /// With `--dry-run`: what the command would do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub planned: Vec<String>,
    pub changes: Vec<ChangedRight>,
    /// Rights that the signer may not end, with whom to ask.
    pub blocked: Vec<String>,
    /// The keys that were rotated.
    pub keys: Option<RotationReport>,
    /// The number of keys that are rotated once the person has no rights.
    pub keys_later: usize,
    /// The paths of the keys that were not rotated, because services may read them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_keys: Vec<String>,
    /// Once the person has no rights: every version that the person could have known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub known_versions: Vec<KnownVersion>,
    /// Why machines may be missing there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What remains here.
    pub next: Vec<NextStep>,
}

/// A statement that ends a right.
#[derive(Debug, Clone, Serialize)]
pub struct ChangedRight {
    pub statement: StatementId,
    pub what: String,
    #[serde(flatten)]
    pub status: StatementStatus,
    /// The admins who can agree to it.
    pub can_agree: Vec<String>,
    /// True if the person who is removed has to agree, because there is only one other admin.
    #[serde(skip)]
    pub needs_person: bool,
}

impl ChangedRight {
    pub fn of(document: &Document, statement: StatementId, what: String, names: &Names) -> Self {
        let status = status_of(document, &statement);
        let pending = Proposal::find(document, &statement).map(|proposal| proposal.support);
        let removed = document.graph().get(&statement).and_then(|statement| match statement.body()? {
            Body::RemoveAdmin(who) => Some(*who),
            _ => None,
        });
        let admins = admins_of(document);
        let needs_person = admins.len() == 2 && removed.is_some_and(|who| admins.contains_key(&who));
        let may_agree = |who: &&PrincipalId| {
            pending.is_some_and(|pending| !pending.persons.contains(who)) && (needs_person || Some(**who) != removed)
        };
        Self { statement, what, status, can_agree: names.sorted(admins.keys().filter(may_agree)), needs_person }
    }

    fn describe(&self) -> String {
        let what = &self.what;
        match &self.status {
            StatementStatus::Effective => format!("{what}: done"),
            StatementStatus::Waits { .. } if self.needs_person => format!(
                "{what}: there are only two, so {} has to agree, too: keymesh approve {}",
                self.can_agree.join(" or "),
                self.statement
            ),
            StatementStatus::Waits { have, required } => {
                let others = match required.saturating_sub(*have) {
                    0 | 1 => self.can_agree.join(" or "),
                    missing => format!("{missing} of {}", list_words(&self.can_agree)),
                };
                format!("{what}: {have} of {required} agreed; waits for {others}")
            }
            StatementStatus::Agreed => format!("{what}: agreed; in effect as soon as enough nodes confirm it"),
            StatementStatus::Void => format!("{what}: not valid"),
        }
    }
}

impl PlaceOutcome {
    pub fn of(place: &Place) -> Self {
        Self { document: Some(place.document().id()), place: name_of(place.document()), ..Self::default() }
    }

    /// Returns true if there was and is nothing to end, whatever remains.
    fn is_idle(&self) -> bool {
        let Self { planned, changes, blocked, keys, keys_later, error, .. } = self;
        let has_rights = !(planned.is_empty() && changes.is_empty() && blocked.is_empty());
        !has_rights && keys.is_none() && *keys_later == 0 && error.is_none() && self.known_versions.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.is_idle() && self.next.is_empty()
    }

    pub fn is_complete(&self) -> bool {
        self.has_ended_all() && self.service_keys.is_empty() && !self.known_versions.iter().any(KnownVersion::is_in_use)
    }

    /// Returns true if only machines can have something left to do.
    fn has_ended_all(&self) -> bool {
        let is_rotated = self.keys.as_ref().is_none_or(RotationReport::is_complete) && self.keys_later == 0;
        let is_ended = self.changes.iter().all(|change| change.status == StatementStatus::Effective);
        is_rotated && is_ended && self.blocked.is_empty() && self.error.is_none()
    }

    pub(crate) fn text(&self, name: &str, view: &View) -> String {
        let mut lines = self.planned.clone();
        lines.extend(self.changes.iter().map(ChangedRight::describe));
        lines.extend(self.blocked.iter().map(|what| format!("NOT ENDED: {what}")));
        lines.extend(self.keys.iter().map(|keys| keys.text(view)));
        if self.keys_later > 0 {
            let keys = count(self.keys_later, "key");
            lines.push(match self.planned.is_empty() && self.changes.is_empty() && self.blocked.is_empty() {
                true => format!("{keys} that {name} could have known would be rotated"),
                false => format!("once {name} has no rights, rotate {keys} that {name} could have known"),
            });
        }
        lines.extend(self.service_keys.iter().map(|path| {
            format!(
                "NOT ROTATED: services may read {path}; when they can change their key, run `keymesh key rotate {path}`, and then \
                 `keymesh-agent key switch` on their machines"
            )
        }));
        lines.extend(known_versions::describe(&self.known_versions, name));
        lines.extend(self.notes.iter().cloned());
        lines.extend(self.error.iter().map(|error| format!("FAILED: {error}")));
        format!("{}:\n{}", self.place, indent(&lines.join("\n")))
    }
}

impl RevokedPerson {
    /// Returns the plan, for the confirmation.
    pub fn plan(&self) -> Vec<String> {
        let (name, view) =
            (self.subject.name(), View { width: TERMINAL_WIDTH.get().copied(), detail: Detail::Summary });
        let title = format!("end all rights of {name} ({}):", self.subject.argument());
        let places = self.places.iter().map(|place| place.text(&name, &view));
        std::iter::once(title).chain(places).flat_map(|text| text.lines().map(printable).collect::<Vec<_>>()).collect()
    }

    /// Returns the people who can agree to what waits.
    fn awaited(&self) -> Vec<String> {
        let waiting = self.places.iter().flat_map(|place| &place.changes).filter(|change| !change.needs_person);
        let waiting = waiting.flat_map(|change| &change.can_agree);
        waiting.cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }
}

impl Render for RevokedPerson {
    fn text(&self, view: &View) -> String {
        let name = self.subject.name();
        let places = self.places.iter().filter(|place| !place.is_idle());
        let mut parts: Vec<String> = places.map(|place| place.text(&name, view)).collect();
        let awaited = self.awaited();
        if !awaited.is_empty() {
            let command = format!("keymesh person revoke {}", self.subject.argument());
            parts.push(format!("To continue, {} runs the same command: {command}", awaited.join(" or ")));
        } else if !self.dry_run && self.unread.is_empty() && self.places.iter().all(PlaceOutcome::has_ended_all)
            || self.places.iter().all(PlaceOutcome::is_idle)
        {
            parts.push(format!("{name} has no rights left in the documents that this key may read"));
        }
        let next: Vec<&NextStep> = self.places.iter().flat_map(|place| &place.next).chain(&self.next).collect();
        if !next.is_empty() {
            parts.push("This command does not end the following:".to_owned());
            parts.extend(next.into_iter().map(NextStep::text));
        }
        parts.extend(gaps(&self.unread, &self.hidden));
        if !self.hidden.is_empty() {
            parts.push("If the person has rights there, their admins have to run the same command".to_owned());
        }
        parts.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.places.iter().any(|place| place.error.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::document::{TestDocument, key_of};
    use crate::testing::golden::assert_matches;

    fn report(places: Vec<PlaceOutcome>) -> RevokedPerson {
        let subject = Subject {
            principal: Some(PrincipalId::from_bytes([10; 32])),
            names: BTreeSet::from(["eve".into()]),
            called: None,
        };
        let (next, unread, hidden) = (Vec::new(), Vec::new(), BTreeSet::new());
        RevokedPerson { subject, dry_run: false, complete: false, places, next, unread, hidden }
    }

    #[test]
    fn ended_rights() {
        let change = |byte, what: &str, status, can_agree: &[&str]| ChangedRight {
            statement: StatementId::from_bytes([byte; 32]),
            what: what.into(),
            status,
            can_agree: can_agree.iter().map(|name| (*name).to_owned()).collect(),
            needs_person: false,
        };
        let waits = StatementStatus::Waits { have: 1, required: 2 };
        let acme = PlaceOutcome {
            place: "tenant acme".into(),
            changes: vec![
                change(5, "remove admin eve", waits, &["bob", "cem"]),
                change(6, "suspend admin eve until then", StatementStatus::Effective, &[]),
            ],
            keys_later: 2,
            next: vec![NextStep {
                what: "Machines keep their keys".into(),
                commands: vec!["keymesh instance list".into()],
            }],
            ..PlaceOutcome::default()
        };
        let mesh = PlaceOutcome {
            place: "mesh demo".into(),
            blocked: vec!["eve is an operator; ask dan".into()],
            ..PlaceOutcome::default()
        };
        let hidden = BTreeSet::from(["tenant other".to_owned()]);
        assert_matches("person-revoke", &RevokedPerson { hidden, ..report(vec![mesh, acme]) });
        assert_matches("person-revoke-complete", &RevokedPerson { complete: true, ..report(Vec::new()) });
    }

    #[test]
    fn a_removal_names_those_who_can_agree() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        let removal = tenant.sign("ann", &Body::RemoveAdmin(key_of("bob").principal()));
        let names = Names::of_admins(&tenant.state().admins);
        let waits = ChangedRight::of(&tenant.document, removal, String::new(), &names);
        assert_eq!(
            (waits.status, waits.can_agree),
            (StatementStatus::Waits { have: 1, required: 2 }, vec!["cem".to_owned()])
        );
    }
}
