//! Remembers for how long the probes of Machines have shown the same problem. One probe does not tell
//! a lasting problem from a VM or an etcd that is just starting or stopping.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::decide::Probe;

/// What earlier probes of a control plane have shown, by the name of the Machine.
#[derive(Clone, Debug, Default)]
pub struct ProbeHistory {
    /// Since when only the kubelet has answered. Broken connections in between do not end this
    /// time, or an etcd that crashes at each start would be waited for forever.
    without_etcd: BTreeMap<String, Timestamp>,
    /// Since when each answer has been unclear.
    unclear: BTreeMap<String, Timestamp>,
}

impl ProbeHistory {
    /// Adds a round of probes, and returns since when each unclear answer has lasted. The probes at
    /// which only a kubelet answers get the time of the first such probe.
    pub(super) fn add(
        &mut self,
        probes: &mut BTreeMap<String, Probe>,
        now: Timestamp,
    ) -> BTreeMap<String, Timestamp> {
        self.without_etcd.retain(|name, _| {
            matches!(
                probes.get(name),
                Some(Probe::OnlyKubelet(_) | Probe::Unusable(_))
            )
        });
        self.unclear
            .retain(|name, _| probes.get(name).is_some_and(Probe::is_unclear));
        for (name, probe) in probes {
            if let Probe::OnlyKubelet(since) = probe {
                *since = *self.without_etcd.entry(name.clone()).or_insert(now);
            } else if probe.is_unclear() {
                self.unclear.entry(name.clone()).or_insert(now);
            }
        }
        self.unclear.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn reset() -> Probe {
        Probe::Unusable("connection reset".to_owned())
    }

    #[test]
    fn dates_each_problem_from_its_own_beginning() {
        let mut history = ProbeHistory::default();
        let mut add = |second, probe| {
            let mut probes = BTreeMap::from([("m1".to_owned(), probe)]);
            let unclear_since = history.add(&mut probes, at(second)).remove("m1");
            (probes.remove("m1").unwrap(), unclear_since)
        };
        let kubelet = |second| Probe::OnlyKubelet(at(second));
        assert_eq!(add(0, kubelet(0)), (kubelet(0), None));
        assert_eq!(add(300, kubelet(300)), (kubelet(0), None));
        assert_eq!(add(310, reset()).1, Some(at(310)));
        assert_eq!(add(320, reset()).1, Some(at(310)));
        assert_eq!(add(330, kubelet(330)), (kubelet(0), None));
        assert_eq!(add(340, reset()).1, Some(at(340)));
        assert_eq!(add(350, Probe::Silent).1, None);
        assert_eq!(add(360, kubelet(360)).0, kubelet(360));
    }

    #[test]
    fn does_not_add_up_the_problems_of_two_machines() {
        let mut history = ProbeHistory::default();
        for (second, name) in [(0, "m1"), (100, "m2")] {
            let mut probes = BTreeMap::from([(name.to_owned(), reset())]);
            assert_eq!(
                history.add(&mut probes, at(second)),
                BTreeMap::from([(name.to_owned(), at(second))])
            );
        }
    }
}
