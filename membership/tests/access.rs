//! Tokens, revoked clients and removed namespaces in the cluster state.

use std::collections::BTreeSet;

use clinch_membership::{
    AccessCommand, AccessKind, AccessToken, ClusterState, Command, Fact, Rejected, Settings, limits,
};
use clinch_types::{ClusterId, RegionId, WallMs, codec};
use proptest::prelude::*;

const DAY: u64 = 24 * 3600 * 1000;

fn cluster() -> ClusterState {
    let state = ClusterState::new(ClusterId(1), "t", RegionId(0), Settings::default(), WallMs(1)).unwrap();
    let state = state.apply(Command::Record(Fact::Layout(6, WallMs(2)))).unwrap();
    state.apply(create("shop")).unwrap()
}

fn create(name: &str) -> Command {
    let (name, created) = (name.to_owned(), WallMs(3));
    Command::CreateNamespace { name, created }
}

fn record(namespace: Option<&str>, created: u64) -> AccessToken {
    AccessToken {
        kind: AccessKind::Runner,
        namespace: namespace.map(str::to_owned),
        hash: [7; 32],
        created: WallMs(created),
        expires: Some(WallMs(created + 1)),
        note: "n".to_owned(),
    }
}

fn token(id: &str, namespace: Option<&str>, created: u64) -> Command {
    Command::Access(AccessCommand::CreateToken(
        id.to_owned(),
        record(namespace, created),
        Some(BTreeSet::new()),
    ))
}

fn begin(name: &str, since: u64) -> Command {
    Command::Access(AccessCommand::BeginRemoval(name.to_owned(), WallMs(since)))
}

fn end(name: &str, since: u64) -> Command {
    Command::Access(AccessCommand::EndRemoval(name.to_owned(), WallMs(since)))
}

fn after(state: ClusterState, commands: impl IntoIterator<Item = Command>) -> ClusterState {
    commands
        .into_iter()
        .fold(state, |state, command| state.apply(command).unwrap())
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>()
        .concat()
}

#[test]
fn format_5_and_its_commands_never_change() {
    let commands = [
        token("a", Some("shop"), 4),
        Command::Access(AccessCommand::RevokeToken("b".into())),
        Command::Access(AccessCommand::RevokeClient("web".into())),
        Command::Access(AccessCommand::AdmitClient("app".into())),
        begin("shop", 6),
        end("shop", 5),
    ];
    let encoded = commands
        .each_ref()
        .map(|command| hex(&codec::encode(command).unwrap()));
    assert_eq!(encoded.join(" "), GOLDEN_COMMANDS);
    let state = after(cluster(), commands);
    let bytes = state.encode().unwrap();
    assert_eq!(hex(&bytes), GOLDEN);
    assert_eq!(ClusterState::decode(&bytes).unwrap(), state);
    assert_eq!(codec::encode(&AccessKind::ALL).unwrap(), [1, 0, 1, 2, 3, 4]);
}

const GOLDEN_COMMANDS: &str = concat!(
    "011300016102010473686f700707070707070707070707070707070707070707070707070707070707070707040105016e0100 ",
    "0113010162 01130203776562 01130303617070 0113040473686f7006 0113050473686f7005",
);
const GOLDEN: &str = concat!(
    "050101740005100301000000020764656661756c74010473686f700301086c61796f75742d36000000000000000000000000",
    "000000000000000000000000000000000000000000000200000000000101016102010473686f700707070707070707070707",
    "070707070707070707070707070707070707070707040105016e0103776562010473686f70060000",
);

#[test]
fn expired_tokens_go_after_30_days_or_when_their_place_is_needed() {
    let state = after(
        cluster(),
        [
            token("a", None, 0),
            token("b", None, 29 * DAY),
            token("c", None, 31 * DAY),
        ],
    );
    assert!(state.access.tokens.keys().eq(["b", "c"]));
    let mut full = state;
    full.access.tokens = (0..limits::TOKENS_MAX)
        .map(|id| (id.to_string(), record(None, 9)))
        .collect();
    assert!(matches!(
        full.apply(token("x", None, 9)),
        Err(Rejected::Full { .. })
    ));
    assert_eq!(after(full, [token("x", None, 10)]).access.tokens.len(), 1);
}

#[test]
fn removal_ends_only_by_its_own_command_and_takes_the_tokens_along() {
    let state = after(
        cluster(),
        [
            token("a", Some("shop"), 4),
            token("b", None, 4),
            begin("shop", 5),
            end("shop", 4),
        ],
    );
    assert!(state.is_removing_namespace() && !state.serves_namespace("shop"));
    for refused in [create("shop"), token("c", Some("shop"), 4)] {
        assert!(matches!(state.apply(refused), Err(Rejected::BeingRemoved { .. })));
    }
    let state = after(state, [end("shop", 5)]);
    assert!(state.access.tokens.keys().eq(["b"]) && state.access.removed.contains_key("shop"));
    assert!(after(state, [create("shop"), end("shop", 5)]).serves_namespace("shop"));
}

fn command() -> impl Strategy<Value = Command> {
    let name = || prop::sample::select(vec!["default", "shop", "bank", "b\u{e4}d"]);
    let access =
        |make: fn(String) -> AccessCommand| name().prop_map(move |name| Command::Access(make(name.into())));
    prop_oneof![
        name().prop_map(create),
        (name(), prop::option::of(name()), 0..60u64).prop_map(|(id, namespace, day)| token(
            id,
            namespace,
            day * DAY
        )),
        access(AccessCommand::RevokeToken),
        access(AccessCommand::RevokeClient),
        access(AccessCommand::AdmitClient),
        (name(), 0..2u64).prop_map(|(name, since)| begin(name, since)),
        (name(), 0..2u64).prop_map(|(name, since)| end(name, since)),
    ]
}

proptest! {
    #[test]
    fn access_commands_keep_the_invariants_may_be_repeated_and_never_open_the_cluster(
        commands in prop::collection::vec(command(), 0..40),
    ) {
        let mut state = cluster();
        for command in commands {
            let Ok(next) = state.apply(command.clone()) else { continue };
            prop_assert_eq!(next.check_invariants(), Ok(()));
            prop_assert!(next.access.is_closed || !state.access.is_closed);
            prop_assert_eq!(next.apply(command), Ok(next.clone()));
            prop_assert_eq!(ClusterState::decode(&next.encode().unwrap()), Ok(next.clone()));
            state = next;
        }
    }
}

#[test]
fn gateway_with_outdated_admin_tokens_creates_no_token() {
    let create = |id: &str, state: &ClusterState| {
        let admin = AccessToken {
            kind: AccessKind::Admin,
            ..record(None, 4)
        };
        Command::Access(AccessCommand::CreateToken(
            id.into(),
            admin,
            state.access.administrators(),
        ))
    };
    let open = cluster();
    let closed = open.apply(create("a", &open)).unwrap();
    assert_eq!(closed.apply(create("b", &open)), Err(Rejected::TokensHaveChanged));
    assert!(closed.apply(create("a", &open)).is_ok(), "a repeated command");
    let later = closed.apply(create("b", &closed)).unwrap();
    assert!(later.apply(create("c", &closed)).is_ok());
    let revoked = after(later, [Command::Access(AccessCommand::RevokeToken("a".into()))]);
    assert_eq!(
        revoked.apply(create("c", &closed)),
        Err(Rejected::TokensHaveChanged)
    );
}

#[test]
fn namespace_limit_keeps_its_bytes_and_ends_with_its_namespace() {
    let limit = |name: &str| Command::Access(AccessCommand::LimitNamespace(name.to_owned(), Some(258)));
    let settings = clinch_membership::Settings::default();
    let empty = ClusterState::new(Default::default(), "c", Default::default(), settings, WallMs(1)).unwrap();
    let (name, created) = ("shop".to_owned(), WallMs(3));
    let old = after(empty, [Command::CreateNamespace { name, created }]);
    let state = after(old, [Command::Record(Fact::Layout(7, WallMs(2))), limit("shop")]);
    assert!(state.apply(limit("other")).is_err());
    let bytes = state.encode().unwrap();
    assert!(bytes[0] == 7 && bytes.ends_with(b"\x01\x0alimit/shop\x08\0\0\0\0\0\0\x01\x02"));
    assert_eq!(
        Vec::from_iter(ClusterState::decode(&bytes).unwrap().namespace_limits),
        [("shop".to_owned(), 258)]
    );
    assert_eq!(after(state, [begin("shop", 5)]).namespace_limits.len(), 0);
}

#[test]
fn scoped_secret_is_made_once_keeps_its_bytes_and_is_in_no_backup() {
    let make = |byte| Command::Access(AccessCommand::MakeScopedSecret([byte; 32]));
    let old = ClusterState::new(
        Default::default(),
        "c",
        Default::default(),
        Default::default(),
        WallMs(1),
    )
    .unwrap();
    let state = after(
        old,
        [Command::Record(Fact::Layout(7, WallMs(2))), make(1), make(2)],
    );
    let bytes = state.encode().unwrap();
    assert!(bytes[0] == 7 && bytes.ends_with(&[&b"\x01\x0dscoped-secret\x20"[..], &[1; 32]].concat()));
    assert_eq!(
        ClusterState::decode(&bytes).unwrap().scoped_secret.as_ref(),
        Some(&[1; 32])
    );
    assert_eq!(state.for_backup(&Default::default()).scoped_secret.as_ref(), None);
    let renewed = after(state, [Command::Access(AccessCommand::RevokeScoped), make(3)]);
    assert_eq!(renewed.scoped_secret.as_ref(), Some(&[3; 32]));
}

#[test]
fn import_of_a_namespace_keeps_its_bytes_and_is_not_changed_by_late_commands() {
    use clinch_membership::{BeginImport, Import};
    use clinch_types::Version;

    let old = ClusterState::new(
        Default::default(),
        "c",
        Default::default(),
        Default::default(),
        WallMs(1),
    )
    .unwrap();
    let import = Import {
        image: 7,
        version: Version(9),
    };
    let (namespace, region, now, base) = ("shop".to_owned(), old.region, WallMs(3), old.version + 1);
    let close = Command::Access(AccessCommand::BeginImport(BeginImport {
        namespace,
        region,
        now,
        base,
        import,
    }));
    let open = |version| Command::Access(AccessCommand::EndImport("shop".into(), Version(version)));
    let closed = after(
        old,
        [
            Command::Record(Fact::Layout(7, WallMs(2))),
            close.clone(),
            open(8),
        ],
    );
    let bytes = closed.encode().unwrap();
    assert!(bytes.ends_with(&[&b"\x01\x0bimport/shop\x18\x07"[..], &[0; 15], &[9], &[0; 7]].concat()));
    assert_eq!(
        ClusterState::decode(&bytes).unwrap().imports.get("shop").copied(),
        Some(import)
    );
    assert_eq!(
        after(closed.clone(), [begin("shop", 5)])
            .imports
            .get("shop")
            .copied(),
        None
    );
    let opened = after(closed, [open(9), close]);
    assert!(opened.imports.get("shop").copied().is_none() && opened.serves_namespace("shop"));
}
