//! The message functions. They print through C's streams, so that their output stays in order with the copytool's.

use std::ffi::{CStr, CString, VaList, c_char, c_int};
use std::sync::atomic::{AtomicI32, AtomicPtr, Ordering};
use std::{mem, ptr};

use crate::bridge::{errno, set_errno};
use crate::events;

/// `LLAPI_MSG_ERROR`.
pub const ERROR: c_int = 2;
/// `LLAPI_MSG_NO_ERRNO`: a flag in the level that omits the errno from the message.
pub const NO_ERRNO: c_int = 0x10;
const WARN: c_int = 3;
const DEBUG: c_int = 6;
const LEVEL_MASK: c_int = 0x07;
const MAX_MESSAGE_BYTES: usize = 2048;

/// `llapi_log_callback_t`.
pub type Callback =
    unsafe extern "C" fn(level: c_int, err: c_int, format: *const c_char, arguments: VaList<'_>);

// These need no lock, which a copytool's child could inherit in the locked state.
static HIGHEST_LEVEL: AtomicI32 = AtomicI32::new(WARN);
static COMMAND: AtomicPtr<c_char> = AtomicPtr::new(ptr::null_mut());
static ERROR_CALLBACK: CallbackSlot = CallbackSlot::new(print_error);
static INFO_CALLBACK: CallbackSlot = CallbackSlot::new(print_info);

unsafe extern "C" {
    static mut stdout: *mut libc::FILE;
    static mut stderr: *mut libc::FILE;
    static mut program_invocation_short_name: *const c_char;

    fn vsnprintf(buffer: *mut c_char, size: usize, format: *const c_char, arguments: VaList<'_>) -> c_int;
    fn vfprintf(stream: *mut libc::FILE, format: *const c_char, arguments: VaList<'_>) -> c_int;
}

struct CallbackSlot {
    /// A [`Callback`], or NULL.
    custom: AtomicPtr<()>,
    default: Callback,
}

impl CallbackSlot {
    const fn new(default: Callback) -> Self {
        Self { custom: AtomicPtr::new(ptr::null_mut()), default }
    }

    fn replace(&self, callback: Option<Callback>) -> Callback {
        let address = callback.map_or(ptr::null_mut(), |callback| callback as *mut ());
        self.callback_at(self.custom.swap(address, Ordering::Relaxed))
    }

    fn callback_at(&self, address: *mut ()) -> Callback {
        // SAFETY: only `replace` stores addresses, and `Option<Callback>` represents `None` as NULL.
        unsafe { mem::transmute::<*mut (), Option<Callback>>(address) }.unwrap_or(self.default)
    }

    /// # Safety
    /// The arguments must match the format.
    unsafe fn call(&self, level: c_int, err: c_int, format: *const c_char, arguments: VaList<'_>) {
        if level & LEVEL_MASK > llapi_msg_get_level() {
            return;
        }

        let saved = errno();
        let callback = self.callback_at(self.custom.load(Ordering::Relaxed));
        // SAFETY: the caller guarantees the arguments, and whoever has set the callback guarantees that.
        unsafe { callback(level, err, format, arguments) };
        set_errno(saved);
    }
}

/// Reports an error.
///
/// # Safety
/// The arguments must match the format.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_error(level: c_int, err: c_int, format: *const c_char, arguments: ...) {
    // SAFETY: the caller guarantees the arguments.
    unsafe { ERROR_CALLBACK.call(level, err.wrapping_abs(), format, arguments) }
}

/// Reports information.
///
/// # Safety
/// The arguments must match the format.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_printf(level: c_int, format: *const c_char, arguments: ...) {
    // SAFETY: the caller guarantees the arguments.
    unsafe { INFO_CALLBACK.call(level, 0, format, arguments) }
}

/// Writes a message to the event FIFO.
///
/// # Safety
/// The arguments must match the format.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_log_error(
    level: c_int,
    err: c_int,
    format: *const c_char,
    arguments: VaList<'_>,
) {
    // SAFETY: the caller guarantees the arguments.
    let text = unsafe { formatted(format, arguments) };
    events::log(level, err, &String::from_utf8_lossy(&text));
}

/// Reports an error of the library as [`llapi_error`] would.
pub fn error(err: c_int, text: &str) {
    message(ERROR, err, text);
}

/// Reports an error without an errno.
pub fn error_text(text: &str) {
    message(ERROR | NO_ERRNO, 0, text);
}

fn message(level: c_int, err: c_int, text: &str) {
    if let Ok(text) = CString::new(text) {
        // SAFETY: `text` is a C string that outlives the call.
        unsafe { llapi_error(level, err, c"%s".as_ptr(), text.as_ptr()) }
    }
}

unsafe extern "C" fn print_error(level: c_int, err: c_int, format: *const c_char, arguments: VaList<'_>) {
    let err = if level & NO_ERRNO == 0 { Some(err) } else { None };
    // SAFETY: the stream is libc's, and the caller of a `Callback` guarantees the arguments.
    unsafe { print_line(stderr, &formatted(format, arguments), err) }
}

unsafe extern "C" fn print_info(_level: c_int, err: c_int, format: *const c_char, arguments: VaList<'_>) {
    // SAFETY: the stream is libc's, and the caller of a `Callback` guarantees the arguments.
    unsafe {
        if err == 0 {
            vfprintf(stdout, format, arguments);
        } else {
            print_line(stdout, &formatted(format, arguments), Some(err));
        }
    }
}

/// # Safety
/// The arguments must match the format.
unsafe fn formatted(format: *const c_char, arguments: VaList<'_>) -> Vec<u8> {
    let mut buffer = [0; MAX_MESSAGE_BYTES];
    // SAFETY: the caller guarantees the arguments, and the size is that of the buffer.
    unsafe { vsnprintf(buffer.as_mut_ptr().cast(), buffer.len(), format, arguments) };
    buffer.into_iter().take_while(|byte| *byte != 0).collect()
}

/// # Safety
/// `stream` must be open.
unsafe fn print_line(stream: *mut libc::FILE, mut text: &[u8], err: Option<c_int>) {
    while let Some(shorter) = text.strip_suffix(b"\n") {
        text = shorter;
    }
    let cause = err.map(|err| format!(": {} ({err})", events::errno_text(err))).unwrap_or_default();
    let line = [&program_and_command(), b": ".as_slice(), text, cause.as_bytes(), b"\n"].concat();

    // SAFETY: the caller guarantees the stream, and the length is that of `line`.
    unsafe { libc::fwrite(line.as_ptr().cast(), 1, line.len(), stream) };
}

fn program_and_command() -> Vec<u8> {
    // SAFETY: libc sets this to a C string before `main`.
    let program = unsafe { CStr::from_ptr(program_invocation_short_name) }.to_bytes();
    let command = COMMAND.load(Ordering::Acquire);
    if command.is_null() {
        return program.to_vec();
    }

    // SAFETY: the caller of `llapi_set_command_name` guarantees that this is a live C string.
    [program, unsafe { CStr::from_ptr(command) }.to_bytes()].join(&b' ')
}

/// Sets the error callback (NULL for the default) and returns the previous one.
///
/// # Safety
/// `callback` must accept any format with matching arguments.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_error_callback_set(callback: Option<Callback>) -> Callback {
    ERROR_CALLBACK.replace(callback)
}

/// Sets the information callback (NULL for the default) and returns the previous one.
///
/// # Safety
/// `callback` must accept any format with matching arguments.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_info_callback_set(callback: Option<Callback>) -> Callback {
    INFO_CALLBACK.replace(callback)
}

/// Sets the highest level that is printed, 0 to 6.
#[unsafe(no_mangle)]
pub extern "C" fn llapi_msg_set_level(level: c_int) {
    HIGHEST_LEVEL.store(level.clamp(0, DEBUG), Ordering::Relaxed);
}

/// Returns the highest level that is printed.
#[unsafe(no_mangle)]
pub extern "C" fn llapi_msg_get_level() -> c_int {
    HIGHEST_LEVEL.load(Ordering::Relaxed)
}

/// Sets the command's name in messages.
///
/// # Safety
/// `name` must be NULL or a string that lives until it is replaced.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_set_command_name(name: *const c_char) {
    COMMAND.store(name.cast_mut(), Ordering::Release);
}

/// Removes the command name from messages.
#[unsafe(no_mangle)]
pub extern "C" fn llapi_clear_command_name() {
    COMMAND.store(ptr::null_mut(), Ordering::Release);
}
