//! The commands of ordinary users on a login node, which has only `ctool`, munged and a public configuration.

mod connections;
mod hsm;
mod kernel;
mod purge;
mod search;
mod slurm;
mod undelete;

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use coordinatool_archive::posix::MARKER;
use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::{Munge, Settings, TEST_VARIABLE, Testbed, Value, processes_of};
use rustix::fs::{XattrFlags, setxattr};

use super::Site;

// The uids of the test's users. The services must be able to look them up, so they are those of the accounts
// `news` and `uucp`, which every Debian has. Each has a group with the same id.
const ALICE: u32 = 9;
const BOB: u32 = 10;
const ROOT: u32 = 0;

/// Returns `None` unless the test can act as several users.
fn start_bed(name: &str) -> Option<(Testbed, Munge)> {
    if !rustix::process::geteuid().is_root() {
        harness::skip("acting as several users needs root");
        return None;
    }
    let mut bed = Testbed::start(name);
    let munge = Munge::start(&mut bed);
    Some((bed, munge))
}

/// A site whose services accept users. Each user has a directory in the root of the file system.
struct LoginNode<'a> {
    site: Site<'a>,
    munge_socket: PathBuf,
}

impl<'a> LoginNode<'a> {
    fn start(bed: &'a Testbed, munge: &Munge, more_policy: &str) -> Self {
        let directory = bed.directory();
        let address = bed.address().ip();
        let authority = Authority::create(&directory.join("tls"), "test").unwrap();
        authority
            .issue(&Request { addresses: vec![address], ..Request::new("server", Role::Server) })
            .unwrap();
        fs::copy(directory.join("tls/ca.crt"), directory.join("ca.crt")).unwrap();

        // The login node has the file system under another path than the services.
        symlink(bed.mount(0), directory.join("scratch")).unwrap();
        let top = directory.display();
        let configuration = format!(
            "tls_ca {top}/ca.crt\napi_socket {top}/none.sock\nuser_service {top}/scratch hsm {address}\n\
             user_service {top}/scratch policy {address}:5199,{address}\n"
        );
        fs::write(directory.join("login.conf"), configuration).unwrap();

        fs::create_dir_all(directory.join("destination1").join(MARKER)).unwrap();
        let files =
            format!("tls_ca {top}/tls/ca.crt\ntls_cert {top}/tls/server.crt\ntls_key {top}/tls/server.key");
        // `verbose error` and the two `-v` that the harness passes add up to the daemon's default log level.
        let settings = Settings::new().line(format!(
            "destination 1 {top}/destination1\nuser_listen {address}:5130\n{files}\nverbose error"
        ));
        let files: Vec<String> = files.lines().map(|line| line.replacen(' ', ": ", 1)).collect();
        let policy = format!("{more_policy}user_listen: {address}:5131\n{}\n", files.join("\n"));

        let site = Site::with_destinations(bed, &settings, &policy);
        let node = Self { site, munge_socket: munge.socket().to_owned() };
        node.chmod("", 0o755);
        node.create(ALICE, &[("alice/", 0o755)]);
        node.create(BOB, &[("bob/", 0o755)]);
        node
    }

    /// Creates directories, whose names end with a slash, and files, which contain their own names.
    fn create(&self, owner: u32, entries: &[(&str, u32)]) {
        for (name, mode) in entries {
            let path = self.site.path(name);
            if name.ends_with('/') {
                fs::create_dir(&path).unwrap();
            } else {
                fs::write(&path, name).unwrap();
            }
            lchown(&path, Some(owner), Some(owner)).unwrap();
            self.chmod(name, *mode);
        }
    }

    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.site.path(name), Permissions::from_mode(mode)).unwrap();
    }

    /// Returns a command with the environment of the login node, in the root of the file system.
    fn program(&self, user: u32, program: &Path) -> Command {
        let bed = self.site.bed;
        let mut command = Command::new(program);
        command.uid(user).gid(user).current_dir(bed.mount(0)).env_clear();
        command
            .env("COORDINATOOL_CONF", bed.directory().join("login.conf"))
            .env("COORDINATOOL_MUNGE_SOCKET", &self.munge_socket)
            .env("LD_PRELOAD", bed.liblustreapi())
            .env(TEST_VARIABLE, bed.directory());
        command
    }

    /// Splits `line` like [`Site::command`].
    fn command(&self, user: u32, line: &str) -> Command {
        let mut command = self.program(user, &self.site.bed.programs().path("ctool"));
        command.args(self.site.command(line).get_args());
        command
    }

    /// Returns the exit code, and both output streams with relative paths.
    fn result(&self, user: u32, line: &str) -> (i32, String) {
        let output = self.command(user, line).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let text = text.replace(&format!("{}/scratch/", self.site.bed.directory().display()), "");
        println!("{user}$ ctool {line}\n{text}");
        (output.status.code().unwrap(), text)
    }

    #[track_caller]
    fn run(&self, user: u32, line: &str, expected_code: i32) -> String {
        let (code, text) = self.result(user, line);
        assert_eq!(code, expected_code);
        text
    }

    /// Returns the objects that a command prints with `--json`.
    #[track_caller]
    fn json(&self, user: u32, line: &str, expected_code: i32) -> Vec<Value> {
        let output = self.command(user, &format!("{line} --json")).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let text = text.replace(&format!("{}/scratch/", self.site.bed.directory().display()), "");
        println!("{user}$ ctool {line} --json\n{text}{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(output.status.code(), Some(expected_code));
        serde_json::Deserializer::from_str(&text).into_iter().map(Result::unwrap).collect()
    }

    /// Returns the sorted paths that a successful command lists.
    #[track_caller]
    fn paths(&self, user: u32, line: &str) -> Vec<String> {
        let files = self.json(user, line, 0);
        let mut paths: Vec<String> =
            files.iter().filter_map(|file| Some(file["path"].as_str()?.to_owned())).collect();
        paths.sort();
        paths
    }

    /// Counts the processes that the engine has started for users.
    fn running_commands(&self) -> usize {
        let processes = processes_of(self.site.bed.directory()).into_iter();
        let lines = processes.flat_map(|pid| fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())));
        lines.filter(|line| line.split(|byte| *byte == 0).any(|word| word == b"run-for-user")).count()
    }

    /// Checks that a command ends in the same way whether `{}` stands for something hidden or for nothing.
    #[track_caller]
    fn assert_indistinguishable(&self, user: u32, line: &str, hidden: &str, missing: &str) {
        let [with_hidden, with_missing] = [hidden, missing].map(|argument| {
            let (code, text) = self.result(user, &line.replace("{}", argument));
            (code, text.replace(argument, "{}"))
        });
        assert_eq!(with_hidden, with_missing);
    }
}

// The tags of the entries of an ACL.
const OWNER: u16 = 0x01;
const USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHERS: u16 = 0x20;

/// Each entry has a tag, the permission bits and an id. The entries must be sorted by tag and id.
fn set_acl(path: &Path, entries: &[(u16, u16, u32)]) {
    let mut value = 2_u32.to_le_bytes().to_vec();
    for (tag, bits, id) in entries {
        value.extend([&tag.to_le_bytes()[..], &bits.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    setxattr(path, "system.posix_acl_access", &value, XattrFlags::empty()).unwrap();
}
