//! `clinch workflows retry`: continues a failed run, or else says what a new run repeats, and starts that.
//!
//! Invariant: no step or call is repeated without a yes: from a person at a terminal, or from a flag.

use std::io::{IsTerminal as _, stdin, stdout};

use clinch_types::text::visible;
use serde::Deserialize;
use serde_json::json;

use super::runs::{self, Chosen};
use crate::exit::{Failure, Outcome};
use crate::terminal::{is_confirmed, say};
use crate::typed::read;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    run: runs::Args,
    /// Say what would run, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Fail if only a new run is possible, or, without --yes, if calls would be repeated
    #[arg(long, conflicts_with = "new_run")]
    continue_only: bool,
    /// Start a new run of a failed Rust workflow, although it could continue
    #[arg(long)]
    new_run: bool,
    /// Do not ask before steps or calls are repeated
    #[arg(long)]
    yes: bool,
}

/// What an actor says of its failed run.
#[derive(Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Plan {
    began_ms: u64,
    why_new_run: Option<String>,
    is_undecided: bool,
    failed: Vec<String>,
    may_repeat_calls: bool,
    repeated: Vec<String>,
    omitted: usize,
    messages: usize,
}

impl Plan {
    /// `None` unless the run has failed.
    async fn of(run: &Chosen<'_>) -> Outcome<Option<Self>> {
        if run.is_hosted {
            let Some(plan) = run.hosted_plan().await? else {
                return Ok(None);
            };
            if let Some(why) = plan.refusal {
                let text = format!(
                    "nothing was changed: {} cannot continue, because {why}. A TypeScript actor has one run, so start the work \
                     again in a new actor",
                    run.workflow
                );
                return Err(Failure::failed(visible(&text).into_owned()));
            }
            return Ok(Some(Self {
                failed: plan.failed,
                ..Self::default()
            }));
        }
        Ok(read(&run.ask("plan").await?["plan"])?)
    }

    fn say_new_run(&self, workflow: &str) {
        if let Some(why) = &self.why_new_run {
            say(&visible(&format!("{workflow} cannot continue: {why}")));
        }
        say("a new run begins at the first step, with new automatic keys");
        if !self.repeated.is_empty() {
            say("these steps run again:");
        }
        for name in &self.repeated {
            say(&format!("  {}", visible(name)));
        }
        if self.omitted > 0 {
            say(&format!("  and {} more", self.omitted));
        }
        if self.messages > 0 {
            say(&format!(
                "messages that the failed run has taken, and the new one does not get: {}",
                self.messages
            ));
        }
    }

    fn say_continued(&self, workflow: &str) {
        let place = match self.failed.is_empty() {
            true => "where it has stopped".to_owned(),
            false => format!("at {}", self.failed.join(", ")),
        };
        say(&visible(&format!(
            "{workflow} continues {place}; finished steps do not run again"
        )));
        if self.may_repeat_calls {
            say(
                "warning: the unfinished step began more than 24 hours ago, so the calls of actors that it has made take effect again, \
                 and a workflow that it has started begins a new run",
            );
        }
    }
}

impl Args {
    pub(super) async fn run(&self) -> Outcome {
        let run = self.run.choose().await?;
        if self.new_run && run.is_hosted {
            return Err(Failure::usage(
                "--new-run is for Rust actors: a TypeScript actor has one run, which continues",
            ));
        }
        let plan = Plan::of(&run).await?;
        let new_run = plan
            .as_ref()
            .filter(|plan| self.new_run || plan.why_new_run.is_some());
        match (new_run, &plan) {
            (Some(plan), _) => plan.say_new_run(&run.workflow),
            (None, Some(plan)) => plan.say_continued(&run.workflow),
            (None, None) => {}
        }
        if new_run.is_some_and(|plan| plan.is_undecided) && !self.new_run {
            return Err(Failure::failed("nothing was changed: --new-run starts that run"));
        }
        if new_run.is_some() && self.continue_only {
            return Err(Failure::failed(
                "nothing was changed: without --continue-only, the command starts a new run",
            ));
        }
        let may_repeat_calls = new_run.is_none() && plan.as_ref().is_some_and(|plan| plan.may_repeat_calls);
        if may_repeat_calls && self.continue_only && !self.yes {
            return Err(Failure::failed(
                "nothing was changed: check what the unfinished step has done, then add --yes",
            ));
        }
        let repeated = new_run.map_or(&[][..], |plan| &plan.repeated);
        let more = json!({ "new_run": new_run.is_some(), "repeated": repeated, "may_repeat_calls": may_repeat_calls });
        if self.dry_run {
            return match plan.is_some() || run.listed.is_some() {
                true => run.print("nothing was changed: this is a dry run", false, more),
                false => run.report("retry", false, more),
            };
        }
        let question = match new_run {
            Some(_) => (!repeated.is_empty()).then_some("Start a new run?"),
            None => may_repeat_calls.then_some("Continue the run?"),
        };
        let can_ask = stdin().is_terminal() && stdout().is_terminal();
        if let Some(question) = question.filter(|_| !self.yes && (can_ask || !self.new_run)) {
            if !can_ask {
                return Err(Failure::failed(
                    "nothing was changed, because work would be repeated: --yes allows that",
                ));
            }
            if !is_confirmed(question)? {
                return Err(Failure::failed("nothing was changed"));
            }
            if Plan::of(&run).await? != plan {
                return Err(Failure::failed(
                    "nothing was changed, because the run has changed meanwhile: run the command again",
                ));
            }
        }
        let command = match (run.is_hosted, new_run) {
            (true, _) => "retry",
            (false, Some(_)) => "restart",
            (false, None) => "resume",
        };
        run.report("retry", run.change(command).await?, more)
    }
}
