//! The user's keys for age.
//!
//! Their public halves are never shown. Without one, a writer to the store cannot make a file that
//! a key decrypts, so the files need no signature.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    iter,
};

use age::{
    DecryptError, Decryptor, Encryptor, IdentityFile, NoCallbacks, secrecy::ExposeSecret,
    stream::StreamWriter, x25519,
};
use k8s_openapi::ByteString;
use zeroize::Zeroizing;

/// Entry with the keys in the Secret that `export` writes.
pub const EXPORTED: &str = "key";

/// The first key encrypts, and all decrypt.
#[derive(Clone)]
pub struct Key {
    lines: Zeroizing<Vec<String>>,
}

fn identities(text: &str) -> io::Result<IdentityFile<NoCallbacks>> {
    IdentityFile::from_buffer(text.as_bytes())
}

impl Key {
    /// Returns a new random key.
    #[allow(
        deprecated,
        reason = "age before 1.3 could not decrypt with a newer kind of key"
    )]
    pub fn generate() -> Self {
        let line = x25519::Identity::generate().to_string();
        Self {
            lines: Zeroizing::new(vec![line.expose_secret().to_owned()]),
        }
    }

    /// Returns the content of a file for [`Self::parse`] and for age.
    pub fn to_file(&self) -> Zeroizing<String> {
        Zeroizing::new(self.lines.join("\n") + "\n")
    }

    /// Returns the keys of both. Those that `other` lacks come first, because they are new.
    pub fn added_to(mut self, other: &Self) -> Self {
        self.lines.retain(|line| !other.lines.contains(line));
        self.lines.extend(other.lines.iter().cloned());
        self
    }

    /// Parses a file of `age-keygen`. The error completes a sentence about the file, and does not
    /// quote it.
    pub fn parse(file: &[u8]) -> Result<Self, &'static str> {
        let text = std::str::from_utf8(file)
            .map_err(|_| "is not text in UTF-8; use the file of age-keygen")?;
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        // age-keygen prints the second kind of line beside the file.
        let lines = lines.filter(|line| {
            !line.is_empty() && !line.starts_with('#') && !line.starts_with("Public key:")
        });
        let lines = Zeroizing::new(lines.map(str::to_owned).collect::<Vec<_>>());
        match lines.iter().find(|line| identities(line).is_err()) {
            Some(line) if line.starts_with("age1") => Err("has a public key; the line \
                                                           AGE-SECRET-KEY-… is needed, because \
                                                           each snapshot is verified"),
            None if !lines.is_empty() => Ok(Self { lines }),
            _ => Err(
                "must have lines AGE-SECRET-KEY-… as age-keygen writes them, without a passphrase",
            ),
        }
    }

    /// Parses the entries of a Secret. After a takeover it has [`EXPORTED`] beside the entry of its
    /// manifest, which encrypts.
    pub fn of_entries(entries: &BTreeMap<String, ByteString>) -> Result<Self, &'static str> {
        let mut own = entries
            .iter()
            .filter(|(name, _)| *name != EXPORTED)
            .map(|(_, file)| file);
        let files = own.next().into_iter().chain(entries.get(EXPORTED));
        if entries.is_empty() || own.next().is_some() {
            return Err(
                "must have one entry, the file of age-keygen; several keys are lines of that file",
            );
        }
        let mut lines = Zeroizing::new(Vec::new());
        for file in files {
            lines.append(&mut Self::parse(&file.0)?.lines);
        }
        Ok(Self { lines })
    }

    /// Returns a value that changes with the keys.
    pub fn digest(&self) -> String {
        crypto::pki::sha256(Zeroizing::new(self.lines.concat()).as_bytes())
    }

    pub(crate) fn encrypt<W: Write>(&self, output: W) -> io::Result<StreamWriter<W>> {
        let first = identities(self.lines.first().map_or("", String::as_str))?;
        let recipient = first
            .to_recipients()
            .map_err(io::Error::other)?
            .pop()
            .ok_or(io::ErrorKind::NotFound)?;
        let encryptor = Encryptor::with_recipients(iter::once(&*recipient as &dyn age::Recipient));
        encryptor.map_err(io::Error::other)?.wrap_output(output)
    }

    /// The error completes a sentence about the file. Damage after its header is an error of the
    /// reader.
    pub fn decrypt<R: Read>(&self, input: R) -> Result<impl Read + use<R>, &'static str> {
        let all = identities(&Zeroizing::new(self.lines.join("\n")))
            .ok()
            .and_then(|file| file.into_identities().ok());
        let all = all.unwrap_or_default();
        match Decryptor::new(input).and_then(|decryptor| {
            decryptor.decrypt(all.iter().map(|key| &**key as &dyn age::Identity))
        }) {
            Ok(reader) => Ok(reader),
            Err(DecryptError::NoMatchingKeys) => {
                Err("is encrypted with another key: add that key to the file of keys")
            }
            Err(_) => Err(super::DAMAGED),
        }
    }
}

#[cfg(test)]
#[allow(deprecated, reason = "age-keygen writes these keys")]
pub mod tests {
    use super::*;

    pub fn line() -> String {
        Key::generate().lines[0].clone()
    }

    #[test]
    fn merged_keys_lose_none_and_encrypt_with_the_new_one() {
        let [old, new] = [line(), line()].map(|line| line + "\n");
        let both = format!("{new}{old}");
        let key = |file: &str| Key::parse(file.as_bytes()).unwrap();
        for (first, second) in [(&new, &old), (&old, &both), (&format!("{old}{new}"), &old)] {
            assert_eq!(*key(first).added_to(&key(second)).to_file(), both);
        }
    }

    #[test]
    fn encrypts_with_the_first_key_and_decrypts_with_all() {
        let new = age::pq::Identity::generate()
            .to_string()
            .expose_secret()
            .to_owned();
        let old = line();
        let both = format!("\u{feff}Public key: age1x\r\n# created\r\n {new} \r\n\r\n{old}");
        let [both, new, old] = [both, new, old].map(|file| Key::parse(file.as_bytes()).unwrap());
        let opens = |writer: &Key, reader: &Key| {
            let file = writer.encrypt(Vec::new()).unwrap().finish().unwrap();
            reader.decrypt(file.as_slice()).is_ok()
        };
        assert!(opens(&old, &both) && opens(&both, &new) && !opens(&both, &old));
    }

    #[test]
    fn names_what_is_wrong_with_a_file() {
        let public = x25519::Identity::generate().to_public().to_string();
        for (file, cause) in [
            (&*public, "public key"),
            ("# empty\n", "age-keygen"),
            (&line()[..40], "age-keygen"),
        ] {
            assert!(Key::parse(file.as_bytes()).err().unwrap().contains(cause));
        }
    }

    #[test]
    fn accepts_the_entry_of_a_manifest_beside_that_of_an_export() {
        let own = line();
        let entry = |name: &str, text: &str| (name.to_owned(), ByteString(text.into()));
        let key =
            Key::of_entries(&[entry(EXPORTED, &line()), entry("prod.key", &own)].into()).unwrap();
        assert!(key.lines.len() == 2 && key.lines[0] == own);
        assert!(Key::of_entries(&[entry("a", &own), entry("b", &line())].into()).is_err());
    }
}
