//! The state of one member, its alarms, and what uses its space.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    Alarm, Error, EtcdClient, Space,
    api::{AlarmRequest, AlarmType, StatusRequest, alarm_request::AlarmAction},
    client::from_alarm_code,
};

/// What a member reports of itself, also without a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// ID of its cluster. Revisions of different clusters cannot be compared.
    pub cluster: u64,
    /// Its version, such as `3.6.5`.
    pub version: String,
    /// With a quorum, it includes all acknowledged writes.
    pub revision: i64,
    /// Whether a majority has confirmed a request.
    pub has_quorum: bool,
    /// Whether it is a learner, which may lack data.
    pub is_learner: bool,
    /// Alarms of all members. They are only known with a quorum.
    pub alarms: Vec<Alarm>,
    /// The space of its database.
    pub space: Space,
}

impl EtcdClient {
    /// Returns the state of the member.
    pub async fn status(&mut self) -> Result<MemberStatus, Error> {
        // This call passes through the log, so the member has applied all earlier writes after it.
        let alarms = self.maintenance.alarm(AlarmRequest::default()).await.ok();
        let status = self.maintenance.status(StatusRequest {}).await;
        let status = status
            .map_err(|status| self.refused("Status", &status))?
            .into_inner();
        let space = Space::of(&status);
        let header = status.header.unwrap_or_default();
        let raised = alarms.iter().flat_map(|found| &found.get_ref().alarms);
        Ok(MemberStatus {
            cluster: header.cluster_id,
            version: status.version,
            revision: header.revision,
            has_quorum: alarms.is_some(),
            is_learner: status.is_learner,
            alarms: raised
                .filter_map(|alarm| from_alarm_code(alarm.alarm))
                .collect(),
            space,
        })
    }

    /// Raises the alarm of a full database. The cluster then accepts only reads and deletions, also
    /// after a restart.
    pub async fn refuse_writes(&mut self) -> Result<(), Error> {
        let status = self.maintenance.status(StatusRequest {}).await;
        let status = status.map_err(|status| self.refused("Status", &status))?;
        let request = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: status.into_inner().header.unwrap_or_default().member_id,
            alarm: AlarmType::Nospace.into(),
        };
        let raised = self.maintenance.alarm(request).await;
        raised
            .map(drop)
            .map_err(|status| self.refused("Alarm", &status))
    }

    /// Ends the alarms of a full database, and no others.
    pub async fn accept_writes(&mut self) -> Result<(), Error> {
        self.end_alarms(|alarm| alarm == Alarm::NoSpace).await
    }

    /// Returns the folders below `prefix/` with the sizes of their values in bytes, the largest
    /// first. For Kubernetes, a folder is a resource in a namespace.
    pub async fn folder_sizes(&mut self, prefix: &str) -> Result<Vec<(String, usize)>, Error> {
        let mut sizes = BTreeMap::<String, usize>::new();
        let add = |key: &[u8], value: &[u8]| {
            let key = String::from_utf8_lossy(key.get(prefix.len() + 1..).unwrap_or_default());
            let (folder, _) = key.rsplit_once('/').unwrap_or_default();
            *sizes.entry(folder.to_owned()).or_default() += value.len();
        };
        self.scan(prefix, add).await?;
        let mut sizes = Vec::from_iter(sizes);
        sizes.sort_by_key(|(_, size)| Reverse(*size));
        Ok(sizes)
    }
}
