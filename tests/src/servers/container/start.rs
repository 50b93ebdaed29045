//! Starts a container with testcontainers, and removes it whatever way the test binary ends.

use std::{
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use testcontainers::{
    ContainerAsync, ContainerRequest, GenericImage, ImageExt,
    bollard::models::PortBinding,
    core::{IntoContainerPort, Mount, WaitFor},
    runners::AsyncRunner,
};
use tokio::net::TcpStream;

use super::{Recipe, client, free_port};
use crate::servers::{machine, run_id};

/// A running container. It must outlive every test: keep it where it is never dropped.
pub(crate) struct Running {
    /// The port on 127.0.0.1.
    pub(crate) port: u16,
    _container: ContainerAsync<GenericImage>,
    _reaper: Child,
}

/// How the tests reach the server.
#[derive(Clone, Copy, Debug)]
enum NetworkMode {
    /// In the host's network: there is no bridge, and no firewall that treats the container unlike
    /// the loopback.
    Host,
    /// By a port that the engine publishes on the loopback: for an engine on another host.
    Published,
}

/// Long enough to pull an image.
const START: Duration = Duration::from_secs(300);

/// Starts the container; once more if that fails, as it may on a busy machine.
///
/// # Errors
/// Why there is none, in one sentence.
pub(crate) async fn start(recipe: Recipe) -> Result<Running, String> {
    client()?;
    match start_once(&recipe).await {
        Err(_) => start_once(&recipe).await,
        started => started,
    }
}

async fn start_once(recipe: &Recipe) -> Result<Running, String> {
    let by_host = start_by(NetworkMode::Host, recipe).await;
    let Err(why) = by_host else { return by_host };
    let published = start_by(NetworkMode::Published, recipe).await;
    published.map_err(|too| format!("{why}; {too}"))
}

async fn start_by(way: NetworkMode, recipe: &Recipe) -> Result<Running, String> {
    let image = std::env::var(recipe.variable).unwrap_or_else(|_| recipe.image.into());
    let (image_name, tag) =
        image.rsplit_once(':').ok_or_else(|| format!("{} must be `name:tag`", recipe.variable))?;
    // By this label, CI finds the containers of its own tests.
    let label =
        std::env::var("FENCE_TEST_LABEL").unwrap_or_else(|_| std::process::id().to_string());
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let name = format!("fence-tests-{}-{:08x}-{number}", std::process::id(), run_id());
    let inside = match way {
        NetworkMode::Host => free_port(number)?,
        NetworkMode::Published => recipe.port,
    };
    // The reaper starts before the container, so that a kill at any moment leaks nothing.
    let reaper = reaper(&name)?;
    let mut command: Vec<String> = recipe.command.iter().map(ToString::to_string).collect();
    if machine::is_kept() {
        command.extend(recipe.durable.iter().map(ToString::to_string));
    }
    if let NetworkMode::Host = way {
        command.extend((recipe.listen)(inside));
    }
    let mut request: ContainerRequest<GenericImage> = GenericImage::new(image_name, tag)
        .with_exposed_port(inside.tcp())
        .with_wait_for(WaitFor::message_on_stderr((recipe.ready)(inside)))
        .with_container_name(name.clone())
        .with_label("fence-tests", label)
        .with_startup_timeout(START)
        .with_cmd(command);
    request = match way {
        NetworkMode::Host => request.with_network("host"),
        NetworkMode::Published => request.with_host_config_modifier(move |host| {
            // At a free port, and on the loopback only: no test server is reachable from outside.
            let binding = PortBinding { host_ip: Some("127.0.0.1".into()), host_port: None };
            host.publish_all_ports = Some(false);
            host.port_bindings = Some([(format!("{inside}/tcp"), Some(vec![binding]))].into());
        }),
    };
    if !machine::is_kept() {
        request = request.with_mount(Mount::tmpfs_mount(recipe.data));
    }
    for (key, value) in &recipe.env {
        request = request.with_env_var(*key, value);
    }
    let container = match tokio::time::timeout(START, request.start()).await {
        Ok(started) => {
            started.map_err(|error| format!("no container of {image} ({way:?}: {error})"))?
        }
        Err(_) => return Err(format!("no container of {image} ({way:?}) within {START:?}")),
    };
    let port = match way {
        NetworkMode::Host => inside,
        NetworkMode::Published => container
            .get_host_port_ipv4(inside)
            .await
            .map_err(|error| format!("the container of {image} has no published port ({error})"))?,
    };
    // The server has logged that it listens. Check that the tests can reach it.
    match tokio::time::timeout(REACH, TcpStream::connect(("127.0.0.1", port))).await {
        Ok(Ok(_)) => {
            machine::register_container(recipe.image, name);
            Ok(Running { port, _container: container, _reaper: reaper })
        }
        unreached => {
            let running = container.is_running().await;
            Err(format!(
                "{image} listens on {port} ({way:?}), and from here: {unreached:?}; still \
                 running: {running:?}"
            ))
        }
    }
}

/// Much longer than a connection over the loopback takes.
const REACH: Duration = Duration::from_secs(5);

/// A child that removes the container when this process ends, by exit, abort or SIGKILL alike: the
/// kernel closes the pipe that the child reads. Neither destructors nor exit hooks can do that. The
/// child has a process group of its own, so that Ctrl-C does not reach it.
fn reaper(name: &str) -> Result<Child, String> {
    let client = client()?;
    let mut command = Command::new("sh");
    // Docker may still be creating the container when this process is killed: try for a few
    // seconds.
    let script = r#"cat >/dev/null
        for i in 1 2 3; do [ -z "$("$0" rm -f -v "$1")" ] || exit 0; sleep 1; done"#;
    command.arg("-c").arg(script).arg(client).arg(name);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    command.spawn().map_err(|error| format!("no `sh` to clean up after the container ({error})"))
}
