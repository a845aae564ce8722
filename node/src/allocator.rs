//! The allocator of the `clinch` program: mimalloc behind a small cache for each thread.
//!
//! mimalloc uses all free blocks of a page before it uses a freed one again, and returns a block to the thread that allocated it. So
//! the many short-lived blocks of a call are seldom in the processor's cache. Here a thread gets the block that it has freed last.
//! Invariant: a small block always has the layout of its class in mimalloc, so any block of a class can replace any other.

#![expect(unsafe_code, reason = "an allocator has no safe interface")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::null_mut;

use mimalloc::MiMalloc;

/// The alignment of all small blocks, and the difference between the sizes of the fine classes.
const ALIGN: usize = 16;
/// Size of the largest fine class, in bytes.
const FINE_MAX: usize = 256;
/// The difference between the sizes of the other classes.
const STEP: usize = 64;
/// Size of the largest class, in bytes.
const SMALL_MAX: usize = 1536;
const CLASSES: usize = FINE_MAX / ALIGN + (SMALL_MAX - FINE_MAX) / STEP;
/// Free blocks that a thread keeps of each class. All of them together have less than 3 MiB.
const KEPT_MAX: usize = 127;

/// The allocator with which Clinch is measured. A program chooses it in its `main.rs`:
///
/// ```
/// #[global_allocator]
/// static ALLOCATOR: clinch::Allocator = clinch::Allocator;
/// # fn main() {}
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct Allocator;

/// The free blocks of one class, the newest last.
struct Stack {
    len: Cell<usize>,
    blocks: [Cell<*mut u8>; KEPT_MAX],
}

impl Stack {
    const fn new() -> Self {
        Self {
            len: Cell::new(0),
            blocks: [const { Cell::new(null_mut()) }; KEPT_MAX],
        }
    }

    #[inline]
    fn push(&self, block: *mut u8) -> Option<()> {
        self.blocks.get(self.len.get())?.set(block);
        self.len.set(self.len.get() + 1);
        Some(())
    }

    #[inline]
    fn pop(&self) -> Option<*mut u8> {
        self.len.set(self.len.get().checked_sub(1)?);
        self.blocks.get(self.len.get()).map(Cell::get)
    }
}

/// The free blocks of one thread.
struct Cache([Stack; CLASSES]);

impl Drop for Cache {
    fn drop(&mut self) {
        for (class, stack) in self.0.iter().enumerate() {
            while let Some(block) = stack.pop() {
                // SAFETY: the block is free, and mimalloc has allocated it with this layout.
                unsafe { MiMalloc.dealloc(block, layout_of(class)) };
            }
        }
    }
}

thread_local! {
    // The standard library never uses the global allocator for thread-local values. While a thread ends, `try_with` fails.
    static CACHE: Cache = const { Cache([const { Stack::new() }; CLASSES]) };
}

/// The class of a small block.
#[inline]
fn class_of(layout: Layout) -> Option<usize> {
    // A block has at least one byte.
    match layout.size().saturating_sub(1) {
        _ if layout.align() > ALIGN => None,
        last @ ..FINE_MAX => Some(last / ALIGN),
        last @ ..SMALL_MAX => Some(FINE_MAX / ALIGN + (last - FINE_MAX) / STEP),
        _ => None,
    }
}

fn layout_of(class: usize) -> Layout {
    let size = match class.checked_sub(FINE_MAX / ALIGN) {
        None => (class + 1) * ALIGN,
        Some(steps) => FINE_MAX + (steps + 1) * STEP,
    };
    // SAFETY: the alignment is a power of two, and the size is small.
    unsafe { Layout::from_size_align_unchecked(size, ALIGN) }
}

// SAFETY: every block comes from mimalloc, with at least the size and the alignment that were requested. It is either in use, or
// once in the cache of one thread. mimalloc takes blocks back from any thread. Nothing here panics.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = class_of(layout);
        let cached = class.and_then(|class| CACHE.try_with(|cache| cache.0.get(class)?.pop()).ok()?);
        // SAFETY: neither layout has the size zero.
        cached.unwrap_or_else(|| unsafe { MiMalloc.alloc(class.map_or(layout, layout_of)) })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let class = class_of(layout);
        let kept = class.and_then(|class| CACHE.try_with(|cache| cache.0.get(class)?.push(block)).ok()?);
        if kept.is_none() {
            // SAFETY: `alloc` has requested the block with this layout.
            unsafe { MiMalloc.dealloc(block, class.map_or(layout, layout_of)) };
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller vouches for the layout. A block that is not null has room for its size.
        unsafe {
            if class_of(layout).is_none() {
                return MiMalloc.alloc_zeroed(layout);
            }
            let block = self.alloc(layout);
            if !block.is_null() {
                block.write_bytes(0, layout.size());
            }
            block
        }
    }

    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller vouches for the block, its layout and the new size. Both blocks have room for the bytes that are copied.
        unsafe {
            let new = Layout::from_size_align_unchecked(size, old.align());
            match (class_of(old), class_of(new)) {
                (None, None) => return MiMalloc.realloc(block, old, size),
                (old, new) if old == new => return block,
                _ => {}
            }
            let moved = self.alloc(new);
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, size.min(old.size()));
                self.dealloc(block, old);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    /// A block in which every byte has the same value.
    struct Block {
        start: *mut u8,
        layout: Layout,
        value: u8,
    }

    // SAFETY: a block has one owner.
    unsafe impl Send for Block {}

    impl Block {
        fn new(layout: Layout, value: u8) -> Self {
            // SAFETY: the tests use no size of zero.
            let start = unsafe { Allocator.alloc_zeroed(layout) };
            let mut block = Self {
                start,
                layout,
                value: 0,
            };
            block.check_and_fill(layout.size(), value);
            block
        }

        fn resize(&mut self, size: usize) {
            let kept = size.min(self.layout.size());
            // SAFETY: the block was allocated with this layout.
            self.start = unsafe { Allocator.realloc(self.start, self.layout, size) };
            self.layout = Layout::from_size_align(size, self.layout.align()).unwrap();
            self.check_and_fill(kept, self.value);
        }

        fn check_and_fill(&mut self, written: usize, value: u8) {
            assert!(self.start.addr().is_multiple_of(self.layout.align()));
            // SAFETY: the block has this size, and so many bytes of it are written.
            unsafe {
                let bytes = std::slice::from_raw_parts(self.start, written);
                assert!(bytes.iter().all(|byte| *byte == self.value), "{:?}", self.layout);
                self.start.write_bytes(value, self.layout.size());
            }
            self.value = value;
        }
    }

    impl Drop for Block {
        fn drop(&mut self) {
            self.check_and_fill(self.layout.size(), u8::MAX);
            // SAFETY: the block was allocated with this layout.
            unsafe { Allocator.dealloc(self.start, self.layout) };
        }
    }

    #[test]
    fn each_small_size_has_the_smallest_class_that_holds_it() {
        for size in 1..=SMALL_MAX {
            let class = class_of(Layout::from_size_align(size, 1).unwrap()).unwrap();
            assert!(class < CLASSES && layout_of(class).size() >= size, "{size}");
            assert!(class == 0 || layout_of(class - 1).size() < size, "{size}");
        }
        assert_eq!(class_of(Layout::from_size_align(SMALL_MAX + 1, 1).unwrap()), None);
        assert_eq!(class_of(Layout::from_size_align(32, 2 * ALIGN).unwrap()), None);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "each thread has its own cache")]
    fn blocks_keep_their_bytes_while_they_are_resized_and_passed_between_threads_that_end() {
        let mut blocks: Vec<Block> = Vec::new();
        for seed in 0..20 {
            let work = std::thread::spawn(move || {
                let mut rng = StdRng::seed_from_u64(seed);
                for _ in 0..2000 {
                    let (size, at) = (
                        rng.random_range(1..2 * SMALL_MAX),
                        rng.random_range(0..=blocks.len()),
                    );
                    let layout = Layout::from_size_align(size, 1 << rng.random_range(0..7)).unwrap();
                    match (rng.random_range(0..4), blocks.get_mut(at)) {
                        (0, Some(block)) => block.resize(size),
                        (1, Some(_)) => drop(blocks.swap_remove(at)),
                        _ => blocks.push(Block::new(layout, rng.random())),
                    }
                }
                blocks
            });
            blocks = work.join().unwrap();
        }
    }

    #[test]
    fn a_thread_gets_the_block_that_it_has_freed_last() {
        let layout = Layout::new::<[u64; 5]>();
        let start = Block::new(layout, 1).start;
        assert_eq!(Block::new(layout, 2).start, start);
    }
}
