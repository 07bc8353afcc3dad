//! Sizes in the notation of Kubernetes.

const GIB: u128 = 1 << 30;

/// Rounds a size up to the unit of the site.
pub(super) fn whole_gib(text: &str) -> Option<u64> {
    let suffix =
        text.trim_start_matches(|letter: char| letter.is_ascii_digit() || "+.".contains(letter));
    let digits = text.strip_suffix(suffix)?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let number: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let power = |suffixes: &[&str]| {
        (0..)
            .zip(suffixes)
            .find_map(|(power, known)| (*known == suffix).then_some(power))
    };
    let scaled = if let Some(power) = power(&["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]) {
        number.saturating_mul(1024_u128.pow(power))
    } else if let Some(power) = power(&["", "k", "M", "G", "T", "P", "E"]) {
        number.saturating_mul(1000_u128.pow(power))
    } else if let Some(power) = power(&["", "m", "u", "n"]) {
        number.div_ceil(1000_u128.pow(power))
    } else {
        let exponent = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
        number.saturating_mul(10_u128.saturating_pow(exponent))
    };
    Some(
        scaled
            .div_ceil(scale)
            .div_ceil(GIB)
            .try_into()
            .unwrap_or(u64::MAX),
    )
}
