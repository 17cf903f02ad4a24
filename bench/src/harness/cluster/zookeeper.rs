//! Starts and probes ZooKeeper servers, from their jar file and the `java` on the `PATH`.

use std::{
    ffi::OsString,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    time::Duration,
};

use super::{Node, Status};
use crate::{Context, Error, Result, measure::load::zookeeper::SESSION_MS};

/// Port of the client protocol.
pub const CLIENT_PORT: u16 = 2181;
/// The class that runs a server.
pub const SERVER_CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
/// The class that prints the version.
pub const VERSION_CLASS: &str = "org.apache.zookeeper.version.VersionInfoMain";

/// The command that runs `class`. Debian and Apache both keep the libraries beside the jar.
pub fn program(jar: &Path, class: &str) -> Vec<OsString> {
    // Debian has several loggers there, of which some lack their libraries.
    let beside = ["slf4j-simple.jar", "*"].map(|name| jar.with_file_name(name));
    let [jar, logger, others] = [jar, &beside[0], &beside[1]].map(Path::display);
    let class_path = format!("{jar}:{logger}:{others}");
    ["java", "-cp", &class_path, class].map(Into::into).into()
}

/// Writes the files of one server, and returns its arguments. The timing is that of `zoo_sample.cfg`.
pub fn configure(node: &Node, nodes: &[Node]) -> Result<Vec<String>> {
    let mut settings = format!(
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxSessionTimeout={SESSION_MS}\nadmin.enableServer=false\n\
         dataDir={}\nclientPortAddress={}\nclientPort={CLIENT_PORT}\n",
        node.data_dir.display(),
        node.ip
    );
    for Node { position, ip, .. } in nodes {
        settings += &format!("server.{}={ip}:2888:3888\n", position + 1);
    }
    node.write_file("myid", &(node.position + 1).to_string())?;
    Ok(vec![node.write_file("zoo.cfg", &settings)?])
}

/// A follower does not name its leader, so the others are asked whether they lead.
pub fn status(node: &Node, nodes: &[Node], timeout: Duration) -> Result<Status> {
    let leader = match leads(node, timeout)? {
        true => Some(node),
        false => nodes.iter().find(|it| leads(it, timeout).unwrap_or(false)),
    };
    Ok(Status {
        leader: leader.map(|it| it.position),
        ..Status::default()
    })
}

/// Asks `srvr`, which names a mode only while the server serves requests.
fn leads(node: &Node, timeout: Duration) -> Result<bool> {
    let (address, mut answer) = (node.at(CLIENT_PORT), String::new());
    let asked = TcpStream::connect_timeout(&address, timeout).and_then(|mut stream| {
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(b"srvr")?;
        stream.read_to_string(&mut answer)
    });
    asked.context(|| format!("ask {address} for its mode"))?;
    match answer.lines().find_map(|line| line.strip_prefix("Mode: ")) {
        Some(mode) => Ok(mode != "follower"),
        None => Err(Error::Server(format!("{address}: {}", answer.trim()))),
    }
}
