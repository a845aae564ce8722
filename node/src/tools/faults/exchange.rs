//! Tells the answers to calls from the other bytes of a connection. Pure.
//!
//! It looks only at the start of each read. Clients write the head of a request or of a frame at once, and so does a server.

use super::requests::{End, Pending, Requests};

/// What clients and monitors ask without any actor.
const PROBES: [&str; 3] = ["/health", "/ready", "/metadata"];

/// What a read from the server is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Received {
    /// The start of the answer to a call, without the status of an error.
    Answer,
    /// More of such an answer, or an event.
    Output,
    Other,
}

#[derive(Default)]
pub(super) struct Exchange {
    is_socket: bool,
    awaits_answer: bool,
    is_in_answer: bool,
    request: Option<Pending>,
}

/// Whether this begins a WebSocket message, and no ping.
fn is_message(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| matches!(first & 0x0f, 1 | 2))
}

/// The method and the target, if this begins an HTTP request.
fn request_line(bytes: &[u8]) -> Option<(&str, &str)> {
    let mut words = bytes.split(|byte| *byte == b' ');
    let (method, target) = (words.next()?, words.next()?);
    let is_request = !method.is_empty()
        && method.iter().all(u8::is_ascii_uppercase)
        && target.starts_with(b"/")
        && !target.iter().any(u8::is_ascii_control);
    is_request.then_some((str::from_utf8(method).ok()?, str::from_utf8(target).ok()?))
}

impl Exchange {
    pub(super) fn sent(&mut self, bytes: &[u8], requests: &mut Requests) {
        if self.is_socket {
            self.awaits_answer |= is_message(bytes);
        } else if self.request.is_none()
            && let Some((method, target)) = request_line(bytes)
        {
            let has_actor_header = String::from_utf8_lossy(bytes)
                .to_ascii_lowercase()
                .contains("\r\nx-rivet-actor:");
            let path = target.split('?').next().unwrap_or(target);
            self.awaits_answer = method != "OPTIONS" && (has_actor_header || !PROBES.contains(&path));
            self.request = Some(requests.begin(method, target, has_actor_header));
        }
    }

    pub(super) fn received(&mut self, bytes: &[u8], requests: &mut Requests) -> Received {
        match bytes.strip_prefix(b"HTTP/1.").and_then(|rest| rest.get(2..5)) {
            _ if self.is_socket && is_message(bytes) => match std::mem::take(&mut self.awaits_answer) {
                true => Received::Answer,
                false => Received::Output,
            },
            None if self.is_in_answer => Received::Output,
            None | Some(b"100") => Received::Other,
            Some(status) => {
                self.is_socket |= status == b"101";
                self.is_in_answer =
                    std::mem::take(&mut self.awaits_answer) && matches!(status[0], b'2' | b'3');
                let end = match status[0] {
                    b'1'..=b'3' => End::Success,
                    b'5' if !is_user_error(bytes) => End::Exception,
                    _ => End::Refusal,
                };
                self.end(end, requests);
                if self.is_in_answer {
                    Received::Answer
                } else {
                    Received::Other
                }
            }
        }
    }

    /// The server has closed the connection. A handler that panics does that instead of answering.
    pub(super) fn closed(&mut self, requests: &mut Requests) {
        self.end(End::Exception, requests);
    }

    fn end(&mut self, end: End, requests: &mut Requests) {
        if let Some(request) = self.request.take() {
            requests.end(&request, end);
        }
    }
}

/// Whether an answer has an error of the group `user`, in JSON, CBOR or BARE. RivetKit gives those the status of an exception.
fn is_user_error(answer: &[u8]) -> bool {
    let groups: [&[u8]; 3] = [br#""group":"user""#, b"\x65group\x64user", b"\0\x04user"];
    groups
        .iter()
        .any(|group| answer.windows(group.len()).any(|part| part == *group))
}

#[cfg(test)]
mod tests {
    use super::Received::{Answer, Other, Output};
    use super::*;

    #[test]
    fn only_the_first_bytes_after_a_call_are_its_answer() {
        let (mut exchange, mut requests) = (Exchange::default(), Requests::default());
        let steps: [(&[u8], &[u8], _); 13] = [
            (b"GET /metadata HTTP/1.1", b"HTTP/1.1 200 OK", Other),
            (
                b"POST /gateway/a/action/b?rvt-method=get ",
                b"HTTP/1.1 100 ",
                Other,
            ),
            (b"{}", b"HTTP/1.1 200 OK", Answer),
            (b"", b"a body", Output),
            (
                b"POST /action/b HTTP/1.1\r\nX-Rivet-Actor: a",
                b"HTTP/1.1 500 ",
                Other,
            ),
            (
                b"POST /action/b HTTP/1.1\r\nX-Rivet-Actor: a",
                b"HTTP/1.1 500 \r\n\r\n{\"group\":\"user\"}",
                Other,
            ),
            (b"PUT /bids/1 HTTP/1.1", b"HTTP/1.1 204 ", Answer),
            (b"PUT /bids/2 HTTP/1.1", b"HTTP/1.1 409 ", Other),
            (b"PUT /bids/3 HTTP/1.1", b"HTTP/1.1 502 ", Other),
            (b"GET /gateway/a/connect HTTP/1.1", b"HTTP/1.1 101 ", Other),
            (b"\x8a pong", b"\x81 event", Output),
            (b"\x81 action", b"\x89 ping", Other),
            (b"", b"\x81 output", Answer),
        ];
        for (sent, received, expected) in steps {
            exchange.sent(sent, &mut requests);
            assert_eq!(
                exchange.received(received, &mut requests),
                expected,
                "{}",
                received.escape_ascii()
            );
        }
        let counts = ["a.b", "b", "PUT /bids/*", "GET /gateway/a/connect"].map(|name| {
            let outcomes = requests.by_name[name];
            [outcomes.sent, outcomes.succeeded, outcomes.exceptions]
        });
        assert_eq!(counts, [[1, 1, 0], [2, 0, 1], [3, 1, 1], [1, 1, 0]]);
    }

    #[test]
    fn connection_that_the_server_closes_before_its_answer_is_an_exception() {
        let (mut exchange, mut requests) = (Exchange::default(), Requests::default());
        exchange.sent(b"POST /pay HTTP/1.1", &mut requests);
        exchange.sent(b"POST /in-a-body HTTP/1.1", &mut requests);
        exchange.closed(&mut requests);
        assert_eq!(requests.by_name.len(), 1);
        assert_eq!(requests.by_name["POST /pay"].exceptions, 1);
    }
}
