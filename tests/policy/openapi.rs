//! The responses of the policy engine match its OpenAPI document.

use harness::Testbed;
use harness::openapi::check_generated_client;
use harness::policy::Engine;

#[test]
fn a_generated_client_reads_the_policy_engine() {
    let bed = Testbed::start("openapi-policy");
    std::fs::write(bed.mount(0).join("data"), [1; 1234]).unwrap();
    let engine = Engine::start(&bed, "rules:\n  - {name: archive, action: archive, quiet: 0s, every: 1s}");
    engine.wait_scanned();

    let paths = ["/api/v1/policy/status", "/api/v1/policy/usage", "/api/v1/policy/profiles"];
    check_generated_client(&paths, |path| engine.get(path).json());
}
