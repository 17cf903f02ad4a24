//! Shows the steps of a long command on standard error, if that is a terminal.

use std::{io, io::Read, time::Duration};

use indicatif::{ProgressBar, ProgressBarIter, ProgressStyle};

/// Between two redraws while nothing is read.
const TICK: Duration = Duration::from_millis(200);

/// One line that names the current step. Dropping it clears the line.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    pub(crate) fn on_terminal() -> Self {
        let bar = ProgressBar::new_spinner();
        if !bar.is_hidden() {
            bar.enable_steady_tick(TICK);
        }
        Self(bar)
    }

    pub(crate) fn hidden() -> Self {
        Self(ProgressBar::hidden())
    }

    /// Begins a step that waits for the server.
    pub(super) fn wait(&self, step: &'static str) {
        self.begin(step, "{spinner} {msg} ({elapsed})");
    }

    /// Begins a step that reads `from`, whose length is `bytes` if that is known.
    pub(crate) fn read<R: Read>(
        &self,
        step: &'static str,
        bytes: Option<u64>,
        from: R,
    ) -> ProgressBarIter<R> {
        match bytes {
            Some(bytes) => {
                self.0.set_length(bytes);
                self.begin(step, "{msg} {bar:30} {bytes}/{total_bytes}, {eta} left");
            }
            None => self.begin(step, "{spinner} {msg} {bytes} ({bytes_per_sec})"),
        }
        self.0.wrap_read(from)
    }

    /// An empty reader that begins a waiting step when it is reached.
    pub(super) fn at_end(&self, step: &'static str) -> AtEnd<'_> {
        AtEnd(self, step)
    }

    /// Hides the line while `print` runs.
    pub(crate) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.0.suspend(print)
    }

    /// Clears the line, so that other output can follow.
    pub(crate) fn clear(&self) {
        if !self.0.is_finished() {
            self.0.finish_and_clear();
        }
    }

    fn begin(&self, step: &'static str, template: &str) {
        let style = ProgressStyle::with_template(template).expect("a valid template");
        self.0.set_style(style);
        self.0.set_message(step);
        self.0.reset();
        self.0.force_draw();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// See [`Progress::at_end`].
pub(super) struct AtEnd<'p>(&'p Progress, &'static str);

impl Read for AtEnd<'_> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0.wait(self.1);
        Ok(0)
    }
}
