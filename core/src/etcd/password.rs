//! Hashes of passwords, in the form that etcd stores.

use bcrypt::{HashParts, Version};

/// The cost of a hash: 2 to this power rounds, as in etcd. One hash takes about 50 ms of CPU.
const COST: u32 = 10;

/// The highest cost of a hash that is verified. Anybody may try to log in, and at bcrypt's own
/// limit of 31 one attempt takes a day.
const HIGHEST_COST: u32 = 16;

/// The longest password in bytes. bcrypt ignores the rest.
pub(super) const LONGEST: usize = 72;

/// The text of etcd's error for a longer password.
pub(super) const TOO_LONG: &str = "bcrypt: password length exceeds 72 bytes";

/// Hashes a password with a random salt.
pub(super) fn hash(password: &str, salt: [u8; 16]) -> Vec<u8> {
    let cost = crate::runtime::limit!("limit/password.cost", COST as usize) as u32;
    let hashed = bcrypt::hash_with_salt(password, cost, salt).expect("the cost is allowed");
    hashed.format_for_version(Version::TwoA).into_bytes()
}

/// Whether `hash` is the hash of this password. An empty hash matches no password.
pub(super) fn is_right(password: &str, hash: &[u8]) -> bool {
    let hash = std::str::from_utf8(hash).unwrap_or_default();
    let cost = hash.parse().map(|parts: HashParts| parts.get_cost());
    cost.is_ok_and(|cost| cost <= HIGHEST_COST) && bcrypt::verify(password, hash).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_fits_one_password() {
        let hashed = hash("secret", [7; 16]);
        assert!(hashed.starts_with(b"$2a$10$") && hashed.len() == 60);
        assert!(is_right("secret", &hashed));
        for (password, hash) in [
            ("Secret", &hashed[..]),
            ("", &hashed),
            ("", b""),
            ("x", b"x"),
            ("secret", &[b"$2a$31$", &hashed[7..]].concat()),
        ] {
            assert!(!is_right(password, hash));
        }
        assert_ne!(hashed, hash("secret", [8; 16]));
    }

    /// From the test vectors of jBCrypt.
    #[test]
    fn hashes_of_other_programs_are_known() {
        let hash = b"$2a$06$If6bvum7DFjUnE9p2uDeDu0YHzrHM6tf.iqN8.yx.jNN1ILEf7h0i";
        assert!(is_right("abc", hash));
    }
}
