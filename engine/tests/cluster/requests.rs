//! The HTTP requests of the process tests. The end of a method's name says what it asserts.
//!
//! | name | sent | the answer must be |
//! |---|---|---|
//! | `…_any` | once | of any status |
//! | `…_ok` | once | 200 |
//! | `…_true` | once | 200, with the body `true` |
//! | `…_until_ok`, `…_until_true` | again after any other answer, or none | the same, within `PATIENCE` |
//!
//! A repetition can hide a failure, so use it only where the test expects one. `acl::with` adds a token to a path.

use serde_json::Value;

use super::{
    check,
    http::{Answer, NoAnswer},
    server::Server,
    wait_for,
};

impl Server {
    #[track_caller]
    pub fn get_any(&self, path: &str) -> Answer {
        self.http().get(path).expect(path)
    }

    #[track_caller]
    pub fn put_any(&self, path: &str, body: impl AsRef<[u8]>) -> Answer {
        self.http().put(path, body.as_ref()).expect(path)
    }

    #[track_caller]
    pub fn post_any(&self, path: &str, body: impl AsRef<[u8]>) -> Answer {
        self.http().post(path, body.as_ref()).expect(path)
    }

    #[track_caller]
    pub fn delete_any(&self, path: &str) -> Answer {
        self.http().delete(path).expect(path)
    }

    #[track_caller]
    pub fn get_ok(&self, path: &str) -> Answer {
        require(path, is_ok, self.get_any(path))
    }

    #[track_caller]
    pub fn put_ok(&self, path: &str, body: impl AsRef<[u8]>) -> Answer {
        require(path, is_ok, self.put_any(path, body))
    }

    #[track_caller]
    pub fn post_ok(&self, path: &str, body: impl AsRef<[u8]>) -> Answer {
        require(path, is_ok, self.post_any(path, body))
    }

    #[track_caller]
    pub fn put_true(&self, path: &str, body: impl AsRef<[u8]>) -> Answer {
        require(path, Answer::is_true, self.put_any(path, body))
    }

    #[track_caller]
    pub fn delete_true(&self, path: &str) -> Answer {
        require(path, Answer::is_true, self.delete_any(path))
    }

    pub fn get_until_ok(&self, path: &str) -> Answer {
        repeat(path, is_ok, || self.http().get(path))
    }

    pub fn put_until_ok(&self, path: &str, body: impl AsRef<[u8]>) -> Answer {
        repeat(path, is_ok, || self.http().put(path, body.as_ref()))
    }

    pub fn put_until_true(&self, path: &str, body: impl AsRef<[u8]>) -> Answer {
        repeat(path, Answer::is_true, || {
            self.http().put(path, body.as_ref())
        })
    }

    /// Writes what may be written twice: again if the leader was lost, or an election outlasted the request.
    /// A test of several servers that injects no fault must therefore compare [`Self::term`] at its end.
    pub fn put_through_elections(&self, path: &str, value: &[u8]) {
        wait_for(path, || {
            let answer = self.put_any(path, value);
            let text = answer.text();
            let is_election =
                text.contains("leadership lost") || text.contains("No cluster leader");
            check(!is_election, || text.clone())?;
            assert!(answer.is_true(), "{path}: {} {text}", answer.status);
            Ok(())
        });
    }

    /// The document at `path`, if the server answers with 200.
    pub fn document(&self, path: &str) -> Result<Value, String> {
        let document = self.http().document("GET", path, &Value::Null);
        document.map_err(|why| format!("{}: {why}", self.name))
    }
}

/// Repeats `request` until its answer has this status, and a body that contains `text`.
pub fn until(status: u16, text: &str, request: impl Fn() -> Answer) -> Answer {
    let holds = |answer: &Answer| answer.status == status && answer.text().contains(text);
    repeat(&format!("{status} {text}"), holds, || Ok(request()))
}

/// Repeats `request` until it gets an answer that `holds`.
pub fn repeat(
    what: &str,
    holds: impl Fn(&Answer) -> bool,
    mut request: impl FnMut() -> Result<Answer, NoAnswer>,
) -> Answer {
    wait_for(what, || {
        let answer = request().map_err(|why| format!("{why:?}"))?;
        check(holds(&answer), || answer.to_string())?;
        Ok(answer)
    })
}

#[track_caller]
fn require(path: &str, holds: fn(&Answer) -> bool, answer: Answer) -> Answer {
    assert!(holds(&answer), "{path}: {answer}");
    answer
}

fn is_ok(answer: &Answer) -> bool {
    answer.status == 200
}
