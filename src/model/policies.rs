//! The policies of streams and consumers, with their names in JSON.

use crate::base::text::quote;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Declares a policy: its values with their names in JSON, aliases, and the error for an unknown
/// name. Names are case-sensitive unless `any_case` is given.
macro_rules! choice {
    (
        $(#[$doc:meta])*
        $name:ident, refused $refusal:expr $(, $case:ident)?; {
            $($(#[$variant_doc:meta])* $variant:ident = $text:literal $(| $other:literal)*,)+
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            /// The name in JSON.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }

            fn from_name(text: &str) -> Option<Self> {
                $(let folded = choice!(@$case text); let text = folded.as_str();)?
                match text {
                    $($text $(| $other)* => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let value = Value::deserialize(deserializer)?;
                let refusal: fn(&Value) -> String = $refusal;
                let known = value.as_str().and_then(Self::from_name);
                known.ok_or_else(|| D::Error::custom(refusal(&value)))
            }
        }
    };
    (@any_case $text:ident) => { $text.to_ascii_lowercase() };
}

/// Upstream quotes the JSON, which is a quoted string itself.
fn not_unmarshalled(value: &Value) -> String {
    format!("can not unmarshal {}", quote(value.to_string().as_bytes()))
}

fn unknown_compression(value: &Value) -> String {
    let kind = match value {
        Value::Null | Value::String(_) => return "unknown compression algorithm".to_owned(),
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    format!("json: cannot unmarshal {kind} into Go value of type string")
}

choice! {
    /// When a stream removes messages.
    RetentionPolicy, refused not_unmarshalled; {
        /// Only when a limit is reached.
        #[default]
        Limits = "limits",
        /// Every consumer has acknowledged them.
        Interest = "interest",
        /// A consumer has acknowledged them.
        WorkQueue = "workqueue",
    }
}

choice! {
    /// What happens when a limit is reached.
    DiscardPolicy, refused not_unmarshalled, any_case; {
        /// Old messages go.
        #[default]
        Old = "old",
        /// New messages are refused.
        New = "new",
    }
}

choice! {
    /// Where messages are kept.
    StorageType, refused not_unmarshalled; {
        /// On disk.
        #[default]
        File = "file",
        /// In memory.
        Memory = "memory",
    }
}

choice! {
    /// How blocks are compressed.
    StoreCompression, refused unknown_compression; {
        /// Not at all.
        #[default]
        None = "none",
        /// S2.
        S2 = "s2",
    }
}

choice! {
    /// When a publish is acknowledged.
    PersistMode, refused not_unmarshalled; {
        /// Acknowledge a message after it was written.
        #[default]
        Default = "default" | "",
        /// Acknowledge without waiting for the write; a killed server loses unwritten messages.
        Async = "async",
    }
}

choice! {
    /// Which messages have to be acknowledged.
    AckPolicy, refused not_unmarshalled; {
        /// None.
        #[default]
        None = "none",
        /// An acknowledgement also covers all earlier messages.
        All = "all",
        /// Each.
        Explicit = "explicit",
        /// Flow control replies acknowledge all earlier messages.
        FlowControl = "flow_control",
    }
}

choice! {
    /// How fast stored messages are delivered.
    ReplayPolicy, refused not_unmarshalled; {
        /// As fast as possible.
        #[default]
        Instant = "instant",
        /// With the original intervals between messages.
        Original = "original",
    }
}

choice! {
    /// Where a consumer begins.
    DeliverPolicy, refused not_unmarshalled; {
        /// The first message.
        #[default]
        All = "all" | "undefined",
        /// The last one.
        Last = "last",
        /// After the last one.
        New = "new",
        /// A sequence.
        ByStartSequence = "by_start_sequence",
        /// A time.
        ByStartTime = "by_start_time",
        /// The last one of each subject.
        LastPerSubject = "last_per_subject",
    }
}

choice! {
    /// Whether a request may create a consumer, update one, or both.
    ConsumerAction, refused |value| format!("unknown consumer action: {value}"); {
        /// Either.
        #[default]
        CreateOrUpdate = "",
        /// Create a consumer; an existing one must have the same configuration.
        Create = "create",
        /// Update an existing consumer.
        Update = "update",
    }
}

choice! {
    /// Which of the clients that pull get messages.
    PriorityPolicy, refused |value| format!("unknown priority policy: {value}"); {
        /// Anyone.
        #[default]
        None = "none",
        /// Requests with thresholds are served only while the backlog exceeds them.
        Overflow = "overflow",
        /// One client gets the messages while the others stand by.
        PinnedClient = "pinned_client",
        /// The ones with the lowest priority number first.
        Prioritized = "prioritized",
    }
}
