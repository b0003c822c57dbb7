//! Gives the DTLS library the algorithms of `ring`, and AES-CCM, which `ring` lacks. The library's own providers would
//! add the elliptic curves of 30 further crates, which pre-shared keys do not need.

use std::fmt;

use aes::{
    Aes128,
    cipher::{BlockCipherEncrypt as _, KeyInit as _},
};
use ccm::{
    Ccm,
    aead::AeadInOut as _,
    consts::{U8, U12},
};
use dimpl::{
    CryptoError, CryptoOperation,
    crypto::{
        Aad, Buf, Cipher, CryptoProvider, Dtls12CipherSuite, Dtls13CipherSuite, HashAlgorithm, HashContext,
        HashProvider, HmacProvider, KeyProvider, Nonce, SecureRandom, SignatureAlgorithm, SignatureVerifier,
        SigningKey, SupportedDtls12CipherSuite, SupportedDtls13CipherSuite, TmpBuf,
    },
};
use ring::{aead, digest, hmac, rand::SecureRandom as _};

const CCM_TAG_BYTES: usize = 8;

pub(super) fn provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: &[],
        signature_verification: &NoCertificates,
        key_provider: &NoCertificates,
        secure_random: &Ring,
        hash_provider: &Ring,
        hmac_provider: &Ring,
        cipher_suites: &[&PskCcm8],
        dtls13_cipher_suites: &[&Gcm],
    }
}

fn failed<E>(operation: CryptoOperation) -> impl FnOnce(E) -> CryptoError {
    move |_| CryptoError::OperationFailed(operation)
}

/// Random numbers and SHA-256, which is the hash of both suites.
#[derive(Debug)]
struct Ring;

struct Sha256(digest::Context);

impl SecureRandom for Ring {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), CryptoError> {
        ring::rand::SystemRandom::new().fill(bytes).map_err(failed(CryptoOperation::FillRandom))
    }
}

impl HashProvider for Ring {
    fn create_hash(&self, _: HashAlgorithm) -> Box<dyn HashContext> {
        Box::new(Sha256(digest::Context::new(&digest::SHA256)))
    }
}

impl HashContext for Sha256 {
    fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    fn clone_and_finalize(&self, out: &mut Buf) {
        out.clear();
        out.extend_from_slice(self.0.clone().finish().as_ref());
    }
}

impl HmacProvider for Ring {
    fn hmac(&self, hash: HashAlgorithm, key: &[u8], data: &[u8], out: &mut [u8]) -> Result<usize, CryptoError> {
        let out = out.get_mut(..digest::SHA256_OUTPUT_LEN).filter(|_| hash == HashAlgorithm::SHA256);
        let out = out.ok_or(CryptoError::UnsupportedHmacHash(hash))?;
        out.copy_from_slice(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), data).as_ref());
        Ok(out.len())
    }
}

/// `TLS_PSK_WITH_AES_128_CCM_8`, which each CoAP client with pre-shared keys must have (RFC 7252, section 9.1.3.1).
#[derive(Debug)]
struct PskCcm8;

struct CcmCipher(Ccm<Aes128, U8, U12>);

impl SupportedDtls12CipherSuite for PskCcm8 {
    fn suite(&self) -> Dtls12CipherSuite {
        Dtls12CipherSuite::PSK_AES128_CCM_8
    }

    fn hash_algorithm(&self) -> HashAlgorithm {
        HashAlgorithm::SHA256
    }

    /// The key of the MAC, the key of the cipher, and the salt (RFC 6655, section 3).
    fn key_lengths(&self) -> (usize, usize, usize) {
        (0, 16, 4)
    }

    fn explicit_nonce_len(&self) -> usize {
        8
    }

    fn tag_len(&self) -> usize {
        CCM_TAG_BYTES
    }

    fn create_cipher(&self, key: &[u8]) -> Result<Box<dyn Cipher>, CryptoError> {
        Ok(Box::new(CcmCipher(Ccm::new_from_slice(key).map_err(failed(CryptoOperation::CreateCipher))?)))
    }
}

impl Cipher for CcmCipher {
    fn encrypt(&mut self, text: &mut Buf, aad: Aad, Nonce(nonce): Nonce) -> Result<(), CryptoError> {
        let sealed = self.0.encrypt_inout_detached(&nonce.into(), &aad, (&mut **text).into());
        text.extend_from_slice(&sealed.map_err(failed(CryptoOperation::Encrypt))?);
        Ok(())
    }

    fn decrypt(&mut self, record: &mut TmpBuf<'_>, aad: Aad, Nonce(nonce): Nonce) -> Result<(), CryptoError> {
        let parts = record.as_mut().split_last_chunk_mut::<CCM_TAG_BYTES>();
        let (text, tag) = parts.ok_or(CryptoError::OperationFailed(CryptoOperation::Decrypt))?;
        let len = text.len();
        let opened = self.0.decrypt_inout_detached(&nonce.into(), &aad, text.into(), &(*tag).into());
        opened.map_err(failed(CryptoOperation::Decrypt))?;
        record.truncate(len);
        Ok(())
    }
}

/// `TLS_AES_128_GCM_SHA256`. It is never negotiated, but the library accepts no provider without a working suite of
/// DTLS 1.3.
#[derive(Debug)]
struct Gcm;

#[derive(Debug)]
struct GcmCipher(aead::LessSafeKey);

impl SupportedDtls13CipherSuite for Gcm {
    fn suite(&self) -> Dtls13CipherSuite {
        Dtls13CipherSuite::AES_128_GCM_SHA256
    }

    fn hash_algorithm(&self) -> HashAlgorithm {
        HashAlgorithm::SHA256
    }

    fn key_len(&self) -> usize {
        aead::AES_128_GCM.key_len()
    }

    fn iv_len(&self) -> usize {
        aead::NONCE_LEN
    }

    fn tag_len(&self) -> usize {
        aead::AES_128_GCM.tag_len()
    }

    fn create_cipher(&self, key: &[u8]) -> Result<Box<dyn Cipher>, CryptoError> {
        let key = aead::UnboundKey::new(&aead::AES_128_GCM, key).map_err(failed(CryptoOperation::CreateCipher))?;
        Ok(Box::new(GcmCipher(aead::LessSafeKey::new(key))))
    }

    fn encrypt_sn(&self, key: &[u8], sample: &[u8; 16]) -> [u8; 16] {
        let mut mask = (*sample).into();
        Aes128::new_from_slice(key).expect("the key has the length of the suite").encrypt_block(&mut mask);
        mask.into()
    }
}

impl Cipher for GcmCipher {
    fn encrypt(&mut self, text: &mut Buf, aad: Aad, Nonce(nonce): Nonce) -> Result<(), CryptoError> {
        let sealed =
            self.0.seal_in_place_append_tag(aead::Nonce::assume_unique_for_key(nonce), aead::Aad::from(&*aad), text);
        sealed.map_err(failed(CryptoOperation::Encrypt))
    }

    fn decrypt(&mut self, record: &mut TmpBuf<'_>, aad: Aad, Nonce(nonce): Nonce) -> Result<(), CryptoError> {
        let opened =
            self.0.open_in_place(aead::Nonce::assume_unique_for_key(nonce), aead::Aad::from(&*aad), record.as_mut());
        let len = opened.map_err(failed(CryptoOperation::Decrypt))?.len();
        record.truncate(len);
        Ok(())
    }
}

/// Refuses certificates and signatures, because the library cannot check a certificate against a CA.
#[derive(Debug)]
struct NoCertificates;

impl SignatureVerifier for NoCertificates {
    fn verify_signature(
        &self,
        _certificate: &[u8],
        _data: &[u8],
        _signature: &[u8],
        _: HashAlgorithm,
        algorithm: SignatureAlgorithm,
    ) -> Result<(), CryptoError> {
        Err(CryptoError::UnsupportedSignatureAlgorithm(algorithm))
    }
}

impl KeyProvider for NoCertificates {
    fn load_private_key(&self, _: &[u8]) -> Result<Box<dyn SigningKey>, CryptoError> {
        Err(CryptoError::OperationFailed(CryptoOperation::LoadPrivateKey))
    }
}

impl fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sha256")
    }
}

impl fmt::Debug for CcmCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CcmCipher")
    }
}
