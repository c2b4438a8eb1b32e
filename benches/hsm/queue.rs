//! Measures the throughput and memory use of queuing requests while no mover is connected.

use harness::known;

use crate::baselines::{self, Operations};
use crate::bench::{Bench, Cpu, rate};
use crate::load;
use crate::messages::ten_bytes;
use crate::server::Store;
use crate::table::Line;

/// Measures queuing with each store.
pub fn measure(bench: &mut Bench) -> Result<(), String> {
    for store in bench.stores() {
        measure_with(bench, store)?;
    }
    Ok(())
}

fn measure_with(bench: &mut Bench, store: Store) -> Result<(), String> {
    let requests = bench.requests;
    let mut rates = vec![];
    let mut cpu = vec![];
    let mut memory = vec![];
    let mut bare = vec![];
    let mut shares = vec![];
    for _ in 0..bench.runs {
        if store == Store::Redis {
            let took = baselines::redis(bench.redis(), requests, Operations::Queue);
            bare.push(rate(requests, took));
        }
        let server = bench.server(store, "");
        let before = server.process_stats().memory().0;
        let used = Cpu::of(server.process_stats());
        let wall = load::queue(server.address(), requests, ten_bytes)?;
        cpu.push(used.each(requests));
        memory.push((server.process_stats().memory().0 - before) * 1_048_576.0 / f64::from(requests));
        rates.push(rate(requests, wall));
        if let Some(bare) = bare.last() {
            shares.push(rate(requests, wall) / bare);
        }
        let known = known(&server.status());
        if known != u64::from(requests) {
            return Err(format!("{}: the daemon has {known} of {requests} requests", store.name()));
        }
    }
    let name = store.name();
    bench.add(Line::new(format!("queue, {name}"), "/s", rates));
    if store == Store::Redis {
        bench.add(Line::new("queue, bare redis", "/s", bare));
        bench.add(Line::new("queue, redis, ratio to bare redis", "", shares));
    }
    bench.add(Line::new(format!("queue, {name}: daemon CPU per request"), "us", cpu));
    bench.add(Line::new(format!("memory per queued request, {name}"), "B", memory));
    Ok(())
}
