//! Installs the programs of the host that a run needs, and names the missing ones before any build.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use xtask::{
    needs::{Need, Program},
    packages,
    progress::Progress,
    tier::Tier,
};

use super::{rows::OTHER_TESTS, scope::Scope, whole_commands};
use crate::{environment, image, qemu, release::keepalived};

const SHELLCHECK: Program = Program::new("shellcheck", &["shellcheck"]);

/// A program, and a test that is skipped without it.
struct Use {
    program: Program,
    test: String,
}

/// Installs what it can. With `--deny-skips`, a missing program ends the run, unless that run keeps
/// the results of the other tests.
pub fn provide(scope: &Scope<'_>, progress: &Progress) -> Result<()> {
    let mut tiers = scope.tiers.clone();
    tiers.retain(|tier| *tier != Tier::Node || environment::sandbox_problem().is_none());
    let mut uses = uses(scope, &tiers);
    let is_missing = |used: &Use| packages::find(used.program.name).is_none();
    uses.retain(is_missing);
    let wanted: BTreeSet<_> = uses.iter().flat_map(|used| used.program.packages).collect();
    if !wanted.is_empty() && packages::can_install() {
        packages::install(&wanted.into_iter().copied().collect::<Vec<_>>(), progress)?;
        uses.retain(is_missing);
    }
    for line in describe(&uses) {
        progress.notice(line);
    }
    ensure!(
        uses.is_empty() || !scope.options.deny_skips || scope.options.all,
        "--deny-skips: install these programs, or run the tests with .ci/with-tools"
    );
    let scenarios = tiers.iter().flat_map(|tier| scope.scenarios(*tier));
    let running = scenarios.filter(|listed| listed.missing_program().is_none());
    let tools: Vec<_> = running
        .flat_map(|listed| &listed.needs)
        .flat_map(|need| build_tools(*need))
        .collect();
    packages::require(&tools, progress)
}

fn uses(scope: &Scope<'_>, tiers: &[Tier]) -> Vec<Use> {
    let mut uses = Vec::new();
    let mut add = |programs: &[Program], test: &str| {
        uses.extend(programs.iter().map(|&program| Use {
            program,
            test: test.to_owned(),
        }));
    };
    for &tier in tiers {
        if scope.has(tier, OTHER_TESTS) {
            let test = format!("a part of the tier {}", xtask::fleet::name(tier));
            add(&of_other_tests(scope, tier), &test);
        }
        for listed in scope.scenarios(tier) {
            for need in &listed.needs {
                add(&need.programs(), &format!("{:?}", listed.name));
            }
        }
        for scenario in whole_commands::SCENARIOS {
            if tier == Tier::Node && scope.options.soak && scope.has(tier, scenario.name) {
                add(scenario.programs, &format!("{:?}", scenario.name));
            }
        }
    }
    uses
}

/// Returns the programs for the tests of a tier that are not scenarios.
fn of_other_tests(scope: &Scope<'_>, tier: Tier) -> Vec<Program> {
    let options = scope.options;
    let mut programs = Vec::new();
    match tier {
        Tier::Lint => {
            if options.has_quick_part() {
                let others = ["cargo-deny", "mdbook"].map(|name| Program::new(name, &[]));
                programs.extend(others.into_iter().chain([SHELLCHECK]));
            }
            programs.extend(
                options
                    .has_slow_part()
                    .then_some(Program::new("actionlint", &[])),
            );
        }
        Tier::Api => {
            programs.extend(
                [Need::Backup, Need::Minio]
                    .into_iter()
                    .flat_map(Need::programs),
            );
            // Only the built tests can tell whether a filter selects them, and Chromium is large.
            if options.has_slow_part() && options.test_filter().is_none() {
                programs.extend([
                    Program::new("chromium", &["chromium"]),
                    Program::new("tinyproxy", &["tinyproxy-bin"]),
                    Program::new("microsocks", &["microsocks"]),
                ]);
            }
        }
        Tier::Node => programs.push(SHELLCHECK),
        Tier::Unit | Tier::Simulation | Tier::E2e => {}
    }
    programs
}

/// Returns the files without which the build for a need fails, and their Debian packages.
fn build_tools(need: Need) -> Vec<(&'static str, &'static str)> {
    match need {
        Need::NodeImage | Need::PlainImage => [qemu::PACKAGES, image::TOOLS].concat(),
        Need::Release => keepalived::TOOLS.to_vec(),
        _ => Vec::new(),
    }
}

/// Returns a line for each missing program.
fn describe(missing: &[Use]) -> Vec<String> {
    let mut tests: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for Use { program, test } in missing {
        let key = (program.name, program.packages);
        tests.entry(key).or_default().push(test.as_str());
    }
    let lines = tests.into_iter().map(|((name, packages), tests)| {
        let skipped = match tests[..] {
            [test] => format!("{test} is"),
            _ => format!("{} and {} more are", tests[0], tests.len() - 1),
        };
        let cure = if packages.is_empty() {
            ".ci/with-tools installs it".to_owned()
        } else {
            format!("as root: {}", packages::install_command(packages))
        };
        format!("{name} is not installed, so {skipped} skipped; {cure}")
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use xtask::command::parse_options;

    use super::*;

    fn without(program: &str, arguments: &[&str]) -> Vec<String> {
        let options = parse_options(arguments).unwrap();
        let scope = Scope::of_options(&options).unwrap();
        let mut uses = uses(&scope, &scope.tiers);
        uses.retain(|used| used.program.name == program);
        describe(&uses)
    }

    #[test]
    fn only_a_test_that_would_run_misses_a_program() {
        assert_eq!(
            without("helm", &["--soak", "--filter=installer: the path"]),
            [
                "helm is not installed, so \"installer: the path to the first cluster works\" is \
              skipped; .ci/with-tools installs it"
            ]
        );
        for (program, arguments, is_missed) in [
            ("helm", &[][..], false),
            ("helm", &["--soak", "--tier=e2e"], false),
            ("cosign", &["--soak"], true),
            ("cosign", &["--soak", "--filter=tutorial"], false),
            ("mdbook", &["--quick"], true),
            ("actionlint", &["--quick"], false),
            ("chromium", &["--tier=api"], true),
            ("minio", &["--tier=api", "--quick"], true),
            ("jq", &["--tier=e2e"], true),
        ] {
            let lines = without(program, arguments);
            assert_eq!(
                lines.len(),
                usize::from(is_missed),
                "{program} {arguments:?}"
            );
        }
    }
}
