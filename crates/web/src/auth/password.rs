//! Hashes and verifies passwords with argon2. After each hash, argon2's working memory is returned to the
//! operating system.

use argon2::password_hash::phc::{Output, PasswordHash, Salt};
use argon2::password_hash::{self, Error};
use argon2::{Algorithm, Argon2, Block, Params, Version};

/// glibc keeps a freed block of up to 32 MiB in the arena of the thread that used it, and unmaps only larger
/// ones (`DEFAULT_MMAP_THRESHOLD_MAX`, mallopt(3)). Each thread that has checked a password would otherwise
/// keep 19 MiB. The part that argon2 does not touch takes no memory.
const MIN_ALLOCATION_BYTES: usize = 33 << 20;

/// Returns the hash of a new password in PHC format.
pub(super) fn hash(password: &str) -> password_hash::Result<String> {
    let mut hash = PasswordHash {
        algorithm: Algorithm::default().ident(),
        version: Some(Version::default().into()),
        params: Params::default().try_into()?,
        salt: Some(Salt::generate()),
        hash: None,
    };
    hash.hash = Some(compute(password, &hash)?);
    Ok(hash.to_string())
}

pub(super) fn is_correct(password: &str, stored: &PasswordHash) -> bool {
    // `Output` compares in constant time.
    compute(password, stored).is_ok_and(|output| stored.hash == Some(output))
}

/// Hashes `password` with the algorithm, the costs and the salt of `settings`.
fn compute(password: &str, settings: &PasswordHash) -> password_hash::Result<Output> {
    let algorithm = Algorithm::try_from(settings.algorithm.as_str())?;
    let version = settings.version.map(Version::try_from).transpose()?.unwrap_or_default();
    let params = Params::try_from(settings)?;
    let salt = settings.salt.as_ref().ok_or(Error::SaltInvalid)?;

    let mut memory = Vec::new();
    let capacity = params.block_count().max(MIN_ALLOCATION_BYTES / Block::SIZE);
    memory.try_reserve_exact(capacity).map_err(|_| Error::OutOfMemory)?;
    memory.resize(params.block_count(), Block::default());

    let mut output = vec![0; params.output_len().unwrap_or(Params::DEFAULT_OUTPUT_LEN)];
    let argon2 = Argon2::new(algorithm, version, params);
    argon2.hash_password_into_with_memory(password.as_bytes(), salt, &mut output, &mut memory)?;
    Ok(Output::new(&output)?)
}

#[cfg(test)]
mod tests {
    use argon2::password_hash::{PasswordHasher, PasswordVerifier};

    use super::*;

    #[test]
    fn hashes_are_interchangeable_with_those_of_the_library() {
        let ours = PasswordHash::new(&hash("correct horse").unwrap()).unwrap();
        assert!(Argon2::default().verify_password(b"correct horse", &ours).is_ok());

        let mut theirs = Argon2::default().hash_password(b"correct horse").unwrap();
        assert_eq!(
            (ours.algorithm, ours.version, &ours.params),
            (theirs.algorithm, theirs.version, &theirs.params)
        );
        assert!(is_correct("correct horse", &theirs));
        assert!(!is_correct("wrong horse", &theirs));

        theirs.hash = None;
        assert!(!is_correct("correct horse", &theirs));
    }
}
