//! A time limit for a future on a glommio executor.

use std::time::Duration;

use futures_lite::FutureExt;

/// The result of `work`; `None` if `limit` passes first. The result counts if both are ready.
pub(crate) async fn timeout<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let late = async {
        glommio::timer::sleep(limit).await;
        None
    };
    async { Some(work.await) }.or(late).await
}
