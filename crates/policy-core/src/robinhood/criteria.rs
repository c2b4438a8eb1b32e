//! Translates conditions. `eval_condition` in `policy_matching.c` defines their meaning.

use std::path::Path;

use super::actions::Kind;
use super::site::Site;
use super::tree::{Form, Item, Term};
use super::{Error, Result, purge, values};
use crate::condition::{Condition, Context, Expression, Glob, escape};
use crate::units::{format_duration, format_size};

/// A condition whose leaves are comparisons in our syntax. Unlike [`Condition`], it keeps the names of users.
pub(super) type Formula = Expression<String>;

const STATUSES: [&str; 7] = ["", "new", "modified", "retrieving", "archiving", "synchro", "released"];
const ORDERED_CRITERIA: [&str; 7] =
    ["size", "nlink", "projid", "archive_id", "last_access", "last_mod", "last_mdchange"];

/// Translates a condition for the files on which an action is possible. These are regular files in known HSM
/// states, so that tests of the type and the status mostly become constants.
pub(super) fn translate(expression: &Expression<Term>, kind: Kind, site: &Site<'_>) -> Result<Formula> {
    let assuming = |status| Translator { site, kind: Some(kind), status }.expression(expression);
    match kind {
        Kind::Remove | Kind::PurgeFiles | Kind::PurgeDirectories => assuming(None),
        Kind::Release => assuming(Some("synchro")),
        Kind::Archive => {
            let new = assuming(Some("new"))?;
            let modified = assuming(Some("modified"))?;
            if new == modified {
                return Ok(new);
            }
            // See `lhsm_get_status` in `lhsm.c`.
            let exists = Formula::Leaf("flag == exists".to_owned());
            Ok(Formula::any([Formula::all([!exists.clone(), new]), Formula::all([exists, modified])]))
        }
    }
}

/// Translates an `Ignore` of `FS_Scan`. It hides the files that match, and all files below a matching
/// directory.
pub(super) fn unscanned(ignore: &Item, site: &Site<'_>) -> Result<Formula> {
    let translator = Translator { site, kind: None, status: None };
    if let Expression::Leaf(term) = ignore.expression()?
        && let (name, "==", value) = comparison(term)?
        && name == "path"
    {
        return translator.translate_equality(term, "tree", value);
    }
    let mut hidden = vec![translator.expression(ignore.expression()?)?];
    for directory in ignore.expression()?.substitute(&|term| translator.below_directory(term))?.alternatives()
    {
        let Expression::Leaf(Some(below)) = directory else {
            return Err(ignore
                .place
                .error("`Ignore` can select directories only by a list of names or paths"));
        };
        hidden.push(Formula::Leaf(below.clone()));
    }
    hidden.dedup();
    Ok(Formula::any(hidden))
}

struct Translator<'a> {
    site: &'a Site<'a>,
    kind: Option<Kind>,
    /// The status that the file is assumed to have.
    status: Option<&'static str>,
}

impl Translator<'_> {
    fn expression(&self, expression: &Expression<Term>) -> Result<Formula> {
        expression.substitute(&|term| {
            let formula = self.term(term)?;
            let context = Context { mount: Path::new(self.site.mount), accounts: self.site.accounts };
            Condition::parse(&formula.to_string(), &context).map_err(|error| term.place.error(error))?;
            Ok(formula)
        })
    }

    fn term(&self, term: &Term) -> Result<Formula> {
        let (name, operator, value) = comparison(term)?;
        match name.as_str() {
            "dircount" if self.kind == Some(Kind::PurgeDirectories) => {
                purge::holds_for_empty_directory(operator, value)
                    .map(Formula::Constant)
                    .ok_or_else(|| unsupported(term))
            }
            // For a regular file, robinhood finds no match with any operator.
            "dircount" => Ok(Formula::Constant(false)),
            "rm_time" => Err(term.place.error(
                "`rm_time` is supported only as `rm_time > AGE` in a remove rule's condition, joined by \
                 `and`",
            )),
            "last_access" if self.site.last_access_only_atime => {
                Err(term.place.error("`last_access` is not supported with `last_access_only_atime`"))
            }
            name if ORDERED_CRITERIA.contains(&name) => {
                ordered(name, operator, value).ok_or_else(|| unsupported(term))
            }
            name if operator == "==" => self.translate_equality(term, name, value),
            name if operator == "!=" => Ok(!self.translate_equality(term, name, value)?),
            _ => Err(unsupported(term)),
        }
    }

    /// Translates robinhood's `name == value` into a condition of the policy file. `name` is the term's
    /// criterion in lower case. Fails if the policy file has no equivalent condition.
    fn translate_equality(&self, term: &Term, name: &str, value: &str) -> Result<Formula> {
        let formula = match name {
            "tree" => self.path_pattern(value).map(|path| pattern_test("path under", &path)),
            "path" => self.path_pattern(value).map(|path| pattern_test("path ==", &path)),
            // Our patterns have `**` only in paths.
            _ if value.contains("**") => None,
            "name" | "iname" | "owner" | "group" => Some(pattern_test(&format!("{name} =="), value)),

            // A rule acts only on one type, and `self.status` is the HSM status for which this translation is
            // made. These tests therefore have a fixed result.
            "type" if self.kind == Some(Kind::PurgeDirectories) => {
                file_type(value).map(|file_type| Formula::Constant(file_type == "directory"))
            }
            "type" => file_type(value).map(|file_type| Formula::Constant(file_type == "file")),
            "status" if STATUSES.contains(&value) => {
                self.status.map(|status| Formula::Constant(status == value))
            }

            "no_archive" => self.flag_test("noarchive", Kind::Archive, value),
            "no_release" => self.flag_test("norelease", Kind::Release, value),

            // The criteria below are not reliably known for a deleted file.
            _ if self.kind == Some(Kind::Remove) => None,
            "ost_pool" => Some(optional_attribute_test("pool", value)),
            "ost_index" => value.parse().ok().map(|index: u32| Formula::Leaf(format!("ost == {index}"))),
            _ => xattr_name(term).map(|xattr| optional_attribute_test(&format!("xattr.{xattr}"), value)),
        };
        formula.ok_or_else(|| unsupported(term))
    }

    /// Translates a test of the HSM flag `flag`, which prevents the action `prevented`. A rule with that
    /// action never takes a file that has the flag. In such a rule, the test is therefore a constant.
    fn flag_test(&self, flag: &str, prevented: Kind, value: &str) -> Option<Formula> {
        let is_set = if self.kind == Some(prevented) {
            Formula::Constant(false)
        } else {
            Formula::Leaf(format!("flag == {flag}"))
        };
        Some(if values::boolean(value)? { is_set } else { !is_set })
    }

    /// Returns a condition that selects the files below each directory that matches `term`. The leaf is
    /// `None` if the policy file cannot express that condition.
    fn below_directory(&self, term: &Term) -> Result<Expression<Option<String>>> {
        let (name, operator, value) = comparison(term)?;
        let pattern = match (name.as_str(), operator) {
            ("type", _) => {
                return Ok(Expression::Constant(
                    (file_type(value) == Some("directory")) == (operator == "=="),
                ));
            }
            ("name", "==") => Some(format!("**/{value}/*")),
            ("path", "==") => self.path_pattern(value).map(|path| format!("{path}/*")),
            ("tree", "==") => self.path_pattern(value),
            _ => None,
        };
        Ok(Expression::Leaf(pattern.map(|pattern| format!("path under {}", quoted(&pattern)))))
    }

    /// Translates a path pattern (`process_any_level_condition` and `TestPathRegexp`). Returns `None` if no
    /// pattern of ours matches the same files.
    fn path_pattern(&self, pattern: &str) -> Option<String> {
        let mut names: Vec<_> = pattern.strip_suffix('/').unwrap_or(pattern).split('/').collect();

        // Our parser would drop `.` and empty names, but in robinhood such a pattern matches no file.
        let matches_nothing = names.contains(&".") || names.iter().skip(1).any(|name| name.is_empty());
        // In a pattern that has `**`, robinhood lets the other wildcards match a slash too.
        let has_mixed_wildcards =
            names.contains(&"**") && names.iter().any(|name| *name != "**" && name.contains(['*', '[']));
        if matches_nothing || has_mixed_wildcards {
            return None;
        }

        // After a leading `**`, robinhood also matches the components of the mount point's own path. Our
        // paths start below the mount point, so they lack these components.
        if let ["**", second, ..] = names[..] {
            let glob = Glob::parse(second).ok()?;
            if self.site.mount.split('/').any(|name| glob.matches(name.as_bytes())) {
                return None;
            }
        }

        // In robinhood, a `**` that is not at the start matches one or more path components. Our `**` matches
        // zero or more.
        for name in names.iter_mut().skip(1).filter(|name| **name == "**") {
            *name = "*/**";
        }

        // A relative pattern starts at robinhood's `fs_path`, which can be a subdirectory of the mount point.
        // Make it absolute, so that it keeps its meaning if the administrator then corrects `mount`.
        let is_relative = !matches!(names[..], ["" | "**", ..]);
        if is_relative {
            names.insert(0, self.site.mount);
        }
        Some(names.join("/"))
    }
}

/// Returns the criterion in lower case, the operator and the value.
pub(super) fn comparison(term: &Term) -> Result<(String, &'static str, &str)> {
    let Form::Comparison { operator, value } = &term.form else { return Err(unsupported(term)) };
    let name = term.name.to_ascii_lowercase();
    Ok((name.strip_prefix("lhsm.").unwrap_or(&name).to_owned(), operator, value))
}

/// Returns a comparison with `pattern`. `left` is the attribute and the operator, such as `pool ==`.
fn pattern_test(left: &str, pattern: &str) -> Formula {
    Formula::Leaf(format!("{left} {}", quoted(pattern)))
}

/// Robinhood compares a missing pool or extended attribute as an empty string.
fn optional_attribute_test(attribute: &str, value: &str) -> Formula {
    let left = format!("{attribute} ==");
    match value {
        "" => !pattern_test(&left, "?*"),
        "*" => Formula::Constant(true),
        _ => pattern_test(&left, value),
    }
}

/// Returns the `NAME` of `xattr.NAME` in its original case.
fn xattr_name(term: &Term) -> Option<&str> {
    let (prefix, name) = term.name.split_once('.')?;
    if prefix.eq_ignore_ascii_case("xattr") { Some(name) } else { None }
}

fn ordered(name: &str, operator: &str, value: &str) -> Option<Formula> {
    let number = || value.parse().ok().map(|number: u32| number.to_string());
    let age = || values::duration(value).map(format_duration);
    let (attribute, value) = match name {
        "size" => (name, format_size(values::size(value)?)),
        "nlink" => ("links", number()?),
        "projid" => ("project", number()?),
        "archive_id" => (name, number()?),
        "last_access" => (name, age()?),
        "last_mod" => ("last_modified", age()?),
        "last_mdchange" => ("last_changed", age()?),
        _ => return None,
    };
    Some(Formula::Leaf(format!("{attribute} {operator} {value}")))
}

fn file_type(value: &str) -> Option<&'static str> {
    let types = ["file", "directory", "symlink", "chr", "blk", "fifo", "sock"];
    types.into_iter().find(|known| known.eq_ignore_ascii_case(value))
}

fn quoted(pattern: &str) -> String {
    format!("\"{}\"", escape(pattern, &['"', '{']))
}

fn unsupported(term: &Term) -> Error {
    let rest = match &term.form {
        Form::Comparison { operator, value } => format!(" {operator} {value}"),
        Form::Class | Form::Call => String::new(),
    };
    term.place.error(format!("the condition `{}{rest}` has no equivalent", term.name))
}
