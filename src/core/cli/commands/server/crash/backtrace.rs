//! Prints a backtrace from a signal handler, as offsets that `addr2line` translates to source
//! lines.
//!
//! Walking a damaged stack can fault or deadlock, and standard error can block. None of that may
//! keep an output on, so a child process does the work, with a deadline.

use std::ffi::{c_int, c_long, c_uint, c_void};
use std::ptr;
use std::sync::LazyLock;
use std::time::Duration;

use solder_base::types::relaxed_deadline;

const FRAMES_MAX: usize = 48;
const HEADING: &[u8] =
    b"Solder crashed. Please report this backtrace and the output of `solder version`:\n";

static DEADLINE: LazyLock<Duration> = LazyLock::new(|| relaxed_deadline(Duration::from_secs(1)));

/// Reads the deadline and makes glibc load its unwinder. Neither is safe inside a signal handler.
pub(super) fn prepare() {
    LazyLock::force(&DEADLINE);
    capture(&mut [ptr::null_mut()]);
}

/// Prints the backtrace of the calling thread. The caller must have blocked all signals.
pub(super) fn print() {
    const UNUSED: c_long = 0;
    // SAFETY: with these arguments, `clone` is a fork. glibc's `fork` would wait for the
    // allocator's locks, which the crashed thread may hold.
    let child = unsafe {
        libc::syscall(libc::SYS_clone, libc::SIGCHLD as c_long, UNUSED, UNUSED, UNUSED, UNUSED)
    };

    if child == 0 {
        print_and_exit();
    }
    if child > 0 {
        // The child shares the GPIO lines, so it must end before anything can request them again.
        // SAFETY: the status may be null.
        unsafe { libc::waitpid(child as libc::pid_t, ptr::null_mut(), 0) };
    }
}

fn print_and_exit() -> ! {
    for signal in super::CRASH_SIGNALS.into_iter().chain([libc::SIGALRM]) {
        // SAFETY: the default action runs no code in this process.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
    super::unblock_signals();
    // SAFETY: the call takes no pointers.
    unsafe { libc::alarm(DEADLINE.as_secs() as c_uint) };

    let mut frames = [ptr::null_mut(); FRAMES_MAX];
    let count = capture(&mut frames);

    // SAFETY: each length is within its buffer, and the calls do not allocate.
    unsafe {
        libc::write(libc::STDERR_FILENO, HEADING.as_ptr().cast(), HEADING.len());
        libc::backtrace_symbols_fd(frames.as_ptr(), count, libc::STDERR_FILENO);
        libc::_exit(0)
    }
}

/// Fills `frames` with return addresses, and returns their number.
#[cfg(not(target_arch = "arm"))]
fn capture(frames: &mut [*mut c_void]) -> c_int {
    // SAFETY: the length is that of the buffer.
    unsafe { libc::backtrace(frames.as_mut_ptr(), frames.len() as c_int) }
}

/// Fills `frames` with return addresses, and returns their number.
///
/// On 32-bit ARM, unwinding calls Rust's personality routine, which works only with the unwinder
/// that the executable is linked with. The package has LLVM's, and glibc's `backtrace` uses GCC's.
#[cfg(target_arch = "arm")]
fn capture(frames: &mut [*mut c_void]) -> c_int {
    // From the Exception Handling ABI for the Arm Architecture.
    const CORE_REGISTERS: c_int = 0;
    const PROGRAM_COUNTER: u32 = 15;
    const AS_U32: c_int = 0;
    const CONTINUE: c_int = 0;
    const STOP: c_int = 9;

    unsafe extern "C" {
        fn _Unwind_Backtrace(
            visit: unsafe extern "C" fn(*mut c_void, *mut c_void) -> c_int,
            argument: *mut c_void,
        ) -> c_int;
        fn _Unwind_VRS_Get(
            context: *mut c_void,
            class: c_int,
            register: u32,
            representation: c_int,
            value: *mut *mut c_void,
        ) -> c_int;
    }

    unsafe extern "C" fn record(context: *mut c_void, free_slots: *mut c_void) -> c_int {
        // SAFETY: `capture` passes its iterator, and does not use it during the walk.
        let free_slots = unsafe { &mut *free_slots.cast::<std::slice::IterMut<*mut c_void>>() };
        let Some(slot) = free_slots.next() else {
            return STOP;
        };

        // SAFETY: the context comes from the unwinder, and the slot has 32 bits.
        unsafe { _Unwind_VRS_Get(context, CORE_REGISTERS, PROGRAM_COUNTER, AS_U32, slot) };
        CONTINUE
    }

    let capacity = frames.len();
    let mut free_slots = frames.iter_mut();
    // SAFETY: the argument has the type that `record` expects, and outlives the call.
    unsafe { _Unwind_Backtrace(record, (&raw mut free_slots).cast()) };
    (capacity - free_slots.len()) as c_int
}
