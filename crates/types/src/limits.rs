//! Limits that more than one crate checks. Every error that reports one names the value and the limit.

/// Maximum length of a key component, in characters.
pub const KEY_COMPONENT_MAX: usize = KEY_MAX;
/// Maximum length of a serialized key, in bytes.
pub const KEY_MAX: usize = 1024;
/// Maximum length of an actor name, in characters.
pub const ACTOR_NAME_MAX: usize = 64;
/// Maximum length of an action, event or schedule name, in bytes.
pub const ACTION_NAME_MAX: usize = 128;
/// Maximum length of a namespace name, in bytes.
pub const NAMESPACE_MAX: usize = 64;
/// Maximum size of the encoded input of a new actor, in bytes.
pub const INPUT_MAX: usize = 4 << 20;
/// Maximum size of encoded arguments, in bytes.
pub const ARGS_MAX: usize = 1 << 20;
/// Maximum size of an encoded reply, in bytes.
pub const REPLY_MAX: usize = 1 << 20;
/// Bytes of a response of a TypeScript actor that is recorded for an idempotency key, with its headers.
pub const KEYED_ANSWER_MAX: usize = 2 << 20;
/// Maximum size of an encoded state, in bytes.
pub const STATE_MAX: usize = 8 << 20;
/// Encoded state size at which a warning is logged, in bytes.
pub const STATE_WARN: usize = 256 << 10;
/// Maximum length of a KV key, in bytes.
pub const KV_KEY_MAX: usize = 2 << 10;
/// Maximum size of a KV value, in bytes.
pub const KV_VALUE_MAX: usize = 128 << 10;
/// Maximum keys in one KV batch.
pub const KV_BATCH_KEYS_MAX: usize = 128;
/// Maximum bytes (keys and values) in one KV batch.
pub const KV_BATCH_BYTES_MAX: usize = 976 << 10;
/// Default maximum of all KV keys and values of one actor, in bytes. An actor type changes it with `kv_max`.
pub const KV_MAX: usize = 10 << 30;
/// Maximum length of a queue name, in bytes.
pub const QUEUE_NAME_MAX: usize = 128;
/// Maximum size of an encoded queue message, in bytes.
pub const QUEUE_MESSAGE_MAX: usize = 64 << 10;
/// Maximum messages in all durable queues of one actor.
pub const QUEUE_MESSAGES_MAX: usize = 1000;
/// Maximum schedules of one actor.
pub const SCHEDULES_MAX: usize = 1000;
/// Maximum pending one-way calls of one actor.
pub const OUTBOX_MAX: usize = 1000;
/// Maximum connections of one actor.
pub const CONNS_MAX: usize = 10_000;
/// Maximum size of encoded connection parameters, in bytes. They come in a header, so see [`HEADERS_MAX`].
pub const PARAMS_MAX: usize = HEADERS_MAX;
/// The same for a connection that stays open. They are in its record, which each change of the connection writes again.
pub const STORED_PARAMS_MAX: usize = 4 << 10;
/// Maximum size of an encoded connection state, in bytes.
pub const CONN_STATE_MAX: usize = 64 << 10;
/// Maximum event subscriptions of one connection.
pub const SUBSCRIPTIONS_MAX: usize = 256;
/// Maximum length of an event name, in bytes.
pub const EVENT_NAME_MAX: usize = 128;
/// Maximum bytes of the headers sent with a call, names and values. Clients meet the lower limit of the gateway first, which also holds for
/// TypeScript actors.
pub const HEADERS_MAX: usize = 1 << 20;
/// Maximum size of a raw WebSocket message, in bytes.
pub const RAW_MESSAGE_MAX: usize = 1 << 20;
/// Default maximum body of a raw HTTP request, in bytes. An actor type changes it with `request_body_max`.
pub const HTTP_BODY_MAX: usize = 20 << 20;
/// Maximum body of a raw HTTP request that is read completely into memory, in bytes.
pub const HTTP_WHOLE_MAX: usize = 4 << 20;
/// Maximum size of one piece of a streamed body, in bytes.
pub const HTTP_PIECE_MAX: usize = 64 << 10;
/// Maximum length of path and query of a raw request, in bytes.
pub const URI_MAX: usize = 8 << 10;
/// Maximum calls queued for one actor.
pub const ACTOR_QUEUE_MAX: usize = 1024;
/// How long a call must have waited before it is dropped because its caller has gone.
pub const ABANDONED_AFTER: std::time::Duration = std::time::Duration::from_secs(1);
/// Maximum length of a chain of actors that call each other.
pub const CHAIN_MAX: usize = 64;
/// Maximum frame between nodes, or between a client and a node, in bytes: one input and its header.
pub const FRAME_MAX: usize = 16 << 20;
/// Maximum actors in one page of a listing.
pub const LIST_MAX: u32 = 1000;
/// Maximum turns in one answer about an actor's latest turns.
pub const TURNS_MAX: u32 = 1000;
