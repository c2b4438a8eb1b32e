//! Resolves host names, with a cache as a fallback.
//!
//! The name service can hang, for example because its server runs on the failed host. That must not block the
//! manager, so the last known addresses are used instead, and the number of threads that wait for a lookup is
//! limited.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

const MAX_CONCURRENT_LOOKUPS: usize = 16;
/// The time to wait for the lookup of a cached name before its cached addresses are used.
const CACHED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

static LOOKUPS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS)));
static CACHE: LazyLock<Mutex<HashMap<String, Vec<IpAddr>>>> = LazyLock::new(Mutex::default);

/// Resolves a name to all of its addresses.
///
/// # Errors
/// Fails if the lookup fails and the name is not cached.
pub(crate) async fn addresses(name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    addresses_by(name, port, |name| {
        (name, 0).to_socket_addrs().map(|found| found.map(|address| address.ip()).collect())
    })
    .await
}

async fn addresses_by(
    name: &str,
    port: u16,
    resolve: impl FnOnce(&str) -> io::Result<Vec<IpAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let ips = match name.trim_start_matches('[').trim_end_matches(']').parse() {
        Ok(literal) => vec![literal],
        Err(_) => look_up_or_use_cache(name, resolve).await?,
    };
    Ok(ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

async fn look_up_or_use_cache(
    name: &str,
    resolve: impl FnOnce(&str) -> io::Result<Vec<IpAddr>> + Send + 'static,
) -> io::Result<Vec<IpAddr>> {
    let cached = CACHE.lock().get(name).cloned();
    let lookup = look_up(name.to_owned(), resolve);
    let Some(cached) = cached else { return lookup.await };

    match tokio::time::timeout(CACHED_LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => {
            tracing::debug!("cannot resolve {name}: {error}; using its cached addresses");
            Ok(cached)
        }
        Err(_elapsed) => Ok(cached),
    }
}

async fn look_up(
    name: String,
    resolve: impl FnOnce(&str) -> io::Result<Vec<IpAddr>> + Send + 'static,
) -> io::Result<Vec<IpAddr>> {
    let permit = Arc::clone(&LOOKUPS).acquire_owned().await.map_err(io::Error::other)?;
    let lookup = tokio::task::spawn_blocking(move || {
        // Hold the permit until the lookup returns, even if the caller has stopped waiting.
        let _permit = permit;
        let mut found = resolve(&name)?;
        found.dedup();
        if !found.is_empty() {
            CACHE.lock().insert(name, found.clone());
        }
        Ok(found)
    });
    lookup.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cached_addresses_are_used_when_the_name_service_fails_or_hangs() {
        let ip: IpAddr = "192.0.2.1".parse().unwrap();
        let expected = [SocketAddr::new(ip, 7)];
        assert!(addresses_by("a.test", 7, |_| Err(io::Error::other("down"))).await.is_err());
        assert_eq!(addresses_by("a.test", 7, move |_| Ok(vec![ip, ip])).await.unwrap(), expected);
        assert_eq!(addresses_by("a.test", 7, |_| Err(io::Error::other("down"))).await.unwrap(), expected);
        let (release, hanging) = std::sync::mpsc::channel::<()>();
        let hang = move |_: &str| {
            let _ = hanging.recv();
            Err(io::Error::other("down"))
        };
        assert_eq!(addresses_by("a.test", 7, hang).await.unwrap(), expected);
        drop(release);
    }

    #[tokio::test]
    async fn addresses_need_no_name_service() {
        for (name, address) in
            [("192.0.2.1", "192.0.2.1:7"), ("::1", "[::1]:7"), ("[fd00::1]", "[fd00::1]:7")]
        {
            let failing_resolver = |_: &str| Err(io::Error::other("asked"));
            assert_eq!(addresses_by(name, 7, failing_resolver).await.unwrap(), [address.parse().unwrap()]);
        }
    }
}
