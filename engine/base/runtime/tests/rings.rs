//! Tests that an executor closes its rings. It is a program of its own, because it counts those of the process.

use std::{fs, future::pending, os::unix::net::UnixStream, time::Duration};

use curia_runtime::{
    executor::{Backend, Executor, Options, try_io_uring},
    spawn_local,
    stream::Stream,
    timer::sleep,
};
use curia_testkit::skip;
use futures_lite::AsyncReadExt;

fn open_rings() -> usize {
    let descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
    let targets = descriptors.filter_map(|it| fs::read_link(it.path()).ok());
    targets
        .filter(|it| it.ends_with("anon_inode:[io_uring]"))
        .count()
}

#[test]
fn an_executor_that_ends_with_waiting_tasks_closes_its_rings() {
    if let Err(error) = try_io_uring() {
        return skip::for_io_uring(error);
    }
    for _ in 0..3 {
        let (near, _far) = UnixStream::pair().unwrap();
        let mut options = Options::default();
        options.backend = Backend::IoUring;
        let executor = Executor::new(options).unwrap();
        let outlives = executor.run(async {
            let mut stream = Stream::new(near.into()).unwrap();
            spawn_local(async move { stream.read(&mut [0]).await }).detach();
            spawn_local(sleep(Duration::from_secs(3600))).detach();
            spawn_local(pending::<()>()).detach();
            sleep(Duration::from_millis(5)).await;
            curia_runtime::reactor::ring().unwrap()
        });
        assert_eq!(open_rings(), 4);
        drop(executor);
        assert_eq!(open_rings(), 0);
        assert!(outlives.poll().is_err());
    }
}
