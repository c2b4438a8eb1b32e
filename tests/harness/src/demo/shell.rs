//! The demos' interactive shell, and the cleanup that runs when a demo is interrupted.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::directory::take_existing_directories;
use crate::process::TEST_VARIABLE;

/// A shell with the demo's programs and variables in its environment.
#[derive(Debug)]
pub struct Shell {
    name: String,
    directory: PathBuf,
    programs: Vec<PathBuf>,
    variables: Vec<(String, OsString)>,
}

impl Shell {
    /// Creates a shell whose prompt starts with `name`, for the demo in `directory`.
    pub fn new(name: &str, directory: &Path) -> Self {
        let variables = vec![(TEST_VARIABLE.to_owned(), directory.into())];
        Self { name: name.to_owned(), directory: directory.to_owned(), programs: Vec::new(), variables }
    }

    /// Prepends a directory to `PATH`.
    #[must_use]
    pub fn programs(mut self, directory: impl Into<PathBuf>) -> Self {
        self.programs.insert(0, directory.into());
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn variable(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.variables.push((name.to_owned(), value.into()));
        self
    }

    /// Runs the user's shell in the directory `place` until it exits. Without a terminal, runs bash on
    /// standard input.
    pub fn run(&self, place: &Path) -> ExitCode {
        match self.status(place) {
            Ok(status) if status.success() => ExitCode::SUCCESS,
            Ok(status) => ExitCode::from(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)),
            Err(error) => {
                eprintln!("cannot start a shell: {error}");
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

    /// Builds the shell command. The shell loads the user's startup file and then the demo's settings, and
    /// saves no history.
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
                let more = "unset PROMPT_COMMAND\neval \"$(ctool completion bash 2>/dev/null)\"";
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

/// Installs handlers so that Ctrl-C, a closed terminal or SIGTERM kills the demo's processes, removes its
/// files and exits.
pub fn install_cleanup_handlers() -> io::Result<()> {
    /// Time for a shell to restore the terminal, and for this process to receive a signal that its children
    /// have already received.
    const GRACE_PERIOD: Duration = Duration::from_millis(300);
    let signals = lustre_sim::server::catch_stop_signals()?;
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |what| {
        std::thread::sleep(GRACE_PERIOD);
        while is_ending() {
            std::thread::park();
        }
        default_hook(what);
    }));
    std::thread::spawn(move || {
        signals.wait();
        ENDING.store(true, Ordering::Release);
        // Hold both locks to suppress the errors that other threads print during the cleanup.
        let _quiet = (io::stdout().lock(), io::stderr().lock());
        for directory in take_existing_directories() {
            directory.end(GRACE_PERIOD);
        }
        std::process::exit(130);
    });
    Ok(())
}

static ENDING: AtomicBool = AtomicBool::new(false);

/// Returns whether the cleanup has begun. Threads must then stop writing files, or the directories cannot be
/// removed.
pub fn is_ending() -> bool {
    ENDING.load(Ordering::Acquire)
}
