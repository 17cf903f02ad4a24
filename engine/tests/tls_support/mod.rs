//! Test certificates, and an HTTPS proxy in front of a server.
#![allow(dead_code, reason = "each test binary uses its part")]

use std::{
    io,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use rustls::{
    RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};

/// An authority, and a certificate of it for this name.
pub fn certified(name: &str) -> (String, rcgen::KeyPair, rcgen::Certificate) {
    let authority_key = rcgen::KeyPair::generate().unwrap();
    let mut authority = rcgen::CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let pem = authority.self_signed(&authority_key).unwrap().pem();
    let issuer = rcgen::Issuer::new(authority, authority_key);
    let key = rcgen::KeyPair::generate().unwrap();
    let service = rcgen::CertificateParams::new(vec![name.to_owned()]).unwrap();
    let certificate = service.signed_by(&key, &issuer).unwrap();
    (pem, key, certificate)
}

/// Speaks HTTPS for the server at `to` as whoever holds this certificate; its address. Without one of the
/// authority `clients`, if that is given, nobody is served.
pub fn proxy(
    key: &rcgen::KeyPair,
    certificate: &rcgen::Certificate,
    clients: Option<&str>,
    to: SocketAddr,
) -> SocketAddr {
    let provider = provider();
    let config = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .unwrap();
    let config = match clients {
        None => config.with_no_client_auth(),
        Some(authority) => {
            let authority = CertificateDer::from_pem_slice(authority.as_bytes()).unwrap();
            let mut roots = RootCertStore::empty();
            roots.add(authority).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            config.with_client_cert_verifier(verifier.build().unwrap())
        }
    };
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let config = config.with_single_cert(vec![certificate.der().clone()], key.into());
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let tls = ServerConnection::new(Arc::clone(&config)).unwrap();
            // One that does not believe us, or whom we do not believe, goes away.
            thread::spawn(move || pass_on(StreamOwned::new(tls, socket), to));
        }
    });
    address
}

/// Passes on a request and its answer, the last of the connection.
fn pass_on(client: StreamOwned<ServerConnection, TcpStream>, to: SocketAddr) -> io::Result<()> {
    let mut client = BufReader::new(client);
    let (mut head, mut body_bytes) = (String::new(), 0);
    loop {
        let mut line = String::new();
        if client.read_line(&mut line)? == 0 {
            return Ok(());
        }
        if line == "\r\n" {
            break;
        }
        if let Some(length) = line.to_lowercase().strip_prefix("content-length:") {
            body_bytes = length.trim().parse().unwrap();
        }
        head.push_str(&line);
    }
    let mut body = vec![0; body_bytes];
    client.read_exact(&mut body)?;
    let mut server = TcpStream::connect(to)?;
    write!(server, "{head}Connection: close\r\n\r\n")?;
    server.write_all(&body)?;
    let mut client = client.into_inner();
    io::copy(&mut server, &mut client)?;
    client.conn.send_close_notify();
    client.flush()
}

/// The cryptography that the agents use.
#[expect(deprecated)]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
