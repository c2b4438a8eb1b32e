//! Measures a restart after a crash with many queued requests: the time until all are recovered, and until
//! movers are accepted.

use std::time::{Duration, Instant};

use harness::{Peer, json, known};

use crate::bench::{Bench, Cpu};
use crate::messages::ten_bytes;
use crate::server::Store;
use crate::table::Line;
use crate::{baselines, load};

/// Measures the restart with each persistent store.
pub fn measure(bench: &mut Bench) -> Result<(), String> {
    for store in bench.stores().into_iter().filter(|store| *store != Store::None) {
        let requests = bench.requests;
        let mut all = vec![];
        let mut accepted = vec![];
        let mut cpu = vec![];
        let mut scans = vec![];
        let mut shares = vec![];
        for _ in 0..bench.runs {
            let mut server = bench.server(store, "");
            load::queue(server.address(), requests, ten_bytes)?;
            if store == Store::Redis {
                scans.push(baselines::hscan(bench.kept_redis()).as_secs_f64());
            }
            server.crash_and_start();
            let used = Cpu::of(server.process_stats());
            let (mut peer, accepted_at) = accepted_peer(server.address(), server.age())?;
            accepted.push(accepted_at.as_secs_f64());
            loop {
                let status = peer.ask(&json!({"command": "status", "verbose": 4}));
                if known(&status) == u64::from(requests) && status["recovering"].is_null() {
                    break;
                }
                if server.age() > Duration::from_secs(120) {
                    return Err(format!("{}: only {} requests were recovered", store.name(), known(&status)));
                }
                std::thread::sleep(Duration::from_millis(5));
            }
            all.push(server.age().as_secs_f64());
            cpu.push(used.each(requests));
            if let (Some(all), Some(scan)) = (all.last(), scans.last()) {
                shares.push(all / scan);
            }
        }
        let name = store.name();
        bench.add(Line::new(format!("restart until all requests are recovered, {name}"), "s", all));
        if store == Store::Redis {
            bench.add(Line::new("restart, bare HSCAN", "s", scans));
            bench.add(Line::new("restart, redis, ratio to bare HSCAN", "", shares));
        }
        bench.add(Line::new(format!("restart, {name}: daemon CPU per request"), "us", cpu));
        bench.add(Line::new(format!("restart until a mover is accepted, {name}"), "s", accepted));
    }
    Ok(())
}

/// Connects a mover as early as possible. Returns it with the time from the daemon's start to the reply to
/// `ehlo`.
fn accepted_peer(address: std::net::SocketAddr, age: Duration) -> Result<(Peer, Duration), String> {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(120) {
        if let Ok(mut peer) = Peer::connect(address) {
            peer.ehlo("early");
            return Ok((peer, age + begun.elapsed()));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Err("the daemon is not listening after the restart".to_owned())
}
