//! Limits the number of rules that read the whole index at once. Each such pass holds its candidates and a
//! cache of paths, so without a limit the memory would grow with the number of rules.

use std::collections::VecDeque;

use parking_lot::Mutex;

const MAX_PASSES: usize = 4;

/// A first-come, first-served queue for passes over the index.
#[derive(Debug, Default)]
pub struct PassQueue(Mutex<Line>);

#[derive(Debug, Default)]
struct Line {
    tickets: VecDeque<u64>,
    next_number: u64,
}

/// A place in a [`PassQueue`]. Dropping it ends the turn.
#[derive(Debug)]
pub struct PassTicket<'a> {
    queue: &'a PassQueue,
    number: u64,
}

impl PassQueue {
    pub fn join(&self) -> PassTicket<'_> {
        let mut line = self.0.lock();
        let number = line.next_number;
        line.next_number += 1;
        line.tickets.push_back(number);
        PassTicket { queue: self, number }
    }
}

impl PassTicket<'_> {
    pub fn has_turn(&self) -> bool {
        self.queue.0.lock().tickets.iter().take(MAX_PASSES).any(|number| *number == self.number)
    }
}

impl Drop for PassTicket<'_> {
    fn drop(&mut self) {
        self.queue.0.lock().tickets.retain(|number| *number != self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_waiting_pass_gets_the_next_turn() {
        let queue = PassQueue::default();
        let mut tickets: Vec<_> = (0..MAX_PASSES + 2).map(|_| queue.join()).collect();
        assert_eq!(tickets.iter().position(|ticket| !ticket.has_turn()), Some(MAX_PASSES));

        tickets.remove(1);
        assert!(tickets[MAX_PASSES - 1].has_turn() && !tickets[MAX_PASSES].has_turn());
    }
}
