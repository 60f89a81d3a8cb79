//! The reasons for refusals, in sentences for the owner of a machine.

use keymesh_advisor::words::shorten_ids;
use keymesh_wire::reason::texts;

use crate::doors::console::parts::capitalised;
use crate::node::audit_search::newest::Decided;

/// Why a request was refused, and what would change that.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Explanation {
    pub(super) why: String,
    pub(super) remedy: String,
}

/// Explains a refusal. Quotes a reason that this version does not know.
pub(super) fn explain(decided: &Decided) -> Option<Explanation> {
    let text = decided.refusal.as_deref()?;
    let Some(reason) = decided.cause() else {
        let why = format!("The node says: {}", shorten_ids(text));
        return Some(Explanation { why, remedy: "Ask an admin.".to_owned() });
    };
    let lost = if texts::is_renewal(text) { "The machine lost its right to a key that it has. " } else { "" };
    let end = texts::details(text).map_or_else(|| ".".to_owned(), |details| format!(": {}", shorten_ids(details)));
    let why = format!("{lost}{}{end}", capitalised(reason.problem()));
    Some(Explanation { why, remedy: capitalised(reason.remedy()) + "." })
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::reason::Reason;

    use super::*;

    fn explained(code: Option<&str>, text: &str) -> String {
        let (refusal, reason_code) = (Some(text.to_owned()), code.map(str::to_owned));
        let Explanation { why, remedy } =
            explain(&Decided { refusal, reason_code, ..Decided::default() }).expect("a refusal");
        format!("{why} | {remedy}")
    }

    #[test]
    fn a_refusal_is_explained_with_its_details_and_an_unknown_one_is_quoted() {
        let texts = [
            "no such key",
            "renewal refused: no such key",
            "revoked by stm_02020202: stolen: see ticket 7",
            "revoked by stm_02020202: ",
            "the key is compromised",
            "1 of 2 approvals; nothing permits: no permit of 0a applies",
            "the client's session has ended",
            "the moon is full",
        ];
        assert_snapshot!("explained-refusals", texts.map(|text| explained(None, text)).join("\n"));
    }

    #[test]
    fn the_code_selects_the_explanation() {
        assert_eq!(explained(Some(Reason::NoKey.code()), "other words"), explained(None, "no such key"));
        assert!(explained(Some("of-a-later-version"), "no such key").starts_with("The node says: no such key"));
    }
}
