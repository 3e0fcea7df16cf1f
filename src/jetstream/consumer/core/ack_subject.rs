//! Writes the subject to which a delivery is acknowledged.
//!
//! Each delivery has one, with five numbers. Formatting and copying them one by one would take an
//! eighth of its instructions, so this makes eight digits at a time, and copies once.

/// The numbers that have at most eight digits end here.
const EIGHT_DIGITS: u64 = 100_000_000;
/// Five numbers with their dots, and room for the leading zeros of the first.
const ROOM: usize = 5 * 21 + 8;

/// Replaces `text` by `prefix` and the numbers, with dots between them.
pub(super) fn write(text: &mut Vec<u8>, prefix: &[u8], numbers: [u64; 5]) {
    let (mut buffer, mut start) = ([0; ROOM], ROOM);
    for mut number in numbers.into_iter().rev() {
        loop {
            let digits = digits(number % EIGHT_DIGITS);
            buffer[start - 8..start]
                .copy_from_slice(&(digits | 0x3030_3030_3030_3030).to_le_bytes());
            number /= EIGHT_DIGITS;
            if number == 0 {
                let leading_zeros = (digits | 1 << 56).trailing_zeros() as usize / 8;
                start -= 8 - leading_zeros;
                break;
            }
            start -= 8;
        }
        start -= 1;
        buffer[start] = b'.';
    }
    text.clear();
    text.extend_from_slice(prefix);
    text.extend_from_slice(&buffer[start + 1..]);
}

/// The eight digits of a number, one in each byte, the first one in the lowest. Each step divides
/// all parts at once, by a multiplication and a shift.
fn digits(number: u64) -> u64 {
    let fours = (number / 10_000) | ((number % 10_000) << 32);
    let hundreds = ((fours * 10_486) >> 20) & 0x0000_007f_0000_007f;
    let twos = hundreds | ((fours - 100 * hundreds) << 16);
    let tens = ((twos * 103) >> 10) & 0x000f_000f_000f_000f;
    tens | ((twos - 10 * tens) << 8)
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
        (0..10_000).for_each(|n| assert_written([n, n * 10_000, n * 10_001, n * EIGHT_DIGITS, 0]));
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
