//! Renders clap definitions as the roff source of man page sections.

use std::fmt::Write;

use clap::{Arg, ArgAction, Command};

/// Escapes `text` for one roff line, and sets text in backticks in bold.
pub fn escape(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq");
    let styled = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.to_owned(),
        _ => format!("\\fB{part}\\fR"),
    });
    let line: String = styled.collect();
    if line.starts_with('.') { format!("\\&{line}") } else { line }
}

/// Renders help text. `separator` is the macro between two paragraphs.
fn paragraphs(text: &str, separator: &str) -> String {
    let paragraph = |text: &str| {
        let words: Vec<&str> = text.split_whitespace().collect();
        // clap removes the final period of a one-paragraph help text.
        escape(&format!("{}.", words.join(" ").trim_end_matches('.')))
    };
    text.split("\n\n").map(paragraph).collect::<Vec<_>>().join(&format!("\n{separator}\n")) + "\n"
}

fn visible_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set())
}

fn value_name(arg: &Arg) -> String {
    let name = arg.get_value_names().and_then(<[_]>::first);
    name.map_or_else(|| arg.get_id().as_str().to_uppercase(), ToString::to_string)
}

/// Returns the spellings of an option, short form first. A positional argument has none.
fn flags(arg: &Arg) -> Vec<String> {
    let short = arg.get_short().map(|short| format!("`-{short}`"));
    short.into_iter().chain(arg.get_long().map(|long| format!("`--{long}`"))).collect()
}

fn argument(arg: &Arg) -> String {
    let takes_value = arg.get_action().takes_values();
    let mut term = escape(&flags(arg).join(", "));
    if takes_value {
        write!(term, " \\fI{}\\fR", escape(&value_name(arg))).unwrap();
    }
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut out = format!(".TP\n{}\n{}", term.trim_start(), paragraphs(&help, ".IP"));
    let mut note = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            out += &paragraphs(&format!("{label}: {}", values.join(", ")), ".IP");
        }
    };
    if takes_value {
        let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        let describe = |value: clap::builder::PossibleValue| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        };
        note("Values", values.map(describe).collect());
        let defaults = arg.get_default_values().iter().filter(|_| !arg.is_hide_default_value_set());
        note("Default", defaults.map(|value| format!("`{}`", value.display())).collect());
    }
    note("Environment variable", arg.get_env().iter().map(|name| format!("`{}`", name.display())).collect());
    out
}

/// Renders the arguments of `command` itself.
pub fn options(command: &Command) -> String {
    visible_arguments(command).map(argument).collect()
}

/// Renders one subsection for each subcommand of `root`, at any depth. Options that have a help heading are
/// shared by many commands, so they are only named there and described once in a final section.
pub fn commands(root: &Command) -> String {
    let mut out = String::new();
    let mut groups = OptionGroups::default();
    subcommands(root, root.get_name(), &mut groups, &mut out);
    if !groups.0.is_empty() {
        out +=
            ".SH OPTION GROUPS\nThe options that are listed for a command also apply to its subcommands.\n";
    }
    for (heading, options) in groups.0 {
        write!(out, ".SS {}\n{}", escape(&heading), options.concat()).unwrap();
    }
    out
}

/// The rendered options under each help heading, in the order of first appearance.
#[derive(Default)]
struct OptionGroups(Vec<(String, Vec<String>)>);

impl OptionGroups {
    fn add(&mut self, heading: &str, option: String) {
        match self.0.iter_mut().find(|(known, _)| known == heading) {
            Some((_, options)) if options.contains(&option) => {}
            Some((_, options)) => options.push(option),
            None => self.0.push((heading.to_owned(), vec![option])),
        }
    }
}

fn subcommands(parent: &Command, parent_path: &str, groups: &mut OptionGroups, out: &mut String) {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{parent_path} {}", command.get_name());
        writeln!(out, ".SS {}", escape(&synopsis(&path, command))).unwrap();
        let about = command.get_long_about().or(command.get_about());
        *out += &paragraphs(&about.map(ToString::to_string).unwrap_or_default(), ".PP");

        let mut named = OptionGroups::default();
        for arg in visible_arguments(command) {
            match arg.get_help_heading().zip(flags(arg).pop()) {
                Some((heading, flag)) => {
                    groups.add(heading, argument(arg));
                    named.add(heading, flag);
                }
                None => *out += &argument(arg),
            }
        }
        for (heading, flags) in named.0 {
            *out += &format!(".PP\n{}", paragraphs(&format!("{heading}: {}", flags.join(", ")), ".PP"));
        }
        if let Some(examples) = command.get_after_help() {
            let lines: Vec<String> = examples.to_string().lines().map(escape).collect();
            writeln!(out, ".PP\n.nf\n{}\n.fi", lines.join("\n")).unwrap();
        }
        subcommands(command, &path, groups, out);
    }
}

fn synopsis(path: &str, command: &Command) -> String {
    let mut line = path.to_owned();
    for arg in visible_arguments(command).filter(|arg| arg.is_positional()) {
        let name = if arg.is_required_set() { value_name(arg) } else { format!("[{}]", value_name(arg)) };
        let repeat = if matches!(arg.get_action(), ArgAction::Append) { "..." } else { "" };
        write!(line, " {name}{repeat}").unwrap();
    }
    line
}
