//! Tests of the guard against a second daemon, using claim files in a temporary directory.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;
use crate::mount::Mount;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A daemon on another host whose mount has no coherent `flock`.
const UNLOCKED_CLAIM: &str = "host=hsm9,pid=7,archives=all,lock=none,machine=00000000";

struct Running {
    _guard: Guard,
    mount: CurrentMount,
    outcomes: Receiver<ClaimOutcome>,
}

fn start(root: &Path) -> Running {
    let mount = CurrentMount::new(Mount::for_tests(root));
    let (report, outcomes) = channel();
    let guard = Guard::start(mount.clone(), &[], move |outcome| drop(report.send(outcome))).unwrap();
    Running { _guard: guard, mount, outcomes }
}

impl Running {
    fn next(&self) -> ClaimOutcome {
        self.outcomes.recv_timeout(TEST_TIMEOUT).unwrap()
    }
}

fn root_with(claims: &[&str]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join(GUARD_DIRECTORY);
    std::fs::create_dir(&directory).unwrap();
    std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o755)).unwrap();
    claims.iter().for_each(|name| std::fs::write(directory.join(name), "").unwrap());
    root
}

fn names(root: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(root.join(GUARD_DIRECTORY)).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name != "predecessors").collect()
}

fn wait_until(condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < TEST_TIMEOUT);
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn claims_of_dead_daemons_are_deleted_without_a_wait() {
    let crashed_here = format!("host=here,pid={},archives=all,lock=none,machine={}", i32::MAX, machine_id());
    let root = root_with(&["host=hsm9,pid=7,archives=all,lock=flock,machine=00000000", &crashed_here]);
    let own = Claim::new("hsm1", 1, &[], machine_id());
    let mut claims = Claims::new(CurrentMount::new(Mount::for_tests(root.path())), own);
    claims.publish().unwrap();
    let scan = claims.scan_and_clean_up().unwrap();
    assert!(scan.has_own_claim && scan.rivals.is_empty(), "{scan:?}");
    assert_eq!(names(root.path()).len(), 1);
}

#[test]
fn a_claim_without_a_lock_is_taken_over_after_the_timeout() {
    let root = root_with(&[UNLOCKED_CLAIM]);
    let begun = Instant::now();
    let running = start(root.path());
    assert!(matches!(running.next(), ClaimOutcome::MayServe));
    assert!(begun.elapsed() >= RESPONSE_TIMEOUT);
    assert!(!names(root.path()).contains(&UNLOCKED_CLAIM.to_owned()));
}

#[test]
fn a_daemon_without_a_lock_rejects_a_new_one_by_deleting_its_claim() {
    let root = root_with(&[UNLOCKED_CLAIM]);
    let running = start(root.path());
    wait_until(|| names(root.path()).len() == 2);
    let newcomer = names(root.path()).into_iter().find(|name| name != UNLOCKED_CLAIM).unwrap();
    std::fs::remove_file(root.path().join(GUARD_DIRECTORY).join(newcomer)).unwrap();
    assert!(matches!(running.next(), ClaimOutcome::OtherIsServing(claim) if claim.host() == "hsm9"));
}

#[test]
fn a_deleted_claim_is_published_again_and_withdrawn_at_the_end() {
    let root = root_with(&[]);
    let running = start(root.path());
    assert!(matches!(running.next(), ClaimOutcome::MayServe));
    std::fs::remove_file(root.path().join(GUARD_DIRECTORY).join(&names(root.path())[0])).unwrap();
    wait_until(|| names(root.path()).len() == 1);
    assert!(running.outcomes.try_recv().is_err());
    drop(running);
    wait_until(|| names(root.path()).is_empty());
}

#[test]
fn a_directory_that_users_can_write_is_not_trusted() {
    let root = root_with(&[UNLOCKED_CLAIM]);
    let directory = root.path().join(GUARD_DIRECTORY);
    std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o777)).unwrap();
    let running = start(root.path());
    assert!(matches!(running.next(), ClaimOutcome::MayServe));
    assert!(
        running.mount.health().guard_error.as_ref().is_some_and(|text| text.contains("must belong to root"))
    );
    std::fs::remove_dir_all(&directory).unwrap();
    wait_until(|| running.mount.health().guard_error.is_none());
}

#[test]
fn only_claims_of_the_same_failover_group_are_peers() {
    let others =
        ["", ",group=", ",group=0000000b", ",group=0000000a"].map(|group| format!("{UNLOCKED_CLAIM}{group}"));
    let root = root_with(&others.each_ref().map(String::as_str));
    for (group, rivals) in [(None, 4), (Some("0000000a"), 3)] {
        let mut own = Claim::new("hsm1", 1, &[], machine_id());
        own.group = group.map(str::to_owned);
        let mut claims = Claims::new(CurrentMount::new(Mount::for_tests(root.path())), own);
        assert_eq!(claims.scan_and_clean_up().unwrap().rivals.len(), rivals);
    }
}
