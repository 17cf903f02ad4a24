//! Executors of both kinds for this crate's tests, on a host that may lack io_uring.

use curia_testkit::skip;

use crate::executor::{Backend, Executor, Options, try_io_uring};

/// Whether glommio cannot run here. The calling test is then reported as skipped.
pub(crate) fn lacks_io_uring() -> bool {
    try_io_uring().map_err(skip::for_io_uring).is_err()
}

/// Runs `test` on epoll, and then on io_uring.
pub(crate) fn on_both(test: impl AsyncFn()) {
    let run = |backend| {
        let mut options = Options::default();
        options.backend = backend;
        Executor::new(options).unwrap().run(test());
    };
    run(Backend::Epoll);
    if !lacks_io_uring() {
        run(Backend::IoUring);
    }
}
