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
use rand::{RngExt as _, SeedableRng as _};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use super::calls::Calls;
use super::kinds::{Effect, Fault};
use super::regressions::Regressions;
use super::requests::ByName;
use super::site::{NODES, STOP_MAX, Site, items};
use super::strike::Strike;
use super::{Args, Plan};

/// How long a load may take for its first call, and for the next one after a fault.
const CALL_MAX: Duration = Duration::from_secs(60);
/// The calls of a version are watched for periods of this length.
const PERIOD: Duration = Duration::from_secs(2);
/// The cluster is at rest after this time without calls.
const QUIET: Duration = Duration::from_secs(3);
const CHECK_MAX: Duration = Duration::from_secs(600);
/// After so many splits, a shard may have only one slot.
const SPLITS_MAX: usize = 8;

/// A command of the user. All its processes end with it.
struct Group(Process);

impl Drop for Group {
    fn drop(&mut self) {
        self.0.kill_group();
    }
}

/// A fault or a change of the code.
#[derive(Serialize)]
pub(super) struct Phase {
    #[serde(flatten)]
    pub(super) span: Span,
    #[serde(flatten)]
    pub(super) effect: Effect,
}

/// The user's load.
#[derive(Clone, Copy)]
struct Load<'a> {
    process: &'a Process,
    /// How long it may take for a call.
    patience: Duration,
}

pub(super) struct Run<'a> {
    pub(super) args: &'a Args,
    pub(super) plan: &'a Plan,
    pub(super) site: &'a Site,
    pub(super) began: Instant,
    pub(super) calls: Calls,
    pub(super) phases: RefCell<Vec<Phase>>,
    pub(super) regressions: RefCell<Regressions>,
}

impl Run<'_> {
    /// The error says why the run is no pass.
    pub(super) async fn all(&self) -> anyhow::Result<()> {
        NODES
            .into_iter()
            .try_for_each(|node| self.site.start_node(node))?;
        self.site.recover().await.context(if self.args.program.is_some() {
            "the cluster does not start. The program must run a node with `Settings::load`, and --args gives it its arguments"
        } else {
            "the cluster does not start"
        })?;
        say("the load runs");
        let (load, length) = (
            Group(self.site.shell("load", &self.args.load)?),
            Duration::from_secs_f64(self.args.minutes * 60.0),
        );
        let patience = length.clamp(CALL_MAX / 3, CALL_MAX);
        let has_begun = tokio::select! {
            has_begun = self.next_call(patience) => has_begun,
            _ = load.0.wait() => self.calls.succeeded() > 0 || self.next_call(QUIET).await,
        };
        let running = Load {
            process: &load.0,
            patience,
        };
        if has_begun {
            // The actors get data to lose, and all nodes learn where they run.
            self.serve(running, PERIOD / 2).await?;
        }
        let began = Instant::now();
        let loaded = if has_begun {
            self.strike_all(running, length).await?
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
                "the load did nothing: no call of an actor has succeeded. \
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
        ensure!(
            self.phases.borrow().iter().any(|phase| phase.effect.tested),
            "the check holds, but nothing was tested: no fault has had an effect on the actors or the load"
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
    async fn strike_all(&self, load: Load<'_>, length: Duration) -> anyhow::Result<Duration> {
        let Plan {
            faults,
            seed,
            code,
            next,
            ..
        } = self.plan;
        let (began, mut loaded) = (Instant::now(), Duration::ZERO);
        let (mut deck, mut rng) = (Deck::new(faults.clone(), *seed), StdRng::seed_from_u64(*seed));
        let mut first = Fault::FIRST.into_iter().filter(|fault| faults.contains(fault));
        let deploys = next.iter().flat_map(|next| {
            [
                (length / 3, "deploy", "next", next),
                (length * 2 / 3, "roll-back", "first", code),
            ]
        });
        let mut deploys = deploys.peekable();
        while load.process.exited().is_none() {
            let from = began.elapsed();
            if let Some((_, kind, which, code)) = deploys.next_if(|(at, ..)| *at <= from) {
                self.serve(load, PERIOD).await?;
                self.end_version(load).await?;
                let deploy = async {
                    self.site.deploy(code.clone()).await?;
                    let _of_both_versions = self.take_requests();
                    Ok(Effect::of(
                        "calls served afterwards",
                        self.serve(load, PERIOD).await?,
                    ))
                };
                self.during(
                    kind,
                    format!("one machine after the other gets the {which} code"),
                    deploy,
                )
                .await
                .with_context(|| format!("the {which} code does not work after the {kind}"))?;
            } else if from < length {
                let (fault, count) = first.next().map_or_else(|| deck.draw(), |fault| (fault, 0));
                if fault != Fault::Split || count < SPLITS_MAX {
                    self.strike(fault, &mut rng)
                        .await
                        .with_context(|| format!("the cluster does not recover from {fault}"))?;
                }
                let served = self
                    .serve(load, Duration::ZERO)
                    .await
                    .with_context(|| format!("after {fault}"))?;
                if let Some(phase) = self.phases.borrow_mut().last_mut().filter(|_| served == 0) {
                    phase.effect = std::mem::take(&mut phase.effect).and("calls served afterwards", 0);
                }
            } else {
                break;
            }
            if load.process.exited().is_none() {
                loaded = began.elapsed();
            }
        }
        let has_rolled_back = || {
            self.phases
                .borrow()
                .iter()
                .any(|phase| phase.span.kind == "roll-back" && phase.effect.tested)
        };
        ensure!(
            next.is_none()
                || has_rolled_back()
                || load.process.exited().is_some_and(|status| !status.success()),
            "the load has ended before the roll-back. It must make calls until it gets SIGTERM"
        );
        self.end_version(load).await?;
        Ok(match load.process.exited() {
            None => began.elapsed(),
            Some(_) => loaded,
        })
    }

    /// The requests since the last time.
    fn take_requests(&self) -> ByName {
        std::mem::take(&mut self.site.balancer.requests.lock().by_name)
    }

    /// Judges the requests of a version. Those that have only failed during faults first get time without any.
    async fn end_version(&self, load: Load<'_>) -> anyhow::Result<()> {
        let began = Instant::now();
        let has_doubts = || {
            let requests = self.site.balancer.requests.lock();
            self.regressions.borrow().has_doubts(&requests.by_name)
        };
        while has_doubts() && began.elapsed() < load.patience && load.process.exited().is_none() {
            self.serve(load, PERIOD).await?;
        }
        self.regressions.borrow_mut().end_version(self.take_requests())
    }

    async fn strike(&self, fault: Fault, rng: &mut StdRng) -> anyhow::Result<()> {
        let before = self.calls.overview.borrow().clone();
        let node = before.victim(
            rng.random_range(0..NODES.len()),
            Fault::OF_RUNNERS.contains(&fault),
        );
        self.calls.victim.set(Some(node));
        let lasts = Duration::from_millis(rng.random_range(800..3800));
        let strike = Strike {
            site: self.site,
            calls: &self.calls,
            node,
            lasts,
            before,
        };
        self.during(&fault.to_string(), fault.text(node), strike.run(fault))
            .await
    }

    /// Lets the load run without faults, in periods of this length, until it has got answers and no new errors. Returns the calls that
    /// have succeeded, or 0 if the load has ended.
    async fn serve(&self, load: Load<'_>, period: Duration) -> anyhow::Result<u64> {
        self.site.balancer.requests.lock().end_fault();
        self.calls.refresh().await;
        let (began, calls, answers) = (
            Instant::now(),
            self.calls.succeeded(),
            self.site.balancer.answers(),
        );
        while load.process.exited().is_none() {
            let before = self.calls.totals.borrow().clone();
            sleep(period).await;
            self.calls.refresh().await;
            let is_clean = self
                .regressions
                .borrow_mut()
                .period(&before, &self.calls.totals.borrow())?;
            // Schedules make calls without the load. The Rust client does not use the balancer.
            let is_unseen = answers == 0 || self.site.relay.has_clients();
            let is_served =
                self.calls.succeeded() > calls && (is_unseen || self.site.balancer.answers() > answers);
            if is_served && is_clean {
                return Ok(self.calls.succeeded() - calls);
            }
            ensure!(
                is_served || began.elapsed() < load.patience,
                self.with_output(
                    "load",
                    &format!(
                        "no call of the load has succeeded for {} s, although all nodes are ready",
                        load.patience.as_secs()
                    )
                )
            );
        }
        Ok(0)
    }

    /// Records a phase, and waits until the cluster has recovered from it.
    async fn during(
        &self,
        kind: &str,
        text: String,
        work: impl Future<Output = anyhow::Result<Effect>>,
    ) -> anyhow::Result<()> {
        let (from, index) = (self.began.elapsed().as_secs_f64(), self.phases.borrow().len());
        let span = Span {
            kind: kind.to_owned(),
            from,
            to: from,
            text,
        };
        say(&super::report::line(&span));
        self.site.balancer.requests.lock().begin_fault();
        self.phases.borrow_mut().push(Phase {
            span,
            effect: Effect::default(),
        });
        let done = Box::pin(async {
            let effect = work.await?;
            say(&format!("{:11}{effect}", ""));
            self.phases.borrow_mut()[index].effect = effect;
            self.site.recover().await
        })
        .await;
        self.phases.borrow_mut()[index].span.to = self.began.elapsed().as_secs_f64();
        done
    }

    /// Waits until no calls are made, and no sends wait.
    async fn rest(&self) {
        while self.next_call(QUIET).await || self.has_waiting_sends().await {}
    }

    async fn has_waiting_sends(&self) -> bool {
        let mut cursor = String::new();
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
