//! Returns memory that is no longer needed to the kernel.

#![allow(unsafe_code)] // madvise, over the segments that the loader names

use std::ffi::c_void;

use nix::libc;

/// Returns the pages of code and constants, and free heap pages, to the kernel. Code that is needed again is read from the
/// page cache. Worth it for long work that needs little of what the start needed.
pub fn release_unused_pages() {
    /// Called for each loaded object. The first one is the program; it ends the iteration.
    unsafe extern "C" fn release_read_only_segments(
        info: *mut libc::dl_phdr_info,
        _: libc::size_t,
        _: *mut c_void,
    ) -> libc::c_int {
        // SAFETY: the loader hands over a description of an object that is loaded, with as many headers as it says.
        let (base, headers) = unsafe {
            let info = &*info;
            let headers = std::slice::from_raw_parts(info.dlpi_phdr, usize::from(info.dlpi_phnum));
            (info.dlpi_addr, headers)
        };
        for header in headers {
            if header.p_type == libc::PT_LOAD && header.p_flags & libc::PF_W == 0 {
                release_pages(base + header.p_vaddr, header.p_memsz);
            }
        }
        1
    }
    // SAFETY: the function keeps nothing of what it is given.
    unsafe { libc::dl_iterate_phdr(Some(release_read_only_segments), std::ptr::null_mut()) };
    release_free_heap();
}

/// Returns free heap pages to the kernel. The C library has a heap for each of several threads, and reuses freed memory only within its
/// heap. Without this call, work that needs much memory for a moment leaves that amount in each of them.
pub fn release_free_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: no memory that is in use is touched.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Gives each buffer of 1 MiB or more a mapping of its own, which returns to the kernel when it is freed. By default the C library raises
/// that limit to the largest buffer so far, and then keeps twice as much in the heap of each thread: see mallopt(3). Call it before
/// any thread is started.
pub fn map_large_buffers() {
    #[cfg(target_env = "gnu")]
    for threshold in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        // SAFETY: this only tunes later allocations.
        unsafe { libc::mallopt(threshold, 1 << 20) };
    }
}

/// Returns the pages of a read-only segment to the kernel. Partial pages at its ends stay, as they may hold other data.
fn release_pages(start: u64, size: u64) {
    // 64 KiB is a multiple of all usual page sizes.
    let page = 1 << 16;
    let from = start.next_multiple_of(page);
    let to = (start + size) / page * page;
    let (Ok(from), Ok(length)) = (usize::try_from(from), usize::try_from(to.saturating_sub(from))) else {
        return;
    };

    // SAFETY: a read-only segment is identical to its file, and is read from there again. An error only leaves memory in use, so it is
    // ignored.
    let _ = unsafe { libc::madvise(from as *mut c_void, length, libc::MADV_DONTNEED) };
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The resident pages of this program's own code, in KiB.
    fn resident() -> u64 {
        let own = std::env::current_exe().unwrap();
        let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let mut inside = false;
        let mut sum = 0;
        for line in maps.lines() {
            if line.contains('-') && line.contains("r-xp") {
                inside = line.ends_with(own.to_str().unwrap());
            } else if let (true, Some(rest)) = (inside, line.strip_prefix("Rss:")) {
                sum += rest.trim().trim_end_matches(" kB").parse::<u64>().unwrap();
                inside = false;
            }
        }
        sum
    }

    /// Has the kernel load all of this program's own code.
    fn load_code() {
        use std::os::unix::fs::FileExt;
        let own = std::env::current_exe().unwrap();
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let memory = std::fs::File::open("/proc/self/mem").unwrap();
        let is_own = |line: &&str| line.contains("r-xp") && line.ends_with(own.to_str().unwrap());
        let (start, end) = maps
            .lines()
            .find(is_own)
            .unwrap()
            .split_once(' ')
            .unwrap()
            .0
            .split_once('-')
            .unwrap();

        let address = |text| usize::from_str_radix(text, 16).unwrap();
        for page in (address(start)..address(end)).step_by(4096) {
            memory.read_exact_at(&mut [0], page as u64).unwrap();
        }
    }

    #[test]
    fn released_code_is_loaded_again() {
        // In a process of its own: other tests that run beside this one load the code again at once.
        const ALONE: &str = "DSAU_TEST_MEMORY_ALONE";
        if std::env::var_os(ALONE).is_none() {
            let name = "sys::memory::tests::released_code_is_loaded_again";
            let out = std::process::Command::new(std::env::current_exe().unwrap())
                .args(["--exact", name, "--test-threads=1", "--nocapture"])
                .env(ALONE, "1")
                .output()
                .unwrap();
            let said = String::from_utf8_lossy(&out.stdout);
            assert!(
                out.status.success() && said.contains("1 passed"),
                "{said}{}",
                String::from_utf8_lossy(&out.stderr)
            );
            return;
        }

        let page = |n: usize| std::hint::black_box(format!("{n:?} {:e}", n as f64));
        load_code();
        let before = resident();
        let text = page(7);
        release_unused_pages();
        let after = resident();
        assert!(after * 2 < before, "{before} KiB, then {after} KiB");
        assert_eq!(page(7), text);
    }
}
