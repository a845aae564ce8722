//! The bytes here were made by the npm package `@rivetkit/engine-envoy-protocol` 3.0.0. `.ci/runners` tests all versions with real runners.

use proptest::prelude::*;

use super::bare::Malformed;
use super::*;

const COMMIT: SqliteRequest = SqliteRequest { number: 5, tag: 7 };

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn at() -> Checkpoint {
    Checkpoint {
        actor: "a".into(),
        generation: 2,
        index: 3,
    }
}

fn of_runners() -> [(Vec<u8>, FromRunner); 4] {
    let hello = FromRunner::Hello {
        pool: None,
        names: vec!["counter".into()],
        metadata: None,
    };
    let stopped = Event::Stopped {
        is_ok: false,
        message: Some("x".into()),
    };
    let close = Output::Close {
        close: Close::new(1001, "x"),
        hibernates: true,
    };
    let commit = FromRunner::Sqlite {
        actor: "a".into(),
        generation: Some(2),
        request: COMMIT,
        op: SqliteOp::Commit {
            pages: vec![(1, vec![7])],
            size: 6,
            head: Some(9),
        },
    };
    [
        (bytes("00010107636f756e746572027b7d00"), hello),
        (
            bytes("01010161020000000300000000000000010101010178"),
            FromRunner::Events(vec![(at(), stopped)]),
        ),
        (
            bytes("06010000000000000004000801e90301017801"),
            FromRunner::Tunnel(TunnelId(1), close),
        ),
        (
            bytes("0805000000016101010000000107060000000000000000000000010200000000000000010900000000000000"),
            commit,
        ),
    ]
}

#[test]
fn messages_of_runners_are_read_whole_or_refused() {
    for (mut bytes, message) in of_runners() {
        assert_eq!(FromRunner::decode(Protocol::Envoy8, &bytes), Ok(message));
        for end in 0..bytes.len() {
            assert_eq!(
                FromRunner::decode(Protocol::Envoy8, &bytes[..end]),
                Err(Malformed::Short(end))
            );
        }
        bytes.push(0);
        assert_eq!(
            FromRunner::decode(Protocol::Envoy8, &bytes),
            Err(Malformed::Trailing(1))
        );
    }
}

#[test]
fn messages_to_runners_have_the_bytes_that_rivetkit_expects() {
    let input = Input::Message(Frame {
        data: vec![7],
        is_binary: true,
    });
    for (message, hex) in [
        (
            ToRunner::Stop(at(), StopReason::GoingAway),
            "010101610200000003000000000000000103",
        ),
        (
            ToRunner::Tunnel {
                id: TunnelId(1),
                index: 4,
                input,
            },
            "040100000000000000040006010701",
        ),
        (
            ToRunner::Sqlite(COMMIT, SqliteAnswer::Committed { head: 10 }),
            "070500000000010a00000000000000",
        ),
    ] {
        assert_eq!(message.encode(Protocol::Envoy8), bytes(hex), "{message:?}");
    }
}

#[test]
fn version_9_appends_empty_fields_to_commands_and_to_the_beginnings_of_tunnels() {
    let start = Start {
        name: "a".into(),
        key: "b".into(),
        created: 0,
        input: None,
        hibernating: Vec::new(),
        fork: None,
    };
    let (to, path) = (("a".to_owned(), 1), "/".to_owned());
    let head = RequestHead {
        method: "GET".into(),
        path: path.clone(),
        headers: Vec::new(),
    };
    let tunnel = |input| ToRunner::Tunnel {
        id: TunnelId(1),
        index: 0,
        input,
    };
    for (message, added) in [
        (ToRunner::Start(at(), start), 2),
        (ToRunner::Stop(at(), StopReason::Sleep), 1),
        (
            tunnel(Input::Request {
                to: to.clone(),
                head,
                body: None,
            }),
            1,
        ),
        (
            tunnel(Input::Open {
                to,
                path,
                headers: Vec::new(),
            }),
            1,
        ),
        (tunnel(Input::Window(1)), 0),
        (ToRunner::AckEvents(at()), 0),
    ] {
        let expected = [message.encode(Protocol::Envoy8), vec![0; added]].concat();
        assert_eq!(
            message.encode(Protocol::find(true, 9).unwrap()),
            expected,
            "{message:?}"
        );
    }
    assert!(Protocol::find(false, 9).is_err() && Protocol::find(true, 5).is_err());
}

proptest! {
    #[test]
    fn changed_messages_never_panic(which in 0..4_usize, changes in prop::collection::vec(any::<(usize, u8)>(), 1..4)) {
        let mut bytes = of_runners()[which].0.clone();
        let len = bytes.len();
        changes.into_iter().for_each(|(at, byte)| bytes[at % len] = byte);
        for protocol in Protocol::ALL {
            if let Err(error) = FromRunner::decode(protocol, &bytes) {
                prop_assert!(error.to_string().len() < 100, "the reason must fit a close frame");
            }
        }
    }
}

#[test]
fn version_9_names_the_original_of_a_fork() {
    let start = Start {
        name: "a".into(),
        key: "b".into(),
        created: 5,
        input: None,
        hibernating: Vec::new(),
        fork: Some(Fork {
            number: 7,
            actor: "c".into(),
            key: "d".into(),
        }),
    };
    let start = ToRunner::Start(at(), start);
    let added = bytes("011007000000000000000000000000000000016301016405000000000000000000");
    assert_eq!(
        start.encode(Protocol::Envoy9),
        [start.encode(Protocol::Envoy8), added].concat()
    );
}
