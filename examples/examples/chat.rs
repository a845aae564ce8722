//! A chat room in a web page: run the example, and open the printed address in two windows.
use clinch::http::{Request, Response};
use clinch::prelude::*;
use clinch::{Conn, Frame};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Room;

#[clinch::actor(name = "room")]
impl Room {
    #[hook]
    fn on_request(&self, _request: Request<bytes::Bytes>) -> Response<&'static str> {
        Response::new(include_str!("chat.html"))
    }

    #[hook]
    fn conn_state(&self) -> String {
        "somebody".into()
    }

    #[hook]
    fn on_websocket(&self, c: &Ctx<Self>, conn: &Conn<Self>) -> Result<()> {
        let latest: Result<Vec<String>> = c.list("history").iter().rev().take(100).collect();
        latest?.iter().rev().for_each(|line| conn.send_text(line));
        Ok(())
    }

    /// `/name ada` sets the name of the connection. Every other text is sent to all.
    #[hook]
    fn on_message(&mut self, c: &Ctx<Self>, conn: &Conn<Self>, frame: Frame) -> Result<()> {
        let Frame::Text(text) = frame else { return Ok(()) };
        if let Some(name) = text.strip_prefix("/name ") {
            return conn.set_state(&name.chars().take(20).collect());
        }
        let line = format!("{}: {text}", conn.state()?);
        c.conns().iter().for_each(|other| other.send_text(&line));
        c.list("history").push(&line).map(drop)
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let port = std::env::args()
        .nth(1)
        .map_or(Ok(6420), |port| port.parse::<u16>())?;
    let mut config = NodeConfig::embedded("chat-data")?;
    config.gateway = vec![([127, 0, 0, 1], port).into()];
    let node = Registry::new().actor::<Room>().node(config).start().await?;
    node.ready(std::time::Duration::from_secs(30)).await?;
    let query = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=lobby";
    println!("http://{}/gateway/room/request/?{query}", node.gateways()[0]);
    tokio::signal::ctrl_c().await?;
    node.stop().await;
    Ok(())
}
