//! The actors of the shop, and its payment provider. The number of a sale decides all that happens to it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use clinch::prelude::*;
use clinch_types::{ActorId, planted};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The number of tills that sell.
pub(super) const TILLS: i64 = 3;
/// The till that only takes vouchers.
pub(super) const FUND: i64 = TILLS;

/// The way of a sale to the provider. Each has another kind of automatic key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Payment {
    /// A round of a workflow's loop takes it from a queue.
    Round,
    /// A schedule starts a workflow.
    Run,
    /// A schedule sends it to another till.
    Send,
    /// A schedule sets another schedule.
    Schedule,
    /// There is no charge. The turn changes only rows and state.
    Cash,
}

impl Payment {
    pub(super) fn of(sale: i64) -> Self {
        [Self::Round, Self::Run, Self::Send, Self::Schedule, Self::Cash][sale as usize % 5]
    }
}

/// Whether the turn of a sale fails after all its changes.
pub(super) fn is_spoilt(sale: i64) -> bool {
    sale % 7 == 0
}

/// Whether the work of a sale has the time among its arguments. If a restore repeats it, it gets another automatic key.
pub(super) fn has_time(sale: i64) -> bool {
    sale % 4 == 1 && !matches!(Payment::of(sale), Payment::Round | Payment::Cash)
}

/// The key of a payment. The customer has chosen the number, so no restore sets it back.
fn name_of(sale: i64) -> String {
    format!("sale-{sale}")
}

/// The till to which a sale moves as many coins as its number says.
pub(super) fn payee(sale: i64) -> Option<i64> {
    (Payment::of(sale) != Payment::Cash).then_some(if sale % 2 == 0 { FUND } else { (sale + 1) % TILLS })
}

/// A service outside the cluster, which no restore sets back.
#[derive(Default, Clone)]
pub(in crate::sim) struct Provider(pub(super) Arc<Mutex<Charges>>);

#[derive(Default)]
pub(super) struct Charges {
    /// For each key, the sale of its first request. Later requests succeed without a charge.
    pub(super) sales: BTreeMap<String, i64>,
    /// The number of those later requests.
    pub(super) repeated: u64,
    /// The same for the automatic keys, which a payment could have had.
    pub(super) automatic: BTreeMap<String, i64>,
}

async fn charge(c: &Ctx<Till>, sale: i64, key: String, automatic: String) -> Result<()> {
    {
        let provider = c.data::<Provider>()?;
        let mut charges = provider.0.lock();
        charges.repeated += u64::from(charges.sales.contains_key(&key));
        charges.sales.entry(key).or_insert(sale);
        charges.automatic.entry(automatic).or_insert(sale);
    }
    tokio::time::sleep(Duration::from_millis(c.random_below(40))).await;
    Ok(())
}

async fn charge_and_book(w: &Flow<Till>, sale: i64) -> Result<()> {
    w.step("charge", |s| async move {
        charge(&s, sale, name_of(sale), s.key()).await
    })
    .await?;
    w.update("book", move |till, c| till.book(c, sale)).await
}

/// All that a till has.
#[derive(Serialize, Deserialize)]
pub(super) struct Books {
    pub(super) coins: i64,
    /// Each sale, and how often it was booked.
    pub(super) sales: Vec<(i64, i64)>,
    pub(super) integrity: String,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Till {
    coins: i64,
    sales: i64,
    last: i64,
    fund: ActorId,
}

#[clinch::actor(
    name = "shopTill",
    sql = ["CREATE TABLE sales (number, booked); CREATE TABLE sheets (last, text)"],
    sleep_after = "1s"
)]
impl Till {
    #[action]
    fn open(&mut self, c: &Ctx<Self>, fund: ActorId) -> Result<()> {
        self.fund = fund;
        c.me().serve().start()
    }

    #[action]
    fn sell(&mut self, c: &Ctx<Self>, sale: i64) -> Result<()> {
        let (sql, payment) = (c.sql(), Payment::of(sale));
        (self.sales, self.last) = (self.sales + 1, sale);
        sql.execute("INSERT INTO sales VALUES (?, 0)", (sale,))?;
        // The database grows and shrinks, and many turns change more pages than a log entry takes.
        sql.execute("DELETE FROM sheets WHERE ? % 4 = 0", (sale,))?;
        sql.execute("INSERT INTO sheets VALUES (0, hex(zeroblob(1500)))", ())?;
        sql.execute("UPDATE sheets SET last = ?", (sale,))?;
        match payment {
            Payment::Cash => self.book(c, sale)?,
            Payment::Round => c.queue("sales").push(&sale)?,
            _ => c
                .me()
                .due(sale)
                .after(Duration::from_millis(sale as u64 * 397 % 2000))
                .map(drop)?,
        }
        if let Some(payee) = payee(sale) {
            self.coins -= sale;
            match payee {
                FUND => c.get::<Voucher>(sale).redeem(sale, self.fund).send()?,
                _ => c.get::<Self>(payee).deposit(sale).send()?,
            }
        }
        match is_spoilt(sale) {
            true => Err(Error::user("spoilt", "none of it counts")),
            false => Ok(()),
        }
    }

    #[action(internal)]
    fn due(&mut self, c: &Ctx<Self>, sale: i64) -> Result<()> {
        let time = has_time(sale).then(|| c.now().0);
        match Payment::of(sale) {
            Payment::Run => c.me().check_out(sale, time).id(sale.to_string()).start(),
            Payment::Send => c.get::<Self>((sale + 1) % TILLS).collect(sale, time).send(),
            _ => c
                .me()
                .collect(sale, time)
                .after(Duration::from_millis(100))
                .map(drop),
        }
    }

    #[action(internal)]
    async fn collect(&mut self, c: &Ctx<Self>, sale: i64, _time: Option<u64>) -> Result<()> {
        let key = if planted!("payment-named-by-row") && Payment::of(sale) == Payment::Schedule {
            let row: i64 = c
                .sql()
                .query_one("SELECT rowid FROM sales WHERE number = ?", (sale,))?;
            format!("till-{}-row-{row}", c.key())
        } else {
            name_of(sale)
        };
        charge(c, sale, key, c.request_id().to_string()).await?;
        c.get::<Self>(sale % TILLS).book(sale).send()
    }

    #[action(internal)]
    fn book(&mut self, c: &Ctx<Self>, sale: i64) -> Result<()> {
        c.sql()
            .execute("UPDATE sales SET booked = booked + 1 WHERE number = ?", (sale,))
            .map(drop)
    }

    /// The fund is slow, so that most cuts have a send under way.
    #[action(internal)]
    async fn deposit(&mut self, coins: i64) {
        if payee(coins) == Some(FUND) {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        self.coins += coins;
    }

    #[workflow]
    async fn check_out(w: Flow<Self>, sale: i64, _time: Option<u64>) -> Result<()> {
        charge_and_book(&w, sale).await
    }

    #[workflow]
    async fn serve(w: Flow<Self>) -> Result<()> {
        w.repeat("day", (), |w, ()| async move {
            charge_and_book(&w, w.receive("sales").await?).await?;
            Ok(ControlFlow::Continue(()))
        })
        .await
    }

    /// Whether rows and state are of the same turn.
    #[action]
    fn agrees(&self, c: &Ctx<Self>) -> Result<bool> {
        let sql = "SELECT (SELECT count(*) FROM sales), (SELECT count(*) FROM sheets WHERE last != ?)";
        Ok(c.sql().query_one::<(i64, i64)>(sql, (self.last,))? == (self.sales, 0))
    }

    #[action]
    fn books(&self, c: &Ctx<Self>) -> Result<Books> {
        Ok(Books {
            coins: self.coins,
            sales: c.sql().query("SELECT number, booked FROM sales", ())?,
            integrity: c.sql().query_one("PRAGMA integrity_check", ())?,
        })
    }
}

/// It lives for one turn, so its send outlives it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Voucher;

#[clinch::actor(name = "shopVoucher")]
impl Voucher {
    #[action(internal)]
    fn redeem(&mut self, c: &Ctx<Self>, coins: i64, fund: ActorId) -> Result<()> {
        c.destroy();
        let fund = if coins % 4 == 0 {
            c.by_id::<Till>(fund)
        } else {
            c.get::<Till>(FUND)
        };
        fund.deposit(coins).send()
    }
}
