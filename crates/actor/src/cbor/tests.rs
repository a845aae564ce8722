//! Written values can be read again, as a state and as an argument.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};

use ciborium::Value;
use ciborium::tag::Captured;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{
    Any, CborError, DEPTH_MAX, READ_DEPTH_MAX, from_slice, from_slice_strict, to_vec, value, write_kept,
};

fn both_ways<T: Serialize + DeserializeOwned + PartialEq + Debug>(given: &T) {
    let mut bytes = Vec::new();
    write_kept(given, &mut bytes).expect("it is written as a state");
    assert_eq!(to_vec(given).unwrap(), bytes);
    assert_eq!(
        &from_slice_strict::<T>(&bytes).expect("it is read as a state"),
        given
    );
    assert_eq!(
        &from_slice::<T>(&bytes).expect("it is read as an argument"),
        given
    );
}

fn ip() -> IpAddr {
    "10.0.0.1".parse().unwrap()
}

fn socket() -> SocketAddr {
    "[2001:db8::1]:8080".parse().unwrap()
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Login {
    ip: IpAddr,
    from: Option<SocketAddr>,
    seen: BTreeMap<IpAddr, Vec<SocketAddr>>,
    pair: (IpAddr, u8),
}

fn login() -> Login {
    Login {
        ip: ip(),
        from: Some(socket()),
        seen: BTreeMap::from([(ip(), vec![socket()])]),
        pair: (ip(), 7),
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum External {
    Login(Login),
    Pair(IpAddr, SocketAddr),
    Fields { ip: IpAddr },
    Idle,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t")]
enum Internal {
    Login(Login),
    Fields {
        ip: IpAddr,
        nothing: (),
        none: Option<u8>,
    },
    Idle,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
enum Adjacent {
    Login(Login),
    Wei(u128),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Login(Login),
    Ip(IpAddr),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flattened<K: Ord> {
    id: u8,
    #[serde(flatten)]
    rest: BTreeMap<K, IpAddr>,
}

#[test]
fn addresses_are_text() {
    assert_eq!(to_vec(&ip()).unwrap(), b"\x6810.0.0.1");
    let map = value(&to_vec(&login()).unwrap()).unwrap().into_map().unwrap();
    assert_eq!(map[0], (Value::from("ip"), Value::from("10.0.0.1")));
    assert_eq!(map[1], (Value::from("from"), Value::from("[2001:db8::1]:8080")));
}

#[test]
fn addresses_are_read_wherever_they_are() {
    both_ways(&ip());
    both_ways(&socket());
    both_ways(&login());
    both_ways(&External::Login(login()));
    both_ways(&External::Pair(ip(), socket()));
    both_ways(&External::Fields { ip: ip() });
    both_ways(&External::Idle);
    both_ways(&Internal::Login(login()));
    both_ways(&Internal::Fields {
        ip: ip(),
        nothing: (),
        none: None,
    });
    both_ways(&Internal::Idle);
    both_ways(&Adjacent::Login(login()));
    both_ways(&Untagged::Login(login()));
    both_ways(&Untagged::Ip(ip()));
    both_ways(&Flattened {
        id: 1,
        rest: BTreeMap::from([("home".to_owned(), ip()), ("k".repeat(5000), ip())]),
    });
    both_ways(&Flattened {
        id: 1,
        rest: BTreeMap::from([(5_u32, ip())]),
    });
    both_ways(&Flattened {
        id: 1,
        rest: BTreeMap::from([(ip(), ip())]),
    });
}

#[test]
fn integers_of_128_bits_are_read_whole() {
    let natural = [
        0,
        1,
        u128::from(u64::MAX),
        1 << 64,
        (1 << 127) - 1,
        1 << 127,
        u128::MAX,
    ];
    let signed = [
        i128::MIN,
        i128::MIN + 1,
        -1 - (1 << 64),
        -(1 << 64),
        i128::from(i64::MIN) - 1,
        -1,
        i128::MAX,
    ];
    for x in natural {
        both_ways(&x);
        both_ways(&(Some(x), BTreeMap::from([(x, x)])));
        both_ways(&Adjacent::Wei(x));
    }
    for x in signed {
        both_ways(&x);
        both_ways(&(Some(x), BTreeMap::from([(x, x)])));
    }
    let too_large = to_vec(&u128::MAX).unwrap();
    assert!(from_slice::<i128>(&too_large).is_err());
    assert!(from_slice::<u64>(&too_large).is_err());
    assert!(from_slice::<u128>(&to_vec(&i128::MIN).unwrap()).is_err());
}

#[test]
fn encoder_refuses_values_that_could_not_be_decoded() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "t")]
    enum Coin {
        Eth { wei: u128 },
        Debt { wei: i128 },
        Note { tagged: Captured<u8> },
        Cent { amount: u64 },
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Purse {
        #[serde(flatten)]
        coin: Coin,
    }

    let tagged = Captured(Some(1000), 1);
    for coin in [
        Coin::Eth { wei: 1 },
        Coin::Eth { wei: u128::MAX },
        Coin::Debt { wei: -1 },
        Coin::Note { tagged },
    ] {
        assert!(write_kept(&coin, &mut Vec::new()).is_err(), "{coin:?}");
        let purse = Purse { coin };
        assert!(write_kept(&purse, &mut Vec::new()).is_err(), "{purse:?}");
    }
    // Only the value just written counts, not the previous content of `out`.
    let mut out = b"before".to_vec();
    write_kept(&Coin::Cent { amount: u64::MAX }, &mut out).unwrap();
    write_kept(&u128::MAX, &mut out).unwrap();
    assert!(out.starts_with(b"before"));
}

#[test]
fn encoder_refuses_an_unreadable_value_after_readable_ones_of_its_type() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Cart {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<u8>,
    }
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "t")]
    enum User {
        Guest {
            name: u8,
        },
        Member {
            id: u8,
            #[serde(skip_serializing)]
            password: u8,
        },
    }
    #[derive(Debug, Serialize, Deserialize)]
    enum Part {
        Plain(Cart),
        Flat {
            #[serde(flatten)]
            cart: Cart,
        },
        Extra {
            id: u8,
            #[serde(flatten)]
            rest: BTreeMap<String, u8>,
        },
        User(User),
        New,
        #[serde(skip_deserializing)]
        Old,
    }

    let cart = |len| Cart { items: vec![1; len] };
    let extra = |key: &str| Part::Extra {
        id: 1,
        rest: BTreeMap::from([(key.to_owned(), 2)]),
    };
    // At this size, a debug build decodes only what an optimised one does.
    let write = |part| write_kept(&("x".repeat(64 << 10), part), &mut Vec::new());
    for (readable, unreadable) in [
        (Part::Plain(cart(1)), Part::Plain(cart(0))),
        (Part::Flat { cart: cart(1) }, Part::Flat { cart: cart(0) }),
        (extra("size"), extra("id")),
        (
            Part::User(User::Guest { name: 1 }),
            Part::User(User::Member { id: 1, password: 2 }),
        ),
        (Part::New, Part::Old),
    ] {
        let case = format!("{unreadable:?}");
        write(readable).unwrap();
        assert!(write(unreadable).is_err(), "{case}");
    }
}

#[test]
fn tags_and_bytes_pass_unchanged() {
    let date = Value::Tag(1, Box::new(Value::from(1.5)));
    let typed_array = Value::Tag(64, Box::new(Value::Bytes(vec![1, 2])));
    let all = Value::Array(vec![
        date,
        typed_array,
        Value::Null,
        Value::from(u128::MAX),
        Value::from(i128::MIN),
    ]);
    let mut plain = Vec::new();
    ciborium::into_writer(&all, &mut plain).unwrap();

    assert_eq!(to_vec(&all).unwrap(), plain);
    assert_eq!(value(&plain).unwrap(), all);
    both_ways(&Any(all));
    let captured = to_vec(&Captured(Some(32), ip())).unwrap();
    assert_eq!(captured, b"\xd8\x20\x6810.0.0.1");
    assert_eq!(
        from_slice_strict::<Captured<IpAddr>>(&captured).unwrap(),
        Captured(Some(32), ip())
    );
}

#[test]
fn nesting_is_bounded_when_written_and_when_read() {
    let nested = |depth: usize| [vec![0x81; depth], vec![0xf6]].concat();
    for (depth, written) in [(DEPTH_MAX, true), (DEPTH_MAX + 1, false), (READ_DEPTH_MAX, false)] {
        let read = value(&nested(depth)).expect("it is read");
        assert_eq!(to_vec(&read).is_ok(), written, "{depth}");
    }
    assert_eq!(value(&nested(READ_DEPTH_MAX + 1)), Err(CborError::Depth));
    assert_eq!(value(&nested(1_000_000)), Err(CborError::Depth));
}

#[test]
fn nesting_counts_both_levels_of_a_variant_with_fields() {
    #[derive(Serialize)]
    enum Tree {
        Leaf,
        Branch { below: Box<Tree> },
    }
    let tree = |depth| (0..depth).fold(Tree::Leaf, |below, _| Tree::Branch { below: below.into() });
    assert!(to_vec(&tree(DEPTH_MAX / 2)).is_ok());
    assert!(to_vec(&[tree(DEPTH_MAX / 2)]).is_err());
}

/// A type with a human-readable form. It is read through `deserialize_str` and may be long, like bytes in base64.
#[derive(Debug, PartialEq)]
struct Long(String);

impl Serialize for Long {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        assert!(serializer.is_human_readable());
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Long {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;

        impl serde::de::Visitor<'_> for Text {
            type Value = Long;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("text")
            }

            fn visit_str<E>(self, text: &str) -> Result<Long, E> {
                Ok(Long(text.to_owned()))
            }
        }

        assert!(deserializer.is_human_readable());
        deserializer.deserialize_str(Text)
    }
}

#[test]
fn human_readable_forms_decode_at_any_length() {
    for len in [0, 4096, 4097, 100_000] {
        let long = || Long("x".repeat(len));
        both_ways(&long());
        both_ways(&Some(vec![(long(), BTreeMap::from([(1, long())]))]));
    }
}
