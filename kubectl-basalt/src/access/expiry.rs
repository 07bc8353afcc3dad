//! Warns before the certificate in the user's kubeconfig ends.

use std::fs;

use base64::{Engine, engine::general_purpose::STANDARD};
use crypto::pki;
use jiff::{SignedDuration, Timestamp};

use super::read::Connection;

const NOTICE: SignedDuration = SignedDuration::from_hours(31 * 24);

/// Returns the warning, in the last month and afterwards.
pub async fn of_login(connection: &Connection) -> Option<String> {
    let login = connection.config().await.ok()?.auth_info;
    let certificate = match login.client_certificate_data {
        Some(encoded) => STANDARD.decode(encoded).ok()?,
        None => fs::read(login.client_certificate?).ok()?,
    };
    let (start, end) = *pki::validities(&String::from_utf8_lossy(&certificate)).first()?;
    warning(start, end, Timestamp::now())
}

fn warning(start: Timestamp, end: Timestamp, now: Timestamp) -> Option<String> {
    // The owner of a short certificate is used to renewing it.
    let is_long = end.duration_since(start) > NOTICE * 3;
    (is_long && end.duration_since(now) < NOTICE).then(|| {
        format!(
            "the certificate in your kubeconfig is valid only until {end}; if it is from the \
             installer, `basalt-install up` renews it"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_from_the_last_month_of_a_long_certificate_on() {
        let day = |number: i64| Timestamp::from_second(number * 86_400).unwrap();
        for (end, now, warns) in [
            (365, 330, false),
            (365, 335, true),
            (365, 400, true),
            (7, 6, false),
        ] {
            assert_eq!(
                warning(day(0), day(end), day(now)).is_some(),
                warns,
                "{now}"
            );
        }
    }
}
