//! The encodings of messages about actors between nodes of different releases. They must not change.

use clinch_types::{
    ActorId, ActorInfo, ActorLook, ActorStatus, ActorView, ActorWarning, CallOp, Crash, Epoch, Key, RegionId,
    RequestId, SessionId, Slot, TurnCause, TurnOutcome, TurnTrace, TurnsReply, ViewReply, WallMs, codec,
};

fn info() -> ActorInfo {
    ActorInfo {
        id: ActorId::new(RegionId(0), Slot(1), 2),
        namespace: "n".into(),
        name: "a".into(),
        key: Key::new(["k"]).unwrap(),
        region: RegionId(0),
        created: WallMs(5),
        awake: true,
    }
}

fn crash() -> Crash {
    Crash {
        group: "g".into(),
        code: "c".into(),
        failures: 2,
        since: WallMs(6),
        next_try: Some(WallMs(7)),
    }
}

/// Encodes a value, and checks that it decodes to the same value.
fn written<T: codec::Encode + codec::Decode<()> + PartialEq + std::fmt::Debug>(value: &T) -> Vec<u8> {
    let bytes = codec::encode(value).unwrap();
    assert_eq!(codec::decode::<T>(&bytes).as_ref(), Ok(value));
    bytes
}

/// The encoding of [`info`].
const INFO: [u8; 25] = [
    0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 1, b'n', 1, b'a', 1, 1, b'k', 0, 5,
];

#[test]
fn wire_bytes_equal_those_of_earlier_releases() {
    let mut expected = vec![1];
    expected.extend(INFO);
    expected.push(1);
    assert_eq!(written(&info()), expected);
    assert_eq!(written(&CallOp::Resolve), [1, 1]);
    assert_eq!(written(&CallOp::Inspect), [1, 11]);
    assert_eq!(written(&CallOp::ClearQueues), [1, 13]);
}

#[test]
fn a_status_has_a_number_that_stays() {
    let all = [
        (ActorStatus::Starting, vec![1, 0]),
        (ActorStatus::Running, vec![1, 1]),
        (ActorStatus::Stopping, vec![1, 2]),
        (ActorStatus::Sleeping, vec![1, 3]),
        (
            ActorStatus::Crashed(crash()),
            vec![1, 4, 1, b'g', 1, b'c', 2, 6, 1, 7],
        ),
        (
            ActorStatus::BackingOff(crash()),
            vec![1, 5, 1, b'g', 1, b'c', 2, 6, 1, 7],
        ),
    ];
    for (status, bytes) in all {
        assert_eq!(written(&status), bytes, "{status:?}");
    }
}

#[test]
fn looks_are_written_as_they_always_will_be() {
    assert_eq!(written(&CallOp::Look), [1, 14]);
    assert_eq!(written(&CallOp::Sends { request: vec![7] }), [1, 22, 1, 7]);
    assert_eq!(written(&CallOp::Pause { on: true }), [1, 23, 1]);
    assert_eq!(written(&CallOp::Sleep), [1, 24]);
    assert_eq!(written(&CallOp::Restart), [1, 25]);
    assert_eq!(written(&CallOp::ReadKv { key: vec![7] }), [1, 26, 1, 7]);
    let (namespace, request) = ("a".to_owned(), vec![7]);
    assert_eq!(
        written(&CallOp::Find { namespace, request }),
        [1, 27, 1, 97, 1, 7]
    );
    let (namespace, request) = ("a".to_owned(), vec![7]);
    assert_eq!(
        written(&CallOp::Changes { namespace, request }),
        [1, 30, 1, 97, 1, 7]
    );
    assert_eq!(written(&CallOp::Image { request: vec![7] }), [1, 28, 1, 7]);
    let turns = CallOp::Turns {
        from: WallMs(1),
        to: WallMs(2),
        limit: 3,
    };
    assert_eq!(written(&turns), [1, 15, 1, 2, 3]);
    let view = ActorView {
        info: info(),
        status: ActorStatus::Sleeping,
    };
    let warning = ActorWarning {
        code: "w".into(),
        message: "m".into(),
    };
    let look = ActorLook {
        view: view.clone(),
        warnings: vec![warning.clone()],
    };
    let mut expected = vec![1];
    expected.extend(INFO);
    expected.extend([1, 3, 1, 1, b'w', 1, b'm']);
    assert_eq!(written(&look), expected);
    let page = ViewReply {
        actors: vec![view],
        next: None,
        warnings: vec![warning],
    };
    let mut expected = vec![1, 1];
    expected.extend(INFO);
    expected.extend([1, 3, 0, 1, 1, b'w', 1, b'm']);
    assert_eq!(written(&page), expected);
}

#[test]
fn turns_are_written_as_they_always_will_be() {
    let turn = TurnTrace {
        number: 1,
        epoch: Epoch(2),
        what: "w".into(),
        cause: TurnCause::Schedule,
        exclusive: true,
        request: RequestId {
            session: SessionId(3),
            seq: 4,
        },
        trace: [9; 25],
        began: WallMs(5),
        waited_us: 6,
        ran_us: 7,
        commit_us: Some(8),
        outcome: TurnOutcome::Error {
            group: "g".into(),
            code: "c".into(),
        },
    };
    let reply = TurnsReply {
        turns: vec![turn],
        clamped: true,
    };
    let mut expected = vec![1, 1, 1, 2, 1, b'w', 2, 1, 3, 4];
    expected.extend([9; 25]);
    expected.extend([5, 6, 7, 1, 8, 1, 1, b'g', 1, b'c', 1]);
    assert_eq!(written(&reply), expected);
    for (outcome, number) in [
        (TurnOutcome::Ok, 0),
        (TurnOutcome::Panicked, 2),
        (TurnOutcome::TimedOut, 3),
    ] {
        assert_eq!(written(&outcome), [1, number]);
    }
}

#[test]
fn keyed_operations_keep_their_bytes() {
    use clinch_types::keyed::{CallKey, KeyedOp, Step};
    let (name, content) = (|| "a".to_owned(), || vec![0x80]);
    let wait = clinch_types::Wait::Done;
    for (op, bytes) in [
        (
            KeyedOp::Action {
                name: name(),
                args: content(),
            },
            &[0, 1, b'a', 1, 0x80][..],
        ),
        (
            KeyedOp::Push {
                queue: name(),
                body: content(),
                wait,
            },
            &[1, 1, b'a', 1, 0x80, 1],
        ),
        (KeyedOp::Step(Step::Look), &[2, 0]),
        (KeyedOp::Step(Step::Begin(7)), &[2, 1, 7]),
        (
            KeyedOp::Step(Step::End(7, Some(Ok(content())))),
            &[2, 2, 7, 1, 0, 1, 0x80],
        ),
    ] {
        let key = CallKey {
            text: "k".into(),
            fingerprint: 9,
            is_http: true,
        };
        assert_eq!(
            codec::encode(&key.with(op)).unwrap(),
            [&[1, 21, 1, b'k', 9, 1], bytes].concat()
        );
    }
}

#[test]
fn relays_keep_their_bytes() {
    use clinch_types::relay::{Change, Changed, Member, Recipients, Relayed};
    let (conn, epoch) = (clinch_types::ConnId(7), clinch_types::Epoch(2));
    let change = Change {
        relay: Some((conn, epoch)),
        joined: vec![Member {
            number: 3,
            conn,
            seen: 4,
            epoch,
        }],
        left: vec![5],
    };
    assert_eq!(
        written(&CallOp::Relay(Box::new(change))),
        [1, 29, 1, 7, 2, 1, 3, 7, 4, 2, 1, 5]
    );
    assert_eq!(
        written(&Changed {
            relay: conn,
            ended: vec![3]
        }),
        [1, 7, 1, 3]
    );
    let to = Recipients::new(vec![9, 2, 3, 6, 9], |gap| gap == (4..=5));
    assert_eq!(Vec::from_iter(to.ranges()), [2..=6, 9..=9, 9..=9]);
    let item = clinch_types::ConnItem::Message {
        text: false,
        data: vec![8],
    };
    assert_eq!(
        written(&Relayed {
            version: 6,
            item,
            to,
            completes: true
        }),
        [1, 6, 1, 0, 1, 8, 3, 2, 4, 3, 0, 0, 0, 1]
    );
}
