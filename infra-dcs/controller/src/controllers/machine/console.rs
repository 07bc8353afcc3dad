//! Detects boot failures in VM console output and prepares its lines for condition messages.

use dcs_proto::console::safe_lines;

/// Number of console lines in a condition message.
const LINES: usize = 12;
/// Console output with the cause of a permanent boot failure, in lower case.
const CAUSES: &[&str] = &[
    "disk-setup: error:",
    "node-address: error:",
    "error execution phase",
    // kubeadm prints this after errors.
    "to see the stack trace of this error",
];

/// Console output that follows a permanent boot failure, in lower case.
const CONSEQUENCES: &[&str] = &[
    "emergency mode",
    "kernel panic",
    "ignition failed",
    "ignition: failed",
    "failed to start kubeadm",
    "dependency failed for kubeadm",
    "kubeadm.service: failed",
    "failed to run module scripts",
    "failed running /var/lib/cloud",
    "boot failed:",
];

/// Number of console lines to request from the site. Host keys and status lines follow the cause of
/// a failure.
pub const LINES_TO_READ: u32 = 200;

/// Returns the lines around a permanent boot failure, if the console output shows one.
pub fn failure(text: &str) -> Option<String> {
    let lines = safe_lines(text);
    let find = |marks: &[&str]| {
        lines
            .iter()
            .position(|line| marks.iter().any(|mark| line.to_lowercase().contains(mark)))
    };
    // kubeadm prints the details of an error before or after it, depending on its version.
    let end = find(CAUSES)
        .map(|cause| cause + LINES / 2)
        .or_else(|| Some(find(CONSEQUENCES)? + 2))?;
    Some(last(lines.get(..end).unwrap_or(&lines)))
}

/// Returns the last lines of console output.
pub fn end(text: &str) -> String {
    last(&safe_lines(text))
}

fn last(lines: &[String]) -> String {
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_last_lines_without_control_sequences() {
        let text: String = (0..40)
            .map(|number| format!("\u{1b}[0;32mline {number}\u{1b}[0m\r\n\n"))
            .collect();
        let end = end(&text);
        assert_eq!(end.lines().count(), LINES);
        assert!(
            end.starts_with("line 28") && end.ends_with("line 39"),
            "{end}"
        );
    }

    #[test]
    fn hides_secrets() {
        let key = "ab12".repeat(16);
        let text = format!(
            "kubeadm join 10.0.0.1:6443 --token abcdef.0123456789abcdef --discovery-token-ca-cert-hash sha256:{key}\n\
             --certificate-key={key}\n-----BEGIN KEY-----\nMIIEvQ/short\n-----END KEY-----\nafter\n"
        );
        let end = end(&text);
        for secret in ["abcdef.0123456789abcdef", key.as_str(), "MIIEvQ"] {
            assert!(!end.contains(secret), "{end}");
        }
        assert!(
            end.contains("kubeadm join 10.0.0.1:6443") && end.ends_with("after"),
            "{end}"
        );
    }

    #[test]
    fn keeps_paths_and_names() {
        let line =
            "disk-setup: disk 3 of 100 GiB did not appear within 120 s; found: /dev/vda /dev/vdb";
        assert_eq!(end(line), line);
        let line = "cannot open /etc/NetworkManager/system-connections/eth0.nmconnection";
        assert_eq!(end(line), line);
    }

    #[test]
    fn hides_secrets_in_sentences_and_at_the_end_of_long_lines() {
        let long = format!(
            "{} abcdef.0123456789abcdef",
            "x".repeat(dcs_proto::console::WIDTH - 22)
        );
        for line in [
            "token `abcdef.0123456789abcdef`, see",
            "with abcdef.0123456789abcdef.",
            "http://a:0123456@proxy",
            &long,
        ] {
            assert!(!end(line).contains("0123456"), "{}", end(line));
        }
    }

    #[test]
    fn detects_boot_failures() {
        assert!(failure("You are in Emergency Mode. After logging in").is_some());
        assert_eq!(
            failure("[  OK  ] Started kubelet\nFailed to start an optional unit"),
            None
        );
    }

    #[test]
    fn reports_cause_although_other_output_follows() {
        let noise = "[  OK  ] Started a unit\n".repeat(70);
        for cause in [
            "[ERROR CRI]: container runtime is not running\nerror: error execution phase \
             preflight: failed",
            "error execution phase preflight: Some fatal errors occurred:\n[ERROR Port-6443]: \
             in use",
            "cannot use \"0.0.0.0\" as the bind address\nTo see the stack trace of this error \
             execute with --v=5",
            "disk-setup: error: a disk of 100 GiB (sequence number 3) did not appear within 120 s",
            "node-address: error: the NIC 28:6e:d4:88:c6:01 did not get the address 10.0.0.7 \
             within 120 s",
        ] {
            let reported = failure(&format!(
                "{noise}{cause}\n{noise}Failed to run module scripts-user\n"
            ))
            .unwrap();
            assert!(
                reported.contains(cause) && reported.lines().count() == LINES,
                "{reported}"
            );
        }
    }
}
