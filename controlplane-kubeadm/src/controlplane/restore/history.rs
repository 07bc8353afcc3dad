//! Remembers for how long the probes of Machines have shown the same problem. One probe does not tell
//! a lasting problem from a VM or an etcd that is just starting or stopping.

use std::collections::{BTreeMap, HashMap};

use jiff::Timestamp;

use super::decide::Probe;

/// What earlier probes of a control plane have shown.
#[derive(Clone, Debug, Default)]
pub struct ProbeHistory {
    /// Since when only the kubelet of a Machine has answered, by name.
    without_etcd: HashMap<String, Timestamp>,
    /// Since when each round of probes has had an unclear answer.
    unclear_since: Option<Timestamp>,
}

impl ProbeHistory {
    /// Adds a round of probes, and returns since when some answer has been unclear. The probes at
    /// which only a kubelet answers get the time of the first such probe.
    pub(super) fn add(
        &mut self,
        probes: &mut BTreeMap<String, Probe>,
        now: Timestamp,
    ) -> Option<Timestamp> {
        self.without_etcd
            .retain(|name, _| matches!(probes.get(name), Some(Probe::OnlyKubelet(_))));
        for (name, probe) in probes.iter_mut() {
            if let Probe::OnlyKubelet(since) = probe {
                *since = *self.without_etcd.entry(name.clone()).or_insert(now);
            }
        }
        let is_unclear = probes.values().any(Probe::is_unclear);
        self.unclear_since = is_unclear.then(|| self.unclear_since.unwrap_or(now));
        self.unclear_since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_each_problem_from_its_own_beginning() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut history = ProbeHistory::default();
        let mut add = |second, probe| {
            let mut probes = BTreeMap::from([("m1".to_owned(), probe)]);
            let unclear_since = history.add(&mut probes, at(second));
            (probes.remove("m1").unwrap(), unclear_since)
        };
        let kubelet = |second| Probe::OnlyKubelet(at(second));
        let reset = || Probe::Unusable("connection reset".to_owned());
        assert_eq!(add(0, kubelet(0)), (kubelet(0), None));
        assert_eq!(add(300, kubelet(300)), (kubelet(0), None));
        assert_eq!(add(310, reset()).1, Some(at(310)));
        assert_eq!(add(320, reset()).1, Some(at(310)));
        assert_eq!(add(330, kubelet(330)), (kubelet(330), None));
        assert_eq!(add(340, reset()).1, Some(at(340)));
    }
}
