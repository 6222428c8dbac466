//! What a template can read: `get`, `keys`, `services` and `self`.

use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::{
    Environment, Error, ErrorKind, Value,
    value::{Enumerator, Kwargs, Object, Serde},
};
use serde_json::json;
use solder_edge::services::{Instance, SERVICES, of_key};

use super::{
    filters::{defined, is_word, wrong},
    lines::Tracker,
    missing::MissingKeys,
    reader::Reader,
};
use crate::go;

/// The state that the functions of one template share.
#[derive(Clone)]
pub(super) struct Data {
    reader: Arc<Mutex<Reader>>,
    pub(super) missing: MissingKeys,
    pub(super) lines: Tracker,
}

impl Data {
    pub(super) fn new(reader: Reader) -> Data {
        let reader = Arc::new(Mutex::new(reader));
        Data { reader, missing: MissingKeys::default(), lines: Tracker::default() }
    }

    pub(super) fn reader(&self) -> MutexGuard<'_, Reader> {
        self.reader.lock().expect("one thread uses it")
    }

    pub(super) fn add_functions(&self, jinja: &mut Environment<'_>) {
        let [get, keys, services] = [self.clone(), self.clone(), self.clone()];
        jinja.add_function("get", move |key: &str, rest: &[Value], named: Kwargs| get.get(key, rest, &named));
        jinja.add_function("keys", move |prefix: &str| keys.keys(&[&keys.plain(prefix)]));
        jinja.add_function("services", move |name: &str, tag: Option<&str>| services.services(name, tag));
        jinja.add_global("self", Value::from_object(Own(self.clone())));
        let lines = self.lines.clone();
        let from_json = move |text: &Value| -> Result<Value, Error> {
            let text = lines.plain(defined(text)?).to_string();
            let parsed = serde_json::from_str(text.trim_start_matches('\u{feff}'));
            Ok(lines.stored(parsed.map_err(|error| wrong(format!("the value is not valid JSON: {error}")))?))
        };
        jinja.add_function("json", from_json.clone());
        jinja.add_filter("from_json", from_json);
    }

    /// Removes line break marks (see `lines`) from an argument, which may itself be stored data.
    fn plain(&self, argument: &str) -> String {
        self.lines.plain(&argument.into()).to_string()
    }

    fn get(&self, key: &str, arguments: &[Value], named: &Kwargs) -> Result<Value, Error> {
        let default =
            if named.has("default") { Some(named.get("default")?) } else { arguments.first().cloned() };
        named.assert_all_used()?;
        if arguments.len() > 1 {
            return Err(ErrorKind::TooManyArguments.into());
        }
        let key = self.plain(key);
        let value = self.reader().get(&key).map_err(wrong)?.map(|text| self.lines.stored(text.into()));
        Ok(value.or(default).unwrap_or_else(|| self.missing.placeholder(&key)))
    }

    /// Keys under a later prefix replace those of the same name under an earlier one.
    fn keys(&self, prefixes: &[&str]) -> Result<Value, Error> {
        let all: Result<Vec<_>, _> =
            prefixes.iter().map(|prefix| self.reader().texts_below(prefix)).collect();
        Ok(self.lines.stored(Value::from_pairs(all.map_err(wrong)?.concat())))
    }

    /// The healthy instances, sorted by board name.
    fn services(&self, name: &str, tag: Option<&str>) -> Result<Value, Error> {
        let has_tag = |instance: &Instance| {
            tag.is_none_or(|tag| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)))
        };
        let all = self.instances(&format!("{}/", self.plain(name).to_ascii_lowercase()), "")?.into_iter();
        let wanted = all.filter(|(_, _, instance)| instance.healthy && has_tag(instance));
        Ok(self.lines.stored(wanted.filter_map(|(_, board, instance)| describe(&board, &instance)).collect()))
    }

    /// Returns the service, board and instance for each service key whose name starts with `start` and ends with `end`.
    /// Skips invalid keys with a warning.
    fn instances(&self, start: &str, end: &str) -> Result<Vec<(String, String, Instance)>, Error> {
        let (mut reader, mut instances) = (self.reader(), Vec::new());
        for (key, value) in reader.below(&format!("{SERVICES}{start}")).map_err(wrong)? {
            let problem = match (of_key(&key), Instance::parse(&value)) {
                _ if !key.ends_with(end.as_bytes()) => continue,
                (Some((_, board)), _) if !is_word(board) && !reader.is_member(board) => {
                    "the board name is not valid"
                }
                (None, _) => "the board name is not valid",
                (_, Some(instance)) if !instance.tags.iter().all(|tag| is_word(tag)) => {
                    "a tag is not a single word"
                }
                (Some((service, board)), Some(instance))
                    if instance.place().is_some() || !instance.healthy =>
                {
                    instances.push((service.to_owned(), board.to_owned(), instance));
                    continue;
                }
                _ => "its value must be IP:PORT, or JSON with `addresses` and valid fields such as `port`",
            };
            let warning = format!("skipping the service instance {}: {problem}", go::quote(&key));
            reader.reads.warnings.insert(warning);
        }
        Ok(instances)
    }
}

/// Converts an instance to a template value. Returns `None` if the instance has no address.
fn describe(board: &str, instance: &Instance) -> Option<Value> {
    let (place, Instance { addresses, port, healthy, tags, weight, meta, .. }) =
        (instance.place()?, instance);
    Some(Value::from(Serde(json!({
        "board": board, "address": place.ip(), "port": port, "endpoint": place, "addresses": addresses,
        "healthy": healthy, "tags": tags, "weight": weight, "meta": meta,
    }))))
}

/// `self`: like the `/self` route, but with the keys of the revision that the template reads.
#[derive(derive_more::Debug)]
#[debug("self")]
struct Own(Data);

impl Own {
    const FIELDS: &[&str] = &["board", "member", "addresses", "settings", "services"];

    fn field(&self, name: &str) -> Result<Value, Error> {
        let own = self.0.reader().own().map_err(wrong)?.clone();
        let board = own["board"].as_str().unwrap_or_default();
        let value = match name {
            "settings" => return self.0.keys(&["settings/all/", &format!("settings/{board}/")]),
            "services" => {
                let instances = self.0.instances("", &format!("/{board}"))?.into_iter();
                let describe = |(service, _, instance)| Some((service, describe(board, &instance)?));
                Value::from_pairs(instances.filter_map(describe))
            }
            _ => Value::from(Serde(&own[name])),
        };
        Ok(self.0.lines.stored(value))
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
