//! The variables that give a runner its preload, that keep Rivet's engine from starting, and that isolate tests.
//!
//! They reach the runtime also through scripts and package managers.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;

// Linux allows 128 KiB for one variable. The rest is for the user's own options.
const _: () = assert!(
    clinch_runner::PRELOAD.len() / 3 * 4 < 124 << 10,
    "the preload is too large for NODE_OPTIONS: remove code"
);

/// The variables besides the endpoints that choose a cluster, or a part of it.
const OF_OTHER_CLUSTER: [&str; 7] = [
    "CLINCH_CA_CERT",
    "CLINCH_CLUSTER",
    "CLINCH_TOKEN",
    "RIVET_ENGINE",
    "RIVET_NAMESPACE",
    "RIVET_PUBLIC_TOKEN",
    "RIVET_TOKEN",
];

/// As a URL a module needs no file, which another user could replace.
fn url_of(module: &str) -> String {
    let encoded = base64::engine::general_purpose::STANDARD.encode(module);
    format!("data:text/javascript;base64,{encoded}")
}

/// Makes Node.js, Bun and Deno load the preload.
pub(super) fn add_preload(command: &mut Command) {
    // The name keeps the URL out of stack traces.
    let preload = url_of(&format!(
        "{}//# sourceURL=clinch-preload.mjs",
        clinch_runner::PRELOAD
    ));
    let (import, last) = match may_run_deno(command) {
        // Deno obeys only `--require`, where Node.js takes no URL. Node.js stops reading at a word that is no option, and the variable
        // has no room for a second copy.
        true => (
            url_of(r"await import(/data:\S+/.exec(process.env.BUN_OPTIONS)[0])"),
            format!(" deno --require {preload}"),
        ),
        false => (preload.clone(), String::new()),
    };
    for (name, first, last) in [
        ("NODE_OPTIONS", format!("--import={import}"), &*last),
        ("BUN_OPTIONS", format!("--preload={preload}"), ""),
    ] {
        let inherited = std::env::var_os(name).unwrap_or_default();
        // One `clinch runner` may start another.
        if !inherited.to_string_lossy().contains(&preload) {
            let parts: [OsString; 3] = [format!("{first} ").into(), inherited, last.into()];
            command.env(name, OsString::from_iter(parts));
        }
    }
}

/// Whether the command, or a script of the package in this folder, has the word `deno`.
fn may_run_deno(command: &Command) -> bool {
    let package = std::fs::read("package.json").and_then(|bytes| clinch_types::text::decode(&bytes));
    let package: serde_json::Value = serde_json::from_str(&package.unwrap_or_default()).unwrap_or_default();
    let words = command.get_args().chain([command.get_program()]);
    words
        .map(|word| word.to_string_lossy().into_owned())
        .chain([package["scripts"].to_string()])
        .any(|text| {
            text.split(|c: char| !c.is_alphanumeric())
                .any(|word| word == "deno")
        })
}

/// RivetKit 2.3.19 starts Rivet's engine if an endpoint on this machine does not answer, and has no switch against that. So it gets
/// a program that does nothing. The path must exist.
pub(super) fn forbid_other_engine(command: &mut Command) {
    let idle = ["/usr/bin/true", "/bin/true"]
        .into_iter()
        .find(|path| Path::new(path).exists());
    let idle = idle.unwrap_or("/dev/null");
    // The WebAssembly runtime starts only if this one names no file.
    let given = std::env::var_os("RIVET_ENGINE_BINARY");
    if given.is_none_or(|path| Path::new(&path).exists()) {
        command.env("RIVET_ENGINE_BINARY", idle);
    }
    command
        .env("RIVET_ENGINE_BINARY_PATH", idle)
        .env("RIVET_RUN_SERVICES", "0")
        .env_remove("RIVET_RUN_ENGINE");
}

/// RivetKit would ask a configured HTTP proxy for a gateway on this machine, and never connect.
pub(super) fn bypass_proxy(command: &mut Command, endpoint: &str) {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let has_proxy = ["http_proxy", "https_proxy", "all_proxy"].iter().any(|name| {
        variable(name)
            .or_else(|| variable(&name.to_uppercase()))
            .is_some()
    });
    let url = endpoint.parse::<http::Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if !has_proxy || !is_local {
        return;
    }
    for (name, other) in [("NO_PROXY", "no_proxy"), ("no_proxy", "NO_PROXY")] {
        match variable(name).or_else(|| variable(other)) {
            // Some programs know the wildcard only if it stands alone. RivetKit reads `NO_PROXY`, and does not apply it to addresses.
            Some(hosts) if hosts == "*" && name == "no_proxy" => command.env(name, hosts),
            Some(hosts) => command.env(name, format!("{hosts},{host}")),
            None => command.env(name, host),
        };
    }
}

/// Leads a program that asks for Rivet's local engine to a node on this machine. The adapter for Next.js does under `next dev`.
pub(super) fn replace_local_engine(command: &mut Command, endpoint: &str) {
    // The preload then drops the option `startEngine`.
    command.env("CLINCH_IS_LOCAL", "1");
    // Without the preload and `RIVET_ENDPOINT`, RivetKit uses what listens on this port.
    command.envs(
        endpoint
            .rsplit_once(':')
            .map(|(_, port)| ("RIVET_RUN_ENGINE_PORT", port)),
    );
}

/// Keeps tests away from the cluster that the user's variables name, and from each other's actors.
pub(super) fn isolate_tests(command: &mut Command, endpoint: &str) {
    for name in OF_OTHER_CLUSTER {
        command.env_remove(name);
    }
    command.envs(["CLINCH_ENDPOINT", "RIVET_PUBLIC_ENDPOINT"].map(|name| (name, endpoint)));
    let own = command.get_envs().find(|(name, _)| *name == "NODE_OPTIONS");
    let rest = own.and_then(|(_, value)| value).map(OsString::from);
    let mut options = OsString::from(format!("--import={} ", url_of(include_str!("setup-test.mjs"))));
    options.extend(rest.or_else(|| std::env::var_os("NODE_OPTIONS")));
    command.env("NODE_OPTIONS", options);
}
