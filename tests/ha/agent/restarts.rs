//! Tests an agent that is killed and restarted.

use std::fs;
use std::process::Command;

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_model::protocol::{Action, FromAgent};
use harness::{Programs, TestDirectory, poll, wait_limit};

use super::support::{Agent, DONE, Manager};

fn wait_for_file(path: &str) {
    assert!(poll(wait_limit(), || fs::metadata(path).ok()).is_some(), "{path} was not created");
}

#[test]
fn a_start_goes_on_while_the_agent_is_restarted_and_is_unfinished_until_it_ends() {
    for options in [&[][..], &["--no-cgroups"][..]] {
        let mut agent = Agent::with("restart", options);
        let begun = agent.file("begun");
        let go = agent.file("go");
        let ended = agent.file("ended");
        let mut manager = agent.manager(1);
        let script = format!(
            "touch {begun}; while [ ! -e {go} ]; do echo waiting >&2; sleep 0.05; done; touch {ended}; exit 0"
        );
        let order = manager.order("a", Action::Start, &script);
        wait_for_file(&begun);
        agent.restart();
        let mut manager = agent.manager(2);
        let unfinished: Vec<_> =
            manager.unfinished.iter().map(|one| (one.order, one.outcome.clone())).collect();
        assert_eq!(unfinished, [(order, None)], "{options:?}");
        fs::write(&go, "").unwrap();
        let finished = manager.finished(order);
        assert_eq!((finished.outcome, finished.unfinished), (Outcome::Lost, false));
        wait_for_file(&ended);
        manager.emptied(order);
        assert_eq!(
            manager.execute("a", Action::Probe, "exit 0").outcome,
            DONE,
            "the resource must accept a probe now"
        );
    }
}

#[test]
fn a_started_resource_survives_an_agent_restart() {
    let mut agent = Agent::start("survives");
    let file = agent.file("pid");
    let mut manager = agent.manager(1);
    let script =
        format!("setsid sh -c 'echo $$ > {file}; exec sleep 1000' & while [ ! -s {file} ]; do :; done");
    assert_eq!(manager.execute("a", Action::Start, &script).outcome, DONE);
    let process = format!("/proc/{}/cwd", fs::read_to_string(&file).unwrap().trim());
    agent.restart();
    let mut manager = agent.manager(2);
    assert!(manager.unfinished.is_empty(), "{:?}", manager.unfinished);
    assert!(fs::exists(&process).unwrap());
    // After the restart, a stop still finds the resource's processes.
    let order = manager.order("a", Action::Stop, "exit 0");
    assert!(manager.finished(order).unfinished);
    manager.emptied(order);
    assert!(!fs::exists(&process).unwrap());
}

#[test]
fn an_undelivered_result_is_sent_to_the_next_manager() {
    let agent = Agent::start("result");
    let begun = agent.file("begun");
    let go = agent.file("go");
    let mut manager = agent.manager(1);
    let script = format!("touch {begun}; while [ ! -e {go} ]; do sleep 0.02; done; exit 0");
    let order = manager.order("a", Action::Start, &script);
    wait_for_file(&begun);
    drop(manager);
    fs::write(&go, "").unwrap();
    let mut next = agent.manager(2);
    let finished = next.wait("the result", |message| match message {
        FromAgent::Finished(finished) if finished.order == order => Some(finished.clone()),
        _ => None,
    });
    assert_eq!(finished.outcome, DONE);
}

/// Begins a start of the resource "a" that spawns a daemon and finishes while the agent is down. Returns a
/// new manager, the operation's id, and the daemon's `/proc/PID/cwd` path.
fn start_that_ends_unseen(agent: &mut Agent) -> (Manager, OperationId, String) {
    let [begun, file, ended] = ["begun", "pid", "ended"].map(|name| agent.file(name));
    let mut manager = agent.manager(1);
    let script = format!(
        "case $1 in start) setsid sh -c 'echo $$ > {file}; exec sleep 1000' & touch {begun}; \
         while [ -d /proc/{} ]; do sleep 0.02; done; touch {ended};; esac",
        agent.process.id()
    );
    let order = manager.order("a", Action::Start, &script);
    wait_for_file(&begun);
    wait_for_file(&file);
    agent.process.kill();
    wait_for_file(&ended);
    agent.restart();
    let process = format!("/proc/{}/cwd", fs::read_to_string(&file).unwrap().trim());
    let mut manager = agent.manager(2);
    // The agent may detect the end of the start before or after the manager connects.
    assert!(manager.unfinished.iter().all(|one| one.order == order));
    let finished = manager.finished(order);
    assert_eq!((finished.outcome, finished.unfinished), (Outcome::Lost, false));
    (manager, order, process)
}

#[test]
fn processes_of_an_unobserved_start_are_kept_if_the_resource_runs() {
    for options in [&[][..], &["--no-cgroups"][..]] {
        let mut agent = Agent::with("unseen", options);
        let (mut manager, order, process) = start_that_ends_unseen(&mut agent);
        assert_eq!(manager.execute("a", Action::Probe, "exit 0").outcome, DONE);
        assert!(fs::exists(&process).unwrap(), "{options:?}");
        let stop = manager.order("a", Action::Stop, "exit 0");
        assert!(manager.finished(stop).unfinished);
        manager.emptied(order);
        assert!(!fs::exists(&process).unwrap());
    }
}

#[test]
fn processes_of_an_unobserved_start_are_killed_if_the_resource_is_stopped() {
    let mut agent = Agent::start("unseen-stopped");
    let (mut manager, order, process) = start_that_ends_unseen(&mut agent);
    let probe = manager.order("a", Action::Probe, "exit 7");
    assert!(manager.finished(probe).unfinished, "the probe is no proof while the daemon is alive");
    manager.emptied(order);
    assert!(!fs::exists(&process).unwrap());
    assert_eq!(manager.execute("a", Action::Start, "exit 0").outcome, DONE);
}

#[test]
fn a_running_resource_survives_the_loss_of_the_agents_records() {
    for all in [true, false] {
        let mut agent = Agent::start("lost-records");
        let file = agent.file("pid");
        let mut manager = agent.manager(1);
        let script =
            format!("setsid sh -c 'echo $$ > {file}; exec sleep 1000' & while [ ! -s {file} ]; do :; done");
        assert_eq!(manager.execute("a", Action::Start, &script).outcome, DONE);
        let process = format!("/proc/{}/cwd", fs::read_to_string(&file).unwrap().trim());
        agent.process.kill();
        let intents = agent.file("agent/intents");
        let text = fs::read_to_string(&intents).unwrap();
        let seals: String =
            text.lines().filter(|line| line.contains("sealed")).map(|line| format!("{line}\n")).collect();
        assert!(!seals.is_empty());
        fs::write(&intents, if all { "" } else { &seals }).unwrap();
        agent.restart();
        let mut manager = agent.manager(2);
        assert_eq!(manager.execute("b", Action::Probe, "exit 7").outcome, Outcome::Exited(7));
        assert!(fs::exists(&process).unwrap(), "{all}");
    }
}

#[test]
fn an_operation_does_not_begin_after_its_agent_died() {
    let directory = TestDirectory::new("orphan");
    let file = directory.join("touched");
    let mine = std::process::id();
    for (first, code) in
        [("-1".to_owned(), 125), ("/nonexistent/cgroup.procs".to_owned(), 125), (format!("-{mine}"), 0)]
    {
        assert!(!file.exists());
        let mut command = Command::new(Programs::find_ha().path("coordinatool-agent"));
        let status = command.args(["exec-in", &first, "-", "/usr/bin/touch"]).arg(&file).status().unwrap();
        assert_eq!(status.code(), Some(code), "{first}");
    }
    assert!(file.exists());
}
