//! Kills the daemon, movers and redis at random moments under load, and checks the MDTs' ledgers and the
//! movers' journal.
//!
//! `COORDINATOOL_KILLS` sets the number of kills per store (default 30), and `COORDINATOOL_KILL_SEED` the
//! random seed. `COORDINATOOL_KILL_LOG` names a file to which each kill is appended.

mod c_mover;
mod faults;
mod judge;
mod marks;
mod operator;
mod run;
mod tally;
mod users;

use std::fs::File;
use std::io::Write as _;

use run::Store;
use tally::Tally;

/// A new test bed is built after this many kills.
const KILLS_PER_ROUND: usize = 30;
const MAX_EXTRA_ROUNDS: usize = 2;

fn kill_at_random(store: Store) -> Tally {
    let seed = harness::seed("COORDINATOOL_KILL_SEED");
    let kills: usize = std::env::var("COORDINATOOL_KILLS")
        .map_or(KILLS_PER_ROUND, |text| text.parse().expect("COORDINATOOL_KILLS is a number"));
    let planned_rounds = kills.div_ceil(KILLS_PER_ROUND);

    // Timing decides which request states a kill hits, so go on until the kills have hit all of them.
    let mut tally = Tally::default();
    for round in 0..planned_rounds + MAX_EXTRA_ROUNDS {
        let round_kills = if round < planned_rounds {
            KILLS_PER_ROUND.min(kills - round * KILLS_PER_ROUND)
        } else if tally.has_hit_all(store == Store::Redis) {
            break;
        } else {
            KILLS_PER_ROUND
        };

        let seed = seed + round as u64;
        println!("{store:?}: COORDINATOOL_KILL_SEED={seed}");
        log(&format!("{store:?}: seed {seed}"));
        tally.add(&run::round(store, seed, round_kills));
    }

    println!("{store:?}\n{tally}");
    log(&format!("{store:?}, at least {kills} kills:\n{tally}"));
    assert!(tally.has_hit_all(store == Store::Redis), "the kills did not cover all request states: {tally}");
    tally
}

/// Appends a line to `COORDINATOOL_KILL_LOG`, if that variable is set.
fn log(text: &str) {
    let Some(path) = std::env::var_os("COORDINATOOL_KILL_LOG") else { return };
    let mut file = File::options().append(true).create(true).open(path).expect("the log can be opened");
    file.write_all(format!("{text}\n").as_bytes()).expect("the log can be written");
}

#[test]
fn random_kills_lose_nothing_with_the_embedded_store() {
    kill_at_random(Store::Embedded);
}

#[test]
fn random_kills_lose_nothing_with_redis() {
    kill_at_random(Store::Redis);
}

/// Without a store, a killed daemon loses its queued and acknowledged requests, but the MDTs still have them.
/// After movers have claimed their running requests, the daemon adopts the rest from the MDTs, and each
/// request still completes once.
#[test]
fn without_a_store_lost_requests_are_adopted_from_the_mdts() {
    let tally = kill_at_random(Store::None);
    assert!(tally.forgotten > 0, "without a store, a kill must lose some acknowledged requests: {tally}");
}
