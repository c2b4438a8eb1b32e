//! Parses conditions by recursive descent.
//!
//! ```text
//! condition  = all {"or" all}
//! all        = operand {"and" operand}
//! operand    = {"not"} ("true" | "false" | "(" condition ")" | comparison)
//! comparison = attribute (operator value | ["not"] "in" list | ["not"] "under" (value | list))
//! list       = "(" value {"," value} ")" | "[" value {"," value} "]"
//! ```

use std::time::Duration;

use super::glob::{Glob, PathGlob};
use super::lexer::{self, Token};
use super::predicate::{ATTRIBUTES, Attribute, COMPARISONS, Comparison, FLAGS, Quantity};
use super::{Condition, Context, Predicate};
use crate::file::{STATES, TYPES};
use crate::layout::parse_pool_name;
use crate::units::{parse_duration, parse_number, parse_size};

/// Bounds the recursion of the parser and of every function that walks a condition.
const MAX_NESTING: usize = 32;
/// `XATTR_NAME_MAX` of Linux.
const MAX_XATTR_NAME_BYTES: usize = 255;
const XATTR_NAMESPACES: [&str; 5] = ["user", "trusted", "security", "system", "lustre"];

type Result<T> = std::result::Result<T, String>;

pub(super) fn parse(text: &str, context: &Context<'_>) -> Result<Condition> {
    let tokens = lexer::tokens(text)?;
    let mut parser = Parser { tokens: &tokens, context, nesting: 0 };
    let condition = parser.condition()?;
    match parser.next() {
        Token::End => Ok(condition),
        Token::Symbol("[") => Err("unexpected `[`; put a pattern with brackets between quotes".to_owned()),
        found => Err(format!("expected `and` or `or`, but found {found}")),
    }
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

    fn accept(&mut self, token: Token<'_>) -> bool {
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
        while self.accept(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses the content of brackets that are already open, and the closing bracket.
    fn enclosed<T>(&mut self, closing: &str, content: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.nesting == MAX_NESTING {
            return Err(format!("parentheses are nested more than {MAX_NESTING} levels deep"));
        }
        self.nesting += 1;
        let content = content(self)?;
        self.nesting -= 1;
        match self.next() {
            Token::Symbol(symbol) if symbol == closing => Ok(content),
            found => Err(format!("expected `{closing}`, but found {found}")),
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
        while self.accept(Token::Word("not")) {
            negated = !negated;
        }
        let operand = match self.next() {
            Token::Word("true") => Condition::Constant(true),
            Token::Word("false") => Condition::Constant(false),
            Token::Word(name) => self.comparison(name)?,
            Token::Symbol("(") => self.enclosed(")", Self::condition)?,
            found => return Err(format!("expected a comparison such as `size > 1GiB`, but found {found}")),
        };
        Ok(if negated { !operand } else { operand })
    }

    fn comparison(&mut self, name: &str) -> Result<Condition> {
        let attribute = attribute(name)?;
        let compare = |parser: &mut Self, comparison| {
            predicate(name, attribute, comparison, parser.value(name)?, parser.context).map(Condition::Leaf)
        };
        let negated = self.accept(Token::Word("not"));
        let condition = match self.next() {
            Token::Word("in") => self
                .list(|parser| compare(parser, Comparison::Equal))?
                .ok_or_else(|| format!("expected a list such as (a, b) after `{name} in`"))?,
            Token::Word("under") if attribute == Attribute::Path => match self.list(Self::directory)? {
                Some(directories) => directories,
                None => self.directory()?,
            },
            Token::Symbol("!=") if !negated => !compare(self, Comparison::Equal)?,
            Token::Symbol(symbol @ ("==" | "<" | "<=" | ">" | ">=")) if !negated => {
                compare(self, COMPARISONS.parse(symbol)?)?
            }
            found => {
                return Err(format!("expected {} after `{name}`, but found {found}", operators(attribute)));
            }
        };
        Ok(if negated { !condition } else { condition })
    }

    /// Returns `None` if no list starts here.
    fn list(&mut self, item: impl Fn(&mut Self) -> Result<Condition>) -> Result<Option<Condition>> {
        for (opening, closing) in [("(", ")"), ("[", "]")] {
            if self.accept(Token::Symbol(opening)) {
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
        let is_keyword =
            |word: &str| ["and", "or", "not"].iter().any(|known| known.eq_ignore_ascii_case(word));
        match (self.next(), self.tokens.first()) {
            (Token::Word(number), Some(Token::Word(unit))) if is_split_quantity(number, unit) => {
                Err(format!("write `{number}{unit}` without a space"))
            }
            (Token::Word(word), _) if !is_keyword(word) => Ok(word),
            (Token::Quoted(text), _) => Ok(text),
            (found, _) => Err(format!("expected a value for `{name}`, but found {found}")),
        }
    }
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
        _ => return ATTRIBUTES.parse(name),
    };
    Err(format!("unknown attribute `{name}`, did you mean `{suggestion}`?"))
}

fn operators(attribute: Attribute) -> &'static str {
    match attribute {
        Attribute::Path => "`under`, `==`, `!=` or `in`",
        Attribute::Age(_) => "`<`, `<=`, `>` or `>=`",
        Attribute::Number(_) | Attribute::Ost => "`==`, `!=`, `<`, `<=`, `>`, `>=` or `in`",
        _ => "`==`, `!=` or `in`",
    }
}

fn predicate(
    name: &str,
    attribute: Attribute,
    comparison: Comparison,
    value: &str,
    context: &Context<'_>,
) -> Result<Predicate> {
    let is_allowed = match attribute {
        Attribute::Number(_) | Attribute::Ost => true,
        // An age is equal to a duration for only one second.
        Attribute::Age(_) => comparison != Comparison::Equal,
        _ => comparison == Comparison::Equal,
    };
    if !is_allowed {
        return Err(format!("compare `{name}` with {}", operators(attribute)));
    }
    Ok(match attribute {
        Attribute::Path => Predicate::Path(PathGlob::exact(value, context.mount)?),
        Attribute::Name => Predicate::Name(Glob::parse_name(value)?),
        Attribute::NameIgnoringCase => Predicate::NameIgnoringCase(Glob::parse_name(value)?),
        Attribute::Pool => Predicate::Pool(pool_pattern(value)?),
        Attribute::Xattr => Predicate::Xattr { name: xattr_name(name)?, value: Glob::parse(value)? },
        Attribute::Type => Predicate::Type(TYPES.parse(value)?),
        Attribute::State => Predicate::State(STATES.parse(value)?),
        Attribute::Flag => Predicate::Flag(FLAGS.parse(value)?),
        Attribute::Ost if value.len() > 1 && value.starts_with('0') => {
            return Err(format!("write the OST index `{value}` in decimal, without leading zeros"));
        }
        Attribute::Ost => Predicate::Ost(comparison, parse_number(value, 0..=u16::MAX)?.into()),
        Attribute::Number(quantity) => {
            Predicate::Number(quantity, comparison, number(quantity, value, context)?)
        }
        Attribute::Age(time) => Predicate::Age(time, comparison, age(value)?),
    })
}

/// In the age of a file, `6m` more often means months than minutes.
fn age(value: &str) -> Result<Duration> {
    if value.strip_suffix('m').is_some_and(|number| number.trim_end().parse::<f64>().is_ok()) {
        return Err(format!(
            "`{value}` is ambiguous; write minutes like {value}in, and months in days, like 180d"
        ));
    }
    parse_duration(value)
}

fn number(quantity: Quantity, value: &str, context: &Context<'_>) -> Result<u64> {
    let unknown =
        |kind| format!("the {kind} `{value}` is unknown on this host; check the name, or use the id");
    let number = match (quantity, parse_number(value, 0..=u32::MAX)) {
        (Quantity::Size, _) => return parse_size(value),
        (Quantity::Owner, Err(_)) => context.accounts.uid(value).ok_or_else(|| unknown("user")),
        (Quantity::Group, Err(_)) => context.accounts.gid(value).ok_or_else(|| unknown("group")),
        (_, number) => number,
    };
    number.map(u64::from)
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
        return Err(format!("`{attribute}` has a wildcard or is longer than {MAX_XATTR_NAME_BYTES} bytes"));
    }
    match name.split_once('.') {
        Some((namespace, rest)) if XATTR_NAMESPACES.contains(&namespace) && !rest.is_empty() => {
            Ok(name.to_owned())
        }
        _ => Err(format!("`{attribute}` needs a namespace and a name, as in `xattr.user.keep`")),
    }
}
