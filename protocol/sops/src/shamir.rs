//! Restores a data key that SOPS has split among key groups with Shamir's secret sharing over GF(2^8).

/// Returns the secret, or `None` if the shares are inconsistent. The last byte of a share is its x coordinate.
pub(crate) fn combine(shares: &[Vec<u8>]) -> Option<Vec<u8>> {
    let points: Vec<(&u8, &[u8])> = shares.iter().map(|share| share.split_last()).collect::<Option<_>>()?;
    let mut secret = vec![0; points.first()?.1.len()];
    for (index, (x, values)) in points.iter().enumerate() {
        let mut weight = 1;
        for (_, (other, _)) in points.iter().enumerate().filter(|(position, _)| *position != index) {
            weight = multiply(weight, multiply(**other, invert(**x ^ **other)?));
        }
        if values.len() != secret.len() {
            return None;
        }
        secret.iter_mut().zip(*values).for_each(|(byte, value)| *byte ^= multiply(*value, weight));
    }
    Some(secret)
}

/// Multiplies in the field of AES, without branching on the operands.
fn multiply(mut left: u8, right: u8) -> u8 {
    let mut product = 0;
    for bit in 0..8 {
        product ^= left * ((right >> bit) & 1);
        left = (left << 1) ^ (0x1b * (left >> 7));
    }
    product
}

fn invert(value: u8) -> Option<u8> {
    (1..=u8::MAX).find(|candidate| multiply(value, *candidate) == 1)
}
