//! Finds the person whom the user named, who may have lost all rights, and the recovery keys under the person's names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use keymesh_mesh::state::TenantState;
use keymesh_wire::ids::{PrincipalId, RootId};
use keymesh_wire::text::trim_copied;
use serde::Serialize;

use crate::error::AdminError;
use crate::session::change_set::name_of;
use crate::session::places::Places;
use crate::session::{author, signer};
use crate::text::ids::short;

/// A person, as the documents know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Subject {
    /// The key that signs. Recovery holders need none.
    pub principal: Option<PrincipalId>,
    /// All names that documents ever gave to this key.
    pub names: BTreeSet<String>,
    /// The name by which the user found it.
    #[serde(skip)]
    pub called: Option<String>,
}

impl Subject {
    /// Finds a person by key file, by id, or by a name that any document gave to a key.
    ///
    /// # Errors
    /// `ErrorKind::NotFound`, and `ErrorKind::Ambiguous` if several keys had the name.
    pub fn find(places: &Places, text: &str) -> Result<Self, AdminError> {
        if Path::new(text).is_file() {
            return Ok(Self::of(places, signer::whose(Path::new(text))?.1));
        }
        let text = trim_copied(text);
        let called = places.read.iter().flat_map(|place| {
            let place_name = name_of(place.document());
            author::called(place.document(), text).into_keys().map(move |who| (who, place_name.clone()))
        });
        let mut found: BTreeMap<PrincipalId, Vec<String>> = BTreeMap::new();
        for (who, place) in called {
            found.entry(who).or_default().push(place);
        }
        let keys: Vec<PrincipalId> = found.keys().copied().collect();
        match (keys.as_slice(), text.parse()) {
            ([one], _) => {
                let found = Self::of(places, *one);
                Ok(Self { called: found.names.get(text).cloned(), ..found })
            }
            // A key without any right can still have signed something.
            ([], Ok(id)) => Ok(Self::of(places, id)),
            ([], Err(_)) => {
                let subject = Self { principal: None, names: BTreeSet::from([text.to_owned()]), called: None };
                let is_holder = |tenant: &TenantState| !subject.recovery_keys(tenant).is_empty();
                if places.read.iter().filter_map(|place| place.document().tenant()).any(is_holder) {
                    return Ok(subject);
                }
                let missing = AdminError::not_found("person", text, "the history of the documents that could be read")
                    .hint("give a name, the id (who_…) or a key file");
                Err(places.gaps().iter().fold(missing, AdminError::hint))
            }
            _ => {
                let ids = found.iter().map(|(who, places)| format!("{who} in {}", places.join(", "))).collect();
                Err(AdminError::ambiguous("person", text, ids))
            }
        }
    }

    fn of(places: &Places, who: PrincipalId) -> Self {
        let names = places.read.iter().flat_map(|place| author::names_of(place.document(), &who)).collect();
        Self { principal: Some(who), names, called: None }
    }

    /// Returns the roots of a tenant for which a recovery holder has one of the person's names. Holders have keys of their
    /// own, so the name is the only link.
    pub(crate) fn recovery_keys(&self, tenant: &TenantState) -> BTreeSet<RootId> {
        let sets = tenant.recovery_sets.values().map(|set| &set.holders);
        let named = sets.filter(|set| set.holders.iter().any(|holder| self.names.contains(&holder.name)));
        named.map(|set| set.root).collect()
    }

    /// Returns a name for messages.
    pub fn name(&self) -> String {
        let id = || self.principal.map(|who| short(&who)).unwrap_or_default();
        self.called.clone().or_else(|| self.names.first().cloned()).unwrap_or_else(id)
    }

    /// Returns the shortest text by which other commands find exactly this person.
    pub fn argument(&self) -> String {
        self.principal.map_or_else(|| self.name(), |who| who.to_string())
    }
}
