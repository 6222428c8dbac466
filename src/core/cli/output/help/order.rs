//! The order of the top-level commands where no heading groups them.
//!
//! The commands of the core and of the extensions are mixed here. A new command needs no entry: it
//! follows the commands that have one.

/// The list in `solder(1)` and in `etcdctl --help`.
pub(crate) const CONTENTS: Order = Order(
    "serve join backup restore recover export import login logout check-config \
    reload copy-config run-device fail-safe singleton upgrade-lock purge-warning demo discovery \
    wal status get put del ls txn watch lease lock elect queue render mirror compaction defrag \
    endpoint check alarm member cluster invite access auth user role gpio service move-leader \
    snapshot version completion man",
);

/// The examples in `solder(1)`.
pub(super) const EXAMPLES: Order = Order(
    "status serve join backup restore recover check-config discovery demo gpio service run-device \
    reload copy-config singleton upgrade-lock purge-warning fail-safe get put \
    del ls export import txn check watch lease lock elect render queue mirror invite member \
    endpoint cluster alarm move-leader access login logout auth user role compaction defrag \
    snapshot wal version completion man",
);

/// The end of the list in completion scripts and usage errors, which otherwise follow `CONTENTS`.
pub(crate) const COMPLETED_LAST: Order = Order(
    "serve join restore recover login logout check-config reload copy-config \
    singleton demo wal completion man run-device fail-safe discovery gpio",
);

/// Names that are separated by spaces.
pub(crate) struct Order(&'static str);

impl Order {
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.split(' ')
    }

    /// Items that are not listed keep their order, after all others.
    pub(crate) fn sort<T>(&self, mut items: Vec<T>, name_of: fn(&T) -> &str) -> Vec<T> {
        let mut sorted = Vec::new();
        for name in self.names() {
            sorted.extend(items.extract_if(.., |item| name_of(item) == name));
        }
        sorted.append(&mut items);
        sorted
    }
}
