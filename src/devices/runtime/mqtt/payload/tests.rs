use solder_device_logic::NumberRange;
use solder_device_logic::controller::NumberSpec;

use super::*;

type Parsed = Result<Option<TopicValue>, PayloadError>;

fn input(field: &str, kind: MqttInputKind) -> MqttInput {
    let field = (!field.is_empty()).then(|| field.to_owned());
    MqttInput { topic: "t".into(), field, filter: None, availability: None, kind }
}

fn read(payload: &[u8], field: &str, kind: MqttInputKind) -> Parsed {
    Payload::new(payload).value_for(&input(field, kind))
}

fn scaled(unit: &str, scale: f64, offset: f64) -> MqttInputKind {
    let spec = NumberSpec { range: NumberRange::default(), unit: unit.into(), initial: None };
    MqttInputKind::Number(MqttNumber { spec, scale: Number(scale), offset: Number(offset) })
}

fn number(payload: impl AsRef<[u8]>, field: &str) -> Parsed {
    read(payload.as_ref(), field, scaled("", 1.0, 0.0))
}

fn value(number: f64) -> Parsed {
    Ok(Some(TopicValue::Number(Number(number))))
}

fn switch(payload: &str, field: &str) -> Parsed {
    read(payload.as_bytes(), field, MqttInputKind::Switch { max_age: None })
}

#[test]
fn finds_numbers() {
    for (payload, field) in [
        ("21.5", ""),
        ("21.5 °C", ""),
        (r#"{"t":"21,5°C"}"#, "t"),
        ("\u{feff} 21,5\r\n\0", ""),
        (r#""21.5""#, ""),
        (r#"{"t":"21.5"}"#, "t"),
        (r#"{"t":2.15e1,"other":null}"#, "t"),
        (r#"{"DS18B20-1":{"Temperature":21.5}}"#, "DS18B20-1.Temperature"),
        (r#"{"ENERGY":{"Power":[0,21.5]}}"#, "ENERGY.Power.1"),
        (r#"{"SDS0X1":{"PM2":1,"PM2.5":21.5}}"#, "SDS0X1.PM2.5"),
        (r#"{"a.b":{"x":1},"a":{"b":{"c":21.5}}}"#, "a.b.c"),
        (r#"[{"0":21.5}]"#, "0.0"),
    ] {
        assert_eq!(number(payload, field), value(21.5), "{payload}");
    }
}

#[test]
fn rejects_another_unit_wherever_the_payload_states_it() {
    for (payload, field, stated, other) in [
        (&b"70 \xb0F"[..], "", "°F", "°C"),
        (b"70 %", "", "%", "°C"),
        (br#"{"p":"70W"}"#, "p", "W", "kW"),
        (br#"{"T":70,"TempUnit":"F"}"#, "T", "°F", "°C"),
        (br#"{"StatusSNS":{"DS18B20":{"T":70},"TempUnit":"F"}}"#, "StatusSNS.DS18B20.T", "F", "°C"),
        (br#"{"BME280":{"P":70},"PressureUnit":"mmHg","TempUnit":"C"}"#, "BME280.P", "mmHg", "hPa"),
        (br#"{"TX23":{"Speed":70},"SpeedUnit":"km/h"}"#, "TX23.Speed", "kph", "m/s"),
        (
            br#"{"a":{"value":70,"unit":"F"},"b":{"unit":"C"},"TempUnit":"C"}"#,
            "a.value",
            "°F",
            "°C",
        ),
        (br#"{"temperature_F":70}"#, "temperature_F", "°F", "°C"),
        (br#"{"t":70,"temperature_unit":"fahrenheit","TempUnit":"C"}"#, "t", "°C", "°F"),
    ] {
        let read_as = |unit| read(payload, field, scaled(unit, 1.0, 0.0));

        assert!(matches!(read_as(other), Err(PayloadError::WrongUnit(_))), "{field} in {other}");
        assert_eq!(read_as(stated), value(70.0), "{field} in {stated}");
        assert_eq!(read_as(""), value(70.0), "{field}");
    }

    let humidity = br#"{"Humidity":70,"TempUnit":"F"}"#;
    assert_eq!(read(humidity, "Humidity", scaled("%", 1.0, 0.0)), value(70.0));
}

#[test]
fn only_a_scale_converts_a_unit() {
    assert_eq!(read(b"1500 W", "", scaled("kW", 0.5, 2.0)), value(752.0));
    assert_eq!(read(b"20 C", "", scaled("°C", 1.0, -0.5)), value(19.5));
    assert!(read(b"70 F", "", scaled("°C", 1.0, -0.5)).is_err());
}

#[test]
fn a_bad_field_affects_only_its_reader() {
    for bad in [&b"nan"[..], b"-Infinity", b"1e999", b"", b"\"\xff\"", b"\"\\ud800\"", b"\"\t\""] {
        let payload = [br#"{"name":"a \"b\": nan, c","bad":"#, bad, br#","good":[21.5]}"#].concat();

        assert_eq!(number(&payload, "good.0"), value(21.5), "{bad:?}");
        assert!(number(&payload, "bad").is_err(), "{bad:?}");
    }
}

#[test]
fn where_ignores_every_other_message() {
    let read_where = |filter: &str, payload: &str| {
        let filter = Some(MessageFilter::parse(filter).unwrap());
        let input = MqttInput { filter, ..input("t", scaled("", 1.0, 0.0)) };
        Payload::new(payload.as_bytes()).value_for(&input)
    };

    for (filter, id) in
        [("s.id=0a", r#""0A""#), ("s.id = '7'", "7"), ("s.id=7", "7.0"), ("s.id=true", "true")]
    {
        assert_eq!(read_where(filter, &format!(r#"{{"s":{{"id":{id}}},"t":5}}"#)), value(5.0));
    }
    for payload in [r#"{"id":"007","t":5}"#, r#"{"id":70,"t":null}"#, r#"{"t":5}"#, "{", "7", ""] {
        assert_eq!(read_where("id=7", payload), Ok(None), "{payload}");
    }
    assert_eq!(read_where("id=9007199254740993", r#"{"id":9007199254740992,"t":5}"#), Ok(None));
}

#[test]
fn reads_the_availability_of_zigbee2mqtt_tasmota_and_esphome() {
    let is_online = |payload: &str| Payload::new(payload.as_bytes()).is_online().ok();

    for (online, offline) in [
        (r#"{"state":"online"}"#, r#"{"state":"offline"}"#),
        ("Online", "Offline"),
        ("online", "offline"),
    ] {
        assert_eq!([is_online(online), is_online(offline)], [Some(true), Some(false)]);
    }
    assert_eq!(["", "{}", "lost"].map(is_online), [None; 3]);
}

#[test]
fn finds_the_level_of_a_switch() {
    for (is_on, values) in [
        (true, ["true", "1", "1.0", r#""ON""#, r#""Open""#, r#""1""#, r#""Online""#]),
        (false, ["false", "0", "0.0", r#""off""#, r#""CLOSED""#, r#""False""#, r#""close""#]),
    ] {
        for value in values {
            let expected = Ok(Some(TopicValue::Switch(is_on)));
            assert_eq!(switch(value.trim_matches('"'), ""), expected, "{value}");
            assert_eq!(switch(&format!(r#"{{"s":{value}}}"#), "s"), expected, "{value}");
        }
    }

    for value in ["2", "0.5", "TOGGLE", "high"] {
        assert_eq!(switch(value, ""), Err(PayloadError::NotASwitch { excerpt: value.into() }));
    }
}

#[test]
fn a_missing_field_is_no_error() {
    for payload in ["{}", r#"{"b":1}"#, r#"{"a":{"b":1}}"#, r#"{"a":[5]}"#] {
        assert_eq!(number(payload, "a.1"), Ok(None), "{payload}");
    }
}

#[test]
fn names_the_cause_of_an_invalid_payload() {
    for (payload, field, cause) in [
        ("", "t", "empty"),
        ("nan", "", r#""nan" is not a number"#),
        ("inf", "", "not a number"),
        ("null", "", "null"),
        (r#"{"t":null}"#, "t", "null"),
        (r#"{"a":null}"#, "a.t", "null"),
        (r#"{"t":true}"#, "t", "not a number"),
        (r#"{"t":nan}"#, "t", r#""nan" is not a number"#),
        (r#"{"t":21,5}"#, "t", "not valid JSON"),
        (r#"{"t":21"#, "t", "not valid JSON"),
        ("21.5", "t", "single value"),
        (r#"{"t":[1,2]}"#, "t", r#"after a dot: "0", "1""#),
        (r#"{"a":{"t":1},"b":2}"#, "", r#"one of: "a.t", "b""#),
        (&"[".repeat(10_000), "t", "not valid JSON"),
        (&"1".repeat(PAYLOAD_BYTES_MAX + 1), "", "larger than 64 KiB"),
    ] {
        let error = number(payload, field).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn errors_are_short_and_have_no_control_characters() {
    let key = "\\u001b".repeat(100);
    let values = "1,".repeat(1000);
    for payload in ["\u{1b}\n".repeat(1000), format!(r#"{{"{key}":1,"a":[{values}1]}}"#)] {
        let error = number(payload, "").unwrap_err().to_string();
        assert!(error.len() < 500 && !error.contains(char::is_control), "{error}");
    }
}
