//! All error codes of VRM that the provider's calls can return: what they mean, and what the
//! provider and the user do. `docs/dcs-errors.md` is generated from this table.

use std::collections::BTreeMap;

use dcs_proto::error::Reason;

use Reaction::{Continue, Correct, Retry, Solve, Wait};
use Reason::{
    Busy, Capacity, Conflict, Credentials, Invalid, LockedOut, NotFound, Placement, Throttled,
    Unsupported,
};

/// Reaction of the provider to an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// The error is expected, and the provider continues.
    Continue,
    /// The cause is temporary.
    Retry,
    /// The site needs time.
    Wait,
    /// A user must correct an object in Kubernetes.
    Correct,
    /// An administrator must solve a problem at the site.
    Solve,
}

impl Reaction {
    /// Returns the words for the reaction in [`INTRODUCTION`].
    fn words(self) -> &'static str {
        match self {
            Continue => "continues",
            Retry => "retries",
            Wait => "waits",
            Correct => "needs other input",
            Solve => "needs a person",
        }
    }
}

/// Begin of the documentation.
const INTRODUCTION: &str = "\
# Error numbers of a DCS site

Conditions, Events and logs of the `infrastructure-dcs` provider contain the error number of the site, such as
`(code 10300101)`. For each number, the provider

- **continues**, because the object is already in the desired state, or another call leads to it.
- **retries** after 10 seconds or more, because the cause is temporary. If it lasts for half an hour, check the task, the
  host and the datastore at the site.
- **waits**: it sends fewer calls, or no logins, until the site has recovered.
- **needs other input**: the site refuses a value in a Kubernetes object, which the condition names. The provider
  retries every minute.
- **needs a person** who changes something at the site. Conditions and `kubectl basalt why` repeat the meaning and the
  cure. The provider retries every 10 seconds to 2 minutes.

It also retries after numbers that are not in this table, and reports them as `UnexpectedResponse`:
[look up the step](real-sites.md) then. If such a number begins with 1010 and refuses a login, it waits as after a wrong
password.

| Number | Meaning | The provider | What you do |
|---|---|---|---|
";

/// Codes that the provider treats alike.
struct Group {
    reaction: Reaction,
    reason: Reason,
    rows: &'static [Row],
}

/// Codes with the same meaning.
struct Row {
    codes: &'static [&'static str],
    meaning: &'static str,
    /// What a user can do, or an empty text.
    action: &'static str,
}

const fn row(codes: &'static [&'static str], meaning: &'static str, action: &'static str) -> Row {
    Row {
        codes,
        meaning,
        action,
    }
}

const CUSTOMIZATION: &str = "Correct the entry of the pool.";
const DISKS: &str = "Correct the disks in `vmConfig` or the pool.";
const FREE_HOSTS: &str = "Add hosts, or stop or move other VMs.";
const FREE_SPACE: &str = "Extend the datastore, or delete volumes.";
const LICENSE: &str = "Renew or extend the license of the site.";
const NAMES: &str = "Correct the name, or create the object at the site.";
const REMOVE_PROVISIONING: &str = "If you have set `provisioning` or `isThin`, remove it.";
const REPORT: &str = "Report it as a bug of the provider.";
const SNAPSHOTS: &str = "Delete the snapshot.";
const UNLOCK: &str = "Unlock the user.";
const USER: &str = "Correct the credentials Secret, or the user at the site.";

/// The table. Codes that are not in it count as [`Reason::Busy`].
const TABLE: &[Group] = &[
    Group {
        reaction: Continue,
        reason: Busy,
        rows: &[row(
            &["10100110"],
            "The password expires soon.",
            "Change the password, then the Secret.",
        )],
    },
    Group {
        reaction: Continue,
        reason: Credentials,
        rows: &[row(
            &["10000002"],
            "The login has expired, or the web portal has answered it.",
            "If it lasts, check the port in `endpoint`.",
        )],
    },
    Group {
        reaction: Continue,
        reason: Unsupported,
        rows: &[row(
            &["10000022"],
            "The site does not support the requested version of the API.",
            "",
        )],
    },
    Group {
        reaction: Continue,
        reason: NotFound,
        rows: &[
            row(
                &["10300001"],
                "The VM does not exist.",
                "If its machine still exists, delete the Machine.",
            ),
            row(&["10300130"], "The scheduling rule does not exist.", ""),
            row(
                &["10420004"],
                "The volume does not exist.",
                "If data was lost, see [lost volume](runbooks.md#lost-volume).",
            ),
        ],
    },
    Group {
        reaction: Continue,
        reason: Conflict,
        rows: &[
            row(
                &["10000008"],
                "The object does not exist, or another operation changes it.",
                "",
            ),
            row(
                &["10300033"],
                "The CD-ROM drive already contains a medium.",
                "",
            ),
            row(&["10300034"], "The CD-ROM drive is empty.", ""),
            row(
                &["10300037", "10300330"],
                "The volume is not attached to the VM.",
                "",
            ),
            row(
                &["10300057", "10300074", "10300076"],
                "The volume is already attached.",
                "If the condition names another VM, detach it there.",
            ),
            row(
                &["10300092"],
                "The VM is already stopped or hibernated.",
                "",
            ),
            row(&["10300094"], "The VM is already running.", ""),
            row(&["10300381"], "The file already exists.", ""),
            row(
                &["10300451"],
                "The UUID exists: an earlier request created the VM.",
                "",
            ),
            row(
                &["10420181"],
                "The disk was expanded, but the running guest does not see it.",
                "Replace the machine, or stop and start its VM.",
            ),
        ],
    },
    Group {
        reaction: Continue,
        reason: Invalid,
        rows: &[
            row(
                &["10300323"],
                "The disk already has the requested size.",
                "",
            ),
            row(
                &["10300343"],
                "The release does not support the protocol of the boot medium.",
                "",
            ),
            row(
                &["10300424"],
                "The release does not support the bus of the disk.",
                "If you have set `pciType`, remove it.",
            ),
            row(
                &["10300437"],
                "The VM has no CD-ROM drive.",
                "Add one to the VM template.",
            ),
            row(
                &["10420045"],
                "The datastore does not support thin disks.",
                REMOVE_PROVISIONING,
            ),
            row(
                &["10420066"],
                "The datastore supports only thin disks.",
                REMOVE_PROVISIONING,
            ),
        ],
    },
    Group {
        reaction: Retry,
        reason: Busy,
        rows: &[
            row(
                &["10000004", "11000004"],
                "The database of the site reports an error.",
                "",
            ),
            row(&["10000005"], "The site is recovering.", ""),
            row(
                &["10000010", "10300085", "10300150", "10800121", "11000000"],
                "The site reports an internal error.",
                "",
            ),
            row(
                &["10200124", "10200125", "10200133", "10300025", "10300383"],
                "The host is busy or not ready.",
                "",
            ),
            row(
                &["10200159", "10200300", "10800102", "10800104"],
                "The host does not respond.",
                "",
            ),
            row(&["10300096"], "The same operation is already running.", ""),
            row(
                &["10300101", "10300502", "10800119"],
                "The VM or the site is busy with another task.",
                "",
            ),
            row(
                &["10300102", "10800113"],
                "The host cannot connect another CD-ROM drive.",
                "Remove media from other VMs.",
            ),
            row(
                &["10300133", "10300169", "10300170"],
                "The VM template is being cloned.",
                "",
            ),
            row(
                &["10300147", "10300148", "10300315", "10400004", "10400006"],
                "An operation of the host or its storage failed.",
                "",
            ),
            row(&["10300152", "10420013"], "Copying the disk failed.", ""),
            row(
                &["10300162", "10300421"],
                "Another task of the VM or its disks is not finished.",
                "",
            ),
            row(
                &["10300242"],
                "The scheduling of computing resources is busy.",
                "",
            ),
            row(
                &["10300359", "10400009", "10420145"],
                "The distributed storage is busy or does not respond.",
                "",
            ),
            row(
                &["10300616", "10321040"],
                "The storage of the VM's host is abnormal.",
                "Check the host. Then power the VM off and on.",
            ),
            row(
                &["10321025", "10321072", "10410415"],
                "The host or datastore is temporarily not available.",
                "",
            ),
            row(
                &["10410024"],
                "The host is not connected to the datastore.",
                "Connect the datastore to all hosts.",
            ),
            row(
                &["10410052", "10410071", "10410096", "10410163"],
                "The datastore is not in a normal state.",
                "Check the datastore.",
            ),
            row(
                &["10410154"],
                "The datastore is read-only or recovering.",
                "Check the datastore.",
            ),
            row(
                &["10410494"],
                "The datastore is in maintenance mode.",
                "End the maintenance.",
            ),
            row(
                &["10420005"],
                "The state of the volume does not allow the operation.",
                "",
            ),
            row(
                &["10420011"],
                "Deleting the volume failed.",
                "Check the storage.",
            ),
            row(
                &["10420017", "10420054", "10420138", "10420170", "10420171"],
                "The volume is being created, copied, migrated or expanded.",
                "",
            ),
            row(
                &["103000053", "10800100"],
                "The host cannot connect the disks of the VM.",
                "Check the storage and the volumes.",
            ),
            row(&["10800006"], "A user canceled the task.", ""),
            row(
                &["10800101"],
                "The host cannot connect the network of the VM.",
                "Check the port group on the host.",
            ),
            row(
                &["10800103"],
                "The host could not start the VM.",
                "Check the host.",
            ),
            row(
                &["10800109"],
                "The host cannot read the boot medium.",
                "Check the datastore of the medium.",
            ),
            row(&["10800120"], "The task timed out.", ""),
            row(
                &["10800133"],
                "The time settings of the site are being changed.",
                "",
            ),
        ],
    },
    Group {
        reaction: Wait,
        reason: Throttled,
        rows: &[
            row(&["10000006"], "The site is busy.", ""),
            row(&["10000007"], "The site has too many waiting tasks.", ""),
        ],
    },
    Group {
        reaction: Wait,
        reason: Conflict,
        rows: &[
            row(
                &["10300026"],
                "The guest tools do not run, so the guest cannot be shut down.",
                "Install them in the VM template.",
            ),
            row(&["10300474"], "The guest did not shut down.", ""),
        ],
    },
    Group {
        reaction: Wait,
        reason: LockedOut,
        rows: &[
            row(
                &["10100113", "10100116"],
                "The user is locked after wrong passwords.",
                "Correct the credentials Secret.",
            ),
            row(
                &["10100117", "10100118"],
                "The user is locked and is not unlocked automatically.",
                UNLOCK,
            ),
        ],
    },
    Group {
        reaction: Correct,
        reason: Invalid,
        rows: &[
            row(super::BAD_PARAMETER, "A parameter is invalid.", REPORT),
            row(
                &["10110001"],
                "The object has too many custom properties.",
                "Remove some at the site.",
            ),
            row(
                &["10300003", "10300006"],
                "The number of CPUs or the memory size is invalid.",
                "Correct `vmConfig`.",
            ),
            row(
                &["10300008", "10300009", "10300070", "10420006"],
                "The slot or the size of a disk is invalid.",
                DISKS,
            ),
            row(&["10300010"], "The VM has too many disks.", DISKS),
            row(
                &["10300011"],
                "A NIC has no port group.",
                "Add one to `vmConfig` or the entry of the pool.",
            ),
            row(
                &["10300012"],
                "The VM has too many NICs, or two with the same name.",
                CUSTOMIZATION,
            ),
            row(
                &["10300021"],
                "The object is a VM template.",
                "Convert it to a VM, or delete it.",
            ),
            row(
                &["10300067"],
                "The compute cluster or host is invalid.",
                "Correct `resource` in `vmConfig`.",
            ),
            row(
                &["10300068", "10300624"],
                "The site does not accept a URN.",
                "Correct the URNs in `vmConfig` or the pool.",
            ),
            row(
                &["10300125", "10300126", "10300127", "10300135"],
                "The scheduling rule is invalid.",
                REPORT,
            ),
            row(
                &["10300131"],
                "The template cannot be cloned to a datastore of this type.",
                "Select another datastore.",
            ),
            row(
                &["10300143"],
                "The hosts cannot read the share of an import.",
                "Check the address, that the hosts may access the share, and `imageShareUser` and \
                 `imageShareKey` for CIFS.",
            ),
            row(
                &["10300144", "10300233"],
                "The descriptor of an import is invalid.",
                "Use the `.ovf` file as it was built, and copy it again.",
            ),
            row(
                &["10300145", "10300146"],
                "The size of a disk is invalid, or differs from its descriptor.",
                "Copy the descriptor and the disks of the same build to the share again.",
            ),
            row(
                &["10300232"],
                "The site does not support the format of an imported disk.",
                "Use a descriptor whose disks are VHD files, as `qemu-img convert -O vpc` writes \
                 them.",
            ),
            row(
                &["10300812", "10300815"],
                "The checksums of an import cannot be read, or are wrong.",
                "Copy the descriptor, the disks and the `.mf` file of the same build to the share \
                 again.",
            ),
            row(
                &["10300924"],
                "A file of an import does not exist.",
                "Check the path, and that the disks are beside the descriptor.",
            ),
            row(
                &["10300342", "10300345"],
                "The host name is invalid.",
                CUSTOMIZATION,
            ),
            row(
                &["10300349", "10300350", "10300351", "10300352"],
                "An IP address, mask, gateway or DNS server is invalid.",
                CUSTOMIZATION,
            ),
            row(
                &["10300355"],
                "The number of configured NICs differs from that of the VM.",
                CUSTOMIZATION,
            ),
            row(&["10300426"], "The bus of a disk is invalid.", DISKS),
            row(
                &["10300701", "10300702", "10300703", "10300704", "10300705"],
                "The IPv6 configuration is invalid.",
                CUSTOMIZATION,
            ),
            row(
                &["10301035"],
                "The path of the boot medium is invalid.",
                REPORT,
            ),
            row(
                &["10410002", "10410090", "10420002", "10420071"],
                "The datastore does not support the disk.",
                "Select another datastore.",
            ),
            row(
                &["10420046"],
                "The disk has a snapshot and cannot be changed.",
                SNAPSHOTS,
            ),
            row(
                &["10420069"],
                "The datastore does not support lazily zeroed disks.",
                "Select another datastore.",
            ),
            row(
                &["10420081"],
                "The disk is larger than the datastore allows.",
                DISKS,
            ),
        ],
    },
    Group {
        reaction: Correct,
        reason: NotFound,
        rows: &[
            row(
                &["10000020"],
                "The site does not exist.",
                "Correct `site` in the `DCSCluster` or the Secret.",
            ),
            row(&["10300028"], "The compute cluster does not exist.", NAMES),
            row(&["10300078"], "The disk does not exist.", ""),
            row(&["10300621"], "The folder does not exist.", NAMES),
            row(&["10410006"], "The datastore does not exist.", NAMES),
            row(
                &["10410283", "10410488"],
                "The datastore cluster does not exist.",
                NAMES,
            ),
            row(
                &["10540010"],
                "The distributed switch does not exist.",
                NAMES,
            ),
            row(
                &["10540107", "10540108"],
                "The port group does not exist.",
                NAMES,
            ),
        ],
    },
    Group {
        reaction: Solve,
        reason: Credentials,
        rows: &[
            row(
                &["10000003"],
                "The user has no permission for the operation.",
                "Give the user the role `administrator`.",
            ),
            row(
                &["10100103", "10100112", "10100342", "10100343"],
                "The user name or password is wrong.",
                USER,
            ),
            row(
                &["10100108", "10100109"],
                "The password must be changed.",
                "Change the password, then the Secret.",
            ),
            row(
                &["10000041"],
                "The site demands a new password, as it can of a new user.",
                "Turn off the policy that demands a new password at the first login, then create \
                 the user again.",
            ),
            row(
                &["10100380"],
                "The user does not have the type for other systems.",
                "Create a user of the type \"interface interconnection\". A user of the portal cannot log in to the API.",
            ),
            row(&["10100353"], "The user is not activated.", USER),
            row(
                &["10100354"],
                "The user has no role.",
                "Give the user the role `administrator`.",
            ),
        ],
    },
    Group {
        reaction: Solve,
        reason: Unsupported,
        rows: &[
            row(
                &["10000040", "10900021", "10900022", "10900023"],
                "The license is missing, expired or exhausted.",
                LICENSE,
            ),
            row(
                &["10300136"],
                "The scheduling rule has too many VMs.",
                "Use fewer control plane machines.",
            ),
            row(
                &["10300240"],
                "The scheduling of computing resources (DRS) is disabled.",
                "Enable it in the compute cluster.",
            ),
        ],
    },
    Group {
        reaction: Solve,
        reason: Placement,
        rows: &[
            row(
                &["10200130", "10800129"],
                "All suitable hosts are in maintenance mode.",
                "End the maintenance of a host.",
            ),
            row(
                &["10300072", "10300083", "10300132"],
                "No host can access the datastores of the VM.",
                "Connect them to the hosts of the compute cluster.",
            ),
            row(
                &["10300073", "10300084"],
                "No host can access the port groups of the VM.",
                "Connect the switch to the hosts of the compute cluster.",
            ),
            row(
                &["10300378", "10800130", "10800131"],
                "No host can run the VM.",
                "Check the hosts of the compute cluster.",
            ),
            row(
                &["10321049"],
                "No host complies with the scheduling rules.",
                FREE_HOSTS,
            ),
            row(
                &["10420016"],
                "No host is connected to the datastore.",
                "Connect it to the hosts of the compute cluster.",
            ),
            row(
                &["10800128"],
                "All suitable hosts are abnormal.",
                "Check the hosts of the compute cluster.",
            ),
        ],
    },
    Group {
        reaction: Solve,
        reason: Capacity,
        rows: &[
            row(
                &["10300016"],
                "The site has not enough resources.",
                FREE_HOSTS,
            ),
            row(
                &["10300019", "10300022", "10300047"],
                "The site has no free MAC addresses or network resources.",
                "Add MAC addresses to the site.",
            ),
            row(
                &[
                    "10300912", "10300913", "10300914", "10300915", "10420021", "10800127",
                ],
                "The hosts have too many VMs, disks, NICs or CPUs.",
                FREE_HOSTS,
            ),
            row(
                &["10410003", "10410234", "10420037", "10420109"],
                "The datastore has not enough free space.",
                FREE_SPACE,
            ),
            row(
                &["10420012"],
                "The volume could not be created.",
                "Check the datastore and its free space.",
            ),
            row(
                &["10800096", "10800115", "10800126"],
                "The hosts have not enough free memory.",
                FREE_HOSTS,
            ),
            row(
                &["10800125"],
                "The hosts have not enough free CPUs.",
                FREE_HOSTS,
            ),
        ],
    },
    Group {
        reaction: Solve,
        reason: Conflict,
        rows: &[
            row(
                &["10000009", "10300015", "10300331", "10300470", "10800122"],
                "The state of the VM does not allow the operation.",
                "Start or stop the VM at the site.",
            ),
            row(
                &["10300060", "10420137"],
                "The type of the disk does not allow the operation.",
                "Use a VM template without linked clones.",
            ),
            row(
                &[
                    "10300079", "10420010", "10430050", "10430056", "10430057", "10430058",
                ],
                "The VM or volume has a snapshot.",
                SNAPSHOTS,
            ),
            row(
                &["10300097"],
                "The VM is hibernating.",
                "Wake up or stop the VM at the site.",
            ),
            row(
                &["10300128"],
                "A scheduling rule with this name exists.",
                "Delete the rule.",
            ),
            row(
                &["10300129"],
                "A VM of the scheduling rule is in another compute cluster.",
                "Move the VM back.",
            ),
            row(
                &["10300137"],
                "The compute cluster has too many scheduling rules.",
                "Delete unused rules.",
            ),
            row(
                &["10300165"],
                "The system disk cannot be detached.",
                "If another bus of the VM has a volume in slot 1, detach that at the site.",
            ),
            row(
                &["10300246"],
                "The scheduling rule contradicts another one.",
                "Delete the other rule.",
            ),
            row(
                &["10300320", "102212808"],
                "The VM must be stopped first.",
                "Stop the VM at the site.",
            ),
            row(
                &["10300321", "10300322"],
                "The disk that is to be expanded is not attached to the VM.",
                "Check to which VM it is attached.",
            ),
            row(
                &["10300324"],
                "A disk with a snapshot, or of a linked clone, cannot be expanded.",
                "Delete the snapshot, or use a VM that is not a linked clone.",
            ),
            row(
                &["10420077"],
                "A thick disk on NAS cannot be expanded while its VM runs.",
                "Replace the machine: the disk is expanded before the next one starts.",
            ),
            row(
                &["10300569"],
                "The guest does not support detaching disks while it runs.",
                "Stop the VM at the site.",
            ),
            row(
                &["10410232"],
                "The file is in use.",
                "Remove the boot medium from the VM at the site.",
            ),
            row(
                &["10420009", "10420142"],
                "The volume is attached to a VM.",
                "Detach the volume at the site.",
            ),
            row(
                &["10420124"],
                "The volume already exists.",
                "Rename or delete the other volume.",
            ),
            row(
                &["10420152"],
                "The disk is damaged.",
                "Delete failed snapshots, or the Machine.",
            ),
            row(
                &["10800110"],
                "The boot medium does not exist.",
                "Delete the Machine.",
            ),
            row(
                &["10800135", "10800150"],
                "The VM cannot be migrated while it has a boot medium.",
                "Remove the medium at the site.",
            ),
        ],
    },
];

/// Returns the reason for an error code.
pub(super) fn reason(code: &str) -> Option<Reason> {
    let has_code = |group: &&Group| group.rows.iter().any(|row| row.codes.contains(&code));
    TABLE.iter().find(has_code).map(|group| group.reason)
}

/// Returns what a user can do about an error code.
pub(super) fn action(code: &str) -> Option<&'static str> {
    let mut rows = TABLE.iter().flat_map(|group| group.rows);
    rows.find(|row| row.codes.contains(&code))
        .map(|row| row.action)
}

/// Returns the meaning and the cure of an error code that needs a person.
pub(super) fn advice(code: &str) -> Option<String> {
    let groups = TABLE.iter().filter(|group| group.reaction == Solve);
    let row = groups
        .flat_map(|group| group.rows)
        .find(|row| row.codes.contains(&code))?;
    Some(format!("{} {}", row.meaning, row.action))
}

/// Returns the page of the documentation, in Markdown.
pub fn documentation() -> String {
    let mut lines = BTreeMap::new();
    for Group { reaction, rows, .. } in TABLE {
        for Row {
            codes,
            meaning,
            action,
        } in *rows
        {
            let action = if action.is_empty() { "–" } else { action };
            let rest = format!("{meaning} | {} | {action}", reaction.words());
            lines.extend(codes.iter().map(|code| ((code.len(), *code), rest.clone())));
        }
    }
    let lines = lines
        .iter()
        .map(|((_, code), rest)| format!("| {code} | {rest} |\n"));
    INTRODUCTION.to_owned() + &lines.collect::<String>()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn classifies_each_code_once() {
        let rows = TABLE.iter().flat_map(|group| group.rows);
        let codes: Vec<_> = rows.flat_map(|row| row.codes).collect();
        assert_eq!(codes.iter().collect::<BTreeSet<_>>().len(), codes.len());
        for code in codes {
            assert!(
                (8..=9).contains(&code.len()) && code.parse::<u32>().is_ok(),
                "{code}"
            );
        }
    }

    #[test]
    fn an_error_that_needs_a_person_has_its_meaning_and_cure() {
        for Group { reaction, rows, .. } in TABLE {
            for row in *rows {
                for code in row.codes {
                    let error = super::super::error(code, 400, "操作失败");
                    assert_eq!(error.needs_person(), *reaction == Solve, "{code}");
                    let explains = error.message.contains(row.meaning)
                        && error.message.contains(row.action.trim_end_matches('.'));
                    assert!(explains || !error.needs_person(), "{error}");
                    let english = super::super::error(code, 400, row.meaning);
                    assert!(english.message.matches(row.meaning).count() <= 1, "{code}");
                }
            }
        }
    }
}
