//! Gets each answer from its flag, from the only choice, or from the user.

use std::{env, path::PathBuf};

use anyhow::{Result, ensure};

use crate::spelling;

/// Shows a question, with what was wrong with the last answer, and returns the next answer.
pub type Ask<'a> = &'a mut dyn FnMut(&Question<'_>, Option<&str>) -> Result<String>;

/// A setting that has no default.
#[derive(Debug)]
pub struct Question<'a> {
    /// The flag that answers it, without dashes.
    pub flag: &'static str,
    /// What to enter.
    pub text: &'a str,
    /// The possible answers, if they are known. The user can enter the number of one, from 1.
    pub choices: Option<&'a [String]>,
    /// Whether the answer can be empty.
    pub is_optional: bool,
}

impl<'a> Question<'a> {
    /// Returns a question that takes any answer but an empty one.
    pub fn new(flag: &'static str, text: &'a str) -> Self {
        Self {
            flag,
            text,
            choices: None,
            is_optional: false,
        }
    }

    /// Limits the answers, if the choices are known.
    pub fn among(self, choices: Option<&'a [String]>) -> Self {
        Self { choices, ..self }
    }

    /// Allows an empty answer.
    pub fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    fn check(&self, answer: &str) -> Result<()> {
        if answer.is_empty() {
            ensure!(self.is_optional, "must not be empty");
        } else if let Some(choices) = self.choices {
            let advice = spelling::advice(answer, choices.iter().map(String::as_str));
            ensure!(
                choices.iter().any(|choice| choice == answer),
                "{answer} is not available; {advice}"
            );
        }
        Ok(())
    }

    /// Replaces the number of a choice by the choice, unless it is also the name of one.
    fn resolve(&self, answer: &str) -> String {
        let choices = self.choices.unwrap_or_default();
        let named = choices.iter().find(|choice| *choice == answer);
        let numbered = || choices.get(answer.parse::<usize>().ok()?.checked_sub(1)?);
        named
            .or_else(numbered)
            .map_or(answer, String::as_str)
            .to_owned()
    }
}

/// Returns the path in an answer. No shell has replaced its `~`.
pub fn path_in(answer: &str) -> PathBuf {
    match answer.strip_prefix("~/").zip(env::home_dir()) {
        Some((rest, home)) => home.join(rest),
        None => answer.into(),
    }
}

/// A series of questions.
pub struct Interview<'a> {
    ask: Option<Ask<'a>>,
    /// The flags that are missing or wrong.
    problems: Vec<String>,
}

impl<'a> Interview<'a> {
    /// Without `ask`, only flags give answers.
    pub fn new(ask: Option<Ask<'a>>) -> Self {
        Self {
            ask,
            problems: Vec::new(),
        }
    }

    /// Fails with all flags that were missing or wrong so far.
    pub fn check(&self) -> Result<()> {
        ensure!(
            self.problems.is_empty(),
            "these flags are missing or wrong:\n{}",
            self.problems.join("\n")
        );
        Ok(())
    }

    /// Returns the parsed answer. Without one, it records the problem and returns a default, so
    /// that all problems are reported at once.
    pub fn answer<T: Default>(
        &mut self,
        question: Question<'_>,
        flag: Option<&str>,
        parse: impl Fn(&str) -> Result<T>,
    ) -> Result<T> {
        let accept = |answer: &str| question.check(answer).and_then(|()| parse(answer));
        let given = flag.or(match question.choices {
            Some([only]) => Some(only.as_str()),
            Some([]) if question.is_optional => Some(""),
            None if question.is_optional && self.ask.is_none() => Some(""),
            _ => None,
        });
        let mut problem = match given.map(accept) {
            Some(Ok(answer)) => return Ok(answer),
            Some(Err(error)) => Some(format!("{error:#}")),
            None => None,
        };
        ensure!(
            question.choices != Some(&[]),
            "--{}: the site offers none",
            question.flag
        );
        while let Some(ask) = &mut self.ask {
            let typed = ask(&question, problem.as_deref())?;
            match accept(&question.resolve(typed.trim())) {
                Ok(answer) => return Ok(answer),
                Err(error) => problem = Some(format!("{error:#}")),
            }
        }
        let choices = question
            .choices
            .map(|choices| format!(": {}", choices.join(", ")));
        let problem =
            problem.unwrap_or_else(|| format!("{}{}", question.text, choices.unwrap_or_default()));
        self.problems
            .push(format!("  --{:<24} {problem}", question.flag));
        Ok(T::default())
    }

    /// Returns an answer that can be any text.
    pub fn text(&mut self, question: Question<'_>, flag: Option<&str>) -> Result<String> {
        self.answer(question, flag, |answer| Ok(answer.to_owned()))
    }
}
