//! Tests the path from Lustre's files, through the observer, to target states, partial sums, quotas and
//! histograms.

use coordinatool_web::time::now;

use crate::support::lustre_files::{Target, write};
use crate::support::page::WebUi;
use crate::{assert_contains, between};

/// Mounts one MDT and four OSTs, overrides some `parameters`, and starts an observer and the web UI.
fn start(parameters: &[(&str, &str)]) -> (harness::Process, WebUi) {
    let mut page = WebUi::new();
    for name in ["MDT0000", "OST0000", "OST0001", "OST0002", "OST0003"] {
        Target::new(format!("project-{name}"), now()).place(Some(page.directory.path().to_owned()), now());
    }
    for (path, text) in parameters {
        write(page.directory.join("sys/fs/lustre").join(path), text);
    }
    let (observer, address) = page.observe_own_directory();
    page.start(&format!("observe: server={address}"));
    (observer, page)
}

#[test]
fn the_states_that_lustre_reports_are_shown_on_their_targets() {
    let (_observer, page) = start(&[
        ("mdt/project-MDT0000/readonly", "1"),
        ("mdd/project-MDT0000/changelog_users", "current_index: 3000007\ncl1 7 (4000)\ncl2 7 (1)"),
        ("osp/project-OST0000-osc-MDT0000/active", "0"),
        ("osp/project-OST0001-osc-MDT0000/max_create_count", "20000"),
        ("osp/project-OST0001-osc-MDT0000/prealloc_status", "-28"),
        ("obdfilter/project-OST0002/degraded", "1"),
        ("obdfilter/project-OST0002/no_precreate", "1"),
        ("osd-ldiskfs/project-OST0003/statfs_state", "Rf"),
        ("health_check", "device project-OST0003 reported unhealthy\nNOT HEALTHY"),
        ("lod/project-MDT0000-mdtlov/pools/cold", "project-OST0002_UUID\nproject-OST0003_UUID"),
    ]);
    for (target, texts) in [
        ("MDT0000", &[">read-only<", ">3000000<"][..]),
        ("OST0000", &[">deactivated<", "osp.project-OST0000-*.active=1"]),
        ("OST0001", &[">full, no new objects<", "Disk I/O sizes", ">256 pages<"]),
        ("OST0002", &[">degraded<", ">no new objects<", "(project.cold). This target has 1."]),
        ("OST0003", &[">read-only<", ">reported unhealthy<"]),
    ] {
        page.wait_for_all(&format!("/target?name=project-{target}"), texts);
    }
    page.wait_for_alert("changelog_backlog", "cl1");
    let alerts = page.get("/alerts.csv");
    assert_contains(&alerts, &["cl1 has not cleared 3 M records"]);
    assert!(!alerts.contains("cl2"), "{alerts}");
}

#[test]
fn an_exhausted_pool_quota_is_shown_and_raises_an_alert() {
    let limits =
        "global_index_copy:\n- id: 1041\n  limits: { hard: 20480, soft: 0, granted: 20480, time: 0 }";
    let (_observer, page) = start(&[
        ("qmt/project-QMT0000/dt-flash/glb-usr", limits),
        ("osd-ldiskfs/project-OST0000/quota_slave/info", "quota enabled:  u"),
    ]);
    page.wait_for_all("/api/v1/site", &["\"quota_exceeded\"", "lfs quota -h -u 1041 --pool flash MOUNT"]);
    assert_contains(
        between(&page.get("/quotas"), ">flash<", "</tr>"),
        &["hard space limit reached", ">20 MiB<"],
    );
}

#[test]
fn unreadable_values_make_sums_partial() {
    let (_observer, page) = start(&[
        ("osd-ldiskfs/project-OST0001/kbytesavail", "n/a"),
        ("osd-ldiskfs/project-OST0001/quota_slave/acct_group", "not supported"),
    ]);
    page.wait_for_text("/", "partial: 3 of 4");
    assert!(!page.get("/alerts.csv").contains("space usage"));
    let widget =
        page.wait_for_text("/widget?figure=used", r#"<p class="note"><span class="badge warning">partial<"#);
    assert_contains(&widget, &["Some targets sent no metrics"]);
    assert_contains(&page.wait_for_text("/quotas?type=group", ">78.0 TiB<"), &["Only 4 of 5 targets"]);

    // Space is summed over all targets, but the objects on OSTs are not files.
    let users = page.get("/quotas");
    assert!(!users.contains(">partial<"), "{users}");
    assert_contains(between(&users, ">104 TiB<", "</tr>"), &[">400 TiB<", ">800 TiB<", ">9 M<"]);
}
