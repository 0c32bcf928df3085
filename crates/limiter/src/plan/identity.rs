//! The hashes that identify a rule and a bucket on every node.

use std::hash::Hasher;
use std::sync::Arc;

use arc_swap::ArcSwap;
use hashbrown::HashSet;
use siphasher::sip::SipHasher13;

use super::long::Digester;
use super::template::{HasOpaqueAddress, KeyTemplate, MissingAttribute};
use crate::model::{DEFAULT_UNIT, Limit, Quota, Request, ip};

/// The algorithm in the identity of a limit that counts nothing.
const ALGORITHM: &str = "token-bucket";

/// The inputs of a rule's identity. They exclude rate, burst, period and mode, because those do not
/// change the meaning of usage.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RuleIdentity<'a> {
    pub(crate) name: &'a str,
    /// Given or derived; empty for the limit itself.
    pub(crate) override_name: &'a str,
    pub(crate) key_template: &'a str,
    pub(crate) unit: &'a str,
    /// The algorithm's name in the configuration.
    pub(crate) algorithm: &'a str,
    pub(crate) exact: bool,
    pub(crate) per_node: bool,
}

impl<'a> RuleIdentity<'a> {
    /// The rule of `limit` with `quota` and this `override_name`.
    pub(super) fn new(limit: &'a Limit, override_name: &'a str, quota: &Quota) -> Self {
        Self {
            name: &limit.name,
            override_name,
            key_template: &limit.key,
            unit: &limit.unit,
            algorithm: quota.algorithm().unwrap_or(ALGORITHM),
            exact: limit.is_exact,
            per_node: limit.is_per_node,
        }
    }

    /// The unkeyed SipHash-1-3 of the parts, each prefixed with its length as a little-endian u64,
    /// and one byte: 1 for `exact`, 2 for `per_node`, or else 0. All versions must compute the same value.
    pub(crate) fn id(&self) -> u64 {
        let mut hasher = SipHasher13::new_with_keys(0, 0);
        for part in [self.name, self.override_name, self.key_template, self.unit, self.algorithm] {
            hasher.write(&(part.len() as u64).to_le_bytes());
            hasher.write(part.as_bytes());
        }
        hasher.write(&[u8::from(self.exact) + 2 * u8::from(self.per_node)]);
        hasher.finish()
    }
}

/// The unkeyed SipHash-1-3 of `bytes`, which is equal on all nodes.
pub(crate) fn unkeyed_hash(bytes: &[u8]) -> u64 {
    SipHasher13::new_with_keys(0, 0).hash(bytes)
}

/// Identifies a unit on all nodes. The empty name means [`DEFAULT_UNIT`].
pub(crate) fn unit_id(name: &[u8]) -> u64 {
    unkeyed_hash(if name.is_empty() { DEFAULT_UNIT.as_bytes() } else { name })
}

/// Computes bucket identities: the SipHash-1-3 of the rule's identity, as a little-endian u64, and
/// the key. The cluster's secret keys the hash.
#[derive(Debug)]
pub(crate) struct BucketHasher {
    keyed: SipHasher13,
    digester: Digester,
    /// See [`Self::set_pooled`].
    pooled: ArcSwap<HashSet<u64>>,
}

impl BucketHasher {
    pub(crate) fn new(secret: &[u8; 16]) -> Self {
        Self {
            keyed: SipHasher13::new_with_key(secret),
            digester: Digester::new(secret),
            pooled: ArcSwap::default(),
        }
    }

    /// Names the buckets of the key `-` that an operator has overridden. An override belongs to one
    /// bucket, so the callers without a key share that while it lasts.
    pub(crate) fn set_pooled(&self, buckets: HashSet<u64>) {
        self.pooled.store(Arc::new(buckets));
    }

    pub(crate) fn digester(&self) -> &Digester {
        &self.digester
    }

    /// The identity of the bucket that `template` gives `request` under the limit `id`.
    #[inline(always)]
    pub(crate) fn hash(
        &self,
        id: u64,
        template: &KeyTemplate,
        request: &Request<'_>,
    ) -> Result<(u64, HasOpaqueAddress), MissingAttribute> {
        match template.whole_key(request) {
            Some(key) => Ok((self.hash_key(id, key), HasOpaqueAddress(false))),
            None => self.hash_parts(id, template, request),
        }
    }

    /// Like [`Self::hash`], for a `key` that a selector or table lists.
    pub(crate) fn hash_listed(&self, id: u64, template: &KeyTemplate, key: &[u8]) -> u64 {
        self.hash(id, template, &template.request_of(key)).expect("the key is the only source").0
    }

    /// The buckets of the [other spellings](KeyTemplate::spellings_of) of the key in `request`.
    pub(crate) fn hash_spellings(
        &self,
        id: u64,
        template: &KeyTemplate,
        request: &Request<'_>,
    ) -> Vec<u64> {
        let spellings = template.spellings_of(request);
        spellings.iter().filter_map(|it| self.hash_spelling(id, template, request, it)).collect()
    }

    /// The bucket of `request`, if its attributes have the values in `spelling`.
    pub(crate) fn hash_spelling(
        &self,
        id: u64,
        template: &KeyTemplate,
        request: &Request<'_>,
        spelling: &[(&str, Vec<u8>)],
    ) -> Option<u64> {
        let mut respelt = request.clone();
        for (name, value) in &mut respelt.attributes {
            if let Some((_, segment)) = spelling.iter().find(|it| it.0.as_bytes() == *name) {
                *value = segment;
            }
        }
        Some(self.hash(id, template, &respelt).ok()?.0)
    }

    /// A single part starts at a word boundary, where SipHash needs half the instructions.
    #[inline(never)]
    fn hash_key(&self, id: u64, key: &[u8]) -> u64 {
        let mut hasher = self.start(id);
        hasher.write_u64((key.len() as u64).to_le());
        hasher.hash(key)
    }

    #[inline(always)]
    fn start(&self, id: u64) -> SipHasher13 {
        let (key0, key1) = self.keyed.keys();
        let mut hasher = SipHasher13::new_with_keys(key0, key1);
        hasher.write_u64(id.to_le());
        hasher
    }

    #[inline(never)]
    fn hash_parts(
        &self,
        id: u64,
        template: &KeyTemplate,
        request: &Request<'_>,
    ) -> Result<(u64, HasOpaqueAddress), MissingAttribute> {
        if let Some(address @ [tag, octets @ ..]) = template.whole_address(request) {
            // These are the bytes that `hash_key` would write, but integers need no loop.
            let mut hasher = self.start(id);
            hasher.write_u64((address.len() as u64).to_le());
            hasher.write_u8(tag);
            hasher.write_u32(u32::from_ne_bytes(octets));
            return Ok((hasher.finish(), HasOpaqueAddress(false)));
        }
        let mut hasher = self.start(id);
        let has_opaque_address = template.write(request, &self.digester, &mut hasher)?;
        let hash = hasher.finish();
        let hash = match template.keyless_address(request) {
            Some(address) if !template.has_keyless_row => {
                self.hash_keyless(hash, address, template.prefixes())
            }
            _ => hash,
        };
        Ok((hash, has_opaque_address))
    }

    /// The bucket of a caller without a key. `shared` is the one that the template gives the key `-`.
    #[inline(never)]
    fn hash_keyless(&self, shared: u64, address: &[u8], prefixes: ip::Prefixes) -> u64 {
        if self.pooled.load().contains(&shared) {
            return shared;
        }
        let mut hasher = self.start(shared);
        // No part has this length, so no key can name the bucket.
        hasher.write_u64(u64::MAX);
        hasher.write(&ip::normalise(address, prefixes));
        hasher.finish()
    }

    /// Hashes a row of a table. The input has 16 bytes, and that of a bucket with a key has more.
    pub(crate) fn hash_row(&self, bucket: u64, plan_digest: u64) -> u64 {
        let mut hasher = self.start(bucket);
        hasher.write_u64(plan_digest.to_le());
        hasher.finish()
    }

    /// Hashes the token of a report. A label takes the place of a rule's id.
    pub(crate) fn hash_token(&self, body: &[u8]) -> u64 {
        self.hash_key(u64::from_le_bytes(*b"a report"), body)
    }

    /// Identifies the secret. The input has 13 bytes, and that of a bucket has 8 or at least 16, so
    /// the result reveals no bucket's hash.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.keyed.hash(b"rlnode secret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PER_KEY: RuleIdentity<'static> = RuleIdentity {
        name: "per-key",
        override_name: "",
        key_template: "{key}",
        unit: "requests",
        algorithm: "token-bucket",
        exact: false,
        per_node: false,
    };

    #[test]
    fn the_identity_of_a_limit_is_frozen() {
        let over = RuleIdentity { override_name: "POST /search", ..PER_KEY };
        let exact = RuleIdentity { exact: true, ..PER_KEY };
        assert_eq!(PER_KEY.id(), 0x9312_ade9_8f14_dfe2);
        assert_eq!(over.id(), 0x2449_67ed_d004_5211);
        assert_eq!(exact.id(), 0x5b85_f7d1_113e_91ec);
    }

    #[test]
    fn the_identity_of_a_bucket_is_frozen() {
        let hasher = BucketHasher::new(&[7; 16]);
        let hash = |template: &str, key: &[u8]| {
            let template = KeyTemplate::parse(template, 64).unwrap();
            let request = Request::check(b"GET /", key).with_attribute(b"ip", b"192.0.2.7");
            hasher.hash(PER_KEY.id(), &template, &request).map(|(hash, _)| hash)
        };
        assert_eq!(hash("{key}", b"alice"), Ok(0x55f7_c450_4aa8_b2e9));
        assert_eq!(hash("{ip}:{key}", &[b'k'; 1_024]), Ok(0x2e56_9e71_aa51_1543));
        assert_eq!(hash("{key}", b"-"), Ok(0x1266_b57f_085a_7f35));
        assert_eq!(hash("{key}", b"k"), Ok(0xefaf_9b9f_7e22_bac4));
        // This key is long enough to be replaced by its digest.
        assert_eq!(hash("{key}", &[b'k'; 1_025]), Ok(0x2dbc_542c_1647_663d));
    }

    #[test]
    fn an_address_has_one_bucket_in_both_notations() {
        let (hasher, template) =
            (BucketHasher::new(&[7; 16]), KeyTemplate::parse("{ip}", 64).unwrap());
        let [dotted, mapped] = ["192.0.2.7", "::ffff:192.0.2.7"].map(|ip| {
            let request = Request::check(b"GET /", b"k").with_attribute(b"ip", ip.as_bytes());
            hasher.hash(PER_KEY.id(), &template, &request).unwrap()
        });
        assert_eq!(dotted, mapped);
    }

    #[test]
    fn the_fingerprint_of_a_secret_is_frozen() {
        assert_eq!(BucketHasher::new(&[7; 16]).fingerprint(), 0x95bf_2951_bb23_7379);
        assert_ne!(BucketHasher::new(&[8; 16]).fingerprint(), 0x95bf_2951_bb23_7379);
    }

    #[test]
    fn moving_a_byte_between_parts_is_another_limit() {
        let a = RuleIdentity { name: "ab", override_name: "c", ..PER_KEY };
        let b = RuleIdentity { name: "a", override_name: "bc", ..PER_KEY };
        assert_ne!(a.id(), b.id());
    }
}
