//! The enums of the API. In JSON they are written as names, and read as names or numbers.

use super::Form;
use super::proto::{Malformed, Wire};
use super::scalar::{Number, Scalar};
use super::schema::Schema;

/// The number in `Unknown` for a value that has no 32-bit number, such as an unknown name.
pub const NO_NUMBER: i32 = i32::MIN;

/// Declares API enums. Each variant has its protobuf number and its name in JSON. The first variant
/// is the default, and its number is always 0.
///
/// An unknown number is kept as `Unknown`, and the receiver of the message decides what it means.
/// An unknown name is a decoding error, unless the enum gives a value after `else`. etcd's gateway
/// reads it as 0, which turns a misspelled `"NOT_EQUAL"` into `EQUAL`.
macro_rules! enumeration {
    ($(
        $(#[$doc:meta])*
        pub enum $Name:ident {
            $Zero:ident = $zero:literal,
            $($Variant:ident = $number:literal $name:literal,)*
        } $(else $fallback:expr;)?
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum $Name {
            #[default]
            $Zero,
            $($Variant,)*
            Unknown(i32),
        }

        impl $Name {
            /// Its name in etcd's API.
            pub fn name(self) -> Option<&'static str> {
                match self {
                    $Name::$Zero => Some($zero),
                    $($Name::$Variant => Some($name),)*
                    $Name::Unknown(_) => None,
                }
            }

            pub fn number(self) -> i32 {
                match self {
                    $Name::$Zero => 0,
                    $($Name::$Variant => $number,)*
                    $Name::Unknown(number) => number,
                }
            }

            fn from_i32(number: i32) -> $Name {
                match number {
                    0 => $Name::$Zero,
                    $($number => $Name::$Variant,)*
                    number => $Name::Unknown(number),
                }
            }
        }

        impl Scalar for $Name {
            const KIND: &'static str = "enum";
            const SCHEMA: Schema = Schema::Enum(&[$zero, $($name,)*]);

            fn from_text(text: &str) -> Option<$Name> {
                match text {
                    $zero => Some($Name::$Zero),
                    $($name => Some($Name::$Variant),)*
                    _ => None $(.or(Some($fallback)))?,
                }
            }

            fn from_number(number: Number) -> Option<$Name> {
                i32::from_number(number).map($Name::from_i32)
            }

            fn put_json<F: Form>(&self, out: &mut Vec<u8>) {
                F::named(out, self.name(), self.number());
            }

            const IS_VARINT: bool = true;

            fn from_wire(wire: Wire<'_>) -> Result<$Name, Malformed> {
                let number = i32::try_from(i64::from_wire(wire)?).unwrap_or(NO_NUMBER);
                Ok($Name::from_i32(number))
            }

            fn wire(&self) -> Wire<'_> {
                Wire::Number(i64::from(self.number()) as u64)
            }
        }
    )*};
}

enumeration! {
    // etcd returns the keys for an unknown name, without sorting them.
    pub enum SortOrder {
        None = "NONE",
        Ascend = 1 "ASCEND",
        Descend = 2 "DESCEND",
    } else SortOrder::None;

    pub enum SortTarget {
        Key = "KEY",
        Version = 1 "VERSION",
        Create = 2 "CREATE",
        Mod = 3 "MOD",
        Value = 4 "VALUE",
    }

    pub enum CompareResult {
        Equal = "EQUAL",
        Greater = 1 "GREATER",
        Less = 2 "LESS",
        NotEqual = 3 "NOT_EQUAL",
    }

    pub enum CompareTarget {
        Version = "VERSION",
        Create = 1 "CREATE",
        Mod = 2 "MOD",
        Value = 3 "VALUE",
        Lease = 4 "LEASE",
    } else CompareTarget::Unknown(NO_NUMBER);

    pub enum EventType {
        Put = "PUT",
        Delete = 1 "DELETE",
    }

    pub enum FilterType {
        NoPut = "NOPUT",
        NoDelete = 1 "NODELETE",
    } else FilterType::Unknown(NO_NUMBER);

    pub enum AlarmType {
        None = "NONE",
        NoSpace = 1 "NOSPACE",
        Corrupt = 2 "CORRUPT",
    }

    pub enum AlarmAction {
        Get = "GET",
        Activate = 1 "ACTIVATE",
        Deactivate = 2 "DEACTIVATE",
    }

    pub enum DowngradeAction {
        Validate = "VALIDATE",
        Enable = 1 "ENABLE",
        Cancel = 2 "CANCEL",
    }

    pub enum RelayAction {
        None = "NONE",
        Health = 1 "HEALTH",
        Status = 2 "STATUS",
        HashKv = 3 "HASHKV",
        Defragment = 4 "DEFRAGMENT",
        MoveLeader = 5 "MOVE_LEADER",
        Metrics = 6 "METRICS",
    }

    pub enum PermissionType {
        Read = "READ",
        Write = 1 "WRITE",
        ReadWrite = 2 "READWRITE",
    }

    pub enum ServingStatus {
        Undecided = "UNKNOWN",
        Serving = 1 "SERVING",
        NotServing = 2 "NOT_SERVING",
        ServiceUnknown = 3 "SERVICE_UNKNOWN",
    }
}
