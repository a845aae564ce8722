//! Random numbers of a simulation thread: libc's `getrandom` (the function, and the system call by its number) returns
//! data from a seed instead of the kernel.
//!
//! `HashMap` keys, tokio's scheduler, `rand`, ring and quinn all use it, so replacing it makes them repeatable. Threads
//! without a seed keep the kernel's random numbers.
//!
//! Invariant: nothing changes for a thread that did not call [`seed`].
//! Only on Linux. On other systems [`seed`] returns `false`.

use std::cell::Cell;

thread_local! {
    /// The generator state of this thread. `None` uses the kernel. It is `const` and has no destructor, so it can be
    /// read at any point of a thread's life without drawing random numbers.
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Makes this thread draw its random numbers from the seed. Returns whether that works: `false` where the system's
/// source cannot be replaced, or where another library has replaced it.
#[must_use]
pub fn seed(seed: u64) -> bool {
    STATE.set(Some(seed));
    let first = draw();
    STATE.set(Some(seed));
    let again = draw();
    STATE.set(Some(seed));
    first.is_some() && first == again
}

/// Restores the kernel's random numbers for this thread.
pub fn unseed() {
    STATE.set(None);
}

/// Draws random bytes the way libraries do.
#[cfg(target_os = "linux")]
fn draw() -> Option<[u8; 16]> {
    let mut bytes = [0u8; 16];
    #[expect(unsafe_code, reason = "calls the C library, as other libraries do")]
    // SAFETY: the pointer and the length are those of a live buffer.
    let got = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    (got == 16).then_some(bytes)
}

#[cfg(not(target_os = "linux"))]
fn draw() -> Option<[u8; 16]> {
    None
}

/// SplitMix64. Every state is valid, and every call advances it.
#[cfg(target_os = "linux")]
fn next() -> Option<u64> {
    let state = STATE.get()?.wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(Some(state));
    let z = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Some(z ^ (z >> 31))
}

#[cfg(target_os = "linux")]
mod replaced {
    #![expect(unsafe_code, reason = "defines three symbols of the C library")]

    use std::ffi::{c_int, c_long, c_uint, c_void};
    use std::sync::atomic::{AtomicPtr, Ordering};

    /// The C library's `syscall`, all of whose arguments are words.
    type Syscall = unsafe extern "C" fn(c_long, c_long, c_long, c_long, c_long, c_long, c_long) -> c_long;

    /// The address of the C library's own `syscall`, after the first look-up.
    static REAL: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());

    fn real_syscall() -> Syscall {
        let mut found = REAL.load(Ordering::Relaxed);
        if found.is_null() {
            // SAFETY: the name ends with a zero byte; the result is checked below.
            found = unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) };
            REAL.store(found, Ordering::Relaxed);
        }
        if found.is_null() {
            // The process cannot work without it, not even print a message.
            std::process::abort();
        }
        // SAFETY: the symbol of this name in the C library is this function; on every Linux, words are passed to it as
        // to any other function.
        unsafe { std::mem::transmute::<*mut c_void, Syscall>(found) }
    }

    /// Fills the buffer from the seed. `false` if this thread has none.
    ///
    /// # Safety
    /// There must be `len` writable bytes.
    unsafe fn fill(buffer: *mut c_void, len: usize) -> bool {
        let mut done = 0;
        while done < len {
            let Some(word) = super::next() else { return false };
            let part = (len - done).min(8);
            // SAFETY: `done + part <= len`, and the caller gave `len` writable bytes.
            unsafe {
                std::ptr::copy_nonoverlapping(
                    word.to_le_bytes().as_ptr(),
                    buffer.cast::<u8>().add(done),
                    part,
                );
            }
            done += part;
        }
        // An empty buffer is left to the kernel.
        len > 0
    }

    /// Replaces libc's function of this name in every program that links this crate.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getrandom(buffer: *mut c_void, len: usize, flags: c_uint) -> isize {
        // SAFETY: the caller's buffer, handed on as it came.
        unsafe {
            syscall(
                libc::SYS_getrandom,
                buffer as c_long,
                len as c_long,
                c_long::from(flags),
                0,
                0,
                0,
            ) as isize
        }
    }

    /// Replaces libc's function of this name, like `getrandom`.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn getentropy(buffer: *mut c_void, len: usize) -> c_int {
        // SAFETY: the caller's buffer, handed on as it came.
        let got = unsafe { getrandom(buffer, len, 0) };
        if usize::try_from(got) == Ok(len) { 0 } else { -1 }
    }

    /// Replaces libc's function of this name, since some libraries request random numbers by the number of the system
    /// call. All other calls are forwarded.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn syscall(
        number: c_long,
        a: c_long,
        b: c_long,
        c: c_long,
        d: c_long,
        e: c_long,
        f: c_long,
    ) -> c_long {
        // SAFETY: for this call the kernel's contract is a buffer of that length.
        if number == libc::SYS_getrandom && unsafe { fill(a as *mut c_void, b as usize) } {
            return b;
        }
        // SAFETY: the arguments are forwarded unchanged.
        unsafe { real_syscall()(number, a, b, c, d, e, f) }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::collections::hash_map::RandomState;
    use std::hash::BuildHasher as _;

    use rand::RngExt as _;

    /// The values that the libraries of a node draw, on a new thread.
    #[expect(
        clippy::disallowed_methods,
        reason = "threads, and what they draw, are what is tested"
    )]
    fn drawn(with: Option<u64>) -> (u64, [u8; 32]) {
        std::thread::spawn(move || {
            if let Some(seed) = with {
                assert!(super::seed(seed), "the system's randomness is not replaced");
            }
            #[expect(
                clippy::disallowed_methods,
                reason = "what is tested is that even this repeats"
            )]
            let random = rand::rng().random();
            (RandomState::new().hash_one(7), random)
        })
        .join()
        .expect("it does not panic")
    }

    #[test]
    fn a_seeded_thread_draws_the_same_again_and_others_do_not() {
        assert_eq!(drawn(Some(1)), drawn(Some(1)));
        assert_ne!(drawn(Some(1)), drawn(Some(2)));
        assert_ne!(drawn(None), drawn(None));
    }
}
