//! Named places in the product code where a simulation can intervene, limits that it can lower, and named bugs that it can enable.
//!
//! Invariant: without the features `failpoints` and `planted`, and in every build without debug assertions,
//! [`fp!`](crate::fp) expands to nothing, [`limit!`](crate::limit) to its constant, and [`planted!`](crate::planted) to `false`. A hook
//! applies only to the thread that set it, so nodes on other threads are not affected.
//! Not here: the action at a place (the simulation decides).

/// Marks a place: `fp!("log.after_append")`. A simulation may stop the node exactly there.
#[cfg(all(feature = "failpoints", debug_assertions))]
#[macro_export]
macro_rules! fp {
    ($name:literal) => {
        $crate::probe::hit($name)
    };
}

/// Marks a place: `fp!("log.after_append")`. A simulation may stop the node exactly there.
#[cfg(not(all(feature = "failpoints", debug_assertions)))]
#[macro_export]
macro_rules! fp {
    ($name:literal) => {};
}

/// The size of a page or of a step: `limit!("kv.page", PAGE)`. A simulation may lower it, so that little data needs many rounds.
/// It draws the value from the name, so a new name changes what a seed does.
#[cfg(all(feature = "failpoints", debug_assertions))]
#[macro_export]
macro_rules! limit {
    ($name:literal, $usual:ident) => {
        $crate::probe::limit($name, $usual)
    };
}

/// The size of a page or of a step: `limit!("kv.page", PAGE)`. A simulation may lower it, so that little data needs many rounds.
/// It draws the value from the name, so a new name changes what a seed does.
#[cfg(not(all(feature = "failpoints", debug_assertions)))]
#[macro_export]
macro_rules! limit {
    ($name:literal, $usual:ident) => {
        $usual
    };
}

/// Whether this bug is enabled: `if planted!("stale-read") { .. }`. Bugs are enabled only to measure the tests.
#[cfg(all(feature = "planted", debug_assertions))]
#[macro_export]
macro_rules! planted {
    ($name:literal) => {
        $crate::probe::is_planted($name)
    };
}

/// Whether this bug is enabled: `if planted!("stale-read") { .. }`. Bugs are enabled only to measure the tests.
#[cfg(not(all(feature = "planted", debug_assertions)))]
#[macro_export]
macro_rules! planted {
    ($name:literal) => {
        false
    };
}

#[cfg(feature = "failpoints")]
mod failpoints {
    use std::cell::RefCell;
    use std::rc::Rc;

    type Hook = Rc<dyn Fn(&'static str)>;
    type Lower = Box<dyn Fn(&'static str) -> usize>;

    thread_local! {
        static HOOK: RefCell<Option<Hook>> = const { RefCell::new(None) };
        static LOWER: RefCell<Option<Lower>> = const { RefCell::new(None) };
    }

    /// Sets the function that gives the highest value of each limit in this thread, by its name. `None` removes it.
    pub fn lower_limits(lower: Option<Lower>) {
        LOWER.set(lower);
    }

    /// The value of a limit in this thread.
    pub fn limit(name: &'static str, usual: usize) -> usize {
        LOWER.with_borrow(|lower| lower.as_ref().map_or(usual, |lower| lower(name).min(usual)))
    }

    /// Sets the hook that is called with each place this thread reaches. `None` removes it.
    pub fn watch(hook: Option<Rc<dyn Fn(&'static str)>>) {
        HOOK.set(hook);
    }

    /// Calls the hook: this thread has reached a place.
    pub fn hit(name: &'static str) {
        // The hook is cloned out of the cell first, since it may reach another place itself.
        let hook = HOOK.with_borrow(Clone::clone);
        if let Some(hook) = hook {
            hook(name);
        }
    }
}

#[cfg(feature = "failpoints")]
pub use failpoints::{hit, limit, lower_limits, watch};

#[cfg(feature = "planted")]
mod bugs {
    use std::cell::RefCell;
    use std::sync::OnceLock;

    /// Enables a bug in every thread of this process and of its child processes. It has no `CLINCH_` prefix: those
    /// variables are settings of one node and are not inherited.
    const VARIABLE: &str = "PLANTED_BUG";
    static EVERYWHERE: OnceLock<Option<String>> = OnceLock::new();

    thread_local! {
        static BUG: RefCell<Option<String>> = const { RefCell::new(None) };
    }

    /// Enables one bug in this thread. `None` disables it.
    pub fn plant(name: Option<&str>) {
        BUG.set(name.map(str::to_owned));
    }

    /// Whether a bug is enabled, in this thread or by the environment variable.
    pub fn is_planted(name: &str) -> bool {
        BUG.with_borrow(|bug| bug.as_deref() == Some(name))
            || EVERYWHERE.get_or_init(|| std::env::var(VARIABLE).ok()).as_deref() == Some(name)
    }
}

#[cfg(feature = "planted")]
pub use bugs::{is_planted, plant};
