//! Errors: what a caller receives when an action returns an error.

use std::collections::BTreeMap;
use std::io;

use clinch_actor::{ActionResult, BoxError, Error, RawHandle, UserError};
use clinch_types::{CallError, NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::support::Node;

#[derive(Default, Serialize, Deserialize)]
struct Faulty {
    touched: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("disk on fire")]
struct Own(#[source] io::Error);

fn refuse() -> Result<(), Error> {
    Err(Error::user("rate_limited", "too fast")
        .with("limit", 100)
        .with("list", ["a"])
        .with("limit", 99))
}

#[clinch_actor::actor(crate = "clinch_actor")]
impl Faulty {
    #[action]
    fn plain(&mut self) -> Result<(), Error> {
        self.touched = true;
        refuse()
    }

    #[action]
    fn boxed(&mut self) -> ActionResult {
        refuse()?;
        Ok(())
    }

    #[action]
    fn question_mark(&mut self) -> ActionResult<u32> {
        Ok("not a number".parse()?)
    }

    #[action]
    fn with_anyhow(&mut self, user: bool) -> anyhow::Result<u32> {
        use anyhow::Context;
        if user {
            refuse().context("while testing")?;
        }
        "x".parse().context("parsing x")
    }

    #[action]
    fn own(&mut self) -> Result<u32, Own> {
        Err(Own(io::Error::other("smoke")))
    }

    #[action]
    fn text(&mut self) -> Result<u32, String> {
        Err("just text".to_owned())
    }

    #[action]
    fn touched(&self) -> bool {
        self.touched
    }
}

#[derive(Debug, PartialEq, Deserialize)]
struct Facts {
    limit: u32,
    list: Vec<String>,
}

#[tokio::test]
async fn an_error_of_the_application_reaches_the_caller_in_full_however_it_travelled() {
    let node = Node::start::<Faulty>().await;
    for (action, args) in [("plain", vec![]), ("boxed", vec![]), ("withAnyhow", vec![true])] {
        let error = node.call::<()>(action, args).await.unwrap_err();
        assert_eq!(
            (error.group(), error.code(), error.message()),
            ("user", "rate_limited", "too fast"),
            "{action}"
        );
        assert_eq!(
            error.metadata(),
            Some(Facts {
                limit: 99,
                list: vec!["a".to_owned()]
            })
        );
        assert_eq!(error.metadata::<Vec<u8>>(), None);
        let CallError::Failed(wire) = error.into_call_error("ref-1") else {
            panic!("{action}")
        };
        assert_eq!(wire.message, "too fast");
    }
    assert!(!node.call::<bool>("touched", ()).await.unwrap());
}

#[tokio::test]
async fn every_other_error_is_internal_and_only_the_log_sees_its_cause() {
    let node = Node::start::<Faulty>().await;
    let cases = [
        ("questionMark", "invalid digit found in string"),
        ("withAnyhow", "parsing x"),
        ("own", "disk on fire"),
        ("text", "just text"),
    ];
    for (action, cause) in cases {
        let error = node.call::<u32>(action, [false]).await.unwrap_err();
        assert!(
            error.is("rivetkit", "internal_error") && !error.is_retryable(),
            "{action}"
        );
        assert_eq!(error.internal_cause().unwrap().to_string(), cause);
        assert!(!error.message().contains(cause) && error.to_string().contains(cause));
        let CallError::Failed(wire) = error.into_call_error("ref-1") else {
            panic!("{action}")
        };
        assert!(
            wire.message.contains("ref-1") && !wire.message.contains(cause),
            "{}",
            wire.message
        );
        assert_eq!(wire.metadata, None);
    }
    let error = node.call::<u32>("own", ()).await.unwrap_err();
    assert_eq!(std::error::Error::source(&error).unwrap().to_string(), "smoke");
}

#[test]
fn errors_say_whether_to_try_again() {
    let shard = ShardId(12);
    let unavailable = CallError::Unavailable {
        shard,
        reason: "no quorum: nodes 2, 3 down".to_owned(),
    };
    let moved = CallError::Moved {
        shard,
        owner: Some(NodeId(2)),
        epoch: clinch_types::Epoch(1),
        map_version: 1,
    };
    let full = CallError::Overloaded {
        what: "actor queue".to_owned(),
        limit: 1024,
    };
    for error in [unavailable.clone(), moved, full] {
        let error = Error::from(error);
        assert!(error.is_retryable() && !error.is_perhaps(), "{error}");
        assert!(!error.clone().into_definite().is_retryable());
    }
    let error = Error::from(unavailable);
    assert!(error.is("guard", "service_unavailable") && error.message().contains("nodes 2, 3 down"));
    let deadlock = Error::from(CallError::Deadlock { chain: vec![] });
    assert!(deadlock.is("actor", "deadlock") && !deadlock.is_retryable());
}

#[test]
fn errors_work_with_question_mark_in_ordinary_programs() {
    fn boxed() -> Result<(), BoxError> {
        Ok(refuse()?)
    }
    fn with_anyhow() -> anyhow::Result<()> {
        Ok(refuse()?)
    }
    assert_eq!(boxed().unwrap_err().to_string(), "user.rate_limited: too fast");
    assert!(
        with_anyhow()
            .unwrap_err()
            .downcast::<Error>()
            .unwrap()
            .is("user", "rate_limited")
    );
}

#[test]
fn unserializable_metadata_becomes_a_message() {
    let broken = BTreeMap::from([(Unserializable, 1)]);
    let error = Error::user("x", "y").with("bad", &broken).with("good", 1);
    let facts: BTreeMap<String, serde_json::Value> = error.metadata().unwrap();
    assert_eq!(facts["good"], 1);
    assert_eq!(facts["bad"], "not serializable: broken on purpose");
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Unserializable;

impl Serialize for Unserializable {
    fn serialize<S: serde::Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom("broken on purpose"))
    }
}

/// Written without the macro, so that its errors reach the node's interface directly.
#[derive(Default, Serialize, Deserialize)]
struct Relay {}

impl clinch_actor::Actor for Relay {
    const NAME: &'static str = "relay";
    type Handle = clinch_actor::RawHandle;
    type Vars = ();
    type ConnState = ();

    fn spec() -> clinch_actor::Spec<Self> {
        clinch_actor::Spec::<Self>::from_default()
            .exclusive("pass", |_, _, _| {
                Box::pin(async {
                    Err(CallError::Perhaps {
                        reason: String::new(),
                    }
                    .into())
                })
            })
            .shared("peek", |_, _, _| {
                Box::pin(async {
                    Err(CallError::Perhaps {
                        reason: String::new(),
                    }
                    .into())
                })
            })
    }
}

#[tokio::test]
async fn an_actor_written_by_hand_cannot_answer_perhaps_either() {
    let node = Node::start::<Relay>().await;
    for action in ["pass", "peek"] {
        let error = node.call::<()>(action, ()).await.unwrap_err();
        assert!(
            !error.is_perhaps() && error.is("guard", "request_timeout"),
            "{error}"
        );
    }
}

#[derive(Debug, UserError)]
#[user_error(crate = "clinch_actor")]
enum BidError {
    #[error("the highest bid is {highest}")]
    TooLow {
        highest: i64,
        by: Option<String>,
    },
    #[error("no lot {0:?}, as in {{0}}")]
    NoSuchLot(String),
    NoHTTPBids,
    Call(#[from] Error),
    Parse(#[from] std::num::ParseIntError),
}

#[derive(Default, Serialize, Deserialize)]
struct Auction;

#[clinch_actor::actor(crate = "clinch_actor")]
impl Auction {
    #[action]
    fn bid(&mut self, amount: String) -> Result<(), BidError> {
        match amount.parse::<i64>()? {
            0 => Err(BidError::NoHTTPBids),
            1 => Err(BidError::NoSuchLot("lamp".into())),
            2 => Ok(refuse()?),
            _ => Err(BidError::TooLow { highest: 9, by: None }),
        }
    }

    #[action]
    fn boxed(&mut self) -> ActionResult {
        Ok(self.bid("3".into())?)
    }

    #[action]
    fn plain(&mut self) -> Result<(), Error> {
        Ok(self.bid("3".into())?)
    }
}

#[tokio::test]
async fn error_enum_reaches_the_caller_with_its_variants() {
    let node = Node::start::<Auction>().await;
    let auction = AuctionHandle::from(RawHandle::by_key(node.caller(), "default", "auction", "a"));
    let bid = async |amount: &str| auction.bid(amount.into()).await.unwrap_err();
    for error in [
        bid("3").await,
        auction.boxed().await.unwrap_err(),
        auction.plain().await.unwrap_err(),
    ] {
        assert_eq!(error.to_string(), "user.too_low: the highest bid is 9");
        assert!(matches!(
            error.decode(),
            Some(BidError::TooLow { highest: 9, by: None })
        ));
    }
    let error = bid("1").await;
    assert_eq!(error.to_string(), "user.no_such_lot: no lot \"lamp\", as in {0}");
    assert!(matches!(error.decode(), Some(BidError::NoSuchLot(lot)) if lot == "lamp"));
    let error = bid("0").await;
    assert_eq!(error.to_string(), "user.no_http_bids: no http bids");
    assert!(matches!(error.decode(), Some(BidError::NoHTTPBids)));
    assert!(bid("2").await.is("user", "rate_limited"));
    assert!(bid("x").await.is("rivetkit", "internal_error"));
    let others = [
        bid("2").await,
        Error::user("too_low", "without its fields"),
        Error::new("actor", "no_http_bids", "of another group"),
    ];
    assert!(others.iter().all(|error| error.decode::<BidError>().is_none()));
}

#[tokio::test]
async fn error_is_a_response_with_the_status_of_the_gateway_and_without_its_cause() {
    let overloaded = CallError::Overloaded {
        what: "a queue".into(),
        limit: 1,
    };
    let too_low = BidError::TooLow { highest: 9, by: None };
    for (error, status, part) in [
        (too_low.into(), 400, r#""metadata":{"#),
        (overloaded.into(), 503, r#""code":"overloaded""#),
        (Error::internal("a secret"), 500, r#""code":"internal_error""#),
        (
            Error::new("sql", "failed", "no such table: secret"),
            400,
            r#""code":"failed""#,
        ),
    ] {
        let (head, body) = axum_core::response::IntoResponse::into_response(error).into_parts();
        let body = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
        let body = String::from_utf8_lossy(&body);
        assert_eq!(head.status, status);
        assert_eq!(head.headers.contains_key("retry-after"), status == 503);
        assert!(body.contains(part) && !body.contains("secret"), "{body}");
    }
}
