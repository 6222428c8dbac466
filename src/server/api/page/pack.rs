//! Part of the build script: bundles, minifies and compresses the web UI's files, so that the
//! server can embed them and send them unchanged.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use zopfli::{Format, Options};

const PAGE: &str = "api/page/files";

/// Writes the gzipped files to `OUT_DIR`. All scripts are bundled into one, because twenty requests
/// are slow on Wi-Fi.
pub(crate) fn pack() -> io::Result<()> {
    println!("cargo::rerun-if-changed={PAGE}");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let (mut script, mut joined) = (String::new(), Vec::new());
    join("main.js", &mut script, &mut joined)?;
    for entry in fs::read_dir(PAGE)? {
        let path = entry?.path();
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        let text = match &*name {
            "main.js" => minify_script(&script),
            name if name.ends_with(".css") => compact_style(&fs::read_to_string(&path)?),
            name if name.ends_with(".js") => {
                assert!(
                    joined.iter().any(|item| item == name),
                    "{PAGE}/{name} is not imported by any module"
                );
                continue;
            }
            _ => fs::read_to_string(&path)?.lines().map(str::trim).collect(),
        };
        let options =
            Options { iteration_count: NonZero::new(5).expect("not zero"), ..Options::default() };
        let file = fs::File::create(out.join(format!("{name}.gz")))?;
        zopfli::compress(options, Format::Gzip, text.as_bytes(), file)?;
    }
    Ok(())
}

/// Appends a module after its imports, without comments and indentation. All modules end up in one
/// scope, so their top-level names must be unique.
fn join(name: &str, script: &mut String, joined: &mut Vec<String>) -> io::Result<()> {
    if joined.iter().any(|item| item == name) {
        return Ok(());
    }
    joined.push(name.to_owned());
    let text = fs::read_to_string(Path::new(PAGE).join(name))?;
    let (imports, rest): (Vec<&str>, Vec<&str>) =
        text.lines().partition(|line| line.starts_with("import "));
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

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || "_$".contains(letter)
}

/// Removes insignificant spaces, line breaks and trailing separators. Leaves strings, templates and
/// regular expressions unchanged. Also returns the offsets of the brackets and word characters that
/// are outside those literals.
fn compact_script(script: &str) -> (String, Vec<usize>) {
    // `ends` is the stack of closing delimiters for the open constructs.
    let (mut compact, mut ends, mut code) = (String::new(), Vec::new(), Vec::new());
    let mut letters = script.chars().peekable();
    while let Some(letter) = letters.next() {
        let (before, after) =
            (compact.chars().next_back().unwrap_or('\n'), letters.peek().copied().unwrap_or('\n'));
        let is_code = match ends.last() {
            None | Some('}') => is_word(letter) || "()[]{}".contains(letter),
            Some(end) => (*end, before, letter) == ('`', '$', '{'),
        };
        code.extend(is_code.then_some(compact.len()));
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
            (_, '\n') if ";,{([".contains(before) || "})].?:".contains(after) => {
                drop(compact.pop())
            }
            (_, ' ') if before != after && !(is_word(before) && is_word(after)) => {
                drop(compact.pop())
            }
            _ => {}
        }
    }
    assert!(
        ends.is_empty(),
        "a script in {PAGE} does not close {ends:?}. Put each comment on a separate line"
    );
    (compact, code)
}

/// How a script uses an identifier.
#[derive(PartialEq)]
enum Usage {
    /// `const name`, `let name` or `function name`, outside all brackets.
    TopLevelDeclaration,
    Variable,
    /// `object.name` or `{name: value}`.
    Property,
    /// `{name}` or `{name() {}}`, where renaming would change a property.
    Shorthand,
}

/// Finds the identifiers in a compacted script. `code` has the offsets of the characters outside
/// literals.
fn find_identifiers<'a>(script: &'a str, code: &[usize]) -> Vec<(usize, &'a str, Usage)> {
    // For each open bracket, whether it may be an object literal or pattern.
    let (mut brackets, mut identifiers) = (Vec::new(), Vec::new());
    for &offset in code {
        let (before, rest) = script.split_at(offset);
        match rest.chars().next() {
            Some('(' | '[') => brackets.push(false),
            // A brace after these characters starts a block or a template substitution.
            Some('{') => brackets.push(!before.ends_with([')', '>', '$'])),
            Some(')' | ']' | '}') => drop(brackets.pop()),
            Some(letter) if is_word(letter) && !before.ends_with(is_word) => {
                let (name, after) =
                    rest.split_at(rest.find(|letter| !is_word(letter)).unwrap_or(rest.len()));
                let follows = |texts: &[&str]| texts.iter().any(|text| before.ends_with(text));
                let is_key = brackets.last() == Some(&true)
                    && follows(&["{", ",", "async ", "get ", "set "]);
                let usage = match () {
                    () if follows(&["."]) && !follows(&["..."]) => Usage::Property,
                    () if is_key && after.starts_with(':') => Usage::Property,
                    () if is_key => Usage::Shorthand,
                    () if brackets.is_empty() && follows(&["const ", "let ", "function "]) => {
                        Usage::TopLevelDeclaration
                    }
                    () => Usage::Variable,
                };
                identifiers.push((offset, name, usage));
            }
            _ => {}
        }
    }
    assert!(brackets.is_empty(), "a script in {PAGE} has unbalanced brackets");
    identifiers
}

/// Compacts a script and shortens its top-level names, so that descriptive names do not count
/// towards the size budget.
///
/// A top-level name hides any global of the same name, so it is safe to rename every variable with
/// that name without analyzing scopes. A name that is also used as a shorthand property is kept.
/// Class bodies are not supported.
fn minify_script(script: &str) -> String {
    let (script, code) = compact_script(script);
    let identifiers = find_identifiers(&script, &code);
    let is_class =
        |(_, name, usage): &(usize, &str, Usage)| *name == "class" && *usage == Usage::Variable;
    assert!(!identifiers.iter().any(is_class), "the minifier does not support classes in {PAGE}");
    let mut unused_names = ('A'..='Z')
        .flat_map(|first| ('a'..='z').map(move |second| format!("{first}{second}")))
        .filter(|short| identifiers.iter().all(|(_, name, _)| name != short));
    let mut short_names = BTreeMap::new();
    for (_, name, _) in
        identifiers.iter().filter(|(_, _, usage)| *usage == Usage::TopLevelDeclaration)
    {
        if !identifiers.iter().any(|(_, other, usage)| other == name && *usage == Usage::Shorthand)
        {
            let previous =
                short_names.insert(*name, unused_names.next().expect("enough short names"));
            assert!(previous.is_none(), "two modules in {PAGE} declare {name}");
        }
    }
    let (mut minified, mut copied) = (String::new(), 0);
    for (offset, name, usage) in &identifiers {
        if let Some(short) = short_names.get(name).filter(|_| *usage != Usage::Property) {
            minified.extend([&script[copied..*offset], short]);
            copied = offset + name.len();
        }
    }
    minified + &script[copied..]
}

/// Removes whitespace and comments from CSS. Each comment must be on its own line.
fn compact_style(style: &str) -> String {
    let rules: String =
        style.lines().map(str::trim).filter(|line| !line.starts_with("/*")).collect();
    let shorter = [(" {", "{"), ("{ ", "{"), (": ", ":"), (", ", ","), ("; ", ";"), (";}", "}")];
    shorter.iter().fold(rules, |rules, (long, short)| rules.replace(long, short))
}
