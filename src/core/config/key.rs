//! Describes a *key*: the name of a setting, and how Solder handles that setting.
//!
//! The `const` methods are the builder with which `keys.rs` and the sections write their keys.

/// One setting.
#[derive(Debug)]
pub struct Key {
    pub name: &'static str,
    /// Its name in other versions of etcd.
    pub alias: Option<&'static str>,
    /// `--key` alone means `--key=true`.
    pub switch: bool,
    pub handling: Handling,
    /// The value may contain `user:password@`.
    pub(crate) takes_login: bool,
    /// See [`Key::before`].
    pub(crate) before: Option<&'static str>,
}

/// How Solder handles a key.
#[derive(Debug)]
pub enum Handling {
    /// Solder uses it.
    Supported(KeySpec),
    /// An etcd setting that Solder does not need. It is ignored, with a warning that gives this
    /// reason.
    Ignored { unless: &'static [&'static str], because: &'static str },
    /// Rejected with the reason `because`, unless the value is one of the harmless values in
    /// `unless`.
    Rejected { unless: &'static [&'static str], because: &'static str },
}

/// The default value and help text of a key that Solder uses.
#[derive(Debug)]
pub struct KeySpec {
    pub default: &'static str,
    /// The heading under which `--help` and `solder check-config` list the key.
    pub group: &'static str,
    /// The placeholder for the value in `--help`.
    pub value_name: &'static str,
    pub help: &'static str,
    /// A *board profile*, a file of defaults for a kind of board, may set the key.
    pub in_profiles: bool,
    /// A reload applies a change of the key. Other keys keep their value until a restart.
    pub reloadable: bool,
}

impl Key {
    const fn new(name: &'static str, handling: Handling) -> Key {
        Key { name, alias: None, switch: false, handling, takes_login: false, before: None }
    }

    /// A key that Solder uses. Its default is empty.
    pub const fn supported(
        group: &'static str,
        name: &'static str,
        value_name: &'static str,
    ) -> Key {
        let spec = KeySpec {
            default: "",
            group,
            value_name,
            help: "",
            in_profiles: false,
            reloadable: false,
        };
        Key::new(name, Handling::Supported(spec))
    }

    pub(crate) const fn ignored(name: &'static str, because: &'static str) -> Key {
        Key::ignored_unless(name, &[], because)
    }

    /// Like `ignored`, but the values in `unless` describe Solder, so they need no warning.
    pub(crate) const fn ignored_unless(
        name: &'static str,
        unless: &'static [&'static str],
        because: &'static str,
    ) -> Key {
        Key::new(name, Handling::Ignored { unless, because })
    }

    pub(crate) const fn rejected(
        name: &'static str,
        unless: &'static [&'static str],
        because: &'static str,
    ) -> Key {
        Key::new(name, Handling::Rejected { unless, because })
    }

    pub const fn switch(mut self) -> Key {
        self.switch = true;
        self
    }

    pub(crate) const fn alias(mut self, alias: &'static str) -> Key {
        self.alias = Some(alias);
        self
    }

    pub const fn default(mut self, default: &'static str) -> Key {
        self.spec_mut().default = default;
        self
    }

    pub const fn help(mut self, help: &'static str) -> Key {
        self.spec_mut().help = help;
        self
    }

    pub const fn in_profiles(mut self) -> Key {
        self.spec_mut().in_profiles = true;
        self
    }

    pub const fn reloadable(mut self) -> Key {
        self.spec_mut().reloadable = true;
        self
    }

    pub const fn with_login(mut self) -> Key {
        self.takes_login = true;
        self
    }

    /// Lists a section's key before this key of the core, instead of after all supported keys.
    pub const fn before(mut self, core_key: &'static str) -> Key {
        self.before = Some(core_key);
        self
    }

    const fn spec_mut(&mut self) -> &mut KeySpec {
        match &mut self.handling {
            Handling::Supported(spec) => spec,
            _ => panic!("only a supported key has a default and a help text"),
        }
    }

    /// Returns the environment variable for a name, such as `SOLDER_DATA_DIR` for `data-dir`.
    pub fn env_name(name: &str) -> String {
        format!("SOLDER_{}", name.to_ascii_uppercase().replace('-', "_"))
    }

    /// Returns the key's name, followed by its alias if it has one.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        [Some(self.name), self.alias].into_iter().flatten()
    }

    /// Returns `None` if Solder ignores or rejects the key.
    pub(crate) fn spec(&self) -> Option<&KeySpec> {
        match &self.handling {
            Handling::Supported(spec) => Some(spec),
            _ => None,
        }
    }

    pub(crate) fn is_allowed_in_profiles(&self) -> bool {
        self.spec().is_some_and(|spec| spec.in_profiles)
    }

    /// Returns true if the value is a duration without a unit of its own, such as milliseconds.
    pub(crate) fn is_duration(&self) -> bool {
        self.spec().is_some_and(|spec| spec.value_name == "DURATION")
    }

    pub(crate) fn needs_restart(&self) -> bool {
        self.spec().is_some_and(|spec| !spec.reloadable)
    }
}
