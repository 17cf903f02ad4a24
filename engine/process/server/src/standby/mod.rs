//! A client agent that stands by in front of the machine's Consul client, until the fleet switches.
//!
//! ```text
//! gate     the rules of `curia_migration::standby`, for the tasks of this thread
//! ports    waits until Consul's client has freed the ports
//! request  what a request is to the rules
//! proxy    passes HTTP requests on, or holds them
//! consul   reads Consul's data directory, and asks its client
//! control  follows the attempts in curia's log
//! ```
//!
//! The standby has a thread of its own, and copies of the agent's listeners. After the switch it stops accepting,
//! and the agent starts on the same listeners, so the ports are never unbound. Each of the standby's connections is
//! relayed to the agent for one more response, and its thread ends with the last of them.

mod consul;
mod control;
mod gate;
mod ports;
mod proxy;
mod request;

use std::{
    cell::{Cell, RefCell},
    fs::{self, File},
    io::{self, Read},
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use curia_cluster::entries::{self, Entry};
use curia_config::{AgentConfig, DataDir, changes::Source, standby::StandbyOptions};
use curia_io::{Dir, Interest, Readiness, private, replace_file};
use curia_migration::standby::{RECORD_FILE, Record, Stand};
use curia_runtime::{
    accept::{Acceptor, accept_clients},
    latch::Latch,
    monitor, reactor, read_capability,
    security::Security,
    timer::sleep,
};
use futures_lite::FutureExt;
use socket2::Socket;

pub(crate) use self::ports::{await_ports, check_ports, require_dns};
use self::{control::Control, gate::Gate, proxy::Proxy};
use crate::{
    executor::{Listeners, Relayed},
    signals::Signals,
    startup::{
        error::{Cause, Context, StartError},
        executors,
        host::Choice,
        systemd,
    },
};

const TARGET: &str = "agent.standby";
/// Between two looks at the connections that are left after the switch.
const LINGER_POLL: Duration = Duration::from_secs(1);

/// What the standby leaves to the agent.
pub(crate) struct Switched {
    pub(crate) relayed: mpsc::Receiver<Relayed>,
    /// The configuration, if it was reloaded meanwhile.
    pub(crate) reloaded: Option<AgentConfig>,
}

/// Keeps `CAP_DAC_READ_SEARCH` from the threads and children of an agent that is or was a standby, whose service may
/// still grant it. Call it before any thread is started.
pub fn confine_read_capability(config: &AgentConfig) -> Result<(), StartError> {
    let has_record = matches!(&config.data_dir, DataDir::At(dir) if dir.join(RECORD_FILE).exists());
    match has_record || options_of(config).is_some() {
        true => read_capability::confine().map_err(cannot_give_up),
        false => Ok(()),
    }
}

/// Gives up that capability, once Consul's data directory is no longer read.
pub(crate) fn release_read_capability() -> Result<(), StartError> {
    read_capability::release().map_err(cannot_give_up)
}

fn cannot_give_up(error: io::Error) -> StartError {
    StartError::new("cannot give up CAP_DAC_READ_SEARCH", error)
        .remedy("allow the system call capset, or start the agent without that capability")
}

/// The standby's record, if the agent with this data directory is to stand by.
pub(crate) fn record(config: &AgentConfig, data_dir: &Path) -> Result<Option<Record>, StartError> {
    let file = data_dir.join(RECORD_FILE);
    let is_wanted = config.standby.is_some();
    let object = format!("-data-dir: {}", file.display());
    let stored = match fs::read(&file) {
        Ok(json) => Some(Record::decode(&json).context(&object)?),
        // Opening the data directory reports any other problem.
        Err(error) if error.kind() == io::ErrorKind::NotFound || !is_wanted => None,
        Err(error) => return Err(StartError::new(object, error)),
    };
    match stored {
        Some(record) if record.stand == Stand::Switched => Ok(None),
        Some(record) if is_wanted => Ok(Some(record)),
        Some(_) => Err(StartError::new(
            object,
            "this agent stands by, and has not seen a switch; keep the standby block, or choose a new -data-dir",
        )),
        None if !is_wanted => Ok(None),
        // An import would replace the registrations of whoever uses it, which may be Consul.
        None if !is_empty(data_dir)? => Err(StartError::from(format!(
            "-data-dir: {} is not empty; choose a new one for a standby, or remove the standby block",
            data_dir.display()
        ))),
        None => {
            let record = Record::default();
            (private::create_dir(data_dir).and_then(|()| store(data_dir, &record)))
                .context(object)?;
            Ok(Some(record))
        }
    }
}

/// Whether the directory has nothing of curia or of another store.
fn is_empty(data_dir: &Path) -> Result<bool, StartError> {
    let unfinished = format!("{RECORD_FILE}.tmp");
    let is_harmless = |(path, kind): &(PathBuf, Entry)| {
        matches!(kind, Entry::Unrelated | Entry::LostAndFound) || path.ends_with(&unfinished)
    };
    let found =
        entries::list(data_dir).context(format_args!("-data-dir: {}", data_dir.display()))?;
    Ok(found.iter().all(is_harmless))
}

fn store(data_dir: &Path, record: &Record) -> io::Result<()> {
    replace_file(&Dir::open(data_dir)?, RECORD_FILE, &record.encode())
}

/// What the standby's thread starts with.
pub(crate) struct Setup {
    config: AgentConfig,
    data_dir: PathBuf,
    /// With whether each is for HTTPS.
    http: Vec<(Socket, bool)>,
    dns: Vec<curia_dns::Listener>,
    stop: OwnedFd,
    hangups: File,
    source: Arc<Source>,
}

impl Setup {
    pub(crate) fn new(
        config: &AgentConfig,
        data_dir: &Path,
        listeners: &Listeners,
        signals: &Signals,
        source: &Arc<Source>,
    ) -> Result<Self, StartError> {
        let copy = || {
            let http = listeners.http.iter().map(|it| (it, false));
            let all = http.chain(listeners.https.iter().map(|it| (it, true)));
            io::Result::Ok(Self {
                config: config.clone(),
                data_dir: data_dir.to_owned(),
                http: (all.map(|(it, is_tls)| Ok((it.try_clone()?, is_tls))))
                    .collect::<io::Result<_>>()?,
                dns: (listeners.dns.iter().map(|it| it.try_clone())).collect::<io::Result<_>>()?,
                stop: signals.stop.try_clone()?,
                hangups: signals.reload.try_clone()?.into(),
                source: Arc::clone(source),
            })
        };
        copy().map_err(cannot)
    }

    /// Stands by until the switch. Returns `None` if the agent is told to stop before.
    pub(crate) fn run(
        self,
        record: Record,
        mut choice: Choice,
    ) -> Result<Option<Switched>, StartError> {
        let (result, ended) = mpsc::channel();
        let serve = move || {
            let executor = match choice.attempt(|backend| executors::make_one(0, false, backend)) {
                Ok(executor) => executor,
                Err(error) => return result.send(Err(cannot(error))).unwrap_or_default(),
            };
            executor.run(async {
                let connections = Rc::new(());
                let switched = self.serve(record, &connections).await;
                result.send(switched.map_err(cannot)).unwrap_or_default();
                while Rc::strong_count(&connections) > 1 {
                    sleep(LINGER_POLL).await;
                }
            });
        };
        let thread = thread::Builder::new().name("curia-standby".into());
        thread.spawn(serve).map_err(cannot)?;
        ended.recv().map_err(cannot)?
    }

    /// Each HTTP connection holds a clone of `connections`.
    async fn serve(self, record: Record, connections: &Rc<()>) -> io::Result<Option<Switched>> {
        let (config, (to_agent, relayed)) = (&self.config, mpsc::channel());
        let options = options_of(config).expect("only a standby has a record to start with");
        let (gate, ended) = (Rc::new(Gate::new(record)), Latch::default());
        let proxy = Rc::new(Proxy {
            gate: Rc::clone(&gate),
            consul: options.http.clone(),
            to_agent,
            security: Security::new(&config.security.settings),
            rules: RefCell::new(config.http_rules.clone()),
            grace: config.rpc_hold_timeout,
            sources: Cell::default(),
            _counted: Rc::clone(connections),
        });
        for (listener, is_tls) in self.http {
            let proxy = Rc::clone(&proxy);
            let serve = move |socket| {
                curia_runtime::spawn_local(Rc::clone(&proxy).serve(socket, is_tls)).detach()
            };
            let accepting = accept_clients(
                Acceptor::new(listener)?,
                move |socket| drop(serve(socket)),
                |_| false,
                |_| {},
            );
            let gate = Rc::clone(&gate);
            let accepting = async move {
                // With `auto_encrypt`, the certificate comes from curia's servers.
                if is_tls {
                    gate.started().await;
                }
                accepting.await
            };
            curia_runtime::spawn_local(ended.wait().or(accepting)).detach();
        }
        log::info!(
            target: TARGET,
            "curia {}: standing by in front of Consul's client: node={} consul={}",
            env!("CARGO_PKG_VERSION"), config.node_name, options.http
        );
        systemd::report_started();

        let dns_ended = Latch::default();
        let consul = async {
            consul::await_client(&options.http).await;
            gate.consul_is_up.set();
            // Until now, lookups have waited in the sockets.
            for (listener, server) in self.dns.into_iter().zip(options.dns.iter().cycle()) {
                curia_dns::relay(listener, *server, &dns_ended)?;
            }
            // From then on they wait there for the agent, because the fence would make them fail.
            gate.consul_is_left().await;
            dns_ended.set();
            std::future::pending().await
        };
        let control = Control::new(
            config,
            self.data_dir,
            Rc::clone(&gate),
            Rc::clone(&proxy.security),
        );
        let reloaded = RefCell::new(None);
        let reloads = async {
            let mut readable = Readiness::new(reactor::ring()?, Interest::Read);
            loop {
                readable.ready(self.hangups.as_raw_fd()).await;
                (&self.hangups).read_exact(&mut [0; 8])?;
                match (self.source)() {
                    Ok(new) => {
                        proxy.security.configure(&new.security.settings);
                        proxy.rules.replace(new.http_rules.clone());
                        control.configure(&new);
                        monitor::set_level(new.log_level);
                        log::info!(target: TARGET, "configuration reloaded");
                        reloaded.replace(Some(new));
                    }
                    Err(why) => {
                        log::error!(target: TARGET, "configuration not reloaded, nothing has changed: {why}");
                    }
                }
            }
        };
        let stopped = async { reactor::signalled(self.stop).await.map(|()| false) };
        let switched = async {
            control.until_switched().await;
            Ok(true)
        };
        let has_switched = stopped.or(switched).or(reloads).or(consul).await?;
        ended.set();
        dns_ended.set();
        let reloaded = reloaded.take();
        Ok(has_switched.then_some(Switched { relayed, reloaded }))
    }
}

fn options_of(config: &AgentConfig) -> Option<&StandbyOptions> {
    config.standby.as_ref()
}

fn cannot(error: impl Into<Cause>) -> StartError {
    StartError::new("cannot stand by", error)
}
