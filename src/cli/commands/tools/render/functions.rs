//! What a template can read: `get`, `keys`, `services` and `self`.

use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::value::{Enumerator, Kwargs, Object, Serde};
use minijinja::{Environment, Error, ErrorKind, Value};
use serde_json::json;
use solder_edge::services::{Instance, SERVICES_PREFIX, parse_key};

use super::filters::{is_word, require_defined, template_error};
use super::lines::LineTracker;
use super::missing::MissingKeys;
use super::reader::KeyReader;
use crate::go;

/// An instance of a service, with the names from its key.
struct NamedInstance {
    service: String,
    board: String,
    instance: Instance,
}

/// The state that the functions of one template share.
#[derive(Clone)]
pub(super) struct RenderContext {
    reader: Arc<Mutex<KeyReader>>,
    pub(super) missing: MissingKeys,
    pub(super) lines: LineTracker,
}

impl RenderContext {
    pub(super) fn new(reader: KeyReader) -> RenderContext {
        let reader = Arc::new(Mutex::new(reader));
        RenderContext { reader, missing: MissingKeys::default(), lines: LineTracker::default() }
    }

    pub(super) fn reader(&self) -> MutexGuard<'_, KeyReader> {
        self.reader.lock().expect("one thread uses it")
    }

    pub(super) fn add_functions(&self, jinja: &mut Environment<'_>) {
        let [get, keys, services] = [self.clone(), self.clone(), self.clone()];
        jinja.add_function("get", move |key: &str, rest: &[Value], kwargs: Kwargs| {
            get.get(key, rest, &kwargs)
        });
        jinja.add_function("keys", move |prefix: &str| keys.keys(&[&keys.unmark(prefix)]));
        jinja.add_function("services", move |name: &str, tag: Option<&str>| {
            services.services(name, tag)
        });
        jinja.add_global("self", Value::from_object(SelfObject(self.clone())));
        let lines = self.lines.clone();
        let from_json = move |text: &Value| -> Result<Value, Error> {
            let text = lines.unmarked(require_defined(text)?).to_string();
            let parsed = serde_json::from_str(text.trim_start_matches('\u{feff}'));
            let invalid = |error| template_error(format!("the value is not valid JSON: {error}"));
            Ok(lines.track(parsed.map_err(invalid)?))
        };
        jinja.add_function("json", from_json.clone());
        jinja.add_filter("from_json", from_json);
    }

    /// Removes line break marks (see `lines`) from an argument, which may itself be stored data.
    fn unmark(&self, argument: &str) -> String {
        self.lines.unmarked(&argument.into()).to_string()
    }

    /// `get(KEY, DEFAULT)`. A missing key without a default gives a placeholder, which `missing`
    /// tracks.
    fn get(&self, key: &str, args: &[Value], kwargs: &Kwargs) -> Result<Value, Error> {
        let default = if kwargs.has("default") {
            Some(kwargs.get("default")?)
        } else {
            args.first().cloned()
        };
        kwargs.assert_all_used()?;
        if args.len() > 1 {
            return Err(ErrorKind::TooManyArguments.into());
        }
        let key = self.unmark(key);
        let value = self
            .reader()
            .get(&key)
            .map_err(template_error)?
            .map(|text| self.lines.track(text.into()));
        Ok(value.or(default).unwrap_or_else(|| self.missing.placeholder(&key)))
    }

    /// Keys under a later prefix replace those of the same name under an earlier one.
    fn keys(&self, prefixes: &[&str]) -> Result<Value, Error> {
        let all: Result<Vec<_>, _> =
            prefixes.iter().map(|prefix| self.reader().read_strings(prefix)).collect();
        Ok(self.lines.track(Value::from_pairs(all.map_err(template_error)?.concat())))
    }

    /// The healthy instances, sorted by board name.
    fn services(&self, name: &str, tag: Option<&str>) -> Result<Value, Error> {
        let has_tag = |instance: &Instance| {
            tag.is_none_or(|tag| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)))
        };
        let all = self
            .instances(&format!("{}/", self.unmark(name).to_ascii_lowercase()), "")?
            .into_iter();
        let wanted = all.filter(|found| found.instance.healthy && has_tag(&found.instance));
        let values = wanted.filter_map(|found| instance_value(&found.board, &found.instance));
        Ok(self.lines.track(values.collect()))
    }

    /// Returns the service, board and instance for each service key whose name starts with `start`
    /// and ends with `end`. Skips invalid keys with a warning.
    fn instances(&self, start: &str, end: &str) -> Result<Vec<NamedInstance>, Error> {
        let (mut reader, mut instances) = (self.reader(), Vec::new());
        let prefix = format!("{SERVICES_PREFIX}{start}");
        for (key, value) in reader.read_prefix(&prefix).map_err(template_error)? {
            // An instance is accepted if its board name is a plain word or a member's name, its
            // tags are plain words, and it has an address or is unhealthy. Any client may have
            // written the key, and it ends up in a file.
            let problem = match (parse_key(&key), Instance::parse(&value)) {
                _ if !key.ends_with(end.as_bytes()) => continue,
                (Some((_, board)), _) if !is_word(board) && !reader.is_member(board) => {
                    "the board name is not valid"
                }
                (None, _) => "the board name is not valid",
                (_, Some(instance)) if !instance.tags.iter().all(|tag| is_word(tag)) => {
                    "a tag is not a single word"
                }
                (Some((service, board)), Some(instance))
                    if instance.socket_addr().is_some() || !instance.healthy =>
                {
                    instances.push(NamedInstance {
                        service: service.to_owned(),
                        board: board.to_owned(),
                        instance,
                    });
                    continue;
                }
                _ => {
                    "its value must be IP:PORT, or JSON with `addresses` and valid fields such as \
                     `port`"
                }
            };
            let warning = format!("skipping the service instance {}: {problem}", go::quote(&key));
            reader.reads.warnings.insert(warning);
        }
        Ok(instances)
    }
}

/// Converts an instance to a template value. Returns `None` if the instance has no address.
fn instance_value(board: &str, instance: &Instance) -> Option<Value> {
    let (address, Instance { addresses, port, healthy, tags, weight, meta, .. }) =
        (instance.socket_addr()?, instance);
    Some(Value::from(Serde(json!({
        "board": board, "address": address.ip(), "port": port, "endpoint": address, "addresses": addresses,
        "healthy": healthy, "tags": tags, "weight": weight, "meta": meta,
    }))))
}

/// `self`: like the `/self` route, but with the keys of the revision that the template reads.
#[derive(derive_more::Debug)]
#[debug("self")]
struct SelfObject(RenderContext);

impl SelfObject {
    const FIELDS: &[&str] = &["board", "member", "addresses", "settings", "services"];

    fn field(&self, name: &str) -> Result<Value, Error> {
        let own = self.0.reader().self_info().map_err(template_error)?.clone();
        let board = own["board"].as_str().unwrap_or_default();
        let value = match name {
            "settings" => return self.0.keys(&["settings/all/", &format!("settings/{board}/")]),
            "services" => {
                let instances = self.0.instances("", &format!("/{board}"))?.into_iter();
                let entry = |found: NamedInstance| {
                    Some((found.service, instance_value(board, &found.instance)?))
                };
                Value::from_pairs(instances.filter_map(entry))
            }
            _ => Value::from(Serde(&own[name])),
        };
        Ok(self.0.lines.track(value))
    }
}

impl Object for SelfObject {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let name = key.as_str().filter(|name| SelfObject::FIELDS.contains(name))?;
        Some(self.field(name).unwrap_or_else(Value::from))
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(SelfObject::FIELDS)
    }
}
