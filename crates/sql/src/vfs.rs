//! The file system that SQLite gets. The database is a [`File`], and every other file is a [`Scratch`].
//!
//! Invariant: SQLite calls these functions only within a call of a connection, on the thread of that call, and no function panics.
#![expect(unsafe_code, reason = "SQLite calls its file system through C")]

use std::cell::{Cell, RefCell};
use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::{Arc, Once};

use parking_lot::Mutex;
use rusqlite::{OpenFlags, ffi};

use crate::file::File;
use crate::scratch::Scratch;
use crate::{Error, PAGE, memory};

const NAME: &CStr = c"clinch";
/// The start of 1970 in SQLite's time, which counts milliseconds of Julian days.
const UNIX_EPOCH_MS: i64 = 210_866_760_000_000;

thread_local! {
    /// The database of the connection that this thread opens.
    static OPENING: Cell<Option<Arc<Mutex<File>>>> = const { Cell::new(None) };
    static NOW_MS: Cell<u64> = const { Cell::new(0) };
    /// Whether SQLite has asked for that time.
    static HAS_READ_TIME: Cell<bool> = const { Cell::new(false) };
    /// SQLite passes on only a number, so the first reason waits here.
    static FAILURE: RefCell<Option<Error>> = const { RefCell::new(None) };
}

/// Must precede the first connection of the process, for the limits of memory.
pub(crate) fn register_once() {
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(register);
}

/// Opens a connection to a file.
pub(crate) fn connect(file: Arc<Mutex<File>>) -> rusqlite::Result<rusqlite::Connection> {
    register_once();
    OPENING.set(Some(file));
    let flags =
        OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let opened = rusqlite::Connection::open_with_flags_and_vfs("actor", flags, &*NAME.to_string_lossy());
    OPENING.set(None);
    opened
}

/// Runs calls of SQLite at this time. Also returns the first failure of a file meanwhile.
pub(crate) fn at_time<T>(now_ms: u64, calls: impl FnOnce() -> T) -> (T, Option<Error>) {
    NOW_MS.set(now_ms);
    HAS_READ_TIME.set(false);
    FAILURE.set(None);
    (memory::limited(calls), FAILURE.take())
}

/// Whether the last calls of [`at_time`] on this thread have read the time.
pub(crate) fn has_read_time() -> bool {
    HAS_READ_TIME.get()
}

/// Makes `last_insert_rowid()` what it is in a new connection.
pub(crate) fn forget_last_insert(sqlite: &rusqlite::Connection) {
    // SAFETY: the connection is open, and only this thread uses it.
    unsafe { ffi::sqlite3_set_last_insert_rowid(sqlite.handle(), 0) };
}

/// Whether a deferred foreign key would fail the commit.
pub(crate) fn has_deferred_violations(sqlite: &rusqlite::Connection) -> bool {
    let (mut now, mut most) = (0, 0);
    // SAFETY: the connection is open, only this thread uses it, and both integers are valid for writes.
    unsafe {
        ffi::sqlite3_db_status(
            sqlite.handle(),
            ffi::SQLITE_DBSTATUS_DEFERRED_FKS,
            &raw mut now,
            &raw mut most,
            0,
        )
    };
    now != 0
}

fn register() {
    memory::install();
    let vfs = Box::leak(Box::new(ffi::sqlite3_vfs {
        iVersion: 2,
        szOsFile: size_of::<Handle>() as c_int,
        mxPathname: 64,
        zName: NAME.as_ptr(),
        xOpen: Some(open),
        xDelete: Some(delete),
        xAccess: Some(access),
        xFullPathname: Some(full_pathname),
        xRandomness: Some(randomness),
        xSleep: Some(sleep),
        xCurrentTimeInt64: Some(current_time),
        // SAFETY: the other fields are pointers and optional functions, for which zero means none.
        ..unsafe { std::mem::zeroed() }
    }));
    // SAFETY: the structure and its name live as long as the process. After a failure, opening a connection fails.
    unsafe { ffi::sqlite3_vfs_register(vfs, 0) };
}

/// What SQLite allocates for each open file.
#[repr(C)]
struct Handle {
    base: ffi::sqlite3_file,
    content: *mut Content,
}

enum Content {
    Database(Arc<Mutex<File>>),
    Scratch(Scratch),
}

static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 1,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(succeed),
    xFileSize: Some(file_size),
    xLock: Some(succeed),
    xUnlock: Some(succeed),
    xCheckReservedLock: Some(check_reserved_lock),
    xFileControl: Some(file_control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(device_characteristics),
    // SAFETY: the other fields are optional functions, for which zero means none.
    ..unsafe { std::mem::zeroed() }
};

/// # Safety
/// [`open`] has opened the file, it is not closed, and no other reference to its content exists.
unsafe fn content_of<'a>(file: *mut ffi::sqlite3_file) -> &'a mut Content {
    // SAFETY: `open` has written a `Handle` here, whose content is a box.
    unsafe { &mut *(*file.cast::<Handle>()).content }
}

fn code_of(result: Result<c_int, Error>) -> c_int {
    result.unwrap_or_else(|error| {
        // A connection may be closed while its thread ends.
        let _noted = FAILURE.try_with(|failure| {
            failure.borrow_mut().get_or_insert(error);
        });
        ffi::SQLITE_IOERR
    })
}

unsafe extern "C" fn open(
    _: *mut ffi::sqlite3_vfs,
    _name: *const c_char,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    granted: *mut c_int,
) -> c_int {
    let content = match flags & ffi::SQLITE_OPEN_MAIN_DB {
        0 => Some(Content::Scratch(Scratch::default())),
        _ => OPENING.take().map(Content::Database),
    };
    // SAFETY: `file` has room for `szOsFile` bytes, aligned for pointers. `granted` is null or writable.
    unsafe {
        let Some(content) = content else {
            (*file).pMethods = std::ptr::null();
            return ffi::SQLITE_CANTOPEN;
        };
        file.cast::<Handle>().write(Handle {
            base: ffi::sqlite3_file { pMethods: &METHODS },
            content: Box::into_raw(Box::new(content)),
        });
        if !granted.is_null() {
            granted.write(flags);
        }
    }
    ffi::SQLITE_OK
}

unsafe extern "C" fn close(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: SQLite closes an open file once, and does not use it afterwards.
    drop(unsafe { Box::from_raw((*file.cast::<Handle>()).content) });
    ffi::SQLITE_OK
}

unsafe extern "C" fn read(file: *mut ffi::sqlite3_file, out: *mut c_void, len: c_int, at: i64) -> c_int {
    // SAFETY: the file is open, and `out` has room for `len` bytes, which are initialised here.
    let (content, out) = unsafe {
        out.cast::<u8>().write_bytes(0, len as usize);
        (
            content_of(file),
            std::slice::from_raw_parts_mut(out.cast(), len as usize),
        )
    };
    let is_whole = match content {
        Content::Database(file) => file.lock().read(at as u64, out),
        Content::Scratch(scratch) => scratch.read(at as u64, out),
    };
    code_of(is_whole.map(|is_whole| match is_whole {
        true => ffi::SQLITE_OK,
        false => ffi::SQLITE_IOERR_SHORT_READ,
    }))
}

unsafe extern "C" fn write(file: *mut ffi::sqlite3_file, bytes: *const c_void, len: c_int, at: i64) -> c_int {
    // SAFETY: the file is open, and `bytes` has `len` bytes.
    let (content, bytes) = unsafe {
        (
            content_of(file),
            std::slice::from_raw_parts(bytes.cast(), len as usize),
        )
    };
    let written = match content {
        Content::Database(file) => file.lock().write(at as u64, bytes),
        Content::Scratch(scratch) => scratch.write(at as u64, bytes),
    };
    code_of(written.map(|()| ffi::SQLITE_OK))
}

unsafe extern "C" fn truncate(file: *mut ffi::sqlite3_file, len: i64) -> c_int {
    // SAFETY: the file is open.
    let truncated = match unsafe { content_of(file) } {
        Content::Database(file) => file.lock().resize((len / PAGE as i64) as u32),
        Content::Scratch(scratch) => scratch.truncate(len as u64),
    };
    code_of(truncated.map(|()| ffi::SQLITE_OK))
}

unsafe extern "C" fn file_size(file: *mut ffi::sqlite3_file, out: *mut i64) -> c_int {
    // SAFETY: the file is open.
    let len = match unsafe { content_of(file) } {
        Content::Database(file) => file.lock().len(),
        Content::Scratch(scratch) => scratch.len(),
    };
    // SAFETY: `out` is writable.
    unsafe { out.write(len as i64) };
    ffi::SQLITE_OK
}

/// Syncs and locks: the caller makes pages durable, and lets one connection write at a time.
extern "C" fn succeed(_: *mut ffi::sqlite3_file, _: c_int) -> c_int {
    ffi::SQLITE_OK
}

unsafe extern "C" fn check_reserved_lock(_: *mut ffi::sqlite3_file, out: *mut c_int) -> c_int {
    // SAFETY: `out` is writable.
    unsafe { out.write(0) };
    ffi::SQLITE_OK
}

extern "C" fn file_control(_: *mut ffi::sqlite3_file, _: c_int, _: *mut c_void) -> c_int {
    ffi::SQLITE_NOTFOUND
}

extern "C" fn sector_size(_: *mut ffi::sqlite3_file) -> c_int {
    512
}

extern "C" fn device_characteristics(_: *mut ffi::sqlite3_file) -> c_int {
    ffi::SQLITE_IOCAP_SAFE_APPEND | ffi::SQLITE_IOCAP_SEQUENTIAL | ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE
}

/// A scratch file is gone when it is closed.
extern "C" fn delete(_: *mut ffi::sqlite3_vfs, _: *const c_char, _: c_int) -> c_int {
    ffi::SQLITE_OK
}

/// No journal outlives its connection, so none exists.
unsafe extern "C" fn access(_: *mut ffi::sqlite3_vfs, _: *const c_char, _: c_int, out: *mut c_int) -> c_int {
    // SAFETY: `out` is writable.
    unsafe { out.write(0) };
    ffi::SQLITE_OK
}

/// Names mean nothing here, so all files have the same.
unsafe extern "C" fn full_pathname(
    _: *mut ffi::sqlite3_vfs,
    _: *const c_char,
    room: c_int,
    out: *mut c_char,
) -> c_int {
    let name = NAME.to_bytes_with_nul();
    if (room as usize) < name.len() {
        return ffi::SQLITE_CANTOPEN;
    }
    // SAFETY: `out` has `room` bytes.
    unsafe { out.copy_from_nonoverlapping(NAME.as_ptr(), name.len()) };
    ffi::SQLITE_OK
}

/// SQLite asks only its default file system for a seed. `random()` is replaced (`crate::rules`).
extern "C" fn randomness(_: *mut ffi::sqlite3_vfs, _: c_int, _: *mut c_char) -> c_int {
    0
}

/// No lock is ever busy.
extern "C" fn sleep(_: *mut ffi::sqlite3_vfs, microseconds: c_int) -> c_int {
    microseconds
}

unsafe extern "C" fn current_time(_: *mut ffi::sqlite3_vfs, out: *mut i64) -> c_int {
    HAS_READ_TIME.set(true);
    // SAFETY: `out` is writable.
    unsafe { out.write(UNIX_EPOCH_MS.saturating_add_unsigned(NOW_MS.get())) };
    ffi::SQLITE_OK
}
