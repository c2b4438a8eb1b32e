//! Destinations that hang or have temporary errors. Special files stand in for a server that is down: opening
//! a FIFO blocks, and opening a socket fails with ENXIO.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use harness::{Daemon, FileSet, Settings, Testbed, copy_path};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::{archive, native, wait_no_critical_alert, wait_unavailable};

/// A file that is replaced with a special one.
struct Fault {
    path: PathBuf,
    content: Vec<u8>,
}

impl Fault {
    fn inject(path: PathBuf, file_type: FileType) -> Self {
        let content = fs::read(&path).unwrap();
        let special = path.with_extension("special");
        mknodat(CWD, &special, file_type, Mode::RUSR | Mode::WUSR, 0).unwrap();
        fs::rename(special, &path).unwrap();
        Self { path, content }
    }

    fn heal(self) {
        // Opening a FIFO for writing wakes its readers, which then read an empty file.
        let _writer = File::options().read(true).write(true).open(&self.path);
        let regular = self.path.with_extension("regular");
        fs::write(&regular, &self.content).unwrap();
        fs::rename(regular, &self.path).unwrap();
    }
}

fn layout_path(root: &Path, files: &FileSet<'_>) -> PathBuf {
    copy_path(root, &files.fids()[0]).with_extension("lov")
}

#[test]
fn a_restore_that_is_stuck_in_a_hung_destination_uses_the_other_one() {
    let bed = Testbed::start("native-hung");
    let [hung, healthy] = ["hung", "healthy"].map(|name| bed.directory().join(name));
    let mut settings = Settings::new();
    for root in [&hung, &healthy] {
        fs::create_dir(root).unwrap();
        settings = settings.line(format!("destination 1 {}", root.display()));
    }
    let _daemon = Daemon::start(&bed, &settings);
    let mover = native(&bed, "a").root("").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archive(&files);
    files.release();

    let stuck_restore = Fault::inject(layout_path(&hung, &files), FileType::Fifo);
    let stuck_probes = Fault::inject(hung.join(".coordinatool/file-system"), FileType::Fifo);
    let reader = bed.lustre().read(&files.path(0));
    let text = wait_unavailable(&bed, "a", &hung);
    assert!(text.contains("hung hangs"), "{text}");
    reader.finish().unwrap();
    files.check_contents();

    stuck_probes.heal();
    stuck_restore.heal();
    wait_no_critical_alert(&bed);
    bed.wait("the abandoned worker ends", || mover.log().contains("returned=RESTORE"));
    files.check_each_done_once("RESTORE");
    assert!(bed.lustre().strays().is_empty());
}

#[test]
fn a_reader_waits_during_temporary_errors_and_the_status_shows_them() {
    let bed = Testbed::start("native-temporary");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archive(&files);
    files.release();

    let fault = Fault::inject(layout_path(mover.archive(), &files), FileType::Socket);
    let reader = bed.lustre().read(&files.path(0));
    let text = wait_unavailable(&bed, "a", mover.archive());
    assert!(text.contains("is delayed by repeated errors"), "{text}");
    assert!(reader.is_blocked() && bed.alerts("copy_missing").is_empty());

    fault.heal();
    reader.finish().unwrap();
    files.check_contents();
    files.check_each_done_once("RESTORE");
    wait_no_critical_alert(&bed);
}
