//! The daemon's command line: the options of the C coordinatool, and additional long options.

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{ArgAction, CommandFactory, Parser};

/// The raw command line options. [`super::config`] combines them with the environment and the configuration
/// file.
#[derive(Debug, Clone, Default, Parser)]
#[command(
    name = "coordinatool",
    about = "Lustre HSM coordinator in user space",
    override_usage = "coordinatool [OPTIONS] MOUNTPOINT                     Dispatch a file system's HSM requests to movers
       coordinatool [OPTIONS] --lustre none --fsname NAME    Run the HSM coordinator without Lustre
       coordinatool --ha-config FILE [OPTIONS] [MOUNTPOINT]  Run the HA manager, and also the HSM coordinator if
                                                             MOUNTPOINT is given
       coordinatool ha-manager [OPTIONS]                     Run only the HA manager (see its --help)
       coordinatool web [OPTIONS]                            Serve the web UI (see its --help)
       coordinatool locate-phobos LIBRARY copies|no-copies   Internal: print the Phobos host of each FID on stdin",
    after_help = "By default, requests are stored in redis on this host, or in a local journal if redis is \
                  not running, and movers connect to port 5123.\nSee also coordinatool(8), \
                  coordinatool.conf(5), coordinatool-client(1).",
    disable_version_flag = true,
    infer_long_args = true,
    args_override_self = true
)]
pub struct Options {
    /// Mount point of the Lustre file system
    #[arg(value_name = "MOUNTPOINT")]
    pub mount: Vec<PathBuf>,
    /// Read this configuration file, which must exist [default: /etc/coordinatool.conf, if it exists]
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Check the configuration, print a summary and exit; MOUNTPOINT is optional
    #[arg(long)]
    pub check_config: bool,
    /// Increase log verbosity (repeatable)
    #[arg(short, long, action = ArgAction::Count)]
    pub verbose: u8,
    /// Decrease log verbosity (repeatable)
    #[arg(short, long, action = ArgAction::Count)]
    pub quiet: u8,
    /// Address to listen on
    #[arg(short = 'H', long, value_name = "HOST", help_heading = "HSM")]
    pub host: Option<String>,
    /// Port to listen on
    #[arg(short, long, value_name = "PORT", help_heading = "HSM")]
    pub port: Option<String>,
    /// Archive id to serve (repeatable; overrides the configuration file; default: any)
    #[arg(short = 'A', long = "archive", value_name = "ID", help_heading = "HSM")]
    pub archive: Vec<String>,
    /// Grace period in milliseconds before the requests of a disconnected mover are requeued
    #[arg(long, value_name = "MS", help_heading = "HSM")]
    pub client_grace: Option<String>,
    /// Lustre mount point, or `none` to run without Lustre and only accept `queue` requests from clients
    #[arg(long, value_name = "none|MOUNTPOINT", help_heading = "HSM")]
    pub lustre: Option<String>,
    /// File system name; required with `--lustre none`, otherwise checked against the mount
    #[arg(long, value_name = "NAME", help_heading = "HSM")]
    pub fsname: Option<String>,
    /// Unix socket of the admin API, or `none` to disable it (default: /run/coordinatool/hsm-FSNAME.sock)
    #[arg(long, value_name = "PATH|none", help_heading = "HSM")]
    pub api_socket: Option<String>,
    /// Where to store requests: in redis, in a local journal (`embedded`) or only in memory (`none`)
    #[arg(long, value_name = "redis|embedded|none", help_heading = "HSM")]
    pub store: Option<String>,
    /// Directory for the local journal (the `embedded` store)
    #[arg(long, value_name = "DIR", help_heading = "HSM")]
    pub state_dir: Option<PathBuf>,
    /// Host of the redis server
    #[arg(long, value_name = "HOST", help_heading = "HSM")]
    pub redis_host: Option<String>,
    /// Port of the redis server
    #[arg(long, value_name = "PORT", help_heading = "HSM")]
    pub redis_port: Option<String>,
    /// Also run the HA manager with this configuration file; without MOUNTPOINT or --lustre, run only the HA
    /// manager
    #[arg(long, value_name = "FILE", help_heading = "HA")]
    pub ha_config: Option<PathBuf>,
    /// Allow the HA manager to start, stop and move resources and to fence hosts (default: only observe)
    #[arg(long, help_heading = "HA")]
    pub manage_resources: bool,
    /// Unix socket of the HA manager's API
    #[arg(long, value_name = "PATH", help_heading = "HA")]
    pub ha_socket: Option<PathBuf>,
    /// Directory for the HA manager's persistent state
    #[arg(long, value_name = "DIR", help_heading = "HA")]
    pub ha_state_dir: Option<PathBuf>,
    /// Directory with the HA manager's TLS certificates
    #[arg(long, value_name = "DIR", help_heading = "HA")]
    pub ha_tls_dir: Option<PathBuf>,
    /// For tests only: disable TLS, and allow only agents on loopback addresses
    #[arg(long, help_heading = "HA")]
    pub insecure_loopback: bool,
    /// Print the version
    #[arg(short = 'V', long)]
    pub version: bool,
}

/// The action that a command line requests.
#[derive(Debug, Clone)]
pub enum Command {
    /// Run the daemon, or check the configuration.
    Run(Box<Options>),
    /// Print this to standard output and exit with 0.
    Print(String),
    /// Print this to standard error and exit with 1.
    Fail(String),
}

impl Options {
    /// Returns the arguments for `coordinatool ha-manager`, or `None` without `--ha-config`.
    pub fn ha_arguments(&self) -> Option<Vec<std::ffi::OsString>> {
        let config = self.ha_config.as_ref()?;
        let mut arguments = vec!["--config".into(), config.into()];
        let with_values = [
            ("--socket", &self.ha_socket),
            ("--state-dir", &self.ha_state_dir),
            ("--tls-dir", &self.ha_tls_dir),
        ];
        for (name, value) in with_values {
            if let Some(value) = value {
                arguments.extend([name.into(), value.into()]);
            }
        }
        let flags =
            [("--manage-resources", self.manage_resources), ("--insecure-loopback", self.insecure_loopback)];
        arguments.extend(flags.iter().filter(|(_, given)| *given).map(|(name, _)| name.into()));
        arguments.extend((0..self.verbose).map(|_| "-v".into()));
        Some(arguments)
    }

    /// Returns whether only the HA manager should run.
    pub fn is_ha_only(&self) -> bool {
        self.ha_config.is_some() && self.mount.is_empty() && self.lustre.is_none()
    }
}

/// Parses a command line. The first argument is the program name.
pub fn parse<I, T>(args: I) -> Command
where
    I: IntoIterator<Item = T>,
    T: Into<std::ffi::OsString> + Clone,
{
    match Options::try_parse_from(args) {
        Ok(options) if options.version => Command::Print(version()),
        Ok(options) => Command::Run(Box::new(options)),
        Err(error) if error.kind() == ErrorKind::DisplayHelp => Command::Print(error.to_string()),
        Err(error) => Command::Fail(error.to_string()),
    }
}

/// Returns the output of `-V`, in the format of the C coordinatool.
pub fn version() -> String {
    format!("Coordinatool version {}\n", coordinatool_base::VERSION)
}

/// Returns the names of the long options, for documentation tests.
pub fn long_options() -> Vec<String> {
    Options::command().get_arguments().filter_map(|arg| arg.get_long().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(args: &[&str]) -> Options {
        match parse(std::iter::once("coordinatool").chain(args.iter().copied())) {
            Command::Run(options) => *options,
            other => panic!("{args:?}: {other:?}"),
        }
    }

    #[test]
    fn the_ha_role_gets_its_own_arguments() {
        assert_eq!(run(&["/mnt"]).ha_arguments(), None);
        let both = run(&["--ha-config", "f", "--ha-socket", "s", "--manage-resources", "/mnt"]);
        assert!(!both.is_ha_only());
        assert_eq!(both.ha_arguments().unwrap(), ["--config", "f", "--socket", "s", "--manage-resources"]);
        assert!(run(&["--ha-config", "f"]).is_ha_only());
        assert!(!run(&["--ha-config", "f", "--lustre", "none"]).is_ha_only());
    }

    #[test]
    fn options_of_the_c_server_are_known() {
        let o = run(&["-vv", "-q", "-A", "1", "--archive", "2", "-H", "h", "-p", "1", "-c", "f", "/mnt"]);
        assert_eq!((o.verbose, o.quiet), (2, 1));
        assert_eq!(o.archive, ["1", "2"]);
        assert_eq!((o.host.as_deref(), o.port.as_deref()), (Some("h"), Some("1")));
        assert_eq!(o.mount, [PathBuf::from("/mnt")]);
        // As with getopt, the last occurrence wins.
        assert_eq!(run(&["-p", "1", "--port", "2", "/mnt"]).port.as_deref(), Some("2"));
        let o =
            run(&["/mnt", "--redis-host", "", "--redis-port=6380", "--client-grace", "500", "--arch", "3"]);
        assert_eq!((o.redis_host.as_deref(), o.redis_port.as_deref()), (Some(""), Some("6380")));
        assert_eq!((o.client_grace.as_deref(), o.archive), (Some("500"), vec!["3".to_owned()]));
    }

    #[test]
    fn version_help_and_usage_errors() {
        assert!(
            matches!(parse(["c", "-V"]), Command::Print(text) if text.starts_with("Coordinatool version "))
        );
        let Command::Print(help) = parse(["c", "-h"]) else { panic!("-h did not print the help") };
        for role in ["ha-manager", crate::locator::phobos::COMMAND, "--ha-config FILE", "--lustre none"] {
            assert!(
                help.split("Options:").next().is_some_and(|usage| usage.contains(role)),
                "{role}:\n{help}"
            );
        }
        assert!(help.contains("--client-grace"), "{help}");
        assert!(matches!(parse(["c", "--hots", "x"]), Command::Fail(text) if text.contains("--host")));
    }
}
