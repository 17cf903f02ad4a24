//! Reads and writes of keys.

use std::collections::VecDeque;

use bytes::Bytes;
use curia_client_core::{
    PutOptions, Written,
    requests::{self, Write},
};
use curia_wire::{Index, KvCommand, KvRow, KvVerb, QueryBody};

use crate::{Client, Error, Result, Updates, hidden::listed, stream::Source};

impl Client {
    /// Reads a key.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KvRow>> {
        let reply = self
            .query(requests::get(key.as_ref(), self.mode).body)
            .await?;
        Ok(requests::row(reply)?.value)
    }

    /// Reads the rows whose keys begin with `prefix`, in key order.
    ///
    /// Rows that the token may not read are left out, with a warning in the log. [`Self::page`] tells the program.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the token's rules allow no key with the prefix. A server of release 0.10 does not tell that.
    pub async fn list(&self, prefix: impl AsRef<[u8]>) -> Result<Vec<KvRow>> {
        let reply = self
            .query(requests::list(prefix.as_ref(), self.mode).body)
            .await?;
        listed(prefix.as_ref(), reply)
    }

    /// As [`Self::list`], in pages of at most `rows` rows. Each page is read at a moment of its own.
    pub fn pages(&self, prefix: impl AsRef<[u8]>, rows: usize) -> Updates<Vec<KvRow>> {
        Updates::new(Pages {
            client: self.clone(),
            prefix: Bytes::copy_from_slice(prefix.as_ref()),
            start_after: Bytes::new(),
            rows,
        })
    }

    /// Writes a key, and removes its TTL.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Written> {
        let options = PutOptions::default();
        self.write(requests::set(key.as_ref(), value.as_ref(), options))
            .await
    }

    /// Writes a key if its modify index is `index`, or with index 0 if it does not exist. [`Written::ok`] says whether
    /// it was written.
    ///
    /// Writing the value that the key has leaves its index, so two such calls with one index both succeed. To count, use
    /// [`Self::add`].
    pub async fn cas(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        index: Index,
    ) -> Result<Written> {
        let cas = Some(index);
        let options = PutOptions { flags: 0, cas };
        self.write(requests::set(key.as_ref(), value.as_ref(), options))
            .await
    }

    /// Deletes a key, if it exists.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Written> {
        self.write(requests::delete(KvVerb::Delete, key.as_ref(), Index(0)))
            .await
    }

    /// Deletes a key if its modify index is `index`. [`Written::ok`] says whether the key is gone, which a missing key
    /// is too. So claim a key with [`Self::take`].
    pub async fn delete_cas(&self, key: impl AsRef<[u8]>, index: Index) -> Result<Written> {
        self.write(requests::delete(KvVerb::DeleteCas, key.as_ref(), index))
            .await
    }

    /// Deletes every key that begins with `prefix`, which must not be empty.
    pub async fn delete_tree(&self, prefix: impl AsRef<[u8]>) -> Result<Written> {
        let prefix = prefix.as_ref();
        requests::check_deleted_prefix(prefix)?;
        self.write(requests::delete(KvVerb::DeleteTree, prefix, Index(0)))
            .await
    }

    /// Deletes all keys.
    pub async fn delete_all(&self) -> Result<Written> {
        self.write(requests::delete(KvVerb::DeleteTree, b"", Index(0)))
            .await
    }

    pub(crate) async fn write(&self, command: KvCommand<'_>) -> Result<Written> {
        self.settings().warnings.check_key(command.key);
        let write = Write::new(command, self.placement())?;
        Ok(requests::written(self.request(&write).await?)?)
    }
}

struct Pages {
    client: Client,
    prefix: Bytes,
    start_after: Bytes,
    rows: usize,
}

impl Source for Pages {
    type Item = Vec<KvRow>;
    const RETRIES: bool = false;

    async fn read(&mut self, pages: &mut VecDeque<Vec<KvRow>>) -> Result<bool> {
        if self.rows == 0 {
            return Err(Error::Invalid("a page must have at least 1 row".into()));
        }
        let body = QueryBody::KvList {
            prefix: self.prefix.clone(),
            start_after: self.start_after.clone(),
            limit: self.rows as u64,
        };
        let reply = self.client.query(body).await?;
        let page = listed(&self.prefix, reply)?;
        let is_full = page.len() == self.rows;
        if let Some(last) = page.last() {
            self.start_after = last.key.clone();
            pages.push_back(page);
        }
        Ok(is_full)
    }
}
