//! One thread for each connection that is served. A thread that is done waits a moment for the next connection, because a push
//! brings many short ones.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// Bytes of stack. A directory walk recurses once for each level.
pub(super) const STACK_SIZE: usize = 1024 * 1024;
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

type Job = Box<dyn FnOnce() + Send>;

/// The jobs that idle threads are about to take. A job is queued only if an idle thread is left for it, so no connection waits for the end
/// of another.
struct Queue {
    idle_threads: usize,
    jobs: VecDeque<Job>,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    idle_threads: 0,
    jobs: VecDeque::new(),
});
static HAS_JOB: Condvar = Condvar::new();

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `work` on a thread for a client. If no thread can be started, the connection is dropped, and the log says so.
pub(super) fn spawn(address: IpAddr, work: impl FnOnce() + Send + 'static) {
    let mut queue = queue();
    if queue.jobs.len() < queue.idle_threads {
        queue.jobs.push_back(Box::new(work));
        drop(queue);
        return HAS_JOB.notify_one();
    }
    drop(queue);

    let thread = thread::Builder::new().name("client".to_string()).stack_size(STACK_SIZE);
    let started = thread.spawn(|| {
        work();
        while let Some(job) = next_job() {
            job();
        }
    });
    if let Err(error) = started {
        ::log::error!("{address}: refused: cannot start a thread: {error}");
    }
}

fn next_job() -> Option<Job> {
    let mut queue = queue();
    queue.idle_threads += 1;
    let waited = HAS_JOB.wait_timeout_while(queue, IDLE_TIMEOUT, |queue| queue.jobs.is_empty());
    let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
    queue.idle_threads -= 1;
    queue.jobs.pop_front()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier, mpsc};

    use super::*;

    #[test]
    fn no_job_waits_for_another() {
        let address = IpAddr::from([127, 0, 0, 1]);
        for count in [3, 8, 2, 20] {
            spawn(address, || std::panic::resume_unwind(Box::new(())));
            let all_running = Arc::new(Barrier::new(count));
            let (sender, ended) = mpsc::channel();
            for _ in 0..count {
                let all_running = Arc::clone(&all_running);
                let sender = sender.clone();
                spawn(address, move || sender.send(all_running.wait()).unwrap());
            }
            assert!((0..count).all(|_| ended.recv_timeout(Duration::from_secs(60)).is_ok()));
        }
    }
}
