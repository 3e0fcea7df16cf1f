//! Writes the subject to which a delivery is acknowledged.
//!
//! Each delivery has one, with five numbers. Formatting and copying them one by one would take an
//! eighth of its instructions, so this looks up four digits at a time, and copies once.

/// Five numbers with their dots, and room for the leading zeros of the first.
const ROOM: usize = 5 * 21 + 4;

/// The numbers below 10,000, with leading zeros.
static DIGITS: [[u8; 4]; 10_000] = {
    let (mut table, mut n) = ([[0; 4]; 10_000], 0);
    while n < table.len() {
        let digits = [(n / 1000) as u8, (n / 100 % 10) as u8, (n / 10 % 10) as u8, (n % 10) as u8];
        table[n] = (u32::from_ne_bytes(digits) | u32::from_ne_bytes(*b"0000")).to_ne_bytes();
        n += 1;
    }
    table
};

/// Replaces `text` by `prefix` and the numbers, with dots between them.
pub(super) fn write(text: &mut Vec<u8>, prefix: &[u8], numbers: [u64; 5]) {
    let (mut buffer, mut start) = ([0; ROOM], ROOM);
    for mut number in numbers.into_iter().rev() {
        while number >= 10_000 {
            start -= 4;
            buffer[start..start + 4].copy_from_slice(&DIGITS[(number % 10_000) as usize]);
            number /= 10_000;
        }
        buffer[start - 4..start].copy_from_slice(&DIGITS[number as usize]);
        let len =
            1 + usize::from(number > 9) + usize::from(number > 99) + usize::from(number > 999);
        start -= len + 1;
        buffer[start] = b'.';
    }
    text.clear();
    text.extend_from_slice(prefix);
    text.extend_from_slice(&buffer[start + 1..]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn assert_written(numbers: [u64; 5]) {
        let mut text = b"old".to_vec();
        write(&mut text, b"ack.", numbers);
        assert_eq!(text, format!("ack.{}", numbers.map(|n| n.to_string()).join(".")).as_bytes());
    }

    #[test]
    fn every_group_of_four_digits_and_every_length() {
        (0..10_000).for_each(|n| assert_written([n, n * 10_000, n * 10_001, n * 100_000_000, 0]));
        (0..20).map(|e| 10_u64.pow(e)).for_each(|n| assert_written([n, n - 1, n + 1, n, n - 1]));
        assert_written([u64::MAX; 5]);
    }

    proptest! {
        #[test]
        fn any_numbers(numbers: [u64; 5], shift in 0..64_u32) {
            assert_written(numbers.map(|number| number >> shift));
        }
    }
}
