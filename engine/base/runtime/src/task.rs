//! Tasks on the [executor](crate::executor) of this thread, whichever kind it is.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use async_task::FallibleTask;

use crate::executor::fallback;

/// The size from which glommio boxes a future.
const BOXED_BYTES_MIN: usize = 2048;

/// Starts a task on this executor. It runs at once, up to its first wait.
#[inline(always)]
pub fn spawn_local<F: Future + 'static>(future: F) -> Task<F::Output> {
    spawn_boxed(Box::pin(future))
}

/// As [`spawn_local`], for the task of a frequent request. It saves an allocation, and costs 5 KB of code for each `F`.
#[inline(always)]
pub fn spawn_unboxed<F: Future + 'static>(future: F) -> Task<F::Output> {
    if const { size_of::<F>() >= BOXED_BYTES_MIN } || fallback::is_running() {
        return spawn_boxed(Box::pin(future));
    }
    Task(Handle::Glommio(glommio::spawn_local(future)))
}

/// The executor's code for a task is compiled once for all the futures that pass here.
#[inline(never)]
fn spawn_boxed<T: 'static>(future: Pin<Box<dyn Future<Output = T>>>) -> Task<T> {
    Task(match fallback::is_running() {
        true => Handle::Fallback(fallback::spawn(future)),
        false => Handle::Glommio(glommio::spawn_local(future)),
    })
}

/// Lets the ready tasks run, and glommio look at its timers.
pub async fn yield_now() {
    match fallback::is_running() {
        true => futures_lite::future::yield_now().await,
        false => glommio::executor().yield_task_queue_now().await,
    }
}

enum Handle<G, F> {
    Glommio(G),
    Fallback(F),
}

/// A task's handle, and the future of its output. See [`OwnedTask`](crate::owned_task::OwnedTask) for tasks that are
/// cancelled often.
#[must_use = "dropping it cancels the task; `detach` lets it run"]
pub struct Task<T>(Handle<glommio::Task<T>, FallibleTask<T>>);

impl<T> Task<T> {
    /// Lets the task run, whether or not the result is kept.
    #[inline]
    pub fn detach(self) -> JoinHandle<T> {
        JoinHandle(match self.0 {
            Handle::Glommio(task) => Handle::Glommio(task.detach()),
            Handle::Fallback(task) => Handle::Fallback(Detached(Some(task))),
        })
    }

    /// Cancels the task, and waits until its future is dropped.
    pub async fn cancel(self) {
        match self.0 {
            Handle::Glommio(task) => drop(task.cancel().await),
            Handle::Fallback(task) => drop(task.cancel().await),
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match &mut self.0 {
            Handle::Glommio(task) => Pin::new(task).poll(cx),
            Handle::Fallback(task) => Pin::new(task)
                .poll(cx)
                .map(|output| output.expect("only its handle cancels a task")),
        }
    }
}

/// The future of a detached task's output, which is `None` if the task was dropped with its executor.
pub struct JoinHandle<T>(Handle<glommio::task::JoinHandle<T>, Detached<T>>);

struct Detached<T>(Option<FallibleTask<T>>);

impl<T> Drop for Detached<T> {
    #[inline(never)]
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(FallibleTask::detach);
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        match &mut self.0 {
            Handle::Glommio(task) => Pin::new(task).poll(cx),
            Handle::Fallback(Detached(task)) => {
                Pin::new(task.as_mut().expect("it is taken at the drop")).poll(cx)
            }
        }
    }
}
