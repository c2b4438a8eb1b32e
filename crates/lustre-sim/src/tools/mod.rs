//! Imitations of the HSM, changelog and layout commands of `lfs` and `lctl` for an embedded Lustre.
//!
//! Options, messages and exit codes follow `lustre/utils/lfs.c`, `lustre/utils/lustre_param.c` and
//! `lib/libcfs/parser.c` of Lustre 2.17. Unsupported commands fail with a message that names the embedded
//! Lustre, so that users do not mistake it for a real one.

mod changelog;
mod layout;
mod lctl;
mod lfs;
mod osts;

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::client::{Client, ClientError};
use crate::protocol;

/// Exit code after a usage text (`CMD_HELP`).
const USAGE_EXIT_CODE: u8 = 4;

/// The output streams and the default file system of a command.
pub struct Session<'a> {
    pub out: &'a mut dyn Write,
    pub err: &'a mut dyn Write,
    /// A path in the file system that commands without a file argument operate on.
    pub root: Option<PathBuf>,
}

impl Session<'_> {
    fn client(&self) -> Result<Client, ClientError> {
        Client::of(self.root.as_deref().unwrap_or(Path::new(".")))
    }

    /// Ends a command with a message on standard error. Lustre's tools use errno values as exit codes.
    fn exit(&mut self, errno: i32, message: &str) -> io::Result<Outcome> {
        writeln!(self.err, "{message}")?;
        Ok(Outcome::Code(errno as u8))
    }

    fn fail(&mut self, context: &str, error: &ClientError) -> io::Result<Outcome> {
        let (code, text) = reason(error);
        match error {
            ClientError::NotThere(_) => self.exit(code.into(), &format!("{context}: {error}")),
            _ => self.exit(code.into(), &format!("{context}: {text}")),
        }
    }
}

/// The result of a command: an exit code, or a usage error.
enum Outcome {
    Code(u8),
    Usage,
}

/// The function that implements a command.
type Run = fn(&Call<'_>, &mut Session<'_>) -> io::Result<Outcome>;

/// The name and arguments of one command invocation.
struct Call<'a> {
    name: &'a str,
    arguments: &'a [OsString],
}

impl Call<'_> {
    /// Parses options like `getopt_long`: they may appear anywhere and be abbreviated, and the last
    /// occurrence wins. On an invalid option, prints an error and returns `None`.
    fn options<T: clap::Parser>(&self, program: &str, io: &mut Session<'_>) -> io::Result<Option<T>> {
        use clap::error::{ContextKind, ContextValue};
        let error = match T::try_parse_from(self.arguments) {
            Ok(options) => return Ok(Some(options)),
            Err(error) => error,
        };
        if let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) {
            let option = option.split(' ').next().unwrap_or_default();
            writeln!(io.err, "{program}: unrecognized option '{option}'")?;
        }
        Ok(None)
    }
}

/// A subcommand, with the usage text that is printed after a usage error.
struct Command {
    name: &'static str,
    usage: &'static str,
    run: Run,
}

/// An imitated Lustre program: `lfs` or `lctl`.
pub struct Tool {
    name: &'static str,
    command_groups: &'static [&'static [Command]],
}

const TOOLS: [Tool; 2] = [
    Tool {
        name: "lfs",
        command_groups: &[lfs::COMMANDS, changelog::LFS_COMMANDS, osts::LFS_COMMANDS, layout::COMMANDS],
    },
    Tool { name: "lctl", command_groups: &[lctl::COMMANDS, changelog::LCTL_COMMANDS, osts::LCTL_COMMANDS] },
];

impl Tool {
    /// Returns the tool that matches the file name of `program`.
    pub fn called(program: &OsStr) -> Option<&'static Tool> {
        let name = Path::new(program).file_name()?;
        TOOLS.iter().find(|tool| name == tool.name)
    }

    /// Runs a command line, given without the program's name, and returns the exit code.
    ///
    /// Fails only if the output cannot be written.
    pub fn run(&self, arguments: &[OsString], io: &mut Session<'_>) -> io::Result<u8> {
        let Some((first, mut rest)) = arguments.split_first() else {
            self.list(io.err)?;
            return Ok(USAGE_EXIT_CODE);
        };
        let mut typed = first.to_string_lossy().into_owned();
        match typed.as_str() {
            "--version" | "version" => {
                writeln!(io.out, "{} {} (embedded Lustre)", self.name, env!("CARGO_PKG_VERSION"))?;
                return Ok(0);
            }
            "--list-commands" | "list-commands" => return self.list(io.out).map(|()| 0),
            "--help" | "help" => {
                match rest.first().and_then(|name| self.find(&name.to_string_lossy())) {
                    Some(command) => writeln!(io.out, "usage: {}", command.usage)?,
                    None => self.list(io.out)?,
                }
                return Ok(0);
            }
            // Move `--device NAME` behind the command, which parses it as one of its own options.
            "--device" if rest.get(1).is_some_and(|name| self.find(&name.to_string_lossy()).is_some()) => {
                let (option, command) = arguments.split_at(2);
                return self.run(&[command, option].concat(), io);
            }
            // `lfs hsm state` is an alias of `lfs hsm_state`.
            "hsm" => {
                if let Some((second, after)) = rest.split_first() {
                    typed = format!("hsm_{}", second.to_string_lossy());
                    rest = after;
                }
            }
            _ => {}
        }
        let Some(command) = self.find(&typed) else {
            let name = self.name;
            writeln!(
                io.err,
                "{name}: '{typed}' is not a valid command of the embedded Lustre. See '{name} --list-commands'."
            )?;
            return Ok(1);
        };
        match (command.run)(&Call { name: command.name, arguments: rest }, io)? {
            Outcome::Code(code) => Ok(code),
            Outcome::Usage => {
                writeln!(io.out, "usage: {}", command.usage)?;
                Ok(USAGE_EXIT_CODE)
            }
        }
    }

    fn commands(&self) -> impl Iterator<Item = &'static Command> {
        self.command_groups.iter().copied().flatten()
    }

    fn find(&self, name: &str) -> Option<&'static Command> {
        self.commands().find(|command| command.name == name)
    }

    fn list(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{} of the embedded Lustre supports these commands:", self.name)?;
        self.commands().try_for_each(|command| writeln!(out, "  {}", command.usage))
    }
}

/// Creates `dir` with `lfs` and `lctl`, for use in `PATH`. Both are symlinks to this executable, which
/// dispatches on its name.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    let program = std::env::current_exe()?;
    std::fs::create_dir_all(dir)?;
    TOOLS.iter().try_for_each(|tool| crate::library::replace_link(&program, &dir.join(tool.name)))
}

/// Returns the file system for commands without a file argument. Tries `LUSTRE_SIM_ROOT`, then the current
/// directory, then the file system whose `.lustre/bin` contains the program or is in `PATH`.
pub fn root_here(program: &OsStr) -> Option<PathBuf> {
    if let Some(root) = std::env::var_os("LUSTRE_SIM_ROOT") {
        return Some(root.into());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let programs = std::env::split_paths(&path).filter(|dir| dir.ends_with(".lustre/bin"));
    let called_by = Path::new(program).parent().map(Path::to_path_buf);
    let places = [Some(PathBuf::from(".")), called_by].into_iter().flatten().chain(programs);
    places.into_iter().find_map(|place| protocol::root_of(&place))
}

/// Returns the C library's description of an errno.
fn strerror(errno: i32) -> String {
    let text = io::Error::from_raw_os_error(errno).to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// Returns the errno of an error and its description.
fn reason(error: &ClientError) -> (u8, String) {
    let errno = error.errno().unwrap_or(libc::EIO);
    (u8::try_from(errno).unwrap_or(1), strerror(errno))
}

#[cfg(test)]
mod tests;
