//! Digests: BLAKE3 for our own purposes, SHA-256 where sha256sum(1) must agree. Also content-defined chunks, and
//! hexadecimal and base64 text.

mod chunks;
pub mod parallel;
pub mod samples;
mod text;

pub use chunks::{Chunk, Chunker, MAX_CHUNK, MAX_CHUNKED_SIZE, MAX_FILE_CHUNKS};
pub use text::{base64, from_base64, hex};

/// A BLAKE3 digest.
pub type Digest = [u8; 32];

/// An incremental BLAKE3 digest.
#[derive(Clone, Debug, Default)]
pub struct Blake3(blake3::Hasher);

impl Blake3 {
    /// An empty digest.
    pub fn new() -> Self {
        Blake3::default()
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The digest of all bytes so far.
    pub fn finish(&self) -> Digest {
        *self.0.finalize().as_bytes()
    }
}

/// BLAKE3 of bytes.
pub fn blake3(bytes: &[u8]) -> Digest {
    *blake3::hash(bytes).as_bytes()
}

/// An incremental SHA-256 digest.
pub struct Sha256(ring::digest::Context);

impl Sha256 {
    /// An empty digest.
    pub fn new() -> Self {
        Sha256(ring::digest::Context::new(&ring::digest::SHA256))
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The digest of all bytes.
    pub fn finish(self) -> [u8; 32] {
        let mut out = [0; 32];
        out.copy_from_slice(self.0.finish().as_ref());
        out
    }
}

/// SHA-256 of bytes.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut digest = Sha256::new();
    digest.update(bytes);
    digest.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_match_published_vectors() {
        assert_eq!(
            hex(&sha256(b"abc")),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
        assert_eq!(
            hex(&blake3(b"")),
            "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262"
        );
    }
}
