//! The I/O task of a connection: it finds a server, transfers frames until that one is of no use, and begins again.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use curia_client_core::{error::Lost, session::Outcome};
use tokio::{select, sync::oneshot, time::sleep};

use crate::{
    Error,
    connection::Connection,
    search::Search,
    supervisor::{Silence, supervise},
};

/// Closes the connection when its task ends, also if the runtime drops the task before its first poll.
struct Closing(Arc<Connection>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.settings.health.end(Error::Closed);
        self.0.close();
    }
}

/// Runs until it is dropped, or the client ends. Signals `ready` at the first successful connection.
pub(crate) fn run(
    connection: Arc<Connection>,
    ready: Option<oneshot::Sender<()>>,
) -> impl Future<Output = ()> {
    let closing = Closing(connection);
    async move {
        let (connection, mut ready) = (&*closing.0, ready);
        let health = &connection.settings.health;
        select! {
            biased;
            error = stay_connected(connection, &mut ready) => health.end(error),
            () = expire(connection) => {}
            _ = health.ended() => {}
        }
    }
}

/// Ends the requests whose deadline has passed.
async fn expire(connection: &Connection) {
    let after = connection.settings.options.request_timeout;
    let tick = (after / 20).clamp(Duration::from_millis(5), Duration::from_millis(500));
    loop {
        sleep(tick).await;
        connection.settings.health.age(after);
        let state = &mut *connection.state();
        for (caller, error) in state.session.expire(Instant::now(), after, &state.last) {
            let _ = caller.send(Outcome::Failed(error));
        }
    }
}

/// Returns why the client can never connect again.
async fn stay_connected(connection: &Connection, ready: &mut Option<oneshot::Sender<()>>) -> Error {
    let mut search = Search::new(connection);
    loop {
        let (mut socket, found) = match search.next().await {
            Ok(found) => found,
            Err(error) => return error,
        };
        ready.take().map(|ready| ready.send(()));
        let (leader, lost) = select! {
            biased;
            drained = socket.transfer(connection) => match drained {
                Ok(leader) => (leader, Lost::Elsewhere),
                Err(lost) => (String::new(), lost),
            },
            Silence { new_leader } = supervise(connection, &found) => (new_leader, Lost::Silent),
        };
        search.leave(&found, &leader, lost);
    }
}
