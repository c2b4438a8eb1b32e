//! Runs blocking calls on several threads.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Applies `work` to all items on up to `threads` threads, and returns the results in the order of the items.
pub fn map<T: Sync, R: Send>(threads: usize, items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    // Each thread takes the next item when it is free, so that a slow item delays no other.
    let next_index = AtomicUsize::new(0);
    let run = || {
        let claimed = std::iter::repeat_with(|| next_index.fetch_add(1, Ordering::Relaxed));
        claimed.map_while(|index| Some((index, work(items.get(index)?)))).collect::<Vec<_>>()
    };

    // The calling thread is one of the `threads`.
    let mut results = std::thread::scope(|scope| {
        let workers: Vec<_> = (1..threads.min(items.len())).map(|_| scope.spawn(run)).collect();
        let mut results = run();
        for worker in workers {
            results.extend(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });

    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
