//! `ctool cert`: a certificate authority for agents, managers, HSM daemons, movers and clients.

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

/// The subcommands of `ctool cert`.
#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Create a certificate authority (CA) for the cluster
    Init {
        /// Directory for the CA. Its key, ca.key, can sign any certificate; keep it off the servers
        #[arg(long, value_name = "DIR", default_value = "/etc/coordinatool/ca")]
        dir: PathBuf,
        /// Name of the cluster
        #[arg(long, value_name = "CLUSTER")]
        name: String,
    },
    /// Issue certificates, as NAME.crt and NAME.key in the CA's directory
    ///
    /// An agent's certificate is named after its host, and a mover's after its id.
    Issue(Issue),
    /// List the certificates in a directory with their roles and expiry dates
    Show {
        /// Directory to list
        #[arg(long, value_name = "DIR", default_value = "/etc/coordinatool/ca")]
        dir: PathBuf,
        /// Print JSON: a list of objects with name, role, until (nanoseconds since the epoch), also and notes
        #[arg(long)]
        json: bool,
    },
}

/// Options of `ctool cert issue`.
#[derive(Debug, Args)]
pub struct Issue {
    /// Names to issue certificates for, such as oss1 or `oss[1-4]`
    #[arg(required = true, value_name = "HOST")]
    pub hosts: Vec<String>,
    /// Directory of the CA
    #[arg(long, value_name = "DIR", default_value = "/etc/coordinatool/ca")]
    pub dir: PathBuf,
    /// Role that the certificate grants
    #[arg(long, value_enum, default_value = "agent")]
    pub role: RoleName,
    /// Additional DNS name or IP address, for a single host (repeatable)
    #[arg(long = "also", value_name = "NAME")]
    pub also: Vec<String>,
    /// Validity in days
    #[arg(long, value_name = "DAYS", default_value = "730", value_parser = clap::value_parser!(u64).range(1..=36_500))]
    pub days: u64,
    /// Replace an existing certificate
    #[arg(long)]
    pub renew: bool,
}

/// The values of `--role`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleName {
    /// HA agent
    Agent,
    /// HA manager
    Manager,
    /// HSM daemon, or the TLS API of a daemon or manager
    Server,
    /// Administrator, with full access
    Admin,
    /// Mover with this id
    Mover,
    /// Viewer, with read-only access
    #[value(name = "viewer", aliases = ["read_only", "read-only"])]
    ReadOnly,
    /// Web UI, which calls the APIs on behalf of its users
    Web,
}

/// Runs a `cert` subcommand.
pub fn run(command: &CaCommand) -> Outcome {
    match command {
        CaCommand::Init { dir, name } => match Authority::create(dir, name) {
            Ok(_) => {
                let paths = Authority::paths(dir);
                say(&format!("{}: the CA certificate; copy it to every host", paths.certificate.display()));
                say(&format!("{}: the CA key; keep it secret and off the servers", paths.key.display()));
                if is_for_etcd(dir) {
                    say("next: run `ctool cert issue manager --role manager` with the same --dir, \
                             and set etcd_certificate in ha.yaml to that certificate");
                    return Outcome::Done;
                }
                say("next, for HA: run `ctool cert issue manager --role manager`, and `ctool cert \
                     issue HOST...` for all servers");
                say("for HSM: run `ctool cert issue HOST --role server`, and `ctool cert issue \
                         ID... --role mover` for all movers");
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
        return Outcome::usage("--also requires exactly one host");
    }
    let authority = match Authority::open(&options.dir) {
        Ok(authority) => authority,
        Err(error) => {
            return Outcome::failed(format!(
                "{error}; create a certificate authority with `ctool cert init`"
            ));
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
        "a separate directory on that host, such as /etc/coordinatool/etcd; do not replace the \
             certificates that the agents trust"
            .to_owned()
    } else {
        format!("{TLS_DIRECTORY} on that host")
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
                "{name} ({}): {} and {}; copy both and ca.crt to {destination}",
                role.label(),
                certificate.display(),
                key.display()
            )),
            Err(error) => outcome = Outcome::failed(error),
        }
    }
    outcome
}

/// Returns whether a CA is the separate one for etcd, judged by the word "etcd" in its name or in its
/// directory's name.
fn is_for_etcd(dir: &Path) -> bool {
    let has_word = |name: &str| {
        name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| word.eq_ignore_ascii_case("etcd"))
    };
    dir.file_name().is_some_and(|name| has_word(&name.to_string_lossy()))
        || Identity::load(&Authority::paths(dir))
            .is_ok_and(|identity| identity.peer().names.iter().any(|name| has_word(name)))
}

/// One row of `ctool cert show`.
#[derive(Debug, Default, Serialize)]
struct CertificateInfo {
    name: String,
    role: Option<String>,
    /// The expiry time, in nanoseconds since the epoch.
    until: Option<i64>,
    also: Vec<String>,
    notes: Vec<String>,
}

fn inspect(dir: &Path, name: &str) -> Result<CertificateInfo, String> {
    let name = name.to_owned();
    let paths = Paths::in_directory(dir, &name);
    if name == "ca" && !paths.key.exists() {
        let notes = vec!["ca.key is not in this directory".to_owned()];
        return Ok(CertificateInfo {
            name,
            role: Some("authority".to_owned()),
            notes,
            ..CertificateInfo::default()
        });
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
    Ok(CertificateInfo { name, role: Some(role), until, also, notes })
}

fn show(dir: &Path, json: bool) -> Outcome {
    let entries = match std::fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(entries) => entries,
        Err(error) => return Outcome::failed(format!("cannot list {}: {error}", dir.display())),
    };
    let mut names: Vec<String> = entries
        .iter()
        .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".crt").map(str::to_owned))
        .collect();
    names.sort();
    if names.is_empty() {
        return Outcome::failed(format!("no certificates found in {}", dir.display()));
    }
    let mut outcome = Outcome::Done;
    let mut found = Vec::new();
    for name in names {
        found.push(inspect(dir, &name).unwrap_or_else(|error| {
            outcome = Outcome::Failed;
            CertificateInfo { name, notes: vec![error], ..CertificateInfo::default() }
        }));
    }
    if json {
        say(&format!("{:#}", serde_json::json!(found)));
        return outcome;
    }
    let mut table = Table::new(&["NAME", "ROLE", "UNTIL", "ALSO", "NOTES"]);
    for CertificateInfo { name, role, until, also, notes } in found {
        let until = until.map(moment).unwrap_or_default();
        // The JSON output keeps the role's stable name; the table shows its label.
        let role = role.map(|role| role.parse::<Role>().map_or(role, |known| known.label().to_owned()));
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
