//! Tests of shared queries, against a server that answers the first request with an old state.

use bytes::Bytes;
use curia_link::{Handler, Link, LocalFuture};
use curia_runtime::{executor::block_on, stream::Stream};
use futures_lite::future::zip;
use http::Method;
use socket2::{Domain, Socket, Type};

use super::*;

struct OneLink(Link);

impl Links for OneLink {
    fn link(&self, _: Instant) -> LocalFuture<'_, Result<Link, String>> {
        Box::pin(async { Ok(self.0.clone()) })
    }
}

/// A server whose key has the value and index 2 for the first request, and then `later`. It records its statuses.
async fn server(later: u64, statuses: Rc<RefCell<Vec<u16>>>) -> Rc<dyn Links> {
    let handler: Handler = Rc::new(move |request| {
        let index = if statuses.borrow().is_empty() {
            2
        } else {
            later
        };
        let mut response = Response::new(LinkBody::from(Bytes::from(index.to_string())));
        response.headers_mut().insert(&INDEX.0, index.into());
        if is_known(request.headers(), &response) {
            response = Response::default();
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        }
        statuses.borrow_mut().push(response.status().as_u16());
        Box::pin(async { response })
    });
    let (near, far) = Socket::pair(Domain::UNIX, Type::STREAM.nonblocking(), None).unwrap();
    let serving = curia_link::serve(Stream::new(far).unwrap(), Latch::default(), handler, None);
    curia_runtime::spawn_local(serving).detach();
    let link = Link::over(Stream::new(near).unwrap(), "s1".into()).await;
    Rc::new(OneLink(link.unwrap()))
}

#[test]
fn queries_that_have_joined_share_one_later_read_unless_they_are_stale() {
    block_on(async {
        for (is_stale, later, values, sent) in [
            (false, 3, ["2", "3", "3"], &[200, 200][..]),
            (false, 2, ["2", "2", "2"], &[200, 304]),
            (true, 3, ["2", "2", "2"], &[200]),
        ] {
            let statuses = Rc::default();
            let links = server(later, Rc::clone(&statuses)).await;
            let shared = SharedQueries::default();
            let mut request = LinkRequest::new(Method::GET, "/v1/kv/k?index=1".into());
            request.wait_until = Some(Instant::now() + Duration::from_secs(60));
            let query = async || {
                let response = shared
                    .exchange(&links, &None, &request, Duration::ZERO, is_stale)
                    .await;
                response.unwrap().body().complete().unwrap()
            };
            let (first, (second, third)) = zip(query(), zip(query(), query())).await;
            assert_eq!([first, second, third], values);
            assert_eq!(statuses.take(), sent);
        }
    });
}
