//! The command line of `coordinatool-web`.

use std::io::{self, BufRead, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::auth::{Account, Accounts, LoginMethod, Role};
use crate::config::Config;
use crate::service;

/// Web UI for monitoring and managing the file systems, HSM and high availability of a Lustre site
#[derive(Debug, Parser)]
#[command(name = "coordinatool-web", version = coordinatool_base::VERSION)]
pub struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    /// Configuration file with the servers to monitor and the listening address. A minimal file has one line:
    /// `observe: oss[1-40],mds[1-2]`
    #[arg(short, long, value_name = "FILE", default_value = "/etc/coordinatool-web/web.conf")]
    config: PathBuf,
    /// Directory that stores accounts, dashboards and metric history
    #[arg(long, value_name = "DIR", default_value = "/var/lib/coordinatool-web", global = true)]
    state_dir: PathBuf,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Manage accounts for users and scripts
    #[command(subcommand)]
    User(UserCommand),
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add or replace an account. The password is read from standard input
    Add {
        /// Account name: letters, digits and the characters -_.@
        name: String,
        /// Role of the account [default: its current role, or viewer for a new account]
        #[arg(long)]
        role: Option<Role>,
        /// Create an account for a script: generate a token instead of a password and print it once
        #[arg(long)]
        token: bool,
        /// Create an account without a password, for a user who is authenticated by the reverse proxy
        #[arg(long, conflicts_with = "token")]
        proxy: bool,
    },
    /// Remove an account and end its sessions
    Remove {
        /// Account name
        name: String,
    },
    /// List all accounts with their roles
    List,
}

/// Runs the program. The exit code is 0 on success or after SIGTERM, 1 on failure and 2 for an invalid
/// command line.
pub fn main() -> ExitCode {
    let options = Options::parse();
    let result = match options.command {
        Some(Command::User(command)) => user(&Accounts::of(&options.state_dir), command),
        None => Config::load(&options.config).and_then(|config| service::run(&config, &options.state_dir)),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    error.to_string().lines().for_each(|line| eprintln!("coordinatool-web: {line}"));
    ExitCode::FAILURE
}

fn user(accounts: &Accounts, command: UserCommand) -> io::Result<()> {
    match command {
        UserCommand::Add { name, role, token, proxy } => {
            let method = match (token, proxy) {
                (true, _) => LoginMethod::Token,
                (false, true) => LoginMethod::Proxy,
                (false, false) => LoginMethod::Password,
            };
            add_user(accounts, &name, role, method)
        }
        UserCommand::Remove { name } => accounts.remove(&name),
        UserCommand::List => {
            for account in accounts.all()? {
                println!("{}\t{}", account.name, account.role);
            }
            Ok(())
        }
    }
}

fn add_user(accounts: &Accounts, name: &str, role: Option<Role>, method: LoginMethod) -> io::Result<()> {
    let current_role = accounts.named(name)?.map(|account| account.role);
    let mut account = Account::new(name, role.or(current_role).unwrap_or(Role::Viewer))?;

    let mut token = None;
    match method {
        LoginMethod::Password => account.set_password(&password()?)?,
        LoginMethod::Token => token = Some(account.new_token()?),
        LoginMethod::Proxy => {}
    }

    accounts.put(account)?;
    if let Some(token) = token {
        println!("{token}");
    } else if io::stderr().is_terminal() {
        eprintln!("saved the account {name}");
    }
    Ok(())
}

/// Reads a password from standard input, with echo disabled if that is a terminal.
fn password() -> io::Result<String> {
    let input = io::stdin();
    let terminal = if input.is_terminal() { Some(tcgetattr(&input)?) } else { None };
    if let Some(settings) = &terminal {
        let mut unseen = settings.clone();
        unseen.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&input, OptionalActions::Now, &unseen)?;
        eprint!("Password: ");
    }
    let line = input.lock().lines().next().transpose();
    if let Some(settings) = &terminal {
        tcsetattr(&input, OptionalActions::Now, settings)?;
        eprintln!();
    }
    Ok(line?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_manual_has_all_options_and_keys() {
        let manual = include_str!("../../../docs/reference/man/coordinatool-web.8").replace("\\-", "-");
        let mut commands = vec![Options::command()];
        while let Some(command) = commands.pop() {
            for option in command.get_arguments().filter_map(|argument| argument.get_long()) {
                assert!(manual.contains(&format!("--{option}")), "{option}");
            }
            commands.extend(command.get_subcommands().cloned());
        }
        for key in crate::config::KEYS.split(", ") {
            assert!(manual.contains(&format!("{key}:")), "{key}");
        }
    }
}
