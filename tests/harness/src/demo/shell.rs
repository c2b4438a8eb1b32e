//! A shell for the person in front of a demo, and an end at any time that leaves nothing behind.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::directory::living_directories;
use crate::process::TEST_VARIABLE;

/// A shell in which commands find what was started for it.
#[derive(Debug)]
pub struct Shell {
    name: String,
    directory: PathBuf,
    programs: Vec<PathBuf>,
    variables: Vec<(String, OsString)>,
}

impl Shell {
    /// A shell whose prompt begins with `name`, of the test with this directory.
    pub fn new(name: &str, directory: &Path) -> Self {
        let variables = vec![(TEST_VARIABLE.to_owned(), directory.into())];
        Self { name: name.to_owned(), directory: directory.to_owned(), programs: Vec::new(), variables }
    }

    /// Finds programs in this directory, before those that were named earlier.
    #[must_use]
    pub fn programs(mut self, directory: impl Into<PathBuf>) -> Self {
        self.programs.insert(0, directory.into());
        self
    }

    /// Has this variable.
    #[must_use]
    pub fn variable(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.variables.push((name.to_owned(), value.into()));
        self
    }

    /// Runs the person's own shell in `place` until it ends; without a terminal, bash with what comes on standard input.
    pub fn run(&self, place: &Path) -> ExitCode {
        match self.status(place) {
            Ok(status) if status.success() => ExitCode::SUCCESS,
            Ok(status) => ExitCode::from(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)),
            Err(error) => {
                eprintln!("no shell: {error}");
                ExitCode::FAILURE
            }
        }
    }

    fn status(&self, place: &Path) -> io::Result<ExitStatus> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(self.programs.iter().cloned().chain(std::env::split_paths(&path)))
            .map_err(io::Error::other)?;
        let mut command = self.command(&path.to_string_lossy())?;
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        command.env("PATH", path).current_dir(place).status()
    }

    /// The person's own settings come first, then what makes this shell the demo's. Its history is not theirs.
    fn command(&self, path: &str) -> io::Result<Command> {
        if !io::stdin().is_terminal() {
            return Ok(Command::new("bash"));
        }
        let shell = std::env::var("SHELL").unwrap_or_default();
        let shell = if Path::new(&shell).exists() { shell } else { "bash".to_owned() };
        let mut command = Command::new(&shell);
        let name = &self.name;
        let settings = |file: &str, prompt: &str, more: &str| {
            format!("[ -f ~/{file} ] && . ~/{file}\nunset HISTFILE\nPATH='{path}'\nPS1='{prompt}'\n{more}\n")
        };
        match Path::new(&shell).file_name().and_then(|shell| shell.to_str()) {
            Some("bash") => {
                let file = self.directory.join("bashrc");
                let more =
                    "unset PROMPT_COMMAND\neval \"$(coordinatool-client completion bash 2>/dev/null)\"";
                std::fs::write(&file, settings(".bashrc", &format!("{name}:\\W\\$ "), more))?;
                command.arg("--rcfile").arg(file).arg("-i");
            }
            Some("zsh") => {
                std::fs::write(
                    self.directory.join(".zshrc"),
                    settings(".zshrc", &format!("{name}:%1~%# "), ""),
                )?;
                command.env("ZDOTDIR", &self.directory).arg("-i");
            }
            Some("fish") => {
                let more = format!(
                    "set PATH (string split : '{path}'); function fish_prompt; echo -n '{name}:'(basename $PWD)'> '; end"
                );
                command.args(["--private", "--interactive", "--init-command", &more]);
            }
            _ => {
                command.env("PS1", format!("{name}$ ")).arg("-i");
            }
        }
        Ok(command)
    }
}

/// From here on Ctrl-C, a closed terminal and SIGTERM end this program with all that it has started and made.
pub fn end_with_everything() -> io::Result<()> {
    /// Time for a shell to leave the terminal as it was, and for us to hear of the signal that our children got as well.
    const MOMENT: Duration = Duration::from_millis(300);
    let signals = lustre_sim::server::catch_stop_signals()?;
    let tell = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |what| {
        std::thread::sleep(MOMENT);
        while is_ending() {
            std::thread::park();
        }
        tell(what);
    }));
    std::thread::spawn(move || {
        signals.wait();
        ENDING.store(true, Ordering::Release);
        // What others say while everything ends under them is no news.
        let _quiet = (io::stdout().lock(), io::stderr().lock());
        for directory in living_directories() {
            directory.end(MOMENT);
        }
        std::process::exit(130);
    });
    Ok(())
}

static ENDING: AtomicBool = AtomicBool::new(false);

/// Whether a signal has come. Who writes files stops then, or their directories could not be removed.
pub fn is_ending() -> bool {
    ENDING.load(Ordering::Acquire)
}
