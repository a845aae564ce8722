//! The attribute and derive macros of Clinch.
//!
//! Invariant: the generated code uses only what users can call themselves in `clinch_actor`
//! (`crates/actor/examples/by_hand.rs` does). Errors point to the mistake and use the terms of the programming model.
//! Not here: anything that runs.

mod attr;
mod conns;
mod describe;
mod event;
mod expand;
mod handle;
mod key;
mod method;
mod names;
mod returns;
mod user_error;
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
/// `#[action(internal)]` refuses publishable and scoped tokens, and is left out of generated clients.
/// `#[action(repeatable)]` lets a rerun after a failover repeat the calls that the action awaits, and its updates.
///
/// `#[workflow]` marks an `async fn fulfil(w: Flow<Self>, ..)` whose runs survive all failures. `#[workflow(version = 2)]`
/// sets its version, and `name = ".."` its name on the wire. The handle gets `fulfil(..)` for a new run, and
/// `fulfil_run()` for the latest one.
///
/// # Options
/// All options are optional. Durations take `ms`, `s`, `min` or `h`, and sizes take `B`, `KiB`, `MiB` or `GiB`.
///
/// | option | default | meaning |
/// |---|---|---|
/// | `name` | the type's name in camelCase | The name that clients and stored data use. |
/// | `version` | `1` | The version of the state. An older stored state goes through `migrate`. |
/// | `events(..)` | none | The event types that the actor may send. |
/// | `vars` | none | The type of `c.vars()`, created with `Default` at each wake. |
/// | `sql` | none | The SQL migrations, as a list of strings. Requires the `sql` feature. |
/// | `typescript` | off | Exports TypeScript types. Arguments, results and events must derive `ts_rs::TS`. |
/// | `openapi` | off | Describes the actions in OpenAPI. Arguments, results, fields of errors and the input must derive `schemars::JsonSchema`. |
/// | `handle` | the type's name plus `Handle` | The name of the generated handle type, as a string. |
/// | `crate` | `"::clinch"` | The path of the Clinch crate in generated code. |
/// | `durability` | `"replicated"` | What a crash may lose: also `"may lose 10s"` (any duration) or `"may lose everything"`. |
/// | `reentrant` | off | Allows call cycles if the inner call does not need `&mut self`. |
/// | `region` | the caller's | The region of new actors. The caller's explicit choice takes precedence. |
/// | `sleep_after` | `"30s"` | Idle time before the actor sleeps, or `"never"`. |
/// | `queue_max` | `1024` | Maximum number of calls waiting for one actor, up to 1,048,576. |
/// | `state_max` | `"8MiB"` | Maximum size of the encoded state. It can only be lowered. |
/// | `kv_max` | `"10GiB"` | Maximum size of KV entries, collections and workflow records, up to 1 TiB. |
/// | `sql_max` | `"10GiB"` | Maximum size of the SQL database, up to 1 TiB. |
/// | `request_body_max` | `"20MiB"` | Maximum size of a raw HTTP request body, up to 1 TiB. |
/// | `action_timeout` | `"60s"` | Timeout of one action. |
/// | `migrate_timeout` | `"60s"` | Timeout of the SQL migrations at a wake. |
/// | `background_timeout` | `"15s"` | Grace period of `run` and spawned work when the actor stops. |
/// | `create_timeout` | `"5s"` | Timeout of `create`. |
/// | `on_create_timeout` | `"5s"` | Timeout of `on_create`. |
/// | `vars_timeout` | `"5s"` | Timeout of `vars`. |
/// | `on_wake_timeout` | `"5s"` | Timeout of `on_wake`. |
/// | `connect_timeout` | `"5s"` | Combined timeout of `before_connect`, `conn_state`, `on_connect` and `on_websocket`. |
/// | `disconnect_timeout` | `"5s"` | Timeout of `on_disconnect`. |
/// | `on_sleep_timeout` | `"5s"` | Timeout of `on_sleep`. |
/// | `on_destroy_timeout` | `"5s"` | Timeout of `on_destroy`. |
///
/// # Hooks
/// A hook is a function with `#[hook]` and one of these names. `c` is `&Ctx<Self>` and `conn` is `&Conn<Self>`. Any hook may return a `Result`.
///
/// | hook | async | when it runs |
/// |---|---|---|
/// | `create(c, input) -> Self` | optional | Once, to build the initial state in place of `Default`. |
/// | `on_create(&mut self, c, input)` | optional | Once, after `create`. |
/// | `migrate(from: u32, bytes: &[u8]) -> Self` | no | At a wake, if the stored state has an older `version`. |
/// | `vars(&self, c) -> Vars` | optional | At each wake, to build the in-memory value of `c.vars()`. |
/// | `on_wake(&mut self, c)` | optional | At each wake, before the first action. |
/// | `run(c: Ctx<Self>)` | required | While the actor is awake, concurrently with its actions. |
/// | `before_connect(&self, c, params)` | optional | Before a client connects or calls over HTTP. An error rejects the client. |
/// | `conn_state(&self, c, params) -> State` | optional | Next, to build the connection's state. |
/// | `on_connect(&mut self, c, conn)` | optional | When the connection has been accepted. |
/// | `can_subscribe(&self, c, event: &str) -> bool` | no | Before a client subscribes. Without it, every event is allowed. |
/// | `can_publish(&self, c, queue: &str) -> bool` | no | Before a client pushes a message. Without it, publishable and scoped tokens are refused. |
/// | `on_request(&mut self, c, request) -> Response` | optional | For each raw HTTP request. |
/// | `on_websocket(&mut self, c, conn)` | optional | When a raw WebSocket opens. |
/// | `on_message(&mut self, c, conn, frame: Frame)` | optional | For each raw WebSocket message. |
/// | `on_disconnect(&mut self, c, conn)` | optional | Once when a connection closes, unless the actor is being destroyed. With `on_websocket` and no `on_connect`, not for HTTP calls. |
/// | `on_state_change(&self, c)` | no | Inside the creation, and each later turn that changes the state, except `on_wake` and `on_sleep`. An error rolls the turn back. |
/// | `before_action_response(&self, c, action: &str, output: Any) -> Any` | no | After each action, to transform its result. |
/// | `on_send_failed(&mut self, c, send: FailedSend)` | optional | Once for each send that fails permanently. |
/// | `on_sleep(&mut self, c)` | optional | Before the actor sleeps. |
/// | `on_destroy(&mut self, c)` | optional | Before the actor is destroyed. |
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

/// Makes an enum an error that actions can return, and whose variants reach their callers.
///
/// A variant is sent in the group `user`. Its name in snake case is the code, its fields are the metadata, and `#[error("..")]` is the
/// message, which may name fields. A variant whose only field has `#[from]` passes that error on as if the action had returned it.
/// The macro also implements `Display`. The enum must not implement `std::error::Error`, through which a box would hide its variants.
#[proc_macro_derive(UserError, attributes(error, from, user_error))]
pub fn derive_user_error(item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as syn::DeriveInput);
    user_error::derive(&item)
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}
