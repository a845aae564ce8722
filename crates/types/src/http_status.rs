//! The HTTP status of each error, for the gateway and for the routes of programs.

use crate::code;

/// The status of the error with this group and code.
pub fn http_status(group: &str, code: &str) -> u16 {
    match (group, code) {
        ("rivetkit" | "internal" | "core", _) | ("actor", "crashed_process") => 500,
        ("actor", "not_found" | "not_registered" | "action_not_found")
        | ("guard", "no_route")
        | ("api" | "view", "not_found")
        | ("handler", _) => 404,
        ("actor", "action_timed_out") | ("message", "incoming_timed_out") => 408,
        (_, "method_not_allowed") => 405,
        ("actor", "not_active" | "deadlock" | "paused" | code::OUTCOME_UNKNOWN) => 409,
        ("actor", code::KEY_REUSED) => 422,
        ("actor", "overloaded" | "starting" | "stopping" | "restarting") => 503,
        (
            "guard",
            "service_unavailable"
            | "actor_ready_timeout"
            | "actor_stopped_while_waiting"
            | "actor_wake_retries_exceeded"
            | "no_runner"
            | "tunnel_request_aborted"
            | "tunnel_response_closed"
            | "overloaded",
        ) => 503,
        ("guard", "request_timeout" | "tunnel_message_timeout" | "gateway_response_start_timeout") => 504,
        ("storage" | "namespace" | "view", code::FULL) => 507,
        ("view", "building") => 503,
        ("view", "exists") => 409,
        ("guard", "answer_lost") => 502,
        ("guard", "rate_limit") => 429,
        ("guard", "request_body_too_large") => 413,
        ("api" | "inspector", "unauthorized") | ("auth", code::INVALID_TOKEN | code::TOKEN_EXPIRED) => 401,
        ("api" | "auth", "forbidden") | ("auth", code::INSUFFICIENT_PERMISSIONS) => 403,
        ("api", "not_implemented") | ("guard", "not_supported") => 501,
        _ => 400,
    }
}
