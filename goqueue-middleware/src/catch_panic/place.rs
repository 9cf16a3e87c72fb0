//! Captures the location of panics in a panic hook: it is not available after unwinding.

use std::{
    backtrace::Backtrace,
    cell::{Cell, RefCell},
    env,
    marker::PhantomData,
    panic,
    sync::Once,
};

/// The location of a panic.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) location: String,
    pub(super) backtrace: Backtrace,
}

thread_local! {
    static IS_WATCHED: Cell<bool> = const { Cell::new(false) };
    static LAST: RefCell<Option<Place>> = const { RefCell::new(None) };
}

/// Installs a panic hook that calls the previous one.
pub(super) fn install() {
    static INSTALLED: Once = Once::new();

    INSTALLED.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if IS_WATCHED.get() {
                let location = info
                    .location()
                    .map_or_else(String::new, ToString::to_string);
                let backtrace = match env::var_os("RUST_BACKTRACE") {
                    Some(no) if no == "0" => Backtrace::disabled(),
                    _ => Backtrace::force_capture(),
                };

                LAST.set(Some(Place {
                    location,
                    backtrace,
                }));
            }

            before(info);
        }));
    });
}

/// Records the panics of this thread while it is alive.
pub(super) struct Watching {
    was_watched: bool,
    /// Not `Send`, since it belongs to its thread.
    _here: PhantomData<*const ()>,
}

pub(super) fn watch() -> Watching {
    Watching {
        was_watched: IS_WATCHED.replace(true),
        _here: PhantomData,
    }
}

impl Watching {
    /// Returns the location of the last panic, if there was one.
    pub(super) fn end(self) -> Option<Place> {
        LAST.take()
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        IS_WATCHED.set(self.was_watched);
    }
}
