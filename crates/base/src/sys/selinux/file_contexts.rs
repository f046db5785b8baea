//! selabel_lookup(3). libselinux is loaded at the first use, so the programs also run on systems without it.

use std::ffi::{CStr, CString, OsStr, c_char, c_int, c_uint, c_void};
use std::io;
use std::mem::transmute;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::ptr::{self, NonNull};
use std::sync::{Mutex, PoisonError};

use nix::libc;

use super::Label;

const SELABEL_CTX_FILE: c_uint = 0;

type Open = unsafe extern "C" fn(c_uint, *const c_void, c_uint) -> *mut c_void;
type Close = unsafe extern "C" fn(*mut c_void);
type Lookup = unsafe extern "C" fn(*mut c_void, *mut *mut c_char, *const c_char, c_int) -> c_int;
type Free = unsafe extern "C" fn(*mut c_char);
type ContextsPath = unsafe extern "C" fn() -> *const c_char;

/// Inode and change time of each file of the contexts.
type Version = [Option<(u64, i64, i64)>; 4];

struct FileContexts {
    handle: NonNull<c_void>,
    lookup: Lookup,
    free: Free,
    close: Close,
    path: PathBuf,
    version: Version,
}

// SAFETY: the handle belongs to no thread, and the mutex in `lookup` admits one at a time.
unsafe impl Send for FileContexts {}

fn version(path: &Path) -> Version {
    ["", "local", "homedirs", "subs"].map(|extension| {
        let meta = path.with_extension(extension).metadata().ok()?;
        Some((meta.ino(), meta.ctime(), meta.ctime_nsec()))
    })
}

impl FileContexts {
    fn open() -> io::Result<FileContexts> {
        // SAFETY: the name ends with NUL. The library is never unloaded, so its functions stay valid.
        let library = unsafe { libc::dlopen(c"libselinux.so.1".as_ptr(), libc::RTLD_NOW) };
        let symbol = |name: &CStr| {
            // SAFETY: `library` comes from dlopen, and `name` ends with NUL.
            let find = |library: NonNull<c_void>| NonNull::new(unsafe { libc::dlsym(library.as_ptr(), name.as_ptr()) });
            NonNull::new(library)
                .and_then(find)
                .map(NonNull::as_ptr)
                .ok_or_else(|| io::Error::other("cannot load libselinux.so.1"))
        };
        // SAFETY: the types are those of the functions' manual pages.
        let (open, close, lookup, free, contexts_path) = unsafe {
            (
                transmute::<*mut c_void, Open>(symbol(c"selabel_open")?),
                transmute::<*mut c_void, Close>(symbol(c"selabel_close")?),
                transmute::<*mut c_void, Lookup>(symbol(c"selabel_lookup_raw")?),
                transmute::<*mut c_void, Free>(symbol(c"freecon")?),
                transmute::<*mut c_void, ContextsPath>(symbol(c"selinux_file_context_path")?),
            )
        };
        // SAFETY: the result is null, or a string that the library keeps.
        let path = unsafe { NonNull::new(contexts_path().cast_mut()).map(|path| CStr::from_ptr(path.as_ptr())) };
        let path = PathBuf::from(OsStr::from_bytes(path.unwrap_or_default().to_bytes()));
        let version = version(&path);

        // SAFETY: no options are passed.
        let handle = NonNull::new(unsafe { open(SELABEL_CTX_FILE, ptr::null(), 0) });
        Ok(FileContexts {
            handle: handle.ok_or_else(io::Error::last_os_error)?,
            lookup,
            free,
            close,
            path,
            version,
        })
    }

    fn label(&self, path: &Path, format: libc::mode_t) -> io::Result<Option<Label>> {
        let path = CString::new(path.as_os_str().as_bytes())?;
        let mut context = ptr::null_mut();
        // SAFETY: the handle is open, and `path` ends with NUL.
        let status = unsafe {
            (self.lookup)(
                self.handle.as_ptr(),
                &raw mut context,
                path.as_ptr(),
                format.cast_signed(),
            )
        };
        if status != 0 {
            return match io::Error::last_os_error() {
                error if error.kind() == io::ErrorKind::NotFound => Ok(None),
                error => Err(error),
            };
        }

        // SAFETY: on success `context` is a string that the caller frees.
        unsafe {
            let label = Label::from_bytes(CStr::from_ptr(context).to_bytes());
            (self.free)(context);
            Ok(Some(label))
        }
    }
}

impl Drop for FileContexts {
    fn drop(&mut self) {
        // SAFETY: the handle is open, and not used again.
        unsafe { (self.close)(self.handle.as_ptr()) }
    }
}

/// The label that the policy configures for a path. `format` is an `S_IF*` constant. `None` if the policy leaves this path to the
/// kernel, as below /tmp.
pub(super) fn lookup(path: &Path, format: libc::mode_t) -> io::Result<Option<Label>> {
    static CONTEXTS: Mutex<Option<FileContexts>> = Mutex::new(None);
    let failed = |error| io::Error::other(format!("cannot read the SELinux file contexts: {error}"));
    let mut contexts = CONTEXTS.lock().unwrap_or_else(PoisonError::into_inner);
    // The contexts are loaded again if their files have changed, which a package or a command of the same run may cause.
    let current = match contexts.take().filter(|old| old.version == version(&old.path)) {
        Some(current) => current,
        None => FileContexts::open().map_err(failed)?,
    };
    contexts.insert(current).label(path, format).map_err(failed)
}
