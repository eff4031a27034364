/// Why a message cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end too early, or a length points beyond their end.
    #[error("{wanted} more bytes are needed and {left} are left")]
    Truncated {
        /// The bytes needed.
        wanted: usize,
        /// The bytes remaining.
        left: usize,
    },
    /// A variable-length integer has more bytes than its type can have.
    #[error("a variable-length integer has too many bytes")]
    VarintTooLong,
    /// A non-nullable field is null.
    #[error("{field} must not be null")]
    Null {
        /// The field's name in the schema.
        field: &'static str,
    },
    /// An array's length exceeds the remaining bytes or the limit.
    #[error("the array {field} claims {elements} elements")]
    ArrayTooLong {
        /// The field's name in the schema.
        field: &'static str,
        /// The declared length.
        elements: usize,
    },
    /// All arrays and tagged fields together exceed the reader's limit.
    #[error("the request has too many array elements or strings; split it into smaller requests")]
    TooManyElements,
    /// A string exceeds the length limit.
    #[error("the string {field} claims {bytes} bytes")]
    StringTooLong {
        /// The field's name in the schema.
        field: &'static str,
        /// The string's length.
        bytes: usize,
    },
    /// The number of tagged fields exceeds the remaining bytes or the limit.
    #[error("a structure claims {0} tagged fields")]
    TooManyTags(u32),
    /// A known tagged field differs from its declared size.
    #[error("the tagged field {tag} takes {used} bytes of {size}")]
    TagSize {
        /// The tag.
        tag: u32,
        /// The declared size.
        size: usize,
        /// The decoded size.
        used: usize,
    },
    /// A known tagged field occurs in a version that does not have it.
    #[error("version {version} has no tag {tag}")]
    TagNotInVersion {
        /// The tag.
        tag: u32,
        /// The version of the message.
        version: i16,
    },
    /// The schema has no such version.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message's name in the schema.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A record has an unknown type.
    #[error("{family} has no record of type {kind}")]
    UnknownRecord {
        /// The record enum, such as `MetadataRecord`.
        family: &'static str,
        /// The type id.
        kind: i32,
    },
    /// An enumerated field has an unknown value, which invalidates the request.
    #[error("the {what} {number} is unknown")]
    UnknownElement {
        /// The name of the enumeration.
        what: &'static str,
        /// The value.
        number: i8,
    },
    /// The message has trailing bytes.
    #[error("{0} trailing bytes")]
    Trailing(usize),
    /// The frame of a metadata record has a version that is not known.
    #[error("the frame version {0} of a metadata record is not known")]
    FrameVersion(u32),
}

/// Why a message cannot be written in a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A non-ignorable field is set in a version that lacks it.
    #[error("version {version} cannot carry {field}")]
    FieldNotInVersion {
        /// The field's name in the schema.
        field: &'static str,
        /// The version of the message.
        version: i16,
    },
    /// Tagged fields are set in a version that is not flexible.
    #[error("version {version} cannot carry tagged fields")]
    TagsNotInVersion {
        /// The version of the message.
        version: i16,
    },
    /// A field is null in a version that allows none.
    #[error("{field} must not be null")]
    Null {
        /// The field's name in the schema.
        field: &'static str,
    },
    /// A string or bytes field overflows its length prefix.
    #[error("{field} is too long ({bytes} bytes)")]
    TooLong {
        /// The field's name in the schema.
        field: &'static str,
        /// The field's length.
        bytes: usize,
    },
    /// The arrays have at least this many elements, which exceeds the writer's limit.
    #[error("{0} elements exceed the limit")]
    TooManyElements(usize),
    /// Unknown tagged fields are not in ascending order, or one has the tag of a known field.
    #[error("the unknown tagged field {0} is out of order")]
    TagOutOfOrder(u32),
    /// The schema has no such version.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message's name in the schema.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
}
