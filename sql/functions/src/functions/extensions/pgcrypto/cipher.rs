//! The block ciphers of `pgcrypto`, and their modes of operation.

use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit as _};
use aes::{Aes128, Aes192, Aes256};
use blowfish::Blowfish;

use super::{Result, failed};
use crate::cancel::check_interrupt;
use crate::functions::STEPS_PER_CHECK;

/// A block cipher with its key.
pub(super) enum Cipher {
    Aes128(Box<Aes128>),
    Aes192(Box<Aes192>),
    Aes256(Box<Aes256>),
    Blowfish(Box<Blowfish>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Encrypt,
    Decrypt,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Ecb,
    Cbc,
    Cfb,
}

fn transform(cipher: &(impl BlockCipherEncrypt + BlockCipherDecrypt), direction: Direction, block: &mut [u8]) {
    let block = block.try_into().expect("callers pass whole blocks");
    match direction {
        Direction::Encrypt => cipher.encrypt_block(block),
        Direction::Decrypt => cipher.decrypt_block(block),
    }
}

fn xor(block: &mut [u8], mask: &[u8]) {
    block.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
}

impl Cipher {
    /// A short key is filled with zeros to the next size, and a long one is cut.
    pub fn aes(key: &[u8]) -> Cipher {
        fn sized<const N: usize>(key: &[u8]) -> [u8; N] {
            std::array::from_fn(|at| key.get(at).copied().unwrap_or(0))
        }
        match key.len() {
            0..=16 => Cipher::Aes128(Aes128::new(&sized::<16>(key).into()).into()),
            17..=24 => Cipher::Aes192(Aes192::new(&sized::<24>(key).into()).into()),
            _ => Cipher::Aes256(Aes256::new(&sized::<32>(key).into()).into()),
        }
    }

    /// Blowfish reads its key in a cycle, so repeating a short one changes nothing.
    pub fn blowfish(key: &[u8]) -> Result<Cipher> {
        let key = key[..key.len().min(56)].repeat(if key.len() < 4 { 4 } else { 1 });
        Blowfish::new_from_slice(&key).map(|it| Cipher::Blowfish(it.into())).map_err(|_| failed("The key is empty"))
    }

    pub fn block_size(&self) -> usize {
        if let Cipher::Blowfish(_) = self { 8 } else { 16 }
    }

    fn transform(&self, direction: Direction, block: &mut [u8]) {
        match self {
            Cipher::Aes128(cipher) => transform(&**cipher, direction, block),
            Cipher::Aes192(cipher) => transform(&**cipher, direction, block),
            Cipher::Aes256(cipher) => transform(&**cipher, direction, block),
            Cipher::Blowfish(cipher) => transform(&**cipher, direction, block),
        }
    }

    /// Encrypts or decrypts in place. Only CFB takes a partial last block. `iv` is filled with zeros or cut.
    pub fn apply(&self, mode: Mode, direction: Direction, iv: &[u8], data: &mut [u8]) -> Result<()> {
        let size = self.block_size();
        if mode != Mode::Cfb && !data.len().is_multiple_of(size) {
            return Err(failed("Data not a multiple of block size"));
        }
        // The previous block of ciphertext.
        let mut previous = Vec::from_iter(iv.iter().copied().chain(std::iter::repeat(0)).take(size));
        let mut input = previous.clone();
        for slice in data.chunks_mut(STEPS_PER_CHECK.next_multiple_of(size)) {
            check_interrupt()?;
            for block in slice.chunks_mut(size) {
                input[..block.len()].copy_from_slice(block);
                match (mode, direction) {
                    (Mode::Ecb, _) => self.transform(direction, block),
                    (Mode::Cbc, Direction::Encrypt) => {
                        xor(block, &previous);
                        self.transform(direction, block);
                    }
                    (Mode::Cbc, Direction::Decrypt) => {
                        self.transform(direction, block);
                        xor(block, &previous);
                    }
                    (Mode::Cfb, _) => {
                        self.transform(Direction::Encrypt, &mut previous);
                        xor(block, &previous);
                    }
                }
                let ciphertext = if direction == Direction::Encrypt { &*block } else { &input[..] };
                previous[..ciphertext.len()].copy_from_slice(ciphertext);
            }
        }
        Ok(())
    }
}
