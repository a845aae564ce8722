//! Tests of the claims against cluster states that real nodes have only for a moment.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clinch_gateway::scoped::PREFIX;
use clinch_types::{ActorId, ClusterId, RegionId, WallMs};

use super::*;

const NOW: WallMs = WallMs(5_500);

fn cluster(id: u128) -> ClusterState {
    let state = ClusterState::new(ClusterId(id), "c", RegionId(0), Default::default(), WallMs(1));
    state
        .unwrap()
        .apply(Command::Record(clinch_membership::Fact::Layout(9, WallMs(1))))
        .unwrap()
}

fn with_secret(state: &ClusterState, byte: u8) -> ClusterState {
    let without = state.apply(Command::Access(AccessCommand::RevokeScoped)).unwrap();
    without
        .apply(Command::Access(AccessCommand::MakeScopedSecret([byte; 32])))
        .unwrap()
}

fn token_of(state: &ClusterState) -> String {
    let token =
        ScopedToken::requested(TokenRequest::for_actor(ActorId::default()).subject("ada"), NOW).unwrap();
    Claims::new(token, Issuer::Node, state)
        .sign(state.scoped_secret.as_ref().unwrap())
        .unwrap()
}

fn outcome(token: &str, state: &ClusterState, now: WallMs) -> String {
    Claims::verify(token, state, now, |_| true).map_or_else(|error| error.code, |_| "ok".to_owned())
}

#[test]
fn scoped_token_gets_503_only_at_a_node_of_its_cluster_that_is_behind() {
    let before = with_secret(&cluster(1), 1);
    let current = with_secret(&before, 2);
    let (token, revoked, restored) = (token_of(&current), with_secret(&current, 3), cluster(2));
    assert_eq!(
        [cluster(1), before, current, revoked, restored].map(|state| outcome(&token, &state, NOW)),
        [
            "service_unavailable",
            "service_unavailable",
            "ok",
            "invalid_token",
            "invalid_token"
        ]
    );
}

#[test]
fn narrowed_token_has_its_limits_inside_its_grant() {
    let request = TokenRequest::for_actor(ActorId::default())
        .actions(["get"])
        .read_only();
    let claims = Claims::new(
        ScopedToken::requested(request, NOW).unwrap(),
        Issuer::Node,
        &cluster(1),
    );
    assert!(
        serde_json::to_string(&claims)
            .unwrap()
            .contains(r#""operations":["read"],"actions":["get"],"read_only":true}]"#),
        "0.1.3 refuses an unknown field of a grant, and ignores any other"
    );
}

#[test]
fn scoped_token_keeps_its_claims_lasts_an_hour_and_takes_no_change() {
    let state = with_secret(&cluster(1), 1);
    let token = token_of(&state);
    let parts = Vec::from_iter(token.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).unwrap()));
    assert_eq!(parts[0], br#"{"alg":"HS256","typ":"JWT","kid":"clinch"}"#);
    assert_eq!(
        str::from_utf8(&parts[1]).unwrap().replace(&"0".repeat(31), ""),
        r#"{"iss":"1","version":2,"by":"node","namespace":"default","created":1,"sub":"ada","#.to_owned()
            + r#""grants":[{"resource":"actor_gateway","target":{"id":"0"},"operations":["read"]}],"iat":5,"exp":3605}"#,
        "nodes of other releases read these claims"
    );
    assert_eq!(
        [3_604_999, 3_605_000].map(|ms| outcome(&token, &state, WallMs(ms))),
        ["ok", "token_expired"]
    );
    for at in 0..token.len() {
        let mut changed = token.clone();
        changed.replace_range(at..=at, if &token[at..=at] == "A" { "B" } else { "A" });
        assert_ne!(outcome(&changed, &state, NOW), "ok", "{at}");
        assert_eq!(outcome(&token[..at], &state, NOW), "invalid_token", "{at}");
    }
    let unsigned = token.replace(PREFIX, &(URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#) + "."));
    assert_eq!(outcome(&unsigned, &state, NOW), "invalid_token");
}
