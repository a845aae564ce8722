//! The variables that give a runner its preload, that keep Rivet's engine from starting, and that isolate tests.
//!
//! They reach the runtime also through scripts and package managers.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const LOADER: &str = include_str!("loader.mjs");
/// Bytes of the preload in one variable. Linux allows 128 KiB, and base64 adds a third. A multiple of 3 needs no padding.
const PART_BYTES: usize = 48 << 10;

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
    format!("data:text/javascript;base64,{}", STANDARD.encode(module))
}

/// The option that makes Node.js load the module of [`add_preload`].
pub(super) fn node_option() -> String {
    format!("--import={}", url_of(LOADER))
}

/// Makes Node.js, Bun and Deno load a module of any size before the program.
pub(super) fn add_preload(command: &mut Command, module: &str) {
    // The loader stops at the empty part, also if further ones are inherited.
    for (number, part) in module.as_bytes().chunks(PART_BYTES).chain([&[][..]]).enumerate() {
        command.env(format!("CLINCH_PRELOAD_{number}"), STANDARD.encode(part));
    }
    let loader = url_of(LOADER);
    // Deno obeys only `--require`, where Node.js takes no URL. Node.js stops reading at a word that is no option.
    let for_deno = match may_run_deno(command) {
        true => format!(" deno --require {loader}"),
        false => String::new(),
    };
    for (name, first, last) in [
        ("NODE_OPTIONS", node_option(), &*for_deno),
        ("BUN_OPTIONS", format!("--preload={loader}"), ""),
    ] {
        let inherited = std::env::var_os(name).unwrap_or_default();
        // One `clinch runner` may start another.
        if !inherited.to_string_lossy().contains(&loader) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_preload_comes_whole_in_variables_that_linux_allows() {
        let (module, mut command) = ("// a line\n".repeat(30_000), Command::new("node"));
        add_preload(&mut command, &module);
        let value_of = |name: String| {
            let (_, value) = command.get_envs().find(|(set, _)| **set == *name)?;
            value?.to_str()
        };
        let parts = Vec::from_iter((0..100).map_while(|number| value_of(format!("CLINCH_PRELOAD_{number}"))));
        assert!(parts.iter().all(|part| part.len() < 100 << 10));
        assert_eq!(parts.last(), Some(&""));
        assert_eq!(STANDARD.decode(parts.concat()).unwrap(), module.as_bytes());
    }
}
