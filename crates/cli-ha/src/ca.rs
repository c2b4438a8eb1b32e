//! `ca`: certificates for agents and managers, and for the HSM daemon, its movers and its clients.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand, ValueEnum};
use coordinatool_cli_common::console::say;
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::{hosts, moment};
use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Identity, Paths, Role};
use serde::Serialize;

use super::Outcome;

/// Where agents, managers and the HSM daemon read their certificates by default.
const TLS_DIRECTORY: &str = "/etc/coordinatool/tls";

/// What to do with certificates.
#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Make a certificate authority for the cluster
    Init {
        /// Where it is kept. Its key (ca.key) signs: keep it off the servers
        #[arg(long, value_name = "DIR", default_value = "/etc/coordinatool/ca")]
        dir: PathBuf,
        /// The cluster's name
        #[arg(long, value_name = "CLUSTER")]
        name: String,
    },
    /// Issue certificates: NAME.crt and NAME.key beside the authority's
    Issue(Issue),
    /// Show what is in a directory of certificates
    Show {
        /// Which directory
        #[arg(long, value_name = "DIR", default_value = "/etc/coordinatool/ca")]
        dir: PathBuf,
        /// All of it as JSON
        #[arg(long)]
        json: bool,
    },
}

/// `ca issue`.
#[derive(Debug, Args)]
pub struct Issue {
    /// For these hosts: oss1, oss[1-4]
    #[arg(required = true, value_name = "HOST")]
    pub hosts: Vec<String>,
    /// Where the authority is
    #[arg(long, value_name = "DIR", default_value = "/etc/coordinatool/ca")]
    pub dir: PathBuf,
    /// What it may be used for
    #[arg(long, value_enum, default_value = "agent")]
    pub role: RoleName,
    /// Another name or address of the host (one host only); repeatable
    #[arg(long = "also", value_name = "NAME")]
    pub also: Vec<String>,
    /// For how many days
    #[arg(long, value_name = "DAYS", default_value = "730", value_parser = clap::value_parser!(u64).range(1..=36_500))]
    pub days: u64,
    /// Replace a certificate that is there
    #[arg(long)]
    pub renew: bool,
}

/// A role on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleName {
    /// The agent of that host
    Agent,
    /// A manager on that host
    Manager,
    /// The HSM daemon, or an API, on that host
    Server,
    /// An administrator
    Admin,
    /// The mover of that name
    Mover,
    /// Somebody who may only look
    #[value(name = "read_only", alias = "read-only")]
    ReadOnly,
    /// A page that uses the APIs for people
    Web,
}

/// Does it.
pub fn run(command: &CaCommand) -> Outcome {
    match command {
        CaCommand::Init { dir, name } => match Authority::create(dir, name) {
            Ok(_) => {
                let paths = Authority::paths(dir);
                say(&format!("{}: the authority's certificate, for every host", paths.certificate.display()));
                say(&format!("{}: its key; keep it secret, and off the servers", paths.key.display()));
                if is_for_etcd(dir) {
                    say(
                        "next: `ca issue manager --role manager` with this --dir; etcd_certificate in ha.yaml names that certificate",
                    );
                    return Outcome::Done;
                }
                say("next: `ca issue manager --role manager`, and `ca issue` with the names of all servers;");
                say(
                    "for HSM: `ca issue HOST --role server`, and `ca issue --role mover` with the ids of all movers",
                );
                Outcome::Done
            }
            Err(error) => Outcome::failed(error),
        },
        CaCommand::Issue(options) => issue(options),
        CaCommand::Show { dir, json } => show(dir, *json),
    }
}

fn issue(options: &Issue) -> Outcome {
    let names = match hosts(&options.hosts) {
        Ok(names) => names,
        Err(error) => return Outcome::usage(&error),
    };
    if names.len() > 1 && !options.also.is_empty() {
        return Outcome::usage("--also is for one host at a time");
    }
    let authority = match Authority::open(&options.dir) {
        Ok(authority) => authority,
        Err(error) => {
            return Outcome::failed(format!("{error}; `coordinatool-client ha ca init` makes an authority"));
        }
    };
    let role = match options.role {
        RoleName::Agent => Role::Agent,
        RoleName::Manager => Role::Manager,
        RoleName::Server => Role::Server,
        RoleName::Admin => Role::Admin,
        RoleName::Mover => Role::Mover,
        RoleName::ReadOnly => Role::ReadOnly,
        RoleName::Web => Role::Web,
    };
    let destination = if is_for_etcd(&options.dir) {
        "a directory for etcd's certificates there, such as /etc/coordinatool/etcd; they must not replace those that the agents trust".to_owned()
    } else {
        format!("{TLS_DIRECTORY} there")
    };
    let mut outcome = Outcome::Done;
    for name in names {
        let mut request = Request::new(&name, role);
        for other in &options.also {
            match other.parse::<IpAddr>() {
                Ok(address) => request.addresses.push(address),
                Err(_) => request.other_names.push(other.clone()),
            }
        }
        request.valid = Duration::from_secs(options.days * 86_400);
        request.renew = options.renew;
        match authority.issue(&request) {
            Ok(Paths { certificate, key, .. }) => say(&format!(
                "{name} ({role}): {} and {}; copy both and ca.crt to {destination}",
                certificate.display(),
                key.display()
            )),
            Err(error) => outcome = Outcome::failed(error),
        }
    }
    outcome
}

/// Whether an authority is the separate one for etcd, judged by the word "etcd" in its name or in that of its directory.
fn is_for_etcd(dir: &Path) -> bool {
    let has_word = |name: &str| {
        name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| word.eq_ignore_ascii_case("etcd"))
    };
    dir.file_name().is_some_and(|name| has_word(&name.to_string_lossy()))
        || Identity::load(&Authority::paths(dir))
            .is_ok_and(|identity| identity.peer().names.iter().any(|name| has_word(name)))
}

/// A certificate as `ca show` shows it.
#[derive(Debug, Default, Serialize)]
struct Shown {
    name: String,
    role: Option<String>,
    /// When it ends, in nanoseconds since the epoch.
    until: Option<i64>,
    also: Vec<String>,
    notes: Vec<String>,
}

fn look(dir: &Path, name: &str) -> Result<Shown, String> {
    let name = name.to_owned();
    let paths = Paths::in_directory(dir, &name);
    if name == "ca" && !paths.key.exists() {
        let notes = vec!["no key here".to_owned()];
        return Ok(Shown { name, role: Some("authority".to_owned()), notes, ..Shown::default() });
    }
    let identity = Identity::load(&paths).map_err(|error| error.to_string())?;
    let peer = identity.peer();
    let role = match (&peer.role, name.as_str()) {
        (_, "ca") => "authority".to_owned(),
        (Some(role), _) => role.to_string(),
        (None, _) => "none of ours".to_owned(),
    };
    let until = identity.expires().and_then(|until| until.duration_since(SystemTime::UNIX_EPOCH).ok());
    let until = until.and_then(|until| i64::try_from(until.as_nanos()).ok());
    let mut also: Vec<String> = peer.dns_names.iter().filter(|other| **other != name).cloned().collect();
    also.extend(peer.addresses.iter().map(ToString::to_string));
    let notes = identity.warnings(SystemTime::now());
    Ok(Shown { name, role: Some(role), until, also, notes })
}

fn show(dir: &Path, json: bool) -> Outcome {
    let entries = match std::fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(entries) => entries,
        Err(error) => return Outcome::failed(format!("{}: {error}", dir.display())),
    };
    let mut names: Vec<String> = entries
        .iter()
        .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".crt").map(str::to_owned))
        .collect();
    names.sort();
    if names.is_empty() {
        return Outcome::failed(format!("{}: no certificates", dir.display()));
    }
    let mut outcome = Outcome::Done;
    let mut found = Vec::new();
    for name in names {
        found.push(look(dir, &name).unwrap_or_else(|error| {
            outcome = Outcome::Failed;
            Shown { name, notes: vec![error], ..Shown::default() }
        }));
    }
    if json {
        say(&format!("{:#}", serde_json::json!(found)));
        return outcome;
    }
    let mut table = Table::new(&["NAME", "ROLE", "UNTIL", "ALSO", "NOTES"]);
    for Shown { name, role, until, also, notes } in found {
        let until = until.map(moment).unwrap_or_default();
        table.row(vec![name, role.unwrap_or_default(), until, also.join(" "), notes.join("; ")]);
    }
    let mut out = String::new();
    table.print(columns(), &mut out);
    say(out.trim_end());
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authority_for_etcd_is_recognized_by_its_name_or_directory() {
        for (directory, name, expected) in
            [("ca", "lustre", false), ("ca", "etcd", true), ("etcd-ca", "lustre", true)]
        {
            let parent = tempfile::tempdir().unwrap();
            let directory = parent.path().join(directory);
            Authority::create(&directory, name).unwrap();
            assert_eq!(is_for_etcd(&directory), expected, "{directory:?} {name}");
        }
    }
}
