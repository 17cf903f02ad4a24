//! A client agent's HTTP service, linked to a test server's over a pair of sockets.

use std::{future::ready, net::SocketAddr, rc::Rc, sync::Arc, time::Instant};

use curia_config::http_limits::HttpLimits;
use curia_http::{HttpService, bind_exclusive};
use curia_link::{Link, LinkBody, LinkCall, LinkPeer, LinkRoutes, Links, LocalFuture};
use curia_runtime::{accept::Acceptor, owned_task::OwnedTask, stream::Stream};
use socket2::{Domain, Socket, Type};
use wire::{Failure, FailureKind};

use crate::Fake;

struct OneLink(Link);

impl Links for OneLink {
    fn link(&self, _: Instant) -> LocalFuture<'_, Result<Link, String>> {
        let link = Some(self.0.clone()).filter(Link::is_usable);
        Box::pin(ready(link.ok_or_else(|| "no server".to_owned())))
    }
}

struct NoRoutes;

impl LinkRoutes for NoRoutes {
    fn answer(self: Rc<Self>, _: LinkCall) -> LocalFuture<'static, Result<LinkBody, Failure>> {
        let failure = Failure::new(FailureKind::Invalid, "no internal route");
        Box::pin(ready(Err(failure)))
    }
}

/// Starts the agent of `server` on this executor. Returns its address, and the task that runs it.
pub(crate) async fn start(server: &HttpService<Fake>) -> (SocketAddr, OwnedTask) {
    let (near, far) = Socket::pair(Domain::UNIX, Type::STREAM.nonblocking(), None).unwrap();
    let [near, far] = [near, far].map(|socket| Stream::new(socket).unwrap());
    let served = server.serve_link(far, LinkPeer::default(), Rc::new(NoRoutes));
    let served = OwnedTask::spawn(served);
    let link = Link::over(near, "s1".into()).await.unwrap();
    link.open_compact_stream();
    let agent = HttpService::new(
        Fake(Arc::default()),
        HttpLimits::default(),
        curia_admin::answer,
    );
    agent.forward_to(Rc::new(OneLink(link)));
    let listener = bind_exclusive("127.0.0.1:0".parse().unwrap(), "-http-port").unwrap();
    let address = listener.local_addr().unwrap();
    let mut acceptor = Acceptor::new(listener).unwrap();
    let task = OwnedTask::spawn(async move {
        let _served = served;
        // One connection at a time.
        loop {
            let stream = Stream::new(acceptor.accept().await.unwrap()).unwrap();
            agent.serve_connection(stream).await;
        }
    });
    (address, task)
}
