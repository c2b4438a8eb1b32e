//! The numbered tests ("rows") of the C version's integration suite (`tests/run_tests.sh` in 0.4), with the
//! same assertions. They run on an embedded Lustre with two MDTs and use the embedded store; `rows_redis`
//! repeats the store-dependent rows with redis. The tests check the MDTs' ledger, the copytools' journals and
//! the files.

mod archive_ids;
mod batches;
mod cancel;
mod common;
mod data;
mod environment;
mod lock;
mod placement;
mod reporting;
mod restarts;
mod store;
mod transfers;

use common::{MOVER_1, MOVER_2, requeue_active_requests, steps};
