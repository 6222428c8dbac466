//! `/services`: lists which services run on which boards, and registers services on this board.
//!
//! | request | effect |
//! |---|---|
//! | `GET /services`, `GET /services/web` | lists the instances that this board knows, even without a leader |
//! | `PUT /services/web` with `port=8080&check=/health`, or the same as JSON | registers the service on this board |
//! | `DELETE /services/web` | removes the service; with `?temporary`, only if it is a temporary service |
//! | `PUT /services/web/pass`, `PUT /services/web/fail` with a reason | reports the service's health |

use std::collections::BTreeMap;

use solder_base::types::{Error, KeyRange};
use solder_edge::services::{SERVICES_PREFIX, ServiceError, ServiceRequest, key, validate_name};
use solder_node::auth::Need;

use crate::api::Api;
use crate::api::auth::Caller;
use crate::api::codec::text::{self, bad_request, text_head};
use crate::api::codec::{HandlerResult, query, status};
use crate::http::{Closed, Exchange, decode_query};

const ALLOW: &str = "GET, HEAD, PUT, POST, DELETE";

/// What a request does to a service of this board.
#[derive(Clone, Copy)]
enum Operation {
    Register,
    Remove,
    Pass,
    Fail,
}

/// Handles a request. `path` is what follows `/services`.
pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let result = match (exchange.method(), &parts[..]) {
        _ if api.member.rejects_clients() => Err(Error::IsLearner.into()),
        ("GET" | "HEAD", []) => list(api, caller, None, exchange).await,
        ("GET" | "HEAD", [name]) => list(api, caller, Some(name), exchange).await,
        ("PUT" | "POST", [name]) => change(api, caller, name, Operation::Register, exchange).await,
        ("DELETE", [name]) => change(api, caller, name, Operation::Remove, exchange).await,
        ("PUT" | "POST", [name, "pass"]) => {
            change(api, caller, name, Operation::Pass, exchange).await
        }
        ("PUT" | "POST", [name, "fail"]) => {
            change(api, caller, name, Operation::Fail, exchange).await
        }
        (_, [] | [_] | [_, "pass" | "fail"]) => {
            return text::method_not_allowed(exchange, ALLOW).await;
        }
        _ => return text::not_found(exchange).await,
    };
    text::send_if_error(api, result, exchange).await
}

async fn list(
    api: &Api,
    caller: &Caller,
    name: Option<&str>,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let name = name.map(validate_name).transpose().map_err(bad_request)?;
    let prefix = name
        .as_ref()
        .map_or(SERVICES_PREFIX.to_owned(), |name| format!("{SERVICES_PREFIX}{name}/"));
    api.require(caller, Need::Read(KeyRange::prefix(prefix.as_bytes()))).await?;
    let services = api.catalogue.list(prefix.as_bytes()).await?;
    let text = match &name {
        None => serde_json::to_vec(&services),
        Some(name) => match services.get(&**name) {
            Some(instances) => serde_json::to_vec(instances),
            None => {
                let text = format!("no board serves {name}\n");
                return Ok(exchange.reply(text_head(status::NOT_FOUND), text.as_bytes()).await?);
            }
        },
    };
    let mut text = text.expect("names and instances");
    text.push(b'\n');
    Ok(exchange.reply(text::json_head(&[text::NO_SNIFF]), &text).await?)
}

async fn change(
    api: &Api,
    caller: &Caller,
    name: &str,
    operation: Operation,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let name = validate_name(name).map_err(bad_request)?;
    let board = api.member.name();
    api.require(caller, Need::Write(KeyRange::single(key(&name, &board)))).await?;

    let body = exchange.body(api.options.request_bytes_max).await?;
    let text = String::from_utf8(body).map_err(|_| bad_request("the body is not UTF-8 text"))?;
    let query = exchange.query();
    let (request, done) = match operation {
        Operation::Remove => {
            let is_temporary = query::parse_strict(query, &["temporary"])?.flag("temporary")?;
            let remove =
                if is_temporary { ServiceRequest::RemoveTemporary } else { ServiceRequest::Remove };
            (remove, "is no longer registered")
        }
        Operation::Register => {
            let description = parse_description(query, &text).map_err(bad_request)?;
            (ServiceRequest::Add(description), "is registered")
        }
        Operation::Pass => {
            query::parse_strict(query, &[])?;
            (ServiceRequest::Heartbeat, "is healthy")
        }
        Operation::Fail => {
            query::parse_strict(query, &[])?;
            (ServiceRequest::Fail(text.trim().to_owned()), "is unhealthy")
        }
    };

    let services = api
        .services
        .as_ref()
        .ok_or_else(|| bad_request("services are not available on this board"))?;
    let (status, text) = match services.send(&name, request).await {
        Ok(()) => (status::OK, format!("{name} {done} on {board}\n")),
        Err(error @ ServiceError::NotFound { .. }) => (status::NOT_FOUND, format!("{error}\n")),
        Err(error) => return Err(bad_request(error).into()),
    };
    Ok(exchange.reply(text_head(status), text.as_bytes()).await?)
}

/// Why the query and the body of a request do not describe a service.
#[derive(Debug, thiserror::Error)]
enum DescriptionError {
    #[error("{key} is given twice")]
    Repeated { key: String },
    #[error("the description has an invalid %-escape")]
    BadEscape,
    #[error("{text:?} is not a service description. Example: port=8080&check=/health")]
    UnknownFormat { text: String },
    #[error("the body is not a JSON object: {0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid value for {key}: {value}")]
    InvalidValue { key: String, value: serde_json::Value },
}

/// The parameters that may be repeated, as in `curl -d tags=a -d tags=b`.
const LIST_PARAMETERS: [&str; 2] = ["tags", "meta"];

/// Merges the query and the body of a request, which may both describe the service.
fn parse_description(
    query: Option<&str>,
    body: &str,
) -> Result<BTreeMap<String, String>, DescriptionError> {
    let mut all: BTreeMap<String, String> = BTreeMap::new();
    for (key, value) in
        parse_form(query.unwrap_or_default())?.into_iter().chain(parse_body(body.trim())?)
    {
        match all.get_mut(&key) {
            None => drop(all.insert(key, value)),
            Some(items) if LIST_PARAMETERS.contains(&&*key) => *items += &format!(",{value}"),
            Some(_) => return Err(DescriptionError::Repeated { key }),
        }
    }
    Ok(all)
}

/// `port=8080&check=/health`
fn parse_form(text: &str) -> Result<Vec<(String, String)>, DescriptionError> {
    let pairs = decode_query(text).map_err(|_| DescriptionError::BadEscape)?;
    Ok(pairs.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value)).collect())
}

/// `port=8080&check=/health`, or `{"port": 8080, "tags": ["v2"]}`.
fn parse_body(text: &str) -> Result<Vec<(String, String)>, DescriptionError> {
    use serde_json::Value;
    if !text.starts_with('{') {
        return if text.is_empty() || text.contains('=') {
            parse_form(text)
        } else {
            Err(DescriptionError::UnknownFormat { text: text.to_owned() })
        };
    }

    let plain = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(on) => Some(on.to_string()),
        _ => None,
    };
    let pair = |(key, value): (&String, &Value)| {
        let text = match value {
            Value::Array(items) => {
                items.iter().map(plain).collect::<Option<Vec<_>>>().map(|items| items.join(","))
            }
            Value::Object(pairs) => {
                let pairs =
                    pairs.iter().map(|(key, value)| Some(format!("{key}={}", plain(value)?)));
                pairs.collect::<Option<Vec<_>>>().map(|pairs| pairs.join(","))
            }
            value => plain(value),
        };
        let text = text.ok_or_else(|| DescriptionError::InvalidValue {
            key: key.clone(),
            value: value.clone(),
        })?;
        Ok((key.to_ascii_lowercase(), text))
    };

    let object: serde_json::Map<String, Value> = serde_json::from_str(text)?;
    object.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptions() {
        let parse = |text: &str| match parse_description(None, text) {
            Ok(pairs) => pairs
                .into_iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect::<Vec<_>>()
                .join(" "),
            Err(error) => error.to_string(),
        };
        assert_eq!(parse("port=8080&check=%2Fhealth\n"), "check=/health port=8080");
        assert_eq!(parse(""), "");
        let json = r#"{"Port": 8080, "udp": true, "tags": ["a", "b"], "meta": {"path": "/x"}}"#;
        assert_eq!(parse(json), "meta=path=/x port=8080 tags=a,b udp=true");
        assert_eq!(parse(r#"{"port": null}"#), "invalid value for port: null");
        assert!(parse("{port: 1}").starts_with("the body is not a JSON object"));
        assert!(parse("a=%zz").contains("%-escape"));
        assert_eq!(parse("tags=a&meta=x=1&Tags=b&meta=y=2"), "meta=x=1,y=2 tags=a,b");
        assert_eq!(parse("port=80&port=81"), "port is given twice");
        assert!(
            parse("port: 80")
                .starts_with("\"port: 80\" is not a service description. Example: port=8080")
        );
        let both = parse_description(Some("port=80&tags=a"), r#"{"tags": ["b"]}"#).expect("right");
        assert_eq!((&*both["port"], &*both["tags"]), ("80", "a,b"));
        assert!(parse_description(Some("port=80"), "port=81").is_err());
    }
}
