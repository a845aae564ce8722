//! A set of orders with the mistake that the variable `MISTAKE` names. `run.sh` shows that `clinch faults` catches each one.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use clinch::{Ctx, Registry};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

type Cache = Mutex<BTreeSet<u64>>;

#[derive(Default, Serialize, Deserialize)]
struct Orders {
    ids: BTreeSet<u64>,
    latest: Duration,
    has_new_format: bool,
}

fn has(mistake: &str) -> bool {
    std::env::var("MISTAKE").is_ok_and(|name| name == mistake)
}

#[clinch::actor(name = "orders", vars = Cache)]
impl Orders {
    #[action]
    fn add(&mut self, c: &Ctx<Self>, id: u64) {
        self.has_new_format |= has("new-format");
        assert!(
            !has("throws") && self.has_new_format == has("new-format"),
            "cannot read the orders"
        );
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        if has("memory") {
            c.vars().lock().insert(id);
        } else if !has("trusts-clock") || now >= self.latest {
            self.ids.insert(id);
            self.latest = now;
        }
    }

    #[action]
    fn count(&self, c: &Ctx<Self>) -> usize {
        self.ids.len() + c.vars().lock().len()
    }
}

fn main() -> std::process::ExitCode {
    clinch::cli::main_with(Registry::new().actor::<Orders>())
}
