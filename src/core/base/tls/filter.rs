//! Rejects certificates that a trusted CA has signed, but that the operator does not want.
//!
//! The verifiers apply a [`CertificateFilter`] after they have checked the signatures:
//!
//! 1. No certificate in the chain may be on the revocation list (CRL).
//! 2. If the operator has listed allowed names, the leaf must have one of them.
//!
//! As in etcd, only the serial numbers in a CRL count. The operator vouches for the file, so its
//! signature is not checked, and a CRL that is overdue for an update still applies. Every handshake
//! checks the file for changes, so handshakes must run on a thread that may block. Open
//! connections are checked against [`CertificateFilter::next_revocations`].

use std::future::pending;
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_io::Timer;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};

use super::files::read_revoked_serials;
use super::x509::{SerialNumber, serial_number};
use super::{ChainFilter, FIXED_CLOCK, Reloadable, Subject, TlsFileError};
use crate::blocking::unblock;

/// How long a revoked certificate can keep a connection. A check usually costs one `stat`.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The settings of a [`CertificateFilter`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateRules {
    pub crl_file: Option<PathBuf>,
    pub allowed_names: AllowedNames,
}

/// The names of which a certificate must have at least one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AllowedNames {
    #[default]
    Any,
    CommonNames(Vec<String>),
    /// Host names and IP addresses, which are compared with the subject alternative names.
    Hosts(Vec<ServerName<'static>>),
}

/// The content of a revocation list at one time.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Revocations(Arc<Vec<SerialNumber>>);

impl Revocations {
    /// Fails if one of the certificates is revoked or unreadable.
    pub fn check(&self, certificates: &[CertificateDer<'_>]) -> Result<(), CertificateError> {
        for certificate in certificates {
            let serial = serial_number(certificate).ok_or(CertificateError::BadEncoding)?;
            if self.0.contains(&serial) {
                return Err(CertificateError::Revoked);
            }
        }
        Ok(())
    }
}

type RevocationList = Reloadable<Revocations>;

/// Enforces [`CertificateRules`]. The default accepts every certificate.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("CertificateFilter")]
pub struct CertificateFilter {
    revoked: Option<Arc<Mutex<RevocationList>>>,
    allowed_names: AllowedNames,
}

impl CertificateFilter {
    pub fn load(rules: &CertificateRules) -> Result<CertificateFilter, TlsFileError> {
        let revoked = match &rules.crl_file {
            Some(path) => Some(Arc::new(Mutex::new(load_revocation_list(path)?))),
            None => None,
        };
        Ok(CertificateFilter { revoked, allowed_names: rules.allowed_names.clone() })
    }

    pub fn has_revocation_list(&self) -> bool {
        self.revoked.is_some()
    }

    /// Returns the current revocations after `RECHECK_INTERVAL`. Never returns if there is no list.
    pub async fn next_revocations(&self) -> Revocations {
        let Some(list) = self.revoked.clone() else { return pending().await };

        Timer::after(RECHECK_INTERVAL).await;
        unblock(move || list.lock().unwrap_or_else(PoisonError::into_inner).current()).await
    }

    fn has_allowed_name(&self, leaf: &CertificateDer<'_>) -> bool {
        match &self.allowed_names {
            AllowedNames::Any => true,
            AllowedNames::CommonNames(names) => {
                Subject::parse(leaf).is_some_and(|subject| names.contains(&subject.common_name))
            }
            AllowedNames::Hosts(hosts) => {
                let Ok(parsed) = ParsedCertificate::try_from(leaf) else { return false };
                hosts.iter().any(|host| verify_server_name(&parsed, host).is_ok())
            }
        }
    }
}

impl ChainFilter for CertificateFilter {
    /// Fails with `Revoked`, or with `ApplicationVerificationFailure` if no name is allowed.
    fn check(&self, leaf: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        if let Some(list) = &self.revoked {
            let revoked = list.lock().unwrap_or_else(PoisonError::into_inner).current();
            revoked.check(chain)?;
            revoked.check(slice::from_ref(leaf))?;
        }

        if !self.has_allowed_name(leaf) {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(())
    }
}

fn load_revocation_list(path: &Path) -> Result<RevocationList, TlsFileError> {
    let file = path.to_owned();
    let load = move || {
        let serials = read_revoked_serials(&file)?;
        Ok((Revocations(Arc::new(serials)), None))
    };
    Reloadable::load("certificate revocations", vec![path.to_owned()], FIXED_CLOCK, load)
}
