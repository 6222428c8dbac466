//! The fuzz target for the filter expressions of Consul's API.

use solder_base::input::percent::percent_encode;
use solder_service_runtime::consul::{Filter, FilterError, Request};

/// One path for each kind of row.
const PATHS: [&str; 5] = [
    "/catalog/nodes",
    "/catalog/service/web",
    "/health/service/web",
    "/health/checks/web",
    "/agent/services",
];

/// Rows with every type of field, and a row without fields.
const ROWS: [&[u8]; 3] = [
    br#"{"Node":{"Node":"hall"},"Checks":[{"Status":"passing"},{"Status":"warning"}],
        "Service":{"Tags":["v2"],"Meta":{"room":"hall"},"Port":80,"EnableTagOverride":false}}"#,
    br#"{"Node":{"Node":""},"Checks":[],"Service":{"Tags":[],"Meta":null,"Port":-1.5}}"#,
    b"{}",
];

/// Parses a filter. It must obey Boolean algebra on every row, whether or not the row suits it.
pub fn consul_filter(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let filter = parse(&text);

    let query = format!("filter={}", percent_encode(&text, b""));
    let path = PATHS[data.len() % PATHS.len()];
    let is_served = Request::parse("GET", path, &query, b"").is_ok();
    assert!(!is_served || filter.is_ok() || text.is_empty(), "an invalid filter is ignored");

    let Ok(filter) = filter else { return };
    let _ = filter.validate(ROWS[0]);
    let accepted = ROWS.map(|row| filter.accepts(row));

    assert_accepts(&format!("not ({text})"), accepted.map(|is_accepted| !is_accepted));
    assert_accepts(&format!("{text} or {text}"), accepted);
    assert_accepts(&format!("({text}) and not ({text})"), [false; ROWS.len()]);
}

fn parse(text: &str) -> Result<Filter, FilterError> {
    let mut filter = Filter::default();
    filter.add(text)?;
    Ok(filter)
}

fn assert_accepts(text: &str, expected: [bool; ROWS.len()]) {
    match parse(text) {
        Ok(filter) => assert_eq!(ROWS.map(|row| filter.accepts(row)), expected, "{text}"),
        Err(error) => assert_eq!(error, FilterError::TooComplex, "{text}"),
    }
}
