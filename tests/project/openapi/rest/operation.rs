//! A builder for an OpenAPI operation, which describes one HTTP method of one path.

use serde_json::{Value, json};

use crate::project::openapi::builders::{JSON, response, string, text_response};
use crate::project::openapi::errors::{ErrorFormat, error_responses};

pub(super) struct Operation {
    json: Value,
}

impl Operation {
    /// Starts an operation that has the usual error responses, as plain text. `id` is a tag and a
    /// name, such as `Keys_Get`.
    pub(super) fn new(id: &str, summary: &str) -> Operation {
        Operation::with_errors(id, summary, error_responses(ErrorFormat::Text))
    }

    /// Starts an operation that has other error responses. `errors` is an object by status.
    pub(super) fn with_errors(id: &str, summary: &str, errors: Value) -> Operation {
        let tag = id.split('_').next();
        let json = json!({
            "operationId": id,
            "tags": [tag],
            "summary": summary,
            "parameters": [],
            "responses": errors,
        });
        Operation { json }
    }

    pub(super) fn parameters(mut self, parameters: impl IntoIterator<Item = Value>) -> Operation {
        self.json["parameters"] = parameters.into_iter().collect();
        self
    }

    /// There is only one content type, because generators confuse bodies that share a schema.
    pub(super) fn request_body(
        mut self,
        description: &str,
        content_type: &str,
        schema: Value,
    ) -> Operation {
        let content = json!({content_type: {"schema": schema}});
        self.json["requestBody"] = json!({"description": description, "content": content});
        self
    }

    /// Some generators skip a body of type `text/plain`, so the text is described as JSON.
    pub(super) fn text_request_body(self, description: &str) -> Operation {
        let description =
            format!("{description} With any other content type, send the plain text.");
        self.request_body(&description, JSON, string())
    }

    /// Adds a response, or replaces the error response with this status.
    pub(super) fn response(mut self, status: u16, response: Value) -> Operation {
        self.json["responses"][status.to_string()] = response;
        self
    }

    pub(super) fn returns_json(self, schema: Value) -> Operation {
        self.response(200, response("Success.", JSON, schema))
    }

    pub(super) fn returns_confirmation(self) -> Operation {
        self.response(200, text_response("A confirmation."))
    }

    pub(super) fn build(self) -> Value {
        self.json
    }
}
