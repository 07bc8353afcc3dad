//! No cure destroys data of etcd that could have been saved.

use std::{collections::BTreeSet, sync::LazyLock};

use kubectl_basalt::{
    cause::{Etcd, Member, Vm},
    registry::{Destroys, Meaning, Problem, Registry},
};
use regex::Regex;

fn problems() -> Vec<(String, Problem)> {
    let mut all = Vec::new();
    for (kind, type_, reason, meaning) in Registry::load().unwrap().entries() {
        if let Meaning::Problem(problem) = meaning {
            let variants = problem.messages.values().chain([&**problem]);
            all.extend(variants.map(|one| (format!("{kind} {type_} {reason}"), one.clone())));
        }
    }
    all
}

fn is_destructive(cure: &str) -> bool {
    const WORDS: &str =
        r"(?i)\bdelete\b|basalt restore|\b(switch|power)\b[^.]*\boff\b|replace its|remove the VM";
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| Regex::new(WORDS).unwrap());
    PATTERN.is_match(&cure.replace("not delete", ""))
}

/// A letter stands for a member that is healthy, unhealthy, stopped, missing or deleted, and `?` for
/// one whose VM has an unknown state.
fn etcd(letters: &str, answers: bool) -> Etcd {
    let member = |(index, letter): (usize, char)| Member {
        name: index.to_string(),
        is_healthy: letter == 'h',
        vm: match letter {
            's' => Vm::Stopped,
            '?' => Vm::Unknown,
            'm' => Vm::Missing,
            'd' => Vm::Deleted,
            _ => Vm::Running,
        },
    };
    Etcd {
        members: letters.char_indices().map(member).collect(),
        answers: Some(answers),
    }
}

#[test]
fn each_destructive_cure_is_marked() {
    for (name, problem) in problems() {
        let mut cures = problem.cure.iter().chain(&problem.with_class);
        let is_marked = problem.destroys.is_some();
        assert!(
            is_marked || !cures.any(|cure| is_destructive(cure)),
            "{name}"
        );
        assert!(is_marked || problem.safe_cure.is_none(), "{name}");
    }
}

#[test]
fn a_marked_cure_is_given_only_if_it_is_safe() {
    use Destroys::{Data, Machine, Members};
    // The first member has the problem.
    let states: [(&str, bool, &[Destroys]); 16] = [
        ("h", true, &[]),
        ("u", false, &[]),
        ("s", false, &[]),
        ("d", true, &[]),
        ("d", false, &[Members, Data]),
        ("hhh", true, &[Machine]),
        ("dhh", true, &[Machine]),
        ("huh", true, &[]),
        ("hhh", false, &[]),
        ("ssh", false, &[]),
        ("dsh", false, &[]),
        ("dmh", false, &[]),
        ("d?h", false, &[]),
        ("?", false, &[]),
        ("ddh", false, &[Members]),
        ("ddd", false, &[Members, Data]),
    ];
    let first = BTreeSet::from(["0".to_owned()]);
    let mut marked = problems();
    marked.retain(|(_, problem)| problem.destroys.is_some_and(|what| what != Destroys::Other));
    assert!(marked.len() > 30);
    for (name, problem) in &marked {
        for (letters, answers, safe) in states {
            let etcd = etcd(letters, answers);
            let cure = etcd.cure(problem, false, &first).unwrap();
            if safe.contains(&problem.destroys.unwrap()) {
                assert_eq!(Some(cure), problem.cure, "{name} with {letters}");
            } else {
                assert!(!is_destructive(&cure), "{name} with {letters}: {cure}");
                assert_eq!(etcd.cure(problem, true, &first), Some(cure));
            }
        }
    }
}

#[test]
fn a_worker_is_deleted_whatever_the_state_of_etcd() {
    let worker = BTreeSet::from(["worker".to_owned()]);
    for (name, problem) in problems() {
        if problem.destroys == Some(Destroys::Machine) {
            let cure = etcd("s", false).cure(&problem, false, &worker);
            assert_eq!(cure, problem.cure, "{name}");
        }
    }
}
