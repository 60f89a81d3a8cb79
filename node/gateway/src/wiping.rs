//! An allocator that wipes memory before it is freed (I10).
//!
//! Keys and secrets of clients pass through libraries for TLS, HTTP and JSON, which leave copies in their buffers.

use std::alloc::{GlobalAlloc, Layout, System};

/// The system's allocator, with wiping. Growing an allocation moves it, so that the old one is wiped, too.
pub struct Wiping;

#[allow(unsafe_code)] // An allocator cannot be written without.
// SAFETY: the system's allocator does the work, with the caller's arguments.
unsafe impl GlobalAlloc for Wiping {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are those that this call needs.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the caller owns these bytes until they are freed.
        unsafe {
            memory.write_bytes(0, layout.size());
            // Otherwise the compiler removes the writes, because nothing reads them.
            System.dealloc(std::hint::black_box(memory), layout);
        }
    }
}
