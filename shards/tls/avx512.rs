//! The cipher suites of aws-lc, for the processors on which they beat ring's (decision 0112).

use rustls::SupportedCipherSuite;
use rustls::crypto::aws_lc_rs;

/// Whether aws-lc encrypts with AVX-512. Every processor with these three has the others it needs.
pub(crate) fn is_available() -> bool {
    is_x86_feature_detected!("avx512vl")
        && is_x86_feature_detected!("vaes")
        && is_x86_feature_detected!("vpclmulqdq")
}

/// Changes only the implementation of each suite.
pub(crate) fn replace_suites(suites: &mut [SupportedCipherSuite]) {
    for suite in suites {
        let same = aws_lc_rs::ALL_CIPHER_SUITES.iter().find(|it| it.suite() == suite.suite());
        *suite = *same.unwrap_or(suite);
    }
}

#[cfg(test)]
mod tests {
    use rustls::crypto::ring;

    use super::*;

    #[test]
    fn each_suite_keeps_its_place_and_gets_the_other_implementation() {
        let address = |suite: &SupportedCipherSuite| match *suite {
            SupportedCipherSuite::Tls12(it) => std::ptr::from_ref(it).addr(),
            SupportedCipherSuite::Tls13(it) => std::ptr::from_ref(it).addr(),
        };
        let mut suites = ring::ALL_CIPHER_SUITES.to_vec();
        replace_suites(&mut suites);
        for (new, old) in suites.iter().zip(ring::ALL_CIPHER_SUITES) {
            assert!(new.suite() == old.suite() && address(new) != address(old), "{old:?}");
        }
    }
}
