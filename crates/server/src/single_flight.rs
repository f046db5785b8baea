//! A single-flight LRU cache: the first caller computes a value, the others wait for it. Whether a cached value is
//! still valid is for the caller to say.

use std::collections::HashMap;
use std::hash::Hash;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How often `tick` is called for a caller that waits.
const TICK: Duration = Duration::from_millis(200);

pub struct SingleFlightCache<K, V> {
    entries: Mutex<HashMap<K, Arc<CacheEntry<V>>>>,
    capacity: Capacity<V>,
}

/// When a cache is full.
pub struct Capacity<V> {
    pub max_entries: usize,
    /// Over all values, in the unit of `size_of`.
    pub max_size: usize,
    pub size_of: fn(&V) -> usize,
}

struct CacheEntry<V> {
    state: Mutex<EntryState<V>>,
    computed: Condvar,
}

struct EntryState<V> {
    /// Somebody holds the [`ComputeGuard`].
    computing: bool,
    last_used: Instant,
    value: Option<Arc<V>>,
}

pub enum Lookup<V> {
    /// A valid cached value.
    Hit(Arc<V>),
    /// The caller must compute the value. The second field is the value that was cached, if any, which `is_valid` has rejected.
    Compute(ComputeGuard<V>, Option<Arc<V>>),
    /// Another caller has been computing it for longer than this one waits.
    TimedOut,
}

/// The right to compute a value. When it is dropped without [`SingleFlightCache::insert`], as after an error or a
/// panic, nothing is cached and the next caller computes.
pub struct ComputeGuard<V>(Arc<CacheEntry<V>>);

impl<V> Drop for ComputeGuard<V> {
    fn drop(&mut self) {
        lock(&self.0.state).computing = false;
        self.0.computed.notify_all();
    }
}

impl<K: Clone + Eq + Hash, V> SingleFlightCache<K, V> {
    pub fn new(capacity: Capacity<V>) -> Self {
        SingleFlightCache {
            entries: Mutex::default(),
            capacity,
        }
    }

    /// Looks a value up. Waits at most `timeout` for another caller that computes it, and calls `tick` meanwhile; an
    /// error of `tick` ends the wait.
    pub fn get(
        &self,
        key: K,
        timeout: Duration,
        is_valid: impl Fn(&V) -> bool,
        tick: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<Lookup<V>> {
        let asked = Instant::now();
        let new_entry = || {
            Arc::new(CacheEntry {
                state: Mutex::new(EntryState {
                    computing: false,
                    last_used: asked,
                    value: None,
                }),
                computed: Condvar::new(),
            })
        };
        let entry = Arc::clone(lock(&self.entries).entry(key).or_insert_with(new_entry));

        let mut state = lock(&entry.state);
        state.last_used = asked;

        while state.computing {
            if asked.elapsed() > timeout {
                return Ok(Lookup::TimedOut);
            }
            let waited = entry.computed.wait_timeout(state, TICK);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            tick()?;
        }

        if let Some(value) = state.value.as_ref().filter(|value| is_valid(value)) {
            return Ok(Lookup::Hit(Arc::clone(value)));
        }
        state.computing = true;
        let old = state.value.take();
        drop(state);
        Ok(Lookup::Compute(ComputeGuard(entry), old))
    }

    /// Caches a computed value and wakes the callers that wait for it.
    pub fn insert(&self, guard: ComputeGuard<V>, value: Arc<V>) {
        lock(&guard.0.state).value = Some(value);
        drop(guard);
        self.evict();
    }

    /// Removes the least recently used entries until the rest fits.
    fn evict(&self) {
        let mut entries = lock(&self.entries);
        let last_use_and_size = |entry: &Arc<CacheEntry<V>>| {
            let state = lock(&entry.state);
            let size = state.value.as_ref().map_or(0, |value| (self.capacity.size_of)(value));
            (state.last_used, size)
        };
        let mut by_use: Vec<_> = entries
            .iter()
            .map(|(key, entry)| (last_use_and_size(entry), key))
            .collect();
        by_use.sort_unstable_by_key(|((last_used, _), _)| std::cmp::Reverse(*last_used));

        // Keep the entries that fit, the most recently used first.
        let mut total = 0;
        let mut evicted = Vec::new();
        for (number, ((_, size), key)) in by_use.into_iter().enumerate() {
            if total + size > self.capacity.max_size || number >= self.capacity.max_entries {
                evicted.push(key.clone());
            } else {
                total += size;
            }
        }

        for key in evicted {
            entries.remove(&key);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(cache: &SingleFlightCache<u32, u32>, key: u32) -> Lookup<u32> {
        cache.get(key, Duration::MAX, |_| true, &mut || Ok(())).unwrap()
    }

    fn cache() -> SingleFlightCache<u32, u32> {
        SingleFlightCache::new(Capacity {
            max_entries: 3,
            max_size: 100,
            size_of: |value| *value as usize,
        })
    }

    fn fill(cache: &SingleFlightCache<u32, u32>, key: u32, value: u32) {
        let Lookup::Compute(guard, None) = lookup(cache, key) else {
            panic!("{key} is there")
        };
        cache.insert(guard, Arc::new(value));
    }

    fn keys(cache: &SingleFlightCache<u32, u32>) -> Vec<u32> {
        let mut keys: Vec<u32> = lock(&cache.entries).keys().copied().collect();
        keys.sort_unstable();
        keys
    }

    #[test]
    fn least_recently_used_entries_are_evicted() {
        let cache = cache();
        for key in 0..3 {
            fill(&cache, key, 10);
        }
        assert!(matches!(lookup(&cache, 0), Lookup::Hit(value) if *value == 10));
        fill(&cache, 3, 10);
        assert_eq!(keys(&cache), [0, 2, 3]);
        fill(&cache, 4, 85);
        assert_eq!(keys(&cache), [3, 4]);
        fill(&cache, 5, 101);
        assert_eq!(keys(&cache), [3, 4], "what never has room displaces nothing");
    }

    #[test]
    fn failed_computation_is_retried_by_next_waiter() {
        let cache = cache();
        let Lookup::Compute(guard, None) = lookup(&cache, 1) else {
            panic!()
        };

        let mut ticks = 0;
        let waited = cache.get(1, TICK, |_| true, &mut || {
            ticks += 1;
            Ok(())
        });
        assert!(matches!(waited, Ok(Lookup::TimedOut)) && ticks > 0);

        let gone = cache.get(
            1,
            Duration::MAX,
            |_| true,
            &mut || Err(io::ErrorKind::BrokenPipe.into()),
        );
        assert!(gone.is_err());
        drop(guard);
        fill(&cache, 1, 7);
        match cache.get(1, Duration::MAX, |_| false, &mut || Ok(())) {
            Ok(Lookup::Compute(_, Some(before))) => assert_eq!(*before, 7),
            _ => panic!("what does not hold is found out anew"),
        }
        fill(&cache, 1, 8);
    }
}
