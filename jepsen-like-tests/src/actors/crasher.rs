//! An actor whose calls crash their process, in ways that happen by accident in user code.

use clinch::{Flow, Result};
use serde::{Deserialize, Serialize};

/// A counter with actions that crash the process.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Crasher {
    count: u64,
}

#[clinch::actor(name = "crasher")]
impl Crasher {
    /// Counts.
    #[action]
    pub fn count(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    /// Crashes the process.
    #[action]
    pub async fn crash(&mut self, how: String) -> u64 {
        match how.as_str() {
            "abort" => std::process::abort(),
            "later" => {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                std::process::abort()
            }
            "recursion" => endless(self.count),
            "killed" => killed(),
            _ => self.count,
        }
    }

    /// Like `crash`, but runs concurrently with other turns.
    #[action]
    pub fn crash_reading(&self) -> u64 {
        std::process::exit(7)
    }

    /// Has a step that crashes the process.
    #[workflow]
    pub async fn crash_in_step(w: Flow<Self>) -> Result<u64> {
        w.step("recursion", |_| async { Ok(endless(0)) }).await
    }
}

/// Recurses until the stack overflows.
fn endless(depth: u64) -> u64 {
    let room = std::hint::black_box([depth; 64]);
    match room[0] {
        u64::MAX => 0,
        depth => endless(depth + 1) + room[1],
    }
}

/// Blocks the thread until the system ends the process, as it does when memory runs out.
fn killed() -> u64 {
    std::thread::sleep(std::time::Duration::from_millis(2500));
    let end = std::process::Command::new("sh")
        .args(["-c", "kill -9 $PPID"])
        .status();
    panic!("the process still runs: {end:?}")
}
