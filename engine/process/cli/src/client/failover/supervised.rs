//! Gives up the body of a response when its agent stops serving while another does.
//!
//! A frozen agent keeps its connections open, and looks like a stream without news. A probe tells them apart.

use std::{
    io::{self, Cursor, ErrorKind, Read},
    sync::{
        Mutex, PoisonError,
        mpsc::{self, Receiver},
    },
    thread,
    time::Duration,
};

use ureq::Body;

use crate::{
    client::{ANSWER_TIMEOUT, Begun, Client, Reply, index_of},
    error::CliError,
};

/// The most that is read at once.
const CHUNK_BYTES: usize = 64 * 1024;

/// A body that a thread reads, so that this one can probe meanwhile.
struct Supervised {
    /// The client of all agents.
    client: Client,
    /// That of the body's agent.
    one: Client,
    /// An empty chunk is the end. The mutex makes the reader `Sync`, as a [`Body`] must be.
    chunks: Mutex<Receiver<io::Result<Vec<u8>>>>,
    chunk: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl Client {
    /// For a read that the command repeats if it breaks off.
    pub(in crate::client) fn supervised(&self, path: &str, begun: Begun) -> Begun {
        match begun {
            Begun::Open(one, response) if self.list_for(path).is_some() => {
                let response = response.map(|body| {
                    Body::builder().reader(Supervised {
                        client: self.clone(),
                        one: (*one).clone(),
                        chunks: Mutex::new(read_ahead(body.into_reader())),
                        chunk: Cursor::default(),
                        has_ended: false,
                    })
                });
                Begun::Open(one, response)
            }
            begun => begun,
        }
    }

    /// As [`Self::get_within`]. With several agents, a body that breaks off is asked for once more.
    pub(in crate::client) fn get_or_leave(
        &self,
        path: &str,
        query: &[String],
        timeout: Duration,
    ) -> Result<Reply, CliError> {
        let pause_max = Some(timeout.max(ANSWER_TIMEOUT));
        let begin = || self.begin_get(path, query, timeout, pause_max);
        match self.supervised(path, begin()?).reply() {
            Err(_) if self.has_list() => self.supervised(path, begin()?).reply(),
            reply => reply,
        }
    }

    /// As [`Self::download`], for a command that starts again if the body breaks off.
    pub(crate) fn download_or_leave(
        &self,
        path: &str,
    ) -> Result<(u64, impl Read + use<>), CliError> {
        let begun = self.begin_get(path, &[], self.timeout, Some(self.timeout))?;
        let response = self.supervised(path, begun).open()?;
        self.warn_if_outdated(response.headers());
        Ok((index_of(&response), response.into_body().into_reader()))
    }
}

fn read_ahead(mut body: impl Read + Send + 'static) -> Receiver<io::Result<Vec<u8>>> {
    let (sender, chunks) = mpsc::sync_channel(1);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let chunk = match body.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                read => read.map(|length| buffer[..length].to_vec()),
            };
            let is_last = !chunk.as_ref().is_ok_and(|chunk| !chunk.is_empty());
            if sender.send(chunk).is_err() || is_last {
                return;
            }
        }
    });
    chunks
}

impl Read for Supervised {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.has_ended && self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let chunks = self
                .chunks
                .get_mut()
                .unwrap_or_else(PoisonError::into_inner);
            let Some(chunk) = self.client.while_serving(&self.one, chunks) else {
                let name = self.one.endpoint.address.name();
                let why = format!("the agent at {name} has stopped serving");
                return Err(io::Error::new(ErrorKind::TimedOut, why));
            };
            self.chunk = Cursor::new(chunk?);
            self.has_ended = self.chunk.get_ref().is_empty();
        }
        self.chunk.read(buffer)
    }
}
