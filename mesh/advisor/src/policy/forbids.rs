//! The forbids that a new policy removes or changes.

use std::collections::BTreeSet;

use cedar_policy::Effect;
use keymesh_mesh::policy::Policy;

/// Returns the forbids of `old` that `new` lacks, in canonical form. These are the ones that replacing `old` by `new`
/// weakens. A reworded forbid is included even if it now forbids more, because only a reader can judge that.
pub fn weakens(old: &Policy, new: &Policy) -> Vec<String> {
    forbids(old).difference(&forbids(new)).cloned().collect()
}

/// Returns the forbids of a policy, each in a canonical form without layout, comments and annotations.
fn forbids(policy: &Policy) -> BTreeSet<String> {
    policy.policies().filter(|rule| rule.effect() == Effect::Forbid).map(canonical).collect()
}

pub(super) fn canonical(policy: &cedar_policy::Policy) -> String {
    let bare = policy.to_json().ok().and_then(|mut json| {
        json.as_object_mut()?.remove("annotations");
        cedar_policy::Policy::from_json(None, json).ok()
    });
    // A policy that cannot be converted is compared as written. At worst, this reports more forbids as weakened.
    bare.map_or_else(|| policy.to_string(), |bare| bare.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Policy {
        Policy::parse(text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    #[test]
    fn weakens_reports_changed_forbids_but_ignores_layout() {
        let old = parse(
            "@id(\"a\") forbid(principal, action, resource) when { context.zone == \"x\" }; permit(principal, action, resource);",
        );
        let same = parse("forbid ( principal,action,resource )\n// why\nwhen{context.zone==\"x\"};");
        assert_eq!(weakens(&old, &same), Vec::<String>::new());
        let narrower =
            parse("forbid(principal, action, resource) when { context.zone == \"x\" && context.image == \"y\" };");
        let lost = weakens(&old, &narrower);
        assert_eq!(lost.len(), 1);
        assert!(lost[0].contains("forbid") && lost[0].contains("\"x\""), "{lost:?}");
        assert_eq!(forbids(&old).len(), 1);
        assert_eq!(weakens(&parse("permit(principal, action, resource);"), &parse("")), Vec::<String>::new());
    }
}
