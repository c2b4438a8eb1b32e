//! Checks that the commands suggested by the programs' messages, alerts and help examples exist.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use coordinatool_cli::router::Program;
use coordinatool_cli::tree;

use super::commands::{our_command, parse_command, parse_mention, simple_commands};
use super::page::{files_under, root};

/// Returns the Rust sources of the programs and libraries, without the files that contain only tests.
fn product_sources() -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = ["crates", "preload", "src"]
        .into_iter()
        .flat_map(|directory| files_under(Path::new(directory)))
        .collect();
    files.retain(|file| {
        let name = file.to_str().unwrap();
        let is_rust = file.extension().is_some_and(|extension| extension == "rs");
        is_rust && name.contains("src/") && !name.contains("/tests/") && !name.ends_with("tests.rs")
    });
    files
}

/// Returns the string literals in Rust source text, each with the offset at which it starts.
///
/// A call of a helper named `ctool` prepends the program name to its argument, so this function does too.
fn string_literals(source: &str) -> Vec<(usize, String)> {
    let mut literals = Vec::new();
    let mut rest = source;
    while let Some(at) = rest.find(['"', '\'', '/']) {
        let offset = source.len() - rest.len() + at;
        let (before, token) = source.split_at(offset);
        rest = if token.starts_with("//") {
            token.split_once('\n').map_or("", |(_, after)| after)
        } else if let Some(after) = token.strip_prefix("'\"'").or_else(|| token.strip_prefix("'\\\"'")) {
            after
        } else if let Some(content) = token.strip_prefix('"') {
            let prefix = before.trim_end_matches('#');
            let (mut text, after) = if prefix.ends_with('r') {
                let terminator = format!("\"{}", &before[prefix.len()..]);
                let (text, after) =
                    content.split_once(terminator.as_str()).expect("a raw string is not closed");
                (text.to_owned(), after)
            } else {
                read_string(content)
            };
            if before.trim_end_matches("&format!(").ends_with("ctool(") {
                text.insert_str(0, "ctool ");
            }
            literals.push((offset, text));
            after
        } else {
            &token[1..]
        };
    }
    literals
}

/// Reads a string literal whose opening quote precedes `source`. Returns its text and the source after it.
/// Only `\n`, line continuations and escaped punctuation are decoded correctly, which is enough for commands.
fn read_string(source: &str) -> (String, &str) {
    let mut text = String::new();
    let mut chars = source.chars();
    loop {
        match chars.next().expect("a string literal is not closed") {
            '"' => return (text, chars.as_str()),
            '\\' => match chars.next() {
                Some('\n') => chars = chars.as_str().trim_start().chars(),
                Some('n') => text.push('\n'),
                escaped => text.extend(escaped),
            },
            other => text.push(other),
        }
    }
}

/// A `ctool` command in a string literal.
#[derive(Debug, PartialEq, Eq)]
struct Suggestion<'text> {
    command: &'text str,
    /// Whether the command must have all its required arguments. This is false if a sentence only mentions the
    /// command, or if the program appends arguments to the literal.
    is_complete: bool,
}

/// Returns the commands in `text` that are in backticks, start the text, or follow a colon or a shell operator.
/// Anywhere else, `ctool` is a word of a sentence.
fn suggestions(text: &str) -> Vec<Suggestion<'_>> {
    let mut found = Vec::new();
    for (at, _) in text.match_indices("ctool ") {
        let (before, rest) = text.split_at(at);
        if before.ends_with('`') {
            let command = rest.split('`').next().unwrap();
            found.push(Suggestion { command, is_complete: command.contains('{') });
        } else if before.is_empty() || [": ", "| ", "&& ", "<("].iter().any(|end| before.ends_with(*end)) {
            let command = simple_commands(rest.split(['\n', ')']).next().unwrap()).next().unwrap();
            found.push(Suggestion { command, is_complete: !rest.ends_with(' ') });
        }
    }
    found
}

/// Parses a suggested command, with the number 1 for each `{placeholder}`.
fn check(suggestion: &Suggestion<'_>, tree: &clap::Command) -> Result<(), String> {
    let mut words = our_command(suggestion.command).expect("a suggestion starts with the program name");
    let mut parent = tree;
    for (index, word) in words.iter().enumerate().skip(1) {
        if let Some(subcommand) = parent.find_subcommand(word) {
            parent = subcommand;
        } else if parent.has_subcommands() && (word.starts_with('{') || word == "COMMAND") {
            // The subcommand is chosen at run time, so only the words before it can be checked.
            return parse_mention(&words[..index]);
        } else {
            break;
        }
    }
    for word in &mut words {
        while let (Some(start), Some(end)) = (word.find('{'), word.find('}')) {
            word.replace_range(start..=end, "1");
        }
    }
    if suggestion.is_complete { parse_command(&words) } else { parse_mention(&words) }
}

#[test]
fn commands_that_messages_suggest_parse() {
    let tree = tree::command(Program::Ctool);
    let mut problems = String::new();
    let mut command_count = 0;
    for file in product_sources() {
        let source = fs::read_to_string(root().join(&file)).unwrap();
        // The module of unit tests is the last item of a file.
        let source = source.split("\nmod tests {").next().unwrap();
        for (offset, text) in string_literals(source) {
            for suggestion in suggestions(&text) {
                command_count += 1;
                if let Err(error) = check(&suggestion, &tree) {
                    let line = source[..offset].matches('\n').count() + 1;
                    writeln!(problems, "{}:{line}: {}: {error}", file.display(), suggestion.command).unwrap();
                }
            }
        }
    }
    assert!(command_count > 100, "found only {command_count} commands");
    assert!(problems.is_empty(), "{problems}");
}

#[test]
fn string_literals_are_extracted() {
    let source = r##"
        // "comment"
        f('"', '\"', "a \"b\" \
            c", r#"d "e""#, ctool(&format!("hsm resume {id}")));
    "##;
    let texts: Vec<String> = string_literals(source).into_iter().map(|(_, text)| text).collect();
    assert_eq!(texts, ["a \"b\" c", "d \"e\"", "ctool hsm resume {id}"]);
}

#[test]
fn suggestions_are_extracted_and_checked() {
    let found = suggestions("if ctool fails, see `ctool ha move` or run: ctool ha reset {host}");
    let expected = [
        Suggestion { command: "ctool ha move", is_complete: false },
        Suggestion { command: "ctool ha reset {host}", is_complete: true },
    ];
    assert_eq!(found, expected);

    let tree = tree::command(Program::Ctool);
    let is_valid =
        |command: &str, is_complete: bool| check(&Suggestion { command, is_complete }, &tree).is_ok();
    assert!(is_valid("ctool mover drain {mover}", true));
    assert!(is_valid("ctool ha {verb} {id}", true));
    assert!(is_valid("ctool mover drain", false));
    assert!(!is_valid("ctool mover drain", true));
    assert!(!is_valid("ctool mover repair", false));
}
