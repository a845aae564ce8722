//! The macros with which the server and the commands log: those of `tracing`, with another target.
//!
//! Invariant: the target is the path of the module below `clinch`, such as `clinch::replicas` or `clinch::cli::local`, and not below the
//! name of its crate. Operators and programs have filters with these targets.

const ROOT: &str = "clinch::";

/// What follows `clinch::` in the target of a module.
const fn below_root(module: &str) -> &str {
    let prefix = match module.split_at("clinch_".len()).1.as_bytes() {
        [b'c', b'l', b'i', ..] => "clinch_",
        _ => "clinch_server::",
    };
    module.split_at(prefix.len()).1
}

/// The length of the target of a module.
pub const fn target_len(module: &str) -> usize {
    ROOT.len() + below_root(module).len()
}

/// The bytes of the target of a module.
pub const fn target<const LEN: usize>(module: &str) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    let (root, rest) = bytes.split_at_mut(ROOT.len());
    root.copy_from_slice(ROOT.as_bytes());
    rest.copy_from_slice(below_root(module).as_bytes());
    bytes
}

#[doc(hidden)]
#[macro_export]
macro_rules! event {
    ($level:ident, $($event:tt)+) => {{
        use $crate::internal::events as __events;
        const __BYTES: [u8; __events::target_len(module_path!())] = __events::target(module_path!());
        const __TARGET: &str = match str::from_utf8(&__BYTES) {
            Ok(target) => target,
            Err(_) => unreachable!(),
        };
        ::tracing::event!(target: __TARGET, ::tracing::Level::$level, $($event)+)
    }};
}

#[doc(hidden)]
#[macro_export]
macro_rules! error {
    ($($event:tt)+) => { $crate::event!(ERROR, $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! warn {
    ($($event:tt)+) => { $crate::event!(WARN, $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! info {
    ($($event:tt)+) => { $crate::event!(INFO, $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! debug {
    ($($event:tt)+) => { $crate::event!(DEBUG, $($event)+) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_below_clinch() {
        assert_eq!(
            target("clinch_server::replicas::split"),
            *b"clinch::replicas::split"
        );
        assert_eq!(target("clinch_cli::local"), *b"clinch::cli::local");
    }
}
