//! The verifier of every TLS peer: clients, other nodes and identity providers.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, Side,
    SignatureScheme,
};

use crate::certificate::Certificate;
use crate::properties::{self, Properties};
use crate::signature::Scheme;
use crate::trust::Trust;

/// Longer lists of trusted subjects are not sent: Java rejects handshake messages over 32 KiB.
const HINT_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Verifier {
    trust: Arc<Trust>,
    hints: Vec<DistinguishedName>,
    schemes: Vec<Scheme>,
    verifies_host_names: bool,
    requires_certificate: bool,
}

impl Verifier {
    pub(crate) fn new(properties: &Properties, trust: Arc<Trust>, schemes: Vec<Scheme>) -> Self {
        let subjects = trust.certificates.iter().filter_map(|it| it.subject_name().to_der().ok());
        let mut hints: Vec<DistinguishedName> = subjects.map(Into::into).collect();
        if hints.iter().map(|hint| hint.as_ref().len()).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }
        Self {
            trust,
            hints,
            schemes,
            verifies_host_names: properties::verifies_host_names(properties),
            requires_certificate: properties::is(properties, "ssl.client.auth", "required"),
        }
    }

    fn verify_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
        is_tls12: bool,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = Certificate::parse(certificate).map_err(rejected)?.public_key();
        let key = key.map_err(|_| CertificateError::BadEncoding)?;
        let scheme = self.schemes.iter().find(|scheme| scheme.id == signed.scheme);
        if scheme.is_some_and(|it| it.verifies(&key, message, signed.signature(), is_tls12)) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }
}

/// The methods that both of rustls's verifier traits have.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verify_signature(message, certificate, signed, true)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verify_signature(message, certificate, signed, false)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.schemes.iter().map(|scheme| scheme.id).collect()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let leaf = Certificate::parse(leaf).map_err(rejected)?;
        let issuers =
            self.trust.verify(&leaf, intermediates, Side::Server, now).map_err(rejected)?;
        if self.verifies_host_names && !leaf.matches_host(host, &issuers) {
            return Err(rejected(format!(
                "{leaf} is not valid for the host {} (ssl.endpoint.identification.algorithm)",
                host.to_str()
            )));
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let leaf = Certificate::parse(leaf).map_err(rejected)?;
        self.trust.verify(&leaf, intermediates, Side::Client, now).map_err(rejected)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

fn rejected(message: String) -> Error {
    let error: Box<dyn std::error::Error + Send + Sync> = message.into();
    CertificateError::Other(OtherError(Arc::from(error))).into()
}
