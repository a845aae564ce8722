//! The JSON of the administrative routes, as types that the node writes and the commands read.
//!
//! Invariant: each type reads the answers of other releases. A missing member gets its default, an unknown member is ignored, and an
//! unknown state keeps its name. A member is never renamed or removed.
//! Not here: the answers that the gateway writes with types of its own (`clinch_gateway::model`).

mod access;
mod actors;
mod cluster;
mod copies;
mod storage;
mod views;

pub use clinch_gateway::model::*;

pub use self::access::*;
pub use self::actors::*;
pub use self::cluster::*;
pub use self::copies::*;
pub use self::storage::*;
pub use self::views::*;

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    /// What a node of this release has answered at a path.
    fn recorded(path: &str) -> Value {
        serde_json::from_str::<Value>(include_str!("f4a4840.json")).unwrap()[path].take()
    }

    fn assert_has(written: &Value, sent: &Value, at: &str) {
        match sent {
            Value::Object(members) => {
                for (name, value) in members {
                    let at = format!("{at}.{name}");
                    assert_has(written.get(name).expect(&at), value, &at);
                }
            }
            Value::Array(items) if !items.is_empty() => {
                for (index, item) in items.iter().enumerate() {
                    assert_has(&written[index], item, at);
                }
            }
            _ => assert_eq!(written, sent, "{at}"),
        }
    }

    /// Reads an answer, and checks that the type writes each of its members again.
    fn kept<T: Serialize + DeserializeOwned>(sent: &Value) -> T {
        let read = T::deserialize(sent).unwrap();
        assert_has(&json!(read), sent, "");
        read
    }

    #[test]
    fn answers_of_a_release_keep_every_member() {
        let cluster: ClusterStatus = kept(&recorded("/cluster"));
        assert!(cluster.nodes[0].is_there() && cluster.nodes[0].release.is_none());
        assert!(kept::<TokenList>(&recorded("/cluster/tokens")).closed);
        kept::<NamespaceList>(&recorded("/namespaces"));
        kept::<PoolDetails>(&recorded("/pools/default"));
        let namespace: NamespaceStatus = kept(&recorded("/namespaces/default"));
        assert!(matches!(namespace.state, NamespaceState::Active(has) if has.actors["tenant"] == 1));
        let listed: ActorList = serde_json::from_value(recorded("/actors?name=tenant")).unwrap();
        assert_eq!(listed.actors[0].key, "a");
    }

    #[test]
    fn answers_of_a_later_release_keep_their_unknown_states() {
        let mut sent = recorded("/cluster");
        sent["nodes"][0]["state"] = json!("resting");
        sent["restore"] = json!({ "stage": "checking" });
        assert_eq!(kept::<ClusterStatus>(&sent).nodes[0].state.to_string(), "resting");
        sent["weather"] = json!("fine");
        assert!(serde_json::from_value::<ClusterStatus>(sent).unwrap().formed);
        kept::<RunnerView>(&json!({ "status": "warming" }));
        kept::<NamespaceStatus>(&json!({ "name": "shop", "state": "frozen" }));
        kept::<NamespaceStatus>(&json!({ "name": "shop", "state": "removing", "waitsFor": [3] }));
    }
}
