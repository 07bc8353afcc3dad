//! A connection to etcd that several reconciles share.
//!
//! A new connection costs a port-forward and two TLS handshakes, and a rollout reads etcd dozens of
//! times for each Machine. Only reads use a shared connection, and each of them still asks etcd.

use std::time::Duration;

use etcd::EtcdClusterView;
use tokio::time::{Instant, timeout};

use super::EtcdConnection;

/// Age from which a connection is replaced, so that certificates that no longer work are noticed.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Timeout of a read. It is short, because the API server that carries the connection may have lost
/// power, and a new connection is tried next.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A connection through which etcd was read before.
pub struct OpenEtcd {
    node: String,
    connection: Box<dyn EtcdConnection>,
    opened_at: Instant,
}

impl OpenEtcd {
    /// Keeps a new connection to the member on a Node.
    pub(super) fn new(node: &str, connection: Box<dyn EtcdConnection>) -> Self {
        Self {
            node: node.to_owned(),
            connection,
            opened_at: Instant::now(),
        }
    }

    /// Reads etcd through a member on one of these Nodes. Returns `None` if that needs a new
    /// connection.
    pub(super) async fn view(&mut self, nodes: &[String]) -> Option<EtcdClusterView> {
        if !nodes.contains(&self.node) || self.opened_at.elapsed() >= MAX_AGE {
            return None;
        }
        timeout(TIMEOUT, self.connection.view()).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{BoxFuture, pending};
    use rstest::rstest;
    use tokio::time::sleep;

    use super::{super::pods::Visitor, *};

    type Call<'a, T = ()> = BoxFuture<'a, Result<T, etcd::Error>>;

    /// Answers reads after this time.
    struct Member(Duration);

    impl EtcdConnection for Member {
        fn view(&mut self) -> Call<'_, EtcdClusterView> {
            Box::pin(async {
                sleep(self.0).await;
                Ok(EtcdClusterView::default())
            })
        }

        fn remove<'a>(&'a mut self, _: u64, _: &'a str) -> Call<'a> {
            Box::pin(pending())
        }

        fn move_leader(&mut self, _: u64) -> Call<'_> {
            Box::pin(pending())
        }

        fn perform(&mut self, _: etcd::Task) -> Call<'_, etcd::Space> {
            Box::pin(pending())
        }

        fn scan<'a>(&'a mut self, _: &'a str, _: Visitor<'a>) -> Call<'a> {
            Box::pin(pending())
        }
    }

    #[rstest]
    #[case::working("a", 30, 1, true)]
    #[case::machine_deleted("b", 30, 1, false)]
    #[case::old("a", 60, 1, false)]
    #[case::silent("a", 30, 3, false)]
    #[tokio::test(start_paused = true)]
    async fn reuses_only_a_recent_connection_to_a_remaining_member(
        #[case] remaining: &str,
        #[case] age: u64,
        #[case] latency: u64,
        #[case] is_used: bool,
    ) {
        let mut open = OpenEtcd::new("a", Box::new(Member(Duration::from_secs(latency))));
        sleep(Duration::from_secs(age)).await;
        assert_eq!(open.view(&[remaining.to_owned()]).await.is_some(), is_used);
    }
}
