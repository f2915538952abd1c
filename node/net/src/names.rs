//! Resolves host names.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::address::Address;
use meshwork_base::locked::Locked;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::web::{WEB_PORT, WebProxies};

/// An IP address and port, with the name that was resolved to it, which web servers expect in
/// requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedPlace {
    /// The address. It has no IP (`0.0.0.0`) if only a proxy can resolve the name.
    pub at: SocketAddr,
    pub name: Option<String>,
}

impl From<SocketAddr> for NamedPlace {
    fn from(at: SocketAddr) -> Self {
        Self { at, name: None }
    }
}

/// Resolves names, a few at a time, because a name server that does not answer blocks a thread for
/// that time.
#[derive(Debug, Clone)]
pub struct Resolver(Arc<Semaphore>);

impl Default for Resolver {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(LOOKUPS_MAX)))
    }
}

impl Resolver {
    /// Returns the IP addresses of all these addresses, in their order. Returns the last error if
    /// there are none.
    pub async fn resolve(&self, addresses: &[Address]) -> io::Result<Vec<NamedPlace>> {
        let (mut found, mut failed) = (Vec::new(), None);
        for address in addresses {
            found.extend(address.ip().map(NamedPlace::from));
            let Some((host, port)) = address.name() else {
                continue;
            };
            let named = |at| NamedPlace {
                at,
                name: Some(host.to_owned()),
            };
            match self.look_up(host, port).await {
                Ok(some) => found.extend(some.into_iter().map(named)),
                Err(error) => failed = Some(error),
            }
        }
        found.truncate(FOUND_MAX);
        match failed {
            Some(error) if found.is_empty() => Err(error),
            _ => Ok(found),
        }
    }

    async fn look_up(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let asked = async {
            let _permit = self.0.acquire().await.map_err(io::Error::other)?;
            tokio::net::lookup_host((host, port)).await
        };
        // In networks where all traffic must pass a proxy, name servers often know only the names
        // of the organisation, or do not exist.
        let is_proxied = port == WEB_PORT && WebProxies::of_environment().know(host);
        let patience = if is_proxied {
            LOOKUP_TIMEOUT / 10
        } else {
            LOOKUP_TIMEOUT
        };
        let found = timeout(patience, asked).await;
        if found.is_ok() {
            note_answered(host);
        } else if !is_proxied {
            *UNANSWERED.lock() = Some((host.to_owned(), Instant::now()));
        }

        match found.unwrap_or_else(|_late| Err(io::ErrorKind::TimedOut.into())) {
            Err(_) if is_proxied => Ok(vec![(Ipv4Addr::UNSPECIFIED, port).into()]),
            found => Ok(found?.collect()),
        }
    }
}

/// The latest name whose lookup has timed out, and the time of that. Name servers belong to the
/// machine, so all resolvers of a process share this.
static UNANSWERED: Locked<Option<(String, Instant)>> = Locked::new(None);

fn note_answered(host: &str) {
    UNANSWERED.lock().take_if(|(name, _)| name == host);
}

/// Returns a name for which no name server has answered at the last attempt.
pub fn unanswered_name() -> Option<String> {
    let (name, at) = UNANSWERED.lock().clone()?;
    (at.elapsed() < REPORTED_FOR).then_some(name)
}

/// A name that is not tried again within this time is no longer needed.
const REPORTED_FOR: Duration = Duration::from_secs(600);
const LOOKUPS_MAX: usize = 16;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of addresses, because a name may have many.
const FOUND_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_leads_to_ip_addresses_and_others_stay_as_they_are() {
        let addresses = ["localhost:5", "192.0.2.1:6"].map(|text| text.parse().unwrap());
        let found = Resolver::default().resolve(&addresses).await.unwrap();
        let local = |place: &NamedPlace| {
            let name = place.name.as_deref();
            place.at.ip().is_loopback() && place.at.port() == 5 && name == Some("localhost")
        };
        assert!(found.iter().any(local), "{found:?}");
        let plain = NamedPlace::from(SocketAddr::from(([192, 0, 2, 1], 6)));
        assert_eq!(found.last(), Some(&plain));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_without_an_answer_ends_and_is_reported_until_the_next_answer() {
        // Without permits, no lookup leaves the process.
        let stuck = Resolver(Arc::new(Semaphore::new(0)));
        let addresses = ["cellar.example:5".parse().unwrap()];
        let error = stuck.resolve(&addresses).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);

        note_answered("attic.example");
        assert_eq!(unanswered_name().as_deref(), Some("cellar.example"));
        note_answered("cellar.example");
        assert_eq!(unanswered_name(), None);
    }
}
