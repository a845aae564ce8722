//! The kinds of requests between clients and nodes: one byte on the wire.
//!
//! Numbers are never reused, so the gaps stay. Kinds from 32 on are used between nodes only.

/// [`crate::CallRequest`] → `Result<CallReply, CallError>`.
pub const CALL: u8 = 1;
/// Empty → [`crate::RouteMap`].
pub const ROUTES: u8 = 3;
/// An exchange: [`crate::CallRequest`] of [`crate::CallOp::Http`] with its body → the response with its body.
pub const HTTP: u8 = 4;
/// [`crate::ListRequest`] → `Result<ViewReply, CallError>`.
pub const VIEWS: u8 = 5;
/// [`crate::CallRequest`] of an operation for which [`crate::CallOp::is_look`] is true → `Result<CallReply,
/// CallError>`.
pub const LOOK: u8 = 6;
/// (Optional [`crate::RegionHint`], [`crate::CallRequest`]) → as [`CALL`] and [`LOOK`], from a caller that knows regions. The receiver
/// never passes it on, so a call cannot go in a circle. It may answer that the key belongs to another region ([`crate::Grant`]).
pub const AIMED: u8 = 7;
/// As [`HTTP`], with the header of [`AIMED`].
pub const AIMED_HTTP: u8 = 8;
/// Empty → ([`crate::RouteMap`], [`crate::Homes`]).
pub const REGIONS: u8 = 9;
/// An exchange for the events of connections to actors in another region. The gateway sends polls ([`crate::CallOp::Poll`]), and the owner
/// sends the items of each connection as they are committed. `FeedFrame` in `clinch-client` is their format.
pub const FEED: u8 = 10;
/// Empty → the copied namespaces, each with the region of its copy.
pub const COPIES: u8 = 12;
/// (hash of a key, optional [`crate::Grant`]) → the newest grant of the key that the node knows, if any. The node remembers the one in the
/// request.
pub const HOME: u8 = 13;
/// Between nodes: their lists of runners, and other requests of `clinch-runner`.
pub const RUNNERS: u8 = 62;
/// Between nodes: an exchange with the requests and WebSockets of a gateway for the runners of another node.
pub const TUNNELS: u8 = 63;
