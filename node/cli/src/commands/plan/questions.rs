//! The questions of `keymesh plan`, and the dialog that asks them at a terminal.
//!
//! A file of answers has a field for each question, with the same explanation and the same rules.

use std::io::{self, BufRead, Read as _, Write};

use keymesh_admin::error::AdminError;
use keymesh_admin::text::format::{harmless, to_json};
use keymesh_advisor::planner::{Answers, Plan};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::persons::Persons;

/// The maximum length of a typed answer.
const LINE_BYTES: u64 = 4096;

/// The answers to all questions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sheet {
    #[serde(flatten)]
    pub persons: Persons,
    #[serde(flatten)]
    pub mesh: Answers,
}

/// A question, and the field of [`Sheet`] for its answer.
#[derive(Debug, Clone, Copy)]
pub struct Question {
    pub field: &'static str,
    pub text: &'static str,
    /// A sentence for users who do not know what to answer.
    pub explanation: &'static str,
    pub form: Form,
}

/// The form of an answer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Form {
    Text,
    Number,
    /// A list of zones, possibly empty.
    Zones,
    /// A list of names, possibly empty.
    Names,
    OneOf(&'static [&'static str]),
}

const PARTS: Form = Form::OneOf(&["node", "zone", "provider"]);

/// All questions, in the order of the fields of [`Answers`] and [`Persons`].
pub(crate) static QUESTIONS: [Question; 15] = [
    Question {
        field: "name",
        text: "What is the name of the mesh?",
        explanation: "Its first tenant gets the same name.",
        form: Form::Text,
    },
    Question {
        field: "domain",
        text: "In which domain do the nodes have their names?",
        explanation: "A node with the name aws-1 is then reached as aws-1.keymesh.example.",
        form: Form::Text,
    },
    Question {
        field: "clouds",
        text: "In which zones of clouds do you want nodes?",
        explanation: "Write them as provider/zone; machines get their keys fastest from a node in their own zone.",
        form: Form::Zones,
    },
    Question {
        field: "own",
        text: "In which halls of your own data centres do you want nodes?",
        explanation: "Write them as company/hall; only nodes on your own hardware may open the root key without a provider.",
        form: Form::Zones,
    },
    Question {
        field: "service_provider",
        text: "In which zones does a service provider run nodes for you?",
        explanation: "Its nodes form one committee and yours another, so that neither side opens a key without the other.",
        form: Form::Zones,
    },
    Question {
        field: "machines",
        text: "How many machines request keys?",
        explanation: "This determines how long a restart of all machines takes.",
        form: Form::Number,
    },
    Question {
        field: "keys",
        text: "How many keys are there?",
        explanation: "Every node keeps information about all keys in memory.",
        form: Form::Number,
    },
    Question {
        field: "hardware",
        text: "Which hardware protects the key file of each node?",
        explanation: "Without any, a thief of a node's disk has its share of the root key.",
        form: Form::OneOf(&["none", "tpm", "hsm"]),
    },
    Question {
        field: "admins",
        text: "How many admins are there?",
        explanation: "With fewer than three, one lost key can prevent all further changes of who the admins are.",
        form: Form::Number,
    },
    Question {
        field: "approvals",
        text: "How many admins have to agree to a guarded change?",
        explanation: "Examples of guarded changes are new policies, roles and nodes.",
        form: Form::Number,
    },
    Question {
        field: "dishonest_nodes",
        text: "How many custodians in a committee may be dishonest without being able to hide a revocation?",
        explanation: "Custodians are the nodes with a share of the root key; tolerating a dishonest one takes one or two more.",
        form: Form::Number,
    },
    Question {
        field: "releases_survive",
        text: "What may fail while machines still get their keys?",
        explanation: "Choose any one node, any one zone, or any one provider with all its zones.",
        form: PARTS,
    },
    Question {
        field: "changes_survive",
        text: "What may fail while rights, machines and custodians can still change?",
        explanation: "Changes need more custodians than key releases, because any two decisions have to share an honest one.",
        form: PARTS,
    },
    Question {
        field: "admin_names",
        text: "What are the names of the admins?",
        explanation: "Write them in small letters, and first the one who sets up the mesh; without any, the plan uses ann, bob and cleo.",
        form: Form::Names,
    },
    Question {
        field: "holder_names",
        text: "What are the names of the three recovery holders?",
        explanation: "Each keeps a key offline, and two can recover the root key; without any, the plan uses dan, eve and fay.",
        form: Form::Names,
    },
];

impl Form {
    fn is_zones(self) -> bool {
        matches!(self, Self::Zones)
    }

    /// Describes what to write.
    pub(crate) fn expected(self) -> String {
        match self {
            Self::Text => "a text".to_owned(),
            Self::Number => "a whole number".to_owned(),
            Self::Zones => "a list of zones, such as `aws/eu-west-1a`".to_owned(),
            Self::Names => "a list of names, such as `ann`".to_owned(),
            Self::OneOf(words) => format!("one of {}", words.join(", ")),
        }
    }

    /// Converts a typed answer to the value in [`Answers`], or returns `None` if it has another form.
    pub fn read(self, typed: &str) -> Option<Value> {
        match self {
            Self::Text => Some(json!(typed)),
            Self::Number => typed.parse::<u32>().ok().map(|number| json!(number)),
            Self::Zones | Self::Names if typed.eq_ignore_ascii_case("none") => Some(json!([])),
            Self::Zones | Self::Names => {
                let zones = typed.split([' ', ',', '\t']).filter(|zone| !zone.is_empty());
                Some(zones.collect())
            }
            Self::OneOf(words) => words.iter().find(|word| word.eq_ignore_ascii_case(typed)).map(|word| json!(word)),
        }
    }
}

impl Question {
    /// Returns the answers with another answer to this question. `None` if the value has another form.
    pub(crate) fn answered(&self, answers: &Sheet, value: Value) -> Option<Sheet> {
        let mut fields = to_json(answers);
        fields[self.field] = value;
        serde_json::from_value(fields).ok()
    }

    /// Returns the current answer as a user would type it.
    fn shown(&self, answers: &Sheet) -> String {
        match &to_json(answers)[self.field] {
            Value::String(text) => text.clone(),
            Value::Array(zones) if zones.is_empty() => "none".to_owned(),
            Value::Array(zones) => zones.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" "),
            other => other.to_string(),
        }
    }

    fn is_wish(&self) -> bool {
        matches!(self.field, "releases_survive" | "changes_survive")
    }

    /// Returns the problem with the answer to this question, as far as the later answers do not matter.
    fn problem(&self, answers: &Sheet) -> Option<String> {
        match answers.mesh.check().and_then(|()| answers.persons.check(&answers.mesh)) {
            Err(error) if error.field == self.field => return Some(error.problem),
            Ok(()) | Err(_) => {}
        }
        let planned = self.is_wish().then(|| Plan::of(&answers.mesh));
        planned.and_then(Result::err).map(|error| error.to_string())
    }
}

/// Asks all questions and returns the plan. An empty line accepts the answer in brackets.
///
/// # Errors
/// `ErrorKind::Declined` if the user ends the dialog.
pub fn ask(input: &mut impl BufRead, output: &mut impl Write) -> Result<(Plan, Persons), AdminError> {
    let failed = |source| AdminError::file("the terminal", "use", source);
    let mut answers = Sheet::default();
    let mut place = 0;
    writeln!(output, "Enter accepts the answer in brackets, `back` returns to the last question, and `quit` ends.")
        .map_err(failed)?;
    while let Some(question) = QUESTIONS.get(place) {
        let given: Vec<&str> = QUESTIONS[..place].iter().map(|earlier| earlier.field).collect();
        // The later suggestions depend on the zones and the admins.
        if given.contains(&"admins") {
            answers.mesh = answers.mesh.adapted(&given);
        }
        let typed = ask_one(question, &answers, input, output).map_err(failed)?;
        let answer = match typed.as_deref() {
            None | Some("quit") => return Err(AdminError::declined()),
            Some("back") => {
                place = place.saturating_sub(1);
                continue;
            }
            Some("") => Some(answers.clone()),
            Some(typed) => question.form.read(typed).and_then(|value| question.answered(&answers, value)),
        };
        let problem = match &answer {
            Some(answer) => question.problem(answer),
            None => Some(format!("write {}", question.form.expected())),
        };
        match (problem, answer) {
            (None, Some(answer)) => {
                answers = answer;
                place += 1;
            }
            (problem, answer) => {
                writeln!(output, "{}", harmless(&problem.unwrap_or_default())).map_err(failed)?;
                if let Some(answer) = answer.filter(|answer| question.form.is_zones() && !answer.mesh.has_zones()) {
                    answers = answer;
                    place = QUESTIONS.iter().position(|first| first.form.is_zones()).unwrap_or(place);
                }
            }
        }
    }
    Ok((Plan::of(&answers.mesh).map_err(AdminError::usage)?, answers.persons))
}

/// Asks a question. Returns `None` at the end of the input.
fn ask_one(
    question: &Question,
    answers: &Sheet,
    input: &mut impl BufRead,
    output: &mut impl Write,
) -> io::Result<Option<String>> {
    let Question { text, explanation, form, .. } = question;
    let choice = match form {
        Form::OneOf(words) => format!(" ({})", words.join(", ")),
        Form::Text | Form::Number | Form::Zones | Form::Names => String::new(),
    };
    write!(output, "\n{text}{choice}\n{explanation}\n[{}] ", question.shown(answers))?;
    output.flush()?;
    let mut line = String::new();
    let read = input.take(LINE_BYTES).read_line(&mut line)?;
    Ok((read > 0).then(|| line.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use keymesh_admin::error::ErrorKind;

    use super::*;

    /// Answers the questions with these lines, and gives no names. Returns the result, and what the user saw.
    fn dialog(lines: &str) -> (Result<Plan, AdminError>, String) {
        let mut output = Vec::new();
        let plan = ask(&mut format!("{lines}\n\n").as_bytes(), &mut output).map(|(plan, _)| plan);
        (plan, String::from_utf8(output).expect("text"))
    }

    #[test]
    fn every_field_has_a_question() {
        let fields = to_json(&Sheet::default());
        let fields = fields.as_object().expect("an object");
        assert_eq!(fields.len(), QUESTIONS.len());
        for question in QUESTIONS {
            assert!(fields.contains_key(question.field), "{}", question.field);
            let shown = question.shown(&Sheet::default());
            let value = question.form.read(&shown).expect("a valid answer");
            assert_eq!(question.answered(&Sheet::default(), value), Some(Sheet::default()));
            assert!(question.text.ends_with('?') && question.explanation.ends_with('.'));
        }
    }

    #[test]
    fn only_the_zones_have_to_be_typed() {
        let (plan, _) = dialog(&format!("\n\naws/a gcp/a, azure/a\n{}", "\n".repeat(10)));
        let plan = plan.expect("a plan");
        assert_eq!(plan.committees[0].to_string(), "3 of aws-1 aws-2 gcp-1 gcp-2 azure-1, faults 1");
    }

    #[test]
    fn wrong_answers_are_explained_and_asked_again() {
        // The third line returns to the name.
        let rest = "\n".repeat(8);
        let (plan, shown) = dialog(&format!("Acme\nbeta\nback\ngamma\n\nAWS/a\naws/a\nnone\ngcp/a\n{rest}"));
        assert_eq!(plan.expect("a plan").answers.name, "gamma");
        assert!(shown.contains("`Acme`"), "{shown}");
        assert!(shown.contains("`aws/a`"), "{shown}");
    }

    #[test]
    fn the_suggested_wishes_are_possible() {
        let (plan, shown) = dialog(&format!("\n\naws/a gcp/a\n{}zone\n\n\n", "\n".repeat(8)));
        assert!(shown.contains("[node] `releases_survive`"), "{shown}");
        assert_eq!(plan.expect("a plan").committees[0].to_string(), "3 of aws-1 aws-2 gcp-1 gcp-2, faults 1");
    }

    #[test]
    fn one_cloud_and_one_admin_get_a_plan() {
        let (plan, _) = dialog("\n\naws/a aws/b aws/c\n\n\n\n\nTPM\n1\n\n\n\n\n");
        let Plan { answers, accepted_provider, .. } = plan.expect("a plan");
        assert_eq!((accepted_provider.as_deref(), answers.approvals), (Some("aws"), 1));
        assert_eq!(to_json(&answers)["hardware"], "tpm");
    }

    #[test]
    fn without_any_zone_the_questions_about_zones_begin_again() {
        let (plan, _) = dialog(&format!("{}aws/a{}", "\n".repeat(5), "\n".repeat(11)));
        assert_eq!(plan.expect("a plan").answers.clouds, ["aws/a"]);
    }

    #[test]
    fn names_are_asked_until_each_person_has_a_valid_one() {
        let names = "ida jo\nida jo Kim\nida jo jo\nida, jo, kim\nlu mo safe\nlu mo ned\n";
        let lines = format!("\n\naws/a gcp/a azure/a\n{}{names}", "\n".repeat(10));
        let (plan, persons) = ask(&mut lines.as_bytes(), &mut Vec::new()).expect("a plan");
        assert_eq!(persons.admins(&plan.answers), ["ida", "jo", "kim"]);
        assert_eq!(persons.holders(), ["lu", "mo", "ned"]);
    }

    #[test]
    fn the_dialog_can_be_ended() {
        for lines in ["", "\nquit\n", "acme\n"] {
            assert_eq!(dialog(lines).0.expect_err("ended").kind, ErrorKind::Declined, "{lines:?}");
        }
    }
}
