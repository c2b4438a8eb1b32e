//! `lfs` and `lctl` for an embedded Lustre: what an HSM administrator types, answered as Lustre's own answer.
//!
//! Options, messages and exit codes follow `lustre/utils/lfs.c`, `lustre/utils/lustre_param.c` and `lib/libcfs/parser.c` of
//! Lustre 2.17. What is not here is refused by name, so that nobody takes the embedded Lustre for a real one.

mod lctl;
mod lfs;

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::client::ClientError;
use crate::protocol;

/// Exit code after a usage text (`CMD_HELP`).
const USAGE: u8 = 4;

/// Where a command writes, and where it is.
pub struct Session<'a> {
    /// Standard output.
    pub out: &'a mut dyn Write,
    /// Standard error.
    pub err: &'a mut dyn Write,
    /// A path in the file system that commands without a file are about.
    pub root: Option<PathBuf>,
}

/// How a command ended: with an exit code, or because it was typed wrongly.
enum End {
    Code(u8),
    Usage,
}

/// A command's arguments (without its name) and streams, to its end.
type Run = fn(&Call<'_>, &mut Session<'_>) -> io::Result<End>;

/// One command as it was typed.
struct Call<'a> {
    name: &'a str,
    arguments: &'a [OsString],
}

impl Call<'_> {
    /// Options as `getopt_long` takes them: anywhere, shortened, the last of several. `None` after a complaint.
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

/// A command, with the usage that is printed when it is typed wrongly.
struct Command {
    name: &'static str,
    usage: &'static str,
    run: Run,
}

/// One of Lustre's programs.
pub struct Tool {
    name: &'static str,
    commands: &'static [Command],
}

const TOOLS: [Tool; 2] =
    [Tool { name: "lfs", commands: lfs::COMMANDS }, Tool { name: "lctl", commands: lctl::COMMANDS }];

impl Tool {
    /// The program that goes by this name, a path or not.
    pub fn called(program: &OsStr) -> Option<&'static Tool> {
        let name = Path::new(program).file_name()?;
        TOOLS.iter().find(|tool| name == tool.name)
    }

    /// Runs a command line, without the program's name. Returns the exit code.
    ///
    /// Errors: the output cannot be written.
    pub fn run(&self, arguments: &[OsString], io: &mut Session<'_>) -> io::Result<u8> {
        let Some((first, mut rest)) = arguments.split_first() else {
            self.list(io.err)?;
            return Ok(USAGE);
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
            // `lfs hsm state` is `lfs hsm_state`.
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
            End::Code(code) => Ok(code),
            End::Usage => {
                writeln!(io.out, "usage: {}", command.usage)?;
                Ok(USAGE)
            }
        }
    }

    fn find(&self, name: &str) -> Option<&'static Command> {
        self.commands.iter().find(|command| command.name == name)
    }

    fn list(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{} of the embedded Lustre has:", self.name)?;
        self.commands.iter().try_for_each(|command| writeln!(out, "  {}", command.usage))
    }
}

/// Makes `dir` with the programs in it, for `PATH`: links to this one, which goes by its name.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    let program = std::env::current_exe()?;
    std::fs::create_dir_all(dir)?;
    TOOLS.iter().try_for_each(|tool| crate::library::replace_link(&program, &dir.join(tool.name)))
}

/// The file system that commands without a file are about: `LUSTRE_SIM_ROOT`, or where we are, or the one whose
/// `.lustre/bin` the program was found in.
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

/// What the C library says of an error number.
fn strerror(errno: i32) -> String {
    let text = io::Error::from_raw_os_error(errno).to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// The error number of a failure, and what the C library says of it.
fn reason(error: &ClientError) -> (u8, String) {
    let errno = error.errno().unwrap_or(libc::EIO);
    (u8::try_from(errno).unwrap_or(1), strerror(errno))
}

#[cfg(test)]
mod tests;
