//! Makes a program fail that starts a runner after it has lost the preload.
//!
//! The program gets a value of [`VARIABLE`] that RivetKit refuses, and quotes, when a registry starts. Only the preload hides it.

use std::io::{self, Write as _};
use std::process::Command;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::sync::watch;

use crate::exit::{Failure, Outcome};

const VARIABLE: &str = "RIVETKIT_RUNTIME_MODE";
/// The preload knows it by its first word.
const VALUE: &str = "clinch: this runner has lost the preload, because NODE_OPTIONS or BUN_OPTIONS was replaced. Keep the inherited \
    value in the script or .npmrc, as in NODE_OPTIONS=\"--your-option $NODE_OPTIONS\", or start the program directly, as in \
    clinch runner -- node server.mjs";
/// The part of RivetKit's error at which its own words meet ours.
const QUOTED: &[u8] = b"; got \"clinch: this runner has lost";

/// Sets the variable if the command gets the preload, unless the user has a value for it.
pub(super) fn add(command: &mut Command, has_preload: bool) {
    // One `clinch runner` may start another.
    if std::env::var_os(VARIABLE).is_some_and(|given| given != VALUE) {
        return;
    }
    match has_preload && !is_in_a_file() {
        true => command.env(VARIABLE, VALUE),
        false => command.env_remove(VARIABLE),
    };
}

/// Bun and `node --env-file` read such a file before the preload runs, and would keep our value.
fn is_in_a_file() -> bool {
    let entries = std::fs::read_dir(".").into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path.to_string_lossy().contains(".env") && path.is_file())
        .any(|path| std::fs::read_to_string(path).is_ok_and(|text| text.contains(VARIABLE)))
}

/// Tells the supervisor that one of its programs has failed in this way. Its exit code would not, and under `--watch` it has none.
pub(super) struct Tripwire(watch::Sender<bool>);

impl Tripwire {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(false))
    }

    /// Passes on what the command writes to its standard error, and looks for RivetKit's error there.
    pub(super) fn listen_to(&self, command: &mut Command) -> io::Result<()> {
        let (writer, mut reader) = pipe::pipe()?;
        command.stderr(writer.into_blocking_fd()?);
        let tripped = self.0.clone();
        tokio::spawn(async move {
            let (mut piece, mut seen) = (vec![0; 16 << 10], Vec::new());
            while let Ok(length @ 1..) = reader.read(&mut piece).await {
                drop(io::stderr().write_all(&piece[..length]));
                if completes_error(&mut seen, &piece[..length]) {
                    tripped.send_replace(true);
                }
            }
        });
        Ok(())
    }

    /// Runs `work`, but fails as soon as a program has lost the preload.
    pub(super) async fn unless_tripped<T>(&self, work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        let mut tripped = self.0.subscribe();
        tokio::select! {
            biased;
            () = async { drop(tripped.wait_for(|is_tripped| *is_tripped).await) } => {
                Err(Failure::failed(VALUE.trim_start_matches("clinch: ")))
            }
            outcome = work => outcome,
        }
    }
}

/// `seen` keeps the end of the earlier pieces.
fn completes_error(seen: &mut Vec<u8>, piece: &[u8]) -> bool {
    seen.drain(..seen.len().saturating_sub(QUOTED.len()));
    seen.extend_from_slice(piece);
    seen.windows(QUOTED.len()).any(|window| window == QUOTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_is_found_in_pieces_of_any_size_and_the_value_alone_is_not() {
        let error = format!("Error: {VARIABLE} has a wrong value; got \"{VALUE}\"");
        for (text, is_error) in [(error, true), (format!("{VARIABLE}=\"{VALUE}\""), false)] {
            for size in 1..=text.len() {
                let mut seen = Vec::new();
                let mut pieces = text.as_bytes().chunks(size);
                assert_eq!(pieces.any(|piece| completes_error(&mut seen, piece)), is_error);
            }
        }
    }
}
