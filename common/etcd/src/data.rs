//! Reads and changes the data of a member.

use tonic::{Code, Status, Streaming};

use crate::{
    Alarm, Error, EtcdClient,
    api::{
        AlarmRequest, CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest,
        RangeRequest, SnapshotRequest, SnapshotResponse, alarm_request::AlarmAction,
    },
    client::from_alarm_code,
};

/// Number of values in a page.
const PAGE: i64 = 32;

/// The database of a member, followed by its SHA-256.
pub struct SnapshotStream {
    client: EtcdClient,
    chunks: Streaming<SnapshotResponse>,
}

impl SnapshotStream {
    /// Returns the next bytes, or `None` at the end.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let chunk = tokio::time::timeout(self.client.timeout, self.chunks.message()).await;
        let chunk =
            chunk.unwrap_or_else(|_| Err(Status::deadline_exceeded("the member stopped sending")));
        Ok(chunk
            .map_err(|status| self.client.refused("Snapshot", &status))?
            .map(|chunk| chunk.blob))
    }
}

impl EtcdClient {
    /// Starts a snapshot. It has all writes that the cluster had acknowledged before the last call
    /// of [`Self::revision`].
    pub async fn snapshot(mut self) -> Result<SnapshotStream, Error> {
        let chunks = self.maintenance.snapshot(SnapshotRequest {}).await;
        let chunks = chunks
            .map_err(|status| self.refused("Snapshot", &status))?
            .into_inner();
        Ok(SnapshotStream {
            client: self,
            chunks,
        })
    }

    /// Waits until the member has all acknowledged writes, and returns their revision.
    pub async fn revision(&mut self) -> Result<i64, Error> {
        let found = self
            .kv
            .range(RangeRequest {
                key: vec![0],
                ..RangeRequest::default()
            })
            .await;
        let found = found
            .map_err(|status| self.refused("Range", &status))?
            .into_inner();
        Ok(found.header.unwrap_or_default().revision)
    }

    /// Returns the value of a key.
    pub async fn get(&mut self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let found = self
            .kv
            .range(RangeRequest {
                key: key.into(),
                ..RangeRequest::default()
            })
            .await;
        let found = found
            .map_err(|status| self.refused("Range", &status))?
            .into_inner();
        Ok(found.kvs.into_iter().next().map(|pair| pair.value))
    }

    /// Calls `visit` with each key below `folder/` and its value.
    pub async fn scan(
        &mut self,
        folder: &str,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), Error> {
        // `0` is the character after `/`.
        let mut key = format!("{folder}/").into_bytes();
        let range_end = format!("{folder}0").into_bytes();
        loop {
            let page = self
                .kv
                .range(RangeRequest {
                    key,
                    range_end: range_end.clone(),
                    limit: PAGE,
                })
                .await;
            let page = page
                .map_err(|status| self.refused("Range", &status))?
                .into_inner()
                .kvs;
            for pair in &page {
                visit(&pair.key, &pair.value);
            }
            let Some(last) = page.last() else {
                return Ok(());
            };
            key = [&last.key[..], &[0]].concat();
        }
    }

    /// Sets the value of a key.
    pub async fn put(&mut self, key: &str, value: &[u8]) -> Result<(), Error> {
        self.write(PutRequest {
            key: key.into(),
            value: value.to_vec(),
            ignore_lease: false,
        })
        .await
    }

    /// Changes the value of an existing key, which keeps its lease.
    pub async fn update(&mut self, key: &str, value: &[u8]) -> Result<(), Error> {
        self.write(PutRequest {
            key: key.into(),
            value: value.to_vec(),
            ignore_lease: true,
        })
        .await
    }

    async fn write(&mut self, request: PutRequest) -> Result<(), Error> {
        self.kv
            .put(request)
            .await
            .map(drop)
            .map_err(|status| self.refused("Put", &status))
    }

    /// Removes all earlier revisions, and waits until they have left the database.
    pub async fn compact(&mut self) -> Result<(), Error> {
        let request = CompactionRequest {
            revision: self.revision().await?,
            physical: true,
        };
        match self.kv.compact(request).await {
            // Nothing was written since the last compaction.
            Err(status) if status.code() == Code::OutOfRange => Ok(()),
            Err(status) => Err(self.refused("Compact", &status)),
            Ok(_) => Ok(()),
        }
    }

    /// Deletes a key. Succeeds if it does not exist.
    pub async fn delete(&mut self, key: &str) -> Result<(), Error> {
        let deleted = self
            .kv
            .delete_range(DeleteRangeRequest { key: key.into() })
            .await;
        deleted
            .map(drop)
            .map_err(|status| self.refused("DeleteRange", &status))
    }

    /// Ends all alarms, also those of members that no longer exist.
    pub async fn disarm(&mut self) -> Result<(), Error> {
        self.end_alarms(|_| true).await
    }

    pub(crate) async fn end_alarms(&mut self, is_meant: fn(Alarm) -> bool) -> Result<(), Error> {
        let raised = self.maintenance.alarm(AlarmRequest::default()).await;
        for alarm in raised
            .map_err(|status| self.refused("Alarm", &status))?
            .into_inner()
            .alarms
        {
            if !from_alarm_code(alarm.alarm).is_some_and(is_meant) {
                continue;
            }
            let action = AlarmAction::Deactivate.into();
            let request = AlarmRequest {
                action,
                member_id: alarm.member_id,
                alarm: alarm.alarm,
            };
            self.maintenance
                .alarm(request)
                .await
                .map_err(|status| self.refused("Alarm", &status))?;
        }
        Ok(())
    }

    /// Removes unused space from the member's database.
    pub async fn defragment(&mut self) -> Result<(), Error> {
        let done = self.maintenance.defragment(DefragmentRequest {}).await;
        done.map(drop)
            .map_err(|status| self.refused("Defragment", &status))
    }
}
