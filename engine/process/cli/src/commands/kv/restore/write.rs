//! Sends the writes of a restore, in concurrent transactions that each stay within a shard.
//!
//! A key that fails is named, and its transaction is sent again without it.

use std::{
    fmt,
    sync::{Mutex, OnceLock},
    thread,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use curia_archive::keys::ArchivedKey;
use curia_export::ttl_of_copy;
use curia_runtime::monitor::line::escape_controls;
use serde_json::json;
use wire::{RefusalCode, TxnErrorCode};

use super::{
    current::{UNPRINTABLE, get, path_of},
    placement::find_placement,
    plan::{Write, is_equal},
    report_failure, with_retries,
};
use crate::{
    client::{Client, Reply, flags::ClientFlags, pair},
    commands::{
        kv::batches::{self, Batched, Batches},
        snapshot::progress::Progress,
    },
    error::{CliError, Context},
};

/// Requests in flight. More would delay the cluster's other writes.
const WRITERS: usize = 4;

/// The keys that were written, and those that failed.
#[derive(Default)]
pub(super) struct Done {
    created: u64,
    overwritten: u64,
    pub(super) failed: u64,
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} created, {} overwritten",
            self.created, self.overwritten
        )
    }
}

/// Sends all writes, and counts them in `done`. It stops at an error that is not about one key.
pub(super) fn all(
    client: &Client,
    flags: &ClientFlags,
    prefix: &str,
    writes: impl Iterator<Item = Result<Write, CliError>> + Send,
    progress: &Progress,
    done: &mut Done,
) -> Result<(), CliError> {
    let placement = find_placement(client, flags, prefix)?;
    let batches = Mutex::new(Batches::new(writes.fuse(), placement));
    let next = || batches.lock().expect("no writer panics").take().transpose();
    let writer = Writer {
        client,
        progress,
        done: Mutex::new(done),
    };
    let error = OnceLock::new();
    thread::scope(|scope| {
        for _ in 0..WRITERS {
            scope.spawn(|| {
                while error.get().is_none()
                    && let Some(batch) = next()
                {
                    if let Err(why) = batch.and_then(|it| writer.send(it)) {
                        error.get_or_init(|| why);
                    }
                }
            });
        }
    });
    error.into_inner().map_or(Ok(()), Err)
}

impl Batched for Write {
    fn key(&self) -> &[u8] {
        &self.row.key
    }

    fn bytes(&self) -> usize {
        // A key that is not UTF-8 must stand alone, because only a path can name it.
        match str::from_utf8(&self.row.key) {
            Ok(key) => key.len() + self.row.value.len(),
            Err(_) => batches::BYTES_MAX + 1,
        }
    }
}

struct Writer<'w> {
    client: &'w Client,
    progress: &'w Progress,
    done: Mutex<&'w mut Done>,
}

impl Writer<'_> {
    fn send(&self, mut batch: Vec<Write>) -> Result<(), CliError> {
        while !batch.is_empty() {
            if let [write] = &batch[..]
                && let Some(path) = path_of(&write.row.key)
            {
                return self.put(write, &path);
            }
            let body = transaction(&batch);
            let reply = with_retries(|| self.client.put("/v1/txn", &[], body.as_bytes()))?;
            match reply.status {
                200 => batch.drain(..).for_each(|it| self.succeed(&it)),
                409 => batch = self.without_failed(batch, &reply)?,
                // The server has lower limits, or blocks transactions.
                400 | 403 | 413 if batch.len() > 1 => {
                    self.send(batch.split_off(batch.len() / 2))?
                }
                413 => self.fail(&batch.remove(0), &reply.refusal().0),
                _ => return Err(reply.refusal()),
            }
        }
        Ok(())
    }

    /// Settles the operations that a response with status 409 names, and returns the others.
    fn without_failed(&self, batch: Vec<Write>, reply: &Reply) -> Result<Vec<Write>, CliError> {
        let unexpected = "unexpected response to a transaction";
        let errors = reply.failed_ops().context(unexpected)?;
        if !errors.iter().any(|error| (error.op as usize) < batch.len()) {
            return Err(CliError(format!(
                "{unexpected}: it names no failed operation"
            )));
        }
        let mut rest = Vec::new();
        for (at, write) in batch.into_iter().enumerate() {
            match errors.iter().find(|error| error.op as usize == at) {
                None => rest.push(write),
                Some(op) if op.code == TxnErrorCode::PermissionDenied => {
                    self.fail(&write, &op.what)
                }
                Some(op) => self.settle_conflict(&write, &op.what)?,
            }
        }
        Ok(rest)
    }

    fn put(&self, write: &Write, path: &str) -> Result<(), CliError> {
        let mut query = vec![
            format!("cas={}", write.index),
            format!("flags={}", write.row.flags),
            UNPRINTABLE.into(),
        ];
        let ttl = ttl_of(&write.row);
        query.extend(ttl.as_ref().map(|ttl| pair("ttl", ttl)));
        let send = if ttl.is_some() {
            Client::post
        } else {
            Client::put
        };
        let reply = with_retries(|| send(self.client, path, &query, &write.row.value))?;
        if matches!(reply.status, 400 | 409 | 413)
            || reply.is_refused_with(RefusalCode::PermissionDenied)
        {
            self.fail(write, &reply.refusal().0);
        } else if reply.took_effect()? {
            self.succeed(write);
        } else {
            self.settle_conflict(write, "its check-and-set failed")?;
        }
        Ok(())
    }

    /// A check-and-set also fails after an earlier attempt, whose outcome was unknown, has written the key.
    fn settle_conflict(&self, write: &Write, why: &str) -> Result<(), CliError> {
        let now = get(self.client, &write.row.key)?;
        let has_changed = now.as_ref().map_or(0, |it| it.modify_index) != write.index;
        match now {
            Some(now) if is_equal(&write.row, write.age, &now)? => self.succeed(write),
            _ if has_changed => self.fail(write, "another client has changed it since the plan"),
            _ => self.fail(write, why),
        }
        Ok(())
    }

    fn succeed(&self, write: &Write) {
        let mut done = self.done.lock().expect("no writer panics");
        match write.index {
            0 => done.created += 1,
            _ => done.overwritten += 1,
        }
    }

    fn fail(&self, write: &Write, why: &str) {
        self.done.lock().expect("no writer panics").failed += 1;
        report_failure(&write.row.key, escape_controls(why), self.progress);
    }
}

fn ttl_of(row: &ArchivedKey) -> Option<String> {
    (row.ttl_ms > 0).then(|| ttl_of_copy(Duration::from_millis(row.ttl_ms)))
}

/// The body for writes whose keys are UTF-8.
fn transaction(batch: &[Write]) -> String {
    let ops = batch.iter().map(|Write { row, index, .. }| {
        let key = json!(str::from_utf8(&row.key).expect("other keys are written by their path"));
        let value = STANDARD.encode(&row.value);
        let flags = row.flags;
        let verb = ttl_of(row).map_or(r#""cas""#.to_owned(), |ttl| format!(r#""cas-ttl","TTL":"{ttl}""#));
        format!(r#"{{"KV":{{"Verb":{verb},"Key":{key},"Value":"{value}","Flags":{flags},"Index":{index}}}}}"#)
    });
    format!("[{}]", Vec::from_iter(ops).join(","))
}
