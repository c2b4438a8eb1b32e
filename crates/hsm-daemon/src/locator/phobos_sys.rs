//! Loads `libphobos_store` at run time. All unsafe calls into Phobos are in this module.
//!
//! The functions come from `phobos_store.h`: `phobos_init`, which has no arguments, and `phobos_locate`, with
//! either the signature of Phobos 1.95 to 2.2 or that of Phobos 3, which adds a copy name.

use std::ffi::{CStr, CString, c_char, c_int};
use std::io;
use std::ptr::{null, null_mut};

use libloading::Library;

type Init = unsafe extern "C" fn() -> c_int;
type Locate = unsafe extern "C" fn(
    object_id: *const c_char,
    uuid: *const c_char,
    version: c_int,
    focus_host: *const c_char,
    host: *mut *mut c_char,
    new_lock_count: *mut c_int,
) -> c_int;
type LocateWithCopyName = unsafe extern "C" fn(
    object_id: *const c_char,
    uuid: *const c_char,
    version: c_int,
    focus_host: *const c_char,
    copy_name: *const c_char,
    host: *mut *mut c_char,
    new_lock_count: *mut c_int,
) -> c_int;

#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    /// The library or one of its functions is missing.
    #[error(transparent)]
    Library(#[from] libloading::Error),
    #[error("phobos_init in {library} failed: {source}")]
    Init { library: String, source: io::Error },
}

/// The loaded and initialized library. It is never unloaded, because it may have started threads.
pub(super) struct Phobos {
    library: std::mem::ManuallyDrop<Library>,
    has_copy_name: bool,
}

impl Phobos {
    /// Loads and initializes the library. `has_copy_name` selects the Phobos 3 signature of `phobos_locate`.
    pub(super) fn load(name: &str, has_copy_name: bool) -> Result<Self, LoadError> {
        // SAFETY: the administrator chooses the library, and its constructors are trusted like those of any
        // linked library.
        let library = unsafe { Library::new(name) }?;
        let library = std::mem::ManuallyDrop::new(library);

        // SAFETY: the symbol has this type in phobos_store.h. It is called once, on one thread, before any
        // other function. Versions before 3 may not have it.
        let init = unsafe { library.get::<Init>(b"phobos_init\0") };
        match init {
            Ok(init) => {
                // SAFETY: as above; the function has no arguments.
                let result = unsafe { init() };
                if result != 0 {
                    let source = io::Error::from_raw_os_error(result.saturating_neg());
                    return Err(LoadError::Init { library: name.to_owned(), source });
                }
            }
            // Phobos 3 always has `phobos_init`, so a missing function is an error there.
            Err(error) if has_copy_name => return Err(error.into()),
            Err(_) => {}
        }

        // Detect a missing symbol now rather than at the first request.
        //
        // SAFETY: the symbol is only looked up, not called.
        unsafe { library.get::<Locate>(b"phobos_locate\0") }?;
        Ok(Self { library, has_copy_name })
    }

    /// Returns the host that is best placed to read this object, or `None` if Phobos names no host.
    /// `focus_host` is preferred in a tie.
    pub(super) fn locate(&self, oid: &str, focus_host: Option<&str>) -> io::Result<Option<String>> {
        let oid = CString::new(oid)?;
        let focus_host = focus_host.map(CString::new).transpose()?;
        let focus_host = focus_host.as_ref().map_or(null(), |focus_host| focus_host.as_ptr());

        // The object is selected by its id alone, so these arguments are left unset.
        let uuid = null();
        let version = 0;
        let copy_name = null();

        let mut host: *mut c_char = null_mut();
        let mut new_lock_count: c_int = 0;
        // SAFETY: the symbol has the type in phobos_store.h that the administrator selected with
        // `has_copy_name`. All pointers are NULL or valid for the duration of the call, and the library has
        // been initialized.
        let result = unsafe {
            if self.has_copy_name {
                let locate =
                    self.library.get::<LocateWithCopyName>(b"phobos_locate\0").map_err(io::Error::other)?;
                locate(
                    oid.as_ptr(),
                    uuid,
                    version,
                    focus_host,
                    copy_name,
                    &raw mut host,
                    &raw mut new_lock_count,
                )
            } else {
                let locate = self.library.get::<Locate>(b"phobos_locate\0").map_err(io::Error::other)?;
                locate(oid.as_ptr(), uuid, version, focus_host, &raw mut host, &raw mut new_lock_count)
            }
        };

        // Free the host's name whatever the result is.
        let mut name = None;
        if !host.is_null() {
            // SAFETY: the library returned a NUL-terminated string allocated with malloc, which the caller
            // now owns.
            name = Some(unsafe { CStr::from_ptr(host) }.to_string_lossy().into_owned());
            // SAFETY: as above, and no reference to the string remains.
            unsafe { libc::free(host.cast()) };
        }
        match result {
            0 => Ok(name.filter(|name| !name.is_empty())),
            error => Err(io::Error::from_raw_os_error(error.saturating_neg())),
        }
    }
}
