//! Part of the build script: bundles, minifies and compresses the web UI's files, so that the server can embed them and
//! send them unchanged.

use std::path::{Path, PathBuf};
use std::{env, fs, io, num::NonZero};

use zopfli::{Format, Options};

const PAGE: &str = "api/page/files";

/// Writes the gzipped files to `OUT_DIR`. All scripts are bundled into one, because twenty requests are slow on Wi-Fi.
pub(crate) fn pack() -> io::Result<()> {
    println!("cargo::rerun-if-changed={PAGE}");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
    let (mut script, mut joined) = (String::new(), Vec::new());
    join("main.js", &mut script, &mut joined)?;
    for entry in fs::read_dir(PAGE)? {
        let path = entry?.path();
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        let text = match &*name {
            "main.js" => compact_script(&script),
            name if name.ends_with(".css") => compact_style(&fs::read_to_string(&path)?),
            name if name.ends_with(".js") => {
                assert!(joined.iter().any(|item| item == name), "{PAGE}/{name} is imported by nothing");
                continue;
            }
            _ => fs::read_to_string(&path)?,
        };
        let options = Options { iteration_count: NonZero::new(5).expect("not zero"), ..Options::default() };
        let file = fs::File::create(out.join(format!("{name}.gz")))?;
        zopfli::compress(options, Format::Gzip, text.as_bytes(), file)?;
    }
    Ok(())
}

/// Appends a module after its imports, without comments and indentation. All modules end up in one scope, so their
/// top-level names must be unique.
fn join(name: &str, script: &mut String, joined: &mut Vec<String>) -> io::Result<()> {
    if joined.iter().any(|item| item == name) {
        return Ok(());
    }
    joined.push(name.to_owned());
    let text = fs::read_to_string(Path::new(PAGE).join(name))?;
    let (imports, rest): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.starts_with("import "));
    for import in imports {
        let from = import.split_once(" from \"./").and_then(|(_, from)| from.strip_suffix("\";"));
        join(from.unwrap_or_else(|| panic!("{PAGE}/{name}: {import}")), script, joined)?;
    }
    for line in rest.into_iter().map(str::trim) {
        let is_comment = line.starts_with("//") || line.starts_with("/*") || line.starts_with('*');
        if !line.is_empty() && !is_comment {
            script.push_str(line.strip_prefix("export ").unwrap_or(line));
            script.push('\n');
        }
    }
    Ok(())
}

/// Removes insignificant spaces, line breaks and trailing separators. Leaves strings, templates and regular expressions
/// unchanged.
fn compact_script(script: &str) -> String {
    let is_word = |letter: char| letter.is_alphanumeric() || "_$".contains(letter);
    // `ends` is the stack of closing delimiters for the open constructs.
    let (mut compact, mut ends) = (String::new(), Vec::new());
    let mut letters = script.chars().peekable();
    while let Some(letter) = letters.next() {
        let (before, after) =
            (compact.chars().next_back().unwrap_or('\n'), letters.peek().copied().unwrap_or('\n'));
        compact.push(letter);
        match (ends.last().copied(), letter) {
            (_, '\\') => compact.extend(letters.next()),
            (Some(end), _) if letter == end => drop(ends.pop()),
            (Some('`'), '{') if before == '$' => ends.push('}'),
            (Some('/'), '[') => ends.push(']'),
            (Some(end), _) if end != '}' => {}
            (_, '"' | '\'' | '`') => ends.push(letter),
            (_, '/') if "(=,!&|?:".contains(before) => ends.push(letter),
            (_, '{') => ends.push('}'),
            (_, '\n') if ";,".contains(before) && "})]".contains(after) => {
                compact.truncate(compact.len() - 2)
            }
            (_, '\n') if ";,{([".contains(before) || "})].?:".contains(after) => drop(compact.pop()),
            (_, ' ') if before != after && !(is_word(before) && is_word(after)) => drop(compact.pop()),
            _ => {}
        }
    }
    assert!(
        ends.is_empty(),
        "a script of {PAGE} leaves {ends:?} open: a comment must have a line of its own"
    );
    compact
}

/// Removes whitespace and comments from CSS. Each comment must be on its own line.
fn compact_style(style: &str) -> String {
    let rules: String = style.lines().map(str::trim).filter(|line| !line.starts_with("/*")).collect();
    let shorter = [(" {", "{"), ("{ ", "{"), (": ", ":"), (", ", ","), ("; ", ";"), (";}", "}")];
    shorter.iter().fold(rules, |rules, (long, short)| rules.replace(long, short))
}
