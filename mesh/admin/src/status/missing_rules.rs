//! Lists the rules that an upgrade would give to the mesh and its tenants.

use keymesh_advisor::conditions::rules::RULES;
use keymesh_wire::suite::Level;

use crate::text::format::abridged;

/// Returns one line for each rule that is missing at these levels, with the documents that lack it.
pub(super) fn describe(mesh: Option<Level>, tenants: &[(&str, Level)]) -> Vec<String> {
    let lines = RULES.iter().filter_map(|described| {
        let needed = described.rule.level();
        let mesh = mesh.filter(|_| described.concerns_mesh).map(|level| ("the mesh", level));
        let lacking = mesh.iter().chain(tenants).filter(|(_, level)| *level < needed);
        let names: Vec<String> = lacking.map(|(name, _)| (*name).to_owned()).collect();
        (!names.is_empty()).then(|| format!("missing rule in {}: {}", abridged(&names), described.sentence))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::suite::LEVEL;

    use super::*;

    #[test]
    fn only_the_missing_rules_of_each_document_are_listed() {
        assert!(describe(None, &[("acme", LEVEL)]).is_empty());
        let lines = describe(Some(Level(5)), &[("acme", Level(5)), ("lab", Level(4))]);
        let lacking = |rule: &str| {
            let line = lines.iter().find(|line| line.contains(rule));
            ["the mesh", "acme", "lab"].map(|name| line.is_some_and(|line| line.contains(name)))
        };
        assert_eq!(lacking("quantum"), [false, false, false]);
        assert_eq!(lacking("custodians undo"), [false, false, true]);
        assert_eq!(lacking("new agent"), [false, true, true]);
        assert_eq!(lacking("under a restore"), [true, true, true]);
    }
}
