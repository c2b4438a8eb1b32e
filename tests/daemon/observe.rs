//! Observes a daemon through its sockets, and through the levels and fields of its log. The wording of a
//! message is not an interface, so no test waits for it.

use std::collections::BTreeSet;
use std::fs;

use harness::standalone::Daemon;
use harness::{poll, wait_limit};
use rustix::process::Signal;

/// The state of a listening socket in `/proc/net/tcp`.
const TCP_LISTEN: &str = "0A";

/// Returns the IPv4 ports on which a process listens.
pub fn listening_ports(pid: u32) -> Vec<u16> {
    // A descriptor can be closed while the directory is read.
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let open_files: BTreeSet<String> = descriptors
        .filter_map(|descriptor| fs::read_link(descriptor.path()).ok())
        .map(|target| target.display().to_string())
        .collect();

    let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).unwrap_or_default();
    let mut ports = BTreeSet::new();
    for row in table.lines().skip(1) {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [_, address, _, state, _, _, _, _, _, inode, ..] = columns[..] else { continue };
        if state == TCP_LISTEN && open_files.contains(&format!("socket:[{inode}]")) {
            let (_, port) = address.split_once(':').unwrap();
            ports.insert(u16::from_str_radix(port, 16).unwrap());
        }
    }
    ports.into_iter().collect()
}

/// Returns the lines of a log that have the level `WARN`.
pub fn warnings(log: &str) -> Vec<&str> {
    // The level follows the timestamp, if there is one.
    log.lines().filter(|line| line.split_whitespace().take(2).any(|word| word == "WARN")).collect()
}

/// Returns the value of the field `reload` for each reload in the log.
pub fn reload_results(log: &str) -> Vec<&str> {
    log.split_whitespace().filter_map(|word| word.strip_prefix("reload=\"")?.strip_suffix('"')).collect()
}

/// Makes the daemon reload its configuration, and returns the result: `complete`, `partial` or `failed`.
pub fn reload(daemon: &Daemon) -> String {
    let earlier_reloads = reload_results(&daemon.log()).len();
    daemon.signal(Signal::HUP);

    let result = poll(wait_limit(), || {
        reload_results(&daemon.log()).get(earlier_reloads).map(|result| (*result).to_owned())
    });
    result.unwrap_or_else(|| panic!("the daemon did not reload:\n{}", daemon.log()))
}

/// Stops the daemon, and returns a log that has all lines from before the stop.
pub fn stop_and_read_log(mut daemon: Daemon) -> String {
    daemon.signal(Signal::TERM);
    assert!(daemon.wait().success(), "{}", daemon.log());

    // The log is copied from a pipe, so it can lag behind. It has caught up once it names the signal.
    let names_signal = |log: &String| log.split(|c: char| !c.is_alphanumeric()).any(|word| word == "TERM");
    let log = poll(wait_limit(), || Some(daemon.log()).filter(names_signal));
    log.unwrap_or_else(|| panic!("the log is incomplete:\n{}", daemon.log()))
}
