//! Creates the cluster's certificate authority (CA), and uses it to certify the keys of new
//! members.
//!
//! The first board creates the CA. Voters hold its private key, the *CA key*, so that any voter can
//! admit a board. Learners have only the CA's certificate.

use smol::lock::MutexGuardArc;
use solder_base::blocking::unblock;
use solder_base::signal::within;
use solder_base::types::{Bytes, NodeId};
use solder_peer::{IdentityError, PeerListener, Tls, TlsIdentity};

use super::{CertificateError, Certificates};

/// A new member's certificate, and that of the CA that has signed it.
pub(crate) struct IssuedCertificate {
    pub(crate) ca: Bytes,
    pub(crate) certificate: Bytes,
}

impl Certificates {
    /// Creates this board's keys and a CA, and serves peers with them on `listeners`. The guard
    /// from `lock_keys` is held until the keys are on disk, even if this future is dropped.
    pub(crate) async fn create_ca(
        &self,
        key_guard: MutexGuardArc<()>,
        listeners: Vec<PeerListener>,
    ) -> Result<(), CertificateError> {
        let dir = self.engine.dir.tls_dir();
        let hardware = self.engine.options().hardware.clone();
        let on_keys_created = self.engine.options().membership.on_keys_created;

        let created = unblock(move || {
            let mut tls = TlsIdentity::open_or_create(&dir)?;
            if let Some(on_keys_created) = on_keys_created {
                on_keys_created(&dir, &hardware);
            }
            tls.found_cluster()?;
            Ok::<_, IdentityError>((tls, key_guard))
        });
        let (tls, _key_guard) = created.await?;

        let peer_tls = Tls::Board(self.engine.dir.tls_dir());
        let listening =
            self.engine.connections.with_peers(|peers| peers.listen(listeners, Some(peer_tls)))?;
        listening?;
        self.set_board_tls(tls);
        Ok(())
    }

    /// Certifies a new member's key on another thread, because signing is slow on a small board.
    pub(crate) async fn issue_certificate(
        &self,
        public_key: Bytes,
        member: NodeId,
    ) -> Result<IssuedCertificate, CertificateError> {
        let tls = self.board_tls().map_err(|_| CertificateError::CannotIssue)?;
        let issue = move || {
            let ca = tls.ca().ok_or(CertificateError::CannotIssue)?;
            let certificate =
                tls.issue_certificate(&public_key, member).map_err(CertificateError::Signing)?;
            Ok(IssuedCertificate { ca, certificate })
        };
        unblock(issue).await
    }

    /// Checks that this board or a reachable voter can sign certificates. A voter that lacks the CA
    /// key fetches it from another voter.
    pub(crate) async fn check_signer(&self) -> Result<(), CertificateError> {
        if self.has_lost_certificates() {
            return Err(CertificateError::LostCertificates);
        }
        if self.has_ca_key() {
            return Ok(());
        }

        let request = async {
            if self.is_voter_without_ca_key() {
                self.fetch_ca_key(None).await
            } else {
                self.probe_signer().await
            }
        };
        let timeout = self.engine.timing().request_timeout;
        within(timeout, request).await.ok_or(CertificateError::Timeout)?
    }

    /// Checks that a voter can sign, by requesting a certificate and discarding it. Learners do
    /// this because they never receive the CA key.
    async fn probe_signer(&self) -> Result<(), CertificateError> {
        let key = self.board_tls.borrow().as_ref().map(TlsIdentity::public_key);
        let key = key.ok_or(CertificateError::NoKeys)?;

        let request = self.engine.connections.with_peers(|peers| peers.request_certificate(key))?;
        request.await?;
        Ok(())
    }

    /// Checks whether `proof` was made with the key of this cluster's newest CA
    /// (`CaBackup::proof`). Returns `None` if this member does not have the key.
    pub fn verify_ca_proof(&self, proof: &[u8]) -> Option<bool> {
        if self.awaits_https_ca() {
            return None;
        }

        let cluster = self.engine.identity().cluster;
        self.board_tls.borrow().as_ref().and_then(|tls| tls.verify_ca_proof(cluster, proof))
    }
}
