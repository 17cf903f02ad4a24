//! Rings of both kinds for this crate's tests, on a host that may lack io_uring.

use std::rc::Rc;

use curia_testkit::skip;

use crate::Ring;

/// A ring on io_uring. Without one, the calling test is reported as skipped.
pub(crate) fn io_uring() -> Option<Rc<Ring>> {
    Ring::open().map_err(skip::for_io_uring).ok()
}

/// Runs `test` with a source of rings on epoll, and then with one of rings on io_uring.
pub(crate) fn on_both(test: impl Fn(fn() -> Rc<Ring>)) {
    test(|| Ring::open_epoll().unwrap());
    if io_uring().is_some() {
        test(|| Ring::open().unwrap());
    }
}
