//! Text reports of results.

use std::collections::BTreeMap;

use environment::providers::{BOOTSTRAP, CONTROL_PLANE, CORE, DCS};

use super::{
    api_server::Counters,
    record::{Pair, Phase, Run},
    run::{CREATE, IDLE, UPGRADE},
    statistics::{Spread, number, percent},
};
use crate::measure::Requests;

const MEBIBYTE: f64 = 1_048_576.0;
/// Managers in the order of the report. Other processes follow.
const MANAGERS: &[&str] = &[CORE.name, BOOTSTRAP.name, CONTROL_PLANE.name, DCS.name];
/// Managers of the compared providers.
const REPLACED: &[&str] = &[BOOTSTRAP.name, CONTROL_PLANE.name];
/// Stands for all phases together.
const TOTAL: &str = "total";
/// Maximum number of listed kinds of requests.
const MAX_KINDS: usize = 12;

/// Returns the report of a run.
pub fn one(run: &Run) -> String {
    let mut text = format!(
        "{} clusters of {}, {} kubeadm providers\n\n",
        run.clusters, run.shape, run.managers
    );
    text.push_str(&phases(run));
    if let Some(create) = run.phase(CREATE) {
        text.push_str(&format!(
            "\nCreation:\n{}",
            costs(create, usize::from(run.clusters))
        ));
        text.push_str(&server(&create.server));
    }
    if let Some(idle) = run.phase(IDLE) {
        text.push_str(&format!(
            "\nIdle for {:.0} s:\n{}",
            idle.seconds,
            idleness(idle)
        ));
        text.push_str(&server(&idle.server));
    }
    if let Some(upgrade) = run.phase(UPGRADE) {
        text.push_str("\nUpgrade:\n");
        text.push_str(&costs(upgrade, usize::from(run.clusters)));
    }
    if let Some(last) = run.phases.last() {
        text.push_str(&format!("\nFrom creation to {}:\n", last.name));
        text.push_str(&costs(&total(run), usize::from(run.clusters)));
    }
    if let Some(secrets) = &run.secrets {
        text.push_str(&format!(
            "\n{} unrelated Secrets, resident memory before and after in MiB:\n",
            secrets.number
        ));
        for name in ordered(&secrets.resident_mib) {
            let [before, after] = secrets.resident_mib[name];
            text.push_str(&format!(
                "  {name:<24} {before:>8.1} {after:>8.1} {:>+8.1}\n",
                after - before
            ));
        }
    }
    text
}

fn phases(run: &Run) -> String {
    let mut text = format!(
        "{:<24} {:>10} {:>9} {:>9} {:>9} {:>9}\n",
        "phase", "clusters", "seconds", "p50", "p99", "max"
    );
    for phase in &run.phases {
        let of = if phase.clusters > 0 {
            format!("{}/{}", phase.each.len(), phase.clusters)
        } else {
            String::new()
        };
        text.push_str(&format!(
            "{:<24} {of:>10} {:>9.1}",
            phase.name, phase.seconds
        ));
        if let Some(Spread { p50, p99, max }) = Spread::of(&phase.each) {
            text.push_str(&format!(" {p50:>9.1} {p99:>9.1} {max:>9.1}"));
        }
        text.push('\n');
    }
    text
}

/// Returns the sum of all phases.
fn total(run: &Run) -> Phase {
    let mut total = Phase::default();
    for phase in &run.phases {
        total.seconds += phase.seconds;
        for (name, used) in &phase.processes {
            let sum = total.processes.entry(name.clone()).or_default();
            sum.cpu_seconds += used.cpu_seconds;
            sum.resident_mib = used.resident_mib;
            sum.peak_mib = used.peak_mib;
        }
        for (name, requests) in &phase.requests {
            let sum = total.requests.entry(name.clone()).or_default();
            for (kind, count) in &requests.by_kind {
                *sum.by_kind.entry(kind.clone()).or_default() += count;
            }
            sum.leases += requests.leases;
            sum.conflicts += requests.conflicts;
            sum.throttled += requests.throttled;
        }
    }
    total
}

/// Returns the resources of processes, and the requests of managers.
fn costs(phase: &Phase, clusters: usize) -> String {
    let mut text = format!(
        "  {:<24} {:>8} {:>9} {:>9} {:>9} {:>12} {:>10} {:>6} {:>6}\n",
        "", "CPU s", "peak MiB", "reads", "writes", "per cluster", "conflicts", "%", "429"
    );
    for name in ordered(&phase.processes) {
        let used = phase.processes[name];
        text.push_str(&format!(
            "  {name:<24} {:>8.2} {:>9.1}",
            used.cpu_seconds, used.peak_mib
        ));
        if let Some(requests) = phase.requests.get(name) {
            text.push_str(&format!(
                " {:>9} {:>9} {:>12.1} {:>10} {:>6.2} {:>6}",
                requests.reads(),
                requests.writes(),
                per_cluster(requests, clusters),
                requests.conflicts,
                percent(requests.conflicts, requests.writes()),
                requests.throttled
            ));
        }
        text.push('\n');
    }
    for name in MANAGERS
        .iter()
        .filter(|name| phase.requests.contains_key(**name))
    {
        let counts = phase.requests[*name]
            .by_kind
            .iter()
            .map(|(kind, count)| (kind, *count));
        text.push_str(&format!("  {name}: {}\n", most(counts)));
    }
    text
}

fn idleness(idle: &Phase) -> String {
    let mut text = format!(
        "  {:<24} {:>8} {:>9} {:>9} {:>9} {:>9} {:>9}\n",
        "", "mCPU", "MiB", "files", "reads", "writes", "leases"
    );
    for name in ordered(&idle.processes) {
        let used = idle.processes[name];
        text.push_str(&format!(
            "  {name:<24} {:>8.1} {:>9.1} {:>9}",
            millicpu(idle, name),
            used.resident_mib,
            used.open_files
        ));
        if let Some(requests) = idle.requests.get(name) {
            text.push_str(&format!(
                " {:>9} {:>9} {:>9}",
                requests.reads(),
                requests.writes(),
                requests.leases
            ));
        }
        text.push('\n');
    }
    for (name, requests) in idle
        .requests
        .iter()
        .filter(|(_, requests)| !requests.by_kind.is_empty())
    {
        text.push_str(&format!(
            "  {name}: {}\n",
            most(requests.by_kind.iter().map(|(kind, count)| (kind, *count)))
        ));
    }
    text
}

/// Returns the work of the API server for all clients.
fn server(counters: &Counters) -> String {
    let all: usize = counters.requests.values().sum();
    let counts = counters.requests.iter().map(|(kind, count)| (kind, *count));
    let events: usize = counters
        .watched
        .values()
        .map(|watched| watched.events)
        .sum();
    let code = |code: &str| counters.codes.get(code).copied().unwrap_or_default();
    format!(
        "  API server: {all} requests ({} with 409, {} with 429, {} with 5xx): {}\n  watches: \
         {events} events, {:.1} MiB; etcd database {:.0} MiB\n",
        code("409"),
        code("429"),
        counters
            .codes
            .iter()
            .filter(|(code, _)| code.starts_with('5'))
            .map(|(_, count)| count)
            .sum::<usize>(),
        most(counts),
        mebibytes(counters.watch_bytes()),
        mebibytes(counters.store),
    )
}

/// Returns the most frequent kinds of requests.
fn most<'a>(counts: impl Iterator<Item = (&'a String, usize)>) -> String {
    let mut counts: Vec<(&String, usize)> = counts.collect();
    counts.sort_by(|one, other| other.1.cmp(&one.1).then(one.0.cmp(other.0)));
    let shown: Vec<String> = counts
        .iter()
        .take(MAX_KINDS)
        .map(|(kind, count)| format!("{count} {kind}"))
        .collect();
    if counts.len() > MAX_KINDS {
        format!("{} …", shown.join(", "))
    } else {
        shown.join(", ")
    }
}

/// Adds a row with a value of both runs, unless one of them lacks the value.
type AddRow<'a> = dyn FnMut(&str, &dyn Fn(&Run) -> Option<f64>) + 'a;

/// Returns the medians of a value in both projects and of its ratio, and the range of several
/// ratios.
fn cells(pairs: &[Pair], value: &dyn Fn(&Run) -> Option<f64>) -> Option<String> {
    let own: Vec<_> = pairs
        .iter()
        .map(|pair| value(&pair.basalt))
        .collect::<Option<_>>()?;
    let upstream: Vec<_> = pairs
        .iter()
        .map(|pair| value(&pair.upstream))
        .collect::<Option<_>>()?;
    let ratios: Vec<_> = own
        .iter()
        .zip(&upstream)
        .map(|(own, upstream)| own / upstream)
        .collect();
    let Spread { p50, max, .. } = Spread::of(&ratios)?;
    let min = ratios.into_iter().fold(max, f64::min);
    let ratio = match pairs {
        _ if upstream.contains(&0.0) => format!("{:>7}", "-"),
        [_] => format!("{p50:>7.2}"),
        _ => format!("{p50:>7.2} ({min:.2} to {max:.2})"),
    };
    Some(format!(
        "{:>12.1} {:>12.1} {ratio}",
        Spread::of(&own)?.p50,
        Spread::of(&upstream)?.p50
    ))
}

/// Compares this project's providers with upstream's.
pub fn compare(pairs: &[Pair]) -> String {
    let Some(Pair { basalt, upstream }) = pairs.first() else {
        return String::new();
    };
    let mut text = format!(
        "{} clusters of {}\n{:<44} {:>12} {:>12} {:>7}\n",
        basalt.clusters, basalt.shape, "", basalt.managers, upstream.managers, "ratio"
    );
    let mut row = |label: &str, value: &dyn Fn(&Run) -> Option<f64>| {
        text.extend(cells(pairs, value).map(|cells| format!("{label:<44} {cells}\n")));
    };
    for name in basalt
        .phases
        .iter()
        .map(|phase| &*phase.name)
        .filter(|name| *name != IDLE)
    {
        row(&format!("{name}: all, s"), &|run| {
            run.phase(name).map(|phase| phase.seconds)
        });
        let spread = |run: &Run| Spread::of(&run.phase(name)?.each);
        row(&format!("{name}: p50, s"), &|run| Some(spread(run)?.p50));
        row(&format!("{name}: p99, s"), &|run| Some(spread(run)?.p99));
        row(&format!("{name}: max, s"), &|run| Some(spread(run)?.max));
    }
    let create = |run: &Run| run.phase(CREATE).cloned();
    for name in REPLACED {
        row(&format!("{name}: CPU until available, s"), &|run| {
            Some(create(run)?.processes.get(*name)?.cpu_seconds)
        });
        row(&format!("{name}: peak until available, MiB"), &|run| {
            Some(create(run)?.processes.get(*name)?.peak_mib)
        });
        row(&format!("{name}: writes per cluster"), &|run| {
            Some(per_cluster(
                create(run)?.requests.get(*name)?,
                usize::from(run.clusters),
            ))
        });
        row(&format!("{name}: reads per cluster"), &|run| {
            Some(number(create(run)?.requests.get(*name)?.reads()) / f64::from(run.clusters))
        });
        row(&format!("{name}: conflicts, % of writes"), &|run| {
            let create = create(run)?;
            let requests = create.requests.get(*name)?;
            Some(percent(requests.conflicts, requests.writes()))
        });
        row(&format!("{name}: CPU total, s"), &|run| {
            Some(total(run).processes.get(*name)?.cpu_seconds)
        });
        row(&format!("{name}: peak total, MiB"), &|run| {
            Some(total(run).processes.get(*name)?.peak_mib)
        });
        row(&format!("{name}: idle, mCPU"), &|run| {
            Some(millicpu(run.phase(IDLE)?, name))
        });
        row(&format!("{name}: idle, writes"), &|run| {
            Some(
                run.phase(IDLE)?
                    .requests
                    .get(*name)
                    .map_or(0.0, |requests| number(requests.writes())),
            )
        });
    }
    for name in [
        CORE.name,
        DCS.name,
        "kube-apiserver",
        "etcd",
        "dcs-simulator",
    ] {
        row(&format!("{name}: CPU until available, s"), &|run| {
            Some(create(run)?.processes.get(name)?.cpu_seconds)
        });
        row(&format!("{name}: peak until available, MiB"), &|run| {
            Some(create(run)?.processes.get(name)?.peak_mib)
        });
    }
    row("watches: sent until available, MiB", &|run| {
        Some(mebibytes(create(run)?.server.watch_bytes()))
    });
    compare_sums(&mut row, CREATE, "both", REPLACED);
    compare_sums(&mut row, UPGRADE, "bootstrap", &[BOOTSTRAP.name]);
    compare_sums(&mut row, UPGRADE, "control plane", &[CONTROL_PLANE.name]);
    compare_sums(&mut row, UPGRADE, "both", REPLACED);
    compare_sums(&mut row, TOTAL, "both", REPLACED);
    for name in [CORE.name, "kube-apiserver"] {
        row(&format!("{TOTAL}: CPU of {name}, s"), &|run| {
            Some(total(run).processes.get(name)?.cpu_seconds)
        });
    }
    text
}

/// Compares what some managers need together in a phase, or in the [`TOTAL`] of all.
fn compare_sums(row: &mut AddRow<'_>, phase: &str, label: &str, names: &[&str]) {
    let sum = |run: &Run, value: &dyn Fn(&Phase, &str) -> Option<f64>| -> Option<f64> {
        let phase = match phase {
            TOTAL => &total(run),
            _ => run.phase(phase)?,
        };
        names.iter().map(|name| value(phase, name)).sum()
    };
    row(&format!("{phase}: CPU of {label}, s"), &|run| {
        sum(run, &|phase, name| {
            Some(phase.processes.get(name)?.cpu_seconds)
        })
    });
    row(&format!("{phase}: peak of {label}, MiB"), &|run| {
        sum(run, &|phase, name| {
            Some(phase.processes.get(name)?.peak_mib)
        })
    });
    row(&format!("{phase}: writes of {label} per cluster"), &|run| {
        let clusters = usize::from(run.clusters);
        sum(run, &|phase, name| {
            Some(per_cluster(phase.requests.get(name)?, clusters))
        })
    });
    row(&format!("{phase}: reads of {label} per cluster"), &|run| {
        sum(run, &|phase, name| {
            Some(number(phase.requests.get(name)?.reads()) / f64::from(run.clusters))
        })
    });
}

fn per_cluster(requests: &Requests, clusters: usize) -> f64 {
    number(requests.writes()) / number(clusters.max(1))
}

fn millicpu(idle: &Phase, name: &str) -> f64 {
    idle.processes.get(name).map_or(0.0, |used| {
        1000.0 * used.cpu_seconds / idle.seconds.max(f64::EPSILON)
    })
}

fn mebibytes(bytes: usize) -> f64 {
    number(bytes) / MEBIBYTE
}

/// Returns the names of processes, managers first.
fn ordered<V>(processes: &BTreeMap<String, V>) -> Vec<&str> {
    let managers = MANAGERS
        .iter()
        .copied()
        .filter(|name| processes.contains_key(*name));
    let others = processes
        .keys()
        .map(String::as_str)
        .filter(|name| !MANAGERS.contains(name));
    managers.chain(others).collect()
}

#[cfg(test)]
pub mod tests {
    use xtask::fleet::{Managers, Shape, name};

    use super::*;
    use crate::{
        fleet::record::{Sample, Secrets},
        measure::Usage,
    };

    /// Results with two clusters, a manager and the API server.
    pub fn example(managers: Managers, cpu: f64) -> Run {
        let requests = |writes: usize, conflicts| Requests {
            by_kind: [
                ("patch machines".to_owned(), writes),
                ("get machines".to_owned(), 3),
            ]
            .into(),
            leases: 1,
            conflicts,
            throttled: 0,
        };
        let used = |cpu_seconds| Usage {
            cpu_seconds,
            resident_mib: 20.0,
            peak_mib: 25.0,
            open_files: 7,
        };
        let phase = |name: &str, each: Vec<f64>, writes| Phase {
            name: name.to_owned(),
            seconds: 100.0,
            clusters: each.len(),
            each,
            processes: [
                (BOOTSTRAP.name.to_owned(), used(cpu)),
                ("kube-apiserver".to_owned(), used(9.0)),
            ]
            .into(),
            requests: [(BOOTSTRAP.name.to_owned(), requests(writes, writes / 10))].into(),
            ..Phase::default()
        };
        let sample = |at: f64| Sample {
            at,
            available: 1,
            machines_available: 2,
            processes: [(BOOTSTRAP.name.to_owned(), [at / 10.0, 20.0])].into(),
            requests: [(BOOTSTRAP.name.to_owned(), [1, 2, 0])].into(),
        };
        Run {
            managers: name(managers),
            clusters: 2,
            shape: name(Shape::OneAndOne),
            secrets: Some(Secrets {
                number: 10,
                resident_mib: [(BOOTSTRAP.name.to_owned(), [15.0, 15.5])].into(),
            }),
            phases: vec![
                phase(CREATE, vec![40.0, 60.0], 50),
                phase(IDLE, vec![], 0),
                phase("delete", vec![10.0, 12.0], 10),
            ],
            samples: (0..20).map(|index| sample(f64::from(index))).collect(),
            ..Run::default()
        }
    }

    /// Returns the words after the start of a line.
    fn line<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
        let line = text
            .lines()
            .find(|line| line.trim_start().starts_with(start));
        line.map(|line| {
            line.trim_start()[start.len()..]
                .split_whitespace()
                .collect()
        })
        .unwrap_or_default()
    }

    #[test]
    fn reports_durations_and_resources() {
        let text = one(&example(Managers::Basalt, 2.0));
        assert_eq!(
            line(&text, "create"),
            ["2/2", "100.0", "40.0", "60.0", "60.0"]
        );
        assert_eq!(
            line(&text, "bootstrap-kubeadm "),
            ["2.00", "25.0", "3", "50", "25.0", "5", "10.00", "0"]
        );
        assert_eq!(line(&text, "kube-apiserver"), ["9.00", "25.0"]);
        let idle = text.split("Idle for 100 s").nth(1).unwrap();
        assert_eq!(
            line(idle, "bootstrap-kubeadm "),
            ["20.0", "20.0", "7", "3", "0", "1"]
        );
        let whole = text.split("From creation to delete").nth(1).unwrap();
        assert_eq!(
            line(whole, "bootstrap-kubeadm "),
            ["6.00", "25.0", "9", "60", "30.0", "6", "10.00", "0"]
        );
        assert_eq!(
            text.lines().last().unwrap().split_whitespace().last(),
            Some("+0.5")
        );
    }

    #[test]
    fn compares_an_upgrade() {
        let upgraded = |mut run: Run| {
            let create = run.phases[0].clone();
            run.phases.push(Phase {
                name: UPGRADE.to_owned(),
                ..create
            });
            run
        };
        let text = compare(&[Pair {
            basalt: upgraded(example(Managers::Basalt, 2.0)),
            upstream: upgraded(example(Managers::Upstream, 8.0)),
        }]);
        assert_eq!(line(&text, "upgrade: all, s"), ["100.0", "100.0", "1.00"]);
        assert_eq!(
            line(&text, "upgrade: CPU of bootstrap, s"),
            ["2.0", "8.0", "0.25"]
        );
        assert_eq!(
            line(&text, "upgrade: writes of bootstrap per cluster"),
            ["25.0", "25.0", "1.00"]
        );
        assert_eq!(
            line(&text, "total: CPU of kube-apiserver, s"),
            ["36.0", "36.0", "1.00"]
        );
    }

    #[test]
    fn compares_by_the_median_and_shows_the_range() {
        let pairs = [4.0, 1.6, 2.0].map(|seconds| Pair {
            basalt: example(Managers::Basalt, seconds),
            upstream: example(Managers::Upstream, 8.0),
        });
        let text = compare(&pairs);
        assert_eq!(
            line(&text, "bootstrap-kubeadm: CPU until available, s"),
            ["2.0", "8.0", "0.25", "(0.20", "to", "0.50)"]
        );
        assert_eq!(
            line(&text, "bootstrap-kubeadm: idle, writes"),
            ["0.0", "0.0", "-"]
        );
        assert!(
            !text.contains("controlplane-kubeadm: CPU"),
            "it has no measurements"
        );
    }
}
