//! Drops an element from a list in answers of any route, so that a new list needs no new lie.

use serde_json::Value;

/// The lists that answers had so far, and the element that is dropped at present.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The names of their fields, in the order in which they appeared.
    lists: Vec<String>,
    /// The place of the list in `lists`.
    list: usize,
    /// The place of the element, modulo the length of its list.
    element: usize,
}

impl Gaps {
    /// Returns the number of lists that answers had so far.
    pub(crate) fn lists(&self) -> usize {
        self.lists.len()
    }

    /// Chooses the element that all later answers lack.
    pub(crate) fn choose(&mut self, list: usize, element: usize) {
        (self.list, self.element) = (list, element);
    }

    /// Describes the present choice.
    pub fn describe(&self) -> String {
        format!(
            "element {} of `{}`",
            self.element,
            self.lists.get(self.list).map_or("the next new list", String::as_str)
        )
    }

    /// Drops the chosen element from all lists of that name. `field` is the name of the value itself.
    pub fn cut(&mut self, field: &str, value: &mut Value) {
        match value {
            Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| self.cut(name, value)),
            // Lists of numbers are bytes.
            Value::Array(elements) if elements.first().is_some_and(|first| !first.is_number()) => {
                if !self.lists.iter().any(|known| known == field) {
                    self.lists.push(field.to_owned());
                }
                if self.lists.get(self.list).is_some_and(|chosen| chosen == field) {
                    elements.remove(self.element % elements.len());
                }
                elements.iter_mut().for_each(|element| self.cut(&format!("{field}[]"), element));
            }
            _ => {}
        }
    }
}
