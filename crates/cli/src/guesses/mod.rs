//! Interprets a command line that `ctool` does not accept, but that a newcomer would try.
//!
//! These forms are not part of the command tree, so they stay out of the help, the completion and the manual,
//! and can never change the meaning of a valid command line.

mod table;

use std::ffi::OsString;

use self::table::{ADVICE, SYNONYMS};
use crate::options::program::Program;
use crate::options::tree;

/// Verbs that other tools put before the noun, as in `scontrol show nodes`.
const LEADING_VERBS: [&str; 4] = ["list", "ls", "show", "get"];

/// The interpretation of a command line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Guess {
    /// The command line means the command `name`. `args` is the whole command line, rewritten for that
    /// command.
    Synonym { name: String, args: Vec<OsString> },
    /// The command line is ambiguous or dangerous, or the task needs another program. The text is advice for
    /// the user.
    Advice(String),
}

/// `args` start with the first word of the command.
pub(crate) fn interpret(args: &[OsString]) -> Option<Guess> {
    let args = with_preset_options_last(args);
    let words = leading_words(&args);
    from_table(&args)
        .or_else(|| with_noun_first(&args))
        .or_else(|| commands_with_this_verb(&words).map(Guess::Advice))
}

/// Moves `--server` and `--certificate` to the end if they directly follow the first word. A shell alias may
/// preset these options.
fn with_preset_options_last(args: &[OsString]) -> Vec<OsString> {
    let mut args = args.to_vec();
    let mut end = 1;
    while let Some(word) = args.get(end).and_then(|word| word.to_str())
        && matches!(word.split('=').next(), Some("--server" | "--certificate"))
    {
        end += if word.contains('=') { 1 } else { 2 };
    }
    if end <= args.len() {
        args[1..].rotate_left(end - 1);
    }
    args
}

/// Returns the arguments before the first option.
pub(crate) fn leading_words(args: &[OsString]) -> Vec<&str> {
    args.iter().map_while(|word| word.to_str()).take_while(|word| !word.starts_with('-')).collect()
}

/// Applies the longest pattern that matches.
fn from_table(args: &[OsString]) -> Option<Guess> {
    let synonym = longest_match(SYNONYMS, args);
    let advice = longest_match(ADVICE, args);

    let length = |found: &Option<Match<'_>>| found.as_ref().map_or(0, |found| found.length);
    if length(&advice) > length(&synonym) {
        let Match { meaning, length, .. } = advice?;
        let typed: Vec<_> = args[..length].iter().map(|word| word.to_string_lossy()).collect();
        return Some(Guess::Advice(format!("`{}` is not a command; {meaning}", typed.join(" "))));
    }

    let Match { meaning, length, captured } = synonym?;
    let mut captured = captured.into_iter();
    let mut rewritten: Vec<OsString> = Vec::new();
    for word in meaning.split(' ') {
        rewritten.push(if word == "_" { captured.next()?.clone() } else { word.into() });
    }
    let name: Vec<_> = rewritten.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    rewritten.extend_from_slice(&args[length..]);
    Some(Guess::Synonym { name: name.join(" "), args: rewritten })
}

struct Match<'a> {
    meaning: &'static str,
    /// The number of arguments that the pattern has matched.
    length: usize,
    /// The arguments that `_` has matched.
    captured: Vec<&'a OsString>,
}

/// Returns the longest pattern in `table` that matches `args`. Of patterns with the same length, the first
/// one wins.
fn longest_match<'a>(table: &[(&str, &'static str)], args: &'a [OsString]) -> Option<Match<'a>> {
    let matches = table.iter().rev().filter_map(|(pattern, meaning)| {
        let captured = match_pattern(pattern, args)?;
        Some(Match { meaning, length: pattern.split(' ').count(), captured })
    });
    matches.max_by_key(|found| found.length)
}

fn match_pattern<'a>(pattern: &str, args: &'a [OsString]) -> Option<Vec<&'a OsString>> {
    let mut captured = Vec::new();
    for (index, alternatives) in pattern.split(' ').enumerate() {
        let word = args.get(index)?;
        if alternatives == "_" && !word.as_encoded_bytes().starts_with(b"-") {
            captured.push(word);
        } else if !alternatives.split('|').any(|alternative| word == alternative) {
            return None;
        }
    }
    Some(captured)
}

/// Interprets `show NOUN`, and the same form with the other `LEADING_VERBS`, as `NOUN list`.
fn with_noun_first(args: &[OsString]) -> Option<Guess> {
    let [verb, noun, ..] = leading_words(args)[..] else { return None };
    if !LEADING_VERBS.contains(&verb) {
        return None;
    }

    let swapped = [&[noun.into(), "list".into()], &args[2..]].concat();
    if tree::parse(Program::Ctool, &swapped).is_ok() {
        return Some(Guess::Synonym { name: format!("{noun} list"), args: swapped });
    }
    from_table(&swapped)
}

/// Finds the commands whose verb was typed without its noun, or with another noun.
fn commands_with_this_verb(words: &[&str]) -> Option<String> {
    let root = tree::command(Program::Ctool);
    let (typed, verb) = match (words, root.find_subcommand(words.first()?)) {
        // Skip the older HSM verbs. They are valid commands, so clap's error about their arguments helps
        // more.
        ([verb, ..], None) if !crate::aliases::is_hsm_verb(verb.as_ref()) => (&words[..1], verb),
        ([_, verb, ..], Some(noun)) if noun.has_subcommands() && noun.find_subcommand(verb).is_none() => {
            (&words[..2], verb)
        }
        _ => return None,
    };
    let verb = if *verb == "ls" { "list" } else { *verb };

    let mut commands = Vec::new();
    for noun in root.get_subcommands() {
        if noun.get_name() == verb && typed.len() == 2 && !noun.has_subcommands() {
            commands.push((format!("ctool {verb}"), noun));
        }
        if let Some(command) = noun.find_subcommand(verb).filter(|command| !command.is_hide_set()) {
            commands.push((format!("ctool {} {verb}", noun.get_name()), command));
        }
    }

    let width = commands.iter().map(|(name, _)| name.len()).max()?;
    let mut text = format!("`{}` is not a command; did you mean:", typed.join(" "));
    for (name, command) in commands {
        text += &format!("\n  {name:width$}  {}", command.get_about().cloned().unwrap_or_default());
    }
    if let [noun, _] = typed {
        text += &format!("\nFor the commands of `{noun}`, run `ctool {noun} --help`.");
    }
    Some(text)
}

#[cfg(all(test, feature = "ha"))]
mod tests {
    use clap::error::ErrorKind;

    use super::*;
    use crate::router::route;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn every_synonym_names_a_command() {
        for (pattern, meaning) in SYNONYMS {
            // A number is valid both as a name and as the id of a job.
            let line = format!("{} --help", meaning.replace('_', "1"));
            let error = tree::parse(Program::Ctool, &words(&line)).unwrap_err();
            assert!(matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion), "{meaning}");
            let placeholders = |text: &str| text.split(' ').filter(|word| *word == "_").count();
            assert_eq!(placeholders(pattern), placeholders(meaning), "{pattern}");
        }
    }

    #[test]
    fn the_commands_of_other_tools_are_translated() {
        for (typed, meant) in [
            ("health", "status"),
            ("health detail", "status"),
            ("-s", "status"),
            ("queue --json", "request list --json"),
            ("errors", "request failed"),
            ("file status a b", "file list a b"),
            ("hsm_state a", "file list a"),
            ("hsm pause", "hsm lock"),
            ("hsm resume", "hsm unlock"),
            ("policy list", "policy status"),
            ("policy run --dry-run", "policy preview"),
            ("policy run old --dry-run", "policy preview --rule old"),
            ("queue list --failed", "request failed"),
            ("ha standby oss1", "ha deactivate oss1"),
            ("ha drain oss1 --dry-run", "ha deactivate oss1 --dry-run"),
            ("node unstandby oss1", "ha activate oss1"),
            ("ha cleanup", "ha clear"),
            ("ha move ost0 oss2", "ha move ost0 --to oss2"),
            ("ha --server m move ost0 oss2", "ha move ost0 --to oss2 --server m"),
            ("resource move ost0 oss2", "ha move ost0 --to oss2"),
            ("fs status", "fs list"),
            ("fs status scratch", "fs show scratch"),
            ("show nodes", "ha status"),
            ("list mover", "mover list"),
            ("get movers --json", "mover list --json"),
        ] {
            assert!(route(Program::Ctool, words(typed)).is_err(), "{typed}");
            let Some(Guess::Synonym { args, .. }) = interpret(&words(typed)) else { panic!("{typed}") };
            assert_eq!(args, words(meant));
            assert!(tree::parse(Program::Ctool, &args).is_ok(), "{meant}");
        }
    }

    #[test]
    fn an_ambiguous_or_destructive_guess_is_only_answered() {
        for (typed, command) in [
            ("config check", "ctool policy check"),
            ("policy reload", "systemctl reload coordinatool-policy"),
            ("fence oss1", "ctool ha fence"),
            ("ls /scratch", "ctool file list"),
            ("hsm_remove a", "ctool file remove"),
            ("file delete a", "ctool file remove"),
            ("hsm retry", "ctool request retry"),
            ("shutdown", "ctool site shutdown"),
            ("file undelete a", "ctool undelete"),
        ] {
            let Some(Guess::Advice(text)) = interpret(&words(typed)) else { panic!("{typed}") };
            assert!(text.contains(command), "{typed}: {text}");
        }
    }

    #[test]
    fn a_mistake_in_a_real_command_is_left_to_its_parser() {
        for typed in ["ha move", "ha move ost0 --bad", "mover drian", "cancel --bad", "ha --server", "--bad"]
        {
            assert_eq!(interpret(&words(typed)), None, "{typed}");
        }
    }
}
