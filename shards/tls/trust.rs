//! Decides whether a certificate chain is trusted. OpenSSL validates the path, and this module
//! selects its inputs so that the result is Java's.

use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509KeyUsage, X509StoreContext, X509VerifyResult};
use rustls::Side;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::certificate::Certificate;
use crate::disabled::Disabled;
use crate::java::SystemProperties;
use crate::names::is_dns_name;
use crate::signature::KeyType;

/// Java's default limit, the leaf included.
pub(crate) const CHAIN_LENGTH_MAX: usize = 10;
/// OpenSSL's level for 112 bits of security: RSA from 2048 bits, and no SHA-1 or MD5.
const SECURITY_LEVEL: i32 = 2;
/// `X509_V_ERR_NO_EXPLICIT_POLICY`.
const NO_EXPLICIT_POLICY: i32 = 43;

#[derive(Debug)]
pub(crate) struct Trust {
    /// A peer may present any of these itself. The authorities among them may also issue.
    pub(crate) certificates: Vec<Certificate>,
    disabled: Disabled,
    /// The chain length limits for clients and for servers.
    lengths_max: [usize; 2],
}

impl Trust {
    pub(crate) fn new(
        certificates: Vec<Certificate>,
        java: &SystemProperties,
    ) -> Result<Self, String> {
        let length_max = |local: &str| {
            let own = format!("jdk.tls.{local}.maxInboundCertificateChainLength");
            let set = java.get(&own).or(java.get("jdk.tls.maxCertificateChainLength"));
            set.and_then(|it| it.parse().ok()).unwrap_or(CHAIN_LENGTH_MAX)
        };
        let lists = ["jdk.tls.disabledAlgorithms", "jdk.certpath.disabledAlgorithms"];
        let disabled = Disabled::read(java, &lists)?;
        Ok(Self { certificates, disabled, lengths_max: ["server", "client"].map(length_max) })
    }

    /// Verifies the chain that `side` presented. Returns its issuers, up to the trusted one.
    pub(crate) fn verify(
        &self,
        leaf: &Certificate,
        intermediates: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<Vec<Certificate>, String> {
        leaf.check_validity(now)?;
        self.check_key(leaf)?;
        // As in Java, the extensions of a certificate that is itself trusted do not matter.
        if self.certificates.iter().any(|trusted| trusted.der == leaf.der) {
            return Ok(Vec::new());
        }
        let [of_client, of_server] = self.lengths_max;
        let length_max = if side == Side::Client { of_client } else { of_server };
        if intermediates.len() >= length_max {
            return Err(format!("{leaf} has a chain longer than {length_max}"));
        }
        let issuers = self.find_path(leaf, intermediates, now).map_err(|cause| {
            format!("{leaf}, issued by {}, is not trusted: {cause}", leaf.issuer().quoted())
        })?;
        leaf.check_usage(side)?;
        Ok(issuers)
    }

    /// The reason for each trusted certificate that cannot admit any peer.
    pub(crate) fn unusable(&self, now: UnixTime) -> Vec<String> {
        let check = |it: &Certificate| {
            if !it.is_authority() {
                return it.check_validity(now).and_then(|()| self.check_key(it));
            }
            if !it.allows(X509KeyUsage::KEY_CERT_SIGN) {
                return Err(format!("the key usage of {it} does not allow it to be an issuer"));
            }
            let checked = validate(it, &[], it).and_then(|_| self.disabled.check_key(it));
            checked.map_err(|cause| format!("{it} cannot be an issuer: {cause}"))
        };
        self.certificates.iter().filter_map(|it| check(it).err()).collect()
    }

    fn check_key(&self, leaf: &Certificate) -> Result<(), String> {
        let key = leaf.public_key().map_err(|_| format!("{leaf} has an unknown type of key"))?;
        let checked = KeyType::of(&key).and_then(|_| self.disabled.check_key(leaf));
        checked.map_err(|cause| format!("{leaf}: {cause}"))
    }

    /// OpenSSL tries only one of several CAs with the same name, so each is validated separately.
    fn find_path(
        &self,
        leaf: &Certificate,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Vec<Certificate>, String> {
        let (mut current, mut expired) = (Vec::new(), None);
        for certificate in intermediates.iter().filter_map(|der| Certificate::parse(der).ok()) {
            match certificate.check_validity(now) {
                Ok(()) => current.push(certificate),
                Err(cause) => expired = Some(cause),
            }
        }
        let is_named = |anchor: &&Certificate| {
            current.iter().chain([leaf]).any(|it| it.names_as_issuer(anchor))
        };
        let mut cause = "no CA in the trust store has issued it".to_owned();
        for anchor in self.certificates.iter().filter(is_named).filter(|it| it.is_authority()) {
            let path = validate(leaf, &current, anchor);
            let path = path.or_else(|cause| validate_with_issuers_name(leaf, anchor).ok_or(cause));
            match path.and_then(|issuers| self.check_path(leaf, &issuers).map(|()| issuers)) {
                Ok(issuers) => return Ok(issuers),
                Err(error) => cause = error,
            }
        }
        Err(expired.map_or(cause.clone(), |expired| format!("{cause}, and {expired}")))
    }

    fn check_path(&self, leaf: &Certificate, issuers: &[Certificate]) -> Result<(), String> {
        // OpenSSL 4 applies the constraints to no common name. OpenSSL 3 applies them to one that
        // has a dot, even with underscores, and Java to any DNS name.
        let is_host = |name: &String| {
            is_dns_name(name) || (name.contains('.') && is_dns_name(&name.replace('_', "a")))
        };
        if let Some(name) = leaf.common_name_as_host().filter(is_host)
            && let Some(issuer) = issuers.iter().find(|issuer| !issuer.permits(&name))
        {
            return Err(format!("its common name violates the name constraints of {issuer}"));
        }
        [leaf].into_iter().chain(issuers).zip(issuers).try_for_each(|(signed, issuer)| {
            self.disabled.check_signature(signed).and_then(|()| self.disabled.check_key(issuer))
        })
    }
}

/// Returns the issuers of `leaf`.
fn validate(
    leaf: &Certificate,
    intermediates: &[Certificate],
    anchor: &Certificate,
) -> Result<Vec<Certificate>, String> {
    let run = |flags| {
        run_openssl(leaf, intermediates, anchor, flags).map_err(|_| "a certificate is malformed")
    };
    let result = match run(X509VerifyFlags::POLICY_CHECK)? {
        // The binding cannot declare that any policy is acceptable, so this error is unconditional.
        Err(error) if error.as_raw() == NO_EXPLICIT_POLICY => {
            let issuers = run(X509VerifyFlags::empty())?.ok();
            issuers.filter(|issuers| has_common_policy(leaf, issuers)).ok_or(error)
        }
        result => result,
    };
    result.map_err(|error| error.error_string().to_owned())
}

/// Java does not check the dates of `anchor`, so the caller checks the others.
fn run_openssl(
    leaf: &Certificate,
    intermediates: &[Certificate],
    anchor: &Certificate,
    flags: X509VerifyFlags,
) -> Result<Result<Vec<Certificate>, X509VerifyResult>, ErrorStack> {
    let mut parameters = X509VerifyParam::new()?;
    parameters.set_auth_level(SECURITY_LEVEL);
    parameters
        .set_flags(flags | X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::NO_CHECK_TIME)?;
    let (mut store, mut untrusted) = (X509StoreBuilder::new()?, Stack::new()?);
    store.set_param(&parameters)?;
    store.add_cert((**anchor).clone())?;
    intermediates.iter().try_for_each(|it| untrusted.push((**it).clone()))?;
    X509StoreContext::new()?.init(&store.build(), leaf, &untrusted, |context| {
        if !context.verify_cert()? {
            return Ok(Err(context.error()));
        }
        let issuers = context.chain().into_iter().flatten().skip(1).map(|link| {
            let found = [anchor].into_iter().chain(intermediates).find(|it| ***it == *link);
            found.cloned().ok_or(X509VerifyResult::APPLICATION_VERIFICATION)
        });
        Ok(issuers.collect())
    })
}

/// Whether every intermediate has one of the leaf's policies. Policy mappings are not followed.
fn has_common_policy(leaf: &Certificate, issuers: &[Certificate]) -> bool {
    const ANY_POLICY: &str = "2.5.29.32.0";
    let Some((_anchor, intermediates)) = issuers.split_last() else { return false };
    let allows_any = !intermediates.iter().any(Certificate::inhibits_any_policy);
    let of_intermediates: Vec<_> = intermediates.iter().map(Certificate::policies).collect();
    leaf.policies().iter().filter(|it| allows_any || *it != ANY_POLICY).any(|policy| {
        let covers = |own: &String| own == policy || (allows_any && own == ANY_POLICY);
        of_intermediates.iter().all(|policies| policies.iter().any(covers))
    })
}

/// OpenSSL takes a leaf that has its CA's name and no key identifiers for self-signed. Entering the
/// same values at the prompts of `openssl req` and keytool makes one, and Java accepts it.
fn validate_with_issuers_name(
    leaf: &Certificate,
    anchor: &Certificate,
) -> Option<Vec<Certificate>> {
    let digest = leaf.signature_algorithm().object().nid().signature_algorithms()?.digest;
    let is_valid = leaf.names_as_issuer(leaf)
        && [Nid::SHA256, Nid::SHA384, Nid::SHA512].contains(&digest)
        && anchor.issued(leaf) == X509VerifyResult::OK
        && !anchor.constrains_names()
        && [leaf, anchor].iter().all(|it| validate(it, &[], it).is_ok())
        && leaf.is_signed_by(anchor);
    is_valid.then(|| vec![anchor.clone()])
}
