//! CRC32C for frames, entries and the log's sectors.
//!
//! The processor's CRC instruction takes three cycles, and can start in each. So three parts of the input are summed
//! side by side, and then combined. The `crc32c` crate does that only from 768 bytes on, and most inputs are shorter.

/// The CRC32C of `bytes`.
#[inline]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc32c_append(0, bytes)
}

/// The CRC32C of an input whose start has `crc`, and whose rest is `bytes`.
#[inline]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("sse4.2") && is_x86_feature_detected!("pclmulqdq") {
        // SAFETY: the processor has both features.
        return unsafe { x86_64::append(crc, bytes) };
    }
    crc32c::crc32c_append(crc, bytes)
}

/// What `bits` zero bits of input make of the CRC's register.
pub const fn after_zeros(mut register: u32, mut bits: usize) -> u32 {
    /// Castagnoli's, reflected (RFC 3720 §12.1).
    const POLYNOMIAL: u32 = 0x82F6_3B78;
    while bits > 0 {
        register = (register >> 1) ^ (POLYNOMIAL * (register & 1));
        bits -= 1;
    }
    register
}

#[cfg(target_arch = "x86_64")]
mod x86_64 {
    use std::arch::x86_64::{
        _mm_clmulepi64_si128, _mm_crc32_u8, _mm_crc32_u64, _mm_cvtsi64_si128, _mm_cvtsi128_si64,
    };

    /// The length of each of the three parts, in words of 8 bytes. Shorter ones gain less than combining them costs.
    const PART_WORDS_MIN: usize = 4;
    const PART_WORDS_MAX: usize = 128;

    /// At `n`, x^(64n − 33) modulo the polynomial. The CRC of a register's carry-less product with it is that register
    /// after `n` words of zeros.
    static FACTORS: [u32; 2 * PART_WORDS_MAX + 1] = {
        let mut factors = [1; 2 * PART_WORDS_MAX + 1];
        let mut words = 2;
        while words < factors.len() {
            factors[words] = super::after_zeros(factors[words - 1], 64);
            words += 1;
        }
        factors
    };

    #[target_feature(enable = "sse4.2,pclmulqdq")]
    pub(super) fn append(crc: u32, bytes: &[u8]) -> u32 {
        let (mut words, tail) = bytes.as_chunks::<8>();
        let mut register = u64::from(!crc);
        while words.len() >= 3 * PART_WORDS_MIN {
            let length = (words.len() / 3).min(PART_WORDS_MAX);
            let (first, rest) = words.split_at(length);
            let (second, rest) = rest.split_at(length);
            let (third, rest) = rest.split_at(length);
            let mut sums = [register, 0, 0];
            for at in 0..length {
                sums[0] = _mm_crc32_u64(sums[0], u64::from_le_bytes(first[at]));
                sums[1] = _mm_crc32_u64(sums[1], u64::from_le_bytes(second[at]));
                sums[2] = _mm_crc32_u64(sums[2], u64::from_le_bytes(third[at]));
            }
            let earlier =
                multiply(sums[0], FACTORS[2 * length]) ^ multiply(sums[1], FACTORS[length]);
            register = _mm_crc32_u64(0, earlier) ^ sums[2];
            words = rest;
        }
        for word in words {
            register = _mm_crc32_u64(register, u64::from_le_bytes(*word));
        }
        let mut register = register as u32;
        for byte in tail {
            register = _mm_crc32_u8(register, *byte);
        }
        !register
    }

    #[inline]
    #[target_feature(enable = "pclmulqdq")]
    fn multiply(register: u64, factor: u32) -> u64 {
        let register = _mm_cvtsi64_si128(register.cast_signed());
        let product = _mm_clmulepi64_si128::<0>(register, _mm_cvtsi64_si128(factor.into()));
        _mm_cvtsi128_si64(product).cast_unsigned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_and_alignment_has_the_standard_result() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        let bytes = Vec::from_iter((0..7008u32).map(|it| crc32c::crc32c(&it.to_le_bytes()) as u8));
        let mut crc = 0;
        for length in 0..7000 {
            for start in 0..8 {
                let input = &bytes[start..][..length];
                let expected = crc32c::crc32c_append(crc, input);
                crc = crc32c_append(crc, input);
                assert_eq!(crc, expected, "{length} bytes from {start}");
            }
        }
    }
}
