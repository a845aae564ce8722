//! The attribute and derive macros of Clinch.
//!
//! Invariant: the generated code uses only what users can call themselves in `clinch_actor`
//! (`crates/actor/examples/by_hand.rs` does). Errors point to the mistake and use the terms of the programming model.
//! Not here: anything that runs.

mod attr;
mod conns;
mod event;
mod expand;
mod handle;
mod key;
mod method;
mod names;
mod returns;
mod typescript;
mod workflow;

use proc_macro::TokenStream;
use syn::parse_macro_input;

/// Makes the type of an `impl` block an actor.
///
/// In the block, `#[action]` marks functions that callers can call, and `#[hook]` marks functions that run at certain
/// points of the actor's life. An action with `&mut self` runs exclusively and is committed. One with `&self` only
/// reads. One without `self` runs concurrently with all others. A parameter of type `&Ctx<Self>` or `Ctx<Self>` gets
/// the context; all others are positional arguments. Names on the wire are camelCase; `#[action(name = "..")]` sets
/// another name. `#[action(alias = "..")]` keeps an earlier name on the wire working, for callers and stored schedules.
///
/// `#[workflow]` marks an `async fn fulfil(w: Flow<Self>, ..)` whose runs survive all failures. `#[workflow(version = 2)]`
/// sets its version, and `name = ".."` its name on the wire. The handle gets `fulfil(..)` for a new run, and
/// `fulfil_run()` for the latest one.
///
/// Arguments of the attribute, all optional: `name = "counter"`, `version = 2`, `events(Count, Reset)`, `handle =
/// "CounterHandle"`, `action_timeout = "60s"`, `sleep_after = "30s"` (or `"never"`), `queue_max = 1024`, `state_max =
/// "8MiB"`, `kv_max = "10GiB"`, `request_body_max = "20MiB"`, `durability = "replicated"` (or `"may lose 10s"`, `"may
/// lose everything"`), `reentrant`, `typescript` (describes the types of actions and events for `Registry::typescript`;
/// the types must derive `ts_rs::TS`), `vars = Cache` (created with `Default` at each start), `vars_timeout`,
/// `background_timeout`, `create_timeout`, `on_create_timeout`, `on_wake_timeout`, `on_sleep_timeout`,
/// `on_destroy_timeout`, `sql = MIGRATIONS` (a list of texts; needs the feature `sql`), `sql_max = "10GiB"`,
/// `migrate_timeout = "60s"`, and `crate = "path"` for the path of the crate in generated code.
///
/// Hooks, in the order of an actor's life: `create(c, input) -> Self`, `on_create(&mut self, c, input)`, `vars(&self,
/// c) -> Vars`, `on_wake(&mut self, c)`, `run(c: Ctx<Self>)`. With every action: `on_state_change(&self, c)` and
/// `before_action_response(&self, c, action: &str, output: Any) -> Any`. At the end: `on_sleep` or `on_destroy` (`&mut
/// self, c`). For states of older versions: `migrate(from: u32, bytes: &[u8]) -> Self`. After a send has
/// failed for good: `on_send_failed(&mut self, c, send: FailedSend)`. Every hook may return a
/// `Result`. `run` is `async`; the others may be, except `migrate`, `on_state_change` and `before_action_response`.
#[proc_macro_attribute]
pub fn actor(attr: TokenStream, item: TokenStream) -> TokenStream {
    let block = parse_macro_input!(item as syn::ItemImpl);
    expand::actor(attr.into(), block).into()
}

/// Makes a struct an actor key. Its fields, in order, are the components.
///
/// Fields are text, numbers or actor ids. The struct can be used wherever a key is expected, and
/// `c.key_as::<RoomKey>()` returns it.
#[proc_macro_derive(ActorKey, attributes(actor_key))]
pub fn derive_actor_key(item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as syn::DeriveInput);
    key::derive(&item)
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

/// Makes a struct an event that actors can send.
///
/// The fields of a tuple struct are the event's positional arguments. A struct with named fields is one argument, a
/// map. The name on the wire is the type's name in camelCase; `#[event(name = "..")]` sets another name.
#[proc_macro_derive(Event, attributes(event))]
pub fn derive_event(item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as syn::DeriveInput);
    event::derive(&item)
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}
