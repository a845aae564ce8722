//! The course of a run: load, faults, rest, check.

use std::cell::RefCell;
use std::os::unix::process::ExitStatusExt as _;

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clinch::cli::extension::{Process, say, tail};
use clinch_client::percent_encode;
use clinch_harness::faults::Deck;
use clinch_harness::page::Span;
use http::Method;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};

use super::calls::Calls;
use super::kinds::{Fault, deploy};
use super::site::{NODES, STOP_MAX, Site, items};
use super::{Args, Plan};

/// How long a load may take for its first call, and for the next one after a fault.
const FIRST_CALL_MAX: Duration = Duration::from_secs(60);
const NEXT_CALL_MAX: Duration = Duration::from_secs(5);
/// The cluster is at rest after this time without calls.
const QUIET: Duration = Duration::from_secs(3);
const CHECK_MAX: Duration = Duration::from_secs(600);
/// Further splits would only make the cluster slow.
const SPLITS_MAX: usize = 12;

/// A command of the user. All its processes end with it.
struct Group(Process);

impl Drop for Group {
    fn drop(&mut self) {
        self.0.kill_group();
    }
}

pub(super) struct Run<'a> {
    pub(super) args: &'a Args,
    pub(super) plan: &'a Plan,
    pub(super) site: &'a Site,
    pub(super) began: Instant,
    pub(super) calls: Calls,
    pub(super) spans: RefCell<Vec<Span>>,
}

impl Run<'_> {
    /// The error says why the run is no pass.
    pub(super) async fn all(&self) -> anyhow::Result<()> {
        NODES
            .into_iter()
            .try_for_each(|node| self.site.start_node(node))?;
        self.site.recover().await.context("the cluster does not start")?;
        say("the load runs");
        let (load, length) = (
            Group(self.site.shell("load", &self.args.load)?),
            Duration::from_secs_f64(self.args.minutes * 60.0),
        );
        let has_begun = tokio::select! {
            has_begun = self.next_call(length.clamp(FIRST_CALL_MAX / 3, FIRST_CALL_MAX)) => has_begun,
            _ = load.0.wait() => self.calls.succeeded() > 0 || self.next_call(QUIET).await,
        };
        let began = Instant::now();
        let loaded = if has_begun {
            self.strike_all(&load.0, length).await?
        } else {
            Duration::ZERO
        };
        let planned = began.elapsed().max(length);

        let has_ended = load.0.exited().is_some();
        if !has_ended {
            say("the load gets SIGTERM");
        }
        load.0.stop_group(sleep(STOP_MAX)).await;
        let status = load.0.wait().await;
        drop(load);
        ensure!(
            has_begun,
            self.with_output(
                "load",
                "the load did nothing: no call at CLINCH_ENDPOINT has succeeded. \
                 Your actors come from --program, or from the command after `--`"
            )
        );
        let was_stopped = status.signal().is_some() || status.code() == Some(128 + libc::SIGTERM);
        ensure!(
            status.success() || !has_ended && was_stopped,
            self.with_output(
                "load",
                &format!("the load has failed ({status}). It must go on after errors that faults cause")
            )
        );

        if timeout(Duration::from_secs(self.args.rest), self.rest())
            .await
            .is_err()
        {
            say("note: actors are still at work, or sends wait. --rest gives them more time");
        }
        say("the check runs");
        let check = Group(self.site.shell("check", &self.args.check)?);
        let status = timeout(CHECK_MAX, check.0.wait())
            .await
            .map_err(|_| anyhow!("the check has not ended within {CHECK_MAX:?}"))?;
        ensure!(
            status.success(),
            self.with_output("check", &format!("the check has failed ({status})"))
        );
        ensure!(
            loaded >= planned / 2,
            "the check holds, but the load was at work for only {} of {} s. It must make calls until it gets SIGTERM",
            loaded.as_secs(),
            planned.as_secs()
        );
        Ok(())
    }

    fn with_output(&self, name: &str, text: &str) -> String {
        let output = Some(tail(&self.site.log(name)))
            .filter(|lines| !lines.is_empty())
            .map(|lines| format!(". The end of {name}.log:\n{lines}"));
        format!("{text}{}", output.unwrap_or_default())
    }

    /// Whether a call succeeds within this time.
    async fn next_call(&self, within: Duration) -> bool {
        let before = self.calls.succeeded();
        timeout(within, async {
            while self.calls.succeeded() == before {
                sleep(Duration::from_millis(50)).await;
            }
        })
        .await
        .is_ok()
    }

    /// Injects faults until the time is over, or the load has ended. Returns for how long the load was at work.
    async fn strike_all(&self, load: &Process, length: Duration) -> anyhow::Result<Duration> {
        let (
            Plan {
                faults,
                seed,
                code,
                next,
                ..
            },
            began,
            mut loaded,
        ) = (self.plan, Instant::now(), Duration::ZERO);
        let (mut deck, mut rng) = (Deck::new(faults.clone(), *seed), StdRng::seed_from_u64(*seed));
        let mut first = Fault::FIRST.into_iter().filter(|fault| faults.contains(fault));
        let deploys = next.iter().flat_map(|next| {
            [
                (length / 3, "deploy", "next", next),
                (length * 2 / 3, "roll-back", "first", code),
            ]
        });
        let mut deploys = deploys.peekable();
        while load.exited().is_none() {
            let (from, calls, answers) = (
                began.elapsed(),
                self.calls.succeeded(),
                self.site.balancer.answers(),
            );
            if let Some((_, kind, which, code)) = deploys.next_if(|(at, ..)| *at <= from) {
                self.during(
                    kind,
                    format!("one machine after the other gets the {which} code"),
                    deploy(self.site, code.clone()),
                )
                .await?;
            } else if from < length {
                let (fault, before) = first.next().map_or_else(|| deck.draw(), |fault| (fault, 0));
                let (node, lasts) = (
                    NODES[rng.random_range(0..NODES.len())],
                    Duration::from_millis(rng.random_range(1000..4000)),
                );
                self.calls.victim.set(Some(node));
                if fault != Fault::Split || before < SPLITS_MAX {
                    self.during(
                        &fault.to_string(),
                        fault.text(node),
                        fault.strike(self.site, node, lasts, before),
                    )
                    .await?;
                }
            } else {
                break;
            }
            self.next_call(NEXT_CALL_MAX).await;
            // Schedules make calls without the load. Only a load with the Rust client never uses the balancer.
            if self.calls.succeeded() > calls && (answers == 0 || self.site.balancer.answers() > answers) {
                loaded += began.elapsed() - from;
            }
        }
        ensure!(
            deploys.peek().is_none() || load.exited().is_some_and(|status| !status.success()),
            "the load has ended before the roll-back. It must make calls until it gets SIGTERM"
        );
        Ok(loaded)
    }

    /// Records a fault, and waits until the cluster has recovered from it.
    async fn during(
        &self,
        kind: &str,
        text: String,
        fault: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let (from, index) = (self.began.elapsed().as_secs_f64(), self.spans.borrow().len());
        let span = Span {
            kind: kind.to_owned(),
            from,
            to: from,
            text,
        };
        say(&super::report::line(&span));
        self.spans.borrow_mut().push(span);
        let done = Box::pin(async {
            fault.await?;
            self.site.recover().await
        })
        .await;
        self.spans.borrow_mut()[index].to = self.began.elapsed().as_secs_f64();
        done.with_context(|| format!("the cluster does not recover from {kind}"))
    }

    /// Waits until no calls are made, and no sends wait.
    async fn rest(&self) {
        while self.next_call(QUIET).await || self.has_waiting_sends().await {}
    }

    async fn has_waiting_sends(&self) -> bool {
        let mut cursor = String::new();
        // Earlier releases lack the route.
        while let Ok(page) = self
            .site
            .ask(
                NODES[0],
                Method::GET,
                &format!("/cluster/sends?status=waiting{cursor}"),
            )
            .await
        {
            match (items(&page["sends"]), page["cursor"].as_str()) {
                ([], Some(next)) => cursor = format!("&cursor={}", percent_encode(next)),
                (sends, _) => return !sends.is_empty(),
            }
        }
        false
    }
}
