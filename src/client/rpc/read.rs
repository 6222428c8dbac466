//! Decodes messages from JSON. A *document* is one JSON object. The body of a streaming call can
//! hold several documents in a row.
//!
//! This file finds the documents and words the errors. `visitor` reads the fields.

use std::marker::PhantomData;
use std::{fmt, mem};

use serde::de::IgnoredAny;
use serde_json::Deserializer;
use serde_json::error::Category;

use super::{Message, Value};

/// How much of an unexpected token an error quotes. A token can be as long as the whole body.
const QUOTED_CHARS_MAX: usize = 40;

/// Why a document is not a message. The text is close to protobuf-go's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError(String);

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ParseError {}

impl ParseError {
    fn from_json(error: &serde_json::Error) -> ParseError {
        let line = error.line();
        let column = error.column();

        // serde_json puts the position after the text, and protobuf-go puts it first.
        let text = error.to_string();
        let position = format!(" at line {line} column {column}");
        let text = text.trim_suffix(&position);

        let message = match error.classify() {
            Category::Eof => "unexpected EOF".to_owned(),
            Category::Data => format!("proto: (line {line}:{column}): {text}"),
            Category::Syntax | Category::Io => {
                format!("proto: syntax error (line {line}:{column}): {text}")
            }
        };
        ParseError(message)
    }

    fn unexpected_token(token: &[u8]) -> ParseError {
        let token: String = String::from_utf8_lossy(token).chars().take(QUOTED_CHARS_MAX).collect();
        ParseError(format!("proto: syntax error (line 1:1): unexpected token {token}"))
    }
}

/// Decodes a JSON body. An empty body is an empty message. Anything after the first object is
/// ignored.
pub fn decode<M: Message + Value>(mut body: &[u8]) -> Result<M, ParseError> {
    let message: Option<M> = read_next(&mut body)?;
    Ok(message.unwrap_or_default())
}

/// Iterates over concatenated JSON messages, which whitespace may separate. Stops after the first
/// error.
pub struct Documents<'a, M> {
    rest: &'a [u8],
    message: PhantomData<M>,
}

impl<'a, M: Message + Value> Documents<'a, M> {
    pub fn new(body: &'a [u8]) -> Documents<'a, M> {
        Documents { rest: body, message: PhantomData }
    }

    /// How many bytes are still to be read.
    pub fn left(&self) -> usize {
        self.rest.len()
    }
}

impl<M: Message + Value> Iterator for Documents<'_, M> {
    type Item = Result<M, ParseError>;

    fn next(&mut self) -> Option<Self::Item> {
        read_next(&mut self.rest).transpose()
    }
}

/// Reads the next object. Returns `None` at the end of the input. An error leaves `rest` empty.
fn read_next<M: Value>(rest: &mut &[u8]) -> Result<Option<M>, ParseError> {
    let text = mem::take(rest).trim_ascii_start();
    match text.first() {
        None => return Ok(None),
        Some(b'{') => {}
        Some(_) => return Err(ParseError::unexpected_token(first_token(text))),
    }

    let mut json = Deserializer::from_slice(text);
    let message = M::read(&mut json).map_err(|error| ParseError::from_json(&error))?;

    // serde_json reveals its position only through its iterator.
    let consumed = json.into_iter::<IgnoredAny>().byte_offset();
    *rest = &text[consumed..];
    Ok(message)
}

/// Returns the token at the start of `bytes`, for an error message. `bytes` must not be empty.
fn first_token(bytes: &[u8]) -> &[u8] {
    let end = match bytes[0] {
        b'[' | b']' | b'}' | b',' | b':' => 1,
        b'"' => match bytes[1..].iter().position(|&byte| byte == b'"') {
            // Include both quotes.
            Some(content_len) => content_len + 2,
            None => bytes.len(),
        },
        _ => bytes.iter().position(|byte| byte.is_ascii_whitespace()).unwrap_or(bytes.len()),
    };
    &bytes[..end]
}
