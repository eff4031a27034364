//! Identifies the component that receives the result of an operation on the object store.

use base::Token;

/// The low bits of a token, which hold the client's own id for the operation.
const ID_BITS: u32 = 62;

/// A component that uses the object store. It is encoded in the tokens of its operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreClient {
    /// Copies and deletions. Their slab tokens need no conversion.
    Tasks = 0,
    /// Followers that restart from remote storage.
    Rebuilds = 1,
    /// The leaders of topics that are being restored.
    Restores = 2,
    /// Fetches, and searches by timestamp.
    Reads = 3,
}

impl StoreClient {
    /// The token of this client's operation `id`, which has at most 62 bits.
    pub fn token(self, id: u64) -> Token {
        assert!(id >> ID_BITS == 0, "the id of an operation overlaps the bits of its client");
        Token::from_bits(((self as u64) << ID_BITS) | id)
    }

    /// The client that started the operation with this token.
    pub fn of(token: Token) -> Self {
        let all = [Self::Tasks, Self::Rebuilds, Self::Restores, Self::Reads];
        all[(token.to_bits() >> ID_BITS) as usize]
    }

    /// The id that was passed to [`Self::token`].
    pub(crate) fn id(token: Token) -> u64 {
        token.to_bits() & ((1 << ID_BITS) - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::StoreClient::{self, Reads, Rebuilds, Restores, Tasks};

    #[test]
    fn a_token_keeps_its_client_and_its_id() {
        for client in [Tasks, Rebuilds, Restores, Reads] {
            for id in [0, u64::MAX >> 2] {
                let token = client.token(id);
                assert_eq!((StoreClient::of(token), StoreClient::id(token)), (client, id));
            }
        }
    }
}
