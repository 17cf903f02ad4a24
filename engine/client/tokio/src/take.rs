//! The deletion that claims a key.

use curia_client_core::{Written, requests};
use curia_wire::Index;

use crate::{Client, Result};

impl Client {
    /// Deletes a key if it exists with the modify index `index`. Of several workers that take one job, only one gets
    /// [`Written::ok`]. In a transaction, use [`Txn::check`](crate::Txn::check) and [`Txn::delete`](crate::Txn::delete).
    pub async fn take(&self, key: impl AsRef<[u8]>, index: Index) -> Result<Written> {
        self.settings().warnings.check_key(key.as_ref());
        let take = requests::take(key.as_ref(), index, self.placement())?;
        Ok(requests::taken(self.request(&take).await?)?)
    }
}
