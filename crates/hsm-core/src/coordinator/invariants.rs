//! Checks the coordinator's invariants, for tests and simulations.

use super::Coordinator;
use crate::table::State;

impl Coordinator {
    /// Checks every invariant. This scans the whole state, so it is slow.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check(&self) {
        self.check_counts();
        self.cx.table.check();
        self.dispatch.check(&self.cx);
        self.mdt.check(&self.cx);
    }

    fn check_counts(&self) {
        let mut pending = [0; 3];
        let mut running = [0; 3];
        let mut total = 0;
        for handle in self.cx.table.handles() {
            let request = self.cx.table.at(handle);
            total += 1;
            match request.state {
                State::Running => running[request.kind.array_index()] += 1,
                State::Detached | State::Free => {
                    unreachable!("request {} is neither waiting nor running", request.key())
                }
                _ => pending[request.kind.array_index()] += 1,
            }
        }
        assert_eq!(total, self.cx.table.len());
        assert_eq!(pending, self.cx.counts.pending, "pending counts");
        assert_eq!((pending, running), self.inspect().flow_totals(), "counts by archive");
        assert_eq!(running, self.cx.counts.running, "running counts");
        let ended = self.cx.counts.admitted - self.cx.counts.ended;
        assert_eq!(total, ended, "admitted = waiting + running + ended");
    }
}
