//! Finds the completion candidates for a partly typed command line.

use clap::{Arg, Command, ValueHint};

use super::lookup::{Given, Kind};
use super::names::names;

/// The candidates for the word at the cursor.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// These words, each with a description.
    Words(Vec<(String, String)>),
    /// File names, which the shell lists itself.
    Files,
}

fn takes_value(arg: &Arg) -> bool {
    arg.get_num_args().is_some_and(|range| range.takes_values())
}

fn find_long_option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|arg| arg.get_long_and_visible_aliases().is_some_and(|all| all.contains(&name)))
}

/// Returns the option in a cluster such as `-vn` that takes the next word as its value.
fn short_option_awaiting_value<'a>(command: &'a Command, letters: &str) -> Option<&'a Arg> {
    let of = |letter| command.get_arguments().find(|arg| arg.get_short() == Some(letter));
    let (at, arg) = letters
        .char_indices()
        .find_map(|(at, letter)| Some((at, of(letter).filter(|arg| takes_value(arg))?)))?;
    // If more letters follow the option, they are its value, and the option does not take the next word.
    if at + 1 == letters.len() { Some(arg) } else { None }
}

/// Returns the candidates for the last of `words`, which is the partial word at the cursor. bash passes `=`
/// as a separate word.
pub fn next(program: Command, words: &[String]) -> Next {
    let Some((partial, complete_words)) = words.split_last() else { return Next::Words(Vec::new()) };
    let mut line = TypedLine::new(&program);
    for word in complete_words {
        line.add(word);
    }

    // The word is the value of an option, written as `--name VALUE` or as `--name=VALUE`.
    if let Some(option) = line.option_awaiting_value {
        let typed = if partial == "=" { "" } else { partial };
        return matching_values(option, typed, &line.option_values);
    }
    if let Some((name, value)) = partial.strip_prefix("--").and_then(|option| option.split_once('=')) {
        return match find_long_option(line.command, name) {
            Some(option) => {
                with_prefix(&format!("--{name}="), matching_values(option, value, &line.option_values))
            }
            None => Next::Words(Vec::new()),
        };
    }

    if partial.starts_with('-') && !line.options_have_ended {
        return Next::Words(matching_options(line.command, partial));
    }

    // The word is a subcommand or a positional argument. The completion scripts cannot offer file names
    // together with other candidates, so subcommands take precedence over file names.
    let mut found = line.subcommands(partial);
    match line.next_positional().map(|arg| matching_values(arg, partial, &line.option_values)) {
        Some(Next::Words(more)) => found.extend(more),
        Some(Next::Files) if found.is_empty() => return Next::Files,
        _ => {}
    }
    Next::Words(found)
}

/// The meaning of the words before the cursor.
struct TypedLine<'a> {
    /// The innermost subcommand.
    command: &'a Command,
    /// The number of positional arguments of `command`.
    positionals: usize,
    /// The option whose value comes next.
    option_awaiting_value: Option<&'a Arg>,
    /// Whether `--` was typed.
    options_have_ended: bool,
    /// The values of the options so far. They can select the server from which names are fetched.
    option_values: Given,
}

impl<'a> TypedLine<'a> {
    fn new(command: &'a Command) -> Self {
        Self {
            command,
            positionals: 0,
            option_awaiting_value: None,
            options_have_ended: false,
            option_values: Given::new(),
        }
    }

    fn add(&mut self, word: &str) {
        if let Some(option) = self.option_awaiting_value {
            if word != "=" {
                self.option_values.insert(option.get_id().to_string(), word.to_owned());
                self.option_awaiting_value = None;
            }
        } else if word.starts_with('-') && !self.options_have_ended {
            self.add_option(word);
        } else if let Some(subcommand) = self.command.find_subcommand(word) {
            self.command = subcommand;
            self.positionals = 0;
        } else {
            self.positionals += 1;
        }
    }

    fn add_option(&mut self, word: &str) {
        let Some(text) = word.strip_prefix("--") else {
            self.option_awaiting_value = short_option_awaiting_value(self.command, &word[1..]);
            return;
        };
        self.options_have_ended = text.is_empty();

        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        let Some(option) = find_long_option(self.command, name).filter(|option| takes_value(option)) else {
            return;
        };
        match value {
            Some(value) => drop(self.option_values.insert(option.get_id().to_string(), value.to_owned())),
            None => self.option_awaiting_value = Some(option),
        }
    }

    /// Returns the subcommands that start with `typed`.
    fn subcommands(&self, typed: &str) -> Vec<(String, String)> {
        // A subcommand cannot follow a positional argument.
        if self.positionals > 0 {
            return Vec::new();
        }
        self.command
            .get_subcommands()
            .filter(|subcommand| !subcommand.is_hide_set() && subcommand.get_name().starts_with(typed))
            .map(|subcommand| (subcommand.get_name().to_owned(), first_line(subcommand.get_about())))
            .collect()
    }

    fn next_positional(&self) -> Option<&'a Arg> {
        // The last positional argument may be repeatable.
        self.command.get_positionals().nth(self.positionals).or_else(|| {
            let last = self.command.get_positionals().last();
            last.filter(|arg| arg.get_num_args().is_some_and(|range| range.max_values() > 1))
        })
    }
}

fn first_line(text: Option<&clap::builder::StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default().lines().next().unwrap_or_default().to_owned()
}

/// Returns the options that start with `typed`. An option is offered by its short name only if it has no long
/// name.
fn matching_options(command: &Command, typed: &str) -> Vec<(String, String)> {
    let shown = command.get_arguments().filter(|arg| !arg.is_positional() && !arg.is_hide_set());
    let name = |arg: &Arg| match arg.get_long() {
        Some(long) => Some(format!("--{long}")),
        None => arg.get_short().map(|short| format!("-{short}")),
    };
    let all = shown.filter_map(|arg| Some((name(arg)?, first_line(arg.get_help()))));
    all.filter(|(name, _)| name.starts_with(typed)).collect()
}

/// Returns the values of `arg` that start with `typed`.
fn matching_values(arg: &Arg, typed: &str, given: &Given) -> Next {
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
    Next::Words(all.into_iter().filter(fits).collect())
}

fn with_prefix(prefix: &str, candidates: Next) -> Next {
    let Next::Words(words) = candidates else { return candidates };
    Next::Words(words.into_iter().map(|(word, about)| (format!("{prefix}{word}"), about)).collect())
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
