//! The flags that describe an instance, and the request body that registers it.

use clap::Args;
use serde_json::{Map, Value, json};
use solder_base::input::split_commas;
use solder_service_runtime::{Definition, DefinitionError};

use crate::client::local_board::Description;

#[derive(Args, Default, PartialEq)]
pub(crate) struct ServiceArgs {
    /// The service's name. For example, clients reach a service named web on port 8080 at
    /// `http://web.local:8080`. 'service add' also takes a file, such as web.json.
    pub(super) service: String,
    /// Distinguish several instances of the service on this board [default: the service's name].
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// The port that the service listens on.
    #[arg(long, value_name = "PORT")]
    port: Option<String>,
    /// Register a UDP service instead of a TCP service.
    #[arg(long)]
    udp: bool,
    /// The service's IP address or host name, if it runs in a container or on another machine. The
    /// board checks it only if the setting check-networks allows that. Otherwise pass '--check
    /// off'.
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// The health check: a URL, a path, tcp, dns, unit:nginx.service, heartbeat or off. Rejected by
    /// 'service run' [default: tcp, or off with --udp or without --port].
    #[arg(long, value_name = "CHECK")]
    pub(super) check: Option<String>,
    /// Time between health checks, at least 1s. Rejected by 'service run' [default: 10s].
    #[arg(long, value_name = "TIME")]
    pub(super) interval: Option<String>,
    /// Time limit for one health check. Rejected by 'service run' [default: 5s].
    #[arg(long, value_name = "TIME")]
    pub(super) timeout: Option<String>,
    /// Number of consecutive failed checks that makes the service unhealthy. Rejected by 'service
    /// run' [default: 2].
    #[arg(long, value_name = "N")]
    pub(super) failures: Option<String>,
    /// Add a tag, which can be any text. A tag of letters, digits and '-' is also a DNS name:
    /// v2.web.solder.internal resolves to the instances of web with the tag v2. A list of such
    /// tags, as in v2,blue, is split at its commas.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// How often this instance is listed first, relative to other instances. With 0, it is a
    /// standby: names resolve to it only while no other instance is healthy [default: 1].
    #[arg(long, value_name = "N")]
    weight: Option<String>,
    /// Add metadata for the service's clients, for example path=/shop. Separate several pairs with
    /// commas. A value that contains '=' is not split, as in base=dc=home,dc=lan. DNS
    /// publishes only the keys that dns-txt lists, as in dns-txt=path.
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
}

impl ServiceArgs {
    pub(super) fn has_flags(&self) -> bool {
        *self != ServiceArgs { service: self.service.clone(), ..ServiceArgs::default() }
    }

    /// Validates the flags together with the `extra` fields.
    pub(super) fn describe(&self, extra: &[(&str, &str)]) -> Result<Description, DefinitionError> {
        let flags = [
            ("id", self.id.as_deref()),
            ("port", self.port.as_deref()),
            ("udp", self.udp.then_some("true")),
            ("address", self.address.as_deref()),
            ("check", self.check.as_deref()),
            ("interval", self.interval.as_deref()),
            ("timeout", self.timeout.as_deref()),
            ("failures", self.failures.as_deref()),
            ("weight", self.weight.as_deref()),
        ];
        let given = flags.into_iter().filter_map(|(key, value)| Some((key, value?)));

        let mut fields = Map::new();
        for (key, value) in given.chain(extra.iter().copied()) {
            fields.insert(key.to_owned(), value.into());
        }
        fields.insert("tags".to_owned(), self.tags.iter().flat_map(|tag| split_tag(tag)).collect());
        fields.insert("meta".to_owned(), json!(self.meta));

        let json = Value::Object(fields);
        let definition = Definition::from_json(&self.service, &json)?;
        Ok(Description { id: definition.instance_id()?, definition, json })
    }
}

/// Splits a list of plain labels, such as `v2,blue`. Any other text is one tag, because its commas
/// may belong to it, as in `entrypoints=web,websecure`.
pub(super) fn split_tag(text: &str) -> Vec<&str> {
    let is_label = |part: &str| part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');

    let parts: Vec<&str> = split_commas(text).collect();
    if parts.iter().all(|part| is_label(part)) { parts } else { vec![text] }
}
