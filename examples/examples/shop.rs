//! Actors for clients in other languages. The program has all commands of `clinch`:
//! `cargo run -p clinch-examples --example shop -- openapi` prints their description. `tests/shop.py` calls them from Python.
use std::collections::BTreeMap;

use clinch::prelude::*;
use clinch::{Rest, UserError};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
struct Item {
    name: String,
    cents: u64,
    size: Option<Size>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
enum Size {
    Small,
    /// Costs the same.
    Large,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
struct Address {
    street: String,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "by", rename_all = "lowercase")]
enum Delivery {
    Pickup,
    Post(Address),
    Split { parts: Vec<Delivery> },
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
enum Payment {
    /// At the door.
    Cash,
    Invoice,
    Voucher(String),
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Order {
    total: u64,
    #[serde(flatten)]
    delivery: Delivery,
    payment: Payment,
}

#[derive(Debug, UserError)]
enum CartError {
    #[error("the limit is {limit} cents")]
    OverLimit {
        limit: u64,
    },
    Empty,
}

#[derive(Serialize, Deserialize)]
struct Cart {
    limit: u64,
    lines: BTreeMap<u32, Item>,
}

#[clinch::actor(name = "cart", openapi)]
impl Cart {
    #[hook]
    fn create(limit: u64) -> Self {
        Self {
            limit,
            lines: BTreeMap::new(),
        }
    }

    /// Adds an item, and returns the total.
    #[action]
    fn add(&mut self, item: Item, line: Option<u32>) -> Result<u64, CartError> {
        if self
            .total()
            .checked_add(item.cents)
            .is_none_or(|total| total > self.limit)
        {
            return Err(CartError::OverLimit { limit: self.limit });
        }
        let last = self.lines.keys().next_back().copied().unwrap_or(0);
        self.lines.insert(line.unwrap_or(last.saturating_add(1)), item);
        Ok(self.total())
    }

    #[action]
    fn lines(&self) -> BTreeMap<u32, Item> {
        self.lines.clone()
    }

    #[action]
    fn order(&self, delivery: Delivery, payment: Payment) -> Result<Order, CartError> {
        if self.lines.is_empty() {
            return Err(CartError::Empty);
        }
        Ok(Order {
            total: self.total(),
            delivery,
            payment,
        })
    }

    #[action]
    fn clear(&mut self) {
        self.lines.clear();
    }

    fn total(&self) -> u64 {
        self.lines.values().map(|item| item.cents).sum()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Printer {}

#[clinch::actor(name = "printer", openapi)]
impl Printer {
    /// Returns the words, and the length of the longest.
    #[action]
    fn label(&self, first: String, more: Rest<String>) -> (Vec<String>, usize) {
        let words = [vec![first], more.0].concat();
        let width = words.iter().map(String::len).max().unwrap_or(0);
        (words, width)
    }

    #[action]
    fn invert(&self, pixels: Vec<u8>) -> Vec<u8> {
        pixels.iter().map(|pixel| !pixel).collect()
    }
}

fn main() -> std::process::ExitCode {
    clinch::cli::main_with(Registry::new().actor::<Cart>().actor::<Printer>())
}
