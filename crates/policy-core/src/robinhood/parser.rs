//! Builds the syntax tree (`conf_yacc.y`).
//!
//! Robinhood's grammar declares no precedence, and `bison -v` shows that every conflict is resolved by a
//! shift. So `a and b or c` means `a and (b or c)`, and in a set of classes, `not a inter b` means
//! `not (a inter b)`.

use std::path::Path;

use super::lexer::{self, Token};
use super::tree::{Block, Body, Form, Item, Place, Term};
use super::{Error, Result, Sources};
use crate::condition::Expression;

/// Bounds the recursion for blocks and expressions together.
const MAX_NESTING: usize = 32;
const OPERATORS: [&str; 6] = ["==", "!=", "<", "<=", ">", ">="];
const CONJUNCTIONS: [&str; 2] = ["and", "inter"];
const DISJUNCTIONS: [&str; 2] = ["or", "union"];

pub(super) fn parse(path: &Path, sources: &dyn Sources) -> Result<Block> {
    let tokens = lexer::tokens(path, sources)?;
    let mut parser = Parser { tokens: &tokens, place: Place { file: path.into(), line: 1 }, nesting: 0 };
    let file = parser.block()?;
    if parser.tokens.is_empty() { Ok(file) } else { Err(parser.expected("the name of a block")) }
}

struct Parser<'a> {
    tokens: &'a [(Token, Place)],
    /// The place of the last token that was taken.
    place: Place,
    nesting: usize,
}

impl Parser<'_> {
    fn take<T>(&mut self, select: impl FnOnce(&Token) -> Option<T>) -> Option<T> {
        let ((token, place), rest) = self.tokens.split_first()?;
        let selected = select(token)?;
        self.place = place.clone();
        self.tokens = rest;
        Some(selected)
    }

    fn sees(&self, symbols: &[&str]) -> bool {
        matches!(self.tokens.first(), Some((Token::Symbol(symbol), _)) if symbols.contains(symbol))
    }

    fn accept(&mut self, symbols: &[&'static str]) -> Option<&'static str> {
        self.take(|token| symbols.iter().copied().find(|symbol| *token == Token::Symbol(symbol)))
    }

    fn require(&mut self, symbol: &'static str) -> Result<()> {
        self.accept(&[symbol]).map(drop).ok_or_else(|| self.expected(&format!("`{symbol}`")))
    }

    /// The message leaves out the token that was found, because it could be the database's password.
    fn expected(&self, expected: &str) -> Error {
        match self.tokens.first() {
            Some((_, place)) => place.error(format!("syntax error: expected {expected}")),
            None => self.place.error(format!("syntax error: expected {expected} before the end of the file")),
        }
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.nesting == MAX_NESTING {
            return Err(self.place.error(format!("the text is nested more than {MAX_NESTING} levels deep")));
        }
        self.nesting += 1;
        let parsed = parse(self);
        self.nesting -= 1;
        parsed
    }

    fn identifier(&mut self) -> Option<String> {
        self.take(|token| if let Token::Identifier(name) = token { Some(name.clone()) } else { None })
    }

    fn value(&mut self) -> Result<String> {
        let value = self.take(|token| match token {
            Token::Identifier(text) | Token::Value(text) => Some(text.clone()),
            Token::Symbol(_) => None,
        });
        value.ok_or_else(|| self.expected("a value"))
    }

    fn arguments(&mut self) -> Result<Vec<String>> {
        let mut arguments = Vec::new();
        if self.accept(&["("]).is_some() {
            arguments.push(self.value()?);
            while self.accept(&[","]).is_some() {
                arguments.push(self.value()?);
            }
            self.require(")")?;
        }
        Ok(arguments)
    }

    fn block(&mut self) -> Result<Block> {
        let mut block = Block { place: self.place.clone(), items: Vec::new() };
        while let Some(name) = self.identifier() {
            block.items.push(self.item(name)?);
        }
        Ok(block)
    }

    fn item(&mut self, name: String) -> Result<Item> {
        let place = self.place.clone();
        if self.nesting > 0 && self.accept(&["="]).is_some() {
            let body = Body::Value { text: self.value()?, arguments: self.arguments()? };
            self.require(";")?;
            return Ok(Item { place, name, id: None, body });
        }
        let id = self.identifier();
        self.require("{")?;
        let body = match self.tokens {
            [(Token::Symbol("}"), _), ..]
            | [(Token::Identifier(_), _), (Token::Identifier(_) | Token::Symbol("=" | "{"), _), ..] => {
                Body::Block(self.nested(Self::block)?)
            }
            _ => Body::Expression(self.nested(Self::expression)?),
        };
        self.require("}")?;
        Ok(Item { place, name, id, body })
    }

    fn expression(&mut self) -> Result<Expression<Term>> {
        let first = self.operand()?;
        self.chain(first)
    }

    /// Parses the operators that follow an operand. Only a change of the operator adds a level of nesting.
    fn chain(&mut self, first: Expression<Term>) -> Result<Expression<Term>> {
        let is_conjunction = self.sees(&CONJUNCTIONS);
        let (same, other) =
            if is_conjunction { (CONJUNCTIONS, DISJUNCTIONS) } else { (DISJUNCTIONS, CONJUNCTIONS) };
        let mut operands = vec![first];
        while self.accept(&same).is_some() {
            let operand = self.operand()?;
            operands.push(if self.sees(&other) {
                self.nested(|parser| parser.chain(operand))?
            } else {
                operand
            });
        }
        Ok(if is_conjunction { Expression::all(operands) } else { Expression::any(operands) })
    }

    fn operand(&mut self) -> Result<Expression<Term>> {
        if self.accept(&["not"]).is_some() {
            let operand = self.nested(Self::operand)?;
            let is_set = self.sees(&["union", "inter"]);
            return Ok(!if is_set { self.nested(|parser| parser.chain(operand))? } else { operand });
        }
        if self.accept(&["("]).is_some() {
            let inner = self.nested(Self::expression)?;
            self.require(")")?;
            return Ok(inner);
        }
        let name = self.identifier().ok_or_else(|| self.expected("a condition"))?;
        let place = self.place.clone();
        let mut form = match self.accept(&OPERATORS) {
            Some(operator) => Form::Comparison { operator, value: self.value()? },
            None => Form::Class,
        };
        if !self.arguments()?.is_empty() {
            form = Form::Call;
        }
        Ok(Expression::Leaf(Term { place, name, form }))
    }
}
