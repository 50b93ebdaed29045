//! What a server needs to run in a container. Only the feature `servers` can start one.

#[cfg(feature = "servers")]
mod start;

use std::{net::TcpListener, path::PathBuf};

#[cfg(feature = "servers")]
pub(super) use self::start::{Running, start};

#[cfg(not(feature = "servers"))]
pub(super) struct Running {
    pub(super) port: u16,
}

#[cfg(not(feature = "servers"))]
pub(super) async fn start(_: Recipe) -> Result<Running, String> {
    panic!("this test needs a server: give it `#[cfg(feature = \"servers\")]`")
}

/// What a server needs to run in a container.
#[cfg_attr(not(feature = "servers"), expect(dead_code))]
pub(crate) struct Recipe {
    /// The Docker image, `name:tag`. The environment variable `variable`, if set, names another.
    pub(super) image: &'static str,
    pub(super) variable: &'static str,
    /// The server's default port.
    pub(super) port: u16,
    /// The arguments that make it listen on this port of 127.0.0.1, and nowhere else.
    pub(super) listen: fn(u16) -> Vec<String>,
    /// What it writes to stderr when it takes connections on this port.
    pub(super) ready: fn(u16) -> String,
    /// The server's data directory: a tmpfs, unless the data must survive a kill.
    pub(super) data: &'static str,
    pub(super) env: Vec<(&'static str, String)>,
    pub(super) command: Vec<&'static str>,
    /// The arguments that make committed data survive a kill of the server.
    pub(super) durable: &'static [&'static str],
}

/// A free port of 127.0.0.1, below the kernel's ephemeral ports. Pass another `number` for each
/// server: a port looks free until its server listens.
pub(super) fn free_port(number: u32) -> Result<u16, String> {
    let first = super::run_id() % 20_000 + number;
    let mut all = (0..200).map(|more| (10_000 + (first + more * 100) % 20_000) as u16);
    all.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .ok_or_else(|| "no free port on 127.0.0.1".into())
}

pub(super) fn client() -> Result<PathBuf, &'static str> {
    ["docker", "podman"].into_iter().find_map(in_path).ok_or("Docker is not installed")
}

pub(super) fn in_path(program: &str) -> Option<PathBuf> {
    let file = format!("{program}{}", std::env::consts::EXE_SUFFIX);
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|folder| folder.join(&file))
        .find(|path| path.is_file())
}
