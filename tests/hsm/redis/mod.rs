//! The daemon with a real redis server.

mod c_reader;
mod early;
mod eviction;
mod faulty;
mod outages;
mod rows;
mod sentinel;
mod store;
mod takeover;
mod tls;
mod wiring;
mod wrong_server;

use harness::{Daemon, Redis, Settings, Testbed, Value, json};

/// Starts the daemon with this redis.
fn start<'bed>(bed: &'bed Testbed, redis: &Redis<'_>, settings: &Settings) -> Daemon<'bed> {
    let arguments = redis.arguments();
    Daemon::start_with(bed, settings, &arguments.each_ref().map(String::as_str))
}

/// Starts the daemon with this redis and without Lustre.
fn start_without_lustre<'bed>(bed: &'bed Testbed, redis: &Redis<'_>, settings: &Settings) -> Daemon<'bed> {
    let mut arguments: Vec<String> = redis.arguments().into();
    arguments.extend(["--lustre", "none", "--fsname", "testfs0"].map(str::to_owned));
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    Daemon::start_with(bed, settings, &arguments)
}

/// Returns a test bed with one mount, for daemons without Lustre.
fn small_bed(name: &str) -> Testbed {
    harness::TestbedSettings::new(name).mounts(1).start()
}

/// Returns a request item in the mover protocol's format.
fn item(action: u32, number: u64, data: &str) -> Value {
    let fid = json!({"f_seq": 8589935617_u64, "f_oid": number, "f_ver": 0});
    json!({
        "hai_action": action, "hai_fid": fid, "hai_dfid": fid, "hai_extent_offset": 0, "hai_extent_length": -1,
        "hai_cookie": 1000 + number, "hai_gid": 0, "hal_archive_id": 1, "hal_flags": 0, "hai_data": data
    })
}

/// Queues an archive request for each number, and returns the reply.
fn queue(daemon: &Daemon<'_>, numbers: impl IntoIterator<Item = u64>) -> Value {
    let items: Vec<Value> = numbers.into_iter().map(|number| item(20, number, "")).collect();
    daemon.connect().ask(&json!({"command": "queue", "hsm_action_items": items}))
}

/// Acts as a mover that receives and immediately completes `count` requests. Returns their cookies in
/// dispatch order.
fn serve_all(daemon: &Daemon<'_>, id: &str, count: usize) -> Vec<u64> {
    let mut mover = daemon.connect();
    mover.ehlo(id);
    let mut cookies = Vec::new();
    let mut unanswered = 0;
    while cookies.len() < count || unanswered > 0 {
        if unanswered == 0 {
            mover.ask_for_work((count - cookies.len()) as i64);
        }
        let answer = mover.receive();
        let Some(list) = answer["hsm_action_list"]["list"].as_array() else {
            assert_eq!(answer, json!({"command": "done"}));
            unanswered -= 1;
            continue;
        };
        for item in list {
            cookies.push(item["hai_cookie"].as_i64().expect("the item has a cookie") as u64);
            mover.done(item, 0);
            unanswered += 1;
        }
    }
    cookies
}
