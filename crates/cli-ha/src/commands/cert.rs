//! `ctool cert`: a certificate authority for agents, managers, HSM daemons, movers and clients.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use coordinatool_base::error::Result;
use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::text::hosts;
use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Identity, Paths, Role};

use crate::options::{AUTHORITY_DIRECTORY, CertCommand, Issue, RoleName};
use crate::outcome::Outcome;
use crate::output::cert;
use crate::output::cert::CertificateInfo;

/// Where agents, managers and the HSM daemon read their certificates by default.
const TLS_DIRECTORY: &str = "/etc/coordinatool/tls";

/// Where the web UI reads its certificate by default.
const WEB_DIRECTORY: &str = "/etc/coordinatool-web";

/// The files of the certificate authority are `ca.crt` and `ca.key`.
const AUTHORITY_NAME: &str = "ca";

/// Runs a `cert` subcommand.
pub fn run(command: &CertCommand) -> Outcome {
    match command {
        CertCommand::Init { dir, name } => init(dir, name),
        CertCommand::Issue(options) => issue(options),
        CertCommand::Show { dir, json } => show(dir, *json),
    }
}

fn init(dir: &Path, name: &str) -> Outcome {
    if let Err(error) = Authority::create(dir, name) {
        return Outcome::failed(error);
    }

    let paths = Authority::paths(dir);
    say(&format!("{}: the CA certificate; copy it to every host", paths.certificate.display()));
    say(&format!("{}: the CA key; keep it secret and off the servers", paths.key.display()));

    if is_for_etcd(dir) {
        say("next: run `ctool cert issue manager --role manager` with the same --dir, and set \
             etcd_certificate in ha.yaml to the certificate that this command creates");
    } else {
        warn_of_other_authority(dir);
        say("next, for HA: run `ctool cert issue manager --role manager`, and `ctool cert issue HOST...` \
             for all servers");
        say("for HSM: run `ctool cert issue HOST --role server`, and `ctool cert issue ID... --role mover` \
             for all movers");
    }
    Outcome::Done
}

/// Warns if this host already has the certificate of another CA than the new CA in `dir`.
fn warn_of_other_authority(dir: &Path) {
    let new = Authority::paths(dir).certificate.canonicalize().ok();
    for directory in [AUTHORITY_DIRECTORY, TLS_DIRECTORY] {
        let Ok(other) = Authority::paths(Path::new(directory)).certificate.canonicalize() else { continue };
        if Some(&other) != new.as_ref() {
            return print_error(&format!(
                "warning: {} is another certificate authority; services reject each other unless all their \
                 certificates are from the same one",
                other.display()
            ));
        }
    }
}

/// Runs `ctool cert issue`: writes a certificate and a key for each host, and prints where to copy them.
fn issue(options: &Issue) -> Outcome {
    let names = match hosts(&options.hosts) {
        Ok(names) => names,
        Err(error) => return Outcome::usage(&error),
    };
    // `--also` adds names and addresses of a single host, so reject it for several hosts.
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

    // etcd has its own CA, whose files must not replace those in the usual directory.
    let destination = if is_for_etcd(&options.dir) {
        "a separate directory on that host, such as /etc/coordinatool/etcd, so that they do not replace the \
         certificates that the agents trust"
            .to_owned()
    } else if options.role == RoleName::Web {
        format!(
            "{WEB_DIRECTORY} on the web UI's host, and give the files the group coordinatool-web and the \
             mode 640"
        )
    } else {
        format!("{TLS_DIRECTORY} on that host")
    };

    // A failure for one name does not stop the others.
    let mut outcome = Outcome::Done;
    for name in names {
        match authority.issue(&certificate_request(&name, options)) {
            Ok(Paths { certificate, key, .. }) => say(&format!(
                "{name} ({}): wrote {} and {}; copy these two files and ca.crt to {destination}",
                role(options.role).label(),
                certificate.display(),
                key.display()
            )),
            Err(error) => outcome = Outcome::failed(error),
        }
    }
    outcome
}

fn role(name: RoleName) -> Role {
    match name {
        RoleName::Agent => Role::Agent,
        RoleName::Manager => Role::Manager,
        RoleName::Server => Role::Server,
        RoleName::Admin => Role::Admin,
        RoleName::Mover => Role::Mover,
        RoleName::ReadOnly => Role::ReadOnly,
        RoleName::Web => Role::Web,
    }
}

fn certificate_request(name: &str, options: &Issue) -> Request {
    let mut request = Request::new(name, role(options.role));
    request.valid = Duration::from_secs(options.days * 86_400);
    request.renew = options.renew;
    for other in &options.also {
        match other.parse::<IpAddr>() {
            Ok(address) => request.addresses.push(address),
            Err(_) => request.other_names.push(other.clone()),
        }
    }
    request
}

/// Returns whether a CA is the separate one for etcd, judged by the word "etcd" in its name or in its
/// directory's name.
fn is_for_etcd(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| mentions_etcd(&name.to_string_lossy()))
        || Identity::load(&Authority::paths(dir))
            .is_ok_and(|identity| identity.peer().names.iter().any(|name| mentions_etcd(name)))
}

fn mentions_etcd(name: &str) -> bool {
    name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| word.eq_ignore_ascii_case("etcd"))
}

/// Describes the certificate `name` in `dir`. Fails if it cannot be loaded together with its key and the CA's
/// certificate. Only `ca` may lack its key, and its certificate is then not read at all.
fn describe_certificate(dir: &Path, name: &str) -> Result<CertificateInfo> {
    let paths = Paths::in_directory(dir, name);
    let mut info = CertificateInfo { name: name.to_owned(), ..CertificateInfo::default() };

    // A server has `ca.crt`, but not `ca.key`. `Identity::load` needs the key, so describe the CA without
    // loading it.
    if name == AUTHORITY_NAME && !paths.key.exists() {
        info.role = Some("authority".to_owned());
        info.notes.push("ca.key is not in this directory".to_owned());
        return Ok(info);
    }

    let identity = Identity::load(&paths)?;
    let peer = identity.peer();
    info.role = Some(match &peer.role {
        _ if name == AUTHORITY_NAME => "authority".to_owned(),
        Some(role) => role.to_string(),
        // The certificate has several roles, or another authority has issued it without a role.
        None => "none of ours".to_owned(),
    });

    info.expires_at_ns = identity.expires().and_then(nanoseconds_since_epoch);
    info.other_names.extend(peer.dns_names.iter().filter(|other| *other != name).cloned());
    info.other_names.extend(peer.addresses.iter().map(ToString::to_string));
    info.notes = identity.warnings(SystemTime::now());
    Ok(info)
}

fn nanoseconds_since_epoch(time: SystemTime) -> Option<i64> {
    i64::try_from(time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_nanos()).ok()
}

/// Runs `ctool cert show`: lists the certificates in `dir`. Fails if there are none or one cannot be loaded,
/// but not for an expired one.
fn show(dir: &Path, json: bool) -> Outcome {
    let names = match certificate_names(dir) {
        Ok(names) if names.is_empty() => {
            return Outcome::failed(format!("no certificates found in {}", dir.display()));
        }
        Ok(names) => names,
        Err(error) => return Outcome::failed(format!("cannot list {}: {error}", dir.display())),
    };

    // A certificate that cannot be read is listed too, with the error as its note.
    let mut outcome = Outcome::Done;
    let mut certificates = Vec::new();
    for name in names {
        match describe_certificate(dir, &name) {
            Ok(info) => certificates.push(info),
            Err(error) => {
                outcome = Outcome::Failed;
                let notes = vec![error.to_string()];
                certificates.push(CertificateInfo { name, notes, ..CertificateInfo::default() });
            }
        }
    }

    if json {
        say(&format!("{:#}", serde_json::json!(certificates)));
    } else {
        say(cert::table(certificates).trim_end());
    }
    outcome
}

/// Returns the sorted `NAME` of each `NAME.crt` in a directory.
fn certificate_names(dir: &Path) -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let file_name = entry?.file_name();
        names.extend(file_name.to_str().and_then(|name| name.strip_suffix(".crt")).map(str::to_owned));
    }
    names.sort();
    Ok(names)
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
