//! Looks up file classes, and expands the sets that combine them.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::Result;
use super::tree::{Block, Form, Item, Place, Term};
use crate::condition::Expression;

const MAX_DEPTH: usize = 10;
/// The limit for a whole import. Classes that refer to each other can grow exponentially.
const MAX_EXPANDED_TERMS: usize = 50_000;

pub(super) struct Classes<'a> {
    by_lowercase_name: BTreeMap<String, &'a Item>,
    expanded_terms: Cell<usize>,
}

impl<'a> Classes<'a> {
    pub(super) fn read(file: &'a Block) -> Result<Self> {
        let mut blocks = file.all("Filesets").map(Item::block).collect::<Result<Vec<_>>>()?;
        blocks.push(file);
        let mut by_lowercase_name = BTreeMap::new();
        for class in blocks.into_iter().flat_map(|block| block.all("FileClass")) {
            if by_lowercase_name.insert(class.id()?.to_ascii_lowercase(), class).is_some() {
                return Err(class.place.error("another file class has the same name"));
            }
        }
        Ok(Self { by_lowercase_name, expanded_terms: Cell::new(0) })
    }

    pub(super) fn get(&self, name: &str, used_at: &Place) -> Result<&'a Item> {
        let class = self.by_lowercase_name.get(&name.to_ascii_lowercase()).copied();
        class.ok_or_else(|| used_at.error(format!("the file class `{name}` is not defined")))
    }

    /// Returns the definition of a class without references to other classes.
    pub(super) fn definition(&self, class: &Item) -> Result<Expression<Term>> {
        self.expand(class, 0)
    }

    fn expand(&self, class: &Item, depth: usize) -> Result<Expression<Term>> {
        let block = class.block()?;
        if let Some(unknown) = block.items.iter().find(|item| !is_class_key(item)) {
            return Err(unknown.unsupported());
        }
        block.required("definition")?.expression()?.substitute(&|term| {
            self.charge_size_budget(1, &term.place)?;
            match term.form {
                Form::Class if depth == MAX_DEPTH => Err(term
                    .place
                    .error(format!("file classes form a loop or are more than {MAX_DEPTH} deep"))),
                Form::Class => self.expand(self.get(&term.name, &term.place)?, depth + 1),
                _ => Ok(Expression::Leaf(term.clone())),
            }
        })
    }

    /// Counts `terms` against the limit for the whole import, and fails if it is exceeded. Call this before
    /// the terms are copied.
    pub(super) fn charge_size_budget(&self, terms: usize, place: &Place) -> Result<()> {
        self.expanded_terms.set(self.expanded_terms.get() + terms);
        if self.expanded_terms.get() > MAX_EXPANDED_TERMS {
            return Err(
                place.error(format!("the rules expand to more than {MAX_EXPANDED_TERMS} comparisons"))
            );
        }
        Ok(())
    }
}

fn is_class_key(item: &Item) -> bool {
    item.is_any(&["definition", "report"]) || item.name.to_ascii_lowercase().ends_with("_action_params")
}
