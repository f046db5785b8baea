//! Work that is spread over the processors.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

const MAX_THREADS: usize = 4;
/// How long the calling thread waits for the others before it calls `tick` again.
const WAIT: Duration = Duration::from_millis(1);

/// Files for one part of [`map_parts`], if each takes a few system calls. Fewer are not worth a thread.
pub const FILES_PER_PART: usize = 256;

/// Called now and then; its error ends the work.
pub type Tick<'a> = dyn FnMut() -> io::Result<()> + 'a;

/// Calls `work` for all numbers below `count`, on this thread and others, and returns the results in order.
///
/// Each thread takes the next free number until none is left. Only this thread calls `tick`. The others pass `work` a tick that fails
/// with `Interrupted` once any thread has failed.
pub fn for_each<T: Send>(
    count: usize,
    work: &(dyn Fn(usize, &mut Tick<'_>) -> io::Result<T> + Sync),
    tick: &mut Tick<'_>,
) -> io::Result<Vec<T>> {
    let next = AtomicUsize::new(0);
    let stopped = AtomicBool::new(false);
    // The loop of each thread. It returns the results of that thread with their numbers.
    let work_off = |tick: &mut Tick<'_>| -> io::Result<Vec<(usize, T)>> {
        let mut done = Vec::new();
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                return Ok(done);
            }
            let result = work(number, tick);
            done.push((number, result.inspect_err(|_| stopped.store(true, Ordering::Relaxed))?));
        }
    };

    // Counting the processors reads several files, so it is skipped if there is nothing to spread.
    let processors = if count > 1 {
        thread::available_parallelism().map_or(1, usize::from)
    } else {
        1
    };
    let extra_threads = processors.min(MAX_THREADS).min(count).saturating_sub(1);
    let caller = thread::current();
    let mut done = thread::scope(|scope| {
        let worker = || {
            let done = work_off(&mut || {
                if stopped.load(Ordering::Relaxed) {
                    Err(ErrorKind::Interrupted.into())
                } else {
                    Ok(())
                }
            });
            caller.unpark();
            done
        };
        // Where no thread can be started, this one does it all.
        let started: Vec<_> = (0..extra_threads)
            .map_while(|_| thread::Builder::new().spawn_scoped(scope, worker).ok())
            .collect();
        let mut done = work_off(tick);

        // `tick` must still be called while the other threads finish.
        while started.iter().any(|thread| !thread.is_finished()) {
            if done.is_ok()
                && let Err(error) = tick()
            {
                stopped.store(true, Ordering::Relaxed);
                done = Err(error);
            }
            thread::park_timeout(WAIT);
        }

        // Collect the results of the other threads, or pick one error.
        for thread in started {
            let its_result = thread
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("a worker thread terminated")));
            done = match (done, its_result) {
                (Ok(mut done), Ok(more)) => {
                    done.extend(more);
                    Ok(done)
                }
                // `Interrupted` is only the result of another thread's error, so that error is reported.
                (Err(first), Err(second)) if first.kind() == ErrorKind::Interrupted => Err(second),
                (Err(error), _) | (_, Err(error)) => Err(error),
            };
        }
        done
    })?;
    done.sort_unstable_by_key(|(number, _)| *number);
    Ok(done.into_iter().map(|(_, result)| result).collect())
}

/// Calls `work` for each of some parts, such as the chunks of a slice. After an error no further part is begun.
pub fn map_parts<P: Sync, T: Send>(
    parts: impl Iterator<Item = P>,
    work: impl Fn(&P) -> io::Result<T> + Sync,
) -> io::Result<Vec<T>> {
    let parts = Vec::from_iter(parts);
    let has_failed = AtomicBool::new(false);
    let work_on = |number: usize, _: &mut Tick<'_>| {
        if has_failed.load(Ordering::Relaxed) {
            return Err(ErrorKind::Interrupted.into());
        }
        work(&parts[number]).inspect_err(|_| has_failed.store(true, Ordering::Relaxed))
    };
    for_each(parts.len(), &work_on, &mut || Ok(()))
}

/// Calls two functions at the same time, or in turn where no thread can be started.
pub fn both<A, B: Send>(here: impl FnOnce() -> A, beside: impl Fn() -> B + Sync) -> (A, B) {
    thread::scope(|scope| {
        let started = thread::Builder::new().spawn_scoped(scope, &beside);
        let first = here();
        let second = match started {
            Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Err(_) => beside(),
        };
        (first, second)
    })
}
