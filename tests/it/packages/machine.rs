//! Installs the Debian packages in a booted Debian system under systemd-nspawn, and runs the hardened units there.

use anyhow::Result;
use windlass_tests::Workdir;

use super::{build_release, command, is_long_run, output};

#[test]
fn the_debian_packages_install_run_upgrade_and_purge_under_systemd() -> Result<()> {
    let folder = Workdir::new("machine")?;
    let release = folder.join("release");
    if !is_long_run() || !build_release(&release, &[])? {
        return Ok(());
    }
    output(command("tests/it/packages/boot").arg(folder.path()).arg(release).arg("tests/it/packages/install")).map(drop)
}
