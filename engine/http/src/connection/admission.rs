//! Admission control for HTTP requests.
//!
//! Each executor counts the requests in flight and the bytes of their bodies. A request is admitted before
//! its body is read. Whatever its outcome, it releases its share when its response has been handed to the
//! socket.
//!
//! A short body is admitted whatever the others hold, so that a few slow uploads cannot refuse all writes.

use std::{cell::Cell, rc::Rc};

use curia_config::http_limits::HttpLimits;

use crate::error::HttpError;

/// What one executor's HTTP service has done and is doing.
#[derive(Debug, Default)]
pub(crate) struct Load {
    pub(crate) connections: Cell<usize>,
    /// Connections that are to be given up when they have answered their next request.
    pub(crate) connections_to_shed: Cell<usize>,
    pub(crate) connections_refused: Cell<u64>,
    pub(crate) requests: Cell<usize>,
    /// Blocking queries, which are not among `requests`.
    pub(crate) waiters: Cell<usize>,
    /// Watches, which are among neither.
    pub(crate) watchers: Cell<usize>,
    /// Archives that are made or restored.
    pub(crate) archives: Cell<usize>,
    pub(crate) requests_total: Cell<u64>,
    pub(crate) requests_refused: Cell<u64>,
    pub(crate) body_bytes: Cell<usize>,
    pub(crate) late: Cell<u64>,
}

/// An admitted request; dropping it makes room again.
#[derive(Debug)]
pub(crate) struct Admitted {
    load: Rc<Load>,
    body_bytes: usize,
    kind: Kind,
}

/// What a request is counted as.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Request,
    Waiter,
    Watcher,
    Archive,
}

impl Load {
    #[inline]
    fn of(&self, kind: Kind) -> &Cell<usize> {
        match kind {
            Kind::Request => &self.requests,
            Kind::Waiter => &self.waiters,
            Kind::Watcher => &self.watchers,
            Kind::Archive => &self.archives,
        }
    }
}

impl Admitted {
    /// Admits a request whose body will not be larger than `body_bytes`.
    #[inline]
    pub(crate) fn new(
        load: &Rc<Load>,
        limits: &HttpLimits,
        body_bytes: usize,
    ) -> Result<Self, HttpError> {
        load.requests_total.set(load.requests_total.get() + 1);
        // All requests together stay within the limit a second time if each has so much.
        let short_bytes_max = limits.body_bytes_in_flight_max / limits.requests_max.max(1);
        let full = if load.requests.get() >= limits.requests_max {
            Some(
                "Too many requests in flight on this server, try again later or against a different server",
            )
        } else if body_bytes > short_bytes_max
            && load.body_bytes.get() + body_bytes > limits.body_bytes_in_flight_max
        {
            Some(
                "Too many bytes in flight on this server, try again later or against a different server",
            )
        } else {
            None
        };
        if let Some(text) = full {
            load.requests_refused.set(load.requests_refused.get() + 1);
            return Err(HttpError::busy(text));
        }
        load.requests.set(load.requests.get() + 1);
        load.body_bytes.set(load.body_bytes.get() + body_bytes);
        Ok(Self {
            load: load.clone(),
            body_bytes,
            kind: Kind::Request,
        })
    }

    /// Admits a blocking query.
    pub(crate) fn waiting(load: &Rc<Load>, limits: &HttpLimits) -> Result<Self, HttpError> {
        let full = "Too many blocking queries on this server, try again later or against a different server";
        Self::long(load, Kind::Waiter, limits.waiters_max, full)
    }

    /// Admits a watch.
    pub(crate) fn watching(load: &Rc<Load>, limits: &HttpLimits) -> Result<Self, HttpError> {
        let full = "Too many watches on this server, try again later or against a different server";
        Self::long(load, Kind::Watcher, limits.watchers_max, full)
    }

    /// Admits an archive to be made or restored.
    pub(crate) fn archive(load: &Rc<Load>, limits: &HttpLimits) -> Result<Self, HttpError> {
        let full = "Too many snapshot saves or restores on this server, try again later or against a different server";
        Self::long(load, Kind::Archive, limits.archives_max, full)
    }

    fn long(
        load: &Rc<Load>,
        kind: Kind,
        max: usize,
        full: &'static str,
    ) -> Result<Self, HttpError> {
        load.requests_total.set(load.requests_total.get() + 1);
        let count = load.of(kind);
        if count.get() >= max {
            load.requests_refused.set(load.requests_refused.get() + 1);
            return Err(HttpError::busy(full));
        }
        count.set(count.get() + 1);
        Ok(Self {
            load: load.clone(),
            body_bytes: 0,
            kind,
        })
    }
}

impl Drop for Admitted {
    #[inline]
    fn drop(&mut self) {
        let count = self.load.of(self.kind);
        count.set(count.get() - 1);
        self.load
            .body_bytes
            .set(self.load.body_bytes.get() - self.body_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_max_and_body_bytes_in_flight_max_are_reached_and_given_back() {
        let load = Rc::new(Load::default());
        let limits = HttpLimits {
            requests_max: 2,
            body_bytes_in_flight_max: 100,
            ..HttpLimits::default()
        };
        let first = Admitted::new(&load, &limits, 60).unwrap();
        let bytes = Admitted::new(&load, &limits, 51).unwrap_err();
        assert!(bytes.text.contains("bytes in flight"), "{}", bytes.text);
        let second = Admitted::new(&load, &limits, 50).unwrap();
        let requests = Admitted::new(&load, &limits, 0).unwrap_err();
        assert!(
            requests.text.contains("requests in flight"),
            "{}",
            requests.text
        );
        assert_eq!(requests.retry_after_s, Some(1));
        drop((first, second));
        assert_eq!((load.requests.get(), load.body_bytes.get()), (0, 0));
        assert_eq!(
            (load.requests_total.get(), load.requests_refused.get()),
            (4, 2)
        );
    }

    #[test]
    fn archives_max_is_reached_and_given_back() {
        let load = Rc::new(Load::default());
        let limits = HttpLimits {
            archives_max: 1,
            ..HttpLimits::default()
        };
        let first = Admitted::archive(&load, &limits).unwrap();
        let refused = Admitted::archive(&load, &limits).unwrap_err();
        assert!(refused.text.contains("snapshot saves"), "{}", refused.text);
        drop(first);
        assert!(Admitted::archive(&load, &limits).is_ok());
    }

    #[test]
    fn waiters_max_is_reached_beside_requests_max() {
        let load = Rc::new(Load::default());
        let limits = HttpLimits {
            requests_max: 1,
            waiters_max: 2,
            ..HttpLimits::default()
        };
        let waiters = [(); 2].map(|()| Admitted::waiting(&load, &limits).unwrap());
        let refused = Admitted::waiting(&load, &limits).unwrap_err();
        assert!(
            refused.text.contains("blocking queries"),
            "{}",
            refused.text
        );
        let other = Admitted::new(&load, &limits, 0).unwrap();
        drop((waiters, other));
        assert_eq!((load.waiters.get(), load.requests.get()), (0, 0));
    }
}
