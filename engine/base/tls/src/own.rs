//! Verifies an agent's own certificates as those who connect will, for each use that its settings need.
//!
//! Other agents may trust other CAs, and an expired certificate can be renewed while the agent runs. So only a
//! defect of the leaf itself is fatal.

use rustls::{CertificateError, pki_types::UnixTime};

use crate::{
    chain::{Authorities, Usage},
    defect::{Defect, is_self_issued},
    error::certificate_fault,
    pem::{Certificate, Identity},
    settings::{Endpoint, Settings},
};

/// What is wrong with one of an agent's certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The file, the consequence, the cause and the remedy.
    pub text: String,
    /// Whether agents with the same settings cannot connect to each other, whichever CAs they trust.
    pub is_fatal: bool,
}

impl Settings {
    /// Verifies the certificates of a server or a client agent.
    pub fn verify_own(&self, is_server: bool) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.between_agents(is_server));
        findings.extend(for_programs(&self.https));
        if is_server && !self.verify_outgoing && self.rpc.identity != self.https.identity {
            findings.extend(for_programs(&self.rpc));
        }
        findings
    }

    /// Why a reload must not replace these settings with `new` ones: they would cut the agent off.
    pub fn objection_to(&self, new: &Self, is_server: bool) -> Option<String> {
        let fatal = |it: &Self| it.between_agents(is_server).filter(|it| it.is_fatal);
        let mut reloaded = self.clone();
        reloaded.reload(new);
        Some(fatal(&reloaded).filter(|_| fatal(self).is_none())?.text)
    }

    fn between_agents(&self, is_server: bool) -> Option<Finding> {
        let own = self
            .rpc
            .identity
            .as_ref()
            .filter(|_| self.verify_outgoing)?;
        let fault = |usage| verify(own, &self.rpc.authorities, usage).err();
        // Servers ask for the certificate of the side that dials only with these settings.
        let is_asked = self.rpc.verify_incoming || self.verify_server_hostname;
        let as_server = is_server.then(|| fault(Usage::Server)).flatten();
        let as_client = (is_asked || !is_server).then(|| fault(Usage::Client));
        let faults = [as_client.flatten(), as_server].into_iter().flatten();
        let fault = faults.max_by_key(is_of_leaf)?;
        let (file, is_needed) = (own.file.display(), is_server || is_asked);
        let who = match is_server {
            true => "other agents",
            false => "servers with verify_incoming or verify_server_hostname",
        };
        let text = match fault {
            CertificateError::UnknownIssuer => format!(
                "{file}: no CA in ca_file or ca_path has issued this certificate, so {who} will \
                 refuse it unless they trust other CAs; append the intermediate certificates to \
                 the file, or add its CA"
            ),
            _ => format!(
                "{file}: {who} will refuse this certificate: it {}",
                certificate_fault(&fault)
            ),
        };
        Some(Finding {
            text,
            is_fatal: is_needed && is_of_leaf(&fault),
        })
    }
}

/// For a port whose clients have CAs of their own, and may be less strict than curia.
fn for_programs(endpoint: &Endpoint) -> Option<Finding> {
    let own = endpoint.identity.as_ref()?;
    let self_signed = Some(&own.chain()[0]).filter(|leaf| is_self_issued(leaf));
    let trusted = Vec::from_iter(endpoint.authorities.iter().chain(self_signed).cloned());
    let fault = verify(own, &trusted, Usage::Server).err()?;
    (fault != CertificateError::UnknownIssuer).then(|| Finding {
        text: format!(
            "{}: curia's commands, and perhaps other clients, will refuse this certificate: it {}",
            own.file.display(),
            certificate_fault(&fault)
        ),
        is_fatal: false,
    })
}

fn verify(own: &Identity, trusted: &[Certificate], usage: Usage) -> Result<(), CertificateError> {
    let chain = own.chain();
    Authorities::new(trusted).verify(&chain[0], &chain[1..], usage, UnixTime::now())
}

fn is_of_leaf(fault: &CertificateError) -> bool {
    matches!(
        fault,
        CertificateError::InvalidPurposeContext { .. } | CertificateError::BadEncoding
    ) || Defect::of(fault).is_some_and(|it| it.is_of_leaf)
}
