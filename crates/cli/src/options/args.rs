//! Parses the C-compatible options in the same way as the C client's `getopt_long`.
//!
//! Options and other arguments can be mixed, short options can be combined (`-vvQ`), a value can follow `=`,
//! a space or the option letter (`-Hhost`), and long names can be abbreviated to a unique prefix.
//!
//! The order matters: `-R` resets the reply count of `-i`, and `--fsname` must follow `-Q`.

use std::ffi::OsString;

use coordinatool_base::config::suggest::nearest;
use coordinatool_base::config::{parse_number, parse_port, parse_seconds};
use coordinatool_hsm_protocol::message::Lock;

use super::aliases::command_names;

/// The largest `int` of the C client.
const MAX_NUMBER: u64 = i32::MAX as u64;

/// The action that the command line selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// `--help`, `help`.
    Help,
    /// `--version`.
    Version,
    /// Connect to the server.
    Run(Options),
}

/// The operation to run on the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    /// Print the status. This is the default.
    Status,
    /// `--queue`: submit requests from standard input.
    Queue,
    /// `--recv`: receive requests like a mover, and print them.
    Recv,
    /// `--drain`: receive requests like a mover, and report them as successful without running them.
    Drain,
    /// `--lock`, `--unlock`, `--lock-quit`.
    Lock(Lock),
}

/// The parsed options. A setting that is `None` comes from the environment or the configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    pub mode: Mode,
    /// `-c`.
    pub config: Option<String>,
    /// `-H`.
    pub host: Option<String>,
    /// `-p`.
    pub port: Option<String>,
    /// `-I`. The environment variable and configuration key `client_id` apply only to movers.
    pub client_id: Option<String>,
    /// `-A`, repeatable.
    pub archive_ids: Vec<u32>,
    /// `-i`: the number of replies to wait for. `None` means unlimited.
    pub iterations: Option<u32>,
    /// `--fsname`.
    pub fsname: Option<String>,
    /// `-v` minus `-q`.
    pub verbosity: i32,
    /// `--timeout`: how many seconds to keep trying to connect. `None` means forever, as in the C client.
    pub timeout: Option<u32>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            mode: Mode::Status,
            config: None,
            host: None,
            port: None,
            client_id: None,
            archive_ids: Vec::new(),
            iterations: Some(1),
            fsname: None,
            verbosity: 0,
            timeout: None,
        }
    }
}

/// An invalid command line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    #[error("unknown option `{0}`")]
    Unknown(String),
    /// An abbreviation matches several options.
    #[error("ambiguous option `--{name}`: it could be {candidates}")]
    Ambiguous { name: String, candidates: String },
    #[error("`{0}` requires a value")]
    NoValue(String),
    /// A flag was given a value.
    #[error("`--{0}` takes no value")]
    UnwantedValue(&'static str),
    /// The value of an option is invalid.
    #[error("`--{option}`: {problem}")]
    BadValue { option: &'static str, problem: String },
    /// `--fsname` before or without `-Q`.
    #[error("`--fsname` can only come after `-Q`")]
    FsnameWithoutQueue,
    /// A positional argument is not a subcommand.
    #[error("unknown command `{0}`{hint}", hint = suggestion(.0))]
    UnknownSubcommand(String),
    /// A subcommand follows C-compatible options.
    #[error("the command `{0}` must come before its options (see `coordinatool-client {0} --help`)")]
    SubcommandNotFirst(String),
    /// An argument follows `help`.
    #[error("extra argument `{0}`")]
    ExtraArgument(String),
    #[error("argument {0:?} is not UTF-8")]
    NotText(OsString),
}

/// Returns a hint that names the subcommand most similar to `word`.
fn suggestion(word: &str) -> String {
    let names = command_names();
    match nearest(word, names.iter().map(String::as_str).chain(["help"])) {
        Some(near) => format!("; did you mean `{near}`?"),
        None => " (see `coordinatool-client help`)".to_owned(),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Opt {
    Verbose,
    Version,
    Help,
    Quiet,
    Port,
    Host,
    Lock,
    LockQuit,
    Unlock,
    Queue,
    Fsname,
    Drain,
    Recv,
    Archive,
    Iters,
    ClientId,
    Config,
    Timeout,
}

struct OptionSpec {
    opt: Opt,
    short: Option<char>,
    long: &'static str,
    takes_value: bool,
    /// Whether the C client 0.4 has this long name. Newer names cannot be abbreviated, so that existing
    /// abbreviations stay unique.
    in_c: bool,
}

impl OptionSpec {
    fn number(&self, value: &str) -> Result<u32, UsageError> {
        parse_number(value, 0, MAX_NUMBER).map(|number| number as u32).map_err(|error| self.bad_value(error))
    }

    fn seconds(&self, value: &str) -> Result<u32, UsageError> {
        parse_seconds(value, 0, MAX_NUMBER)
            .map(|seconds| seconds as u32)
            .map_err(|error| self.bad_value(error))
    }

    fn bad_value(&self, problem: impl ToString) -> UsageError {
        UsageError::BadValue { option: self.long, problem: problem.to_string() }
    }
}

const fn c_option(opt: Opt, short: Option<char>, long: &'static str, takes_value: bool) -> OptionSpec {
    OptionSpec { opt, short, long, takes_value, in_c: true }
}

const OPTIONS: &[OptionSpec] = &[
    c_option(Opt::Verbose, Some('v'), "verbose", false),
    c_option(Opt::Version, Some('V'), "version", false),
    c_option(Opt::Help, Some('h'), "help", false),
    c_option(Opt::Quiet, Some('q'), "quiet", false),
    c_option(Opt::Port, Some('p'), "port", true),
    c_option(Opt::Host, Some('H'), "host", true),
    c_option(Opt::Lock, None, "lock", false),
    c_option(Opt::LockQuit, None, "lock-quit", false),
    c_option(Opt::Unlock, None, "unlock", false),
    c_option(Opt::Queue, Some('Q'), "queue", false),
    c_option(Opt::Fsname, None, "fsname", true),
    c_option(Opt::Drain, None, "drain", false),
    c_option(Opt::Recv, Some('R'), "recv", false),
    c_option(Opt::Archive, Some('A'), "archive", true),
    c_option(Opt::Iters, Some('i'), "iters", true),
    c_option(Opt::ClientId, Some('I'), "client-id", true),
    // The C client has `-c`, but not `--config`.
    OptionSpec { opt: Opt::Config, short: Some('c'), long: "config", takes_value: true, in_c: false },
    OptionSpec { opt: Opt::Timeout, short: None, long: "timeout", takes_value: true, in_c: false },
];

/// Returns each option's long name, short name and value name.
pub fn long_options() -> impl Iterator<Item = (&'static str, Option<char>, Option<&'static str>)> {
    OPTIONS.iter().map(|spec| {
        let value = match spec.opt {
            Opt::Config => "FILE",
            Opt::ClientId => "MOVER",
            Opt::Fsname => "FSNAME",
            _ => "VALUE",
        };
        (spec.long, spec.short, spec.takes_value.then_some(value))
    })
}

fn find_long(name: &str) -> Result<&'static OptionSpec, UsageError> {
    if let Some(exact) = OPTIONS.iter().find(|spec| spec.long == name) {
        return Ok(exact);
    }
    let fits: Vec<&OptionSpec> =
        OPTIONS.iter().filter(|spec| spec.in_c && spec.long.starts_with(name)).collect();
    match fits[..] {
        [only] => Ok(only),
        [_, _, ..] => {
            let candidates =
                fits.iter().map(|spec| format!("`--{}`", spec.long)).collect::<Vec<_>>().join(" or ");
            Err(UsageError::Ambiguous { name: name.to_owned(), candidates })
        }
        _ => Err(UsageError::Unknown(format!("--{name}"))),
    }
}

/// Parses the arguments, which exclude the program name.
///
/// Parsing stops at `--help` or `--version`, so later arguments are ignored.
///
/// # Errors
/// Reports the first invalid argument.
pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Command, UsageError> {
    let mut parser = Parser { args: args.into_iter(), options: Options::default() };
    let mut words = Vec::new();
    let mut options_have_ended = false;
    while let Some(arg) = parser.next_arg()? {
        if options_have_ended || arg == "-" || !arg.starts_with('-') {
            words.push(arg);
        } else if arg == "--" {
            options_have_ended = true;
        } else if let Some(command) = parser.option(&arg)? {
            return Ok(command);
        }
    }

    // The C client takes no positional arguments. So any such argument except `help` is a misplaced or
    // mistyped subcommand.
    let mut words = words.into_iter();
    match (words.next(), words.next()) {
        (None, _) => Ok(Command::Run(parser.options)),
        (Some(word), None) if word == "help" => Ok(Command::Help),
        (Some(word), Some(extra)) if word == "help" => Err(UsageError::ExtraArgument(extra)),
        (Some(word), _) if command_names().contains(&word) => Err(UsageError::SubcommandNotFirst(word)),
        (Some(word), _) => Err(UsageError::UnknownSubcommand(word)),
    }
}

/// The remaining arguments, and the options so far.
struct Parser<I> {
    args: I,
    options: Options,
}

impl<I: Iterator<Item = OsString>> Parser<I> {
    fn next_arg(&mut self) -> Result<Option<String>, UsageError> {
        self.args.next().map(|arg| arg.into_string().map_err(UsageError::NotText)).transpose()
    }

    /// Takes the next argument as the value of `option`, even if it starts with `-`.
    fn next_value(&mut self, option: String) -> Result<String, UsageError> {
        self.next_arg()?.ok_or(UsageError::NoValue(option))
    }

    /// Applies an argument that starts with `-`. Returns a command if the argument ends the parsing.
    fn option(&mut self, arg: &str) -> Result<Option<Command>, UsageError> {
        match arg.strip_prefix("--") {
            Some(long) => self.long_option(long),
            None => self.short_options(&arg[1..]),
        }
    }

    /// Applies `NAME` or `NAME=VALUE`.
    fn long_option(&mut self, text: &str) -> Result<Option<Command>, UsageError> {
        let (name, attached) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        let spec = find_long(name)?;
        let value = match attached {
            Some(value) if spec.takes_value => value.to_owned(),
            Some(_) => return Err(UsageError::UnwantedValue(spec.long)),
            None if spec.takes_value => self.next_value(format!("--{name}"))?,
            None => String::new(),
        };
        self.options.apply(spec, value)
    }

    /// Applies a cluster such as `vvQ` or `Hhost`. An option that takes a value ends the cluster.
    fn short_options(&mut self, cluster: &str) -> Result<Option<Command>, UsageError> {
        let mut letters = cluster.chars();
        while let Some(letter) = letters.next() {
            let Some(spec) = OPTIONS.iter().find(|spec| spec.short == Some(letter)) else {
                return Err(UsageError::Unknown(format!("-{letter}")));
            };
            let value = if !spec.takes_value {
                String::new()
            } else if letters.as_str().is_empty() {
                self.next_value(format!("-{letter}"))?
            } else {
                letters.by_ref().collect()
            };

            if let Some(command) = self.options.apply(spec, value)? {
                return Ok(Some(command));
            }
        }
        Ok(None)
    }
}

impl Options {
    /// Applies one option. `value` is empty for a flag. Returns a command if the option ends the parsing.
    fn apply(&mut self, spec: &OptionSpec, value: String) -> Result<Option<Command>, UsageError> {
        match spec.opt {
            Opt::Help => return Ok(Some(Command::Help)),
            Opt::Version => return Ok(Some(Command::Version)),

            Opt::Verbose => self.verbosity = self.verbosity.saturating_add(1),
            Opt::Quiet => self.verbosity = self.verbosity.saturating_sub(1),
            Opt::Config => self.config = Some(value),
            Opt::Host => self.host = Some(value),
            Opt::Port => self.port = Some(parse_port(&value).map_err(|problem| spec.bad_value(problem))?),
            Opt::ClientId => self.client_id = Some(value),
            Opt::Archive => self.archive_ids.push(spec.number(&value)?),
            Opt::Iters => self.iterations = Some(spec.number(&value)?),
            Opt::Timeout => self.timeout = Some(spec.seconds(&value)?),

            Opt::Lock => self.mode = Mode::Lock(Lock::Locked),
            Opt::Unlock => self.mode = Mode::Lock(Lock::Unlocked),
            Opt::LockQuit => self.mode = Mode::Lock(Lock::LockedQuit),
            Opt::Queue => self.mode = Mode::Queue,
            // As in the C client, `--recv` and `--drain` remove the limit on replies, even if an earlier `-i`
            // has set it.
            Opt::Recv => (self.mode, self.iterations) = (Mode::Recv, None),
            Opt::Drain => (self.mode, self.iterations) = (Mode::Drain, None),

            // The C client accepts `--fsname` only after `-Q`.
            Opt::Fsname if self.mode == Mode::Queue => self.fsname = Some(value),
            Opt::Fsname => return Err(UsageError::FsnameWithoutQueue),
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::help::about;

    fn read(line: &str) -> Result<Command, UsageError> {
        parse(line.split_whitespace().map(OsString::from))
    }

    fn options(line: &str) -> Options {
        match read(line) {
            Ok(Command::Run(options)) => options,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn modes_are_chosen_by_the_last_option_that_names_one() {
        let cases = [
            ("", Mode::Status),
            ("-Q", Mode::Queue),
            ("--queue", Mode::Queue),
            ("-R", Mode::Recv),
            ("--recv", Mode::Recv),
            ("--drain", Mode::Drain),
            ("--lock", Mode::Lock(Lock::Locked)),
            ("--unlock", Mode::Lock(Lock::Unlocked)),
            ("--lock-quit", Mode::Lock(Lock::LockedQuit)),
            ("--lock -Q", Mode::Queue),
            ("-Q --unlock", Mode::Lock(Lock::Unlocked)),
        ];
        for (line, mode) in cases {
            assert_eq!(options(line).mode, mode, "{line}");
        }
    }

    #[test]
    fn words_are_split_as_getopt_long_does() {
        let want = Options {
            mode: Mode::Queue,
            host: Some("h".into()),
            port: Some("1".into()),
            verbosity: 2,
            ..Options::default()
        };
        for line in [
            "-v -v -Q -H h -p 1",
            "-vvQHh -p1",
            "--host=h --port 1 --verbose --verbose --queue",
            "--ho h --po=1 --verb --qui -vv --que",
            "-H x -H h -p 1 -qvvvQ --",
        ] {
            assert_eq!(options(line), want, "{line}");
        }
        assert_eq!(
            options("--c me").client_id.as_deref(),
            Some("me"),
            "as in the C client, which has no `--config`"
        );
        assert_eq!(options("--config f").config.as_deref(), Some("f"));
        assert_eq!(options("-cf").config.as_deref(), Some("f"));
        assert_eq!(options("-H -Q").host.as_deref(), Some("-Q"));
        assert_eq!(options("--host= ").host.as_deref(), Some(""));
        assert_eq!(options("-A 1 -A2 --archive 0x10").archive_ids, [1, 2, 16]);
        assert_eq!(options("-I m1").client_id.as_deref(), Some("m1"));
        assert_eq!(options("-Q --fsname testfs0").fsname.as_deref(), Some("testfs0"));
        assert_eq!(options("--timeout 5").timeout, Some(5));
        assert_eq!(options("--timeout 2min").timeout, Some(120));
    }

    #[test]
    fn every_c_option_is_described() {
        assert_eq!(about("lock"), "stop dispatching requests to movers");
        for (long, ..) in long_options() {
            assert!(!about(long).is_empty(), "--{long}");
        }
    }

    #[test]
    fn recv_resets_the_reply_count() {
        let cases = [("", Some(1)), ("-R", None), ("-R -i 3", Some(3)), ("-i 3 -R", None), ("-i 0", Some(0))];
        for (line, want) in cases {
            assert_eq!(options(line).iterations, want, "{line}");
        }
    }

    #[test]
    fn help_and_version_stop_the_parsing() {
        let cases = [
            ("-h", Command::Help),
            ("--help --nonsense", Command::Help),
            ("help", Command::Help),
            ("-v help", Command::Help),
            ("-V", Command::Version),
            ("-Q --version extra", Command::Version),
        ];
        for (line, want) in cases {
            assert_eq!(read(line), Ok(want), "{line}");
        }
    }

    #[test]
    fn errors_name_the_argument() {
        let cases = [
            ("--nonsense", "unknown option `--nonsense`"),
            ("-x", "unknown option `-x`"),
            ("-vx", "unknown option `-x`"),
            ("-H", "`-H` requires a value"),
            ("--host", "`--host` requires a value"),
            ("--lock=1", "`--lock` takes no value"),
            ("--ver", "ambiguous option `--ver`: it could be `--verbose` or `--version`"),
            ("--time 5", "unknown option `--time`"),
            ("--fsname f -Q", "`--fsname` can only come after `-Q`"),
            ("-A x", "`--archive`: `x` is not a whole number from 0 to 2147483647"),
            ("-A 2147483648", "`--archive`: `2147483648` is not a whole number from 0 to 2147483647"),
            ("-i -1", "`--iters`: `-1` is not a whole number from 0 to 2147483647"),
            ("-Q list.txt", "unknown command `list.txt` (see `coordinatool-client help`)"),
            ("-Q -- -v", "unknown command `-v` (see `coordinatool-client help`)"),
            ("help me", "extra argument `me`"),
            (
                "-v explain x",
                "the command `explain` must come before its options (see `coordinatool-client \
                     explain --help`)",
            ),
            ("-", "unknown command `-` (see `coordinatool-client help`)"),
        ];
        for (line, want) in cases {
            assert_eq!(read(line).unwrap_err().to_string(), want, "{line}");
        }
        use std::os::unix::ffi::OsStringExt;
        assert!(matches!(parse([OsString::from_vec(vec![0xff])]), Err(UsageError::NotText(_))));
    }
}
