//! An agent that streams the answer of a model word by word to its listeners, and stores the conversation.
//!
//! Prompts wait in a queue, so each is stored once and answered, also after a crash. The model is a fake in this process.
//! It produces one word at a time, as real models do.

use std::time::Duration;

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Turn {
    who: String,
    text: String,
}

/// One conversation. Its turns are in the list `turns`, so a long one costs no more than a short one.
#[derive(Default, Serialize, Deserialize)]
struct Agent;

/// An answer begins. After a crash the same answer begins again, so listeners drop the tokens that they have of it.
#[derive(Clone, Event)]
struct Started;

/// A part of an unfinished answer.
#[derive(Clone, Event)]
struct Token(String);

/// A complete answer.
#[derive(Clone, Event)]
struct Answered(String);

/// Answers with the words of the prompt in reverse order.
fn model(prompt: &str) -> impl Iterator<Item = String> + use<> {
    let words: Vec<String> = prompt.split_whitespace().rev().map(str::to_owned).collect();
    words.into_iter()
}

#[clinch::actor(name = "agent", events(Started, Token, Answered))]
impl Agent {
    #[action]
    fn ask(&mut self, c: &Ctx<Self>, prompt: String) -> Result<u64> {
        c.queue("prompts").push(&prompt)?;
        say(c, "user", prompt)
    }

    /// Runs beside the turns, so the agent serves calls while the model works.
    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        let mut prompts = c.queue::<String>("prompts").lease(Duration::from_secs(300));
        while let Some(prompt) = prompts.next().await? {
            c.emit(Started).await?;
            let mut words = Vec::new();
            for word in model(&prompt) {
                tokio::time::sleep(Duration::from_millis(20)).await;
                c.emit(Token(word.clone())).await?;
                words.push(word);
            }
            // The answer and the end of the prompt are one commit.
            c.try_update(move |_, c| {
                say(c, "agent", words.join(" "))?;
                c.broadcast(Answered(words.join(" ")));
                prompt.ack_in(c)
            })
            .await?;
        }
        Ok(())
    }

    /// The latest turns, newest first.
    #[action]
    fn recent(&self, c: &Ctx<Self>) -> Result<Vec<Turn>> {
        c.list("turns").iter().rev().take(50).collect()
    }
}

fn say(c: &Ctx<Agent>, who: &str, text: String) -> Result<u64> {
    let who = who.to_owned();
    c.list("turns").push(&Turn { who, text })
}

fn decoded(args: &[u8]) -> String {
    Token::decode_args(args).map_or_else(|error| error.to_string(), |token| token.0)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Registry::new().actor::<Agent>().start_local().await?;
    let agent = node.cluster().get::<Agent>("ada");
    // A browser would use a connection that listens to `token`. In the agent's own process a subscription is enough.
    let mut events = node.events().subscribe(agent.resolve().await?);
    agent.ask("world hello".into()).await?;
    'answer: while let Some(told) = events.recv().await {
        for event in &told.events {
            match event.name.as_str() {
                Token::NAME => println!("... {}", decoded(&event.args)),
                Answered::NAME => break 'answer,
                _ => {}
            }
        }
    }
    for turn in agent.recent().await?.iter().rev() {
        println!("{}: {}", turn.who, turn.text);
    }
    node.stop().await;
    Ok(())
}
