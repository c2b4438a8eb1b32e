//! Measures the cost of batching and host mappings.

use std::time::Duration;

use harness::known;

use crate::bench::{Bench, Cpu, rate};
use crate::load::{self, MoverLoad};
use crate::server::Store;
use crate::table::Line;

/// The result of one pass: daemon CPU per request in microseconds, requests queued per second, and the time
/// to complete them all.
struct Pass {
    cpu: f64,
    queue: f64,
    drain: Duration,
}

fn pass(
    bench: &mut Bench,
    config: &str,
    requests: u32,
    mover_load: MoverLoad,
    data: impl Fn(u32) -> String + Sync,
) -> Result<Pass, String> {
    let server = bench.server(Store::None, config);
    let cpu = Cpu::of(server.process_stats());
    let queue = load::queue(server.address(), requests, data)?;
    let drain = load::drain(server.address(), requests, mover_load)?.wall;
    let known = known(&server.status());
    if known != 0 {
        return Err(format!("{known} requests did not complete"));
    }
    Ok(Pass { cpu: cpu.each(requests), queue: rate(requests, queue), drain })
}

/// Measures batching with many tags and few slots.
pub fn batching(bench: &mut Bench) -> Result<(), String> {
    let (requests, tags, movers) = if bench.quick { (2000, 64, 4) } else { (100_000, 1000, 16) };
    let mover_load = MoverLoad { movers, max_requests: 16, dones: 1 };
    let slots = 4 * movers as u32;
    let rounds = u32::div_ceil(tags, slots);
    let tag = |number: u32| format!("tag={:06}", number % tags);
    let mut cpu = vec![];
    let mut plain = vec![];
    let mut more = vec![];
    let mut wall = vec![];
    let mut of_wall = vec![];
    for _ in 0..bench.runs {
        let without = pass(bench, "", requests, mover_load, tag)?;
        let config = "batch_archives_slices_sec 1 30\nbatch_archives_slots_per_client 4\n";
        let with = pass(bench, config, requests, mover_load, tag)?;
        more.push(with.cpu / without.cpu);
        cpu.push(with.cpu);
        plain.push(without.cpu);
        wall.push(with.drain.as_secs_f64());
        let max_requests = Duration::from_secs(1) * rounds + without.drain.mul_f64(1.2);
        of_wall.push(with.drain.as_secs_f64() / max_requests.as_secs_f64());
    }
    let name = format!("batching, 4 slots x {tags} tags, {movers} movers, {requests} requests");
    bench.add(Line::new(format!("{name}: CPU per request"), "us", cpu));
    bench.add(Line::new("without batching: CPU per request", "us", plain));
    bench.add(Line::new("batching: CPU, ratio to no batching", "", more));
    bench.add(Line::new(format!("{name}: time"), "s", wall));
    let what = format!("batching: time, ratio to {rounds} x 1 s idle + 1.2 x the unbatched time");
    bench.add(Line::new(what, "", of_wall));
    Ok(())
}

/// Measures `archive_on_hosts` with many lines, each of which maps one tag to one mover.
pub fn mappings(bench: &mut Bench) -> Result<(), String> {
    let requests = bench.requests.min(200_000);
    let mover_load = MoverLoad { movers: 64, max_requests: 16, dones: 1 };
    let tag = |number: u32| format!("tag=n{:03}", number % 64);
    for lines in [64, 512] {
        if bench.quick && lines > 64 {
            continue;
        }
        let config: String =
            (0..lines).map(|n| format!("archive_on_hosts tag=n{n:03} mover{}\n", n % 64)).collect();
        let mut cpu = vec![];
        let mut plain = vec![];
        let mut more = vec![];
        let mut rates = vec![];
        for _ in 0..bench.runs {
            let without = pass(bench, "", requests, mover_load, tag)?;
            let with = pass(bench, &config, requests, mover_load, tag)?;
            more.push(with.cpu / without.cpu);
            cpu.push(with.cpu);
            plain.push(without.cpu);
            rates.push(with.queue);
        }
        let name = format!("{lines} host mapping lines");
        bench.add(Line::new(format!("{name}: CPU per request"), "us", cpu));
        bench.add(Line::new("without host mappings: CPU per request", "us", plain));
        bench.add(Line::new(format!("{name}: CPU, ratio to no mappings"), "", more));
        bench.add(Line::new(format!("{name}: queueing"), "/s", rates));
    }
    Ok(())
}
