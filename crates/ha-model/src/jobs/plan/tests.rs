//! Tests of the jobs that each command is planned into.

use super::*;
use crate::config::load;
use crate::state::record::GroupFlags;

/// `home` has a separate MGT, which `scratch` shares. `solo` has a combined MGS and MDT.
const SITE: &str = "
hosts: [{hostname: a}, {hostname: b}]
resources: [{name: mover, kind: exec, parameters: {command: m}}]
resource_groups: [{root: mover, home_host: a}]
file_systems:
- name: home
  nids: &nids {a: [10.0.0.1@tcp, 10.1.0.1@o2ib], b: [10.0.0.2@tcp]}
  targets:
  - {name: MGT, hosts: [a], device: /dev/h0, serial: h0}
  - {name: MDT0000, hosts: [a], device: /dev/h1, serial: h1}
  - {name: MDT0001, hosts: [b], device: /dev/h2, serial: h2}
  - {name: OST0000, hosts: [b], device: /dev/h3}
- name: scratch
  mgs: home
  nids: *nids
  targets:
  - {name: MDT0000, hosts: [b], device: /dev/s0, serial: s0}
  - {name: OST0000, hosts: [b], device: /dev/s1, serial: s1}
  - {name: OST0001, hosts: [b], device: /dev/s2, serial: s2}
  - {name: OST000a, hosts: [b, a], device: /dev/s3, serial: s3, format: true}
- name: solo
  nids: *nids
  targets:
  - {name: MDT0000, mgs: true, hosts: [a, b], device: /dev/o0, serial: o0}
  - {name: OST0000, hosts: [b], device: /dev/o1, serial: o1}
";

/// Returns the planned jobs as `STAGE OBJECT: GOAL` lines followed by the notes, or the error.
fn planned(order: JobOrder, state: &State) -> String {
    let config = load(SITE, "site").unwrap_or_else(|problems| panic!("{problems:?}")).config;
    match plan(&order, &config, state) {
        Ok(Planned { jobs, notes, .. }) => {
            let jobs = jobs.iter().map(|job| format!("{} {}: {}", job.stage, job.object, job.goal));
            jobs.chain(notes).collect::<Vec<_>>().join("\n")
        }
        Err(denied) => denied.message,
    }
}

#[test]
fn orders_become_jobs() {
    let nids = |name: &str, writeconf| JobOrder::Nids { file_system: name.into(), writeconf };
    let retire = |target: &str, how| JobOrder::Retire { target: target.into(), how };
    for (order, expected) in [
        (
            JobOrder::Extend("scratch".into()),
            "0 scratch-OST000a: format, register and keep running\n\
             on b, if s3 is blank: mkfs.lustre --ost --fsname=scratch --index=10 --mgsnode=10.0.0.1@tcp,10.1.0.1@o2ib \
             --servicenode=10.0.0.2@tcp --servicenode=10.0.0.1@tcp,10.1.0.1@o2ib /dev/s3",
        ),
        (JobOrder::Create("solo".into()), "solo has no new targets"),
        (JobOrder::Start("scrach".into()), "Did you mean scratch?"),
        (
            JobOrder::Start("scratch".into()),
            "0 home-MGT: start\n1 scratch-MDT0000: start\n3 scratch-OST0000: start\n3 scratch-OST0001: start",
        ),
        (
            JobOrder::Stop("home".into()),
            "0 home-MDT0001: stop\n1 home-MDT0000: stop\n2 home-OST0000: stop\nhome-MGT keeps running",
        ),
        (nids("scratch", false), "use --writeconf"),
        (nids("home", true), "device of home-OST0000: the target has no `serial`"),
        (
            nids("scratch", true),
            "--mgsnode=10.0.0.1@tcp,10.1.0.1@o2ib --servicenode=10.0.0.2@tcp --writeconf /dev/s2\n7 home-MGT: start",
        ),
        (
            nids("solo", false),
            "/dev/o1\n6 solo-MDT0000: lctl replace_nids for 2 targets, on /dev/o0\n7 solo-MDT0000",
        ),
        (
            retire("scratch-OST0001", Retirement::NoNewObjects),
            "0 scratch-OST0001: lctl set_param -P osp.scratch-OST0001-osc-MDT*.max_create_count=0\n1 ",
        ),
        (retire("scratch-OST0001", Retirement::Delete), "stop\n2 scratch-OST0001: lctl --device MGS del_ost"),
        (retire("scratch-OST0001", Retirement::Deactivate), "active=0\n1 scratch-OST0001: stop\nfiles"),
        (retire("solo-OST0000", Retirement::Delete), "the last OST"),
        (retire("solo-MDT0000", Retirement::Delete), "not an OST"),
        (retire("scratch-OST000a", Retirement::Delete), "not in service"),
        (JobOrder::Check { target: "solo-OST0000".into(), repair: true }, "ha stop solo-OST0000"),
        (JobOrder::ShutDownSite { except: vec![] }, "0 mover: stop\n1 home-MDT0001: stop\n2 "),
        (JobOrder::ShutDownSite { except: vec!["a".into()] }, "4 home-MGT: stop\n5 b: shut down\na stays on"),
        (JobOrder::ShutDownSite { except: vec!["c".into()] }, "no host 'c'"),
    ] {
        let found = planned(order.clone(), &State::default());
        assert!(found.contains(expected), "{order:?}:\n{found}");
    }
}

#[test]
fn a_shutdown_names_the_pools_that_it_leaves_to_the_administrator() {
    let site = SITE.replace("/dev/s3, serial: s3", "tank/ost").replace("OST000a, hosts: [b, a],", "OST000a,");
    let site = site.replace("  mgs: home\n", "  mgs: home\n  zpools: [{name: tank, hosts: [b, a]}]\n");
    let config = load(&site, "site").unwrap_or_else(|problems| panic!("{problems:?}")).config;

    let planned = plan(&JobOrder::ShutDownSite { except: vec![] }, &config, &State::default()).unwrap();
    assert!(planned.jobs.iter().all(|job| job.object != "tank"));
    assert!(
        matches!(&planned.notes[..], [note] if note.contains("zpool export tank")),
        "{:?}",
        planned.notes
    );
}

#[test]
fn a_second_mgs_is_not_formatted_for_the_hosts_of_another() {
    let site = SITE.replace("serial: o0}", "serial: o0, format: true}");
    let config = load(&site, "site").unwrap_or_else(|problems| panic!("{problems:?}")).config;
    let refusal = plan(&JobOrder::Create("solo".into()), &config, &State::default()).unwrap_err().message;
    assert!(
        refusal.starts_with("solo-MDT0000 and home-MGT are each an MGS and can both run on a"),
        "{refusal}"
    );
}

#[test]
fn new_retired_and_deliberately_stopped_targets_are_not_started() {
    let mut state = State::default();
    state.retired.insert("scratch-OST0001".into());
    assert!(planned(JobOrder::Start("scratch".into()), &state).ends_with("scratch-OST0000: start"));
    let again = JobOrder::Retire { target: "scratch-OST0001".into(), how: Retirement::NoNewObjects };
    assert!(planned(again, &state).contains("already retired"));
    for group in ["mover", "solo-OST0000", "solo-MDT0000"] {
        state.groups.insert(group.into(), GroupFlags { stopped: true, ..GroupFlags::default() });
    }
    state.stopped_with_site.extend(["mover".into(), "solo-MDT0000".into()]);
    assert_eq!(
        planned(JobOrder::StartSite { except: vec!["b".into()] }, &state),
        "0 a: power on\n1 solo-MDT0000: start\n5 mover: start"
    );
}

#[test]
fn an_unfinished_nid_change_is_found_by_its_jobs() {
    let config = load(SITE, "site").unwrap().config;
    let mut state = State::default();
    for group in ["solo-OST0000", "solo-MDT0000"] {
        state.groups.insert(group.into(), GroupFlags { stopped: true, ..GroupFlags::default() });
    }
    let nids = JobOrder::Nids { file_system: "solo".into(), writeconf: false };
    let check = JobOrder::Check { target: "solo-OST0000".into(), repair: false };
    for (id, order) in [(1, nids), (2, check)] {
        let jobs = plan(&order, &config, &state).unwrap().jobs;
        state.jobs.insert(CommandId(id), crate::jobs::job::Jobs { jobs, ..Default::default() });
    }
    assert_eq!(unfinished_nid_change("solo", &state), Some(CommandId(1)));
    assert_eq!(unfinished_nid_change("home", &state), None);

    for job in &mut state.jobs.get_mut(&CommandId(1)).unwrap().jobs {
        job.end = Some(Ok(()));
    }
    assert_eq!(unfinished_nid_change("solo", &state), None);
}

#[test]
fn a_target_that_depends_on_a_stopped_one_is_named() {
    let text = "
hosts: [{hostname: a}]
resources:
- {name: first, kind: lustre/Lustre, parameters: {target: /dev/o0, mountpoint: /o0}, dependents: [second]}
- {name: second, kind: lustre/Lustre, parameters: {target: /dev/o1, mountpoint: /o1}, dependents: [foreign]}
- {name: foreign, kind: lustre/Lustre, parameters: {target: /dev/x, mountpoint: /x}}
resource_groups: [{root: first, home_host: a}]
file_systems:
- name: fs
  targets:
  - {name: MDT0000, mgs: true, hosts: [a], device: /dev/m}
  - {name: OST0000, resource: first}
  - {name: OST0001, resource: second}
  - {name: OST0002, hosts: [a], device: /dev/o2}
";
    let config = load(text, "site").unwrap().config;
    let plan = |order| plan(&order, &config, &State::default());
    let retire = |target: &str| plan(JobOrder::Retire { target: target.into(), how: Retirement::Deactivate });

    assert_eq!(retire("fs-OST0000").unwrap_err().kind, DeniedKind::Conflict);
    assert!(retire("fs-OST0002").is_ok());
    assert!(plan(JobOrder::Stop("fs".into())).unwrap().notes[0].ends_with(": foreign"));
}
