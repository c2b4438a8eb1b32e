//! Asks the observers of all servers, again and again.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use tokio::net::TcpStream;

use crate::history::{History, RINGS};
use crate::site::Site;

/// How long an answer may take. An observer has it ready.
const PATIENCE: Duration = Duration::from_secs(8);
/// No answer is longer, in bytes.
const MAX_ANSWER: usize = 64 << 20;

/// What is known now, shared by who asks and who shows it.
pub type Shared = Arc<RwLock<Site>>;

/// Seconds since 1970.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Asks one server for as long as this process runs, in every slot of the history once.
pub async fn keep(server: String, address: String, site: Shared, history: History) {
    loop {
        match tokio::time::timeout(PATIENCE, ask(&address)).await {
            Ok(Ok((facts, metrics))) => note(&server, &facts, &metrics, &site, &history),
            Ok(Err(why)) => site.write().missed(&server, why),
            Err(_) => site.write().missed(&server, format!("no answer within {} s", PATIENCE.as_secs())),
        }
        let slot = RINGS[0].0;
        tokio::time::sleep(Duration::from_secs(slot - now() % slot)).await;
    }
}

fn note(server: &str, facts: &str, metrics: &str, site: &Shared, history: &History) {
    let at = now();
    let mut known = site.write();
    let targets = match known.heard(server, at, facts, metrics) {
        Ok(targets) => targets,
        Err(why) => return known.missed(server, why),
    };
    let figures: Vec<_> = targets
        .into_iter()
        .filter_map(|name| known.targets.get(&name).map(|target| (name, target.figures.clone())))
        .collect();
    drop(known);
    for (target, figures) in figures {
        if let Err(error) = history.note(&target, at, &figures) {
            tracing::warn!("the history of {target} is not kept: {error}");
            return;
        }
    }
}

/// What an observer knows: facts, and metrics.
async fn ask(address: &str) -> Result<(String, String), String> {
    let failed = |error: &dyn std::fmt::Display| error.to_string();
    let stream = TcpStream::connect(address).await.map_err(|error| failed(&error))?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| failed(&error))?;
    // It ends with the sender.
    let connection = tokio::spawn(connection);
    let mut answers = [const { String::new() }; 2];
    for (answer, path) in answers.iter_mut().zip(["/api/v1/observer", "/metrics"]) {
        let request = Request::get(path).header("host", address).body(Empty::<Bytes>::new());
        let request = request.map_err(|error| failed(&error))?;
        let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
        if response.status() != StatusCode::OK {
            return Err(format!("{address} answers {} for {path}", response.status()));
        }
        let body =
            Limited::new(response.into_body(), MAX_ANSWER).collect().await.map_err(|error| failed(&error))?;
        *answer = String::from_utf8(body.to_bytes().into()).map_err(|error| failed(&error))?;
    }
    drop(sender);
    let _ = connection.await;
    let [facts, metrics] = answers;
    Ok((facts, metrics))
}
