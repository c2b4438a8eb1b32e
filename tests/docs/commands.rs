//! What pages and the programs' own messages tell people to type exists: shells can read it, and so can our programs.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Parser;
use clap::error::ErrorKind;
use coordinatool_cli::router::{Invocation, Program, route};

use super::page::{Page, root};

/// What may stand before a command.
const BEFORE: [&str; 9] = ["#", "!", "if", "then", "do", "while", "until", "time", "sudo"];

/// The words of our own command in a piece of shell, if it is one: up to a redirection or a comment.
fn ours(piece: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = piece.trim();
    while !rest.is_empty() && !rest.starts_with(['#', '>', '<'])
        || (words.is_empty() && rest.starts_with("# "))
    {
        let (word, after) = match rest.chars().next().filter(|first| "'\"".contains(*first)) {
            Some(quote) => rest[1..].split_once(quote).unwrap_or((&rest[1..], "")),
            None => rest.split_once(char::is_whitespace).unwrap_or((rest, "")),
        };
        rest = after.trim_start();
        if !words.is_empty() || !BEFORE.contains(&word) {
            words.push(word.to_owned());
        }
    }
    let program = words.first()?;
    ["coordinatool", "coordinatool-client", "ctool", "halo"].contains(&program.as_str()).then_some(words)
}

/// Pieces of a line that the shell runs one by one.
fn pieces(line: &str) -> impl Iterator<Item = &str> {
    let steps = line.split(" | ").flat_map(|step| step.split("&& ")).flat_map(|step| step.split("; "));
    steps.flat_map(|step| {
        let (outside, inside) = step.split_once("$(").unwrap_or((step, ""));
        [outside, inside.split(')').next().unwrap_or("")]
    })
}

/// Asks the program's own parser.
fn parses(words: &[String]) -> Result<(), String> {
    fn by<P: Parser>(words: &[String]) -> Result<(), String> {
        match P::try_parse_from(words) {
            Err(error) if error.kind() != ErrorKind::DisplayHelp => Err(error.to_string()),
            _ => Ok(()),
        }
    }
    let second = words.get(1).map_or("", String::as_str);
    match (words[0].as_str(), second) {
        ("halo", _) => by::<coordinatool_cli_ha::halo::options::Options>(words),
        ("coordinatool", "ha-manager") => by::<coordinatool_ha_manager::options::Options>(&words[1..]),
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

/// The same for what stands in a text: a word in capitals is a name or a number, and arguments may be missing.
fn is_mentioned_rightly(words: &[String]) -> Result<(), String> {
    let is_name =
        |word: &&String| word.len() < 12 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let numbers = words.iter().map(|word| if is_name(&word) { "1".to_owned() } else { word.clone() });
    let help = numbers.clone().chain(["--help".to_owned()]);
    parses(words)
        .or_else(|_| parses(&numbers.collect::<Vec<_>>()))
        .or_else(|_| parses(&help.collect::<Vec<_>>()))
}

#[test]
fn commands_are_understood() {
    let mut wrong = String::new();
    let mut checked = 0;
    let mut check = |page: &Page, line: usize, text: &str| {
        for words in pieces(text).filter_map(ours).filter(|words| !words.iter().any(|word| word == "...")) {
            checked += 1;
            if let Err(error) = is_mentioned_rightly(&words) {
                let _ = writeln!(wrong, "{}: {}: {error}", page.at(line), words.join(" "));
            }
        }
    };
    for page in Page::all() {
        for block in page.blocks() {
            // What continues on the next line is one command.
            let mut begun = 0;
            let mut text = String::new();
            for (number, line) in (block.line + 1..).zip(&block.lines) {
                if text.is_empty() {
                    begun = number;
                }
                text.push_str(line.trim_end_matches('\\'));
                let is_shown = block.kind.is_empty() && !text.starts_with("# ");
                if !line.ends_with('\\') {
                    if !is_shown {
                        check(&page, begun, &text);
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
    assert!(checked > 100, "only {checked} commands");
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_shell_can_read_every_block() {
    for page in Page::all() {
        // Each at its own line, so that the shell names that.
        let mut script = vec![""; page.lines().count()];
        for block in page.blocks().iter().filter(|block| block.kind.split(' ').next() == Some("sh")) {
            script[block.line..][..block.lines.len()].copy_from_slice(&block.lines);
        }
        let mut shell =
            Command::new("bash").arg("-n").stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        shell.stdin.take().unwrap().write_all(script.join("\n").as_bytes()).unwrap();
        let output = shell.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && said.is_empty(), "{}: {said}", page.name.display());
    }
}

/// Commands that the programs themselves name, with a number for each `{placeholder}`.
#[test]
fn commands_that_alerts_name_are_commands() {
    fn sources(directory: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                sources(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    let mut files = vec![];
    sources(&root().join("crates/ha-core/src/engine"), &mut files);
    let mut commands = BTreeSet::new();
    for file in files {
        let text = fs::read_to_string(file).unwrap();
        for (at, _) in text.match_indices("coordinatool-client ha ") {
            let rest = &text[at..];
            let end = rest.find(['"', '`', ',', ';', ')', '\n']).unwrap_or(rest.len());
            // Where the subcommand itself is put in, the engine's own tests look at what comes of it.
            let command = &rest[..end];
            if !command.ends_with("ha ") && !command.contains("ha {") {
                commands.insert(command.to_owned());
            }
        }
    }
    // `client("movers")`, `client(&format!("release {mover}"))`
    let alerts = fs::read_to_string(root().join("crates/hsm-core/src/ops/alerts.rs")).unwrap();
    let words = alerts.split("client(").skip(1).filter_map(|rest| rest.split('"').nth(1));
    let own: Vec<String> = words.map(|words| format!("coordinatool-client {words}")).collect();
    assert!(commands.len() >= 5 && own.len() >= 5, "{commands:?} {own:?}");
    for mut command in commands.into_iter().chain(own) {
        while let (Some(from), Some(to)) = (command.find('{'), command.find('}')) {
            command.replace_range(from..=to, "1");
        }
        if let Err(error) = parses(&ours(&command).unwrap()) {
            panic!("{command}: {error}");
        }
    }
}
