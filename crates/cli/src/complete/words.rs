//! Finds the completion candidates for a partly typed command line.

use std::collections::BTreeMap;

use clap::{Arg, Command, ValueHint};

use super::names::{Kind, names};

/// The candidates for the word at the cursor.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// These words, each with a description.
    Words(Vec<(String, String)>),
    /// File names, which the shell lists itself.
    Files,
}

/// The option values that have already been typed, by argument id.
pub type Given = BTreeMap<String, String>;

fn takes_value(arg: &Arg) -> bool {
    arg.get_num_args().is_some_and(|range| range.takes_values())
}

fn long<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|arg| arg.get_long_and_visible_aliases().is_some_and(|all| all.contains(&name)))
}

/// Returns the option in a cluster such as `-vn` that takes the next word as its value.
fn short<'a>(command: &'a Command, letters: &str) -> Option<&'a Arg> {
    let of = |letter| command.get_arguments().find(|arg| arg.get_short() == Some(letter));
    let (at, arg) = letters
        .char_indices()
        .find_map(|(at, letter)| Some((at, of(letter).filter(|arg| takes_value(arg))?)))?;
    (at + 1 == letters.len()).then_some(arg)
}

/// Returns the candidates for the last of `words`, which is the partial word at the cursor. bash passes `=`
/// as a separate word.
pub fn next(program: Command, words: &[String]) -> Next {
    let Some((last, before)) = words.split_last() else { return Next::Words(Vec::new()) };
    let mut command = &program;
    let mut pending: Option<&Arg> = None;
    let mut position = 0;
    let mut only_words = false;
    let mut given = Given::new();
    for word in before {
        if let Some(arg) = pending {
            if word != "=" {
                given.insert(arg.get_id().to_string(), word.clone());
                pending = None;
            }
        } else if let Some(name) = word.strip_prefix("--").filter(|_| !only_words) {
            only_words = name.is_empty();
            let (name, value) =
                name.split_once('=').map_or((name, None), |(name, value)| (name, Some(value)));
            let arg = long(command, name).filter(|arg| takes_value(arg));
            match (arg, value) {
                (Some(arg), Some(value)) => drop(given.insert(arg.get_id().to_string(), value.to_owned())),
                (arg, _) => pending = arg,
            }
        } else if let Some(letters) = word.strip_prefix('-').filter(|_| !only_words) {
            pending = short(command, letters);
        } else if let Some(below) = command.find_subcommand(word) {
            (command, position) = (below, 0);
        } else {
            position += 1;
        }
    }
    if let Some(arg) = pending {
        return values(arg, if last == "=" { "" } else { last }, "", &given);
    }
    if let Some((name, value)) = last.strip_prefix("--").and_then(|option| option.split_once('=')) {
        return match long(command, name) {
            Some(arg) => values(arg, value, &format!("--{name}="), &given),
            None => Next::Words(Vec::new()),
        };
    }
    if last.starts_with('-') && !only_words {
        return Next::Words(options(command, last));
    }
    // A subcommand cannot follow a positional argument.
    let below = command
        .get_subcommands()
        .filter(|one| position == 0 && !one.is_hide_set() && one.get_name().starts_with(last.as_str()));
    let mut found: Vec<(String, String)> =
        below.map(|one| (one.get_name().to_owned(), first_line(one.get_about()))).collect();
    // The last positional argument may be repeatable.
    let positional = command.get_positionals().nth(position).or_else(|| {
        command
            .get_positionals()
            .last()
            .filter(|arg| arg.get_num_args().is_some_and(|range| range.max_values() > 1))
    });
    match positional.map(|arg| values(arg, last, "", &given)) {
        Some(Next::Words(more)) => found.extend(more),
        Some(Next::Files) if found.is_empty() => return Next::Files,
        _ => {}
    }
    Next::Words(found)
}

fn first_line(text: Option<&clap::builder::StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default().lines().next().unwrap_or_default().to_owned()
}

/// Returns the options that start with `typed`. An option is offered by its short name only if it has no long
/// name.
fn options(command: &Command, typed: &str) -> Vec<(String, String)> {
    let shown = command.get_arguments().filter(|arg| !arg.is_positional() && !arg.is_hide_set());
    let name = |arg: &Arg| match arg.get_long() {
        Some(long) => Some(format!("--{long}")),
        None => arg.get_short().map(|short| format!("-{short}")),
    };
    let all = shown.filter_map(|arg| Some((name(arg)?, first_line(arg.get_help()))));
    all.filter(|(name, _)| name.starts_with(typed)).collect()
}

/// Returns the values of `arg` that start with `typed`, each prefixed with `before`.
fn values(arg: &Arg, typed: &str, before: &str, given: &Given) -> Next {
    let possible = arg.get_possible_values();
    let name = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
    let all: Vec<(String, String)> = if !possible.is_empty() {
        let shown = possible.iter().filter(|value| !value.is_hide_set());
        shown.map(|value| (value.get_name().to_owned(), first_line(value.get_help()))).collect()
    } else if let Some(kind) = Kind::of(name) {
        names(kind, given).into_iter().map(|name| (name, String::new())).collect()
    } else if name.contains("PATH") || name == "FILE" || arg.get_value_hint() == ValueHint::AnyPath {
        return Next::Files;
    } else {
        Vec::new()
    };
    // Names come from the server. Drop those with control characters, which a terminal would interpret.
    let fits = |(word, _): &(String, String)| word.starts_with(typed) && !word.chars().any(char::is_control);
    Next::Words(
        all.into_iter().filter(fits).map(|(word, about)| (format!("{before}{word}"), about)).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(program: Command, line: &str) -> Vec<String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        match next(program, &words) {
            Next::Files => vec!["(files)".to_owned()],
            Next::Words(words) => words.into_iter().map(|(word, _)| word).collect(),
        }
    }

    #[test]
    fn candidates_match_the_position_in_the_command() {
        for (line, wanted) in [
            ("h", &["hsm", "ha"][..]),
            ("mover un", &["undrain", "unquarantine"]),
            ("request cancel --action re", &["restore", "remove"]),
            ("file explain ", &["(files)"]),
            ("fs param d", &["diff"]),
            ("ha c", &["confirm-off", "clear", "config"]),
            ("--lo", &["--lock", "--lock-quit"]),
            ("-Q --fsn", &["--fsname"]),
            ("-Q --time", &["--timeout"]),
            ("ha fe", &["fence"]),
            ("ha confirm-off --y", &["--yes-it-is-off"]),
            ("ha ca is", &["issue"]),
            ("ca is", &["issue"]),
            ("fs imp", &["import"]),
            ("psk ", &["new", "show"]),
            ("cancel --act", &["--action"]),
            ("cancel --action re", &["restore", "remove"]),
            ("cancel --action = re", &["restore", "remove"]),
            ("cancel --action=re", &["--action=restore", "--action=remove"]),
            ("cancel -- --act", &["(files)"]),
            ("explain ", &["(files)"]),
            ("explain /a /b /", &["(files)"]),
            ("-c /etc/", &["(files)"]),
            ("status --config ", &["(files)"]),
            ("cancel -n ", &[]),
            ("-h", &[]),
            ("nonsense ", &[]),
        ] {
            assert_eq!(offered(super::super::client(), line), wanted, "{line}");
        }
        assert_eq!(offered(super::super::halo(), "failb"), ["failback"]);
        assert_eq!(offered(super::super::halo(), "power o"), ["on", "off"]);
    }
}
