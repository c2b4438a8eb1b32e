//! Checks that the commands in the manual are valid shell syntax, and that our programs accept their arguments.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use clap::Parser;
use clap::error::ErrorKind;
use coordinatool_cli::router::{Invocation, Program, route};
use coordinatool_cli::{aliases, tree};

use super::page::{Page, files_under, root};

/// The root prompt, shell keywords and wrappers that can precede a program name.
const COMMAND_PREFIXES: [&str; 9] = ["#", "!", "if", "then", "do", "while", "until", "time", "sudo"];

/// Splits a simple shell command into words, up to a redirection or a comment. Returns `None` if it does not
/// run one of our programs.
pub fn our_command(command: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = command.trim();
    while !rest.is_empty() && !rest.starts_with(['#', '>', '<'])
        || (words.is_empty() && rest.starts_with("# "))
    {
        let (word, after) = match rest.chars().next().filter(|first| "'\"".contains(*first)) {
            Some(quote) => rest[1..].split_once(quote).unwrap_or((&rest[1..], "")),
            None => rest.split_once(char::is_whitespace).unwrap_or((rest, "")),
        };
        rest = after.trim_start();
        if !words.is_empty() || !COMMAND_PREFIXES.contains(&word) {
            words.push(word.to_owned());
        }
    }
    let program = words.first()?;
    ["coordinatool", "coordinatool-client", "ctool", "halo"].contains(&program.as_str()).then_some(words)
}

/// Splits a shell line into simple commands, at pipes, `&&`, `;` and command substitutions.
pub fn simple_commands(line: &str) -> impl Iterator<Item = &str> {
    let steps = line.split(" | ").flat_map(|step| step.split("&& ")).flat_map(|step| step.split("; "));
    steps.flat_map(|step| {
        let (outside, inside) = step.split_once("$(").unwrap_or((step, ""));
        [outside, inside.split(')').next().unwrap_or("")]
    })
}

/// Parses a command line with the parser of the program that `words[0]` names.
pub fn parse_command(words: &[String]) -> Result<(), String> {
    fn parse_with<P: Parser>(words: &[String]) -> Result<(), String> {
        match P::try_parse_from(words) {
            Err(error) if error.kind() != ErrorKind::DisplayHelp => Err(error.to_string()),
            _ => Ok(()),
        }
    }
    let second = words.get(1).map_or("", String::as_str);
    match (words[0].as_str(), second) {
        ("halo", _) => parse_with::<coordinatool_cli_ha::options::halo::Options>(words),
        ("coordinatool", "ha-manager") => {
            parse_with::<coordinatool_ha_manager::options::Options>(&words[1..])
        }
        ("coordinatool", _) => match coordinatool_hsm_daemon::options::parse(words) {
            coordinatool_hsm_daemon::options::Command::Fail(error) => Err(error),
            _ => Ok(()),
        },
        (name, _) => {
            let program = if name == "ctool" { Program::Ctool } else { Program::Client };
            match route(program, words[1..].iter().map(Into::into).collect()) {
                Ok(Invocation::CClient(args)) => {
                    coordinatool_cli::args::parse(args).map(drop).map_err(|error| error.to_string())
                }
                Err(error) if error.use_stderr() => Err(error.to_string()),
                _ => Ok(()),
            }
        }
    }
}

/// Parses a command that a text mentions. Unlike [`parse_command`], this accepts missing arguments, and a
/// placeholder in capitals where a number is required.
pub fn parse_mention(words: &[String]) -> Result<(), String> {
    let is_placeholder =
        |word: &str| word.len() < 12 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let with_numbers =
        words.iter().map(|word| if is_placeholder(word) { "1".to_owned() } else { word.clone() });
    let with_help = with_numbers.clone().chain(["--help".to_owned()]);
    parse_command(words)
        .or_else(|_| parse_command(&with_numbers.collect::<Vec<_>>()))
        .or_else(|_| parse_command(&with_help.collect::<Vec<_>>()))
}

#[test]
fn commands_in_the_manual_parse() {
    let mut problems = String::new();
    let mut checked = 0;
    let mut check = |page: &Page, line: usize, text: &str| {
        for words in simple_commands(text)
            .filter_map(our_command)
            .filter(|words| !words.iter().any(|word| word == "..."))
        {
            checked += 1;
            if let Err(error) = parse_mention(&words) {
                let _ = writeln!(problems, "{}: {}: {error}", page.location(line), words.join(" "));
            }
        }
    };
    for page in Page::all() {
        for block in page.blocks().iter().filter(|block| block.kind != "mermaid") {
            // A trailing backslash continues a command on the next line.
            let mut first_line = 0;
            let mut text = String::new();
            for (number, line) in (block.line + 1..).zip(&block.lines) {
                if text.is_empty() {
                    first_line = number;
                }
                text.push_str(line.trim_end_matches('\\'));
                // In a block without a language tag, only the lines with a root prompt are commands.
                let is_output = block.kind.is_empty() && !text.starts_with("# ");
                if !line.ends_with('\\') {
                    if !is_output {
                        check(&page, first_line, &text);
                    }
                    text.clear();
                }
            }
        }
        for (number, line) in (1..).zip(page.lines()) {
            for code in line.split('`').skip(1).step_by(2).filter(|code| code.contains(' ')) {
                check(&page, number, code);
            }
        }
    }
    assert!(checked > 100, "found only {checked} commands");
    assert!(problems.is_empty(), "{problems}");
}

#[test]
fn shell_blocks_have_valid_syntax() {
    for page in Page::all() {
        // Keep the page's line numbers, so that the shell's error messages refer to the page.
        let mut script = vec![""; page.lines().count()];
        for block in page.blocks().iter().filter(|block| block.kind.split(' ').next() == Some("sh")) {
            script[block.line..][..block.lines.len()].copy_from_slice(&block.lines);
        }
        let mut shell =
            Command::new("bash").arg("-n").stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        shell.stdin.take().unwrap().write_all(script.join("\n").as_bytes()).unwrap();
        let output = shell.wait_with_output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && stderr.is_empty(), "{}: {stderr}", page.name.display());
    }
}

/// Files that describe the older command names in order to document compatibility.
const COMPATIBILITY_FILES: [&str; 3] = [
    "CHANGELOG.md",
    "docs/reference/man/coordinatool-client.1",
    "docs/reference/man/coordinatool-client-ha.1",
];

/// Returns `text` without the passage of `file` that compares the older command names with the current ones.
/// Line numbers are preserved.
fn without_compatibility_passage(file: &Path, text: &str) -> String {
    let (start, end) = match file.to_str().unwrap() {
        "docs/reference/cli.md" => ("## Older command names", "\n## "),
        "docs/reference/man/ctool.1" => ("Only \\fBstatus\\fR differs", "\n"),
        // A rule for sudo must name the file that setup runs.
        "docs/start/site.md" => ("NOPASSWD:", "\n"),
        _ => return text.to_owned(),
    };
    let Some((before, rest)) = text.split_once(start) else { return text.to_owned() };
    let (passage, after) = rest.split_at(rest.find(end).unwrap_or(rest.len()));
    format!("{before}{}{after}", "\n".repeat(passage.matches('\n').count()))
}

#[test]
fn the_manual_shows_subcommands_only_with_ctool() {
    const OLD_PROGRAM: &str = "coordinatool-client";
    let tree = tree::command(Program::Client);
    let mut subcommands: Vec<String> =
        tree.get_subcommands().map(|noun| noun.get_name().to_owned()).collect();
    subcommands.extend(aliases::hsm_verbs().into_iter().map(|(name, _)| name));
    subcommands.extend(aliases::HA_VERBS.iter().map(ToString::to_string));

    let files =
        Page::all().into_iter().map(|page| page.name).chain(files_under(Path::new("docs/reference/man")));
    let mut problems = String::new();
    for file in files.filter(|file| !COMPATIBILITY_FILES.contains(&file.to_str().unwrap())) {
        // Man pages escape their dashes.
        let text = fs::read_to_string(root().join(&file)).unwrap().replace("\\-", "-");
        let text = without_compatibility_passage(&file, &text);
        for (at, _) in text.match_indices(OLD_PROGRAM) {
            let rest = text[at + OLD_PROGRAM.len()..].trim_start();
            let word = rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').next().unwrap();
            if subcommands.iter().any(|name| name == word) {
                let line = text[..at].matches('\n').count() + 1;
                writeln!(
                    problems,
                    "{}:{line}: use the `ctool` form of `{OLD_PROGRAM} {word}`",
                    file.display()
                )
                .unwrap();
            }
        }
    }
    assert!(problems.is_empty(), "{problems}");
}
