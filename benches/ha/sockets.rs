//! Measures the CPU cost of the manager's network traffic without a manager, which is the lower bound on this
//! machine.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// About the size of a heartbeat or of a monitor's result.
const MESSAGE: [u8; 200] = [b'x'; 200];
const ROUNDS: u32 = 50;

/// Returns the CPU time to read and write one message, averaged over `connections` loopback connections.
pub fn cpu_per_exchange(connections: usize) -> Duration {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("cannot bind a loopback port");
    let connect = |_| {
        let agent = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (manager, _) = listener.accept().unwrap();
        (agent, manager)
    };
    let (mut agents, mut managers): (Vec<_>, Vec<_>) = (0..connections).map(connect).unzip();
    let mut buffer = MESSAGE;
    let mut used = Duration::ZERO;
    for _ in 0..ROUNDS {
        for agent in &mut agents {
            agent.write_all(&MESSAGE).unwrap();
        }
        let before = thread_cpu();
        for manager in &mut managers {
            manager.read_exact(&mut buffer).unwrap();
            manager.write_all(&MESSAGE).unwrap();
        }
        used += thread_cpu() - before;
        for agent in &mut agents {
            agent.read_exact(&mut buffer).unwrap();
        }
    }
    used / ROUNDS / u32::try_from(connections).unwrap()
}

fn thread_cpu() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("CPU time is not negative")
}
