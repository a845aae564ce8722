//! Limits the memory that calls of SQLite allocate. SQLite's own limit is for the whole process, so one query would fail the others.
//!
//! Invariant: the allocator is SQLite's own, with a counter around it. Outside of [`limited`] nothing is refused, so other users of SQLite
//! in the process are not affected.
#![expect(unsafe_code, reason = "SQLite calls its allocator through C")]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

use rusqlite::ffi;

/// Most bytes by which one call may grow SQLite's memory in a process without a shared limit, such as a simulation.
const CALL_MAX: i64 = 256 << 20;
/// Bytes that every call may allocate, whatever the others have. It takes more from the shared limit, in steps of this size.
const STEP: i64 = 8 << 20;

/// The limit that the running calls share, and what they have taken of it.
static SHARED_MAX: AtomicI64 = AtomicI64::new(i64::MAX);
static SHARED: AtomicI64 = AtomicI64::new(0);

/// Limits the memory of all large statements of this process together. One statement may take all of it.
pub fn limit_statement_memory(bytes: u64) {
    SHARED_MAX.store(i64::try_from(bytes).unwrap_or(i64::MAX), Ordering::Relaxed);
}

fn has_shared_limit() -> bool {
    SHARED_MAX.load(Ordering::Relaxed) < i64::MAX
}

/// Takes bytes from the shared limit, if it has so many left.
fn take(bytes: i64) -> bool {
    let more = |taken: i64| Some(taken + bytes).filter(|taken| *taken <= SHARED_MAX.load(Ordering::Relaxed));
    SHARED
        .try_update(Ordering::Relaxed, Ordering::Relaxed, more)
        .is_ok()
}

/// A part of the shared limit, for memory of a statement that SQLite does not allocate.
#[derive(Default)]
pub(crate) struct Share(i64);

impl Share {
    /// Returns whether the limit allows so many bytes.
    pub(crate) fn grow_to(&mut self, bytes: u64) -> bool {
        let more = bytes as i64 - self.0;
        if more > 0 && take(more) {
            self.0 += more;
        }
        self.0 >= bytes as i64
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if self.0 > 0 {
            SHARED.fetch_sub(self.0, Ordering::Relaxed);
        }
    }
}

/// The error of a statement that has reached a limit.
pub(crate) fn exceeded() -> String {
    let remedy = "aggregate fewer rows, and check the conditions of its joins";
    match has_shared_limit() {
        true => format!(
            "the running statements need more than {} MiB of memory, a quarter of `memory-mib`: raise it, or {remedy}",
            SHARED_MAX.load(Ordering::Relaxed) >> 20
        ),
        false => format!(
            "the statement needs more than {} MiB of memory: {remedy}",
            CALL_MAX >> 20
        ),
    }
}

/// The bytes of one call.
#[derive(Clone, Copy, Default)]
struct Call {
    grown: i64,
    shared: i64,
}

/// The functions of SQLite's allocator.
struct Allocator {
    malloc: unsafe extern "C" fn(c_int) -> *mut c_void,
    realloc: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

static INNER: OnceLock<Allocator> = OnceLock::new();

thread_local! {
    /// The call on this thread.
    static CALL: Cell<Option<Call>> = const { Cell::new(None) };
}

/// Installs the counter. Call it once. SQLite allows that only before its first use in the process.
pub(crate) fn install() {
    // SAFETY: the fields are optional functions and a pointer, for which zero means none.
    let mut methods: ffi::sqlite3_mem_methods = unsafe { std::mem::zeroed() };
    // SAFETY: this option takes a pointer to such a structure. After a failure, the structure is still empty.
    unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETMALLOC, &raw mut methods) };
    let (Some(malloc), Some(realloc), Some(free), Some(size)) =
        (methods.xMalloc, methods.xRealloc, methods.xFree, methods.xSize)
    else {
        return;
    };
    INNER.get_or_init(|| Allocator {
        malloc,
        realloc,
        free,
        size,
    });
    methods.xMalloc = Some(counted_malloc);
    methods.xRealloc = Some(counted_realloc);
    methods.xFree = Some(counted_free);
    // SAFETY: SQLite copies the structure. The new functions and the old ones accept each other's allocations.
    unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods) };
}

/// Runs calls of SQLite, which get `SQLITE_NOMEM` beyond a limit.
pub(crate) fn limited<T>(calls: impl FnOnce() -> T) -> T {
    /// Also restores the limit after a panic.
    struct Restore(Option<Call>);
    impl Drop for Restore {
        fn drop(&mut self) {
            if let Some(Call {
                shared: shared @ 1.., ..
            }) = CALL.replace(self.0)
            {
                SHARED.fetch_sub(shared, Ordering::Relaxed);
            }
        }
    }
    let _restore = Restore(CALL.replace(Some(Call::default())));
    calls()
}

/// The memory that a connection holds between calls: its schema, savepoints and caches.
#[derive(Default)]
pub(crate) struct Held(Call);

impl Held {
    /// What any connection may hold. It takes more from the shared limit.
    const OWN: i64 = 6 << 20;
    const MAX: i64 = 64 << 20;

    /// Adds what the call on this thread has allocated so far. Call it within [`limited`].
    pub(crate) fn add_call(&mut self) -> Result<(), String> {
        let Some(call) = CALL.replace(Some(Call::default())) else {
            return Ok(());
        };
        self.0.grown = (self.0.grown + call.grown).max(0);
        let shared = (self.0.grown - Self::OWN).max(0);
        let more = shared - std::mem::replace(&mut self.0.shared, shared);
        let total = SHARED.fetch_add(more - call.shared, Ordering::Relaxed) + more - call.shared;
        if self.0.grown <= Self::MAX && (more <= 0 || total <= SHARED_MAX.load(Ordering::Relaxed)) {
            return Ok(());
        }
        Err(format!(
            "the schema and the savepoints take {} MiB of memory; at most {} MiB are allowed, and a quarter of `memory-mib` for all \
             databases: use fewer or smaller ones",
            self.0.grown >> 20,
            Self::MAX >> 20
        ))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        SHARED.fetch_sub(self.0.shared, Ordering::Relaxed);
    }
}

/// Counts a change of the allocated bytes, unless it exceeds the limit.
fn count(growth: c_int) -> bool {
    let Some(mut call) = CALL.get() else { return true };
    call.grown += i64::from(growth);
    while call.grown > STEP + call.shared {
        if call.grown > CALL_MAX && !has_shared_limit() || !take(STEP) {
            call.grown -= i64::from(growth);
            CALL.set(Some(call));
            return false;
        }
        call.shared += STEP;
    }
    CALL.set(Some(call));
    true
}

unsafe extern "C" fn counted_malloc(bytes: c_int) -> *mut c_void {
    match count(bytes) {
        // SAFETY: SQLite's argument goes to its own function.
        true => unsafe { (INNER.wait().malloc)(bytes) },
        false => std::ptr::null_mut(),
    }
}

unsafe extern "C" fn counted_realloc(old: *mut c_void, bytes: c_int) -> *mut c_void {
    // SAFETY: SQLite passes a live allocation of this allocator.
    match count(bytes - unsafe { (INNER.wait().size)(old) }) {
        // SAFETY: as above.
        true => unsafe { (INNER.wait().realloc)(old, bytes) },
        false => std::ptr::null_mut(),
    }
}

unsafe extern "C" fn counted_free(old: *mut c_void) {
    // SAFETY: SQLite passes a live allocation of this allocator.
    count(-unsafe { (INNER.wait().size)(old) });
    // SAFETY: as above.
    unsafe { (INNER.wait().free)(old) };
}
