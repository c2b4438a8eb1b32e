//! Parses conditions by recursive descent.
//!
//! ```text
//! condition  = all {"or" all}
//! all        = operand {"and" operand}
//! operand    = {"not"} ("true" | "false" | "(" condition ")" | comparison)
//! comparison = attribute (operator value | ["not"] "in" list | ["not"] "under" (value | list))
//! list       = "(" value {"," value} ")" | "[" value {"," value} "]"
//! ```

use coordinatool_base::duration::may_mean_months;

use super::glob::{Glob, PathGlob};
use super::lexer::{self, Token};
use super::predicate::{ATTRIBUTES, Attribute, COMPARISONS, Comparison, FLAGS, Quantity};
use super::{Condition, Context, Expected, ParseError, Predicate};
use crate::file::{STATES, TYPES};
use crate::keywords::UnknownWord;
use crate::layout::parse_pool_name;
use crate::units::{parse_duration, parse_number, parse_size};

/// Bounds the recursion of the parser and of every function that walks a condition.
pub(super) const MAX_NESTING: usize = 32;
/// `XATTR_NAME_MAX` of Linux.
pub(super) const MAX_XATTR_NAME_BYTES: usize = 255;
const XATTR_NAMESPACES: [&str; 5] = ["user", "trusted", "security", "system", "lustre"];

type Result<T> = std::result::Result<T, ParseError>;

pub(super) fn parse(text: &str, context: &Context<'_>) -> Result<Condition> {
    let tokens = lexer::tokens(text)?;
    let mut parser = Parser { tokens: &tokens, context, nesting: 0 };
    let condition = parser.condition()?;
    match parser.next() {
        Token::End => Ok(condition),
        Token::Symbol("[") => Err(ParseError::UnquotedBracket),
        found => Err(unexpected(found, Expected::Connective)),
    }
}

fn unexpected(found: Token<'_>, expected: Expected) -> ParseError {
    ParseError::UnexpectedToken { expected, found: found.to_string() }
}

struct Parser<'a> {
    tokens: &'a [Token<'a>],
    context: &'a Context<'a>,
    nesting: usize,
}

impl<'a> Parser<'a> {
    fn next(&mut self) -> Token<'a> {
        self.tokens.split_off_first().copied().unwrap_or(Token::End)
    }

    fn consume_if(&mut self, token: Token<'_>) -> bool {
        let found = self.tokens.first() == Some(&token);
        if found {
            self.next();
        }
        found
    }

    fn separated(
        &mut self,
        separator: Token<'_>,
        item: impl Fn(&mut Self) -> Result<Condition>,
    ) -> Result<Vec<Condition>> {
        let mut items = vec![item(self)?];
        while self.consume_if(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses the content of brackets that are already open, and the closing bracket.
    fn enclosed<T>(
        &mut self,
        closing: &'static str,
        content: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        if self.nesting == MAX_NESTING {
            return Err(ParseError::TooDeep);
        }
        self.nesting += 1;
        let content = content(self)?;
        self.nesting -= 1;
        match self.next() {
            Token::Symbol(symbol) if symbol == closing => Ok(content),
            found => Err(unexpected(found, Expected::ClosingBracket(closing))),
        }
    }

    fn condition(&mut self) -> Result<Condition> {
        self.separated(Token::Word("or"), Self::all).map(Condition::any)
    }

    fn all(&mut self) -> Result<Condition> {
        self.separated(Token::Word("and"), Self::operand).map(Condition::all)
    }

    fn operand(&mut self) -> Result<Condition> {
        let mut negated = false;
        while self.consume_if(Token::Word("not")) {
            negated = !negated;
        }
        let operand = match self.next() {
            Token::Word("true") => Condition::Constant(true),
            Token::Word("false") => Condition::Constant(false),
            Token::Word(name) => self.parse_comparison(name)?,
            Token::Symbol("(") => self.enclosed(")", Self::condition)?,
            found => return Err(unexpected(found, Expected::Comparison)),
        };
        Ok(if negated { !operand } else { operand })
    }

    /// Parses the operator and the values that follow the attribute `name`.
    fn parse_comparison(&mut self, name: &str) -> Result<Condition> {
        let attribute = attribute(name)?;
        let negated = self.consume_if(Token::Word("not"));

        let condition = match self.next() {
            Token::Word("in") => self
                .optional_list(|parser| parser.compare_with_value(name, attribute, Comparison::Equal))?
                .ok_or_else(|| ParseError::MissingList { attribute: name.to_owned() })?,
            // `under` takes one directory or a list.
            Token::Word("under") if attribute == Attribute::Path => {
                match self.optional_list(Self::directory)? {
                    Some(directories) => directories,
                    None => self.directory()?,
                }
            }
            // `not in` and `not under` are valid, but `not` before a symbol is not.
            Token::Symbol("!=") if !negated => {
                let equality = self.compare_with_value(name, attribute, Comparison::Equal)?;
                !equality
            }
            Token::Symbol(symbol @ ("==" | "<" | "<=" | ">" | ">=")) if !negated => {
                self.compare_with_value(name, attribute, COMPARISONS.parse(symbol)?)?
            }
            found => {
                let expected =
                    Expected::Operator { attribute: name.to_owned(), operators: operators(attribute) };
                return Err(unexpected(found, expected));
            }
        };
        Ok(if negated { !condition } else { condition })
    }

    fn compare_with_value(
        &mut self,
        name: &str,
        attribute: Attribute,
        comparison: Comparison,
    ) -> Result<Condition> {
        let value = self.value(name)?;
        if !allows(attribute, comparison) {
            return Err(ParseError::WrongOperator {
                attribute: name.to_owned(),
                operators: operators(attribute),
            });
        }
        predicate(name, attribute, comparison, value, self.context).map(Condition::Leaf)
    }

    /// Parses a list, and returns the condition that any of its items matches. Returns `None` if no list
    /// starts here.
    fn optional_list(&mut self, item: impl Fn(&mut Self) -> Result<Condition>) -> Result<Option<Condition>> {
        for (opening, closing) in [("(", ")"), ("[", "]")] {
            if self.consume_if(Token::Symbol(opening)) {
                let items = self.enclosed(closing, |parser| parser.separated(Token::Symbol(","), item))?;
                return Ok(Some(Condition::any(items)));
            }
        }
        Ok(None)
    }

    fn directory(&mut self) -> Result<Condition> {
        let glob = PathGlob::under(self.value("path")?, self.context.mount)?;
        Ok(Condition::Leaf(Predicate::Path(glob)))
    }

    fn value(&mut self, name: &str) -> Result<&'a str> {
        match (self.next(), self.tokens.first()) {
            (Token::Word(number), Some(Token::Word(unit))) if is_split_quantity(number, unit) => {
                Err(ParseError::SplitQuantity { number: number.to_owned(), unit: (*unit).to_owned() })
            }
            (Token::Word(word), _) if !is_keyword(word) => Ok(word),
            (Token::Quoted(text), _) => Ok(text),
            (found, _) => Err(unexpected(found, Expected::Value { attribute: name.to_owned() })),
        }
    }
}

fn is_keyword(word: &str) -> bool {
    ["and", "or", "not"].iter().any(|known| known.eq_ignore_ascii_case(word))
}

fn is_split_quantity(number: &str, unit: &str) -> bool {
    let joined = format!("{number}{unit}");
    unit.starts_with(char::is_alphabetic) && (parse_size(&joined).is_ok() || parse_duration(&joined).is_ok())
}

fn attribute(name: &str) -> Result<Attribute> {
    // These are the names that `find` and robinhood use.
    let suggestion = match name {
        "atime" => "last_access",
        "mtime" | "last_mod" => "last_modified",
        "ctime" | "last_mdchange" => "last_changed",
        "user" | "uid" => "owner",
        "gid" => "group",
        "tree" => "path under",
        _ if name.starts_with("xattr.") => return Ok(Attribute::Xattr),
        _ => return Ok(ATTRIBUTES.parse(name)?),
    };
    Err(UnknownWord::fallback_host(ATTRIBUTES.noun, name, suggestion).into())
}

fn operators(attribute: Attribute) -> &'static str {
    match attribute {
        Attribute::Path => "`under`, `==`, `!=` or `in`",
        Attribute::Age(_) => "`<`, `<=`, `>` or `>=`",
        Attribute::Number(_) | Attribute::Ost => "`==`, `!=`, `<`, `<=`, `>`, `>=` or `in`",
        _ => "`==`, `!=` or `in`",
    }
}

fn allows(attribute: Attribute, comparison: Comparison) -> bool {
    match attribute {
        Attribute::Number(_) | Attribute::Ost => true,
        // `==` is not allowed for an age, because it would be true for only one second.
        Attribute::Age(_) => comparison != Comparison::Equal,
        _ => comparison == Comparison::Equal,
    }
}

/// Parses `value` in the syntax of its attribute.
fn predicate(
    name: &str,
    attribute: Attribute,
    comparison: Comparison,
    value: &str,
    context: &Context<'_>,
) -> Result<Predicate> {
    Ok(match attribute {
        Attribute::Path => Predicate::Path(PathGlob::exact(value, context.mount)?),
        Attribute::Name => Predicate::Name(Glob::parse_name(value)?),
        Attribute::NameIgnoringCase => Predicate::NameIgnoringCase(Glob::parse_name(value)?),
        Attribute::Pool => Predicate::Pool(pool_pattern(value)?),
        Attribute::Xattr => Predicate::Xattr { name: xattr_name(name)?, value: Glob::parse(value)? },
        Attribute::Type => Predicate::Type(TYPES.parse(value)?),
        Attribute::State => Predicate::State(STATES.parse(value)?),
        Attribute::Flag => Predicate::Flag(FLAGS.parse(value)?),
        Attribute::Ost => Predicate::Ost(comparison, ost_index(value)?),
        Attribute::Number(kind) => Predicate::Number(kind, comparison, number(kind, value, context)?),
        Attribute::Age(time) => Predicate::Age(time, comparison, parse_duration(value)?),
    })
}

/// Lustre writes an index such as `OST0010` in hexadecimal, so leading zeros make a number ambiguous.
pub(crate) fn ost_index(value: &str) -> Result<u32> {
    if value.len() > 1 && value.starts_with('0') {
        return Err(ParseError::PaddedOstIndex(value.to_owned()));
    }
    Ok(parse_number(value, 0..=u16::MAX)?.into())
}

/// Returns the ages in a valid condition that have the form `6m`, which a user may mean as months.
pub fn ambiguous_ages(text: &str) -> Vec<&str> {
    let mut ages = Vec::new();
    for comparison in lexer::tokens(text).unwrap_or_default().windows(3) {
        if let [Token::Word(name), Token::Symbol(_), Token::Word(value) | Token::Quoted(value)] = *comparison
            && matches!(attribute(name), Ok(Attribute::Age(_)))
            && may_mean_months(value)
        {
            ages.push(value);
        }
    }
    ages
}

/// Parses a number. An owner or a group can also be given by name.
fn number(quantity: Quantity, value: &str, context: &Context<'_>) -> Result<u64> {
    if quantity == Quantity::Size {
        return Ok(parse_size(value)?);
    }

    let accounts = context.accounts;
    let number = match (quantity, parse_number(value, 0..=u32::MAX)) {
        (Quantity::Owner, Err(_)) => {
            accounts.uid(value).ok_or_else(|| ParseError::UnknownUser(value.to_owned()))?
        }
        (Quantity::Group, Err(_)) => {
            accounts.gid(value).ok_or_else(|| ParseError::UnknownGroup(value.to_owned()))?
        }
        (_, number) => number?,
    };
    Ok(number.into())
}

fn pool_pattern(value: &str) -> Result<Glob> {
    let glob = Glob::parse(value)?;
    if glob.is_literal() || value.contains('.') {
        parse_pool_name(value)?;
    }
    Ok(glob)
}

fn xattr_name(attribute: &str) -> Result<String> {
    let name = attribute.strip_prefix("xattr.").unwrap_or(attribute);
    if name.len() > MAX_XATTR_NAME_BYTES || name.contains(['*', '?']) {
        return Err(ParseError::InvalidXattrName(attribute.to_owned()));
    }
    match name.split_once('.') {
        Some((namespace, rest)) if XATTR_NAMESPACES.contains(&namespace) && !rest.is_empty() => {
            Ok(name.to_owned())
        }
        _ => Err(ParseError::IncompleteXattrName(attribute.to_owned())),
    }
}
