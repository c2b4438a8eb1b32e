//! The reports of older and newer observers stay readable.

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use crate::activity::ActivityReading;
use crate::cluster::Pacemaker;
use crate::disks::Disks;
use crate::kernel::{Kernel, KernelFaultKind};
use crate::logs::{LogPage, Severity};
use crate::probe::{ProbeFailure, ProbeStep, ProbeTiming};
use crate::report::ObserverReport;
use crate::storage::ComponentList;
use crate::targets::{RestrictionReason, Targets};

fn read<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_str(&json.to_string()).unwrap()
}

#[test]
fn fields_that_older_observers_lack_are_optional() {
    read::<ObserverReport<IgnoredAny>>(json!({"sources": {"host": {}}}));
    read::<Targets>(json!({"targets": [{"name": "a-OST0000", "recovery": {"status": "COMPLETE"}}]}));
    read::<Disks>(json!({"disks": {"a-OST0000": {"completed": 1, "wait_ms": 2, "in_flight": 3}}}));
    read::<ProbeTiming>(json!({"request_seconds": 0.1, "write_seconds": 0.2}));
    read::<ComponentList>(json!({}));
    read::<Pacemaker>(json!({}));
    assert!(read::<ActivityReading>(json!({"targets": [{"target": "a-OST0000"}]})).file_systems.is_none());
}

#[test]
fn values_of_newer_observers_are_accepted() {
    let targets: Targets =
        read(json!({"restrictions": [{"target": "a-OST0000", "reason": "novel"}], "novel": 1}));
    assert!(matches!(targets.restrictions[0].reason, RestrictionReason::Unknown));

    let kernel: Kernel = read(json!({"faults": [{"kind": "novel", "age_seconds": 2, "quiet_seconds": 1}]}));
    assert_eq!(kernel.faults[0].kind, KernelFaultKind::Emergency);

    let failure: ProbeFailure = read(json!({"step": "novel", "error": "EIO", "lasted_seconds": 1}));
    assert_eq!(failure.step, ProbeStep::Unknown);

    let line = json!({"time_us": 1, "source": "lustre", "severity": "novel", "text": "x"});
    let page: LogPage = read(json!({"lines": [line], "cursor": "1-1", "now_us": 2}));
    assert_eq!(page.lines[0].severity, Severity::Info);
}

#[test]
fn each_severity_is_read_as_it_is_written() {
    for severity in [Severity::Info, Severity::Warning, Severity::Error] {
        assert_eq!(read::<Severity>(json!(severity)), severity);
    }
}
