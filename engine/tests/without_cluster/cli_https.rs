//! Tests of the command line over HTTPS, through a TLS proxy in front of a server.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
};

use curia_testing::Server;
use tempfile::TempDir;

use crate::{
    tls_support::{certified, proxy},
    without_cluster::cli_kv::{Outcome, curia_with},
};

/// Writes a file, and names it.
fn file(dir: &TempDir, name: &str, text: &str) -> String {
    let path = dir.path().join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Reads a key that is not there: whoever hears so has reached the server.
fn ask(env: &[(&str, &str)], flags: &[&str]) -> Outcome {
    curia_with(env, "", &[&["kv", "get"][..], flags, &["a"]].concat())
}

#[track_caller]
fn reaches(outcome: &Outcome) {
    assert_eq!(outcome.err.trim_end(), "Error! No key exists at: a");
}

#[track_caller]
fn fails(outcome: &Outcome, part: &str) {
    assert!(!outcome.ok && outcome.err.contains(part), "{}", outcome.err);
}

/// A server behind a TLS proxy is reached at `https://` with `-ca-file`, `CONSUL_CACERT` and the
/// like.
#[test]
fn a_server_is_reached_if_its_ca_is_trusted() {
    let (server, dir) = (Server::start(), TempDir::new().unwrap());
    let (pem, key, certificate) = certified("127.0.0.1");
    let address = proxy(&key, &certificate, None, server.address).to_string();
    let url = format!("https://{address}");
    let authority = file(&dir, "authorities/one.pem", &pem);
    let authorities = dir.path().join("authorities").display().to_string();
    // The machine believes somebody else.
    let stranger = file(&dir, "stranger.pem", &certified("127.0.0.1").0);
    let machine = ("SSL_CERT_FILE", &*stranger);

    reaches(&ask(
        &[machine],
        &["-http-addr", &url, "-ca-file", &authority],
    ));
    reaches(&ask(
        &[machine],
        &["-http-addr", &url, "-ca-path", &authorities],
    ));
    let (at, ssl) = (("CONSUL_HTTP_ADDR", &*address), ("CONSUL_HTTP_SSL", "true"));
    reaches(&ask(
        &[machine, at, ssl, ("CONSUL_CACERT", &authority)],
        &[],
    ));
    reaches(&ask(
        &[machine, at, ssl, ("CONSUL_CAPATH", &authorities)],
        &[],
    ));
    reaches(&ask(
        &[machine, at, ssl, ("CONSUL_HTTP_SSL_VERIFY", "false")],
        &[],
    ));
    reaches(&ask(&[("SSL_CERT_FILE", &authority), at, ssl], &[]));
    fails(
        &ask(&[machine, at, ssl], &[]),
        "with -ca-file (CONSUL_CACERT)",
    );

    let flags = ["-http-addr", &*url, "-ca-file", &*authority];
    let put = curia_with(
        &[],
        "",
        &[&["kv", "put"][..], &flags, &["b", "blue"]].concat(),
    );
    assert_eq!(put.out, "Success! Data written to: b\n", "{}", put.err);
    let watch = ["watch", "-type=key", "-key=b"];
    let seen = curia_with(&[], "", &[&watch[..], &flags].concat());
    assert!(
        seen.out.contains("\"Ymx1ZQ==\""),
        "{}{}",
        seen.out,
        seen.err
    );

    let plain = format!("https://{}", server.address);
    let reported = ask(
        &[("CONSUL_HTTP_SSL_VERIFY", "false")],
        &["-http-addr", &plain],
    );
    fails(&reported, "use http://HOST:PORT");
}

/// `-client-cert` and `-tls-server-name` take effect.
#[test]
fn either_end_shows_the_certificate_that_the_other_wants() {
    let (server, dir) = (Server::start(), TempDir::new().unwrap());
    let (pem, key, certificate) = certified("web.example");
    let (clients, my_key, mine) = certified("me.example");
    let address = proxy(&key, &certificate, Some(&clients), server.address);
    let url = format!("https://{address}");
    let authority = file(&dir, "authority.pem", &pem);
    let mine = file(&dir, "mine.pem", &mine.pem());
    let my_key = file(&dir, "mine.key", &my_key.serialize_pem());

    let at = ["-http-addr", &*url, "-ca-file", &*authority];
    let named = ["-tls-server-name", "web.example"];
    let known = ["-client-cert", &*mine, "-client-key", &*my_key];
    reaches(&ask(&[], &[&at[..], &named, &known].concat()));
    let environment = [
        ("CONSUL_TLS_SERVER_NAME", "web.example:8501"),
        ("CONSUL_CLIENT_CERT", &*mine),
        ("CONSUL_CLIENT_KEY", &*my_key),
    ];
    reaches(&ask(&environment, &at));
    let nameless = ask(&[], &[&at[..], &known].concat());
    fails(&nameless, "with -tls-server-name (CONSUL_TLS_SERVER_NAME)");
    let unknown = ask(&[], &[&at[..], &named].concat());
    fails(&unknown, &url);
}

/// Redirects are not followed. A redirect to a proxy's login page would leak the token and turn a
/// DELETE into a GET, and the page's 200 would be reported as a successful deletion.
#[test]
fn a_redirect_is_not_followed() {
    let listen = || TcpListener::bind("127.0.0.1:0").unwrap();
    let (proxy, login) = (listen(), listen());
    let address = proxy.local_addr().unwrap().to_string();
    let page = format!("http://{}/login", login.local_addr().unwrap());
    let answer = format!("HTTP/1.1 302 Found\r\nLocation: {page}\r\nContent-Length: 0\r\n\r\n");
    let asked = thread::spawn(move || {
        let (mut stream, _) = proxy.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        stream.write_all(answer.as_bytes()).unwrap();
        request
    });
    let id = "0191f3ab-00ff-4c2d-9e7a-0123456789ab";
    let delete = ["acl", "token", "delete", "-accessor-id", id];
    let env = [
        ("CONSUL_HTTP_ADDR", &*address),
        ("CONSUL_HTTP_TOKEN", "secret"),
    ];
    fails(&curia_with(&env, "", &delete), &page);
    let request = asked.join().unwrap();
    assert_eq!(request[0], format!("DELETE /v1/acl/token/{id} HTTP/1.1"));
    login.set_nonblocking(true).unwrap();
    assert!(login.accept().is_err(), "somebody went there");
}
