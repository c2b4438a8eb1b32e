//! Reads Lustre's version, the MDTs' HSM parameters and the MGS's configuration logs with `lctl`.
//!
//! `lctl` hides that these parameters moved between procfs, sysfs and debugfs in different Lustre versions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::duration::span;
use coordinatool_system::program::{self, Keep, RunError};

use super::imperative_recovery::{self, RecoveryState};

/// An unprivileged user's `PATH` often lacks `/usr/sbin`.
const LCTL_PATHS: [&str; 2] = ["lctl", "/usr/sbin/lctl"];
const MAX_OUTPUT_BYTES: usize = 16 << 20;
/// The daemon renews its registration regularly, and is briefly unregistered each time.
const REGISTRATION_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The log of `lctl set_param -P`.
const PARAMS_LOG: &str = "params";
const UDEV_RULE_DIRECTORIES: [&str; 4] =
    ["/etc/udev/rules.d", "/run/udev/rules.d", "/usr/lib/udev/rules.d", "/lib/udev/rules.d"];

/// The reason why a fact about Lustre cannot be read on this host.
#[derive(Debug, Clone, thiserror::Error)]
pub(in crate::doctor) enum Unreadable {
    #[error("lctl is not installed on this host")]
    NoLctl,
    #[error("lctl did not finish within {}", span(*.0))]
    Timeout(Duration),
    #[error("cannot run lctl: {0}")]
    Run(#[source] Arc<RunError>),
    #[error("the Lustre kernel modules are not loaded on this host")]
    NoModules,
    #[error("no Lustre file system was found on this host")]
    NoFileSystem,
    #[error("this host has several file systems, and none was chosen with --fs")]
    SeveralFileSystems,
    #[error("only root on the MGS can read the persistent settings")]
    NotRootOnMgs,
    #[error("the MGS on this host lists no MDT of {fsname}")]
    OtherMgs { fsname: String },
    /// `message` is the first line of the error message of `lctl`.
    #[error("cannot read the configuration log {name}: {message}")]
    Log { name: String, message: String },
}

/// The MDTs of one file system.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::doctor) struct Mdts {
    /// The MDTs that are mounted on this host or reported by an observer, by name.
    pub local: BTreeMap<String, Mdt>,
    /// The other MDTs that this host connects to.
    pub remote: BTreeSet<String>,
}

/// The HSM parameters of an MDT. `None` stands for a parameter that could not be read.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(in crate::doctor) struct Mdt {
    pub hsm_control: Option<String>,
    pub max_requests: Option<u64>,
    pub default_archive_id: Option<u32>,
    pub copytools: Option<Vec<Copytool>>,
}

/// A line of `hsm.agents`. The MDT lists client mounts, so several copytools on one mount appear as one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::doctor) struct Copytool {
    pub client_uuid: String,
    /// Empty for all archive ids.
    pub archive_ids: Vec<u32>,
}

/// The output of `lctl llog_print` for the logs that can set a parameter of an MDT.
#[derive(Debug, Default)]
pub(in crate::doctor) struct MgsLogs {
    /// The log of `set_param -P`.
    pub params: String,
    /// The log of each MDT, which `conf_param` and `mkfs.lustre --param` write to.
    pub by_mdt: BTreeMap<String, String>,
}

/// Returns `testfs` for `testfs-MDT0000`, and `None` for a name that is not an MDT's.
pub(super) fn fsname_of(mdt: &str) -> Option<&str> {
    let (fsname, index) = mdt.rsplit_once("-MDT")?;
    let is_index = index.len() == 4 && index.bytes().all(|digit| digit.is_ascii_hexdigit());
    if is_index { Some(fsname) } else { None }
}

/// Returns whether udev has a rule for Lustre's events.
///
/// The kernel applies a `set_param -P` setting by sending an event to udev, whose rule runs `lctl set_param`
/// (`process_param2_config`, obdclass/obd_config.c; conf/99-lustre.rules).
pub(super) fn has_udev_rule() -> bool {
    let files = UDEV_RULE_DIRECTORIES.iter().flat_map(std::fs::read_dir).flatten().flatten();
    files
        .flat_map(|file| std::fs::read_to_string(file.path()))
        .any(|rules| rules.contains(r#"SUBSYSTEM=="lustre""#))
}

pub(super) struct Lctl {
    pub timeout: Duration,
}

/// The result of an `lctl` command that ran to completion.
struct Output {
    stdout: String,
    stderr: String,
    /// `lctl` exits with the errno of a failure.
    exit_code: Option<i32>,
}

impl Output {
    /// Returns the output of a command that succeeded.
    fn if_successful(self) -> Option<String> {
        if self.exit_code == Some(0) { Some(self.stdout) } else { None }
    }
}

impl Lctl {
    async fn run(&self, arguments: &[&str]) -> Result<Output, Unreadable> {
        for path in LCTL_PATHS {
            let mut command = program::command(path);
            command.args(arguments);
            return match program::run(&mut command, b"", Keep::All(MAX_OUTPUT_BYTES), self.timeout).await {
                Ok(run) => Ok(Output {
                    stdout: run.output.text(),
                    stderr: run.errors.text(),
                    exit_code: run.status.code(),
                }),
                Err(RunError::Start(error)) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(RunError::Timeout) => Err(Unreadable::Timeout(self.timeout)),
                Err(error) => Err(Unreadable::Run(Arc::new(error))),
            };
        }
        Err(Unreadable::NoLctl)
    }

    pub(super) async fn version(&self) -> Result<String, Unreadable> {
        let output = self.run(&["get_param", "-n", "version"]).await?;
        output.if_successful().ok_or(Unreadable::NoModules)
    }

    /// Returns the MDTs that this host serves or connects to, of all file systems.
    pub(super) async fn mdt_devices(&self) -> Result<BTreeSet<String>, Unreadable> {
        // lctl fails if one pattern matches nothing, and still prints the matches of the others.
        Ok(parse_mdt_devices(&self.run(&["list_param", "mdt.*", "mdc.*", "osp.*"]).await?.stdout))
    }

    /// Reads the parameters of the local MDTs of a file system. `devices` is the result of
    /// [`Self::mdt_devices`].
    pub(super) async fn mdts(&self, fsname: &str, devices: &BTreeSet<String>) -> Result<Mdts, Unreadable> {
        let mut local = self.local_mdts(fsname).await?;
        if local.values().any(|mdt| {
            mdt.hsm_control.as_deref() == Some("enabled") && mdt.copytools.as_ref().is_some_and(Vec::is_empty)
        }) {
            tokio::time::sleep(REGISTRATION_RETRY_DELAY).await;
            local = self.local_mdts(fsname).await?;
        }

        let is_remote = |mdt: &&String| fsname_of(mdt) == Some(fsname) && !local.contains_key(*mdt);
        let remote = devices.iter().filter(is_remote).cloned().collect();
        Ok(Mdts { local, remote })
    }

    async fn local_mdts(&self, fsname: &str) -> Result<BTreeMap<String, Mdt>, Unreadable> {
        let names = ["hsm_control", "hsm.max_requests", "hsm.default_archive_id", "hsm.agents"];
        let patterns = names.map(|name| format!("mdt.{fsname}-MDT*.{name}"));
        let mut arguments = vec!["get_param"];
        arguments.extend(patterns.iter().map(String::as_str));
        // Only root may read `hsm.agents`, so partial output is normal.
        let mut mdts = parse_parameters(&self.run(&arguments).await?.stdout);

        // Up to Lustre 2.16, `lctl` prints nothing for an empty parameter (`read_param`, utils/lustre_cfg.c).
        // Only the exit code of a separate call tells an empty list from an unreadable one.
        for (name, mdt) in mdts.iter_mut().filter(|(_, mdt)| mdt.copytools.is_none()) {
            let output = self.run(&["get_param", "-n", &format!("mdt.{name}.hsm.agents")]).await?;
            if let Some(list) = output.if_successful() {
                mdt.copytools = Some(list.lines().filter_map(parse_copytool).collect());
            }
        }
        Ok(mdts)
    }

    /// Reads the logs that apply to a file system's MDTs.
    pub(super) async fn mgs_logs(&self, fsname: &str) -> Result<MgsLogs, Unreadable> {
        let Some(list) = self.run(&["--device", "MGS", "llog_catlist"]).await?.if_successful() else {
            return Err(Unreadable::NotRootOnMgs);
        };
        let listed = list.lines().filter_map(|line| line.trim().strip_prefix("config_log: "));
        let mdts: Vec<&str> = listed.filter(|name| fsname_of(name) == Some(fsname)).collect();
        if mdts.is_empty() {
            return Err(Unreadable::OtherMgs { fsname: fsname.to_owned() });
        }

        // The MGS never lists the log `params`, so read that log by its name.
        let mut logs = MgsLogs { params: self.print_log(PARAMS_LOG).await?, ..MgsLogs::default() };
        for mdt in mdts {
            logs.by_mdt.insert(mdt.to_owned(), self.print_log(mdt).await?);
        }
        Ok(logs)
    }

    /// Returns the state of imperative recovery for each file system whose MGS runs on this host.
    pub(super) async fn imperative_recovery(&self) -> BTreeMap<String, RecoveryState> {
        // Ignore the error if `lctl` is missing or hangs. The check of the Lustre version already reports
        // that.
        let output = self.run(&["get_param", "mgs.MGS.live.*"]).await;
        output.map(|output| imperative_recovery::parse(&output.stdout)).unwrap_or_default()
    }

    async fn print_log(&self, name: &str) -> Result<String, Unreadable> {
        let output = self.run(&["--device", "MGS", "llog_print", name]).await?;
        // The log `params` does not exist before the first `set_param -P` (seen on Lustre 2.17.57).
        if name == PARAMS_LOG && output.exit_code == Some(libc::ENOENT) {
            return Ok(String::new());
        }
        let message = output.stderr.lines().next().unwrap_or("no error message").to_owned();
        output.if_successful().ok_or_else(|| Unreadable::Log { name: name.to_owned(), message })
    }
}

/// Extracts the MDT names from devices such as `mdt.fs-MDT0000`, `mdc.fs-MDT0000-mdc-ffff8881` and
/// `osp.fs-MDT0001-osp-MDT0000`. An MDT's connection to an OST, `osp.fs-OST0000-osc-MDT0000`, is skipped.
fn parse_mdt_devices(listing: &str) -> BTreeSet<String> {
    fn mdt_of(line: &str) -> Option<&str> {
        let mdt = match line.trim().split_once('.')? {
            ("mdt", device) => device,
            ("mdc", device) => device.rsplit_once("-mdc-")?.0,
            ("osp", device) => device.rsplit_once("-osp-")?.0,
            _ => return None,
        };
        fsname_of(mdt).map(|_| mdt)
    }
    listing.lines().filter_map(mdt_of).map(str::to_owned).collect()
}

/// Parses the output of `lctl get_param`. A value of one line follows the `=`; a longer value starts on the
/// next line.
pub(in crate::doctor) fn parse_parameters(output: &str) -> BTreeMap<String, Mdt> {
    let mut mdts: BTreeMap<String, Mdt> = BTreeMap::new();
    let mut current = None;
    for line in output.lines() {
        let mut value = line;
        if let Some((name, rest)) = line.strip_prefix("mdt.").and_then(|line| line.split_once('=')) {
            current = name.split_once('.');
            value = rest;
        }
        let Some((mdt, parameter)) = current else { continue };
        let mdt = mdts.entry(mdt.to_owned()).or_default();
        match parameter {
            "hsm_control" => mdt.hsm_control = Some(value.to_owned()),
            "hsm.max_requests" => mdt.max_requests = value.parse().ok(),
            "hsm.default_archive_id" => mdt.default_archive_id = value.parse().ok(),
            "hsm.agents" => mdt.copytools.get_or_insert_default().extend(parse_copytool(value)),
            _ => {}
        }
    }
    mdts
}

/// Parses `uuid=UUID archive_id=ANY requests=[...]` or `... archive_id=1,2 ...`
/// (`mdt_hsm_agent_debugfs_show`, mdt/mdt_hsm_cdt_agent.c).
fn parse_copytool(line: &str) -> Option<Copytool> {
    let field = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name));
    let archive_ids = field("archive_id=")?.split(',').filter_map(|id| id.parse().ok()).collect();
    Some(Copytool { client_uuid: field("uuid=")?.to_owned(), archive_ids })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mdts_are_found_among_the_devices() {
        let listing = "mdt.my-fs-MDT0000\nmdt.num_refs\nmdc.other-MDT001a-mdc-ffff888104a3b000\n\
            osp.my-fs-MDT0001-osp-MDT0000\nosp.my-fs-OST0000-osc-MDT0000\n";
        let found: Vec<String> = parse_mdt_devices(listing).into_iter().collect();
        assert_eq!(found, ["my-fs-MDT0000", "my-fs-MDT0001", "other-MDT001a"]);
    }

    #[test]
    fn an_empty_list_of_copytools_differs_from_an_unreadable_one() {
        let output = "mdt.fs-MDT0000.hsm.agents=\n\
            mdt.fs-MDT0001.hsm.agents=uuid=a archive_id=ANY requests=[current:0 ok:0 errors:0]\n\
            mdt.fs-MDT0002.hsm.agents=\n\
            uuid=a archive_id=ANY requests=[current:0 ok:0 errors:0]\n\
            uuid=b archive_id=1,2 requests=[current:3 ok:0 errors:0]\n\
            mdt.fs-MDT0003.hsm_control=enabled\n";
        let any = Copytool { client_uuid: "a".into(), archive_ids: vec![] };
        let some = Copytool { client_uuid: "b".into(), archive_ids: vec![1, 2] };
        let found: Vec<_> = parse_parameters(output).into_values().map(|mdt| mdt.copytools).collect();
        assert_eq!(found, [Some(vec![]), Some(vec![any.clone()]), Some(vec![any, some]), None]);
    }
}
