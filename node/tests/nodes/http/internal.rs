//! Who may call an internal action.

use std::time::Duration;

use clinch::TokenRequest;
use clinch::prelude::*;
use futures_util::{SinkExt as _, StreamExt as _};
use serde::{Deserialize, Serialize};
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use crate::common::{HttpRequest, TestCluster, fetch, token};

#[derive(Default, Serialize, Deserialize)]
struct Purse(u32);

#[clinch::actor(name = "purse")]
impl Purse {
    #[action(internal, alias = "credit")]
    fn deposit(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }

    #[action]
    fn earn(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().deposit().after(Duration::ZERO)?;
        c.me().deposit().send()
    }

    #[action]
    fn coins(&self) -> u32 {
        self.0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_action_refuses_the_tokens_of_browsers_on_each_route() {
    let mut cluster = TestCluster::prepare(1, Registry::new().actor::<Purse>());
    cluster.configs[0].tokens = vec![token("secret", "server"), token("publishable", "browser")];
    cluster.start_node(0).await;
    cluster.ready().await;
    let (gateway, purse) = (
        cluster.node(0).gateways()[0],
        cluster.node(0).cluster().get::<Purse>("a"),
    );
    let id = purse.resolve().await.unwrap();
    let scoped = cluster
        .node(0)
        .issue_token(TokenRequest::for_actor(id))
        .await
        .unwrap()
        .token;
    let post = async |token: &str, path: &str| {
        fetch(
            gateway,
            HttpRequest::line(&format!("POST /gateway/{path}"))
                .token(token)
                .body("{}"),
        )
        .await
        .0
    };
    let by_key =
        |key, method| format!("purse/action/deposit?rvt-namespace=default&rvt-key={key}&rvt-method={method}");
    for (token, status) in [("browser", 403), (&*scoped, 403), ("server", 200)] {
        assert_eq!(post("server", &by_key("new", "get")).await, 404);
        for path in [
            format!("{id}/action/deposit"),
            format!("{id}/action/credit"),
            by_key("a", "get"),
            by_key("new", "getOrCreate&rvt-runner=default"),
        ] {
            assert_eq!(post(token, &path).await, status, "{token} {path}");
        }
        assert_eq!(
            post(token, &format!("{id}/inspector/action/deposit")).await == 200,
            status == 200
        );
        let mut upgrade = format!("ws://{gateway}/gateway/{id}/connect")
            .into_client_request()
            .unwrap();
        let protocols = format!("rivet,rivet_encoding.json,rivet_token.{token}");
        upgrade
            .headers_mut()
            .insert("sec-websocket-protocol", protocols.parse().unwrap());
        let stream = tokio::net::TcpStream::connect(gateway).await.unwrap();
        let (mut socket, _) = tokio_tungstenite::client_async(upgrade, stream).await.unwrap();
        socket.next().await.unwrap().unwrap();
        socket
            .send(r#"{"body":{"tag":"ActionRequest","val":{"id":1,"name":"deposit","args":[]}}}"#.into())
            .await
            .unwrap();
        let answer = socket.next().await.unwrap().unwrap().to_string();
        assert_eq!(answer.contains("is internal"), status == 403, "{answer}");
    }
    assert_eq!(purse.deposit().await.unwrap(), 6);
    assert_eq!(purse.connect().await.unwrap().deposit().await.unwrap(), 7);
    assert_eq!(post("browser", &format!("{id}/action/earn")).await, 200);
    let arrived = async {
        while purse.coins().await.unwrap() < 9 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), arrived)
        .await
        .unwrap();
    for (token, status) in [("server", 200), ("browser", 403)] {
        let call = HttpRequest::line(&format!("POST /gateway/{id}/action/deposit"));
        let call = call.token(token).header("idempotency-key", "same").body("{}");
        assert_eq!(fetch(gateway, call).await.0, status, "{token}");
    }
    cluster.stop_all().await;
}
