//! The command that opens a shell for the running demo.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
    path::PathBuf,
};

use anyhow::Result;

use crate::{cluster::Shape, environment::Environment, example, kubectl, network::Guests, steps};

/// The script. It exists only while the demo runs.
pub struct Shell {
    script: PathBuf,
}

impl Shell {
    /// Writes the script, and the folder in which its shell starts.
    pub async fn create(environment: &Environment, shape: &Shape, has_file: bool) -> Result<Self> {
        let folder = environment.dir.join("user");
        fs::create_dir(&folder)?;
        symlink(&environment.toolchain, folder.join(".tools"))?;
        symlink(&environment.inputs.binaries, folder.join(".basalt"))?;
        if shape.network.guests != Guests::Memory {
            symlink("/run/netns/basalt-demo", folder.join(".network"))?;
        }
        let workload = steps::kubeconfig(environment, shape).await?;
        fs::copy(workload, folder.join("demo.kubeconfig"))?;
        if has_file {
            fs::write(folder.join("demo.yaml"), example::basic(shape)?)?;
        }
        let management = folder.join("management.kubeconfig");
        fs::copy(&environment.management.kubeconfig, &management)?;
        let select = [
            "config",
            "set-context",
            "--current",
            "--namespace",
            &shape.namespace,
        ];
        kubectl::run(environment, &management, &select, None).await?;

        let script = environment.dir.join("shell");
        let unfinished = script.with_extension("part");
        fs::write(&unfinished, include_str!("shell.sh"))?;
        fs::set_permissions(&unfinished, Permissions::from_mode(0o755))?;
        fs::rename(unfinished, &script)?;
        Ok(Self { script })
    }

    /// Returns what the user types to open the shell.
    pub fn command(&self) -> String {
        let path = self.script.display().to_string();
        if xtask::root::is_through_sudo() {
            format!("sudo {path}")
        } else {
            format!("'{}'", path.replace('\'', r"'\''"))
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // The next demo empties the folder anyway.
        let _ = fs::remove_file(&self.script);
    }
}
