//! Ends the overrides of access tokens. The caller knows which tokens have ended.

use std::collections::BTreeMap;

use super::Controller;
use super::device::Feature;
use crate::token_of_client;

impl Controller {
    /// Lists the outputs that `on keep` or `on for` of an access token holds on, each with the name
    /// of that token.
    pub fn overrides_of_tokens(&self) -> BTreeMap<String, String> {
        let mut overrides = BTreeMap::new();
        for (name, output) in self.devices.outputs_with(Feature::StandingOn) {
            if let Some(client) = output.standing_on_client()
                && let Some(token) = token_of_client(&client)
            {
                overrides.insert(name.clone(), token.to_owned());
            }
        }
        overrides
    }

    /// Ends such an override. The output goes off unless its rules want it on.
    pub fn cancel_override(&mut self, name: &str) {
        if let Some(output) = self.devices.output_mut(name) {
            output.cancel_standing_on();
        }
    }
}
