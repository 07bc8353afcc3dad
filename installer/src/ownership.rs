//! Finds the VMs of a folder that has not recorded the ID in their marks. Two installations at a
//! site can have the same names, so a name proves nothing.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use serde_json::Value;

use crate::{
    cluster_file::ClusterFile,
    vms::{Item, Listing},
};

/// What a folder knows of its cluster.
#[derive(Clone, Copy)]
pub struct Evidence<'a> {
    pub file: &'a ClusterFile,
    /// The objects of a backup that its key opens.
    pub stored: &'a [Value],
    /// Whether it has begun to create the cluster, which it does only if the names are free.
    pub has_created: bool,
}

/// Whose a VM or a volume is. Among those of one management cluster, the last variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Unclear,
    NamedByFolder,
    Foreign,
    Own,
}

impl Evidence<'_> {
    /// Returns the ID of the management cluster that has marked the VMs of this folder, or `None`
    /// if the site has none of them.
    pub fn manager(&self, listing: &Listing) -> Result<Option<String>> {
        let key = self.file.key();
        let stored: String = self.stored.iter().map(Value::to_string).collect();
        let mut verdicts = BTreeMap::new();
        for item in listing.vms.iter().chain(&listing.volumes) {
            if let Some(mark) = item.mark.as_ref().filter(|mark| mark.cluster == key) {
                let verdict = verdicts
                    .entry(&mark.management_cluster)
                    .or_insert(Verdict::Unclear);
                *verdict = self.judge(item, &stored).max(*verdict);
            }
        }
        let with = |verdict| {
            let found = verdicts.iter().filter(|(_, found)| **found == verdict);
            found.map(|(id, _)| (*id).clone()).collect::<Vec<_>>()
        };
        let mut own = [with(Verdict::Own), with(Verdict::NamedByFolder)].concat();
        ensure!(
            own.len() <= 1,
            "the management clusters {own:?} each have a cluster {key} at the site; find yours in \
             the description of one of your VMs, and set it as managementId in private/state.json"
        );
        if let (None, Some(id)) = (own.first(), with(Verdict::Unclear).first()) {
            bail!(
                "the site has VMs or volumes of a cluster {key}, but neither their addresses nor a \
                 backup show that it is the one of this folder. If it is, copy its backup.key to \
                 private/, or set managementId in private/state.json to {id}"
            );
        }
        Ok(own.pop())
    }

    fn judge(&self, item: &Item, stored: &str) -> Verdict {
        let address = self.file.address_of_vm(&item.name);
        // Records in annotations are quoted twice.
        let is_stored = ["\"", "\\\""]
            .iter()
            .any(|quote| stored.contains(&format!("{quote}{}{quote}", item.urn)));
        if is_stored || address.is_some_and(|own| item.addresses.contains(&own.to_string())) {
            Verdict::Own
        } else if !item.addresses.is_empty() {
            Verdict::Foreign
        } else if address.is_some() && self.has_created {
            Verdict::NamedByFolder
        } else {
            Verdict::Unclear
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn manager(addresses: &[&str], stored: &[Value], has_created: bool) -> String {
        let mark = json!({"resource": "", "cluster": "default/prod", "managementCluster": "id"});
        let vm = json!({
            "name": "prod-cp-1", "urn": "i-1", "status": "running", "mark": mark,
            "addresses": addresses,
        });
        let listing = serde_json::from_value(json!({"vms": [vm], "volumes": []})).unwrap();
        let evidence = Evidence {
            file: &ClusterFile::example(),
            stored,
            has_created,
        };
        let found = evidence.manager(&listing);
        found.map_or("unclear".to_owned(), Option::unwrap_or_default)
    }

    #[test]
    fn needs_more_than_the_name() {
        let own = "id";
        assert_eq!(manager(&["10.0.1.11"], &[], false), own);
        assert_eq!(manager(&[], &[json!({"vmUrn": "i-1"})], false), own);
        assert_eq!(manager(&[], &[], true), own);
        assert_eq!(manager(&["10.0.2.11"], &[], true), "");
        assert_eq!(manager(&[], &[json!({"vmUrn": "i-10"})], false), "unclear");
    }
}
