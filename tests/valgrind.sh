#!/bin/bash
# Runs the preload library's tests, including the stress test, under valgrind's memcheck. This takes several
# minutes on an idle machine, so it is not part of the regular test run. Needs the valgrind package. Arguments
# are passed to the stress test's `cargo test`.
set -euo pipefail
cd "$(dirname "$0")/.."
command -v valgrind >/dev/null || {
	echo "Missing: valgrind (as root: apt-get install valgrind)." >&2
	exit 1
}
cargo build --workspace --quiet
export COORDINATOOL_TEST_PATIENCE=${COORDINATOOL_TEST_PATIENCE:-300}
memcheck="valgrind -q --error-exitcode=99 --max-threads=1500"
# Skip the tests whose leases of one or two seconds expire while valgrind translates code, and the test that
# exhausts memory. The test with a thousand threads runs alone, because threads that do not start within a
# minute are considered idle.
PUPPET_WRAPPER=$memcheck cargo test --quiet -p coordinatool-preload --test preload -- \
	real_processes:: descriptors:: hostile:: --test-threads 4 --skip a_lapsed_lease_stops --skip progress_renews_the_lease \
	--skip a_lack_of_memory --skip many_children_end --skip a_thousand_threads
PUPPET_WRAPPER=$memcheck cargo test --quiet -p coordinatool-preload --test preload a_thousand_threads
PUPPET_WRAPPER="$memcheck --suppressions=$PWD/tests/valgrind.supp" cargo test --quiet -p coordinatool-preload --test preload secure::
COORDINATOOL_STRESS_WRAPPER=$memcheck cargo test --quiet -p coordinatool-preload --test preload stress:: "$@" -- --nocapture
