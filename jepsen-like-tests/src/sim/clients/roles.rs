//! The roles of the actors in a run, with their operations.
//!
//! Not here: the clients and the frequency of their calls ([`super`]).

use crate::history::Op;

/// The role of an actor. The first letter of its key determines it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum Role {
    Counter,
    Register,
    List,
    Stamp,
    Schedule,
    Churn,
    Account,
    Chain,
    Queue,
    Ticker,
    Events,
    Hall,
    Buyer,
    /// The actor that buyers call. It exists only if there are buyers.
    Till,
}

impl Role {
    /// All roles except counters, which every run has.
    pub(in crate::sim) const OTHERS: [(Self, &'static str); 12] = [
        (Self::Register, "r"),
        (Self::List, "l"),
        (Self::Stamp, "s"),
        (Self::Schedule, "t"),
        (Self::Churn, "d"),
        (Self::Account, "b"),
        (Self::Chain, "x"),
        (Self::Queue, "q"),
        (Self::Ticker, "c"),
        (Self::Events, "e"),
        (Self::Hall, "h"),
        (Self::Buyer, "w"),
    ];

    /// Whether accepted operations take effect later: by a schedule, at another actor, or when a message is received.
    pub(in crate::sim) fn takes_time(self) -> bool {
        matches!(
            self,
            Self::Schedule | Self::Account | Self::Chain | Self::Queue | Self::Ticker
        )
    }

    /// Minimum number of actors with this role.
    pub(in crate::sim) fn least(self) -> usize {
        match self {
            Self::Account | Self::Chain => 2,
            _ => 1,
        }
    }

    pub(in crate::sim) fn of(key: &str) -> Self {
        if key.starts_with('v') {
            return Self::Till;
        }
        let found = Self::OTHERS
            .into_iter()
            .find(|(_, letter)| key.starts_with(letter));
        found.map_or(Self::Counter, |(role, _)| role)
    }

    /// The read operation of this role.
    pub(in crate::sim) fn look(self) -> Op {
        match self {
            Self::Counter => Op::Read,
            Self::Register => Op::Get,
            Self::List | Self::Chain | Self::Events => Op::List,
            Self::Stamp => Op::Stamps,
            Self::Schedule => Op::Fired,
            Self::Churn => Op::Sum,
            Self::Account => Op::Account,
            Self::Queue => Op::Works,
            Self::Ticker => Op::Ticks,
            Self::Hall => Op::Visits,
            Self::Buyer => Op::Bought,
            Self::Till => Op::Till,
        }
    }

    /// The last calls of an actor with this role: a write if it can be retried, and a read.
    pub(in crate::sim) fn last_calls(self, number: i64) -> Vec<Op> {
        let first = match self {
            Self::Counter => vec![Op::Increment(number)],
            Self::Register => vec![Op::Write(number)],
            Self::List => vec![Op::Append(number)],
            Self::Stamp => vec![Op::Stamp(number)],
            Self::Churn => vec![Op::Add(number)],
            Self::Events => vec![Op::Tell(number)],
            Self::Hall => vec![Op::Tell(number), Op::List],
            Self::Buyer => vec![Op::Buy(number)],
            Self::Schedule | Self::Account | Self::Chain | Self::Queue | Self::Ticker | Self::Till => {
                Vec::new()
            }
        };
        first.into_iter().chain([self.look()]).collect()
    }
}
