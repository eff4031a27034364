//! Password-based encryption and integrity of PKCS12 stores (RFC 7292, RFC 8018), on OpenSSL's
//! primitives.

use std::sync::OnceLock;

use openssl::asn1::Asn1Object;
use openssl::hash::{MessageDigest, hash};
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::provider::Provider;
use openssl::sign::Signer;
use openssl::symm::{self, Cipher};
use yasna::{ASN1Result, BERReader};

/// Java's limit. It bounds the time that a corrupt store can take.
const ITERATIONS_MAX: u32 = 5_000_000;
const HMAC_SHA512_224: &str = "1.2.840.113549.2.12";
const HMAC_SHA512_256: &str = "1.2.840.113549.2.13";

/// What the key derivation of PKCS12 produces.
#[derive(Clone, Copy)]
enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// PKCS12 ends a password with a null character, but some programs omit it from an empty one.
#[derive(Clone, Copy)]
pub(super) enum Password<'a> {
    Text(&'a str),
    Absent,
}

/// Data with the object identifier and the encoded parameters of its algorithm.
pub(super) struct Encrypted {
    pub(super) algorithm: String,
    pub(super) parameters: Vec<u8>,
    pub(super) data: Vec<u8>,
}

impl Encrypted {
    /// Reads an `EncryptedPrivateKeyInfo`.
    pub(super) fn read_key(reader: BERReader<'_, '_>) -> ASN1Result<Self> {
        reader.read_sequence(|fields| {
            let (algorithm, parameters) = read_algorithm(fields.next())?;
            Ok(Self { algorithm, parameters, data: fields.next().read_bytes()? })
        })
    }

    /// `None` if the password is wrong.
    pub(super) fn decrypt(&self, password: Password<'_>) -> Result<Option<Vec<u8>>, String> {
        load_legacy_ciphers();
        let derived = match nid(&self.algorithm) {
            Nid::PBES2 => pbes2(&self.parameters, password),
            scheme => pkcs12_scheme(scheme, &self.parameters, password),
        };
        let (cipher, key, iv) =
            derived.ok_or_else(|| format!("unsupported encryption {}", self.algorithm))?;
        let iv = cipher.iv_len().map(|_| iv.as_slice());
        symm::Crypter::new(cipher, symm::Mode::Decrypt, &key, iv).map_err(|_| {
            format!("OpenSSL lacks the cipher of {}; install its legacy provider", self.algorithm)
        })?;
        Ok(symm::decrypt(cipher, &key, iv, &self.data).ok())
    }
}

/// The `MacData` of a store.
pub(super) struct Mac {
    algorithm: String,
    value: Vec<u8>,
    salt: Vec<u8>,
    iterations: u32,
}

impl Mac {
    pub(super) fn read(reader: BERReader<'_, '_>) -> ASN1Result<Self> {
        reader.read_sequence(|fields| {
            let (algorithm, value) = fields
                .next()
                .read_sequence(|it| Ok((read_algorithm(it.next())?.0, it.next().read_bytes()?)))?;
            let salt = fields.next().read_bytes()?;
            let iterations = fields.read_optional(|it| it.read_u32())?.unwrap_or(1);
            Ok(Self { algorithm, value, salt, iterations })
        })
    }

    pub(super) fn matches(&self, content: &[u8], password: Password<'_>) -> Result<bool, String> {
        let compute = || {
            let digest = MessageDigest::from_nid(nid(&self.algorithm))?;
            let derivation = Derivation { digest, salt: &self.salt, iterations: self.iterations };
            let key =
                PKey::hmac(&derivation.derive(password, Purpose::Mac, digest.size())?).ok()?;
            Signer::new(digest, &key).ok()?.sign_oneshot_to_vec(content).ok()
        };
        Ok(compute().ok_or_else(|| format!("unsupported MAC {}", self.algorithm))? == self.value)
    }
}

/// Makes RC2, RC4 and DES available, which Java 8 and OpenSSL 1 use for stores. Without the
/// provider, only such stores fail.
pub(super) fn load_legacy_ciphers() {
    static LEGACY: OnceLock<Option<Provider>> = OnceLock::new();
    LEGACY.get_or_init(|| Provider::try_load(None, "legacy", true).ok());
}

pub(super) fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Reads an `AlgorithmIdentifier`.
pub(super) fn read_algorithm(reader: BERReader<'_, '_>) -> ASN1Result<(String, Vec<u8>)> {
    reader.read_sequence(|fields| {
        let oid = fields.next().read_oid()?.to_string();
        Ok((oid, fields.read_optional(|it| it.read_der())?.unwrap_or_default()))
    })
}

fn nid(oid: &str) -> Nid {
    Asn1Object::from_str(oid).map_or(Nid::UNDEF, |object| object.nid())
}

/// A cipher, its key and its initialization vector.
type Keyed = (Cipher, Vec<u8>, Vec<u8>);

fn pbes2(parameters: &[u8], password: Password<'_>) -> Option<Keyed> {
    let ((function, derivation), (cipher, iv)) = yasna::parse_ber(parameters, |it| {
        it.read_sequence(|it| Ok((read_algorithm(it.next())?, read_algorithm(it.next())?)))
    })
    .ok()?;
    let (salt, iterations, hmac) = yasna::parse_ber(&derivation, |it| {
        it.read_sequence(|fields| {
            let (salt, iterations) = (fields.next().read_bytes()?, fields.next().read_u32()?);
            let _key_length = fields.read_optional(|it| it.read_u32())?;
            Ok((salt, iterations, fields.read_optional(read_algorithm)?.map(|it| it.0)))
        })
    })
    .ok()?;
    let digest = match hmac.as_deref() {
        Some(HMAC_SHA512_224) => "SHA512-224",
        Some(HMAC_SHA512_256) => "SHA512-256",
        Some(hmac) => nid(hmac).long_name().ok()?.strip_prefix("hmacWith")?,
        None => "SHA1",
    };
    let (cipher, digest) = (Cipher::from_nid(nid(&cipher))?, MessageDigest::from_name(digest)?);
    let iv = yasna::parse_ber(&iv, |it| it.read_bytes()).ok()?;
    if nid(&function) != Nid::ID_PBKDF2
        || iterations > ITERATIONS_MAX
        || cipher.iv_len() != Some(iv.len())
    {
        return None;
    }
    let text = if let Password::Text(text) = password { text } else { "" };
    let mut key = vec![0; cipher.key_len()];
    openssl::pkcs5::pbkdf2_hmac(text.as_bytes(), &salt, iterations as usize, digest, &mut key)
        .ok()?;
    Some((cipher, key, iv))
}

fn pkcs12_scheme(scheme: Nid, parameters: &[u8], password: Password<'_>) -> Option<Keyed> {
    let cipher = Cipher::from_nid(match scheme {
        Nid::PBE_WITHSHA1AND3_KEY_TRIPLEDES_CBC => Nid::DES_EDE3_CBC,
        Nid::PBE_WITHSHA1AND2_KEY_TRIPLEDES_CBC => Nid::DES_EDE_CBC,
        Nid::PBE_WITHSHA1AND128BITRC2_CBC => Nid::RC2_CBC,
        Nid::PBE_WITHSHA1AND40BITRC2_CBC => Nid::RC2_40_CBC,
        Nid::PBE_WITHSHA1AND128BITRC4 => Nid::RC4,
        Nid::PBE_WITHSHA1AND40BITRC4 => Nid::RC4_40,
        _ => return None,
    })?;
    let (salt, iterations) = yasna::parse_ber(parameters, |it| {
        it.read_sequence(|it| Ok((it.next().read_bytes()?, it.next().read_u32()?)))
    })
    .ok()?;
    let derivation = Derivation { digest: MessageDigest::sha1(), salt: &salt, iterations };
    let key = derivation.derive(password, Purpose::Key, cipher.key_len())?;
    Some((cipher, key, derivation.derive(password, Purpose::Iv, cipher.iv_len().unwrap_or(0))?))
}

/// The key derivation of RFC 7292, appendix B.2.
struct Derivation<'a> {
    digest: MessageDigest,
    salt: &'a [u8],
    iterations: u32,
}

impl Derivation<'_> {
    fn derive(&self, password: Password<'_>, purpose: Purpose, length: usize) -> Option<Vec<u8>> {
        let block = self.digest.block_size();
        if self.iterations > ITERATIONS_MAX || block == 0 {
            return None;
        }
        let fill_blocks = |bytes: &[u8]| -> Vec<u8> {
            bytes.iter().copied().cycle().take(bytes.len().next_multiple_of(block)).collect()
        };
        let password = match password {
            Password::Text(text) => [utf16(text), vec![0, 0]].concat(),
            Password::Absent => Vec::new(),
        };
        let mut input = [fill_blocks(self.salt), fill_blocks(&password)].concat();
        let mut output = Vec::new();
        while output.len() < length {
            let mut hashed = hash(self.digest, &[&vec![purpose as u8; block], &*input].concat());
            for _ in 1..self.iterations {
                hashed = hash(self.digest, &hashed.ok()?);
            }
            let hashed = hashed.ok()?;
            output.extend_from_slice(&hashed);
            // Each block of the input is a big-endian number, and grows by the hash plus one.
            let addend: Vec<u8> = hashed.iter().copied().cycle().take(block).collect();
            for number in input.chunks_mut(block) {
                let mut carry = 1_u8;
                for (byte, added) in number.iter_mut().zip(&addend).rev() {
                    let sum = u16::from(*byte) + u16::from(*added) + u16::from(carry);
                    [carry, *byte] = sum.to_be_bytes();
                }
            }
        }
        output.truncate(length);
        Some(output)
    }
}
