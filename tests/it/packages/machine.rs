//! Installs the Debian packages and a kit in a booted Debian system under systemd-nspawn, and runs the hardened units there.

use std::{fs, os::unix::fs::MetadataExt as _};

use anyhow::Result;
use windlass_tests::{Binaries, Tools, Workdir, skip};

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

#[test]
fn a_kit_installs_the_agent_as_a_service() -> Result<()> {
    if !is_long_run() {
        return Ok(());
    }
    if fs::metadata("/proc/self")?.uid() != 0 {
        skip::without_peer("systemd-nspawn needs root");
        return Ok(());
    }
    let (folder, binaries, tools) = (Workdir::new("kit-machine")?, Binaries::locate()?, Tools::locate()?);
    let release = folder.join("release");
    fs::create_dir(&release)?;
    for name in ["windlass", "windlass-hub", "windlass-agent"] {
        fs::copy(binaries.path(name)?, release.join(name))?;
    }
    for name in ["etcd", "kube-apiserver", "kubectl"] {
        fs::copy(tools.path(name)?, release.join(name))?;
    }
    let script = "tests/it/packages/install-kit";
    output(command("tests/it/packages/boot").arg(folder.path()).arg(release).arg(script)).map(drop)
}
