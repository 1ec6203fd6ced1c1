//! Compares decryption with the real `sops`, and checks that no change to a file yields other values.

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use windlass_encryption::{AgeKey, Keyring};
use windlass_formats::yaml;
use windlass_sops::{SopsError, SopsFile};
use windlass_test_support::{Random, short_or_long};
use windlass_tests::{keys::Gpg, skip};

use super::{ALICE, BOB, CAROL, MARKER, Sops, secret};

const STRINGS: [&str; 16] = [
    "word",
    "",
    "two words",
    "yes",
    "007",
    "a: b # c",
    "line\nbreak\n",
    "tab\there",
    "\"quoted\" \\ word",
    "ünï 🔑",
    " padded ",
    "null",
    "<&>",
    "2024-01-02",
    "\u{85}\u{2028}",
    "k=v;w",
];
const LITERALS: [&str; 9] =
    ["0", "-17", "4294967296", "1.5", "-0.000001", "0.1234567890123456", "true", "false", "null"];
/// The ways to choose the encrypted values, as fields of a creation rule.
const SELECTIONS: [&str; 5] = [
    "",
    "encrypted_regex: '[02468]$',",
    "unencrypted_regex: '[13]$',",
    "encrypted_suffix: '1',",
    "encrypted_regex: '[012]$', mac_only_encrypted: true,",
];

fn pick(random: &mut Random, choices: &[&'static str]) -> &'static str {
    choices.get(random.below(choices.len())).copied().unwrap_or_default()
}

/// Returns a JSON value, which is also YAML. Its keys are not sorted.
fn random_value(random: &mut Random, depth: usize) -> String {
    let count = random.below(4);
    match random.below(if depth == 0 { 2 } else { 4 }) {
        0 => json!(pick(random, &STRINGS)).to_string().replace('\u{85}', "\\u0085").replace('\u{2028}', "\\u2028"),
        1 => pick(random, &LITERALS).to_owned(),
        2 => format!("[{}]", (0..count).map(|_| random_value(random, depth - 1)).collect::<Vec<_>>().join(", ")),
        _ => random_object(random, count, depth - 1),
    }
}

fn random_object(random: &mut Random, count: usize, depth: usize) -> String {
    let members: Vec<_> =
        (0..count).rev().map(|index| format!("\"k{index}\": {}", random_value(random, depth))).collect();
    format!("{{{}}}", members.join(", "))
}

fn random_file(random: &mut Random, extension: &str) -> Vec<u8> {
    let line =
        |random: &mut Random, index: usize| format!("k{index}={}\n", pick(random, &STRINGS).replace('\n', "\\n"));
    let lines = |random: &mut Random| (0..4).map(|index| line(random, index)).collect::<String>();
    let document = |random: &mut Random| {
        let (first, second) = (random_value(random, 3), random_value(random, 2));
        format!("# comment\nk2: {first}\nk1:\n  # in a list\n  - {second}\nk3: 2024-01-02T03:04:05Z\nk0: 1e30\n")
    };
    match extension {
        "yaml" => (0..=random.below(3)).map(|_| document(random)).collect::<Vec<_>>().join("---\n").into_bytes(),
        "json" => random_object(random, 4, 3).into_bytes(),
        "env" => format!("# comment\n{}", lines(random)).into_bytes(),
        "ini" => format!("top=`a;b`\n[k1]\n; comment\n{}[k2]\n{}", lines(random), lines(random)).into_bytes(),
        _ => (0..=random.below(200)).flat_map(|_| random.next_u64().to_le_bytes()).collect(),
    }
}

/// Returns the content of a decrypted file without its comments and layout.
fn meaning(extension: &str, content: &[u8]) -> Result<Value> {
    let text = String::from_utf8_lossy(content);
    let lines = text.split('\n').filter(|line| !line.is_empty() && !line.starts_with(['#', ';']));
    Ok(match extension {
        "yaml" => yaml::values(content, &yaml::Options::default())?.into_iter().map(|it| it.value).collect(),
        "json" => serde_json::from_slice(content)?,
        "env" => lines.collect(),
        "ini" => lines.map(|line| line.splitn(2, '=').map(str::trim).collect::<Value>()).collect(),
        _ => STANDARD.encode(content).into(),
    })
}

fn decrypt(name: &str, text: &str, keys: &Keyring) -> Result<Vec<u8>, SopsError> {
    Ok(SopsFile::parse(name, text)?.decrypt(&[keys])?.content())
}

#[test]
fn random_files_decrypt_as_with_sops() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let keys = ALICE.keyring()?;
    for seed in 0..short_or_long(15, 300) {
        for extension in ["yaml", "json", "env", "ini", "bin"] {
            let (mut random, name) = (Random::new(seed), format!("file.{extension}"));
            let selection = if extension == "bin" { "" } else { pick(&mut random, &SELECTIONS) };
            let config = format!("creation_rules: [{{{selection} age: '{},{}'}}]", BOB.1, ALICE.1);
            let encrypted = sops.encrypt_with(&config, &name, random_file(&mut random, extension))?;
            let expected = meaning(extension, &sops.run(&["decrypt"], &name, encrypted.as_bytes())?)?;
            let found = decrypt(&name, &encrypted, &keys).with_context(|| format!("seed {seed}:\n{encrypted}"))?;
            let found = meaning(extension, &found)?;
            ensure!(found == expected, "seed {seed}, {name}: {found} instead of {expected}");
        }
    }
    Ok(())
}

#[test]
fn damaged_files_never_yield_other_values_or_reveal_any() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let (keys, mut random) = (ALICE.keyring()?, Random::new(1));
    for (name, content) in [
        ("a.yaml", format!("a: {MARKER}\nb: [x, y]\n---\nc: z\n")),
        ("a.json", json!({"a": MARKER, "b": ["x", {"c": "y"}]}).to_string()),
        ("a.env", format!("A={MARKER}\nB=x\n")),
        ("a.ini", format!("[s]\na={MARKER}\nb=x\n")),
        ("a.bin", MARKER.to_owned()),
    ] {
        let encrypted = sops.encrypt(name, content)?.into_bytes();
        let values = |text: &[u8]| -> Result<Vec<String>, SopsError> {
            let file = SopsFile::parse(name, &String::from_utf8_lossy(text))?;
            drop(file.with_references());
            Ok(file.decrypt(&[&keys])?.secret_values().collect())
        };
        let original = values(&encrypted)?;
        for _ in 0..short_or_long(300, 20_000) {
            let (mut changed, at) = (encrypted.clone(), random.below(encrypted.len()));
            let end = (at + random.below(40)).min(changed.len());
            match random.below(4) {
                0 => changed.truncate(at),
                1 => drop(changed.drain(at..end)),
                2 => drop(changed.splice(at..at, encrypted.iter().copied().skip(random.below(300)).take(120))),
                _ => drop(
                    changed.splice(at..=at, pick(&mut random, &["A", "\n", ":", "[", "\"", "=", "*", "é"]).bytes()),
                ),
            }
            match values(&changed) {
                Ok(found) => ensure!(found == original, "{}", String::from_utf8_lossy(&changed)),
                Err(error) => ensure!(!error.to_string().contains(MARKER), "{error}"),
            }
        }
    }
    Ok(())
}

#[test]
fn each_kind_of_damage_has_its_cause() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let text = sops.encrypt("a.enc.yaml", secret("db", "one", "  user: shop\n"))?;
    let line = |key: &str| text.lines().find(|line| line.contains(key)).context("a line");
    let (password, user) = (line(" password:")?, line(" user:")?);
    let kms_only = text.replace("    age:\n", "    kms:\n");
    for (changed, expected) in [
        (text.replace("name: db", "name: other"), SopsError::Mac),
        (text.replace(&format!("{password}\n{user}"), &format!("{user}\n{password}")), SopsError::Mac),
        (text.replace(&format!("{user}\n"), ""), SopsError::Mac),
        (text.replace(" user:", " login:"), SopsError::Value("stringData.login".to_owned())),
        (text.split("sops:").next().unwrap_or_default().to_owned(), SopsError::NoMetadata),
        (kms_only, SopsError::UnsupportedKeys("AWS KMS".to_owned())),
    ] {
        let found = decrypt("a.yaml", &changed, &ALICE.keyring()?).err();
        ensure!(found.as_ref() == Some(&expected), "{found:?} instead of {expected:?}");
    }
    ensure!(decrypt("a.yaml", &text, &BOB.keyring()?) == Err(SopsError::NoKey(ALICE.1.to_owned())));
    Ok(())
}

#[test]
fn merge_keys_comments_quoted_keys_and_crlf_keep_their_meaning() -> Result<()> {
    let Some(sops) = Sops::locate()? else { return Ok(()) };
    let (keys, config) = (ALICE.keyring()?, format!("creation_rules: [{{age: {}}}]", ALICE.1));
    for (extension, plain) in [
        ("yaml", "base: &base {a: one, b: two}\nown:\n  <<: *base\n  b: three\nlist:\n  <<: [*base, {c: 1}]\n"),
        ("yaml", "# first\n---\n# second\n---\na: b\n---\n# last\n"),
        ("ini", "[s]\n`a=b` = 1\n`c:d` = 2\n\"\"\"e`f\"\"\" = 3\n"),
        ("env", "# comment\nA=b\nC_unencrypted=d\n"),
    ] {
        let name = format!("file.{extension}");
        let encrypted = sops.encrypt_with(&config, &name, plain)?;
        for text in [encrypted.replace('\n', "\r\n"), encrypted] {
            let content = SopsFile::parse(&name, &text)?.into_yaml_input().decrypt(&[&keys])?.content();
            let (found, expected) = (meaning(extension, &content)?, meaning(extension, plain.as_bytes())?);
            ensure!(found == expected, "{found} instead of {expected} from:\n{text}");
        }
    }
    Ok(())
}

#[test]
fn post_quantum_pgp_and_split_keys_decrypt() -> Result<()> {
    if !skip::has_program("gpg") {
        return Ok(());
    }
    let Some(mut sops) = Sops::locate()? else { return Ok(()) };
    let hybrid = AgeKey::generate();
    let text = sops.encrypt_with(&format!("creation_rules: [{{age: {}}}]", hybrid.recipient()), "a.bin", MARKER)?;
    ensure!(decrypt("a.bin", &text, &hybrid.into())? == MARKER.as_bytes());

    let groups = [ALICE, BOB, CAROL].map(|key| format!("{{age: [{}]}}", key.1)).join(", ");
    let config = format!("creation_rules: [{{shamir_threshold: 2, key_groups: [{groups}]}}]");
    for (name, content) in [("a.bin", MARKER), ("a.env", "A=b\n")] {
        let text = sops.encrypt_with(&config, name, content)?;
        let two = Keyring::from_identity_file(&format!("# two of three\n{}\n{}\n", CAROL.0, ALICE.0))?;
        ensure!(decrypt(name, &text, &two)? == content.as_bytes());
        ensure!(matches!(decrypt(name, &text, &BOB.keyring()?), Err(SopsError::NoKey(_))));
    }

    let gpg = Gpg::new()?;
    sops.gpg_home = gpg.home.path().to_owned();
    for (name, algorithm) in [("rsa", "rsa2048 encr never"), ("curve", "future-default default never")] {
        let fingerprint = gpg.key(name, algorithm)?;
        let text = sops.encrypt_with(&format!("creation_rules: [{{pgp: '{fingerprint}'}}]"), "a.bin", MARKER)?;
        let (mut keys, key) = (Keyring::default(), gpg.run(&format!("--armor --export-secret-keys {fingerprint}"))?);
        keys.add_secret(&json!({"data": {"sops.asc": STANDARD.encode(key)}}))?;
        ensure!(decrypt("a.bin", &text, &keys).context(name)? == MARKER.as_bytes());
    }
    Ok(())
}
