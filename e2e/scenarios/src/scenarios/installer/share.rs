//! A share that can hang like an NFS mount whose server is gone: a write waits, and no signal ends
//! it.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
};

use anyhow::Result;
use environment::Environment;
use xtask::command;

/// A file system in the place of the site's share, until it is dropped.
pub struct HangingShare {
    directory: PathBuf,
}

impl HangingShare {
    pub fn mount(environment: &Environment) -> Result<Self> {
        let image = environment.dir.join("share.img");
        File::create(&image)?.set_len(2 << 30)?;
        command::output(Command::new("mkfs.ext4").arg(&image))?;
        let directory = environment.dir.join("share");
        fs::create_dir_all(&directory)?;
        command::output(Command::new("mount").arg(image).arg(&directory))?;
        Ok(Self { directory })
    }

    pub fn hang(&self) -> Result<()> {
        self.run("fsfreeze", "--freeze")
    }

    pub fn resume(&self) -> Result<()> {
        self.run("fsfreeze", "--unfreeze")
    }

    fn run(&self, program: &str, flag: &str) -> Result<()> {
        command::output(Command::new(program).arg(flag).arg(&self.directory)).map(drop)
    }
}

impl Drop for HangingShare {
    fn drop(&mut self) {
        // This fails unless a scenario has ended while the share hung.
        let _ = self.resume();
        let _ = self.run("umount", "--lazy");
    }
}
