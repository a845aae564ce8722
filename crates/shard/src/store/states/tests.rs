//! Patches turn any encoding into any other, are short for the usual changes, and keep their bytes.

use bytes::Bytes;
use clinch_actor::patch::{Misfit, Pieces, diff};
use clinch_types::Version;
use clinch_types::codec::CodecError;
use proptest::prelude::*;

use super::{Body, Head, Patches, try_patches};

/// The encoding of a list of messages that look alike, with a count before it.
fn room(count: u64, numbers: impl Iterator<Item = usize>) -> Vec<u8> {
    let message = |n: usize| {
        (
            n,
            format!("user-{}", n % 7),
            "the same words in every single message of this room".to_owned(),
        )
    };
    clinch_actor::encode(&(count, numbers.map(message).collect::<Vec<_>>(), "end")).unwrap()
}

fn patch_len(old: &[u8], new: &[u8]) -> usize {
    let patch = diff(old, new, usize::MAX).unwrap();
    assert_eq!(Pieces::of(old).patched(&patch).unwrap().join(), new);
    patch.len()
}

#[test]
fn a_patch_is_about_as_long_as_the_change() {
    let old = room(1, 0..20_000);
    assert!(old.len() > 1 << 20);
    let scattered = (0..20_000).map(|n| if n % 5000 == 77 { n + 1 } else { n });
    for (what, new, most) in [
        ("nothing", room(1, 0..20_000), 8),
        ("increment", room(2, 0..20_000), 16),
        ("longer count", room(1 << 40, 0..20_000), 24),
        ("append", room(2, 0..20_001), 100),
        ("drop the first, append", room(2, 1..20_001), 100),
        ("drop half, append", room(2, 10_000..20_001), 100),
        (
            "insert 100",
            room(2, (0..9000).chain(50_000..50_100).chain(9000..20_000)),
            7000,
        ),
        ("four edits", room(2, scattered), 100),
    ] {
        let len = patch_len(&old, &new);
        assert!(len <= most, "{what}: {len} bytes");
    }
}

#[test]
fn a_patch_above_its_limit_is_not_made() {
    let (old, new) = (room(1, 0..100), room(1, 0..200));
    let len = patch_len(&old, &new);
    assert!(diff(&old, &new, len).is_some());
    assert_eq!(diff(&old, &new, len - 1), None);
}

#[test]
fn patches_and_heads_keep_their_bytes() {
    let kept: Vec<u8> = (0..200).collect();
    let patch = diff(
        &[b"old ".as_slice(), &kept].concat(),
        &[&kept, b"!".as_slice()].concat(),
        99,
    )
    .unwrap();
    assert_eq!(patch, [4, 200, 1, 1, b'!']);
    assert_eq!(Pieces::of(&[0; 203]).patched(&patch).err(), Some(Misfit));
    let patches = Patches {
        sealed: 4,
        stored: 5,
        len: 6,
        crc: 7,
        open: Bytes::from_static(b"xyz"),
    };
    let whole = Head::whole(Version(2), 3, &b"xyz"[..]);
    let patched = Head {
        body: Body::Patched(patches),
        ..whole.clone()
    };
    for (head, bytes) in [
        (whole, &b"\x01\x02\0\0\0\0\0\0\0\x03\0\0\0xyz"[..]),
        (
            patched,
            b"\x02\x02\0\0\0\0\0\0\0\x03\0\0\0\x04\0\x05\0\0\0\x06\0\0\0\x07\0\0\0xyz",
        ),
    ] {
        assert_eq!(head.write(), bytes);
        assert_eq!(Head::read(&Bytes::from_static(bytes)), Ok(head));
        assert!(Head::read(&Bytes::from_static(&bytes[..bytes.len() - 4])).is_err());
    }
    assert_eq!(
        Head::read(&Bytes::from_static(&[9])),
        Err(CodecError::Format { format: 9 })
    );
}

proptest! {
    #[test]
    fn patches_in_a_row_give_each_encoding(
        first in prop::collection::vec(0..4_u8, 0..3000),
        edits in prop::collection::vec(prop::collection::vec((any::<prop::sample::Index>(), 0..300_usize, prop::collection::vec(0..4_u8, 0..300)), 0..4), 1..8),
    ) {
        let (mut state, mut patches) = (first.clone(), Vec::new());
        for turn in edits {
            let old = state.clone();
            for (at, removed, added) in turn {
                let at = at.index(state.len() + 1);
                state.splice(at..state.len().min(at + removed), added);
            }
            patches.push(diff(&old, &state, usize::MAX).unwrap());
        }
        let pieces = patches.iter().try_fold(Pieces::of(&first), |pieces, patch| pieces.patched(patch)).unwrap();
        prop_assert!(pieces.is(&state));
        prop_assert_eq!(pieces.join(), state);
    }

    #[test]
    fn any_bytes_are_a_patch_or_a_misfit(bytes in prop::collection::vec(0..9_u8, 0..200)) {
        prop_assert!(["patched", "misfit"].contains(&try_patches(&bytes)));
    }
}
