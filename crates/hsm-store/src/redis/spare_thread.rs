//! Runs frequent calls that can hang, without a new thread for each.

use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};

use coordinatool_system::threads::spawn_detached;

/// The queue of a thread that has no work. That thread ends when its sender is dropped.
type IdleThread = Mutex<Option<mpsc::Sender<Call>>>;

struct Call {
    work: Box<dyn FnOnce() + Send>,
    /// The only sender to the thread that runs this call.
    queue: mpsc::Sender<Call>,
}

/// Keeps at most one idle thread.
#[derive(Default)]
pub(super) struct SpareThread(Arc<IdleThread>);

impl SpareThread {
    /// Begins `work` at once. It gets a new thread if the previous call is still running.
    pub(super) fn run(&self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let idle = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let queue = match idle {
            Some(queue) => queue,
            None => {
                let (queue, calls) = mpsc::channel();
                let idle = Arc::downgrade(&self.0);
                spawn_detached(name, move || serve(&calls, &idle))?;
                queue
            }
        };

        let call = Call { work: Box::new(work), queue: queue.clone() };
        queue.send(call).map_err(|_| io::Error::other(format!("the thread {name} has ended")))
    }
}

fn serve(calls: &mpsc::Receiver<Call>, idle: &Weak<IdleThread>) {
    for Call { work, queue } in calls {
        work();
        if let Some(idle) = idle.upgrade() {
            *idle.lock().unwrap_or_else(PoisonError::into_inner) = Some(queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_thread_is_reused_unless_its_call_hangs() {
        let spare = SpareThread::default();
        let thread_of_next_call = || {
            let (sender, ids) = mpsc::channel();
            spare.run("test", move || sender.send(thread::current().id()).unwrap()).unwrap();
            while spare.0.lock().unwrap().is_none() {
                thread::yield_now();
            }
            ids.recv().unwrap()
        };

        let first = thread_of_next_call();
        assert_eq!(thread_of_next_call(), first);

        let (release, hang) = mpsc::channel();
        spare.run("test", move || hang.recv().unwrap()).unwrap();
        assert_ne!(thread_of_next_call(), first);
        release.send(()).unwrap();
    }
}
