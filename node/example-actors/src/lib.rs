//! The example actors that `clinch dev`, `up` and `start` serve.
//!
//! They demonstrate the programming model, and serve as test partners for clients of the protocol. Your own program
//! registers its own types instead.

mod chat;
mod counter;
mod echo;
mod errors;
mod hooks;
mod kv_store;
mod lives;
mod purchase;
mod raw;
mod reminders;
mod shop;
#[cfg(feature = "sql")]
mod tenant;

use clinch_actor::Registry;

pub use counter::{Counter, CounterHandle, NewCount};

/// A registry with all example actors.
pub fn registry() -> Registry {
    let registry = Registry::new();
    #[cfg(feature = "sql")]
    let registry = registry.actor::<tenant::Tenant>();
    registry
        .actor::<Counter>()
        .actor::<chat::ChatRoom>()
        .actor::<chat::ConnState>()
        .actor::<chat::BadOnConnect>()
        .actor::<chat::AuthHeader>()
        .actor::<hooks::Hooks>()
        .actor::<purchase::Purchase>()
        .actor::<raw::RawHttp>()
        .actor::<raw::RawSocket>()
        .actor::<raw::NoHandlers>()
        .actor::<raw::QueueWorker>()
        .actor::<echo::Echo>()
        .actor::<echo::Meta>()
        .actor::<errors::Errors>()
        .actor::<errors::Slowpoke>()
        .actor::<kv_store::KvStore>()
        .actor::<lives::WithInput>()
        .actor::<lives::Lifecycle>()
        .actor::<lives::Sleeper>()
        .actor::<lives::Observer>()
        .actor::<lives::Destroyable>()
        .actor::<reminders::Reminder>()
        .actor::<reminders::SleepyReminder>()
        .actor::<shop::Inventory>()
        .actor::<shop::Order>()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_example_actors_are_sound() {
        let registry = super::registry();
        registry.check().unwrap();
        assert_eq!(registry.types().count(), 25 + usize::from(cfg!(feature = "sql")));
    }
}
