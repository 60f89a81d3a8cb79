//! The names of the persons in a plan. They change its commands, but not its mesh.

use keymesh_advisor::planner::{AnswerError, Answers};
use keymesh_wire::name;
use serde::{Deserialize, Serialize};

use super::continuous_backups::{SAFE, SPARE};

/// The names in `docs/guide/production.md`.
const ADMINS: [&str; 3] = ["ann", "bob", "cleo"];
const HOLDERS: [&str; 3] = ["dan", "eve", "fay"];
/// The number of holders who can recover the root together.
pub(crate) const HOLDERS_NEEDED: u8 = 2;
/// The operators of a service provider.
pub(crate) const OPERATORS: [&str; 3] = ["operator-1", "operator-2", "operator-3"];

/// The answers about persons. An empty list selects the names of the guide.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Persons {
    admin_names: Vec<String>,
    holder_names: Vec<String>,
}

impl Persons {
    pub(crate) fn admins(&self, answers: &Answers) -> Vec<String> {
        if !self.admin_names.is_empty() {
            return self.admin_names.clone();
        }
        let further = (ADMINS.len() + 1..).map(|number| format!("admin-{number}"));
        ADMINS.map(String::from).into_iter().chain(further).take(answers.admins as usize).collect()
    }

    pub(crate) fn holders(&self) -> [String; 3] {
        self.holder_names.clone().try_into().unwrap_or_else(|_| HOLDERS.map(String::from))
    }

    /// Checks that each person has one valid name, whose files no other key uses.
    pub(crate) fn check(&self, answers: &Answers) -> Result<(), AnswerError> {
        for (field, names, number, taken) in [
            ("admin_names", &self.admin_names, answers.admins as usize, &OPERATORS[..]),
            ("holder_names", &self.holder_names, HOLDERS.len(), &[SAFE, SPARE][..]),
        ] {
            let wrong = |problem| Err(AnswerError { field, problem });
            if !names.is_empty() && names.len() != number {
                return wrong(format!("write one name for each person, {number} in total"));
            }
            for (place, name) in names.iter().enumerate() {
                match name::new_name(name) {
                    Err(error) => return wrong(error.to_string()),
                    Ok(plain) if plain != *name => {
                        return wrong(format!("write `{plain}`, without spaces or quotes around it"));
                    }
                    Ok(_) if names[..place].contains(name) || taken.contains(&name.as_str()) => {
                        return wrong(format!("the plan already uses the name {name}; choose another one"));
                    }
                    Ok(_) => {}
                }
            }
        }
        Ok(())
    }
}
