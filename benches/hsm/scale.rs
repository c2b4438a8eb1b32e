//! Measures how the cost grows with the number of queued requests and of movers.

use crate::bench::{Bench, Cpu, rate};
use crate::load::{self, MoverLoad};
use crate::messages::ten_bytes;
use crate::server::Store;
use crate::table::Line;

/// Queues ten times as many requests as the other benchmarks, and drains the first part of them.
pub fn requests(bench: &mut Bench) -> Result<(), String> {
    let requests = bench.requests.saturating_mul(10);
    let drained = bench.requests / 2;
    let mover_load = MoverLoad { movers: 64, max_requests: 16, dones: 16 };
    // Run only once, because this is slow and the other benchmarks show the variance.
    let server = bench.server(Store::None, "");
    let before = server.process_stats().memory().0;
    let cpu = Cpu::of(server.process_stats());
    let wall = load::queue(server.address(), requests, ten_bytes)?;
    let queue_cpu = cpu.each(requests);
    let memory = server.process_stats().memory();
    let cpu = Cpu::of(server.process_stats());
    let took = load::drain_some(server.address(), requests, drained, mover_load)?.wall;
    let name = format!("{requests} requests");
    bench.add(Line::new(format!("{name}: peak memory of the daemon"), "GB", vec![memory.1 / 953.7]));
    let each = (memory.0 - before) * 1_048_576.0 / f64::from(requests);
    bench.add(Line::new(format!("{name}: memory per request"), "B", vec![each]));
    bench.add(Line::new(format!("{name}: queue, no store"), "/s", vec![rate(requests, wall)]));
    bench.add(Line::new(format!("{name}: queue, CPU per request"), "us", vec![queue_cpu]));
    let what = format!("{name}: drain, 64 movers, 16 dones per write");
    bench.add(Line::new(what.clone(), "/s", vec![rate(drained, took)]));
    bench.add(Line::new(format!("{what}: CPU per request"), "us", vec![cpu.each(drained)]));
    Ok(())
}

/// Measures the same workload with an increasing number of movers.
pub fn movers(bench: &mut Bench) -> Result<(), String> {
    let requests = bench.requests.min(100_000);
    let counts: &[usize] = if bench.quick { &[8, 128] } else { &[16, 256, 4096, 10_000] };
    for &movers in counts {
        let mut rates = vec![];
        let mut cpu = vec![];
        let mut memory = vec![];
        for _ in 0..bench.runs.min(2) {
            let server = bench.server(Store::None, "");
            load::queue(server.address(), requests, ten_bytes)?;
            let before = server.process_stats().memory().0;
            let used = Cpu::of(server.process_stats());
            let mover_load = MoverLoad { movers, max_requests: 4, dones: 1 };
            let drained = load::drain(server.address(), requests, mover_load)?;
            cpu.push(used.each(requests));
            rates.push(rate(requests, drained.wall));
            memory.push((server.process_stats().memory().1 - before) * 1024.0 / movers as f64);
        }
        let name = format!("drain, {movers} movers, one done + one recv per write, no store");
        bench.add(Line::new(name.clone(), "/s", rates));
        bench.add(Line::new(format!("{name}: CPU per request, including connection setup"), "us", cpu));
        bench.add(Line::new(format!("{movers} movers: memory per mover"), "KiB", memory));
    }
    Ok(())
}
