//! Files with the answers for `keymesh plan`, in TOML.
//!
//! A missing field has the answer that the dialog suggests. An unknown field is an error, because a misspelt wish would
//! otherwise be ignored.

use std::path::Path;

use keymesh_admin::error::AdminError;
use keymesh_admin::text::format::to_json;
use keymesh_advisor::planner::{Answers, Plan, PlanError};
use keymesh_wire::spelling;
use keymesh_wire::text::{self, explain_parse_error, line_of};
use serde_json::{Value, json};
use toml::de::{DeTable, DeValue};

use super::persons::Persons;
use super::questions::{Form, QUESTIONS, Question, Sheet};

/// The maximum size of a file.
const MAX_BYTES: usize = 64 * 1024;

/// Returns answers for three clouds, as an example.
pub(crate) fn example() -> Answers {
    let clouds = ["aws/eu-west-1a", "gcp/europe-west4-b", "azure/westeurope-1"].map(str::to_owned).into();
    Answers { clouds, ..Answers::default() }
}

/// Writes answers as a file, with the question before each.
pub(crate) fn render(answers: &Answers, persons: &Persons) -> String {
    let values = to_json(&Sheet { persons: persons.clone(), mesh: answers.clone() });
    let field = |question: &Question| {
        let choice = match question.form {
            Form::OneOf(_) => format!(" Write {}.", question.form.expected()),
            Form::Text | Form::Number | Form::Zones | Form::Names => String::new(),
        };
        // Valid answers have no characters that TOML and JSON write differently.
        let value = &values[question.field];
        format!("# {}\n# {}{choice}\n{} = {value}\n", question.text, question.explanation, question.field)
    };
    QUESTIONS.iter().map(field).collect::<Vec<_>>().join("\n")
}

/// Reads a file and plans the mesh.
///
/// # Errors
/// With the line and the field of the problem.
pub fn read(path: &Path) -> Result<(Plan, Persons), AdminError> {
    let text = text::read(path, MAX_BYTES)?;
    parse(&text).map_err(|what| AdminError::content(path, "a file of answers", what))
}

fn parse(text: &str) -> Result<(Plan, Persons), String> {
    let table = DeTable::parse(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        format!("line {}: {}", line_of(text, at), explain_parse_error(&error.message().replace('\n', ", "), text, at))
    })?;
    let mut fields: Vec<_> = table.get_ref().iter().collect();
    fields.sort_by_key(|(name, _)| name.span().start);
    let mut answers = Sheet::default();
    for (name, value) in &fields {
        let line = line_of(text, name.span().start);
        let name: &str = name.get_ref();
        let Some(question) = QUESTIONS.iter().find(|question| question.field == name) else {
            let known = QUESTIONS.map(|question| question.field);
            let advice = match spelling::nearest(name, known) {
                Some(field) => format!("did you mean `{field}`?"),
                None => "see `keymesh plan --example`".to_owned(),
            };
            return Err(format!("line {line}: unknown field `{name}`; {advice}"));
        };
        let answered = value_of(question.form, value.get_ref()).and_then(|value| question.answered(&answers, value));
        answers = answered.ok_or_else(|| format!("line {line}: `{name}`: write {}", question.form.expected()))?;
    }
    let given: Vec<&str> = fields.iter().map(|(name, _)| name.get_ref().as_ref()).collect();
    let Sheet { persons, mesh } = answers;
    let planned = Plan::of(&mesh.adapted(&given)).and_then(|plan| {
        persons.check(&plan.answers).map_err(PlanError::Answer)?;
        Ok((plan, persons))
    });
    planned.map_err(|error| {
        let field = match &error {
            PlanError::Answer(error) => error.field,
            PlanError::Impossible { field, .. } => *field,
        };
        match fields.iter().find(|(name, _)| name.get_ref() == field) {
            Some((name, _)) => format!("line {}: {error}", line_of(text, name.span().start)),
            None => error.to_string(),
        }
    })
}

/// Converts a value to the one in [`Answers`], or returns `None` if it has another form.
fn value_of(form: Form, value: &DeValue<'_>) -> Option<Value> {
    match form {
        Form::Text | Form::OneOf(_) => form.read(value.as_str()?),
        Form::Number => {
            let number = value.as_integer().filter(|number| number.radix() == 10)?;
            number.as_str().parse::<u32>().ok().map(|number| json!(number))
        }
        Form::Zones | Form::Names => {
            value.as_array()?.iter().map(|zone| zone.get_ref().as_str().map(|zone| json!(zone))).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(text: &str) -> Result<Plan, String> {
        parse(text).map(|(plan, _)| plan)
    }

    #[test]
    fn the_example_is_valid_and_complete() {
        let text = render(&example(), &Persons::default());
        assert_eq!(plan(&text).expect("valid").answers, example());
        assert_eq!(text.lines().filter(|line| line.contains(" = ")).count(), QUESTIONS.len());
        let short = "clouds = [\"aws/eu-west-1a\", \"gcp/europe-west4-b\", \"azure/westeurope-1\"]";
        assert_eq!(plan(short).expect("valid").answers, example(), "other fields have defaults");
    }

    #[test]
    fn the_meshes_of_the_test_network_are_possible() {
        let plans = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testnet/plans");
        for (file, committees) in [
            ("three-clouds.toml", vec!["3 of aws-1 aws-2 gcp-1 gcp-2 azure-1, faults 1"]),
            ("one-cloud.toml", vec!["2 of aws-1 aws-2 aws-3, faults 0"]),
            ("own-halls.toml", vec!["2 of bank-1 bank-2 bank-3, faults 0"]),
            (
                "service-provider.toml",
                vec!["2 of hoster-1 hoster-2 hoster-3, faults 0", "2 of clinic-1 clinic-2 clinic-3, faults 0"],
            ),
        ] {
            let (plan, _) = read(&plans.join(file)).unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(plan.committees.iter().map(ToString::to_string).collect::<Vec<_>>(), committees);
        }
    }

    #[test]
    fn errors_name_the_line_and_the_field() {
        let clouds = "clouds = [\"aws/a\", \"gcp/a\"]\n";
        for (wrong, expected) in [
            ("admins = 3 4", "line 2: "),
            ("admin = 3", "line 2: unknown field `admin`; did you mean `admins`?"),
            ("weather = 3", "line 2: unknown field `weather`; see `keymesh plan --example`"),
            ("admins = \"3\"", "line 2: `admins`: write a whole number"),
            ("admin_names = [\"ida\"]", "line 2: `admin_names`: write one name for each person, 3"),
            ("admins = 0x3", "line 2: `admins`: write a whole number"),
            ("hardware = \"hms\"", "line 2: `hardware`: write one of none, tpm, hsm"),
            ("own = \"bank/hall-1\"", "line 2: `own`: write a list of zones"),
            ("own = [\"bank\"]", "line 2: `own`: `bank` is no zone"),
            ("# comment\napprovals = 4", "line 3: `approvals`: write a number from 1 to 3"),
            ("releases_survive = \"provider\"", "line 2: `releases_survive`: in these zones, key releases cannot"),
        ] {
            let error = plan(&format!("{clouds}{wrong}\n")).expect_err(wrong);
            assert!(error.starts_with(expected), "{wrong}: {error}");
        }
        assert!(plan("").expect_err("no zones").contains("at least one zone"));
    }

    #[test]
    fn missing_answers_follow_from_the_others() {
        for text in ["clouds = [\"aws/a\", \"gcp/b\"]\nadmins = 1", "own = [\"bank/hall-1\"]\nadmins = 1"] {
            let answers = to_json(&plan(text).expect(text).answers);
            assert_eq!((&answers["approvals"], &answers["releases_survive"]), (&json!(1), &json!("node")), "{text}");
        }
    }
}
