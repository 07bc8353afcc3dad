//! Asks questions, and shows the progress of long work.

use std::{
    env,
    io::{self, IsTerminal, Write},
    time::Instant,
};

use anyhow::{Context, Result, ensure};

use crate::new::Question;

/// Lines of progress, with the time since the first.
pub struct Lines {
    started: Instant,
    last: String,
}

impl Lines {
    /// Starts the time.
    pub fn start() -> Self {
        Self {
            started: Instant::now(),
            last: String::new(),
        }
    }

    /// Prints a line, unless it is the same as the last.
    pub fn show(&mut self, line: String) {
        if line != self.last {
            println!("{:>5} s  {line}", self.started.elapsed().as_secs());
            self.last = line;
        }
    }
}

/// Returns whether the user types the name of the cluster.
pub async fn confirms(cluster: &str) -> Result<bool> {
    print!("\nType the name of the cluster to continue: ");
    io::stdout().flush()?;
    // A blocking task of the runtime would keep the process alive after Ctrl-C.
    let (sender, answer) = tokio::sync::oneshot::channel();
    std::thread::spawn(|| sender.send(io::stdin().lines().next()));
    let answer = answer.await?.transpose()?;
    println!();
    Ok(answer.is_some_and(|line| line.trim() == cluster))
}

/// Returns the password in an environment variable, or else asks for it.
pub fn password(user: &str, place: &str, variable: &str) -> Result<String> {
    let password = if let Ok(password) = env::var(variable) {
        password
    } else {
        ensure!(
            io::stdin().is_terminal(),
            "without a terminal, set {variable} to the password of {user} at the {place}"
        );
        rpassword::prompt_password(format!("Password of {user} at the {place}: "))
            .context("cannot read the password")?
    };
    let password = password.trim_end_matches(['\r', '\n']).to_owned();
    ensure!(!password.is_empty(), "the password of {user} is empty");
    Ok(password)
}

/// Shows a question, and reads the answer.
pub fn ask(question: &Question<'_>, problem: Option<&str>) -> Result<String> {
    match problem {
        Some(problem) => eprintln!("--{}: {problem}", question.flag),
        None => eprintln!(),
    }
    for (choice, number) in question.choices.into_iter().flatten().zip(1..) {
        eprintln!("{number:>4}  {choice}");
    }
    let optional = if question.is_optional {
        " (optional)"
    } else {
        ""
    };
    eprint!("{}{optional}: ", question.text);
    Ok(io::stdin()
        .lines()
        .next()
        .context("the input has ended; nothing was written")??)
}
