//! The report of a long round. It has a process of its own, because it sets the logger.

use std::{sync::Mutex, time::Duration};

use curia_runtime::{
    clock::thread_cpu_ns,
    pacing::{Paced, Work, longest_round, spawn},
};

#[test]
fn a_long_round_is_in_the_gauge_and_in_the_log() {
    struct Lines(Mutex<String>);
    impl log::Log for Lines {
        fn enabled(&self, _: &log::Metadata<'_>) -> bool {
            true
        }
        fn log(&self, record: &log::Record<'_>) {
            self.0.lock().unwrap().push_str(&record.args().to_string());
        }
        fn flush(&self) {}
    }
    static LINES: Lines = Lines(Mutex::new(String::new()));
    log::set_logger(&LINES).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    curia_runtime::executor::block_on(async {
        let end_ns = thread_cpu_ns() + 110_000_000;
        spawn(
            Work::Check,
            async move { while thread_cpu_ns() < end_ns {} },
        );
        curia_runtime::spawn_local(Paced::new(Work::Check, async {})).await;
    });
    assert!(longest_round() >= Duration::from_millis(100));
    assert!(LINES.0.lock().unwrap().contains("work=\"health checks\""));
}
