//! Data stored by earlier versions must load without loss. `tests/data/formats/README.md` names the version
//! that wrote each sample.

use std::fs::{self, File};
use std::process::Command;

use coordinatool_ha_model::state::log;
use coordinatool_hsm_core::failover::records::{self, Lease, Member};
use coordinatool_hsm_store::EmbeddedStore;
use coordinatool_hsm_store::embedded::SEGMENT_BYTES;
use coordinatool_lustre::guard::Claim;
use harness::{ReleasedSample, Value};

use crate::samples::{listing, sample, text};

#[test]
fn journal_1() {
    let scratch = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(sample("journal-1")).unwrap() {
        let entry = entry.unwrap();
        let segment = scratch.path().join(entry.file_name());
        fs::copy(entry.path(), &segment).unwrap();
        File::options().write(true).open(segment).unwrap().set_len(SEGMENT_BYTES.into()).unwrap();
    }
    // The second pass reads the journal as the current version left it.
    for _ in 0..2 {
        let mut store = EmbeddedStore::open(scratch.path()).unwrap();
        assert_eq!(listing(&mut store), text("journal-1.txt"));
    }
}

#[test]
fn failover_records_and_claims() {
    let hashes: Value = serde_json::from_str(&text("redis-failover.json")).unwrap();
    let lease = hashes["coordinatool_rs_lease"]["lease"].as_str().unwrap();
    let mut pairs = vec![(lease, serde_json::to_value(records::parse::<Lease>(lease)).unwrap())];
    let mut clients = Vec::new();
    for stored in hashes["coordinatool_rs_daemons"].as_object().unwrap().values() {
        let member: Member = records::parse(stored.as_str().unwrap()).unwrap();
        pairs.push((stored.as_str().unwrap(), serde_json::to_value(&member).unwrap()));
        clients.push(member.identity.lustre_client);
    }
    // A field that is no longer read would silently get its default value.
    for (stored, read) in pairs {
        for (field, value) in serde_json::from_str::<Value>(stored).unwrap().as_object().unwrap() {
            assert_eq!(read.get(field), Some(value), "{field} of {stored}");
        }
    }

    let names = text("claims-failover.txt");
    let claims: Vec<Claim> = names.lines().filter_map(Claim::parse).collect();
    assert_eq!(claims.iter().map(|claim| claim.client().map(str::to_owned)).collect::<Vec<_>>(), clients);
    assert!(claims.iter().all(|claim| names.lines().any(|name| name == claim.file_name())), "{claims:?}");
}

#[test]
fn ha_manager_state() {
    let found = log::recover(&fs::read(sample("ha-state")).unwrap()).unwrap();
    assert_eq!(found.damage, None);
    let state = found.state;
    assert_eq!(state.manager.map(|id| id.0), Some(334_186_387_231_401_160));
    assert_eq!((state.epoch.0, state.last_fence.0, state.last_command.0), (1, 2, 3));
    assert_eq!((state.candidates.len(), state.seen.len(), state.events.len()), (4, 2, 23));
    let flags = |group: &str| {
        let (_, flags) = state.groups.iter().find(|(id, _)| id.to_string() == group).unwrap();
        (flags.unmanaged, flags.stopped)
    };
    assert_eq!((flags("g0"), flags("g1")), ((true, false), (false, true)));
    assert!(state.hosts.iter().any(|(host, flags)| host.to_string() == "h1" && flags.deactivated));
    let failures: Vec<_> = state.failures.values().flatten().map(|failure| failure.what.as_str()).collect();
    assert_eq!(failures, ["failed (1): no space in the pool"]);
    let fences: Vec<_> = state.fences.values().flatten().collect();
    assert!(fences.iter().all(|fence| fence.result.as_ref().is_some_and(|(success, _)| *success)));
    // Rewriting the state in the current format must preserve it.
    let again = log::recover(&log::file(&state).unwrap()).unwrap();
    assert_eq!((again.state, again.damage), (state, None));
}

#[test]
fn ha_state_shared_through_etcd() {
    let stored = fs::read(sample("ha-state-etcd")).unwrap();
    let state = coordinatool_ha_core::election::restore(&stored, Default::default(), "mgmt1").unwrap();
    assert_eq!((state.epoch.0, state.lineage.highest(), &state.went_back), (2, 16, &None));
    assert_eq!((state.candidates.len(), state.joined.len()), (5, 3));
    assert!(state.configuration.as_ref().is_some_and(|text| text.contains("mkdir -p /run/policy")));
    assert_eq!(log::recover(&log::file(&state).unwrap()).unwrap().state, state);
}

#[test]
fn state_with_an_absent_host_and_ordered_decisions() {
    let found = log::recover(&fs::read(sample("ha-state-absent-hosts")).unwrap()).unwrap();
    let state = found.state;
    assert_eq!((found.damage, state.absent_hosts.len()), (None, 1));
    let absent = &state.absent_hosts["h1"];
    assert_eq!(
        (absent.shutdown.as_ref().unwrap().len(), absent.replaced_managers[0].takeover_epoch.0),
        (1, 2)
    );
    let mut other = coordinatool_ha_model::state::State::default();
    other.adopt_later_decisions(&state);
    assert!(other.groups["ost1"].stopped && other.hosts["h1"].deactivated);
    assert_eq!(log::recover(&log::file(&state).unwrap()).unwrap().state, state);
}

#[test]
fn state_with_jobs() {
    let found = log::recover(&fs::read(sample("ha-state-jobs")).unwrap()).unwrap();
    let state = found.state;
    assert_eq!((found.damage, state.last_command.0, state.in_service.len()), (None, 24, 4));
    assert_eq!((state.retired.len(), state.parameters["scratch"].len()), (1, 8));
    let last = &state.jobs[&state.last_command].jobs[0];
    assert_eq!((last.object.as_str(), &last.end), ("scratch-OST0003", &None));
    assert!(last.steps[0].what.starts_with("mkfs.lustre --ost"));
    assert_eq!(log::recover(&log::file(&state).unwrap()).unwrap().state, state);
}

#[test]
fn state_with_service_nodes_and_storage_scopes() {
    let found = log::recover(&fs::read(sample("ha-state-service-nodes")).unwrap()).unwrap();
    let state = found.state;
    assert_eq!((found.damage, state.service_nodes.len()), (None, 5));
    assert_eq!(state.service_nodes["acc-OST0001"], ["192.168.77.2@tcp"]);
    assert!(
        !state.storage_scopes.is_empty() && state.storage_scopes.values().all(|scopes| scopes.len() == 2)
    );
    assert_eq!(log::recover(&log::file(&state).unwrap()).unwrap().state, state);
}

#[test]
fn request_record_1() {
    // With a limit, the history command prints the parsed requests; without one, it only copies the lines.
    let output = Command::new(env!("CARGO_BIN_EXE_coordinatool-client"))
        .args(["history", "--json", "--limit", "100", "--record-dir"])
        .arg(sample("record-1"))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    assert!(
        errors.contains("3 completed requests are missing") && errors.contains("skipped 1 unreadable lines"),
        "{errors}"
    );
    let objects =
        |text: &str| -> Vec<Value> { text.lines().map(|line| serde_json::from_str(line).unwrap()).collect() };
    let stored = objects(&text("record-1/testfs0-20261226T083035.jsonl"));
    let read = objects(&String::from_utf8(output.stdout).unwrap());
    assert_eq!((stored.len(), read.len()), (7, 7));
    for (stored, read) in stored.iter().zip(&read) {
        for (field, value) in stored.as_object().unwrap() {
            assert_eq!(read.get(field), Some(value), "{field} of {stored}");
        }
    }
}

#[test]
fn the_journal_and_the_ha_state_of_each_release() {
    for sample in ReleasedSample::all() {
        let notes = listing(&mut EmbeddedStore::open(&sample.path("hsm")).unwrap());
        assert!(notes.contains("note drain/mover1 = "), "{}: {notes}", sample.commit);

        let found = log::recover(&fs::read(sample.path("ha/state")).unwrap()).unwrap();
        assert_eq!((found.damage, found.state.candidates.len()), (None, 2), "{}", sample.commit);
        assert_eq!(log::recover(&log::file(&found.state).unwrap()).unwrap().state, found.state);
    }
}

#[test]
fn the_site_files_of_each_release_keep_their_authority_and_their_hosts() {
    let mut samples = ReleasedSample::all();
    samples.retain(|sample| sample.path("site").exists());
    assert!(!samples.is_empty());

    for sample in samples {
        let authority = fs::read(sample.path("site/ca/ca.crt")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_ctool"));
        command.args(["setup", "bundle", "--file"]).args([sample.path("site/site.yaml"), sample.path("new")]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let hosts = |directory: &str| {
            let order = fs::read_to_string(sample.path(directory).join("order")).unwrap();
            order.lines().map(str::to_owned).collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(hosts("new"), hosts("bundles"));
        assert_eq!(fs::read(sample.path("site/ca/ca.crt")).unwrap(), authority);
    }
}
