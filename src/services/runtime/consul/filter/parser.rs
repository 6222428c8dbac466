//! Parses a filter by recursive descent.
//!
//! ```text
//!   any      = all { "or" all }
//!   all      = term { "and" term }
//!   term     = "not" term | "(" any ")" | test
//!   test     = value ["not"] "in" selector
//!            | selector ("==" | "!=" | ["not"] "contains") value
//!            | selector "is" ["not"] "empty"
//!   selector = word { "[" value "]" | "." word }     dots separate the fields in a word
//!   value    = word | "text with escapes" | `raw text`
//! ```

use super::{DEPTH_MAX, Expression, FilterError, Operator, Test};

pub(super) fn parse(text: &str) -> Result<Expression, FilterError> {
    let mut parser = Parser { rest: text.trim() };
    let expression = parser.any(0)?;

    if parser.rest.is_empty() { Ok(expression) } else { Err(parser.expected("`and` or `or`")) }
}

struct Parser<'a> {
    /// The remaining input, without leading whitespace.
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn any(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut parts = vec![self.all(depth)?];
        while self.take_keyword("or") {
            parts.push(self.all(depth)?);
        }
        Ok(Expression::Any(parts))
    }

    fn all(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut parts = vec![self.term(depth)?];
        while self.take_keyword("and") {
            parts.push(self.term(depth)?);
        }
        Ok(Expression::All(parts))
    }

    fn term(&mut self, depth: usize) -> Result<Expression, FilterError> {
        if depth > DEPTH_MAX {
            return Err(FilterError::TooComplex);
        }

        if self.take_keyword("not") {
            return Ok(Expression::Not(Box::new(self.term(depth + 1)?)));
        }
        if self.take_symbol("(") {
            let inner = self.any(depth + 1)?;
            self.require_symbol(")")?;
            return Ok(inner);
        }
        self.test().map(Expression::Test)
    }

    fn test(&mut self) -> Result<Test, FilterError> {
        let start = self.rest;
        let value = self.value()?;
        let is_negated = self.take_keyword("not");
        if self.take_keyword("in") {
            let selector = self.selector()?;
            return Ok(Test { selector, operator: Operator::Contains(value), is_negated });
        }

        // All other tests start with the selector.
        self.rest = start;
        let selector = self.selector()?;
        let (operator, is_negated) = self.operator()?;
        Ok(Test { selector, operator, is_negated })
    }

    /// Returns the operator after a selector, and whether it is negated.
    fn operator(&mut self) -> Result<(Operator, bool), FilterError> {
        if self.take_symbol("==") {
            return Ok((Operator::Equals(self.value()?), false));
        }
        if self.take_symbol("!=") {
            return Ok((Operator::Equals(self.value()?), true));
        }

        let has_is = self.take_keyword("is");
        let is_negated = self.take_keyword("not");
        if has_is && self.take_keyword("empty") {
            Ok((Operator::IsEmpty, is_negated))
        } else if !has_is && self.take_keyword("contains") {
            Ok((Operator::Contains(self.value()?), is_negated))
        } else if self.take_keyword("matches") {
            Err(FilterError::RegularExpression)
        } else {
            Err(self.expected("==, !=, `in`, `contains` or `is empty`"))
        }
    }

    fn selector(&mut self) -> Result<Vec<String>, FilterError> {
        let word = self.word("a field name")?;
        let mut selector: Vec<String> = word.split('.').map(str::to_owned).collect();

        loop {
            if self.take_symbol("[") {
                selector.push(self.value()?);
                self.require_symbol("]")?;
            } else if self.take_symbol(".") {
                selector.extend(self.word("a field name")?.split('.').map(str::to_owned));
            } else {
                return Ok(selector);
            }
        }
    }

    fn value(&mut self) -> Result<String, FilterError> {
        if let Some(raw) = self.rest.strip_prefix('`') {
            let (text, rest) = raw.split_once('`').ok_or_else(|| self.expected("a closing `"))?;
            self.rest = rest.trim_start();
            return Ok(text.to_owned());
        }

        if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let Some(Ok(text)) = strings.next() else {
                return Err(self.expected("a complete string"));
            };
            self.advance(strings.byte_offset());
            return Ok(text);
        }

        self.word("a value").map(str::to_owned)
    }

    fn word(&mut self, description: &'static str) -> Result<&'a str, FilterError> {
        let word = self.peek_word();
        if word.is_empty() {
            return Err(self.expected(description));
        }

        self.advance(word.len());
        Ok(word)
    }

    fn peek_word(&self) -> &'a str {
        let ends_word = |c: char| !c.is_alphanumeric() && !matches!(c, '.' | '_' | '-' | '/');
        self.rest.split(ends_word).next().unwrap_or_default()
    }

    fn take_keyword(&mut self, keyword: &str) -> bool {
        self.peek_word() == keyword && self.take_symbol(keyword)
    }

    fn take_symbol(&mut self, symbol: &str) -> bool {
        let is_next = self.rest.starts_with(symbol);
        if is_next {
            self.advance(symbol.len());
        }
        is_next
    }

    fn require_symbol(&mut self, symbol: &'static str) -> Result<(), FilterError> {
        if self.take_symbol(symbol) { Ok(()) } else { Err(self.expected(symbol)) }
    }

    fn advance(&mut self, bytes: usize) {
        self.rest = self.rest[bytes..].trim_start();
    }

    fn expected(&self, expected: &'static str) -> FilterError {
        FilterError::Syntax { expected, rest: self.rest.to_owned() }
    }
}
