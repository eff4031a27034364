//! Envelope encryption: AES-256-GCM with a key for each segment, which an RSA key pair wraps.

use base::SortedMap;
use bytes::BytesMut;
use io_api::RemoteResult;
use openssl::error::ErrorStack;
use openssl::md::Md;
use openssl::pkey::{PKey, Private};
use openssl::pkey_ctx::PkeyCtx;
use openssl::rsa::Padding;
use remote_format::Encryption;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::backend::{corrupt, denied, unavailable};
use crate::options::Options;

const KEY_BYTES: usize = 32;
const AAD_BYTES: usize = 32;
const PAIRS: &str = "encryption.key.pairs";
const ACTIVE_PAIR: &str = "encryption.key.pair.id";

/// The configured key pairs.
pub(crate) struct KeyRing {
    pairs: SortedMap<String, PKey<Private>>,
    /// The pair for new segments, if they are encrypted.
    active: Option<String>,
}

impl KeyRing {
    /// With encryption off, the pairs that load still decrypt older segments.
    pub(crate) fn load(options: &Options) -> Result<Self, String> {
        let is_enabled = options.is_on("encryption.enabled")?;
        let pairs = options.list(PAIRS).into_iter();
        let pairs = pairs.map(|id| load_pair(options, id).map(|pair| (id.to_owned(), pair)));
        let pairs: SortedMap<_, _> =
            pairs.filter(|it| is_enabled || it.is_ok()).collect::<Result<_, _>>()?;
        let active = is_enabled.then(|| options.require(ACTIVE_PAIR)).transpose()?;
        if active.is_some_and(|id| !pairs.contains_key(id) || id.contains(':')) {
            return Err(options.error(ACTIVE_PAIR, format!("must be in {PAIRS}, without a colon")));
        }
        Ok(Self { pairs, active: active.map(str::to_owned) })
    }

    /// The key of a new segment, and its form for the manifest. None if encryption is off.
    pub(crate) fn generate(&self) -> RemoteResult<Option<(DataKey, Encryption)>> {
        let active = self.active.as_ref().and_then(|id| Some((id, self.pairs.get(id)?)));
        let Some((id, pair)) = active else { return Ok(None) };
        let (key, aad) = (random::<KEY_BYTES>()?, random::<AAD_BYTES>()?.to_vec());
        let wrapped_key = wrap_key(pair, &key).map_err(unavailable)?;
        let data_key = DataKey::new(&key, &aad)?;
        Ok(Some((data_key, Encryption { key_pair_id: id.clone(), wrapped_key, aad })))
    }

    /// The key of a stored segment.
    pub(crate) fn recover(&self, encryption: &Encryption) -> RemoteResult<DataKey> {
        let id = &encryption.key_pair_id;
        let shown: String = id.chars().take(100).collect();
        let fail = |cause| denied(format!("it is encrypted with the key pair {shown:?}, {cause}"));
        let pair = self.pairs.get(id).ok_or_else(|| fail("which is not configured"))?;
        let key = unwrap_key(pair, &encryption.wrapped_key)
            .map_err(|_| fail("and the configured key of that name does not fit"))?;
        DataKey::new(&key, &encryption.aad)
    }
}

/// The cipher of one segment. A sealed chunk is a random nonce, the ciphertext and the tag.
pub(crate) struct DataKey {
    key: LessSafeKey,
    aad: Vec<u8>,
}

impl DataKey {
    fn new(key: &[u8], aad: &[u8]) -> RemoteResult<Self> {
        let key = UnboundKey::new(&AES_256_GCM, key).map_err(|_| corrupt("invalid data key"))?;
        Ok(Self { key: LessSafeKey::new(key), aad: aad.to_vec() })
    }

    /// Encrypts in place. `chunk` has room for the nonce before the plaintext and the tag after it.
    pub(crate) fn seal(&self, chunk: &mut [u8]) -> RemoteResult<()> {
        let nonce = random::<NONCE_LEN>()?;
        let (body, tail) = chunk.split_at_mut(chunk.len() - AES_256_GCM.tag_len());
        let (head, text) = body.split_at_mut(NONCE_LEN);
        head.copy_from_slice(&nonce);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(&self.aad), text);
        tail.copy_from_slice(tag.map_err(|_| unavailable("encryption failed"))?.as_ref());
        Ok(())
    }

    /// Decrypts a sealed chunk in place.
    pub(crate) fn open(&self, mut chunk: BytesMut) -> RemoteResult<BytesMut> {
        let invalid = || corrupt("the encrypted content fails authentication");
        let nonce = Nonce::assume_unique_for_key(*chunk.first_chunk().ok_or_else(invalid)?);
        let mut text = chunk.split_off(NONCE_LEN);
        let opened = self.key.open_in_place(nonce, Aad::from(&self.aad), &mut text);
        let length = opened.map_err(|_| invalid())?.len();
        text.truncate(length);
        Ok(text)
    }
}

fn load_pair(options: &Options, id: &str) -> Result<PKey<Private>, String> {
    let [public_key, private_key] =
        ["public", "private"].map(|half| format!("{PAIRS}.{id}.{half}.key.file"));
    let read = |key| {
        let bytes = std::fs::read(options.require(key)?).map_err(|it| options.error(key, it));
        bytes.map(|it| text_file::decode_lossy(&it).into_bytes())
    };
    let public = PKey::public_key_from_pem_passphrase(&read(&public_key)?, b"")
        .map_err(|_| options.error(&public_key, "not a public key in PEM"))?;
    let private = PKey::private_key_from_pem_passphrase(&read(&private_key)?, b"")
        .map_err(|_| options.error(&private_key, "not an unencrypted private key in PEM"))?;
    if !public.public_eq(&private) {
        return Err(options.error(&private_key, "does not match the public key"));
    }
    wrap_key(&private, &[0; KEY_BYTES])
        .map_err(|_| options.error(&private_key, "needs an RSA key of at least 2048 bits"))?;
    Ok(private)
}

fn wrap_key(pair: &PKey<Private>, key: &[u8]) -> Result<Vec<u8>, ErrorStack> {
    let (mut context, mut wrapped) = (PkeyCtx::new(pair)?, Vec::new());
    context.encrypt_init()?;
    set_padding(&mut context)?;
    context.encrypt_to_vec(key, &mut wrapped)?;
    Ok(wrapped)
}

fn unwrap_key(pair: &PKey<Private>, wrapped: &[u8]) -> Result<Vec<u8>, ErrorStack> {
    let (mut context, mut key) = (PkeyCtx::new(pair)?, Vec::new());
    context.decrypt_init()?;
    set_padding(&mut context)?;
    context.decrypt_to_vec(wrapped, &mut key)?;
    Ok(key)
}

fn set_padding(context: &mut PkeyCtx<Private>) -> Result<(), ErrorStack> {
    context.set_rsa_padding(Padding::PKCS1_OAEP)?;
    context.set_rsa_oaep_md(Md::sha3_512())?;
    context.set_rsa_mgf1_md(Md::sha3_512())
}

fn random<const N: usize>() -> RemoteResult<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| unavailable("the system has no randomness"))?;
    Ok(bytes)
}
