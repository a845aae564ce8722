//! A program from the guides of release 0.1.3: state, schedules, sends, queues, workflows, SQL and embedding.
#![allow(dead_code)]

use std::time::Duration;

use axum::{Router, routing::get};
use clinch::prelude::*;
use clinch::{FailedSend, MissedTick, ScheduleId};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Message {
    author: String,
    text: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Room;

#[clinch::actor(name = "room")]
impl Room {
    #[action]
    fn say(&mut self, c: &Ctx<Self>, message: Message) -> Result<u64> {
        let index = c.list("messages").push(&message)?;
        c.map::<(String, u64), ()>("by-author")
            .insert((&message.author, index), &())?;
        Ok(index)
    }

    #[action]
    fn recent(&self, c: &Ctx<Self>) -> Result<Vec<Message>> {
        c.list("messages").iter().rev().take(50).collect()
    }

    #[action]
    fn latest_of(&self, c: &Ctx<Self>, author: String) -> Result<Option<Message>> {
        match c
            .map::<(String, u64), ()>("by-author")
            .prefix((author,))
            .next_back()
            .transpose()?
        {
            Some(((_, index), ())) => c.list("messages").get(index),
            None => Ok(None),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Subscription {
    paid: u32,
    reminded: bool,
}

#[clinch::actor(name = "subscription")]
impl Subscription {
    #[hook]
    fn on_create(&mut self, c: &Ctx<Self>) -> Result<()> {
        // Setting a named schedule again replaces it, so this is also safe in `on_wake`.
        c.me().charge().cron_in("monthly", "0 6 1 * *", "Europe/Berlin")?;
        c.me()
            .sweep()
            .missed(MissedTick::Skip)
            .every("sweep", Duration::from_secs(3600))?;
        Ok(())
    }

    #[action]
    fn remind_me(&mut self, c: &Ctx<Self>, ms: u64) -> Result<ScheduleId> {
        c.me().remind().after(Duration::from_millis(ms))
    }

    #[action]
    fn forget(&mut self, c: &Ctx<Self>, id: ScheduleId) -> Result<bool> {
        c.schedules().cancel(id)
    }

    #[action(internal)]
    fn charge(&mut self, c: &Ctx<Self>) {
        // A late firing reports how many ticks were missed.
        let ticks = 1 + c.fire_info().map_or(0, |fire| fire.missed);
        self.paid += u32::try_from(ticks).unwrap_or(u32::MAX);
    }

    #[action(internal)]
    fn remind(&mut self) {
        self.reminded = true;
    }

    #[action(internal)]
    fn sweep(&mut self) {}

    #[action]
    fn reminded(&self) -> bool {
        self.reminded
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
}

#[clinch::actor(name = "account")]
impl Account {
    #[action]
    fn pay(&mut self, c: &Ctx<Self>, to: String, amount: i64) -> Result<()> {
        self.balance -= amount;
        c.get::<Account>(to).deposit(amount).send()
    }

    #[action(internal)]
    fn deposit(&mut self, amount: i64) -> Result<()> {
        if amount > 1000 {
            return Err(Error::user("too_much", "at most 1,000 at once"));
        }
        self.balance += amount;
        Ok(())
    }

    #[action]
    fn balance(&self) -> i64 {
        self.balance
    }

    /// Refunds the amount and dismisses the failed send, exactly once.
    #[hook]
    fn on_send_failed(&mut self, _c: &Ctx<Self>, send: FailedSend) -> Result<()> {
        if send.action() == "deposit" && !send.may_have_run() {
            let (amount,): (i64,) = send.args()?;
            self.balance += amount;
            send.dismiss();
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Picture {
    url: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Resizer {
    done: u64,
}

#[clinch::actor(name = "resizer")]
impl Resizer {
    #[hook]
    fn can_publish(&self, queue: &str) -> bool {
        queue == "pictures"
    }

    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        // A leased message is hidden from other receivers until the lease expires.
        let mut pictures = c
            .queue::<Picture>("urgent")
            .or("pictures")
            .lease(Duration::from_secs(120));
        while let Some(picture) = pictures.next().await? {
            if picture.url.is_empty() {
                picture
                    .reject(Error::user("no_url", "a picture needs an address"))
                    .await?;
                continue;
            }
            // Updates the count and completes the message atomically.
            c.try_update(move |resizer, c| {
                resizer.done += 1;
                picture.complete_in(c, resizer.done)
            })
            .await?;
        }
        Ok(())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Order {
    status: String,
}

#[clinch::actor(name = "order")]
impl Order {
    #[action]
    fn place(&mut self, c: &Ctx<Self>, item: String, wait_ms: u64) -> Result<()> {
        if !self.status.is_empty() {
            return Ok(()); // A client's retry must not start a second run.
        }
        self.status = "placed".into();
        c.me().fulfil(item, wait_ms).start() // Starts when this turn commits.
    }

    #[action]
    fn approve(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.queue("approval").push(&true)
    }

    #[action]
    fn status(&self) -> String {
        self.status.clone()
    }

    /// Stops clients from bypassing `approve` by pushing to its queue.
    #[hook]
    fn can_publish(&self, _queue: &str) -> bool {
        false
    }

    #[workflow]
    async fn fulfil(w: Flow<Self>, item: String, wait_ms: u64) -> Result<()> {
        let wait = Duration::from_millis(wait_ms);
        // A step's call to a Rust actor takes effect once, even if the step runs again.
        let is_reserved = w.step("reserve", |s| s.get::<Stock>(item.clone()).take()).await?;
        let status = if !is_reserved {
            "sold out"
        } else if w.receive::<bool>("approval").within(wait).await?.is_some() {
            "approved"
        } else {
            w.step("release", |s| s.get::<Stock>(item.clone()).add(1)).await?;
            "expired"
        };
        // An update is a turn: it changes the state exactly once.
        w.update("finish", move |order, _| {
            order.status = status.into();
            Ok(())
        })
        .await
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Stock {
    left: u32,
}

#[clinch::actor(name = "stock")]
impl Stock {
    #[action(internal)]
    fn add(&mut self, count: u32) {
        self.left += count;
    }

    #[action(internal)]
    fn take(&mut self) -> bool {
        let is_there = self.left > 0;
        self.left -= u32::from(is_there);
        is_there
    }
}

const SCHEMA: &[&str] = &[
    "CREATE TABLE invoices (id INTEGER PRIMARY KEY, city TEXT, status TEXT)",
    "CREATE INDEX by_city ON invoices (city, status)",
];

#[derive(Default, Serialize, Deserialize)]
struct Tenant {}

#[derive(Serialize, Deserialize)]
struct Invoice {
    id: i64,
    city: String,
    status: String,
}

#[derive(Event)]
struct Added(String);

#[clinch::actor(name = "tenant", sql = SCHEMA, events(Added))]
impl Tenant {
    #[action]
    fn add(&mut self, c: &Ctx<Self>, city: String) -> Result<i64> {
        c.sql()
            .execute("INSERT INTO invoices (city, status) VALUES (?, 'open')", (&city,))?;
        c.broadcast(Added(city)); // Commits with the row.
        c.sql().last_insert_id()
    }

    #[action]
    fn find(&self, c: &Ctx<Self>, city: String) -> Result<Vec<Invoice>> {
        c.sql().query("SELECT * FROM invoices WHERE city = ?", (city,))
    }

    #[action]
    async fn count(c: Ctx<Self>) -> Result<u64> {
        c.try_read(|_, c| c.sql().query_one("SELECT count(*) FROM invoices", ()))
            .await
    }
}

async fn state(cluster: &Cluster) -> anyhow::Result<()> {
    let room = cluster.get::<Room>("lobby");
    for (author, text) in [("ada", "hello"), ("ada", "anybody here?"), ("bob", "yes")] {
        room.say(Message {
            author: author.into(),
            text: text.into(),
        })
        .await?;
    }
    assert_eq!(room.recent().await?[0].text, "yes");
    assert_eq!(room.latest_of("ada".into()).await?.unwrap().text, "anybody here?");
    Ok(())
}

async fn schedules(cluster: &Cluster) -> anyhow::Result<()> {
    let ada = cluster.get::<Subscription>("ada");
    let tomorrow = ada.remind_me(86_400_000).await?;
    assert!(ada.forget(tomorrow).await?);
    ada.remind_me(100).await?;
    while !ada.reminded().await? {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn sends(cluster: &Cluster) -> anyhow::Result<()> {
    let account = cluster.get::<Account>("a");
    account.pay("b".into(), 5000).await?;
    while account.balance().await? != 0 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    Ok(())
}

async fn queues(cluster: &Cluster) -> anyhow::Result<()> {
    let pictures = cluster.get::<Resizer>("main").queue::<Picture>("pictures");
    pictures.push(Picture { url: "a.png".into() }).await?;
    let done: u64 = pictures.push_and_wait(Picture { url: "b.png".into() }).await?;
    assert_eq!(done, 2);
    let error = pictures
        .push_and_wait::<u64>(Picture { url: String::new() })
        .await
        .unwrap_err();
    assert!(error.is("user", "no_url"));
    Ok(())
}

async fn workflows(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.get::<Stock>("lamp").add(1).await?;

    let forgotten = cluster.get::<Order>("a");
    forgotten.place("lamp".into(), 100).await?;
    forgotten.fulfil_run().result().await?; // Waits for the end of the run.
    assert_eq!(forgotten.status().await?, "expired");

    let order = cluster.get::<Order>("b");
    order.place("lamp".into(), 3_600_000).await?;
    order.approve().await?;
    order.fulfil_run().result().await?;
    assert_eq!(order.status().await?, "approved");
    Ok(())
}

async fn sql(cluster: &Cluster) -> anyhow::Result<()> {
    let acme = cluster.get::<Tenant>("acme");
    let id = acme.add("Oslo".into()).await?;
    assert_eq!(acme.find("Oslo".into()).await?[0].id, id);
    assert_eq!(acme.count().await?, 1);
    Ok(())
}

fn registry() -> Registry {
    Registry::new()
        .actor::<Room>()
        .actor::<Subscription>()
        .actor::<Account>()
        .actor::<Resizer>()
        .actor::<Order>()
        .actor::<Stock>()
        .actor::<Tenant>()
}

fn main_with_commands() -> std::process::ExitCode {
    clinch::cli::main_with(registry())
}

struct Terms(String);

fn main_with_routes() -> std::process::ExitCode {
    clinch::cli::App::new(registry())
        .setup(async |registry| {
            let terms = tokio::fs::read_to_string("terms.txt").await?;
            Ok(registry.data(Terms(terms)))
        })
        .routes(|node| {
            let terms = node.data::<Terms>().expect("the set-up adds it");
            Router::new().route("/terms", get(terms.0.clone()))
        })
        .main()
}

async fn own_main() -> anyhow::Result<()> {
    let mut settings = clinch::Settings::load("clinch.toml")?;
    settings.node.code_version = 7;
    registry().node_from(settings).run().await
}

async fn in_own_server(path: &std::path::Path) -> anyhow::Result<Router> {
    let node = registry().node(clinch::cli::load_config(path)?).start().await?;
    Ok(Router::new().nest_service("/api/actors", node.router()))
}

/// The program.
pub(crate) async fn run() -> anyhow::Result<()> {
    let node = registry().start_local().await?;
    let cluster = node.cluster();
    tokio::try_join!(
        state(cluster),
        schedules(cluster),
        sends(cluster),
        queues(cluster),
        workflows(cluster),
        sql(cluster)
    )?;
    node.stop().await;
    Ok(())
}
