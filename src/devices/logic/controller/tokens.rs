//! Ends the commands of access tokens. The caller knows which tokens have ended.

use std::collections::BTreeMap;

use super::Controller;
use super::device::Feature;
use super::output::Output;
use crate::token_of_client;

impl Controller {
    /// Lists the outputs that `on keep` or `on for` of an access token holds on, each with the name
    /// of that token.
    pub fn overrides_of_tokens(&self) -> BTreeMap<String, String> {
        self.tokens_by_output(Feature::StandingOn, Output::standing_on_client)
    }

    /// Ends such an override. The output goes off unless its rules want it on.
    pub fn cancel_override(&mut self, name: &str) {
        if let Some(output) = self.devices.output_mut(name) {
            output.cancel_standing_on();
        }
    }

    /// Lists the outputs that will come on again only because of one access token's commands, each
    /// with the name of that token.
    pub fn returns_of_tokens(&self) -> BTreeMap<String, String> {
        self.tokens_by_output(Feature::OwnReturn, Output::own_return_client)
    }

    /// Lets an output stay off after its `off for`.
    pub fn cancel_return(&mut self, name: &str) {
        if let Some(output) = self.devices.output_mut(name) {
            output.cancel_return();
        }
    }

    /// Lists the outputs with this feature whose client is an access token.
    fn tokens_by_output(
        &self,
        feature: Feature,
        client_of: fn(&Output) -> Option<String>,
    ) -> BTreeMap<String, String> {
        let mut tokens = BTreeMap::new();
        for (name, output) in self.devices.outputs_with(feature) {
            if let Some(client) = client_of(output)
                && let Some(token) = token_of_client(&client)
            {
                tokens.insert(name.clone(), token.to_owned());
            }
        }
        tokens
    }
}
