//! The responses of the HSM daemon match its OpenAPI document.

use harness::ha::http::ask;
use harness::openapi::check_generated_client;
use harness::{Daemon, FileSet, MoverSettings, Request, Settings, Testbed};

#[test]
fn a_generated_client_reads_the_daemon() {
    let bed = Testbed::start("openapi-daemon");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).native().archives(&[1]).start(&bed);

    // Empty lists match any schema, so have a completed request, a waiting one and an alert.
    let archived = FileSet::create(&bed, 0..1);
    archived.archive(&Request::archive(1));
    archived.wait_archived();
    daemon.wait_known(0);
    let waiting = FileSet::create(&bed, 1..2);
    waiting.archive(&Request::archive(2));
    bed.wait_alert("no_mover");

    let fid = waiting.fids()[0].replace(['[', ']'], "");
    let paths = [
        "/api/v1/hsm/status",
        "/api/v1/hsm/requests",
        "/api/v1/hsm/workload",
        "/api/v1/hsm/history",
        "/api/v1/hsm/movers",
        "/api/v1/hsm/dead-letters",
        &format!("/api/v1/hsm/explain?fid={fid}"),
        &format!("/api/v1/hsm/files?fid={fid}"),
    ];
    check_generated_client(&paths, |path| ask(&bed.api_socket(), "GET", path, "").unwrap().json());
}
