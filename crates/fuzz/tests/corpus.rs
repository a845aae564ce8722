//! Runs all corpus inputs and random changes of them, and checks that the corpus contains the current output of each encoder.

use std::time::{Duration, Instant};

use clinch_fuzz::{TARGETS, corpus, corpus_dir, samples};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Maximum time for an input. Long enough for a busy machine.
const SLOW: Duration = Duration::from_secs(10);
/// Maximum input length, in bytes.
const LEN_MAX: usize = 16 * 1024;
/// Changed inputs for each decoder.
const CHANGED: usize = 3_000;

#[test]
fn no_decoder_breaks_on_its_corpus() {
    for (name, target) in TARGETS {
        let kept = corpus(name).unwrap();
        assert!(!kept.is_empty(), "{name} has no corpus");
        for (path, input) in kept {
            // Shows which input fails, if one does.
            eprintln!("{}", path.display());
            target(&input);
        }
    }
}

/// A fuzzer cannot guess a complete message, so the corpus has one of each kind.
#[test]
fn corpus_has_the_output_of_the_encoders() {
    let mut new = Vec::new();
    for (name, _) in TARGETS {
        let kept = corpus(name).unwrap_or_default();
        for (number, sample) in samples(name).into_iter().enumerate() {
            if kept.iter().all(|(_, input)| *input != sample) {
                let path = corpus_dir(name).join(format!("sample-{number}"));
                std::fs::create_dir_all(corpus_dir(name)).unwrap();
                std::fs::write(&path, sample).unwrap();
                new.push(path);
            }
        }
    }
    assert!(
        new.is_empty(),
        "a format has changed; now written, to be committed: {new:#?}"
    );
}

/// `CLINCH_FUZZ_SEED` gives other inputs.
#[test]
#[expect(clippy::disallowed_methods, reason = "measures how long a decoder takes")]
fn no_decoder_breaks_on_changed_inputs() {
    let seed = match std::env::var("CLINCH_FUZZ_SEED") {
        Ok(seed) => seed.parse().expect("CLINCH_FUZZ_SEED is a number"),
        Err(_) => 1,
    };
    eprintln!("CLINCH_FUZZ_SEED={seed}");
    for (name, target) in TARGETS {
        let mut rng = StdRng::seed_from_u64(seed);
        let kept: Vec<Vec<u8>> = corpus(name)
            .unwrap()
            .into_iter()
            .map(|(_, input)| input)
            .collect();
        for _ in 0..CHANGED {
            let input = changed(&kept, &mut rng);
            let begun = Instant::now();
            let outcome = std::panic::catch_unwind(|| target(&input));
            if outcome.is_err() || begun.elapsed() > SLOW {
                let path = corpus_dir(name).join(format!("broken-{seed}"));
                std::fs::write(&path, &input).unwrap();
                panic!(
                    "{name} broke, or took {:?}, on {}",
                    begun.elapsed(),
                    path.display()
                );
            }
        }
    }
}

/// An input of the corpus with one to four changes.
fn changed(kept: &[Vec<u8>], rng: &mut StdRng) -> Vec<u8> {
    let mut input = kept.choose(rng).expect("an input").clone();
    for _ in 0..rng.random_range(1..=4) {
        let at = rng.random_range(0..=input.len());
        let to = rng.random_range(at..=input.len().min(at + 16));
        match rng.random_range(0..6) {
            0 => input.truncate(at),
            1 => drop(input.drain(at..to)),
            2 => {
                let part = input[at..to].to_vec();
                input.splice(at..at, part.repeat(rng.random_range(1..64)));
            }
            3 => {
                let other = kept.choose(rng).expect("an input");
                let from = rng.random_range(0..=other.len());
                input.splice(at.., other[from..].iter().copied());
            }
            4 => {
                // Lengths and numbers at the ends of their ranges.
                let number = [
                    0,
                    1,
                    0x7f,
                    0x80,
                    0xff,
                    u64::from(u32::MAX),
                    i64::MAX as u64,
                    u64::MAX,
                ];
                let bytes = number.choose(rng).expect("a number").to_be_bytes();
                let len = *[1, 2, 4, 8].choose(rng).expect("a length");
                input.splice(at..to, bytes[8 - len..].iter().copied());
            }
            _ => input[at..to]
                .iter_mut()
                .for_each(|byte| *byte ^= 1 << rng.random_range(0..8)),
        }
    }
    input.truncate(LEN_MAX);
    input
}
