//! Measures the throughput of dispatching and completing queued requests.

use harness::known;

use crate::baselines::{self, BaselineServer, Operations};
use crate::bench::{Bench, Cpu, rate};
use crate::load::{self, MoverLoad};
use crate::messages::ten_bytes;
use crate::server::Store;
use crate::table::Line;

/// One drain scenario.
struct Case {
    name: &'static str,
    mover_load: MoverLoad,
    /// Maximum number of requests.
    max_requests: u32,
}

const SINGLE: Case = Case {
    name: "drain, 64 movers, one done + one recv per write",
    mover_load: MoverLoad { movers: 64, max_requests: 16, dones: 1 },
    max_requests: 200_000,
};
const MANY: Case = Case {
    name: "drain, 64 movers, 16 dones per write",
    mover_load: MoverLoad { movers: 64, max_requests: 16, dones: 16 },
    max_requests: 500_000,
};
const ONE_MOVER: Case = Case {
    name: "drain, 1 mover",
    mover_load: MoverLoad { movers: 1, max_requests: 16, dones: 1 },
    max_requests: 50_000,
};

/// Sends each completion in its own write, as the C library does.
pub fn single(bench: &mut Bench) -> Result<(), String> {
    measure(bench, &SINGLE)
}

/// Sends 16 completions per write.
pub fn many(bench: &mut Bench) -> Result<(), String> {
    measure(bench, &MANY)
}

/// Like [`single`], but with one mover.
pub fn one_mover(bench: &mut Bench) -> Result<(), String> {
    measure(bench, &ONE_MOVER)
}

fn measure(bench: &mut Bench, case: &Case) -> Result<(), String> {
    for store in bench.stores() {
        measure_with(bench, case, store)?;
    }
    Ok(())
}

fn measure_with(bench: &mut Bench, case: &Case, store: Store) -> Result<(), String> {
    // A single mover waits for the store on every request, so use fewer requests. They show that latency just
    // as well.
    let slow = store != Store::None && case.mover_load.movers == 1;
    let requests = bench.requests.min(case.max_requests).min(if slow { 3000 } else { u32::MAX });
    let mover_load = case.mover_load;
    let mut rates = vec![];
    let mut cpu = vec![];
    let mut bare = vec![];
    let mut shares = vec![];
    for _ in 0..bench.runs {
        let server = bench.server(store, "");
        load::queue(server.address(), requests, ten_bytes)?;
        let ceiling = match store {
            // Measure the baseline right before the daemon, so that both run under the same conditions.
            Store::None => Some(ceiling(bench, mover_load, requests)),
            _ => None,
        };
        let used = Cpu::of(server.process_stats());
        let drained = load::drain(server.address(), requests, mover_load)?;
        cpu.push(used.each(requests));
        rates.push(rate(requests, drained.wall));
        let known = known(&server.status());
        if known != 0 {
            return Err(format!("{}, {}: {known} requests did not complete", case.name, store.name()));
        }
        drop(server);
        let ceiling = match store {
            Store::Redis => {
                let redis = bench.redis();
                baselines::redis(redis, requests, Operations::Queue);
                Some(rate(requests, baselines::redis(redis, requests, Operations::Drain)))
            }
            _ => ceiling,
        };
        if let Some(ceiling) = ceiling {
            bare.push(ceiling);
            shares.push(rate(requests, drained.wall) / ceiling);
        }
    }
    let name = format!("{}, {}", case.name, store.name());
    bench.add(Line::new(name.clone(), "/s", rates));
    let against = if store == Store::Redis { "bare redis" } else { "bare sockets" };
    if !bare.is_empty() {
        bench.add(Line::new(format!("{name}: {against}"), "/s", bare));
        bench.add(Line::new(format!("{name}, ratio to {against}"), "", shares));
    }
    bench.add(Line::new(format!("{name}: daemon CPU per request"), "us", cpu));
    Ok(())
}

/// Returns the requests per second that bare sockets achieve with the same traffic.
fn ceiling(bench: &Bench, mover_load: MoverLoad, requests: u32) -> f64 {
    let dones = mover_load.dones as u32;
    let raw = BaselineServer::drain(&bench.directory, dones);
    raw.exchange(mover_load.movers, (requests / dones) as usize) * f64::from(dones)
}
