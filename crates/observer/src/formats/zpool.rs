//! Parses the device tree of each pool from `zpool status -P` (`print_status_config`, cmd/zpool/zpool_main.c
//! of OpenZFS).

use std::collections::HashSet;

use coordinatool_observer_api::storage::{Component, ComponentState};

/// The names of the columns READ, WRITE and CKSUM.
const ERROR_COUNTERS: [&str; 3] = ["read_errors", "write_errors", "checksum_errors"];

/// Returns the pools and their vdevs. `block_device` maps a path under `/dev` to the component id of its
/// block device.
pub fn components(text: &str, block_device: impl Fn(&str) -> Option<String>) -> Vec<Component> {
    let mut parser = Parser::default();
    for line in text.lines() {
        parser.parse_line(line, &block_device);
    }
    parser.components
}

#[derive(Default)]
struct Parser<'a> {
    components: Vec<Component>,
    vdev_ids: HashSet<String>,
    /// The path in the device tree from the current pool to the most recent vdev.
    ancestors: Vec<TreeNode>,
    /// Whether the lines are those of the device tree.
    is_in_tree: bool,
    /// The most recent heading in the device tree, such as `logs` or `spares`.
    class: Option<&'a str>,
}

#[derive(Clone, Copy)]
struct TreeNode {
    indentation: usize,
    /// The index in [`Parser::components`].
    index: usize,
}

impl<'a> Parser<'a> {
    /// Applies one line of the output. A `pool:` line starts a pool, and each row of its device tree adds a
    /// vdev. Ignores lines before the first pool, and lines outside the tree other than `state:`, `status:`
    /// and `errors:`.
    fn parse_line(&mut self, line: &'a str, block_device: impl Fn(&str) -> Option<String>) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let indentation = line.len() - line.trim_start().len();
        if let ["pool:", name @ ..] = &words[..] {
            self.begin_pool(name.join(" "));
            return;
        }
        let Some(&root) = self.ancestors.first() else { return };
        let pool = &mut self.components[root.index];

        match &words[..] {
            // A suspended pool is reported only in this line; the device tree still shows ONLINE.
            ["state:", state] => pool.set_state(health(state), *state),
            // The text of `ZPOOL_STATUS_IO_FAILURE_MMP` (`status_callback`, cmd/zpool/zpool_main.c).
            ["status:", .., "multihost", "writes", "failed", "or", "were", "delayed;"] => {
                pool.describe("suspended_by", Some("multihost"));
            }
            // Data that ZFS could not repair leaves every state at ONLINE.
            ["errors:", count, "data", "errors,", ..] => {
                pool.count("data_errors", number(count));
                degrade(pool, format!("{count} permanent data errors; run `zpool status -v` to list them"));
            }

            // The tree reaches from its header to an empty line. The pool's own row is not indented further.
            ["NAME", "STATE", ..] => {
                self.ancestors[0].indentation = indentation;
                self.is_in_tree = true;
            }
            [] => self.is_in_tree = false,
            _ if !self.is_in_tree => {}

            // The rows of the tree: a heading such as `logs`, the pool itself, and its vdevs.
            [heading] => self.class = Some(heading),
            [_pool, _state, counters @ ..] if indentation <= root.indentation => {
                count_errors(pool, counters);
            }
            [path, state, rest @ ..] => {
                let vdev = vdev(&pool.id, self.class, path, state, rest);
                // A spare that is in use is listed twice: in its vdev and under `spares`.
                if self.vdev_ids.insert(vdev.id.clone()) {
                    self.add_vdev(vdev, block_device(path), indentation, root);
                }
            }
        }
    }

    fn begin_pool(&mut self, name: String) {
        self.ancestors = vec![TreeNode { indentation: 0, index: self.components.len() }];
        self.is_in_tree = false;
        self.class = None;
        let id = format!("zfs:{name}");
        self.components.push(Component { name: Some(name), ..Component::new(id, "pool") });
    }

    /// Adds a vdev below the nearest row that is indented less.
    fn add_vdev(
        &mut self,
        mut vdev: Component,
        block_device: Option<String>,
        indentation: usize,
        root: TreeNode,
    ) {
        vdev.depends_on.extend(block_device);

        self.ancestors.retain(|node| node.indentation < indentation);
        let parent = self.ancestors.last().unwrap_or(&root);
        self.components[parent.index].depends_on.push(vdev.id.clone());

        self.ancestors.push(TreeNode { indentation, index: self.components.len() });
        self.components.push(vdev);
    }
}

/// Creates the component for a vdev. `class` is the heading that it is listed under, if any, such as `logs`,
/// `cache` or `spares`.
fn vdev(pool: &str, class: Option<&str>, path: &str, state: &str, rest: &[&str]) -> Component {
    let mut vdev = Component::new(format!("{pool}/{}", path.trim_start_matches('/')), "vdev");
    vdev.name = path.rsplit('/').next().map(str::to_owned);
    vdev.describe("class", class);
    let remark = &rest[count_errors(&mut vdev, rest)..];
    let health = match health(state) {
        // A pool works without cache devices and spares, and ZFS reports it as healthy when they fail.
        ComponentState::Failed if matches!(class, Some("cache" | "spares")) => ComponentState::Degraded,
        health => health,
    };
    vdev.set_state(health, [&[state], remark].concat().join(" "));

    // ZFS reports a device with errors as failing (`ZPOOL_STATUS_FAILING_DEV`), although the device stays
    // ONLINE.
    if let Some(errors) = describe_errors(&vdev) {
        degrade(&mut vdev, format!("{errors}; replace the device, or run `zpool clear`"));
    }
    vdev
}

/// Marks a component as degraded, unless its state already shows a problem.
fn degrade(component: &mut Component, problem: String) {
    if component.state == Some(ComponentState::Ok) {
        component.set_state(ComponentState::Degraded, problem);
    }
}

/// Lists the error counters that are not zero.
fn describe_errors(vdev: &Component) -> Option<String> {
    let mut errors = Vec::new();
    for counter in ERROR_COUNTERS {
        if let Some(count @ 1..) = vdev.statistics.get(counter).and_then(|count| count.as_u64()) {
            errors.push(format!("{count} {}", counter.replace('_', " ")));
        }
    }
    if errors.is_empty() { None } else { Some(errors.join(", ")) }
}

/// Maps a ZFS state to a health. The names are those of `zpool_state_to_name` (lib/libzfs/libzfs_pool.c),
/// plus `AVAIL` and `INUSE` for spares.
fn health(state: &str) -> ComponentState {
    match state {
        "ONLINE" | "AVAIL" | "INUSE" => ComponentState::Ok,
        "DEGRADED" => ComponentState::Degraded,
        _ => ComponentState::Failed,
    }
}

/// Stores the leading error counters in `words` as statistics, and returns how many there were. Spares have
/// none.
fn count_errors(component: &mut Component, words: &[&str]) -> usize {
    let counters = words.iter().map_while(|word| number(word));
    let named: Vec<_> = ERROR_COUNTERS.into_iter().zip(counters).collect();
    named.iter().for_each(|(name, count)| component.count(name, Some(*count)));
    named.len()
}

/// Parses `12`, or `1.50K` with powers of 1024 (`zfs_nicenum`). ZFS before 0.8 has no `-p` option for exact
/// numbers.
fn number(word: &str) -> Option<u64> {
    let power = (1..).zip("KMGTPE".chars()).find_map(|(power, unit)| Some((word.strip_suffix(unit)?, power)));
    let (digits, power) = power.unwrap_or((word, 0));

    // `f64` would also accept words such as `inf`.
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let number: f64 = digits.parse().ok()?;
    Some((number * 1024_f64.powi(power)) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Synthetic output in the format of `print_status_config`.
    const STATUS: &str = "  pool: ost0
 state: DEGRADED
status: One or more devices are faulted in response to persistent errors.
\tSufficient replicas exist for the pool to continue functioning in a
\tdegraded state.
  scan: resilvered 9.56T in 57h5m with 0 errors on Wed Feb  7 21:00:50 2018
config:

\tNAME                           STATE     READ WRITE CKSUM
\tost0                           DEGRADED     0     0     5
\t  raidz2-0                     DEGRADED     0     0     0
\t    /dev/disk/by-vdev/e0s0     ONLINE       0     0 1.50K
\t    spare-1                    DEGRADED     0     0     0
\t      /dev/disk/by-vdev/e0s1   FAULTED      3    70     0  too many errors
\t      /dev/disk/by-vdev/e0s8   ONLINE       0     0     0  (resilvering)
\t    14807975228228307538       UNAVAIL      0     0     0  was /dev/sdc1
\tlogs\t
\t  /dev/nvme0n1p1               ONLINE       0     0     0
\tspares
\t  /dev/disk/by-vdev/e0s8       INUSE     currently in use
\t  /dev/disk/by-vdev/e0s9       UNAVAIL

errors: No known data errors

  pool: ost1
 state: SUSPENDED
config:

\tNAME        STATE     READ WRITE CKSUM
\tost1        ONLINE       0     0     0
\t  /dev/sdz  ONLINE       0     0     0

errors: 2 data errors, use '-v' for a list
";

    #[test]
    fn an_online_pool_with_data_errors_is_degraded() {
        let status = STATUS.replace("SUSPENDED", "ONLINE");
        let found = components(&status, |_| None);
        let pool = found.iter().find(|component| component.id == "zfs:ost1").unwrap();
        assert_eq!(
            (pool.state, pool.statistics["data_errors"].as_u64()),
            (Some(ComponentState::Degraded), Some(2))
        );
    }

    #[test]
    fn a_suspension_by_multihost_is_recognized() {
        let status = "  pool: p\n state: SUSPENDED\nstatus: The pool is suspended because multihost writes \
            failed or were delayed;\n\tanother system could import the pool undetected.\n";
        assert_eq!(components(status, |_| None)[0].attributes["suspended_by"], "multihost");
        assert!(components(STATUS, |_| None).iter().all(|one| !one.attributes.contains_key("suspended_by")));
    }

    #[test]
    fn parses_pools_with_spares_logs_and_missing_disks() {
        let found = components(STATUS, |path| path.ends_with("e0s1").then(|| "sdb".to_owned()));
        let line = |one: &Component| {
            let name = |id: &String| id.rsplit('/').next().unwrap().to_owned();
            let parts: Vec<_> = one.depends_on.iter().map(name).collect();
            let state = one.state.unwrap();
            let problem = one.problem.as_deref().unwrap_or("-");
            format!("{}: {state:?}, {problem} [{}]", one.name.as_ref().unwrap(), parts.join(" "))
        };
        assert_eq!(
            found.iter().map(line).collect::<Vec<_>>(),
            [
                "ost0: Degraded, DEGRADED [raidz2-0 nvme0n1p1 e0s9]",
                "raidz2-0: Degraded, DEGRADED [e0s0 spare-1 14807975228228307538]",
                "e0s0: Degraded, 1536 checksum errors; replace the device, or run `zpool clear` []",
                "spare-1: Degraded, DEGRADED [e0s1 e0s8]",
                "e0s1: Failed, FAULTED too many errors [sdb]",
                "e0s8: Ok, - []",
                "14807975228228307538: Failed, UNAVAIL was /dev/sdc1 []",
                "nvme0n1p1: Ok, - []",
                "e0s9: Degraded, UNAVAIL []",
                "ost1: Failed, SUSPENDED [sdz]",
                "sdz: Ok, - []",
            ]
        );
        let errors = |index: usize| found[index].statistics["checksum_errors"].as_u64();
        assert_eq!((errors(0), errors(2)), (Some(5), Some(1536)));
        assert_eq!(components("no pools available\n", |_| None), []);
    }
}
