//! The bytes of calls, responses and refusals. They are those of release 0.1.2, and must not change.

use clinch_types::keyed::{CallKey, Idempotency, KeyedOp, Step};
use clinch_types::wire::{self, RefusalReason};
use clinch_types::{
    ActorError, ActorId, BatchedSend, CallError, CallMeta, CallOp, CallReply, CallRequest, CallResponse,
    ClientContext, ConnId, Consistency, Dedup, Epoch, Grant, Outcome, RegionHint, RegionId, RequestId,
    SendBatch, SessionId, ShardId, Slot, Target, Version, codec, limits,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

/// The bytes of `actor(2)`.
const ACTOR: &[u8] = &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2];

fn actor(number: u64) -> ActorId {
    ActorId::new(RegionId(0), Slot(1), number.into())
}

fn id(session: u128, seq: u64) -> RequestId {
    RequestId {
        session: SessionId(session),
        seq,
    }
}

fn action(name: &str, args: Vec<u8>) -> CallOp {
    CallOp::Action {
        name: name.into(),
        args,
    }
}

fn key(is_http: bool) -> CallKey {
    CallKey {
        text: "k".into(),
        fingerprint: 1,
        is_http,
    }
}

fn request() -> CallRequest {
    let mut request = CallRequest::new(Target::Id(actor(2)), action("a", vec![0x80]));
    request.set_id(id(7, 5), 3);
    request
}

/// The parts of the bytes of [`request`] that the tests replace.
struct Parts<'a> {
    dedup: &'a [u8],
    op: &'a [u8],
    chain: &'a [u8],
    params: &'a [u8],
    client: &'a [u8],
}

const PLAIN: Parts<'_> = Parts {
    dedup: &[3, 0],
    op: b"\0\x01a\x01\x80",
    chain: &[0],
    params: &[0],
    client: &[0],
};

impl Parts<'_> {
    fn bytes(&self) -> Vec<u8> {
        let head = [&[1, 7, 5], self.dedup, &[0], ACTOR, self.op, &[0, 0]].concat();
        [&head, self.chain, self.params, &[0; 25], self.client].concat()
    }

    #[track_caller]
    fn assert_is(&self, change: impl FnOnce(&mut CallRequest)) {
        let mut request = request();
        change(&mut request);
        assert_eq!(codec::encode(&request), Ok(self.bytes()));
        assert_eq!(codec::decode(&self.bytes()), Ok(request));
    }
}

#[test]
fn deduplication_keeps_its_bytes() {
    for (dedup, meaning) in [
        (&[3, 0], Dedup::Session { acked_below: 3 }),
        (&[5, 0], Dedup::Session { acked_below: 5 }),
        (&[0, 0], Dedup::UncertainRetry),
        (&[0, 1], Dedup::STANDALONE),
        (&[5, 1], Dedup::Send),
    ] {
        Parts { dedup, ..PLAIN }.assert_is(|request| request.dedup = meaning);
    }
}

#[test]
fn client_keeps_its_bytes() {
    for (client, may_call_internal) in [
        (&b"\x01\x01\x09\x01\x01h\x01v"[..], false),
        (b"\x01\x01\x09\x02\x01h\x01v\x08:trusted\0", true),
    ] {
        let context = ClientContext {
            conn: Some(ConnId(9)),
            headers: vec![("h".into(), "v".into())],
            may_call_internal,
        };
        Parts { client, ..PLAIN }.assert_is(|request| request.client = Some(Box::new(context)));
    }
}

#[test]
fn cause_keeps_its_bytes_and_no_client_can_give_one() {
    let (params, client) = (&[1, 4, 0xff, 1, 8, 1], &[1, 0, 0]);
    Parts { params, ..PLAIN }.assert_is(|request| request.cause = Some(Box::new(id(8, 1))));
    Parts {
        params,
        client,
        ..PLAIN
    }
    .assert_is(|request| {
        request.params = Some(params[2..].into());
        request.client = Some(Box::default());
    });
}

#[test]
fn waiting_actors_keep_their_bytes() {
    let chain = &[&[1], ACTOR].concat();
    Parts { chain, ..PLAIN }.assert_is(|request| request.chain = vec![actor(2)]);
    let chain = &[&[1][..], &[0; 16]].concat();
    Parts { chain, ..PLAIN }.assert_is(|request| request.has_unblocked_caller = true);
    // An owner that does not know the default id passes it on.
    let chain = &[&[2][..], &[0; 16], ACTOR].concat();
    let read: CallRequest = codec::decode(&Parts { chain, ..PLAIN }.bytes()).unwrap();
    assert_eq!((read.chain, read.has_unblocked_caller), (vec![actor(2)], false));
}

#[test]
fn batch_keeps_its_bytes_and_only_a_send_can_be_one() {
    let args = [1, 2, 5, 1, 0, 6, 1, 1, 4, 0xff, 1, 8, 1];
    let (dedup, op) = (&[5, 1], &[&b"\0\x06$sends\x0d"[..], &args].concat());
    let sends = [(5, None), (6, Some(Box::new(id(8, 1))))].map(|(number, cause)| BatchedSend {
        number,
        op: CallOp::Resolve,
        cause,
    });
    let batch = CallOp::SendBatch(SendBatch(sends.into()));
    assert!(codec::encode(&batch).is_err());
    assert!(codec::decode::<CallOp>(&[1, 31, 0]).is_err());
    Parts { dedup, op, ..PLAIN }.assert_is(|request| (request.dedup, request.op) = (Dedup::Send, batch));
    Parts { op, ..PLAIN }.assert_is(|request| request.op = action("$sends", args.into()));
    assert_eq!(wire::output_of_batch(256), [0, 0, 1, 0]);
    assert_eq!(wire::arrived_in(&[0, 0, 1, 0]), 256);
}

#[test]
fn batch_over_the_limit_of_arguments_is_refused() {
    let send = BatchedSend {
        number: 5,
        op: action("a", vec![0; limits::ARGS_MAX / 2]),
        cause: None,
    };
    let batch = CallRequest {
        dedup: Dedup::Send,
        op: CallOp::SendBatch(SendBatch(vec![send; 2])),
        ..request()
    };
    let read: CallRequest = codec::decode(&codec::encode(&batch).unwrap()).unwrap();
    assert_eq!(read.check().unwrap_err().code, "incoming_too_long");
}

#[test]
fn region_hint_keeps_its_bytes() {
    let request = CallRequest {
        region_hint: Some(RegionHint::Pinned),
        ..request()
    };
    assert_eq!(codec::encode(&request), Ok(PLAIN.bytes()));
    assert_eq!(
        codec::encode(&wire::with_hint(&request)),
        Ok([&[1, 1, 0], &PLAIN.bytes()[1..]].concat())
    );
}

fn done(output: Vec<u8>) -> Outcome {
    let meta = CallMeta {
        actor: actor(2),
        shard: ShardId(3),
        epoch: Epoch(4),
        version: Version(5),
        created: false,
    };
    Outcome::Done(CallReply { meta, output })
}

fn failed(message: String) -> Outcome {
    Outcome::Failed(ActorError::new("g", "c", message).into())
}

fn redirect(region: u16, generation: u64) -> Outcome {
    Outcome::Redirect(Grant {
        region: RegionId(region),
        generation,
    })
}

/// Encodes the response to `op`, and checks that it decodes to the same response.
fn written(outcome: Outcome, idempotency: Option<Idempotency>, op: &CallOp) -> Vec<u8> {
    let response = CallResponse::from(outcome).with_idempotency(idempotency);
    let bytes = codec::encode(&wire::pack_response(response.clone())).unwrap();
    assert_eq!(
        wire::unpack_response(
            codec::decode(&bytes).unwrap(),
            &CallRequest {
                op: op.clone(),
                ..request()
            }
        ),
        response
    );
    bytes
}

#[test]
fn names_follow_the_released_fields() {
    let names = clinch_types::CallNames {
        content: 11,
        position: 12,
        namespace: 13,
        fence: SessionId(14),
        ownership: 15,
        stores_refusal: true,
    };
    let client = &[0, 1, 11, 12, 13, 14, 15, 1];
    Parts { client, ..PLAIN }.assert_is(|request| request.names = Some(Box::new(names)));
}

#[test]
fn responses_keep_their_bytes() {
    let op = key(true).wrap(request().op);
    for (idempotency, text) in [
        (None, &b"\x01x"[..]),
        (Some(Idempotency::First), b"\x0ex [key: first]"),
        (Some(Idempotency::Replayed), b"\x11x [key: replayed]"),
        (Some(Idempotency::Ignored), b"\x10x [key: ignored]"),
    ] {
        let bytes = |outcome| written(outcome, idempotency, &op);
        assert_eq!(
            bytes(done("x".into())),
            [&[1, 0], ACTOR, &[3, 4, 5, 0], text].concat()
        );
        assert_eq!(
            bytes(failed("x".into())),
            [b"\x01\x01\x04\x01g\x01c", text, &[0]].concat()
        );
        assert_eq!(
            bytes(redirect(2, 9)),
            b"\x01\x01\x04\x05guard\x09elsewhere\x1bthe key belongs to region 2\x01\x03\x01\x02\x09"
        );
    }
}

#[test]
fn output_may_end_like_the_result_of_a_key() {
    let output = || done("x [key: first]".into());
    written(
        output(),
        Some(Idempotency::Replayed),
        &key(true).wrap(request().op),
    );
    for op in [
        request().op,
        key(false).wrap(request().op),
        key(true).with(KeyedOp::Step(Step::Look)),
    ] {
        written(output(), None, &op);
    }
}

#[test]
fn refusals_keep_their_words() {
    use RefusalReason::{SenderRemoved, SenderSuperseded, UnreadableCall};
    for (message, reason) in [
        ("node 3 was removed from the cluster", Some(SenderRemoved)),
        ("a later process has the id of the sender", Some(SenderSuperseded)),
        ("a call that cannot be read: empty message", Some(UnreadableCall)),
        ("a later process has the id of this node", None),
        ("node 3 is not a member of this cluster", None),
    ] {
        assert_eq!(RefusalReason::decode(message), reason, "{message}");
    }
}

fn causes() -> impl Strategy<Value = Option<Box<RequestId>>> {
    option::of(any::<(u128, u64)>().prop_map(|(session, seq)| Box::new(id(session, seq))))
}

fn ops() -> impl Strategy<Value = CallOp> {
    let actions = || (".{0,9}", vec(any::<u8>(), 0..600)).prop_map(|(name, args)| action(&name, args));
    prop_oneof![
        Just(CallOp::Destroy),
        actions(),
        actions().prop_map(|op| key(true).wrap(op))
    ]
}

fn dedups_and_ops(seq: u64) -> impl Strategy<Value = (Dedup, CallOp)> {
    let dedups = prop_oneof![
        (1..=seq).prop_map(|acked_below| Dedup::Session { acked_below }),
        (0..seq).prop_map(|acked_below| Dedup::OwnId { acked_below }),
        Just(Dedup::UncertainRetry),
        Just(Dedup::Send),
    ];
    let sends =
        (any::<u64>(), ops(), causes()).prop_map(|(number, op, cause)| BatchedSend { number, op, cause });
    let batches = vec(sends, 0..5).prop_map(|sends| (Dedup::Send, CallOp::SendBatch(SendBatch(sends))));
    prop_oneof![3 => (dedups, ops()), 1 => batches]
}

fn clients() -> impl Strategy<Value = Box<ClientContext>> {
    let parts = (
        any::<(Option<u128>, bool)>(),
        vec(("[a-z-]{1,9}", ".{0,9}"), 0..4),
    );
    parts.prop_map(|((conn, may_call_internal), headers)| {
        Box::new(ClientContext {
            conn: conn.map(ConnId),
            headers,
            may_call_internal,
        })
    })
}

proptest! {
    #[test]
    fn requests_survive_a_round_trip(
        (seq, (dedup, op)) in prop_oneof![1..4u64, 1..u64::MAX].prop_flat_map(|seq| (Just(seq), dedups_and_ops(seq))),
        (session, if_active, is_awaited, trace) in any::<(u128, bool, bool, [u8; 25])>(),
        (max_age_ms, grant) in any::<(Option<u32>, Option<Option<u64>>)>(),
        chain in vec(any::<u64>().prop_map(actor), 0..3),
        params in option::of(vec(0..0xffu8, 0..9)),
        client in option::of(clients()),
        cause in causes(),
    ) {
        let request = CallRequest {
            id: id(session, seq),
            names: None,
            dedup,
            target: Target::Id(actor(seq)),
            op,
            if_active,
            consistency: max_age_ms.map_or(Consistency::Linearizable, |max_age_ms| Consistency::Stale { max_age_ms }),
            has_unblocked_caller: is_awaited && chain.is_empty(),
            chain,
            cause: cause.filter(|_| client.is_none() && params.is_none()),
            client,
            params,
            trace,
            region_hint: grant.map(|grant| RegionHint::Spread { directory: RegionId(1), caller: None, grant }),
        };
        let bytes = codec::encode(&wire::with_hint(&request)).unwrap();
        prop_assert_eq!(wire::decode_with_hint(&bytes), Ok(request));
    }

    #[test]
    fn responses_survive_a_round_trip(
        outcome in prop_oneof![
            any::<Vec<u8>>().prop_map(done),
            any::<String>().prop_map(failed),
            any::<String>().prop_map(|reason| Outcome::Failed(CallError::Perhaps { reason })),
            any::<(u16, u64)>().prop_map(|(region, generation)| redirect(region, generation)),
        ],
        name in "first|replayed|ignored|none",
    ) {
        written(outcome, Idempotency::named(name.as_bytes()), &key(true).wrap(request().op));
    }
}
