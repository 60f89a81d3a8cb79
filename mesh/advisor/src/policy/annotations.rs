//! Annotations on permits: `@shared`, and those that set what happens when an agent's access ends:
//!
//! ```cedar
//! @when_revoked("close") @offline_grace("12h")
//! permit (principal, action == Action::"release", resource);
//! ```
//!
//! Cedar gives annotations no meaning and accepts any, and so do nodes of earlier versions. Stored policies are
//! therefore read leniently: an invalid value counts as absent. A new policy must pass [`check`] before it is signed.

use cedar_policy::Effect;
use keymesh_mesh::policy::{Policy, PolicyError, SHARED, locate};
use keymesh_wire::duration;
use keymesh_wire::right::{MIN_GRACE, OFFLINE_GRACE, WHEN_REVOKED, WhenRevoked};
use keymesh_wire::spelling::nearest;

/// Checks the annotations of a policy that is about to be signed. `policy` was parsed from `text`.
///
/// # Errors
/// [`PolicyError::Annotation`], with the correct spelling, for the first annotation that would not have the effect that
/// it seems to have.
pub fn check(text: &str, policy: &Policy) -> Result<(), PolicyError> {
    let wrong = policy.policies().flat_map(|rule| {
        let source = rule.to_cedar().and_then(|source| text.find(&source)).unwrap_or_default();
        rule.annotations().filter_map(move |(name, value)| {
            let message = mistake(rule.effect(), name, value)?;
            let place = text[source..].find(&format!("@{name}")).unwrap_or_default();
            Some((source + place, name.to_owned(), message))
        })
    });
    match wrong.min() {
        None => Ok(()),
        Some((at, name, message)) => {
            let (line, column) = locate(text, at);
            Err(PolicyError::Annotation { line, column, name, message })
        }
    }
}

/// Returns the problem of an annotation, if any. Annotations of other programs are ignored.
fn mistake(effect: Effect, name: &str, value: &str) -> Option<String> {
    let problem = match name {
        WHEN_REVOKED => value.parse::<WhenRevoked>().err().map(|error| {
            let near = nearest(value, WhenRevoked::ALL.map(WhenRevoked::name));
            let near = near.map_or_else(String::new, |near| format!("; did you mean `{near}`?"));
            format!("`{value}` is not an action; {error}{near}")
        }),
        OFFLINE_GRACE => match duration::parse_for_policy(value) {
            Err(error) => Some(error.to_string()),
            Ok(grace) if grace < MIN_GRACE => Some(
                "agents renew their access once a minute, so the grace period must be at least 5 minutes".to_owned(),
            ),
            Ok(_) => None,
        },
        SHARED if effect == Effect::Forbid => return Some("it belongs on a permit".to_owned()),
        SHARED => (!value.is_empty()).then(|| format!("it takes no value; write `@{SHARED}`, or leave it out")),
        _ => {
            let near = nearest(name, [WHEN_REVOKED, OFFLINE_GRACE, SHARED])?;
            return Some(format!("there is no such annotation; did you mean `@{near}`?"));
        }
    };
    let misplaced = || "it belongs on a permit, because a forbid grants no access that could end".to_owned();
    problem.or_else(|| (effect == Effect::Forbid).then(misplaced))
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    fn refusal(text: &str) -> String {
        let policy = Policy::parse(text).unwrap_or_else(|error| panic!("every node accepts it: {error}: {text}"));
        check(text, &policy).expect_err(text).to_string()
    }

    #[test]
    fn a_misspelt_annotation_is_refused_with_a_correction() {
        let close = refusal(
            "@id(\"a\")\npermit(principal, action, resource);\n@when_revoked(\"clsoe\")\npermit(principal, action, resource);",
        );
        let permit = |annotation: &str| refusal(&format!("{annotation} permit(principal, action, resource);"));
        assert_snapshot!(
            "misspelt-annotations",
            close,
            permit("@when_revoked(\"power off\")"),
            permit("@when_revoked"),
            permit("@offline_grace(\"half a day\")"),
            permit("@offline_grace(\"1w\")"),
            permit("@offline_grace(\"30s\")"),
            permit("@when_revokd(\"close\")"),
            permit("@offlinegrace(\"1h\")"),
            refusal("@when_revoked(\"close\") forbid(principal, action, resource);")
        );
    }

    #[test]
    fn correct_and_foreign_annotations_pass() {
        let text = "@id(\"x\") @description(\"any\") @when_revoked(\"suspend\") @offline_grace(\"1h30m\")\n\
                    permit(principal, action, resource); @owner(\"ann\") forbid(principal, action, resource);";
        assert_eq!(check(text, &Policy::parse(text).expect("a policy")), Ok(()));
    }
}
