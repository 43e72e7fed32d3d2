//! Eviction policies, and the condition of a logged eviction.
//!
//! A leader chooses a key by what only it knows, such as when the key was last read. So it logs
//! the choice, as the internal command `EVICT key fingerprint`. A client may write the key before
//! that entry is applied, so apply deletes the key only if its record still has the
//! [`fingerprint`].

use std::fmt;

use xxhash_rust::xxh3::xxh3_64;

/// What a namespace does at its limit of stored bytes: the value of `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Refuses the writes that add data.
    #[default]
    NoEviction,
    /// Evicts any keys.
    AllKeys(Order),
    /// Evicts only keys that have a deadline.
    Volatile(Order),
}

/// Which keys are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The least recently used.
    Lru,
    /// The least frequently used.
    Lfu,
    /// Any.
    Random,
    /// Those with the nearest deadline.
    Ttl,
}

impl Policy {
    /// Every policy, with its name in Redis.
    pub const ALL: [(&'static str, Policy); 8] = [
        ("noeviction", Policy::NoEviction),
        ("allkeys-lru", Policy::AllKeys(Order::Lru)),
        ("allkeys-lfu", Policy::AllKeys(Order::Lfu)),
        ("allkeys-random", Policy::AllKeys(Order::Random)),
        ("volatile-lru", Policy::Volatile(Order::Lru)),
        ("volatile-lfu", Policy::Volatile(Order::Lfu)),
        ("volatile-random", Policy::Volatile(Order::Random)),
        ("volatile-ttl", Policy::Volatile(Order::Ttl)),
    ];

    /// The policy with this name.
    pub fn from_name(name: &str) -> Option<Policy> {
        Policy::ALL.iter().find(|(known, _)| *known == name).map(|(_, policy)| *policy)
    }

    /// Its name in Redis.
    pub fn name(self) -> &'static str {
        let named = Policy::ALL.iter().find(|(_, policy)| *policy == self);
        named.map_or("unknown", |(name, _)| name)
    }

    /// Which keys it evicts first; `None` if it evicts none.
    pub fn order(self) -> Option<Order> {
        match self {
            Policy::NoEviction => None,
            Policy::AllKeys(order) | Policy::Volatile(order) => Some(order),
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Identifies the bytes of a key's record, which include its deadline: XXH3 with 64 bits.
pub fn fingerprint(record: &[u8]) -> u64 {
    xxh3_64(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_policy_is_found_by_its_name() {
        for (name, policy) in Policy::ALL {
            assert_eq!(Policy::from_name(name), Some(policy));
            assert_eq!(policy.to_string(), name);
        }
        assert_eq!(Policy::from_name("allkeys-ttl"), None);
    }

    /// Computed with Python's xxhash. Replicas of different releases must agree.
    #[test]
    fn fingerprints_never_change() {
        assert_eq!(fingerprint(b"\x81\0\0\0\0\0\0\0\0value"), 0x1595_3eb0_2230_a2ca);
    }
}
