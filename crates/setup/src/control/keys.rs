//! The keys and passwords of a site, which stay on the host that has the site file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_base::error::{Context, Result};
use coordinatool_system::files::{lock_directory, read_whole};
use coordinatool_system::{atomic_file, random};
use coordinatool_tls::pki::Role;
use coordinatool_tls::pki::authority::Request;
use serde::{Deserialize, Serialize};

use super::authorities::{Authorities, Issuer, Stage};
use crate::bundle::{Bundle, FORMAT, Origin};
use crate::plan::{self, Credential, Credentials, Material, Purpose, Signer};
use crate::site::Site;

/// The directory next to the site file that has the administrator's password files and [`RECORD_FILE`].
pub(crate) const DIRECTORY: &str = "site-secrets";
/// It starts with a dot, so that no configuration can name it as a secret for a host.
const RECORD_FILE: &str = ".keys.json";
const MAX_SECRET_BYTES: u64 = 1 << 20;

/// A certificate is replaced when it expires within this time.
const RENEWAL_PERIOD: Duration = Duration::from_secs(90 * 86_400);

#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    origin: Origin,
    redis_password: String,
    /// A host without certificates has left the site, and still has to be cleaned up.
    credentials: Credentials,
    /// The `--ssh-command` of the last change, with which `ctool doctor` reaches the hosts.
    #[serde(default)]
    ssh_command: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// Only the certificates that expire soon, or are from an earlier authority.
    Due,
    All,
}

/// Nothing that this type creates is stored until [`Keys::commit`].
pub(crate) struct Keys {
    directory: PathBuf,
    record: Record,
    authorities: Authorities,
    is_new: bool,
    _lock: File,
}

impl Keys {
    /// `parent` is the directory of the site file.
    pub(crate) fn open(parent: &Path, site: &Site) -> Result<Self> {
        let directory = parent.join(DIRECTORY);
        let in_use = |_| "another `ctool setup` is running; wait until it has finished".to_owned();
        let lock = lock_directory(&directory, in_use)
            .with_context(|| format!("cannot use {}", directory.display()))?;
        if directory.metadata()?.mode() & 0o077 != 0 {
            let directory = directory.display();
            return Err(format!("other users can access {directory}; run chmod 700 {directory}").into());
        }

        // Do not replace a lost authority silently. The hosts with the new authority could not connect to
        // those that still have the old one.
        let stored = load_record(&directory.join(RECORD_FILE))?;
        let mut authorities = Authorities::open(parent)?;
        if let (Some(_), Some(missing)) = (&stored, authorities.missing()) {
            return Err(format!(
                "the site's certificate authority {} is missing; restore it from a backup, or delete {} to \
                 start again with new keys",
                missing.display(),
                directory.join(RECORD_FILE).display()
            )
            .into());
        }

        let is_new = stored.is_none();
        let record = stored.map_or_else(new_record, Ok)?;
        authorities.draft_missing(&authority_name(site, &record.origin))?;
        Ok(Self { directory, record, authorities, is_new, _lock: lock })
    }

    /// Returns whether no keys were stored before.
    pub(crate) fn is_new(&self) -> bool {
        self.is_new
    }

    pub(crate) fn ssh_command(&self) -> Option<&str> {
        self.record.ssh_command.as_deref()
    }

    pub(crate) fn set_ssh_command(&mut self, command: &str) {
        self.record.ssh_command = Some(command.to_owned());
    }

    pub(crate) fn stage(&self) -> Stage {
        self.authorities.stage()
    }

    pub(crate) fn issued_by_hand(&self) -> Result<Vec<String>> {
        self.authorities.issued_by_hand()
    }

    /// Takes the next step of replacing the authority. Every step except the first takes effect at once, so
    /// all hosts must already have the bundles of the previous step.
    pub(crate) fn advance(&mut self, site: &Site) -> Result {
        self.record.origin.generation += 1;
        if self.stage() != Stage::Single {
            self.commit()?;
        }
        self.authorities.advance(&authority_name(site, &self.record.origin))
    }

    /// Returns the hosts of the site in their order, followed by those that have left it.
    pub(crate) fn hosts(&self, site: &Site) -> Vec<String> {
        let mut hosts = site.all_hosts();
        let present: BTreeSet<String> = hosts.iter().cloned().collect();
        hosts.extend(self.record.credentials.keys().filter(|host| !present.contains(*host)).cloned());
        hosts
    }

    /// Issues the certificates that `hosts` need, and returns their bundles.
    pub(crate) fn bundles(&mut self, site: &Site, hosts: &[String], renewal: Renewal) -> Result<Vec<Bundle>> {
        let secrets = self.read_secrets(site)?;
        self.issue(site, hosts, renewal, SystemTime::now())?;
        self.record.origin.signer = self.authorities.issuer(Signer::Site)?.id;
        self.record.origin.trusted = self.authorities.trusted_ids()?;

        let material = Material {
            origin: self.record.origin.clone(),
            redis_password: &self.record.redis_password,
            trusted: self.authorities.trusted()?,
            credentials: &self.record.credentials,
            secrets: &secrets,
        };
        Ok(hosts.iter().map(|host| plan::bundle(site, host, &material)).collect())
    }

    /// Stores the new authorities and certificates. Call it before a bundle leaves this host.
    pub(crate) fn commit(&mut self) -> Result {
        self.authorities.commit()?;
        let path = self.directory.join(RECORD_FILE);
        let written = atomic_file::replace(&path, &serde_json::to_vec_pretty(&self.record)?, 0o600);
        written.with_context(|| format!("cannot write {}", path.display()))
    }

    /// Forgets the hosts that have left the site, and returns them.
    pub(crate) fn forget_former_hosts(&mut self, site: &Site) -> Result<Vec<String>> {
        let former = self.hosts(site).split_off(site.all_hosts().len());
        self.record.credentials.retain(|host, _| !former.contains(host));
        self.commit()?;
        Ok(former)
    }

    fn issue(&mut self, site: &Site, hosts: &[String], renewal: Renewal, now: SystemTime) -> Result {
        let site_issuer = self.authorities.issuer(Signer::Site)?;
        let etcd_issuer = self.authorities.issuer(Signer::Etcd)?;
        // A certificate that lasts longer than its validity period was issued with a clock that was ahead. It
        // is not valid yet.
        let validity = Request::new("", Role::Server).valid;
        let usable_expiries = seconds(now + RENEWAL_PERIOD) + 1..=seconds(now + validity);

        let mut has_replaced = false;
        for host in hosts {
            let purposes = Purpose::all_of(site, host);
            let credentials = self.record.credentials.entry(host.clone()).or_default();
            credentials.retain(|purpose, _| purposes.contains(purpose));

            for purpose in purposes {
                let issuer = if purpose.signer() == Signer::Etcd { &etcd_issuer } else { &site_issuer };
                let is_usable =
                    |old: &Credential| old.authority == issuer.id && usable_expiries.contains(&old.expires);
                if renewal == Renewal::All || !credentials.get(&purpose).is_some_and(is_usable) {
                    has_replaced |= credentials.insert(purpose, sign(issuer, host, purpose)?).is_some();
                }
            }
        }

        if has_replaced {
            self.record.origin.generation += 1;
        }
        Ok(())
    }

    fn read_secrets(&self, site: &Site) -> Result<BTreeMap<String, String>> {
        let mut secrets = BTreeMap::new();
        for name in plan::required_secrets(site) {
            let path = self.directory.join(&name);
            let content = match read_whole(&path, MAX_SECRET_BYTES) {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                content => content.with_context(|| format!("cannot read {}", path.display()))?,
            };
            let content =
                String::from_utf8(content).map_err(|_| format!("{} is not text", path.display()))?;
            if content.trim().is_empty() {
                let path = path.display();
                return Err(
                    format!("the site file names the secret {name}; write its value into {path}").into()
                );
            }
            secrets.insert(name, content);
        }
        Ok(secrets)
    }
}

fn load_record(path: &Path) -> Result<Option<Record>> {
    let json = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        json => json.with_context(|| format!("cannot read {}", path.display()))?,
    };

    // Omit the parser's message, because it could contain a private key.
    match serde_json::from_slice::<Record>(&json) {
        Ok(record) if record.format <= FORMAT => Ok(Some(record)),
        _ => Err(format!("{} is damaged, or a newer ctool has written it", path.display()).into()),
    }
}

fn new_record() -> Result<Record> {
    let random_text =
        |words: usize| -> Result<String> { (0..words).map(|_| Ok(format!("{:016x}", random()?))).collect() };
    Ok(Record {
        format: FORMAT,
        origin: Origin { site: random_text(1)?, generation: 1, ..Origin::default() },
        redis_password: random_text(4)?,
        credentials: Credentials::new(),
        ssh_command: None,
    })
}

/// Two authorities that are trusted at the same time get different names, so that messages tell them apart.
fn authority_name(site: &Site, origin: &Origin) -> String {
    format!("{} {}", site.name, origin.generation)
}

fn sign(issuer: &Issuer, host: &str, purpose: Purpose) -> Result<Credential> {
    // The role `server` allows both sides of a connection, which redis and etcd need.
    let request = Request::new(host, purpose.role().unwrap_or(Role::Server));
    let issued = match purpose.role() {
        Some(_) => issuer.authority.sign(&request)?,
        None => issuer.authority.sign_without_role(&request)?,
    };
    let expires = seconds(request.from + request.valid);
    Ok(Credential { certificate: issued.certificate, key: issued.key, expires, authority: issuer.id.clone() })
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use coordinatool_tls::pki::Authority;

    use super::*;
    use crate::site::tests::site;

    const SITE: &str = "hosts: {oss: 'oss[1-2]'}";
    const DAY: Duration = Duration::from_secs(86_400);

    /// Returns the authorities that oss1 trusts, and its certificate.
    fn files_of_oss1(keys: &mut Keys) -> (Vec<String>, String) {
        let bundle = keys.bundles(&site(SITE), &["oss1".to_owned()], Renewal::Due).unwrap().remove(0);
        let [authority, certificate, _] = Purpose::Agent.files();
        let content = |path| bundle.files.iter().find(|file| file.path == path).unwrap().content.clone();
        let trusted =
            content(authority).split_inclusive("END CERTIFICATE-----\n").map(str::to_owned).collect();
        (trusted, content(certificate))
    }

    #[test]
    fn nothing_is_stored_without_a_commit() {
        let directory = tempfile::tempdir().unwrap();
        files_of_oss1(&mut Keys::open(directory.path(), &site(SITE)).unwrap());
        assert_eq!(
            coordinatool_system::files::entries(directory.path()).unwrap(),
            [directory.path().join(DIRECTORY)]
        );
        assert!(Keys::open(directory.path(), &site(SITE)).unwrap().is_new());
    }

    #[test]
    fn an_authority_of_ctool_cert_is_adopted_and_never_recreated() {
        let directory = tempfile::tempdir().unwrap();
        let authority = directory.path().join("ca");
        Authority::create(&authority, "by hand").unwrap();
        let mut keys = Keys::open(directory.path(), &site(SITE)).unwrap();
        assert_eq!(files_of_oss1(&mut keys).0, [fs::read_to_string(authority.join("ca.crt")).unwrap()]);
        keys.commit().unwrap();
        drop(keys);

        fs::remove_dir_all(authority).unwrap();
        assert!(Keys::open(directory.path(), &site(SITE)).is_err());
    }

    #[test]
    fn a_certificate_is_renewed_90_days_before_it_expires() {
        let directory = tempfile::tempdir().unwrap();
        let mut keys = Keys::open(directory.path(), &site(SITE)).unwrap();
        let first = files_of_oss1(&mut keys).1;
        for (days, is_renewed) in [(639, false), (641, true)] {
            keys.issue(&site(SITE), &["oss1".to_owned()], Renewal::Due, SystemTime::now() + days * DAY)
                .unwrap();
            assert_eq!(files_of_oss1(&mut keys).1 != first, is_renewed);
            assert_eq!(keys.record.origin.generation > 1, is_renewed);
        }
    }

    #[test]
    fn a_certificate_from_a_clock_that_was_ahead_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let mut keys = Keys::open(directory.path(), &site(SITE)).unwrap();
        let first = files_of_oss1(&mut keys).1;
        keys.issue(&site(SITE), &["oss1".to_owned()], Renewal::Due, SystemTime::now() - DAY / 12).unwrap();
        assert_ne!(files_of_oss1(&mut keys).1, first);
    }

    #[test]
    fn only_neighboring_steps_of_a_replacement_work_together() {
        let directory = tempfile::tempdir().unwrap();
        let mut keys = Keys::open(directory.path(), &site(SITE)).unwrap();
        let mut origins = Vec::new();
        for _ in 0..4 {
            files_of_oss1(&mut keys);
            origins.push(keys.record.origin.clone());
            keys.advance(&site(SITE)).unwrap();
        }

        for (one, origin) in origins.iter().enumerate() {
            for (other, other_origin) in origins.iter().enumerate() {
                assert_eq!(origin.conflicts_with(other_origin), one.abs_diff(other) > 1, "{one} {other}");
            }
        }
    }

    #[test]
    fn a_replacement_continues_in_a_new_process_after_each_step() {
        let directory = tempfile::tempdir().unwrap();
        let mut steps = Vec::new();
        for step in 0..4 {
            let mut keys = Keys::open(directory.path(), &site(SITE)).unwrap();
            if step > 0 {
                keys.advance(&site(SITE)).unwrap();
            }
            steps.push(files_of_oss1(&mut keys));
            keys.commit().unwrap();

            // Imitate a process that was killed between the two renames.
            if keys.stage() == Stage::TrustsOld {
                fs::rename(directory.path().join("ca"), directory.path().join("ca.new")).unwrap();
            }
        }

        let (old, new) = (&steps[0], &steps[3]);
        let both = [old.0.clone(), new.0.clone()].concat();
        assert!(old.0 != new.0 && old.1 != new.1 && both.len() == 2);
        assert_eq!(steps[1..3], [(both.clone(), old.1.clone()), (both, new.1.clone())]);
    }
}
