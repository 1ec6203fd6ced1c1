//! Generates random templates from a seed. Most are valid, and some are slightly malformed.

/// A small generator of numbers (splitmix64), so that a seed gives the same template everywhere.
struct Dice(u64);

impl Dice {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % count as u64).unwrap()
    }

    fn one<'t>(&mut self, choices: &[&'t str]) -> &'t str {
        choices[self.below(choices.len())]
    }
}

/// Generates a random template from `seed`.
pub(crate) fn template(seed: u64) -> String {
    let mut dice = Dice(seed.wrapping_mul(0x2545_f491_4f6c_dd1d));
    let mut text = String::new();
    if dice.below(2) == 0 {
        // The first error aborts a template, so a single call covers more of a function's behavior.
        return format!("{{{{ {} | toJson }}}}", function(&mut dice, 1, 0));
    }
    for _ in 0..=dice.below(4) {
        text.push_str(&statement(&mut dice, 3));
    }
    if dice.below(40) == 0 {
        // Truncate the template, which usually makes it invalid.
        let cut = dice.below(text.len().max(1));
        text = text.chars().take(cut).collect();
    }
    text
}

const FIELDS: &str = ".text .empty .yes .no .null .zero .one .ten .million .negative .pi .half .list .numbers .mixed .none .map \
     .map.c.d .map.a .map.c.d.e .blank .name .missing .missing.more .clusters .path.segments .unicode .html .lines \
     $ . $.text $.list $v";

/// Literal arguments, separated by two spaces.
const LITERALS: &str = r#"0  1  2  -3  1.5  1e6  'x'  true  false  nil  ""  "a"  "b,c"  `raw\n`  "%v"  0x10  ","  "%v %s"  "%5.2v|%-4d"  "%#v %T"  "[a-c]+"  "a: 1"  "1.2.3"  "Hello World"  (list 1 "a")  (dict "a" 1)"#;

fn statement(dice: &mut Dice, depth: usize) -> String {
    let (open, close) = dice.one(&["{{ | }}", "{{- | }}", "{{ | -}}", "{{ | }}", "{{ | }}"]).split_once('|').unwrap();
    let pipe = pipeline(dice, depth);
    if depth == 0 {
        return format!("{open}{pipe}{close}");
    }
    let inner = statement(dice, depth - 1);
    let other = statement(dice, depth - 1);
    match dice.below(13) {
        0 => format!(" {} ", dice.one(&["a", " b\n", "\n", "}}", "-"])),
        1 => format!("{open}if {pipe}{close}{inner}{{{{ else }}}}{other}{{{{ end }}}}"),
        2 => format!("{open}with {pipe}{close}{inner}{{{{ end }}}}"),
        3 => format!("{open}range {pipe}{close}{inner}{{{{ else }}}}{other}{{{{ end }}}}"),
        4 => format!("{open}range $k, $v := {pipe}{close}{{{{ $k }}}}{inner}{{{{ end }}}}"),
        5 => format!("{open}$v := {pipe}{close}{inner}{other}"),
        6 => format!(
            "{open}range {pipe}{close}{inner}{{{{ if . }}}}{{{{ {} }}}}{{{{ end }}}}x{{{{ end }}}}",
            dice.one(&["break", "continue"])
        ),
        7 => format!("{{{{ define \"t\" }}}}{inner}{{{{ end }}}}{open}template \"t\" {pipe}{close}"),
        _ => format!("{open}{pipe}{close}"),
    }
}

fn pipeline(dice: &mut Dice, depth: usize) -> String {
    let mut text = call(dice, depth);
    while dice.below(4) == 0 {
        text = format!("{text} | {}", function(dice, depth, 1));
    }
    text
}

fn call(dice: &mut Dice, depth: usize) -> String {
    if dice.below(3) == 0 {
        dice.one(&FIELDS.split_whitespace().collect::<Vec<_>>()).to_owned()
    } else {
        function(dice, depth, 0)
    }
}

fn argument(dice: &mut Dice, depth: usize) -> String {
    match dice.below(8) {
        0..=2 => dice.one(&LITERALS.split("  ").collect::<Vec<_>>()).to_owned(),
        3 if depth > 0 => format!("({})", pipeline(dice, depth - 1)),
        _ => dice.one(&FIELDS.split_whitespace().collect::<Vec<_>>()).to_owned(),
    }
}

/// Function names, indexed by their number of arguments. Functions that depend on map order, time or randomness are
/// omitted.
const FUNCTIONS: [&str; 4] = [
    "",
    "len not println html js urlquery upper lower title untitle swapcase initials nospace trim camelcase snakecase kebabcase quote \
     squote cat toString toStrings b64enc b64dec b32enc b32dec sha1sum sha256sum sha512sum adler32sum base dir clean ext isAbs atoi int \
     int64 float64 toDecimal add1 floor ceil first last rest initial reverse compact uniq sortAlpha until toJson toPrettyJson toRawJson \
     fromJson empty typeOf kindOf deepCopy regexQuoteMeta semver urlParse normalize slugify toYaml fromYaml duration durationRound",
    "index slice eq ne lt le gt ge and or print printf contains hasPrefix hasSuffix trimAll trimSuffix trimPrefix trunc abbrev repeat \
     indent nindent join split splitList default add sub mul div mod max min addf subf mulf divf maxf minf round append prepend has without \
     concat get hasKey unset pick omit pluck merge mergeOverwrite typeIs kindIs deepEqual regexMatch regexFind semverCompare wrap \
     any all toDate seq",
    "substr replace splitn plural ternary untilStep regexFindAll regexSplit regexReplaceAll regexReplaceAllLiteral set dig slice index \
     printf wrapWith abbrevboth dateInZone seq",
];

fn function(dice: &mut Dice, depth: usize, given: usize) -> String {
    let wanted = [1, 1, 1, 2, 2, 2, 2, 3][dice.below(8)];
    let names: Vec<&str> = FUNCTIONS[wanted].split_whitespace().collect();
    let name = dice.one(&names);
    let count = (wanted + usize::from(dice.below(25) == 0)).saturating_sub(given);
    let arguments: Vec<String> = (0..count).map(|_| argument(dice, depth)).collect();
    [&[name.to_owned()], arguments.as_slice()].concat().join(" ")
}
