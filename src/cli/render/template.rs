//! The template language: Jinja, with functions that read keys.

use std::{
    fmt, fs, io, mem,
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
};

use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value,
    syntax::SyntaxConfig,
    value::{Enumerator, Kwargs, Object, Serde},
};
use serde_json::json;

use super::{
    filters::{self, defined, wrong},
    reader::{Reader, Reads},
};
use crate::{
    cli::{Failure, go},
    client::Client,
    input,
    services::{Instance, SERVICES},
};

/// Steps of the template engine: enough for a hundred thousand lines, and seconds on the smallest board.
const FUEL: u64 = 5_000_000;

/// The text is in memory beside the old file.
const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// The most missing keys that wait for their default at one time. A message names all of them.
const MISSING_MAX: usize = 100;

pub(super) struct Rendered {
    pub(super) text: Result<Vec<u8>, String>,
    pub(super) reads: Reads,
}

impl Rendered {
    pub(super) fn into_text(self) -> Result<Vec<u8>, Failure> {
        match self.reads.error {
            Some(error) if error.is_transient() => Err(error.into()),
            _ => Ok(self.text?),
        }
    }
}

pub(super) async fn render(path: &Path, client: &Client) -> Rendered {
    let (path, options) = (path.to_owned(), client.options().clone());
    smol::unblock(move || {
        let keys = Keys(Arc::new(Mutex::new(Reader::new(Client::new(options)))));
        let text = source(&path).and_then(|source| {
            run(&source, &keys).map_err(|error| explain(&error, &source, &keys.reader().reads.missing))
        });
        let reads = mem::take(&mut keys.reader().reads);
        // A default in the template must not hide that a read has failed.
        let text =
            text.and_then(|text| reads.error.as_ref().map_or(Ok(text), |error| Err(error.to_string())));
        Rendered { text: text.map_err(|why| format!("{}: {why}", path.display())), reads }
    })
    .await
}

/// Without what editors on Windows add, which most programs would refuse.
fn source(path: &Path) -> Result<String, String> {
    let bytes = fs::read(path).map_err(|error| go::reason(&error))?;
    match str::from_utf8(&bytes) {
        Ok(text) if !text.contains('\0') => Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n")),
        _ => input::text(&bytes),
    }
}

fn run(source: &str, keys: &Keys) -> Result<Vec<u8>, Error> {
    let mut jinja = Environment::new();
    // As in Ansible.
    jinja.set_syntax(SyntaxConfig::builder().trim_blocks(true).keep_trailing_newline(true).build()?);
    jinja.set_undefined_behavior(UndefinedBehavior::Strict);
    jinja.set_auto_escape_callback(|_| AutoEscape::None);
    jinja.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);
    jinja.set_formatter(|output, state, value| {
        // The only undefined value that gets here is that of an `if` without an `else`.
        let value = if value.is_undefined() { value } else { defined(value)? };
        minijinja::escape_formatter(output, state, value)
    });
    jinja.set_fuel(Some(FUEL));
    let [get, below, services] = [keys.clone(), keys.clone(), keys.clone()];
    jinja.add_function("get", move |key: &str, rest: &[Value], named: Kwargs| get.get(key, rest, &named));
    jinja.add_function("keys", move |prefix: &str| below.below(prefix).map(Value::from_pairs));
    jinja.add_function("services", move |name: &str, tag: Option<&str>| services.services(name, tag));
    jinja.add_global("self", Value::from_object(Own(keys.clone())));
    filters::add(&mut jinja);
    add_defaults(&mut jinja, keys);
    let mut output = Bounded(Vec::new());
    jinja.template_from_str(source)?.render_captured_to((), &mut output)?;
    if keys.reader().reads.missing.is_empty() { Ok(output.0) } else { Err(ErrorKind::UndefinedError.into()) }
}

/// Some filters take an undefined value for an empty text. So each missing key is noted, and only these take the note back.
fn add_defaults(jinja: &mut Environment<'_>, keys: &Keys) {
    let keys = keys.clone();
    let is_missing =
        move |value: &Value| value.is_undefined().then(|| keys.reader().reads.missing.pop()).is_some();
    for name in ["default", "d"] {
        let is_missing = is_missing.clone();
        jinja.add_filter(name, move |value: &Value, rest: &[Value]| {
            let is_replaced =
                is_missing(value) || rest.get(1).is_some_and(Value::is_true) && !value.is_true();
            if is_replaced { rest.first().cloned().unwrap_or_else(|| "".into()) } else { value.clone() }
        });
    }
    jinja.add_test("undefined", is_missing.clone());
    jinja.add_test("defined", move |value: &Value| !is_missing(value));
}

fn explain(error: &Error, source: &str, missing: &[String]) -> String {
    let why = match (error.kind(), error.detail()) {
        (ErrorKind::OutOfFuel, _) => "the template takes too many steps: look at its loops".to_owned(),
        (ErrorKind::WriteFailure, _) => format!("the text is larger than {} MiB", OUTPUT_BYTES_MAX >> 20),
        (ErrorKind::CannotUnpack, _) => {
            "cannot unpack: for names and values, write keys('prefix/').items()".to_owned()
        }
        (ErrorKind::InvalidOperation, Some(detail)) => detail.to_owned(),
        (kind, Some(detail)) => format!("{kind}: {detail}"),
        (kind, None) => kind.to_string(),
    };
    let advice = match why.contains("undefined") {
        true if !missing.is_empty() => format!(
            ": there is no key {}. Put it, or give a default: get('KEY', 'DEFAULT')",
            missing.join(", ")
        ),
        true if source.replace(' ', "").contains("|json") => {
            ": the filter `json` writes JSON. To read a value that is JSON, use `from_json`".to_owned()
        }
        _ => String::new(),
    };
    let line = error.line().and_then(|number| {
        let text: String = source.lines().nth(number.checked_sub(1)?)?.trim().chars().take(80).collect();
        Some(format!("line {number} (`{text}`): "))
    });
    format!("{}{why}{advice}", line.unwrap_or_default())
}

/// The reader, as the template's functions share it.
#[derive(Clone)]
struct Keys(Arc<Mutex<Reader>>);

impl Keys {
    fn reader(&self) -> MutexGuard<'_, Reader> {
        self.0.lock().expect("one thread uses it")
    }

    /// A missing key is undefined, so `| default(..)` and `is defined` work, and every other use is an error.
    fn get(&self, key: &str, arguments: &[Value], named: &Kwargs) -> Result<Value, Error> {
        let default =
            if named.has("default") { Some(named.get("default")?) } else { arguments.first().cloned() };
        named.assert_all_used()?;
        if arguments.len() > 1 {
            return Err(ErrorKind::TooManyArguments.into());
        }
        let mut reader = self.reader();
        match reader.get(key).map_err(wrong)?.map(Value::from).or(default) {
            Some(value) => Ok(value),
            None if reader.reads.missing.len() == MISSING_MAX => Err(ErrorKind::UndefinedError.into()),
            None => {
                reader.reads.missing.push(go::quote(key.as_bytes()));
                Ok(Value::UNDEFINED)
            }
        }
    }

    fn below(&self, prefix: &str) -> Result<Vec<(String, String)>, Error> {
        self.reader().below(prefix).map_err(wrong)
    }

    /// The healthy instances, in the order of their boards' names.
    fn services(&self, name: &str, tag: Option<&str>) -> Result<Value, Error> {
        let healthy = |(board, value): (String, String)| {
            let instance = Instance::parse(value.as_bytes())
                .filter(|instance| instance.healthy && !board.contains('/'))?;
            let has_tag = tag.is_none_or(|tag| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)));
            describe(&board, &instance).filter(|_| has_tag)
        };
        Ok(self
            .below(&format!("{SERVICES}{}/", name.to_ascii_lowercase()))?
            .into_iter()
            .filter_map(healthy)
            .collect())
    }
}

/// `None`: it has no address.
fn describe(board: &str, instance: &Instance) -> Option<Value> {
    let (place, Instance { addresses, port, healthy, tags, weight, meta, .. }) =
        (instance.place()?, instance);
    Some(Value::from(Serde(json!({
        "board": board, "address": place.ip(), "port": port, "endpoint": place, "addresses": addresses,
        "healthy": healthy, "tags": tags, "weight": weight, "meta": meta,
    }))))
}

/// `self`: as `/self` has it, but with the keys of the revision that is read.
struct Own(Keys);

impl Own {
    const FIELDS: &[&str] = &["board", "member", "addresses", "settings", "services"];

    fn field(&self, name: &str) -> Result<Value, Error> {
        let own = self.0.reader().own().map_err(wrong)?.clone();
        let board = own["board"].as_str().unwrap_or_default();
        let service = |(key, value): (String, String)| {
            let name = key.strip_suffix(board)?.strip_suffix('/')?.to_owned();
            Some((name, describe(board, &Instance::parse(value.as_bytes())?)?))
        };
        Ok(match name {
            "settings" => Value::from_pairs(
                [self.0.below("settings/all/")?, self.0.below(&format!("settings/{board}/"))?].concat(),
            ),
            "services" => Value::from_pairs(self.0.below(SERVICES)?.into_iter().filter_map(service)),
            _ => Value::from(Serde(&own[name])),
        })
    }
}

impl Object for Own {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let name = key.as_str().filter(|name| Own::FIELDS.contains(name))?;
        Some(self.field(name).unwrap_or_else(Value::from))
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(Own::FIELDS)
    }
}

impl fmt::Debug for Own {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("self")
    }
}

struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            Err(io::ErrorKind::FileTooLarge.into())
        } else {
            self.0.write(bytes)
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
