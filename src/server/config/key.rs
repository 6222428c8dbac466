//! Describes one key of the table in `keys.rs`.

use super::KEYS;

/// One setting.
#[derive(Debug)]
pub struct Key {
    pub name: &'static str,
    /// Its name in other versions of etcd.
    pub alias: Option<&'static str>,
    /// `--key` alone means `--key=true`.
    pub switch: bool,
    pub handling: Handling,
}

/// How Solder handles a key.
#[derive(Debug)]
pub enum Handling {
    /// Solder uses it.
    Supported(KeySpec),
    /// An etcd setting that Solder does not need. It is ignored, with a warning that gives this
    /// reason.
    Ignored(&'static str),
    /// Rejected with the reason `because`, unless the value is one of the harmless values in
    /// `unless`.
    Rejected { unless: &'static [&'static str], because: &'static str },
}

/// The default value and help text of a key that Solder uses.
#[derive(Debug)]
pub struct KeySpec {
    pub default: &'static str,
    pub group: &'static str,
    /// The placeholder for the value in `--help`.
    pub value_name: &'static str,
    pub help: &'static str,
    /// May a board profile set it?
    pub in_profiles: bool,
}

impl Key {
    const fn new(name: &'static str, handling: Handling) -> Key {
        Key { name, alias: None, switch: false, handling }
    }

    /// A key that Solder uses. Its default is empty.
    pub(super) const fn supported(
        group: &'static str,
        name: &'static str,
        value_name: &'static str,
    ) -> Key {
        let spec = KeySpec { default: "", group, value_name, help: "", in_profiles: false };
        Key::new(name, Handling::Supported(spec))
    }

    pub(super) const fn ignored(name: &'static str, because: &'static str) -> Key {
        Key::new(name, Handling::Ignored(because))
    }

    pub(super) const fn rejected(
        name: &'static str,
        unless: &'static [&'static str],
        because: &'static str,
    ) -> Key {
        Key::new(name, Handling::Rejected { unless, because })
    }

    pub(super) const fn switch(mut self) -> Key {
        self.switch = true;
        self
    }

    pub(super) const fn alias(mut self, alias: &'static str) -> Key {
        self.alias = Some(alias);
        self
    }

    pub(super) const fn default(mut self, default: &'static str) -> Key {
        self.spec_mut().default = default;
        self
    }

    pub(super) const fn help(mut self, help: &'static str) -> Key {
        self.spec_mut().help = help;
        self
    }

    pub(super) const fn in_profiles(mut self) -> Key {
        self.spec_mut().in_profiles = true;
        self
    }

    const fn spec_mut(&mut self) -> &mut KeySpec {
        match &mut self.handling {
            Handling::Supported(spec) => spec,
            _ => panic!("only a supported key has a default and a help text"),
        }
    }

    /// The environment variable of a name.
    pub fn env_name(name: &str) -> String {
        format!("SOLDER_{}", name.to_ascii_uppercase().replace('-', "_"))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        [Some(self.name), self.alias].into_iter().flatten()
    }

    pub(super) fn spec(&self) -> Option<&KeySpec> {
        match &self.handling {
            Handling::Supported(spec) => Some(spec),
            _ => None,
        }
    }

    pub fn find(name: &str) -> Option<&'static Key> {
        KEYS.iter().find(|key| key.names().any(|known| known.eq_ignore_ascii_case(name)))
    }
}
