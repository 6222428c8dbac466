//! Tests for encoding and decoding messages. The expected JSON was recorded from etcd 3.5.30's
//! gateway.

use std::fmt::Debug;

use arbtest::arbitrary::{self, Unstructured};
use solder_client_base::types::Bytes;

use super::proto::{Malformed, Wire, Writer};
use super::*;

fn decode_range(body: &str) -> Result<RangeRequest, ParseError> {
    decode(body.as_bytes())
}

fn to_json(message: &impl Value) -> String {
    String::from_utf8(encode(message)).unwrap()
}

fn sample_key_value() -> KeyValue {
    KeyValue {
        key: b"q".into(),
        create_revision: 2,
        mod_revision: 3,
        version: 2,
        value: b"v\0".into(),
        lease: -7,
    }
}

#[test]
fn json_omits_default_fields() {
    assert_eq!(to_json(&RangeResponse::default()), "{}");
}

#[test]
fn json_has_nested_messages_and_lists() {
    let header = ResponseHeader {
        cluster_id: 10144879847569953045,
        member_id: u64::MAX,
        revision: 2,
        raft_term: 2,
    };
    let response = RangeResponse {
        header: Some(header),
        kvs: vec![sample_key_value(), KeyValue::default()],
        more: true,
        count: 2,
    };

    let expected = concat!(
        r#"{"header":{"cluster_id":"10144879847569953045","member_id":"18446744073709551615","#,
        r#""revision":"2","raft_term":"2"},"#,
        r#""kvs":[{"key":"cQ==","create_revision":"2","mod_revision":"3","version":"2","#,
        r#""value":"dgA=","lease":"-7"},{}],"more":true,"count":"2"}"#
    );
    assert_eq!(to_json(&response), expected);
}

#[test]
fn json_keeps_empty_nested_messages() {
    let nested = TxnResponse { header: Some(ResponseHeader::default()), ..Default::default() };
    let response = TxnResponse {
        header: Some(ResponseHeader::default()),
        succeeded: false,
        responses: vec![
            ResponseOp::Txn(nested),
            ResponseOp::Put(PutResponse::default()),
            ResponseOp::None,
        ],
    };

    assert_eq!(
        to_json(&response),
        r#"{"header":{},"responses":[{"response_txn":{"header":{}}},{"response_put":{}},{}]}"#
    );
}

#[test]
fn json_keeps_unknown_enum_numbers_and_zero_in_a_oneof() {
    let compare = Compare {
        target: CompareTarget::Mod,
        result: CompareResult::Unknown(-9),
        key: b"k".into(),
        operand: CompareOperand::ModRevision(0),
        range_end: b"\0".into(),
    };

    assert_eq!(
        to_json(&compare),
        r#"{"result":-9,"target":"MOD","key":"aw==","mod_revision":"0","range_end":"AA=="}"#
    );
}

#[test]
fn json_uses_the_field_names_of_the_proto_file() {
    let event = Event { kind: EventType::Delete, kv: Some(sample_key_value()), prev_kv: None };
    let expected = concat!(
        r#"{"type":"DELETE","kv":{"key":"cQ==","create_revision":"2","mod_revision":"3","#,
        r#""version":"2","value":"dgA=","lease":"-7"}}"#
    );
    assert_eq!(to_json(&event), expected);

    let lease = LeaseTimeToLiveResponse { id: 7, ttl: -1, ..Default::default() };
    assert_eq!(to_json(&lease), r#"{"ID":"7","TTL":"-1"}"#);

    let request = MemberAddRequest { peer_urls: vec!["http://x:1".into()], is_learner: true };
    assert_eq!(to_json(&request), r#"{"peerURLs":["http://x:1"],"isLearner":true}"#);
}

#[test]
fn json_quotes_only_64_bit_numbers() {
    let response = HashKVResponse { hash: u32::MAX, compact_revision: -1, ..Default::default() };

    assert_eq!(to_json(&response), r#"{"hash":4294967295,"compact_revision":"-1"}"#);
}

#[test]
fn json_escapes_strings() {
    let response = StatusResponse { errors: vec!["a\"b\n".into()], ..Default::default() };

    assert_eq!(to_json(&response), r#"{"errors":["a\"b\n"]}"#);
}

#[test]
fn json_wraps_a_stream_message_in_a_result() {
    let response = WatchResponse { created: true, ..Default::default() };
    let message = StreamMessage { result: Some(response), error: None };

    assert_eq!(to_json(&message), r#"{"result":{"created":true}}"#);
}

#[test]
fn transaction_round_trips_through_json() {
    let request = TxnRequest {
        compare: vec![Compare {
            target: CompareTarget::Value,
            result: CompareResult::NotEqual,
            operand: CompareOperand::Value(Bytes::new()),
            ..Default::default()
        }],
        success: vec![
            RequestOp::Put(PutRequest {
                key: b"\xff".into(),
                lease: i64::MIN,
                ignore_value: true,
                ..Default::default()
            }),
            RequestOp::Txn(TxnRequest {
                failure: vec![RequestOp::DeleteRange(DeleteRangeRequest::default())],
                ..Default::default()
            }),
        ],
        failure: vec![
            RequestOp::Range(RangeRequest {
                sort_order: SortOrder::Unknown(7),
                max_mod_revision: 9,
                ..Default::default()
            }),
            RequestOp::None,
        ],
    };

    assert_eq!(decode(&encode(&request)), Ok(request));
}

#[test]
fn json_keeps_the_zero_of_an_enum_in_a_list() {
    let watch = WatchRequest::Create(WatchCreateRequest {
        filters: vec![FilterType::NoDelete, FilterType::NoPut],
        watch_id: -1,
        ..Default::default()
    });

    assert_eq!(
        to_json(&watch),
        r#"{"create_request":{"filters":["NODELETE","NOPUT"],"watch_id":"-1"}}"#
    );
    assert_eq!(decode(&encode(&watch)), Ok(watch));
}

#[test]
fn accepts_every_json_form_that_etcd_accepts() {
    let plain = RangeRequest { key: b"q".into(), ..Default::default() };
    let limited = RangeRequest { limit: 10, ..plain.clone() };
    let descending = RangeRequest { sort_order: SortOrder::Descend, ..plain.clone() };
    let cases = [
        ("", RangeRequest::default()),
        (" \r\n\t", RangeRequest::default()),
        ("{}", RangeRequest::default()),
        ("   \n {\"key\":\"cQ==\"}  \n", plain.clone()),
        (r#"{"key":"cQ=="} junk"#, plain.clone()),
        (r#"{"key":"cQ=="}{"key":"!"}"#, plain.clone()),
        (r#"{"\u006bey":"cQ=="}"#, plain.clone()),
        (r#"{"key":"cQ==","KEY":1,"1":"x","bogus":{"a":[null,1.5e3]}}"#, plain.clone()),
        (r#"{"key":"cQ==","limit":null,"serializable":null,"sort_order":null}"#, plain.clone()),
        (r#"{"key":"cQ==","limit":-0}"#, plain.clone()),
        (r#"{"key":"cQ==","limit":"10"}"#, limited.clone()),
        (r#"{"key":"cQ==","limit":10}"#, limited.clone()),
        (r#"{"key":"cQ==","limit":1e1}"#, limited.clone()),
        (r#"{"key":"cQ==","limit":"1e1"}"#, limited.clone()),
        (r#"{"key":"cQ==","limit":10.0}"#, limited),
        (r#"{"key":"cQ==","sort_order":"DESCEND"}"#, descending.clone()),
        (r#"{"key":"cQ==","sortOrder":2}"#, descending.clone()),
        (r#"{"key":"cQ==","sort_order":2.0}"#, descending),
        (r#"{"key":"cQ==","sort_order":"descend"}"#, plain.clone()),
        (r#"{"key":"cQ==","sort_order":"2"}"#, plain.clone()),
        (
            r#"{"key":"cQ==","sort_order":7}"#,
            RangeRequest { sort_order: SortOrder::Unknown(7), ..plain.clone() },
        ),
        (
            r#"{"key":"cQ==","maxCreateRevision":"3"}"#,
            RangeRequest { max_create_revision: 3, ..plain },
        ),
    ];

    for (body, expected) in cases {
        assert_eq!(decode_range(body), Ok(expected), "{body}");
    }
}

#[test]
fn an_unknown_enum_value_is_not_the_first_value() {
    assert!(decode::<RangeRequest>(br#"{"sort_target":"value"}"#).is_err());
    assert!(decode::<Compare>(br#"{"result":"not_equal"}"#).is_err());
    assert!(decode::<Permission>(br#"{"permType":"write"}"#).is_err());
    assert!(decode::<AlarmRequest>(br#"{"action":"activate"}"#).is_err());
    assert!(decode::<AlarmRequest>(br#"{"alarm":"nospace"}"#).is_err());
    assert!(decode::<DowngradeRequest>(br#"{"action":"enable"}"#).is_err());

    let unknown = FilterType::Unknown(NO_NUMBER);
    let watch: WatchCreateRequest = decode(br#"{"filters":["nodelete","NOPUT"]}"#).unwrap();
    assert_eq!(watch.filters, [unknown, FilterType::NoPut]);

    // The field `filters` with the number 2^32, whose lower 32 bits are zero.
    let watch: WatchCreateRequest = proto::decode(b"\x28\x80\x80\x80\x80\x10").unwrap();
    assert_eq!(watch.filters, [unknown]);
}

#[test]
fn rejects_invalid_json() {
    let bodies = [
        "null",
        "[]",
        "\"x\"",
        "123",
        "junk",
        "\u{feff}{}",
        r#"{"key":"cQ==""#,
        r#"{"key":"cQ==",}"#,
        "{'key':'cQ=='}",
        r#"{"key":"cQ==" /* c */}"#,
        r#"{"x":tru}"#,
        r#"{"key":"cQ==","key":"cQ=="}"#,
        r#"{"key":null,"key":"cQ=="}"#,
        r#"{"range_end":"cQ==","rangeEnd":"cQ=="}"#,
        r#"{"key":"+_8="}"#,
        r#"{"key":123}"#,
        r#"{"key":[]}"#,
        r#"{"key":{}}"#,
        r#"{"limit":1.5}"#,
        r#"{"limit":"1.5"}"#,
        r#"{"limit":""}"#,
        r#"{"limit":true}"#,
        r#"{"limit":01}"#,
        r#"{"limit":+1}"#,
        r#"{"limit":1e400}"#,
        r#"{"limit":9223372036854775808}"#,
        r#"{"limit":"9223372036854775808"}"#,
        r#"{"serializable":"true"}"#,
        r#"{"serializable":1}"#,
        r#"{"sort_order":true}"#,
    ];

    for body in bodies {
        assert!(decode_range(body).is_err(), "{body}");
    }

    assert!(decode::<MemberAddRequest>(br#"{"peerURLs":"http://x:1"}"#).is_err());
    assert!(decode::<MemberAddRequest>(br#"{"peerURLs":["\ud800"]}"#).is_err());
    assert!(decode::<MemberAddRequest>(b"{\"peerURLs\":[\"\xff\"]}").is_err());
    assert!(decode::<TxnRequest>(br#"{"success":{}}"#).is_err());
    assert!(decode::<TxnRequest>(br#"{"success":[null]}"#).is_err());
}

#[test]
fn null_does_not_set_a_oneof() {
    let body = br#"{"success":[{"requestPut":{"key":"cQ=="},"request_range":null}]}"#;
    let put = RequestOp::Put(PutRequest { key: b"q".into(), ..Default::default() });
    assert_eq!(decode(body), Ok(TxnRequest { success: vec![put], ..Default::default() }));

    let body = br#"{"success":[{"request_put":null}]}"#;
    let expected = TxnRequest { success: vec![RequestOp::None], ..Default::default() };
    assert_eq!(decode(body), Ok(expected));
}

#[test]
fn rejects_a_oneof_that_is_set_twice() {
    for body in [
        r#"{"success":[{"request_put":{},"request_range":{}}]}"#,
        r#"{"compare":[{"version":1,"value":"eA=="}]}"#,
        r#"{"compare":[{"version":1,"version":1}]}"#,
    ] {
        assert!(decode::<TxnRequest>(body.as_bytes()).is_err(), "{body}");
    }
}

#[test]
fn json_errors_give_the_problem_and_its_position() {
    let cases = [
        ("null", "proto: syntax error (line 1:1): unexpected token null"),
        ("[]", "proto: syntax error (line 1:1): unexpected token ["),
        ("\"x\" ", "proto: syntax error (line 1:1): unexpected token \"x\""),
        (r#"{"key":"#, "unexpected EOF"),
        (r#"{"limit":"abc"}"#, "proto: (line 1:14): invalid value for int64 field: \"abc\""),
        (r#"{"key":"YQ==","key":"YQ=="}"#, "proto: (line 1:20): duplicate field \"key\""),
    ];

    for (body, expected) in cases {
        let error = decode_range(body).expect_err(body);
        assert_eq!(error.to_string(), expected, "{body}");
    }
}

#[test]
fn reads_concatenated_documents_until_the_first_error() {
    let body = br#" {"ID":1}{"ID":"2"}
        {} {"ID":true} {"ID":5}"#;

    let documents: Vec<_> = Documents::<LeaseKeepAliveRequest>::new(body).collect();

    assert_eq!(documents.len(), 4);
    assert_eq!(documents[0], Ok(LeaseKeepAliveRequest { id: 1 }));
    assert_eq!(documents[1], Ok(LeaseKeepAliveRequest { id: 2 }));
    assert_eq!(documents[2], Ok(LeaseKeepAliveRequest::default()));
    assert!(documents[3].is_err());
}

#[test]
fn skips_unknown_json_fields_without_recursion() {
    let deep = format!(r#"{{"key":"cQ==","x":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
    assert!(decode_range(&deep).is_ok());

    let unclosed = format!(r#"{{"x":{}"#, "[{\"a\":".repeat(100_000));
    assert!(decode_range(&unclosed).is_err());
}

#[test]
fn rejects_deeply_nested_json() {
    fn nested_txn(levels: usize) -> Vec<u8> {
        let opening = r#""success":[{"request_txn":{"#.repeat(levels);
        let closing = "}}]".repeat(levels);
        format!("{{{opening}{closing}}}").into_bytes()
    }

    assert!(decode::<TxnRequest>(&nested_txn(30)).is_ok());
    assert!(decode::<TxnRequest>(&nested_txn(100_000)).is_err());
}

#[test]
fn borrowed_and_owned_key_values_have_the_same_json() {
    for numbers in [[0; 4], [1, 2, 3, 4], [i64::MAX, i64::MIN, -1, 7]] {
        for (key, value) in [(&b"key"[..], &b"value"[..]), (b"\0", b""), (b"", b"")] {
            let [create_revision, mod_revision, version, lease] = numbers;
            let borrowed = KeyValueAt { key, create_revision, mod_revision, version, value, lease };
            let owned = KeyValue {
                key: key.into(),
                create_revision,
                mod_revision,
                version,
                value: value.into(),
                lease,
            };

            let mut out = Vec::new();
            borrowed.write(&mut out);

            assert_eq!(out, encode(&owned));
        }
    }
}

/// Picks a field number, usually a low one, because most messages have few fields.
fn random_field_number(source: &mut Unstructured<'_>) -> arbitrary::Result<u32> {
    match source.int_in_range(0..=11)? {
        0 => source.choose(&[64, 1001, 1002, 1003]).copied(),
        1..=3 => source.int_in_range(5..=13),
        _ => source.int_in_range(1..=4),
    }
}

/// Encodes fields with random numbers and values. Nested messages are built the same way, so some
/// fields are valid.
fn random_fields(source: &mut Unstructured<'_>, depth: usize) -> arbitrary::Result<Vec<u8>> {
    let mut writer = Writer::default();

    // Generate few fields, because one invalid field makes decoding of the nested message fail.
    for _ in 0..source.int_in_range(0..=3)? {
        let field = random_field_number(source)?;
        match source.int_in_range(0..=3)? {
            0 => writer.field(field, Wire::Number(source.int_in_range(0..=4)?)),
            1 => writer.field(field, Wire::Number(source.arbitrary()?)),
            2 if depth > 0 => {
                let nested = random_fields(source, depth - 1)?;
                writer.field(field, nested.as_slice().into());
            }
            _ => {
                let text: &str = source.arbitrary()?;
                writer.field(field, text.as_bytes().into());
            }
        }
    }

    Ok(writer.out)
}

/// Builds a message of any type by merging random protobuf fields into it.
fn random_message<M: Message>(source: &mut Unstructured<'_>) -> arbitrary::Result<M> {
    let mut message = M::default();

    for _ in 0..source.int_in_range(0..=40)? {
        let field = random_field_number(source)?;
        let nested = random_fields(source, 3)?;
        let wire = match source.int_in_range(0..=3)? {
            0 => Wire::Number(source.int_in_range(0..=4)?),
            1 => Wire::Number(source.arbitrary()?),
            _ => nested.as_slice().into(),
        };

        // Ignore errors: a field that is invalid for this message, or for a nested one, is left
        // out.
        let _ = message.merge_field(field, wire);
    }

    Ok(message)
}

/// Checks that a random message survives both encodings. Returns its size in protobuf.
fn check_round_trip<M: Message + Value + PartialEq + Debug>(
    source: &mut Unstructured<'_>,
) -> arbitrary::Result<usize> {
    let message: M = random_message(source)?;

    let json = encode(&message);
    assert_eq!(decode::<M>(&json).as_ref(), Ok(&message), "{}", String::from_utf8_lossy(&json));

    let protobuf = proto::encode(&message);
    assert_eq!(proto::decode::<M>(&protobuf).as_ref(), Ok(&message), "{protobuf:02x?}");
    assert_eq!(Writer::count(|out| message.put_fields(out)), protobuf.len());

    Ok(protobuf.len())
}

#[test]
fn random_messages_round_trip_through_json_and_protobuf() {
    const CHECKS: &[fn(&mut Unstructured<'_>) -> arbitrary::Result<usize>] = &[
        check_round_trip::<RangeRequest>,
        check_round_trip::<RangeResponse>,
        check_round_trip::<PutRequest>,
        check_round_trip::<DeleteRangeResponse>,
        check_round_trip::<TxnRequest>,
        check_round_trip::<TxnResponse>,
        check_round_trip::<WatchRequest>,
        check_round_trip::<WatchResponse>,
        check_round_trip::<LeaseTimeToLiveResponse>,
        check_round_trip::<MemberAddResponse>,
        check_round_trip::<StatusResponse>,
        check_round_trip::<AlarmResponse>,
        check_round_trip::<AuthRoleGetResponse>,
        check_round_trip::<ClusterSetRequest>,
        check_round_trip::<CampaignResponse>,
    ];

    for (index, check) in CHECKS.iter().enumerate() {
        let mut random = fastrand::Rng::with_seed(index as u64);
        let mut longest = 0;
        for _ in 0..300 {
            let source: Vec<u8> = (0..2048).map(|_| random.u8(..)).collect();
            let message_bytes = check(&mut Unstructured::new(&source)).unwrap_or_default();
            longest = longest.max(message_bytes);
        }

        assert!(longest > 15, "only small messages of kind {index} were tried: {longest} bytes");
    }
}

// The bytes in the following tests are what protoc's generated code writes for etcd's protocol.

#[test]
fn protobuf_scalars_match_protoc() {
    let put = PutRequest {
        key: b"a".into(),
        value: b"bc".into(),
        lease: -1,
        prev_kv: true,
        ..Default::default()
    };
    let bytes = b"\x0a\x01a\x12\x02bc\x18\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x20\x01";

    assert_eq!(proto::encode(&put), bytes);
    assert_eq!(proto::decode::<PutRequest>(bytes), Ok(put));
}

#[test]
fn protobuf_keeps_zero_in_a_oneof() {
    let compare = Compare {
        target: CompareTarget::Mod,
        key: b"k".into(),
        operand: CompareOperand::ModRevision(0),
        range_end: b"\0".into(),
        ..Default::default()
    };
    let bytes = b"\x10\x02\x1a\x01k\x30\x00\x82\x04\x01\x00";

    assert_eq!(proto::encode(&compare), bytes);
    assert_eq!(proto::decode(bytes), Ok(compare));
}

#[test]
fn protobuf_lists_of_numbers_may_be_packed_or_repeated() {
    let create = WatchCreateRequest {
        filters: vec![FilterType::NoPut, FilterType::NoDelete],
        ..Default::default()
    };
    let packed: &[u8] = b"\x2a\x02\x00\x01";
    let repeated = b"\x28\x00\x28\x01";
    let mixed = b"\x2a\x01\x00\x28\x01";

    assert_eq!(proto::encode(&create), packed);
    for bytes in [packed, repeated, mixed] {
        assert_eq!(proto::decode(bytes), Ok(create.clone()));
    }
}

#[test]
fn protobuf_merges_repeated_messages_and_skips_unknown_fields() {
    // The header occurs twice. Unknown fields of 64 bits, 32 bits and variable length follow.
    let bytes = b"\x0a\x02\x08\x07\
                  \x0a\x02\x18\x09\
                  \x79\x01\x02\x03\x04\x05\x06\x07\x08\
                  \x7d\x01\x02\x03\x04\
                  \xfa\x01\x01x";

    let header = Some(ResponseHeader { cluster_id: 7, revision: 9, ..Default::default() });
    assert_eq!(proto::decode(bytes), Ok(PutResponse { header, prev_kv: None }));
}

#[test]
fn rejects_malformed_protobuf() {
    let cases: [(&[u8], Malformed); 6] = [
        (b"\x0a", Malformed::Cut),
        (b"\x0a\x05abc", Malformed::Cut),
        (b"\x0a\xff", Malformed::Cut),
        (b"\x08\x01", Malformed::WrongType),
        (b"\x0b", Malformed::WrongType),
        (b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", Malformed::Overflow),
    ];

    for (bytes, error) in cases {
        assert_eq!(proto::decode::<TxnRequest>(bytes), Err(error), "{bytes:02x?}");
    }
    assert_eq!(proto::decode::<AuthUserGetRequest>(b"\x0a\x01\xff"), Err(Malformed::Text));
}

/// Each level of nesting uses stack space.
#[test]
fn rejects_deeply_nested_protobuf() {
    const SUCCESS_FIELD: u32 = 2;
    const REQUEST_TXN_FIELD: u32 = 4;

    let mut nested = Vec::new();
    for _ in 0..10_000 {
        let mut writer = Writer::default();
        writer.nested(SUCCESS_FIELD, &|out| out.field(REQUEST_TXN_FIELD, nested[..].into()));
        nested = writer.out;
    }

    assert_eq!(proto::decode::<TxnRequest>(&nested), Err(Malformed::TooDeep));
}
