//! Pauses the leader at the worst moment, and resumes it after a standby has taken over. The new leader's
//! clock is five minutes ahead.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use base64::Engine;
use harness::ha::Fencing;
use rustix::process::{Pid, Signal, kill_process};

use super::*;

/// A process to pause, and the text in a write to etcd that triggers the pause.
type Trap = Arc<Mutex<Option<(Pid, &'static str)>>>;

/// Proxies connections to etcd and pauses the manager when the trap triggers. The response that confirms its
/// leadership then waits in the paused manager's socket.
fn relay(listener: TcpListener, etcd: String, trap: Trap) -> io::Result<()> {
    for manager in listener.incoming() {
        let mut manager = manager?;
        let mut etcd = TcpStream::connect(&etcd)?;
        let trap = trap.clone();
        let mut answers = etcd.try_clone()?;
        let mut back = manager.try_clone()?;
        std::thread::spawn(move || io::copy(&mut answers, &mut back));
        std::thread::spawn(move || {
            let mut buffer = vec![0; 1 << 20];
            while let Ok(length @ 1..) = manager.read(&mut buffer) {
                let values = buffer[..length]
                    .split(|byte| *byte == b'"')
                    .flat_map(|text| base64::prelude::BASE64_STANDARD.decode(text));
                let text = String::from_utf8_lossy(&values.flatten().collect::<Vec<_>>()).into_owned();
                if let Some((process, _)) = trap.lock().unwrap().take_if(|(_, words)| text.contains(*words)) {
                    kill_process(process, Signal::STOP)?;
                }
                etcd.write_all(&buffer[..length])?;
            }
            etcd.shutdown(Shutdown::Both)
        });
    }
    Ok(())
}

/// Returns a command prefix that sets a program's wall clock five minutes ahead.
fn five_minutes_ahead() -> Vec<String> {
    let library = std::process::Command::new("faketime")
        .args(["-m", "now", "printenv", "LD_PRELOAD"])
        .output()
        .unwrap();
    let preload = format!("LD_PRELOAD={}", String::from_utf8_lossy(&library.stdout).trim());
    ["env", &preload, "FAKETIME=+5m", "FAKETIME_DONT_FAKE_MONOTONIC=1"].map(String::from).into()
}

/// Gives h4 a mock watchdog instead of a fence device, and starts all agents.
fn start_with_watchdog(cluster: &mut Cluster) {
    let directory = cluster.directory().display().to_string();
    fs::create_dir_all(format!("{directory}/class/watchdog0")).unwrap();
    for (file, text) in
        [("watchdog0", ""), ("class/watchdog0/identity", "test"), ("class/watchdog0/timeout", "1")]
    {
        fs::write(format!("{directory}/{file}"), text).unwrap();
    }
    ["h0", "h1", "h2", "h3"].iter().for_each(|host| cluster.start_agent(host));
    cluster.reshape(|shape| {
        shape.hosts[4].1 = Fencing::Yaml("  self_protection: 4s".into());
        shape.agent_arguments =
            vec![format!("--watchdog={directory}/watchdog0"), format!("--watchdog-class={directory}/class")];
        // Hide /proc/cpuinfo, so that the agent treats the host as a physical machine.
        shape.agent_prefix =
            ["unshare", "-m", "sh", "-c", r#"mount --bind /dev/null /proc/cpuinfo && exec "$@""#, "sh"]
                .map(String::from)
                .into();
    });
    cluster.start_agent("h4");
}

/// Submits a command and pauses the leader when it writes `words` to etcd. Returns once a standby has taken
/// over.
fn stopped_during(command: &[&str], words: &'static str) -> Option<Site> {
    let mut site = Site::in_networks()?;
    site.etcd.start();
    let listener = TcpListener::bind((site.cluster.address(), 0)).unwrap();
    let trap = Trap::default();
    site.cluster.use_etcd(&listener.local_addr().unwrap().to_string());
    let member = site.etcd.urls().split(',').next()?.replace("http://", "");
    let armed = trap.clone();
    std::thread::spawn(move || relay(listener, member, armed));
    start_with_watchdog(&mut site.cluster);
    site.join(0);
    site.cluster.reshape(|shape| shape.manager_prefix = five_minutes_ahead());
    (1..3).for_each(|manager| site.join(manager));
    site.wait_running();

    let epoch = site.cluster.status().epoch;
    *trap.lock().unwrap() = Some((Pid::from_raw(site.cluster.manager("m0").id() as i32)?, words));
    site.cluster.client(&[command, &["--no-wait"]].concat());
    site.wait_epoch_after(epoch);
    Some(site)
}

fn wake(cluster: &mut Cluster) {
    cluster.manager("m0").signal(Signal::CONT);
    cluster.wait_until("the old leader steps down", |cluster| {
        harness::log::has_event(&read(cluster.manager_log_as("m0")), "leadership_lost")
    });
}

#[test]
fn a_paused_leaders_fencing_has_no_effect_and_is_waited_out() {
    let Some(mut site) = stopped_during(&["fence", "h1"], "fence_call") else { return };
    let cluster = &mut site.cluster;
    wake(cluster);
    cluster.wait("the old leader rejoins as a standby", |status| status.managers.len() == 3);
    assert!(cluster.fenced().is_empty() && cluster.is_placed("g1", "h1"));

    let events = cluster.ask("GET", "/api/v1/ha/events", "").json()["response"].take();
    let at = |kind: &str| {
        events.as_array().unwrap().iter().rfind(|event| event["event"] == kind).unwrap()["at"]
            .as_i64()
            .unwrap()
            / 1_000_000_000
    };
    assert!(at("manager_started") - at("fencing") >= 300, "the clocks must differ by five minutes");
    assert!(
        at("fence_failed") - at("manager_started") >= 5,
        "the new leader must wait out the fence call's five-second timeout"
    );
}

#[test]
fn a_paused_leaders_operation_and_watchdog_lease_have_no_effect() {
    let Some(mut site) = stopped_during(&["stop", "g1"], r#""event":"stop","object":"g1""#) else { return };
    let cluster = &mut site.cluster;
    cluster.wait_phase(&["g1"], "stopped");
    run_ok(cluster, &["start", "g1"]);
    let lapses =
        |cluster: &Cluster| harness::log::events(&read(cluster.agent_log("h4")), "watchdog_lapsed").len();
    let keepalives = |cluster: &Cluster| read(cluster.directory().join("watchdog0")).len();
    let before = starts_and_stops(cluster);
    let lapsed = lapses(cluster);

    // Without etcd, the new leader does not renew the watchdog lease either.
    site.etcd.members.iter_mut().for_each(harness::Process::freeze);
    cluster.wait_until("the watchdog lease expires", |cluster| lapses(cluster) > lapsed);
    let keepalives_before = keepalives(cluster);
    wake(cluster);
    assert_eq!((starts_and_stops(cluster), keepalives(cluster)), (before, keepalives_before));
}

#[test]
fn a_new_leader_relies_on_a_watchdog_that_it_never_renewed() {
    let Some(mut site) = Site::in_networks() else { return };
    site.etcd.start();
    start_with_watchdog(&mut site.cluster);
    (0..3).for_each(|manager| site.join(manager));
    site.wait_running();
    run_ok(&site.cluster, &["clear"]);
    site.cluster.manager("m0").kill();
    site.cluster.link("h4").cut();
    site.cluster.wait_until("the watchdog lease expires", |cluster| {
        harness::log::has_event(&read(cluster.agent_log("h4")), "watchdog_lapsed")
    });
    site.cluster.power_off("h4");
    site.cluster.wait_placed(&[("g4", "h0")]);
    assert_eq!(site.cluster.wait_event("fence", "h4"), "reset by its watchdog");
}

/// Without etcd, an operator moves the manager by moving its state directory to another machine.
#[test]
fn a_maintenance_outlasts_a_move_of_the_only_manager() {
    let mut cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&PAIR);
    run_ok(&cluster, &["maintenance", "g0", "--for", "4m"]);
    cluster.kill_manager();
    cluster.stop_group_by_hand("g0");
    cluster.stop_group_by_hand("g1");
    fs::rename(cluster.manager_state("manager"), cluster.manager_state("spare")).unwrap();
    cluster.reshape(|shape| shape.manager_prefix = five_minutes_ahead());
    cluster.start_manager_as("spare");
    cluster.wait_as("spare", "g0 stays stopped and g1 runs", |status| {
        status.runs_on("g1", "h1") && status.group("g0").phase == "stopped"
    });
}
