//! Tells the answers to calls from the other bytes of a connection. Pure.
//!
//! It looks only at the start of each read. Clients write the head of a request or of a frame at once, and so does a gateway.

use super::regressions::Actions;

/// The actions that are counted by name.
const ACTIONS_MAX: usize = 1000;

/// What a read from the gateway is.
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
    action: Option<String>,
}

/// Whether this begins a WebSocket message, and no ping.
fn is_message(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| matches!(first & 0x0f, 1 | 2))
}

/// Whether this begins a request to an actor, or for a new one.
fn is_call(bytes: &[u8]) -> bool {
    let head = String::from_utf8_lossy(bytes).to_ascii_lowercase();
    head.split_once(' ').is_some_and(|(method, rest)| {
        method != "options"
            && (rest.starts_with("/gateway/")
                || rest.contains("\r\nx-rivet-actor:")
                || method == "post" && rest.starts_with("/actors"))
    })
}

/// The action of a request, with the type of its actor unless that is called by its id.
fn action_of(bytes: &[u8]) -> Option<String> {
    let target = str::from_utf8(bytes.split(|byte| *byte == b' ').nth(1)?).ok()?;
    let (actor, action) = target.split('?').next()?.split_once("/action/")?;
    Some(
        match actor
            .strip_prefix("/gateway/")
            .filter(|_| target.contains("rvt-method="))
        {
            Some(name) => format!("{name}.{action}"),
            None => action.to_owned(),
        },
    )
}

impl Exchange {
    pub(super) fn sent(&mut self, bytes: &[u8], actions: &mut Actions) {
        if self.is_socket {
            self.awaits_answer |= is_message(bytes);
        } else if !self.awaits_answer && is_call(bytes) {
            self.awaits_answer = true;
            self.action =
                action_of(bytes).filter(|name| actions.len() < ACTIONS_MAX || actions.contains_key(name));
            if let Some(name) = self.action.clone() {
                actions.entry(name).or_default().calls += 1;
            }
        }
    }

    pub(super) fn received(&mut self, bytes: &[u8], actions: &mut Actions) -> Received {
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
                if let Some(outcomes) = self.action.take().and_then(|name| actions.get_mut(&name)) {
                    outcomes.successes += u64::from(self.is_in_answer);
                    outcomes.exceptions += u64::from(status == b"500" && !is_user_error(bytes));
                }
                if self.is_in_answer {
                    Received::Answer
                } else {
                    Received::Other
                }
            }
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
        let (mut exchange, mut actions) = (Exchange::default(), Actions::new());
        let steps: [(&[u8], &[u8], _); 10] = [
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
            (b"GET /gateway/a/connect HTTP/1.1", b"HTTP/1.1 101 ", Other),
            (b"\x8a pong", b"\x81 event", Output),
            (b"\x81 action", b"\x89 ping", Other),
            (b"", b"\x81 output", Answer),
        ];
        for (sent, received, expected) in steps {
            exchange.sent(sent, &mut actions);
            assert_eq!(
                exchange.received(received, &mut actions),
                expected,
                "{}",
                received.escape_ascii()
            );
        }
        assert_eq!([actions["a.b"].successes, actions["b"].exceptions], [1, 1]);
    }
}
