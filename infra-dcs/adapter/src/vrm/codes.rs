//! Error codes of VRM, grouped by how a caller can react to them.

mod table;

use dcs_proto::{
    MachineError,
    error::{Reason, STALE_PASSWORD, VENDOR_CODE},
};

pub use table::documentation;

/// Error codes which mean that the desired state already holds.
pub mod done {
    /// The VM is already running.
    pub const STARTED: &[&str] = &["10300094"];
    /// The VM is already stopped.
    pub const STOPPED: &[&str] = &["10300092"];
    /// The VM does not exist.
    pub const MACHINE_GONE: &[&str] = &["10300001"];
    /// The volume is already attached. The caller must check to which VM.
    pub const ATTACHED: &[&str] = &["10300076", "10300074", "10300057"];
    /// The volume is already detached.
    pub const DETACHED: &[&str] = &["10300037", "10300330"];
    /// The volume does not exist.
    pub const VOLUME_GONE: &[&str] = &["10420004"];
    /// The drive already contains a medium. The caller must check which one.
    pub const MEDIA_ATTACHED: &[&str] = &["10300033"];
    /// The drive is empty, or the VM has no drive.
    pub const MEDIA_DETACHED: &[&str] = &["10300034", "10300437"];
    /// The file does not exist.
    pub const FILE_GONE: &[&str] = &["10000008"];
    /// The disk already has the requested size or a larger one.
    pub const LARGE_ENOUGH: &[&str] = &["10300323"];
    /// A VM with the requested UUID exists. An earlier clone request of the same attempt created
    /// it.
    pub const UUID_EXISTS: &[&str] = &["10300451"];
    /// The rule does not exist.
    pub const RULE_GONE: &[&str] = &["10300130"];
}

/// A parameter is invalid. The code does not say which.
pub const BAD_PARAMETER: &[&str] = &[
    "10000001", "10000012", "10000013", "10000016", "10000018", "10400002", "11400000",
];
/// The guest tools do not run, so the VM can only be stopped forcibly.
pub const NO_TOOLS: &[&str] = &["10300026"];
/// The datastore supports only thin disks.
pub const THIN_REQUIRED: &[&str] = &["10420066"];
/// The datastore does not support thin disks.
pub const THIN_REFUSED: &[&str] = &["10420045"];
/// The datastore does not support lazily zeroed disks.
pub const LAZY_ZEROED_REFUSED: &[&str] = &["10420069"];
/// The datastore has too little space for the disk.
pub const NO_SPACE: &[&str] = &["10410003", "10410234", "10420037"];
/// The release does not support the bus type of the disk.
pub const BUS_REFUSED: &[&str] = &["10300424"];
/// The datastore is full, or does not accept disks in its current state. Another datastore may
/// accept the disk.
pub const DATASTORE_REFUSES: &[&str] = &[
    "10410003", "10410024", "10410052", "10410071", "10410096", "10410154", "10410163", "10410234",
    "10410494", "10420037", "10420109",
];
/// A file with this name exists.
pub const FILE_EXISTS: &[&str] = &["10300381"];
/// The release does not support the protocol of the medium.
pub const PROTOCOL_REFUSED: &[&str] = &["10300343"];
/// The call requires another power state.
pub const WRONG_POWER: &[&str] = &["10300015", "10300331"];
/// The files of an import are missing or invalid.
const BAD_PACKAGE: &[&str] = &[
    "10300144", "10300145", "10300146", "10300232", "10300233", "10300812", "10300815", "10300924",
];
/// The hosts cannot read a share. The first code is that of imports, the others also occur for boot
/// media.
const SHARE_REFUSED: &[&str] = &["10300143", "10800108", "10800109"];
/// The password has expired or must be changed.
const STALE: &[&str] = &["10000041", "10100108", "10100109"];
/// The disk was expanded, but the guest sees its size only after the VM was stopped and started.
pub const NEEDS_POWER_CYCLE: &[&str] = &["10420181"];
/// The text of the site does not lead to the cure, which is therefore added.
const WITH_CURE: &[&str] = &["10000041", "10300165", "10300324", "10420077"];
/// Begin of the codes of the user management.
const USER_MANAGEMENT: &str = "1010";

const SESSION_END: &[&str] = &["10000002"];
const VERSION_REFUSED: &[&str] = &["10000022"];
const EXPIRY_WARNING: &[&str] = &["10100110"];

/// Converts an error of VRM. `message` is the text that VRM returned.
pub fn error(code: &str, status: u16, message: &str) -> MachineError {
    let mut error = match reason(code, status) {
        Some(reason) => MachineError::new(reason, message),
        // It may be temporary.
        None => MachineError::new(Reason::Busy, message).unexpected(),
    };
    let mut cure = table::advice(code);
    if cure.is_some() {
        error = error.for_a_person();
    } else if WITH_CURE.contains(&code) {
        cure = table::action(code).map(str::to_owned);
    }
    if let Some(cure) = cure {
        let message = message.trim_end_matches('.');
        let cure = cure.trim_end_matches('.');
        // An English site can have the same words for the meaning.
        error.message = if cure.starts_with(message) {
            cure.to_owned()
        } else {
            format!("{message}. {cure}")
        };
    }
    if !code.is_empty() {
        error = error.with_code(code);
    }
    if STALE.contains(&code) {
        error.about(STALE_PASSWORD, "")
    } else {
        error
    }
}

/// Converts an error of a login, where some codes have another meaning.
pub(super) fn of_login(error: MachineError) -> MachineError {
    if is(&error, SESSION_END) {
        // A login has no token that could have expired.
        let message = "endpoint: the login was answered as by the web portal, which has port \
                       8443; use the port of the API, usually 7443";
        return MachineError {
            reason: Reason::Invalid,
            message: message.to_owned(),
            ..error
        };
    }
    // Further attempts could lock the user.
    if is_unknown(&error) && code(&error).starts_with(USER_MANAGEMENT) {
        return MachineError::new(Reason::Credentials, &error.message).with_code(code(&error));
    }
    error
}

/// Maps an error code, or the HTTP status if there is no code, to a reason.
fn reason(code: &str, status: u16) -> Option<Reason> {
    table::reason(code).or(match status {
        // A gateway answered instead of the site. The site may have received the request.
        500 | 502 | 504 if code.is_empty() => Some(Reason::Unreachable),
        401 | 403 => Some(Reason::Credentials),
        404 => Some(Reason::NotFound),
        405 | 501 => Some(Reason::Unsupported),
        413 | 429 | 503 => Some(Reason::Throttled),
        _ => None,
    })
}

/// Whether an error has an error code of VRM. Otherwise it may come from a proxy or gateway.
pub fn has_code(error: &MachineError) -> bool {
    error.metadata.contains_key(VENDOR_CODE)
}

/// Whether the site does not support the call: it then refuses without an error code.
pub fn is_no_call(error: &MachineError) -> bool {
    !has_code(error) && matches!(error.reason, Reason::NotFound | Reason::Unsupported)
}

/// Whether the site refuses a call for good: it does not have it, or takes its path or parameters
/// for invalid ones.
pub fn is_unsupported(error: &MachineError) -> bool {
    is_no_call(error) || matches!(error.reason, Reason::Invalid | Reason::Unsupported)
}

/// Whether an error has an error code whose meaning is not known.
pub fn is_unknown(error: &MachineError) -> bool {
    has_code(error) && table::reason(code(error)).is_none()
}

/// Returns the error code of VRM, or an empty text if there is none.
pub fn code(error: &MachineError) -> &str {
    error
        .metadata
        .get(VENDOR_CODE)
        .map(String::as_str)
        .unwrap_or_default()
}

/// Whether an error has one of these error codes.
pub fn is(error: &MachineError, codes: &[&str]) -> bool {
    codes.contains(&code(error))
}

/// Returns what a user can do if the site refuses the files or the share of an import.
pub fn cure_of_import(error: &MachineError) -> Option<&'static str> {
    if is(error, SHARE_REFUSED) {
        table::action(SHARE_REFUSED[0])
    } else if is(error, BAD_PACKAGE) {
        table::action(code(error))
    } else {
        None
    }
}

/// Whether an import may have failed because the site needs another kind of package.
pub fn doubts_package(error: &MachineError) -> bool {
    error.is_unexpected() || is_unknown(error) || is(error, BAD_PACKAGE)
}

/// Whether the token has expired. The call had no effect, and succeeds after a new login.
pub fn is_session_end(error: &MachineError) -> bool {
    is(error, SESSION_END) || (error.reason == Reason::Credentials && !has_code(error))
}

/// Whether the site does not support the requested API version. The call had no effect.
pub(super) fn is_version_refused(error: &MachineError) -> bool {
    is(error, VERSION_REFUSED)
}

pub(super) fn is_expiry_warning(error: &MachineError) -> bool {
    is(error, EXPIRY_WARNING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_error_codes_to_reasons() {
        for (codes, expected) in [
            (
                &[
                    "10410052", "10300102", "10321025", "10321040", "10321072", "10300616",
                    "10800109", "10410415",
                ][..],
                Reason::Busy,
            ),
            (
                &[
                    "10300026", "10300474", "10300128", "10300129", "10300137", "10300381",
                    "10800110", "10800135", "10800150",
                ],
                Reason::Conflict,
            ),
            (&["10300136", "10300240"], Reason::Unsupported),
            (&["10420066", "10300424"], Reason::Invalid),
        ] {
            for code in codes {
                assert_eq!(error(code, 400, "").reason, expected, "{code}");
            }
        }
    }
}
