//! The gateway of real nodes: raw HTTP, streams, status and the inspector.

mod embedded;
mod inspector;
mod inspector_token;
mod internal;
mod narrowed;
mod overview;
mod raw_http;
mod raw_sockets;
mod rooms;
mod status;
mod streams;
mod troubles;
