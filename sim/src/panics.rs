//! Catches panics of runs, because a panic is a finding about one run and must not end the process.
//!
//! A sweep of broken cores panics thousands of times. Inside [`catch`], the process-wide panic hook prints nothing and
//! only remembers the location. Panics elsewhere are printed as usual.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    static DEPTH: Cell<u32> = const { Cell::new(0) };
    static PLACE: RefCell<String> = const { RefCell::new(String::new()) };
}

static HOOK: Once = Once::new();

/// Ends the run of this thread at once. Runs may be deep inside loops that wait for something, and unwinding leaves all
/// of them without extra code.
#[derive(Debug)]
struct Stop(String);

/// Leaves the innermost [`catch`], which returns `why` as its error. The panic hook does not run.
pub(crate) fn stop(why: String) -> ! {
    resume_unwind(Box::new(Stop(why)))
}

/// Marks this thread as inside a run until it is dropped, also by unwinding.
struct Inside;

impl Inside {
    fn enter() -> Self {
        DEPTH.set(DEPTH.get() + 1);
        Self
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        DEPTH.set(DEPTH.get() - 1);
    }
}

/// Runs `run`. A panic becomes an error that starts with `panic: ` and contains the message and location. It is not
/// printed.
pub(crate) fn catch<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    HOOK.call_once(|| {
        let before = take_hook();
        set_hook(Box::new(move |info| {
            if DEPTH.get() == 0 {
                return before(info);
            }
            let place = info.location().map(|place| format!(" at {}:{}", place.file(), place.line()));
            PLACE.set(place.unwrap_or_default());
        }));
    });
    let inside = Inside::enter();
    let outcome = catch_unwind(AssertUnwindSafe(run));
    drop(inside);
    outcome.map_err(|panic| {
        let panic = match panic.downcast::<Stop>() {
            Ok(stop) => return stop.0,
            Err(panic) => panic,
        };
        let words = panic.downcast_ref::<String>().map(String::as_str);
        let words = words.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
        format!("panic: {words}{}", PLACE.take())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_an_error_with_message_and_location() {
        let error = catch(|| -> () { panic!("the disk is {}", "upside down") }).unwrap_err();
        assert!(error.contains("the disk is upside down"), "{error}");
        assert!(error.contains("panics.rs:"), "{error}");
    }

    #[test]
    fn stop_leaves_only_the_innermost_run_and_does_not_count_as_a_panic() {
        let outer = catch(|| catch(|| -> () { stop("I4: enough".to_owned()) }));
        assert_eq!(outer, Ok(Err("I4: enough".to_owned())));
    }
}
