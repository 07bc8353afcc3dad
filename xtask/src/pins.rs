//! The table of the pinned programs of other projects.

use std::fs;

use anyhow::{Context, Result, bail, ensure};

use crate::paths;

/// The table, in the root of a checkout.
pub const FILE: &str = "versions.txt";

/// A program that is built from a Go module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    /// Its name in the table.
    pub name: String,
    /// Its version, such as `v1.36.3`.
    pub version: String,
    /// The last day of its support as `YYYY-MM-DD`, if its project publishes one.
    pub support_ends: Option<String>,
    /// The directories in `e2e/toolchain` that have it.
    pub folders: Vec<String>,
    /// The Go module that has its version.
    pub module: String,
}

/// Returns the pins of the workspace.
pub fn list() -> Result<Vec<Pin>> {
    let table = fs::read_to_string(paths::workspace().join(FILE));
    parse(&table.with_context(|| format!("cannot read {FILE}"))?)
}

/// Reads the table. Lines with only a name and a version are for `.ci/with-tools`.
pub fn parse(table: &str) -> Result<Vec<Pin>> {
    let mut pins = Vec::new();
    for (index, line) in table.trim_start_matches('\u{feff}').lines().enumerate() {
        let content = line.split('#').next().unwrap_or_default();
        let pin = parse_line(content).with_context(|| format!("{FILE}, line {}", index + 1))?;
        pins.extend(pin);
    }
    Ok(pins)
}

fn parse_line(line: &str) -> Result<Option<Pin>> {
    let (name, version, end, folders, module) = match line.split_whitespace().collect::<Vec<_>>()[..]
    {
        [] | [_, _] => return Ok(None),
        [name, version, end, folders, module] => (name, version, end, folders, module),
        _ => bail!("write the program, its version, the end of its support, folders and a module"),
    };
    let numbers = version.strip_prefix('v').unwrap_or(version);
    ensure!(
        semver::Version::parse(numbers).is_ok(),
        "`{version}` is not a version; write all three numbers, such as v1.2.3"
    );
    let is_day = end.replace(|letter: char| letter.is_ascii_digit(), "0") == "0000-00-00";
    ensure!(
        is_day || end == "-",
        "`{end}` is not a day; write YYYY-MM-DD, or - for none"
    );
    Ok(Some(Pin {
        name: name.to_owned(),
        version: format!("v{numbers}"),
        support_ends: is_day.then(|| end.to_owned()),
        folders: folders.split(',').map(str::to_owned).collect(),
        module: module.to_owned(),
    }))
}

/// Returns a version without `v` and its patch number, such as `1.36`.
pub fn series(version: &str) -> &str {
    let numbers = version.trim_start_matches('v');
    let patch = numbers.match_indices('.').nth(1);
    patch.map_or(numbers, |(index, _)| &numbers[..index])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_table_as_people_edit_it() {
        let pins =
            parse("\u{feff}# A\r\n\r\na\t1.2.3 2030-01-31 x,y a/b # B\r\nhelm 3\r\n").unwrap();
        let expected = Pin {
            name: "a".into(),
            version: "v1.2.3".into(),
            support_ends: Some("2030-01-31".into()),
            folders: vec!["x".into(), "y".into()],
            module: "a/b".into(),
        };
        assert_eq!(pins, [expected]);
    }

    #[test]
    fn names_the_line_and_the_cause() {
        for (line, cause) in [
            ("a v1.2 - x a/b", "all three numbers"),
            ("a v1.2.3 31.01.2030 x a/b", "YYYY-MM-DD"),
            ("a v1.2.3 x a/b", "the end of its support"),
        ] {
            let error = format!("{:#}", parse(&format!("\n{line}")).unwrap_err());
            assert!(error.contains("line 2") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn each_directory_of_the_toolchain_has_a_pin() {
        let pins = list().unwrap();
        for folder in paths::workspace().join("e2e/toolchain").read_dir().unwrap() {
            let name = folder.unwrap().file_name().into_string().unwrap();
            assert!(pins.iter().any(|pin| pin.folders.contains(&name)), "{name}");
        }
    }
}
