//! Options of `cargo xtask bench fleet`. They are passed on to the `e2e` binary, which runs the
//! benchmark.

use clap::{Args, ValueEnum};

/// Size of the fleet, and phases of the benchmark.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Number of clusters
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub clusters: u16,
    /// Number of control plane machines and workers per cluster
    #[arg(long, value_enum, default_value = "1+1")]
    pub shape: Shape,
    /// Kubeadm providers to measure. Core Cluster API is always upstream's, and the infrastructure
    /// provider this project's
    #[arg(long, value_enum, default_value = "basalt")]
    pub managers: Managers,
    /// Also measure upstream's kubeadm providers, and print both results side by side
    #[arg(long, conflicts_with = "managers")]
    pub beside_upstream: bool,
    /// Repeat the measurement. The comparison then shows medians, and the range of each ratio
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub runs: u8,
    /// Time to measure the fleet without changes after its creation, in seconds
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    pub idle: u32,
    /// End after the idle phase, without scaling, upgrades, remediation and deletion
    #[arg(long)]
    pub short: bool,
    /// After the idle phase, only upgrade the clusters
    #[arg(long, conflicts_with = "short")]
    pub upgrade_only: bool,
    /// Number of unrelated Secrets to create in the management cluster first. They must not
    /// increase the memory of a provider
    #[arg(long, default_value_t = 0, value_name = "NUMBER")]
    pub foreign_secrets: u32,
}

/// Number of machines per cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shape {
    /// One control plane machine and one worker
    #[value(name = "1+1")]
    OneAndOne,
    /// Three control plane machines and two workers
    #[value(name = "3+2")]
    ThreeAndTwo,
    /// Three control plane machines and fifty workers
    #[value(name = "3+50")]
    ThreeAndFifty,
}

/// Project whose kubeadm providers run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Managers {
    /// Providers of this project
    #[default]
    Basalt,
    /// Providers of upstream Cluster API
    Upstream,
}

impl Shape {
    /// Number of control plane machines.
    pub fn control_plane(self) -> u32 {
        match self {
            Self::OneAndOne => 1,
            Self::ThreeAndTwo | Self::ThreeAndFifty => 3,
        }
    }

    /// Number of workers.
    pub fn workers(self) -> u32 {
        match self {
            Self::OneAndOne => 1,
            Self::ThreeAndTwo => 2,
            Self::ThreeAndFifty => 50,
        }
    }
}

impl Options {
    /// Returns the providers to measure, in order.
    pub fn measured(&self) -> Vec<Managers> {
        if self.beside_upstream {
            vec![Managers::Basalt, Managers::Upstream]
        } else {
            vec![self.managers]
        }
    }

    /// Returns the options as command-line arguments.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![
            format!("--clusters={}", self.clusters),
            format!("--shape={}", name(self.shape)),
            format!("--idle={}", self.idle),
            format!("--runs={}", self.runs),
            format!("--foreign-secrets={}", self.foreign_secrets),
        ];
        arguments.push(if self.beside_upstream {
            "--beside-upstream".to_owned()
        } else {
            format!("--managers={}", name(self.managers))
        });
        if self.short {
            arguments.push("--short".to_owned());
        }
        if self.upgrade_only {
            arguments.push("--upgrade-only".to_owned());
        }
        arguments
    }
}

/// Returns the command-line name of a value.
pub fn name(value: impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map(|value| value.get_name().to_owned())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn parse(arguments: &[String]) -> Options {
        Line::try_parse_from(std::iter::once("fleet".to_owned()).chain(arguments.iter().cloned()))
            .unwrap()
            .options
    }

    #[test]
    fn options_are_handed_on_whole() {
        for line in [
            vec![],
            vec![
                "--clusters=100",
                "--shape=3+2",
                "--managers=upstream",
                "--idle=20",
                "--foreign-secrets=5000",
                "--upgrade-only",
            ],
            vec!["--beside-upstream", "--short", "--runs=3"],
        ] {
            let line: Vec<String> = line.into_iter().map(str::to_owned).collect();
            let options = parse(&line);
            assert_eq!(parse(&options.arguments()), options);
        }
    }

    #[test]
    fn beside_upstream_runs_ours_first() {
        assert_eq!(
            parse(&["--beside-upstream".to_owned()]).measured(),
            [Managers::Basalt, Managers::Upstream]
        );
    }
}
