//! Tests that a refused import names its reason and changes nothing.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use windlass_tests::scenario;

use super::{Centre, Plant, is_released};

/// Checks that an export is refused while one of its files is changed, and then restores the file.
async fn refuses_changed(
    plant: &Plant,
    export: &Path,
    file: &Path,
    change: fn(&mut Vec<u8>),
    reason: &str,
) -> Result<()> {
    let original = fs::read(file)?;
    let mut changed = original.clone();
    change(&mut changed);
    fs::write(file, changed)?;
    plant.refuses(export, &[], reason).await?;
    Ok(fs::write(file, original)?)
}

/// Checks that a site accepts an export from under a new root, and afterwards no longer trusts the old one.
async fn follows_a_rotation_of_the_root(centre: &Centre, plant: &Plant) -> Result<()> {
    let (before, old) = centre.export_when(plant, "before-rotation", &[], |_| true).await?;
    centre.run(&["hub", "rotate-root"]).await?;
    let (_, during) = centre.export_when(plant, "during-rotation", &[], |index| index.roots != old.roots).await?;
    centre.run(&["hub", "rotate-root", "--finish"]).await?;
    let (after, _) = centre.export_when(plant, "after-rotation", &[], |index| index.roots != during.roots).await?;
    plant.import(&after, &[]).await?;
    plant.refuses(&before, &[], "trusted root").await
}

#[test]
fn a_refused_import_changes_nothing() -> Result<()> {
    scenario(async {
        let centre = Centre::start().await?;
        let commit = centre.commit("one")?;
        let (north, south) = (centre.enrol("north").await?, centre.enrol("south").await?);
        let (export, _) = centre.export(&north, "first", &commit).await?;
        let part = fs::read_dir(export.join("parts"))?.next().context("the export has no part")??.path();
        let index = export.join("sites/north.index");
        let flip_last = |bytes: &mut Vec<u8>| bytes.iter_mut().rev().take(1).for_each(|byte| *byte ^= 1);
        refuses_changed(&north, &export, &part, flip_last, "damaged").await?;
        refuses_changed(&north, &export, &part, |bytes| bytes.truncate(50), "incomplete").await?;
        refuses_changed(&north, &export, &index, |bytes| bytes.truncate(500), "damaged").await?;
        north.refuses(&export.join("parts"), &[], "not a complete export").await?;
        south.refuses(&export, &[], "foreign").await?;
        north.refuses(&export, &["--root-pin", &format!("sha256:{}", "0".repeat(64))], "foreign").await?;
        let printed = north.import(&export, &[]).await?;
        ensure!(printed.contains(&format!("argocd/north: new, at revision {commit}")), "{printed}");

        centre.carry_report(&north, &[]).await?;
        let commit = centre.commit("two")?;
        let (update, _) = centre.export(&north, "update", &commit).await?;
        north.run(&["hold", "--reason", "stocktaking"]).await?;
        north.refuses(&update, &[], "stocktaking").await?;
        north.import(&update, &["--dry-run"]).await?;
        north.run(&["resume"]).await?;
        fs::remove_dir_all(north.folder.join("data/blobs"))?;
        north.refuses(&update, &[], "--full").await?;
        let (full, _) = centre.export_when(&north, "full", &["--full"], |index| is_released(index, &commit)).await?;
        let printed = north.import(&full, &[]).await?;
        // The agent has never run, so the site has not deployed the first export.
        ensure!(printed.contains(&format!("new, at revision {commit}")), "{printed}");
        Box::pin(follows_a_rotation_of_the_root(&centre, &north)).await
    })
}
