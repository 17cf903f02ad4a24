//! Asks a server's DNS interface with `dig`. A test first checks `curia_testing::lacks(Tool::Dig)`.

use std::process::Command;

use super::{check, server::Server, wait_for};

/// A response, as `dig` prints it. Records are sorted, with single spaces and without their class.
#[derive(Debug)]
pub struct Response {
    pub status: String,
    pub answers: Vec<String>,
    pub authorities: Vec<String>,
    pub additionals: Vec<String>,
    /// All of the output.
    pub text: String,
}

impl Response {
    /// The data of each answer, without its name, TTL and type.
    pub fn data(&self) -> Vec<&str> {
        let data = self.answers.iter().map(|it| it.splitn(4, ' ').last());
        data.flatten().collect()
    }

    pub fn has_flag(&self, flag: &str) -> bool {
        let flags = self.text.split(";; flags:").nth(1).unwrap_or_default();
        let flags = flags.split(';').next().unwrap_or_default();
        flags.split(' ').any(|it| it == flag)
    }
}

/// Asks port 8600 of `server`. `question` holds the arguments of `dig`, separated by spaces.
pub fn dig(server: &Server, question: &str) -> Response {
    let output = Command::new("dig")
        .args(["-r", "-p", "8600", "+tries=1", "+timeout=30", "+noidnout"])
        .arg(format!("@{}", server.ip))
        .args(question.split(' '))
        .output()
        .expect("dig is installed");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let section = |name: &str| {
        let rest = text.split(&format!(";; {name} SECTION:\n")).nth(1);
        let lines = rest.unwrap_or_default().lines();
        let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
        let mut records: Vec<String> = (lines.take_while(|line| !line.is_empty()))
            .map(|line| words(line).replacen(" IN ", " ", 1))
            .collect();
        records.sort();
        records
    };
    let status = text.split("status: ").nth(1).unwrap_or_default();
    Response {
        status: status.split(',').next().unwrap_or_default().to_owned(),
        answers: section("ANSWER"),
        authorities: section("AUTHORITY"),
        additionals: section("ADDITIONAL"),
        text,
    }
}

/// Waits until the response has this status and answers with this data.
pub fn wait_for_dns(server: &Server, question: &str, status: &str, data: &[&str]) -> Response {
    wait_for(&format!("{question} at {}", server.name), || {
        let response = dig(server, question);
        let is_expected = response.status == status && response.data() == data;
        check(is_expected, || response.text.clone()).map(|()| response)
    })
}
