//! Verifies a peer's certificate against a trust store.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    Side, SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity, VerifiedPath};

use crate::certificate::{Certificate, quoted};
use crate::legacy;
use crate::properties::{self, Properties};

/// Java's limit, the leaf included.
const CHAIN_LENGTH_MAX: usize = 10;
/// Longer lists of trusted subjects are not sent: Java rejects handshake messages over 32 KiB.
const HINT_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Verifier {
    /// A peer may present any of these itself.
    trusted: Vec<CertificateDer<'static>>,
    /// Those that may also issue certificates.
    authorities: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    verifies_host_names: bool,
    requires_certificate: bool,
}

impl Verifier {
    pub(crate) fn new(properties: &Properties, trusted: Vec<CertificateDer<'static>>) -> Self {
        let (mut authorities, mut hints) = (Vec::new(), Vec::<DistinguishedName>::new());
        for der in &trusted {
            let Ok(certificate) = Certificate::parse(der) else { continue };
            hints.push(certificate.subject().as_raw().to_vec().into());
            let is_self_issued = certificate.subject() == certificate.issuer();
            if certificate.is_ca() || (certificate.is_version_1() && is_self_issued) {
                authorities.push(der.clone());
            }
        }
        if hints.iter().map(|hint| hint.as_ref().len()).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        Self {
            trusted,
            authorities,
            roots,
            hints,
            algorithms: properties::provider(properties).signature_verification_algorithms,
            verifies_host_names: properties::verifies_host_names(properties),
            requires_certificate: properties::is(properties, "ssl.client.auth", "required"),
        }
    }

    /// Verifies the chain that `side` presented. Returns whether name constraints apply to it.
    pub(crate) fn verify_chain(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<bool, String> {
        let leaf = Certificate::parse(der)?;
        leaf.check_validity(now)?;
        if self.trusted.contains(der) {
            return Ok(false);
        }
        if intermediates.len() >= CHAIN_LENGTH_MAX {
            return Err(format!("{leaf} has a chain longer than {CHAIN_LENGTH_MAX}"));
        }
        let verified = if leaf.is_version_1() || leaf.is_ca() {
            let (intermediates, roots) = (parse_all(intermediates), parse_all(&self.authorities));
            let verified = legacy::verify(&leaf, &intermediates, &roots, side, now);
            verified.map(|()| false).map_err(|error| error.to_string())
        } else {
            self.verify_path(der, intermediates, side, now).map_err(|error| error.to_string())
        };
        verified.map_err(|cause| {
            format!("{leaf}, issued by {}, is not trusted: {cause:.200}", quoted(leaf.issuer()))
        })
    }

    fn verify_path(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<bool, webpki::Error> {
        let usage = match side {
            Side::Server => KeyUsage::server_auth(),
            Side::Client => KeyUsage::client_auth(),
        };
        let (algorithms, roots) = (self.algorithms.all, &self.roots.roots);
        let leaf = EndEntityCert::try_from(leaf)?;
        let path = leaf.verify_for_usage(
            algorithms,
            roots,
            intermediates,
            now,
            usage,
            None,
            Some(&check_key_usage),
        )?;
        let is_unconstrained = |der: &CertificateDer<'_>| {
            Certificate::parse(der).is_ok_and(|issuer| !issuer.constrains_names())
        };
        Ok(path.anchor().name_constraints.is_some() || !intermediates.iter().all(is_unconstrained))
    }

    /// rustls's function parses the certificate, which fails for version 1.
    fn verify_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|it| key.verify_signature(*it, message, signed.signature()).is_ok()) {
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
            self.verify_tls12(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = public_key(certificate)?;
            verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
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
        let is_constrained =
            self.verify_chain(leaf, intermediates, Side::Server, now).map_err(rejected)?;
        let leaf = Certificate::parse(leaf).map_err(rejected)?;
        // webpki does not apply name constraints to the common name.
        if self.verifies_host_names && !leaf.matches_host(host, !is_constrained) {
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
        self.verify_chain(leaf, intermediates, Side::Client, now).map_err(rejected)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

/// webpki ignores the key usage of issuers. Java does not.
fn check_key_usage(path: &VerifiedPath<'_>) -> Result<(), webpki::Error> {
    let signs = |der: &[u8]| Certificate::parse(der).is_ok_and(|it| it.may_sign_certificates());
    let all_sign = path.intermediate_certificates().all(|issuer| signs(&issuer.der()));
    all_sign.then_some(()).ok_or(webpki::Error::EndEntityUsedAsCa)
}

fn parse_all<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<Certificate<'a>> {
    certificates.iter().filter_map(|der| Certificate::parse(der).ok()).collect()
}

fn public_key(certificate: &[u8]) -> Result<SubjectPublicKeyInfoDer<'_>, Error> {
    Ok(Certificate::parse(certificate).map_err(rejected)?.subject_pki.raw.into())
}

fn rejected(message: String) -> Error {
    let error: Box<dyn std::error::Error + Send + Sync> = message.into();
    CertificateError::Other(OtherError(Arc::from(error))).into()
}
