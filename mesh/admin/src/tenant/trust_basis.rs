//! Finds decisions that the current admins do not support.

use keymesh_advisor::trust_basis::{TrustBasis, trust_bases};
use keymesh_mesh::state::Document;
use serde::Serialize;

use crate::report::proposal::summary::describe;
use crate::session::change_set::name_of;
use crate::text::Render;
use crate::text::format::{count, list_words};
use crate::text::names::Names;
use crate::text::view::View;

/// The result of `keymesh tenant check`.
#[derive(Debug, Serialize)]
pub struct TrustBasisReport {
    /// The number of decisions.
    checked: usize,
    /// Those with a weak basis.
    found: Vec<WeakDecision>,
    /// The document's name.
    #[serde(skip)]
    place: String,
}

/// A decision that the current admins do not support.
#[derive(Debug, Serialize)]
struct WeakDecision {
    #[serde(flatten)]
    basis: TrustBasis,
    /// The decision in words.
    what: String,
    #[serde(skip)]
    reasons: Vec<String>,
}

impl TrustBasisReport {
    /// Checks all decisions of a document.
    pub fn of(document: &Document, names: &Names) -> Self {
        let all = trust_bases(document);
        let checked = all.len();
        let weak = |basis: TrustBasis| WeakDecision {
            what: describe(document, &basis.statement, names),
            reasons: reasons(&basis, names),
            basis,
        };
        let found = all.into_iter().filter(|basis| !basis.is_sound()).map(weak).collect();
        Self { checked, found, place: name_of(document) }
    }
}

impl Render for TrustBasisReport {
    fn text(&self, _: &View) -> String {
        if self.found.is_empty() {
            let decided = match self.checked {
                0 => "no decisions yet".to_owned(),
                many => format!("the current admins support {}", count(many, "decision")),
            };
            return format!("{}: {decided}", self.place);
        }
        let line = |weak: &WeakDecision| {
            format!("{}  {}\n    {}", weak.basis.statement, weak.what, weak.reasons.join("\n    "))
        };
        let mut lines: Vec<String> = self.found.iter().map(line).collect();
        if self.found.iter().all(|weak| weak.basis.apart == 0 && !weak.basis.former.is_empty()) {
            lines.push("These decisions stay in effect. Such a list is normal after admins have left, but the check cannot know \
                 whether their keys were misused.".to_owned());
        }
        lines.push(
            "If a decision is right, have other admins approve it: keymesh approve ID --as KEYFILE. If it is wrong, \
             revert it."
                .to_owned(),
        );
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.found.is_empty()
    }
}

fn reasons(weak: &TrustBasis, names: &Names) -> Vec<String> {
    let mut reasons = Vec::new();
    if weak.present.len() < weak.needed {
        let present = match weak.present.as_slice() {
            [] => "no current admin supports it".to_owned(),
            [one] => format!("only {} supports it", names.name(one)),
            several => format!("only {} support it", list_words(&names.list(several))),
        };
        let former = match weak.former.as_slice() {
            [] => String::new(),
            former => format!("; {} also agreed, but lost the right since", list_words(&names.list(former))),
        };
        reasons.push(format!("{present}{former}. It now needs {}", count(weak.needed, "admin")));
    }
    if weak.apart > 0 {
        reasons.push(format!(
            "it was signed more than an hour before or after {}, and neither refers to the other. The network was \
             partitioned, or an old key was used",
            count(weak.apart, "other statement")
        ));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::Body;
    use keymesh_wire::ids::{PrincipalId, StatementId};

    use super::*;
    use crate::testing::document::{TestDocument, key_of, person};
    use crate::testing::golden::assert_matches;

    #[test]
    fn a_denial_keeps_the_support_of_its_author_after_a_month() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        tenant.sign("ann", &Body::SuspendAdmin(key_of("cem").principal()));
        tenant.make_block();
        let later = 40 * 24 * 60 * 60 * 1000;
        tenant.sign_at("ann", later, &Body::AddAdmin(person("dan")));
        tenant.make_block_at(later);
        let report = TrustBasisReport::of(&tenant.document, &Names::default());
        assert!(report.checked > 0 && !report.is_bad(), "{report:?}");
    }

    #[test]
    fn decisions() {
        let (ann, bob) = (PrincipalId::from_bytes([10; 32]), PrincipalId::from_bytes([11; 32]));
        let names = Names::default().with(ann, "ann".into()).with(bob, "bob".into());
        let statement = StatementId::from_bytes([5; 32]);
        let basis =
            TrustBasis { statement, kind: "add-admin", present: vec![ann], former: vec![bob], needed: 2, apart: 1 };
        let weak = WeakDecision { reasons: reasons(&basis, &names), basis, what: "adds admin cal".into() };
        let mut report = TrustBasisReport { checked: 3, found: vec![weak], place: "tenant acme".into() };
        assert!(report.is_bad());
        assert_matches("tenant-check-weak", &report);
        report.found[0].basis.apart = 0;
        let text = report.text(&View { width: None, detail: crate::text::view::Detail::Summary });
        assert!(report.is_bad() && text.contains("normal after admins have left"), "{text}");
        report.found.clear();
        assert!(!report.is_bad());
        assert_matches("tenant-check", &report);
    }
}
