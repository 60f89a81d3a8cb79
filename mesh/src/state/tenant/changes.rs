//! Changes of single objects in a tenant's state. They also update the indexes.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId, StatementId};

use super::TenantState;
use super::denials::Denial;
use super::enrolments::Enrolment;
use super::indexes::Indexes;
use super::keys::Key;

impl TenantState {
    /// Returns the changes since the state `before`: ciphertexts of keys and copies of headers that are now needed
    /// (`true`) or no longer needed (`false`). Parts that both states share cost nothing.
    pub(crate) fn wanted_since<'s>(&'s self, before: Option<&'s Self>) -> impl Iterator<Item = (BlobHash, bool)> {
        let Indexes { ciphertexts, headers, .. } = &self.indexes;
        let known = before.map(|before| (before.indexes.ciphertexts.clone(), before.indexes.headers.clone()));
        let known = known.unwrap_or_default();
        let differences = known.0.diff(ciphertexts).chain(known.1.diff(headers));
        let differences = differences.filter_map(|difference| match difference {
            DiffItem::Add(hash, _) => Some((*hash, true)),
            DiffItem::Remove(hash, _) => Some((*hash, ciphertexts.contains_key(hash) || headers.contains_key(hash))),
            DiffItem::Update { .. } => None,
        });
        differences.collect::<Vec<_>>().into_iter()
    }

    /// Returns the copies of headers that were replaced or removed since the state `before`, with their volumes.
    pub(crate) fn replaced_headers_since(&self, before: Option<&Self>) -> Vec<(BlobHash, PrincipalId)> {
        let known = before.map(|before| before.indexes.replaced_headers.clone()).unwrap_or_default();
        let new = known.diff(&self.indexes.replaced_headers).filter_map(|difference| match difference {
            DiffItem::Add(copy, _) | DiffItem::Update { new: (copy, _), .. } => Some(*copy),
            DiffItem::Remove(..) => None,
        });
        new.collect()
    }

    /// Returns the ciphertexts of attributes that nodes must erase since the state `before`, because newer attributes
    /// replaced them.
    pub(crate) fn obsolete_since(&self, before: Option<&Self>) -> BTreeSet<BlobHash> {
        let known = before.map(|before| before.indexes.obsolete.clone()).unwrap_or_default();
        let new = known.diff(&self.indexes.obsolete).filter_map(|difference| match difference {
            DiffItem::Add(hash, _) | DiffItem::Update { new: (hash, _), .. } => Some(*hash),
            DiffItem::Remove(..) => None,
        });
        new.filter(|hash| self.is_obsolete(hash)).collect()
    }

    /// Returns true if nodes must erase this ciphertext of attributes, because newer attributes replaced them.
    pub fn is_obsolete(&self, hash: &BlobHash) -> bool {
        self.indexes.obsolete.contains_key(hash) && !self.wants_blob(hash)
    }

    /// Returns true if both states erase the same keys at the same times.
    pub(crate) fn erases_as(&self, other: &Self) -> bool {
        self.indexes.erasures.ptr_eq(&other.indexes.erasures) || self.indexes.erasures == other.indexes.erasures
    }

    /// Replaces a key, or removes it if `key` is `None`.
    pub fn put_key(&mut self, id: KeyId, key: Option<Key>) {
        let key = key.map(Arc::new);
        if self.keys.get(&id) == key.as_ref() {
            return;
        }
        let before = match &key {
            Some(key) => self.keys.insert(id, key.clone()),
            None => self.keys.remove(&id),
        };
        if let Some(before) = before {
            self.indexes.remove_key(id, &before);
        }
        if let Some(key) = key {
            self.indexes.add_key(id, &key);
        }
    }

    /// Replaces the votes on an instance, or removes them if `enrolment` is `None`.
    pub(super) fn put_enrolment(&mut self, instance: &str, enrolment: Option<Enrolment>) {
        self.indexes.members.replace(instance, self.enrolments.get(instance).map(Arc::as_ref), enrolment.as_ref());
        let before = match enrolment {
            Some(enrolment) => {
                let enrolment = Arc::new(enrolment);
                for claim in &enrolment.claims {
                    self.indexes.agents.insert((claim.agent, instance.to_owned()));
                }
                self.enrolments.insert(instance.to_owned(), enrolment.clone()).map(|before| (before, Some(enrolment)))
            }
            None => self.enrolments.remove(instance).map(|before| (before, None)),
        };
        let Some((before, after)) = before else { return };
        let claimed = |agent: &PrincipalId| {
            after.as_ref().is_some_and(|after| after.claims.iter().any(|claim| claim.agent == *agent))
        };
        for claim in before.claims.iter().filter(|claim| !claimed(&claim.agent)) {
            self.indexes.agents.remove(&(claim.agent, instance.to_owned()));
        }
    }

    /// Replaces a revocation, or removes it if `denial` is `None`.
    pub(super) fn put_denial(&mut self, id: StatementId, denial: Option<Denial>) {
        match denial {
            Some(denial) => {
                self.indexes.denials.insert((denial.subject.clone(), id));
                self.denials.insert(id, Arc::new(denial));
            }
            None => {
                if let Some(before) = self.denials.remove(&id) {
                    self.indexes.denials.remove(&(before.subject.clone(), id));
                }
            }
        }
    }
}
