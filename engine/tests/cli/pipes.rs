//! Tests of archives on standard input and output.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
};

use crate::cli_support::{Dev, Outcome, finish, finish_on_terminal, shell};

fn run(dev: &Dev, script: &str) -> Outcome {
    let mut command = shell(dev.dir(), script);
    command.env("CONSUL_HTTP_ADDR", dev.address());
    finish(command, "")
}

#[test]
fn an_archive_passes_through_pipes_and_a_truncated_one_restores_nothing() {
    let dev = Dev::start();
    let saved = run(
        &dev,
        "curia kv put db 1; curia kv put db_password 1; curia snapshot save - | cat >piped",
    );
    assert!(saved.err.starts_with("Saved and verified"), "{saved:?}");
    run(&dev, "cat piped | curia snapshot inspect -").has(0, "KVS");
    run(&dev, "curia kv put db 2; curia kv put db_password 2").has(0, "Success");
    for command in [
        "snapshot restore -",
        "snapshot inspect -",
        "kv restore -overwrite - db",
    ] {
        for cut in ["-c 100", "-c -1"] {
            run(&dev, &format!("head {cut} piped | curia {command}")).has(1, "Error");
        }
    }
    run(&dev, "curia snapshot restore - </dev/null").has(1, "standard input is empty");
    let values = || ["db", "db_password"].map(|key| dev.value(key).unwrap());
    assert_eq!(values(), ["2", "2"]);
    run(&dev, "cat piped | curia kv restore -overwrite -exact - db").has(0, "Restored key");
    assert_eq!(values(), ["1", "2"]);
    run(&dev, "cat piped | curia snapshot restore -").has(0, "Restored snapshot");
    assert_eq!(values(), ["1", "1"]);
}

#[test]
fn a_download_that_breaks_off_after_a_pause_names_the_reader() {
    let dev = Dev::start();
    let fill = "head -c 400000 /dev/urandom | curia kv put big -; curia snapshot save whole";
    run(&dev, fill).has(0, "Saved");
    let archive = fs::read(dev.dir().join("whole")).unwrap();
    // A real agent would close the connection only after 30 s.
    let agent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = agent.local_addr().unwrap();
    thread::spawn(move || {
        let (mut stream, _) = agent.accept().unwrap();
        BufReader::new(&stream)
            .lines()
            .find(|line| line.as_ref().unwrap().is_empty());
        let bytes = archive.len();
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {bytes}\r\n\r\n").unwrap();
        stream.write_all(&archive[..bytes / 2]).unwrap();
    });
    let save =
        format!("curia snapshot save -http-addr={address} - | (head -c 1; sleep 3; cat) >part");
    run(&dev, &save).has(1, "the reader of the output had paused for");
}

#[test]
fn a_link_to_standard_output_and_a_named_pipe_get_the_archive_and_stay() {
    let dev = Dev::start();
    for script in [
        "ln -s /proc/self/fd/1 link; curia snapshot save link | curia snapshot inspect -; test -L link",
        "curia snapshot save link >file; test -L link; curia snapshot inspect file",
        "mkfifo fifo; curia snapshot inspect fifo & curia snapshot save fifo; wait $!; test -p fifo",
    ] {
        run(&dev, script).has(0, "Total");
    }
    run(&dev, "curia snapshot save - >/dev/full").has(1, "No space left");
}

#[test]
fn a_terminal_and_a_file_named_like_the_stream_are_refused() {
    let dev = Dev::start();
    let commands = [
        "snapshot save -",
        "snapshot restore -",
        "snapshot inspect -",
        "kv restore - a",
    ];
    for command in commands {
        finish_on_terminal(dev.command(&Vec::from_iter(command.split(' ')))).has(1, "terminal");
    }
    run(&dev, "curia snapshot save ./-").has(0, "Saved");
    for command in commands {
        run(&dev, &format!("curia {command}")).has(1, "write ./- for the file");
    }
}

#[test]
fn kv_restore_names_what_it_got_instead_of_an_archive() {
    let dev = Dev::start();
    run(
        &dev,
        "curia kv put a 1; curia kv export >export; touch empty",
    )
    .has(0, "Success");
    for (file, why) in [
        ("export", "`curia kv import`"),
        ("empty", "is empty"),
        (".", "is a directory"),
    ] {
        run(&dev, &format!("curia kv restore {file} a")).has(1, why);
    }
}
