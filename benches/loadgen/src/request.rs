//! The requests of the workloads, as JSON and as protobuf.

use base64::prelude::*;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Op {
    Put,
    Get,
    GetStale,
    Range,
    Txn,
    /// 80% gets and 20% puts.
    Mixed,
    /// Puts of consecutive keys.
    Fill,
}

impl Op {
    pub fn parse(name: &str) -> Option<Op> {
        Some(match name {
            "put" => Op::Put,
            "get" => Op::Get,
            "get-stale" => Op::GetStale,
            "range" => Op::Range,
            "txn" => Op::Txn,
            "mixed" => Op::Mixed,
            "fill" => Op::Fill,
            _ => return None,
        })
    }
}

/// A value, encoded once for all requests of a client.
pub struct Value {
    bytes: Vec<u8>,
    base64: String,
}

impl Value {
    pub fn new(bytes: Vec<u8>) -> Value {
        Value { base64: BASE64_STANDARD.encode(&bytes), bytes }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

pub struct Request<'a> {
    pub op: Op,
    pub key: &'a [u8],
    pub value: &'a Value,
    pub limit: u64,
}

impl Request<'_> {
    /// Returns the path and the body of the HTTP request.
    pub fn json(&self) -> (&'static str, String) {
        let (key, value) = (BASE64_STANDARD.encode(self.key), self.value.base64.as_str());
        let put = || [r#"{"key":""#, &key, r#"","value":""#, value, r#""}"#].concat();
        match self.op {
            Op::Put | Op::Mixed | Op::Fill => ("/v3/kv/put", put()),
            Op::Get => ("/v3/kv/range", format!(r#"{{"key":"{key}"}}"#)),
            Op::GetStale => ("/v3/kv/range", format!(r#"{{"key":"{key}","serializable":true}}"#)),
            Op::Range => {
                let (end, limit) = (BASE64_STANDARD.encode(self.range_end()), self.limit);
                (
                    "/v3/kv/range",
                    format!(r#"{{"key":"{key}","range_end":"{end}","limit":"{limit}"}}"#),
                )
            }
            Op::Txn => {
                let compare = format!(
                    r#"{{"key":"{key}","target":"VERSION","result":"GREATER","version":"-1"}}"#
                );
                (
                    "/v3/kv/txn",
                    format!(r#"{{"compare":[{compare}],"success":[{{"request_put":{}}}]}}"#, put()),
                )
            }
        }
    }

    /// Returns the path and the body of the gRPC request. The body is a compression flag, the
    /// message's length in four bytes, and the message. The field numbers are from etcd's
    /// `rpc.proto`.
    pub fn grpc(&self) -> (&'static str, Vec<u8>) {
        const RANGE: &str = "/etcdserverpb.KV/Range";
        let mut body = Proto(Vec::with_capacity(64 + 2 * self.key.len() + self.value.bytes.len()));
        body.0.extend([0; 5]);
        let put = |message: Proto| message.bytes(1, self.key).bytes(2, &self.value.bytes);
        let (path, Proto(mut body)) = match self.op {
            Op::Put | Op::Mixed | Op::Fill => ("/etcdserverpb.KV/Put", put(body)),
            Op::Get => (RANGE, body.bytes(1, self.key)),
            Op::GetStale => (RANGE, body.bytes(1, self.key).number(7, 1)),
            Op::Range => {
                (RANGE, body.bytes(1, self.key).bytes(2, &self.range_end()).number(3, self.limit))
            }
            Op::Txn => {
                // The key's version is greater than -1.
                let compare = Proto::default().number(1, 1).bytes(3, self.key).number(4, u64::MAX);
                let success = Proto::default().bytes(2, &put(Proto::default()).0);
                ("/etcdserverpb.KV/Txn", body.bytes(1, &compare.0).bytes(2, &success.0))
            }
        };
        let length = body.len() as u32 - 5;
        body[1..5].copy_from_slice(&length.to_be_bytes());
        (path, body)
    }

    /// The end of a range that reaches to the end of the benchmark's keys.
    fn range_end(&self) -> Vec<u8> {
        let slash = self.key.iter().position(|byte| *byte == b'/').unwrap_or(0);
        let mut end = self.key[..=slash].to_vec();
        end[slash] += 1;
        end
    }
}

#[derive(Default)]
struct Proto(Vec<u8>);

impl Proto {
    fn number(self, field: u64, number: u64) -> Proto {
        self.varint(field << 3).varint(number)
    }

    fn bytes(mut self, field: u64, bytes: &[u8]) -> Proto {
        self = self.varint(field << 3 | 2).varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    fn varint(mut self, number: u64) -> Proto {
        push_varint(&mut self.0, number);
        self
    }
}

/// Writes seven bits per byte, the lowest first, as both protobuf and HPACK do.
pub fn push_varint(output: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        output.push(number as u8 | 0x80);
        number >>= 7;
    }
    output.push(number as u8);
}
