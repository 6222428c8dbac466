//! What a template can read: `get`, `keys`, `services` and `self`.
//!
//! Each function reads keys through the `KeyReader`. It passes its result through the
//! `LineTracker`, which keeps stored line breaks from adding lines to the output.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::value::{Enumerator, Kwargs, Object, Serde, from_args};
use minijinja::{Environment, Error, ErrorKind, Value};
use serde_json::json;
use solder_cli_base::go;
use solder_service_runtime::{Instance, InstanceId, SERVICES_PREFIX, parse_instance_key};

use super::filters::{BYTE_ORDER_MARK, is_word, require_defined, template_error};
use super::lines::LineTracker;
use super::missing::MissingKeys;
use super::reader::KeyReader;

/// An instance of a service, with the names from its key.
struct NamedInstance {
    id: InstanceId,
    board: String,
    instance: Instance,
}

/// Why a template does not get a service instance.
#[derive(Debug, thiserror::Error)]
enum InvalidInstance {
    #[error("the board name is not valid")]
    BoardName,
    #[error("the service name is not a single word")]
    ServiceName,
    #[error("a tag has a control character")]
    Tag,
    #[error("its value must be IP:PORT, or JSON with `addresses` and valid fields such as `port`")]
    Value,
}

impl NamedInstance {
    /// Parses a service key strictly, because any client may have written it and it ends up in a
    /// file.
    fn parse(
        key: &[u8],
        value: &[u8],
        reader: &mut KeyReader,
    ) -> Result<NamedInstance, InvalidInstance> {
        let (id, board) = parse_instance_key(key).ok_or(InvalidInstance::BoardName)?;
        if !is_word(&id.service) {
            return Err(InvalidInstance::ServiceName);
        }
        if !is_word(board) && !reader.is_member(board) {
            return Err(InvalidInstance::BoardName);
        }

        let instance = Instance::parse(value).ok_or(InvalidInstance::Value)?;
        if instance.tags.iter().any(|tag| tag.contains(char::is_control)) {
            return Err(InvalidInstance::Tag);
        }
        if instance.healthy && instance.socket_addr().is_none() {
            return Err(InvalidInstance::Value);
        }

        Ok(NamedInstance { id, board: board.to_owned(), instance })
    }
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
        let context = self.clone();
        jinja.add_function("get", move |key: &str, args: &[Value], kwargs: Kwargs| {
            context.get(key, args, &kwargs)
        });

        let context = self.clone();
        jinja.add_function("keys", move |prefix: &str| context.keys_under(prefix));

        let context = self.clone();
        jinja.add_function("services", move |args: &[Value]| {
            // An undefined name must be an error, and not select all services.
            if args.is_empty() {
                return context.all_services();
            }
            let (name, tag): (&str, Option<&str>) = from_args(args)?;
            context.services(name, tag)
        });

        jinja.add_global("self", Value::from_object(SelfObject { context: self.clone() }));

        let context = self.clone();
        let parse_json = move |text: &Value| context.parse_json(text);
        jinja.add_function("json", parse_json.clone());
        jinja.add_filter("from_json", parse_json);
    }

    /// `json(TEXT)` and `TEXT | from_json`.
    fn parse_json(&self, text: &Value) -> Result<Value, Error> {
        let text = self.lines.unmarked(require_defined(text)?).to_string();
        let value = serde_json::from_str(text.trim_start_matches(BYTE_ORDER_MARK))
            .map_err(|error| template_error(format!("the value is not valid JSON: {error}")))?;
        Ok(self.lines.track(value))
    }

    /// Removes line break marks (see `lines`) from an argument, which may itself be stored data.
    fn unmark(&self, argument: &str) -> String {
        self.lines.unmarked(&argument.into()).to_string()
    }

    /// `get(KEY, DEFAULT)`. A missing key without a default gives a placeholder. That is an error
    /// unless the template handles the placeholder with `default` or `is defined`.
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
        let stored = self.reader().get(&key).map_err(template_error)?;
        match stored {
            Some(text) => Ok(self.lines.track(text.into())),
            None => {
                reject_wildcard(&key)?;
                Ok(default.unwrap_or_else(|| self.missing.placeholder(&key)))
            }
        }
    }

    /// `keys(PREFIX)`. An empty result is valid, but a misspelled prefix has the same result.
    fn keys_under(&self, prefix: &str) -> Result<Value, Error> {
        let prefix = self.unmark(prefix);
        let keys = self.keys(&[&prefix])?;
        if !keys.is_true() {
            reject_wildcard(&prefix)?;
            self.warn(format!("no key starts with {}", go::quote(prefix.as_bytes())));
        }
        Ok(keys)
    }

    fn warn(&self, warning: String) {
        self.reader().reads.warnings.insert(warning);
    }

    /// Returns a mapping from names to values. Keys under a later prefix replace those of
    /// the same name under an earlier one.
    fn keys(&self, prefixes: &[&str]) -> Result<Value, Error> {
        let mut pairs = Vec::new();
        for prefix in prefixes {
            pairs.extend(self.reader().read_strings(prefix).map_err(template_error)?);
        }
        Ok(self.lines.track(Value::from_pairs(pairs)))
    }

    /// `services(NAME, TAG)`: the healthy instances, sorted by board name.
    fn services(&self, name: &str, tag: Option<&str>) -> Result<Value, Error> {
        let has_tag = |instance: &Instance| tag.is_none_or(|tag| instance.has_tag(tag));
        let start = format!("{}/", self.unmark(name).to_ascii_lowercase());
        let instances = self.instances(&start, None)?;
        if instances.is_empty() {
            self.warn(format!("no service is named {}", go::quote(self.unmark(name).as_bytes())));
        }

        let values = instances
            .iter()
            .filter(|named| named.instance.healthy && has_tag(&named.instance))
            .filter_map(instance_value);
        Ok(self.lines.track(values.collect()))
    }

    /// `services()`: a mapping from each service's name to its healthy instances, if any.
    fn all_services(&self) -> Result<Value, Error> {
        let mut services: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for named in self.instances("", None)? {
            let healthy = services.entry(named.id.service.clone()).or_default();
            if named.instance.healthy {
                healthy.extend(instance_value(&named));
            }
        }
        Ok(self.lines.track(Value::from_pairs(services)))
    }

    /// Returns the instances whose name, `SERVICE/BOARD`, starts with `start`, on one or all
    /// boards. Skips invalid keys with a warning.
    fn instances(&self, start: &str, board: Option<&str>) -> Result<Vec<NamedInstance>, Error> {
        let mut reader = self.reader();
        let prefix = format!("{SERVICES_PREFIX}{start}");

        let mut instances = Vec::new();
        for (key, value) in reader.read_prefix(&prefix).map_err(template_error)? {
            let owner = parse_instance_key(&key).map(|(_, owner)| owner);
            if board.is_some() && owner != board {
                continue;
            }

            match NamedInstance::parse(&key, &value, &mut reader) {
                Ok(instance) => instances.push(instance),
                Err(problem) => {
                    let key = go::quote(&key);
                    let warning = format!("skipping the service instance {key}: {problem}");
                    reader.reads.warnings.insert(warning);
                }
            }
        }
        Ok(instances)
    }
}

/// Rejects a pattern such as confd's `/app/*`, which has matched no key.
fn reject_wildcard(name: &str) -> Result<(), Error> {
    match name.split_once('*') {
        Some((start, _)) => Err(template_error(format!(
            "* is not a wildcard. For all keys that start with {start:?}, use keys({start:?})"
        ))),
        None => Ok(()),
    }
}

/// Converts an instance to a template value. Returns `None` if the instance has no address.
fn instance_value(named: &NamedInstance) -> Option<Value> {
    let NamedInstance { id, board, instance } = named;
    let endpoint = instance.socket_addr()?;
    let fields = json!({
        "service": id.service,
        "id": id.id,
        "board": board,
        "address": endpoint.ip(),
        "port": instance.port,
        "endpoint": endpoint,
        "addresses": instance.addresses,
        "healthy": instance.healthy,
        "tags": instance.tags,
        "weight": instance.weight,
        "meta": instance.meta,
    });
    Some(Value::from(Serde(fields)))
}

/// `self`: describes the board at the first endpoint, like its `/self` route. The settings and
/// services are read at the same revision as the template's other keys.
#[derive(derive_more::Debug)]
#[debug("self")]
struct SelfObject {
    context: RenderContext,
}

impl SelfObject {
    const FIELDS: &[&str] = &["board", "member", "addresses", "settings", "services"];

    fn field(&self, name: &str) -> Result<Value, Error> {
        let info = self.context.reader().self_info().map_err(template_error)?.clone();
        let board = info["board"].as_str().unwrap_or_default();

        match name {
            "settings" => self.context.keys(&["settings/all/", &format!("settings/{board}/")]),
            "services" => self.services(board),
            _ => Ok(self.context.lines.track(Value::from(Serde(&info[name])))),
        }
    }

    /// The instances on `board`, by ID. The default ID is the service's name.
    fn services(&self, board: &str) -> Result<Value, Error> {
        let mut pairs = Vec::new();
        for named in self.context.instances("", Some(board))? {
            if let Some(value) = instance_value(&named) {
                pairs.push((named.id.id, value));
            }
        }
        Ok(self.context.lines.track(Value::from_pairs(pairs)))
    }
}

impl Object for SelfObject {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let name = key.as_str().filter(|name| SelfObject::FIELDS.contains(name))?;
        // This method cannot fail, so an error is returned as the engine's invalid value.
        Some(self.field(name).unwrap_or_else(Value::from))
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(SelfObject::FIELDS)
    }
}
