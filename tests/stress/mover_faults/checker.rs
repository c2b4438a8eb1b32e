//! The rules that must hold after every round.

use harness::ledger::{Entry, Status};
use harness::{Ask, Value};

use super::Run;

impl Run<'_> {
    pub fn check(&mut self, had_fault: bool) {
        let ledger = self.bed.lustre().ledger();
        let audit = self.audit();
        for index in 0..self.files.len() {
            let file = &self.files[index];
            let entry = ledger.iter().rfind(|entry| entry.fid == file.fid).unwrap();
            assert!(
                file.is_released(self.bed) || std::fs::read(&file.path).unwrap() == file.content,
                "safety violation: the file has wrong data after {entry:?}"
            );
            if file.is_archived(self.bed) {
                self.check_copies(index, &audit);
            }
            self.check_result(index, entry, had_fault);
        }
        for mover in &mut self.movers {
            assert!(mover.is_running(), "a mover has exited");
        }
    }

    /// Every copy is good unless the test damaged it, and the audit reports exactly the bad ones.
    fn check_copies(&mut self, index: usize, audit: &[Value]) {
        let file = &mut self.files[index];
        let fid = &file.fid;
        let report = audit.iter().find(|report| report["fid"] == format!("[{fid}]")).unwrap_or(&Value::Null);
        let mut bad = Vec::new();
        for (number, place) in file.places().iter().enumerate() {
            let reported = matches!(report["copies"][number]["state"].as_str(), Some("missing" | "damaged"));
            if self.storage.read(*place, fid).as_ref() == Some(&file.content) {
                assert!(!reported, "the audit rejects the good copy in the {place:?}: {report}");
                continue;
            }
            assert!(
                file.damaged.contains(place),
                "safety violation: the {place:?} has no good copy of {fid}"
            );
            assert!(
                reported || self.storage.trash_holds(*place, fid, &file.content),
                "safety violation: the audit missed the bad copy of {fid} in the {place:?}: {report}"
            );
            bad.push(*place);
        }
        file.damaged = bad;
    }

    /// Only a fault may fail a request. A restore reports lost data only if all copies are bad.
    fn check_result(&mut self, index: usize, entry: &Entry, had_fault: bool) {
        let file = &mut self.files[index];
        let request = file.request;
        let errno = i32::from(entry.errno());
        if entry.status == Status::Succeeded {
            return self.count(format!("{request:?} succeeded"));
        }
        let all_damaged = file.places().iter().all(|place| file.damaged.contains(place));
        assert!(had_fault || all_damaged, "a request failed without a fault: {entry:?}");
        if request == Ask::Restore && all_damaged && matches!(errno, libc::ENOENT | libc::EBADMSG) {
            file.is_lost = true;
            self.bed.wait(&format!("the loss of {} is reported", file.fid), || {
                // A fault may have stopped the daemon, in which case the commands print nothing.
                let output = |words| String::from_utf8(self.bed.client(words, "").stdout).unwrap();
                output(&["hsm", "status", "--json"]).contains("\"copy_missing\"")
                    && output(&["request", "failed"]).contains(&file.fid)
            });
            return self.count("Restore reported lost data");
        }
        assert_ne!(errno, libc::EBADMSG, "a good copy was not used: {entry:?}");
        self.count(format!("{request:?} failed with errno {errno}"));
    }

    /// Returns the problems that `ctool copy verify` finds.
    fn audit(&self) -> Vec<Value> {
        let files = self.bed.mount(0).join("files");
        let output = self
            .bed
            .client_with_lustre(&["copy", "verify", "--checksum", "--json", files.to_str().unwrap()], "");
        let lines: Vec<Value> =
            String::from_utf8_lossy(&output.stdout).lines().map(|line| line.parse().unwrap()).collect();
        assert!(lines.last().is_some_and(|last| last["totals"]["unchecked"] == 0), "{output:?}");
        lines
    }
}
