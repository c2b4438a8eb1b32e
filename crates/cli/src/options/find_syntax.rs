//! Translates the options of `find`, `lfs find` and `du` into those of `ctool find` and `ctool du`.
//!
//! Only options that select the same files are translated. All others are rejected, because a list that is
//! too long may be piped into `rm`.

use std::ffi::OsString;
use std::path::Path;

/// The options of `find` and `lfs find` that have no equivalent, and what to use instead.
const UNSUPPORTED: [(&[&str], &str); 4] = [
    (
        &["path", "ipath", "wholename", "prune", "regex"],
        "use a condition such as 'path under \"proj/*/tmp\"'",
    ),
    (&["exec", "execdir", "ok", "delete"], "pipe the output of --null into `xargs -0`"),
    (&["printf"], "use --json"),
    (
        &["maxdepth", "mindepth", "perm", "newer", "empty", "nouser", "nogroup", "stripe-count", "mdt"],
        "run `lfs find` or `find` instead",
    ),
];

const OPTIONS_WITH_VALUE: [&str; 4] = ["--policy", "--by", "--largest", "--only"];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SyntaxError {
    #[error("`ctool find` does not support {option}; {advice}")]
    Unsupported { option: String, advice: &'static str },
    #[error("{option} needs {expected}")]
    Value { option: String, expected: &'static str },
    #[error("{0} must come after all tests; if the tests contain -o, put them in parentheses")]
    MisplacedAction(String),
    #[error("`ctool du` reports one level of subdirectories; run it on the subdirectory to see the next")]
    Depth,
    #[error("`ctool du` takes one directory, and reports each of its subdirectories")]
    SeveralPaths,
}

/// Returns the command line in the syntax of the command tree. `args` start with the command. A command line
/// without foreign options is returned unchanged.
pub(crate) fn translate(args: Vec<OsString>) -> Result<Vec<OsString>, SyntaxError> {
    match args.first().and_then(|word| word.to_str()) {
        Some("find") => translate_find(args),
        // On its own, `-h` prints the help.
        Some("du") if args[1..] != ["-h"] => translate_du(args),
        _ => Ok(args),
    }
}

fn translate_find(args: Vec<OsString>) -> Result<Vec<OsString>, SyntaxError> {
    let mut kept = Vec::new();
    let mut expression = Expression::default();
    let mut action: Option<String> = None;

    let mut words = args.iter();
    while let Some(word) = words.next() {
        if word == "--" {
            kept.push(word.clone());
            kept.extend(words.by_ref().cloned());
            break;
        }

        // `lfs find` also accepts `--name PATTERN` and `--name=PATTERN`.
        let text = word.to_string_lossy();
        let (option, attached) = match text.split_once('=') {
            Some((option, value)) if option.starts_with("--") => (option, Some(value)),
            _ => (&*text, None),
        };
        let name = option.strip_prefix("--").or(option.strip_prefix('-')).unwrap_or_default();

        if let Some(test) = Test::named(name) {
            let value = match attached {
                Some(value) => word.to_str().and(Some(value)),
                None => words.next().and_then(|value| value.to_str()),
            };
            let invalid = || SyntaxError::Value { option: option.to_owned(), expected: test.expected() };
            expression.push_operand(&value.and_then(|value| test.condition(value)).ok_or_else(invalid)?);
        } else if matches!(name, "xdev" | "mount") {
            // The index has only one file system.
            expression.push_operand("true");
        } else if let Some(operator) = Operator::of(option) {
            expression.push_operator(operator);
        } else {
            match name {
                "print" => {}
                "print0" => kept.push("--null".into()),
                "ls" => kept.push("--long".into()),
                _ => {
                    reject_unsupported(option, name)?;
                    kept.push(word.clone());
                    continue;
                }
            }
            action = Some(option.to_owned());
            continue;
        }

        if let Some(action) = action {
            return Err(SyntaxError::MisplacedAction(action));
        }
    }

    match action {
        // A path can be named like an operator.
        None if !expression.has_operand => return Ok(args),
        // In `find`, `A -o B -print` prints only the files of B.
        Some(action) if expression.has_outer_or => return Err(SyntaxError::MisplacedAction(action)),
        _ => {}
    }
    default_to_working_directory(&mut kept);
    if expression.words.is_empty() {
        return Ok(kept);
    }

    // For `find`, the starting point `.` has that name, so `! -name '.*'` leaves it out. The index has its real name.
    let mut condition = expression.words.join(" ");
    let starts_at_dot = positionals(&kept).next().is_some_and(|path| Path::new(path) == Path::new("."));
    if starts_at_dot
        && expression.words.iter().any(|word| word == "not")
        && args.iter().any(|word| word == ".*")
    {
        let directory = std::env::current_dir().unwrap_or_default();
        condition = format!("({condition}) and path != {}", literal_pattern(&directory.to_string_lossy()));
    }
    kept.push(condition.into());
    Ok(kept)
}

fn literal_pattern(text: &str) -> String {
    let escaped = |character: char| {
        if r#"*?[\""#.contains(character) { format!("\\{character}") } else { character.into() }
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}

/// Returns the arguments after the command that are neither an option nor its value.
fn positionals(args: &[OsString]) -> impl Iterator<Item = &OsString> {
    let pairs = args.windows(2).filter(|pair| !OPTIONS_WITH_VALUE.iter().any(|option| pair[0] == *option));
    pairs.map(|pair| &pair[1]).filter(|word| !word.as_encoded_bytes().starts_with(b"-"))
}

/// Without a path, `find` and `du` take the working directory, while `ctool` takes the whole file system.
fn default_to_working_directory(args: &mut Vec<OsString>) {
    let mut after_options = args.iter().skip_while(|word| *word != "--").skip(1);
    let has_path = positionals(args).next().is_some() || after_options.next().is_some();
    if !has_path && !args.iter().any(|word| word == "--history") {
        args.push(".".into());
    }
}

fn reject_unsupported(option: &str, name: &str) -> Result<(), SyntaxError> {
    match UNSUPPORTED.iter().find(|(names, _)| names.contains(&name)) {
        Some((_, advice)) => Err(SyntaxError::Unsupported { option: option.to_owned(), advice }),
        None => Ok(()),
    }
}

#[derive(Clone, Copy)]
enum Operator {
    Not,
    And,
    Or,
    Open,
    Close,
}

impl Operator {
    fn of(word: &str) -> Option<Self> {
        Some(match word {
            "!" | "-not" => Self::Not,
            "-a" | "-and" => Self::And,
            "-o" | "-or" => Self::Or,
            "(" => Self::Open,
            ")" => Self::Close,
            _ => return None,
        })
    }
}

/// A condition under construction. Its operators bind in the same order as those of `find`. The parser of
/// conditions reports a misplaced operator.
#[derive(Default)]
struct Expression {
    words: Vec<String>,
    has_operand: bool,
    ends_with_operand: bool,
    depth: usize,
    has_outer_or: bool,
}

impl Expression {
    fn push_operand(&mut self, condition: &str) {
        self.join_to_previous_operand();
        self.words.push(format!("({condition})"));
        (self.has_operand, self.ends_with_operand) = (true, true);
    }

    fn push_operator(&mut self, operator: Operator) {
        let word = match operator {
            Operator::And => "and",
            Operator::Or => {
                self.has_outer_or |= self.depth == 0;
                "or"
            }
            Operator::Not => {
                self.join_to_previous_operand();
                "not"
            }
            Operator::Open => {
                self.join_to_previous_operand();
                self.depth += 1;
                "("
            }
            Operator::Close => {
                self.depth = self.depth.saturating_sub(1);
                ")"
            }
        };
        self.words.push(word.to_owned());
        self.ends_with_operand = matches!(operator, Operator::Close);
    }

    fn join_to_previous_operand(&mut self) {
        if self.ends_with_operand {
            self.words.push("and".to_owned());
        }
    }
}

/// A test of `find`. The text is the attribute of a condition.
#[derive(Clone, Copy)]
enum Test {
    Pattern(&'static str),
    PatternIgnoringCase,
    Account(&'static str),
    Number(&'static str),
    Age { attribute: &'static str, unit: &'static str },
    Type,
    Size,
    Ost,
}

impl Test {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "name" => Self::Pattern("name"),
            "iname" => Self::PatternIgnoringCase,
            "pool" => Self::Pattern("pool"),
            "user" => Self::Account("owner"),
            "group" => Self::Account("group"),
            "uid" => Self::Number("owner"),
            "gid" => Self::Number("group"),
            "projid" => Self::Number("project"),
            "links" => Self::Number("links"),
            "atime" => Self::Age { attribute: "last_access", unit: "d" },
            "mtime" => Self::Age { attribute: "last_modified", unit: "d" },
            "ctime" => Self::Age { attribute: "last_changed", unit: "d" },
            "amin" => Self::Age { attribute: "last_access", unit: "min" },
            "mmin" => Self::Age { attribute: "last_modified", unit: "min" },
            "cmin" => Self::Age { attribute: "last_changed", unit: "min" },
            "type" => Self::Type,
            "size" => Self::Size,
            "ost" | "obd" => Self::Ost,
            _ => return None,
        })
    }

    fn expected(self) -> &'static str {
        match self {
            Self::Pattern(_) => "a valid pattern in UTF-8",
            Self::PatternIgnoringCase => "a pattern in ASCII",
            Self::Account(_) => "a name or an id",
            Self::Number(_) | Self::Age { .. } => "a whole number, such as 30, +30 or -30",
            Self::Type => "f, d or l",
            Self::Size => "a whole number with the unit c, k, M, G, T or P, such as +10G",
            Self::Ost => "indexes or names of OSTs, such as 3,4 or scratch-OST000a",
        }
    }

    /// Returns `None` if the value is invalid.
    fn condition(self, value: &str) -> Option<String> {
        match self {
            Self::Pattern(attribute) | Self::Account(attribute) => {
                Some(format!("{attribute} == {}", quoted(value)?))
            }
            // `iname` would keep the case of other letters.
            Self::PatternIgnoringCase if !value.is_ascii() => None,
            Self::PatternIgnoringCase => Self::Pattern("iname").condition(value),
            Self::Number(attribute) => Some(match Bound::parse(value)? {
                (Bound::Above, number) => format!("{attribute} > {number}"),
                (Bound::Below, number) => format!("{attribute} < {number}"),
                (Bound::Exactly, number) => format!("{attribute} == {number}"),
            }),
            Self::Age { attribute, unit } => age_condition(attribute, unit, value),
            Self::Type => list_condition("type", value, |letter| match letter {
                "f" => Some("file".to_owned()),
                "d" => Some("directory".to_owned()),
                "l" => Some("symlink".to_owned()),
                _ => None,
            }),
            Self::Size => size_condition(value),
            Self::Ost => list_condition("ost", value, |ost| Some(ost_index(ost)?.to_string())),
        }
    }
}

/// The sign of a number of `find`.
enum Bound {
    Above,
    Below,
    Exactly,
}

impl Bound {
    fn parse(text: &str) -> Option<(Self, u64)> {
        let (bound, digits) = match text.split_at_checked(1)? {
            ("+", digits) => (Self::Above, digits),
            ("-", digits) => (Self::Below, digits),
            _ => (Self::Exactly, text),
        };
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some((bound, digits.parse().ok()?))
    }
}

/// `find` rounds an age down to whole days, so `-mtime +1` means at least two days. It rounds up to whole
/// minutes.
fn age_condition(attribute: &str, unit: &str, value: &str) -> Option<String> {
    let (bound, number) = Bound::parse(value)?;
    let (from, to) =
        if unit == "d" { (number, number.checked_add(1)?) } else { (number.saturating_sub(1), number) };
    Some(match bound {
        // A time in the future has the age 0.
        Bound::Below if number == 0 => return None,
        Bound::Above if to == 0 => format!("{attribute} > 0"),
        Bound::Exactly if from == 0 => format!("{attribute} > 0 and {attribute} < {to}{unit}"),
        Bound::Above => format!("{attribute} >= {to}{unit}"),
        Bound::Below => format!("{attribute} < {number}{unit}"),
        Bound::Exactly => format!("{attribute} >= {from}{unit} and {attribute} < {to}{unit}"),
    })
}

/// `find` rounds a size up to whole units, so `-size -1M` matches only empty files.
fn size_condition(value: &str) -> Option<String> {
    let digits = value.trim_end_matches(char::is_alphabetic);
    let (bound, number) = Bound::parse(digits)?;
    let unit: u64 = match &value[digits.len()..] {
        // Without a unit, `find` counts blocks, but `lfs find` of Lustre 2.12 counts bytes.
        "" if number == 0 => 1,
        "c" => 1,
        "k" | "K" => 1 << 10,
        "M" => 1 << 20,
        "G" => 1 << 30,
        "T" => 1 << 40,
        "P" => 1 << 50,
        _ => return None,
    };

    let most = number.checked_mul(unit)?;
    let least = most.checked_sub(unit).map_or(0, |below| below + 1);
    Some(match bound {
        Bound::Above => format!("size > {most}"),
        Bound::Below => format!("size < {least}"),
        Bound::Exactly => format!("size >= {least} and size <= {most}"),
    })
}

fn list_condition(attribute: &str, list: &str, word: impl Fn(&str) -> Option<String>) -> Option<String> {
    let words: Vec<String> = list.split(',').map(word).collect::<Option<_>>()?;
    Some(format!("{attribute} in ({})", words.join(", ")))
}

/// Accepts a decimal index, or a name such as `scratch-OST000a_UUID`.
fn ost_index(text: &str) -> Option<u16> {
    match text.rsplit_once("OST") {
        Some((_, index)) => u16::from_str_radix(index.trim_end_matches("_UUID"), 16).ok(),
        None => text.parse().ok(),
    }
}

/// Quotes a pattern for a condition. A backslash escapes the next character in both syntaxes.
fn quoted(pattern: &str) -> Option<String> {
    let mut text = String::from('"');
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => text.extend(['\\', characters.next()?]),
            '"' => text.push_str("\\\""),
            _ => text.push(character),
        }
    }
    Some(text + "\"")
}

/// Drops the options of `du` that describe what `ctool du` always does.
fn translate_du(args: Vec<OsString>) -> Result<Vec<OsString>, SyntaxError> {
    let mut kept: Vec<OsString> = Vec::new();
    let mut wants_summary = false;

    let word_count = args.len();
    let mut args = args.into_iter();
    while let Some(word) = args.next() {
        let text = word.to_string_lossy().into_owned();
        let (flags, depth) = match text.as_str() {
            "--" => {
                kept.push(word);
                kept.extend(args.by_ref());
                break;
            }
            "--human-readable" | "--total" | "--one-file-system" | "--apparent-size" => continue,
            "--summarize" => ("s", None),
            "--max-depth" => ("", Some("")),
            long if long.starts_with("--max-depth=") => ("", long.strip_prefix("--max-depth=")),
            short if short.len() > 1 && short.starts_with('-') => match short[1..].split_once('d') {
                Some((flags, depth)) => (flags, Some(depth)),
                None => (&short[1..], None),
            },
            _ => ("?", None),
        };
        if !flags.chars().all(|flag| "shcx".contains(flag)) {
            kept.push(word);
            continue;
        }

        wants_summary |= flags.contains('s');
        let depth =
            depth.map(|depth| if depth.is_empty() { args.next().unwrap_or_default() } else { depth.into() });
        match depth {
            Some(depth) if depth == "0" => wants_summary = true,
            Some(depth) if depth != "1" => return Err(SyntaxError::Depth),
            _ => {}
        }
    }

    if kept.len() < word_count {
        default_to_working_directory(&mut kept);
    }
    if wants_summary {
        // The shell has expanded `du -s *`. The second path would be taken for a condition.
        if positionals(&kept).filter(|word| Path::new(word).symlink_metadata().is_ok()).count() > 1 {
            return Err(SyntaxError::SeveralPaths);
        }
        kept.insert(1, "--summarize".into());
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> Result<String, SyntaxError> {
        let args = translate(line.split(' ').map(OsString::from).collect())?;
        Ok(args.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join("|"))
    }

    #[test]
    fn foreign_options_become_conditions_and_options() {
        for (typed, meant) in [
            ("find -l d size>1 --deleted", "find|-l|d|size>1|--deleted"),
            ("find -- -name", "find|--|-name"),
            ("find !", "find|!"),
            ("find d -name *.h5 -print0", r#"find|d|--null|(name == "*.h5")"#),
            ("find --name=a\"b --policy p --", r#"find|--policy|p|--|.|(name == "a\"b")"#),
            ("find d -type f,l ! -user a", r#"find|d|(type in (file, symlink)) and not (owner == "a")"#),
            ("find ( -uid 1 -o -gid +2 ) -ls", "find|--long|.|( (owner == 1) or (group > 2) )"),
            ("find d ! -xdev --ost 3,fs-OST000a_UUID", "find|d|not (true) and (ost in (3, 10))"),
            ("du -h", "du|-h"),
            ("du --by user --deleted", "du|--by|user|--deleted"),
            ("du --summarize", "du|--summarize|."),
            ("du -sh d", "du|--summarize|d"),
            ("du -hd1 d --apparent-size", "du|d"),
            ("du --max-depth 0 -s", "du|--summarize|."),
        ] {
            assert_eq!(translated(typed).as_deref(), Ok(meant));
        }
    }

    #[test]
    fn what_would_select_other_files_is_rejected() {
        for typed in [
            "find -maxdepth 1",
            "find -name a -delete",
            "find -name",
            "find -size +10",
            "find -size 99999999P",
            "find -mtime 1.5",
            "find ! -mtime -0",
            "find -mtime ++1",
            "find -type p",
            "find -name a\\",
            "find -iname é",
            "find -print -name a",
            "find -name a -o -name b -print0",
            "du -d 2",
            "du -s / /tmp",
        ] {
            assert!(translated(typed).is_err(), "{typed}");
        }
    }
}
