//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use coordinatool::config::nodeset::NodeSet;

/// Options of `coordinatool-web`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "coordinatool-web",
    about = "Shows the file systems, targets and servers of a Lustre site in a browser",
    version
)]
pub struct Options {
    /// What to do instead of showing them
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Directory of accounts and of the history of figures
    #[arg(long, value_name = "DIR", default_value = "/var/lib/coordinatool/web", global = true)]
    pub state_dir: PathBuf,
    /// What to show.
    #[command(flatten)]
    pub show: Show,
}

/// What to show, and where.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// Servers whose observers are asked: oss[1-40],mds[1-2]; with :PORT for another port than 32221 (repeatable)
    #[arg(long, value_name = "SERVERS")]
    pub observe: Vec<String>,
    /// Listen here. Other hosts reach it only with a certificate, or behind a proxy that has one
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:8043")]
    pub listen: SocketAddr,
    /// Certificate for HTTPS, followed by intermediate ones if there are any (PEM)
    #[arg(long, value_name = "FILE", requires = "key")]
    pub certificate: Option<PathBuf>,
    /// Its key (PEM)
    #[arg(long, value_name = "FILE", requires = "certificate")]
    pub key: Option<PathBuf>,
    /// Write the address listened on into this file, once it is
    #[arg(long, value_name = "FILE", hide = true)]
    pub address_file: Option<PathBuf>,
}

/// What to do instead of showing the page.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Accounts: who may look
    #[command(subcommand)]
    User(UserCommand),
}

/// About accounts.
#[derive(Debug, Clone, Subcommand)]
pub enum UserCommand {
    /// Add an account, or give one another password, which is read from standard input
    Add {
        /// Its name
        name: String,
    },
    /// Take an account away
    Remove {
        /// Its name
        name: String,
    },
    /// All accounts
    List,
}

/// The port of observers.
const PORT: u16 = 32221;

impl Show {
    /// The servers to ask: each with its address.
    ///
    /// # Errors
    /// When one is not understood, or there are none.
    pub fn servers(&self) -> Result<Vec<(String, String)>, String> {
        let mut found = Vec::new();
        for part in &self.observe {
            // Not the colon of an IPv6 address without brackets.
            let port =
                part.rsplit_once(':').filter(|(hosts, _)| !hosts.contains(':') || hosts.ends_with(']'));
            let (hosts, port) = match port {
                Some((hosts, port)) => {
                    (hosts, port.parse().map_err(|_| format!("--observe {part}: {port:?} is no port"))?)
                }
                None => (&**part, PORT),
            };
            let hosts: NodeSet = hosts.parse().map_err(|error| format!("--observe {part}: {error}"))?;
            found.extend(hosts.names().map(|host| (host.clone(), format!("{host}:{port}"))));
        }
        if found.is_empty() {
            return Err("which servers? --observe oss[1-40],mds[1-2] names them".to_owned());
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_to_ask() {
        let servers = |observe: &[&str]| {
            let words =
                ["coordinatool-web"].into_iter().chain(observe.iter().flat_map(|one| ["--observe", one]));
            let servers = Options::try_parse_from(words).unwrap().show.servers()?;
            Ok::<_, String>(servers.into_iter().map(|(_, address)| address).collect::<Vec<_>>())
        };
        assert_eq!(
            servers(&["oss[1-2],mds1", "x:99"]).unwrap(),
            ["mds1:32221", "oss1:32221", "oss2:32221", "x:99"]
        );
        assert!(servers(&["x:y"]).unwrap_err().contains("is no port"));
        assert!(servers(&[]).unwrap_err().contains("--observe"));
    }
}
