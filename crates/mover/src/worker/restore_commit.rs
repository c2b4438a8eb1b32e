//! Applies [`coordinatool_mover_link::restore_commit`] to a worker's restore.

use std::io;
use std::time::Duration;

use coordinatool_archive::Control;
use coordinatool_base::time::Mono;
use coordinatool_mover_link::guards::Release;
use coordinatool_mover_link::restore_commit::{CommitWarning, ReportedRestore, make_durable};

use super::{FileOf, LustreClient, MdtReply, MoverProcess, VolatileFile, VolatileOf, Worker};

impl<P: MoverProcess> Worker<'_, P> {
    /// Reports a successful restore, and waits until the MDT has committed it.
    pub(super) fn complete_restore(&self, volatile: &VolatileOf<P>, release: Release) -> MdtReply {
        let reported_at = self.process.now();
        let reply = self.lustre.end_restore(self.item, volatile);
        make_durable(&WorkerRestore { worker: self, volatile, release }, reported_at, reply)
    }
}

struct WorkerRestore<'a, P: MoverProcess> {
    worker: &'a Worker<'a, P>,
    volatile: &'a VolatileOf<P>,
    release: Release,
}

impl<P: MoverProcess> ReportedRestore for WorkerRestore<'_, P> {
    type File = FileOf<P>;

    fn release(&self) -> Release {
        self.release
    }

    fn open(&self) -> io::Result<FileOf<P>> {
        self.worker.lustre.open(self.worker.item.fid)
    }

    fn has_released_layout(&self) -> io::Result<bool> {
        self.worker.lustre.has_released_layout(self.worker.item.fid)
    }

    fn volatile_flags(&self) -> io::Result<u32> {
        self.volatile.flags()
    }

    fn commit(&self) -> io::Result<()> {
        self.volatile.commit()
    }

    fn query_mdt(&self) -> io::Result<()> {
        self.worker.query_mdt()
    }

    fn complete_again(&self) -> io::Result<()> {
        self.worker.lustre.end_restore_without_version(self.worker.item.key(), self.volatile)
    }

    fn is_assigned(&self) -> bool {
        self.worker.check_may_report_success().is_ok()
    }

    fn now(&self) -> Mono {
        self.worker.process.now()
    }

    fn sleep(&self, duration: Duration) -> bool {
        self.worker.process.sleep(duration, &Control::default()).is_ok()
    }

    fn warn(&self, warning: &CommitWarning) {
        tracing::warn!("{}: {warning}", self.worker.item.fid);
    }
}
