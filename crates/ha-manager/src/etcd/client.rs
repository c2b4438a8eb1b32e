//! The etcd client. It uses one member at a time, and switches to the next member after a failure.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::error;
use coordinatool_ha_core::election::etcd::{Error, Request, Response, request_timeout};
use coordinatool_ha_core::election::{authentication, gateway};
use coordinatool_ha_model::config::{Etcd, EtcdUser};
use coordinatool_http_client::{Connection, Error as HttpError, connect_tcp, connect_tls};
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use hyper::body::Bytes;
use hyper::http::request::Builder;

use super::login::Login;
use crate::names;

/// The size limit of a response. The largest response contains the whole state log.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// A warning is raised when a member uses at least this fraction of its storage quota.
const QUOTA_WARNING_FRACTION: f64 = 0.5;
/// The shortest timeout of an authentication. etcd's bcrypt hash can take seconds on a busy machine.
const MIN_LOGIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The kind of error that [`fetch_error`] gives to a request whose connection ended before any response.
const CLOSED_WITHOUT_RESPONSE: io::ErrorKind = io::ErrorKind::ConnectionAborted;

/// A problem with etcd that does not stop the manager yet.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum EtcdWarning {
    #[error("certificate for etcd: {warning}")]
    Certificate { warning: String },
    #[error(
        "etcd at {member} uses {percent:.0} % of its quota, and failover stops working when it is full; \
         compact and defragment it"
    )]
    Quota { member: String, percent: f64 },
    #[error("etcd at {member} does not respond: {cause}")]
    Unreachable { member: String, cause: String },
    // etcd tells only its log why it has rejected a peer.
    #[error(
        "etcd at {member} has no leader; check that most members run, and that each member sends from the \
         address of its host name (if not, the other members log `does not match any of DNSNames`)"
    )]
    NoLeader { member: String },
}

impl EtcdWarning {
    /// Returns the text that identifies this warning's alert. It differs between warnings, and does not
    /// change while the warning lasts.
    pub(crate) fn identity(&self) -> String {
        match self {
            Self::Certificate { .. } => "certificate".to_owned(),
            Self::Quota { member, .. } => format!("quota/{member}"),
            Self::Unreachable { member, .. } => format!("unreachable/{member}"),
            Self::NoLeader { member } => format!("no-leader/{member}"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Client {
    /// Host and port of each member. Requests go to the first one.
    members: Vec<(String, u16)>,
    prefix: String,
    request_timeout: Duration,
    tls: Option<Endpoint>,
    login: Option<Arc<Login>>,
    connection: Option<Connection>,
}

impl Client {
    /// Creates a client without connecting. Fails if the configured certificate cannot be loaded.
    pub(crate) fn new(cluster: &str, etcd: &Etcd) -> error::Result<Self> {
        let tls = match &etcd.certificate {
            Some(file) => Some(
                Endpoint::open(Role::Manager, Paths::beside(Path::new(file)), Trust::default())
                    .map_err(|error| format!("{error} (cluster.etcd_certificate)"))?,
            ),
            None => None,
        };
        Ok(Self {
            members: etcd.members.clone(),
            prefix: format!("/coordinatool/{}/", cluster.replace('%', "%25").replace('/', "%2F")),
            request_timeout: request_timeout(etcd.lease),
            tls,
            login: None,
            connection: None,
        })
    }

    /// Sets the user as which the client authenticates when etcd requires it. Fails if the password file is
    /// unusable.
    pub(crate) fn with_user(self, user: Option<EtcdUser>) -> error::Result<Self> {
        Ok(Self { login: user.map(Login::new).transpose()?.map(Arc::new), ..self })
    }

    /// Returns a client with the same settings and a separate connection.
    pub(crate) fn with_new_connection(&self) -> Self {
        Self {
            members: self.members.clone(),
            prefix: self.prefix.clone(),
            tls: self.tls.clone(),
            login: self.login.clone(),
            connection: None,
            ..*self
        }
    }

    pub(crate) async fn send(&mut self, request: &Request) -> Result<Response, Error> {
        match self.send_authenticated(request).await {
            Err(Error::Unavailable(why)) => {
                let why = authentication::with_advice(&why, &self.prefix);
                Err(Error::Unavailable(format!("{}: {why}", self.next_member())))
            }
            answer => answer,
        }
    }

    /// Sends a request, and repeats it once with a new token if etcd requires one. Authenticating only on
    /// demand lets an operator enable and disable authentication while the managers are running.
    async fn send_authenticated(&mut self, request: &Request) -> Result<Response, Error> {
        let response = self.post(request).await;
        let was_closed = response.as_ref().is_err_and(|error| error.kind() == CLOSED_WITHOUT_RESPONSE);
        let answer = self.decode(response);
        let Some(login) = self.login.clone() else { return answer };

        // Some releases close the connection instead of asking for a token (etcd issues 15256 and 20332). The
        // member may also have executed the request and then died. So the request is not repeated, and the
        // token is kept unless a new one arrives.
        if was_closed {
            return self.log_in(&login).await.and(answer);
        }

        if !matches!(&answer, Err(Error::Unavailable(why)) if authentication::needs_token(why)) {
            return answer;
        }
        login.discard_token();
        self.log_in(&login).await?;
        let response = self.post(request).await;
        self.decode(response)
    }

    async fn log_in(&mut self, login: &Login) -> Result<(), Error> {
        let timeout = self.request_timeout.max(MIN_LOGIN_TIMEOUT);
        let (path, body) = tokio::time::timeout(timeout, login.request())
            .await
            .map_err(|_| Error::Unavailable("reading `cluster.etcd_password_file` timed out".to_owned()))??;

        let response = self.exchange(hyper::Request::post(path), body.into(), timeout).await;
        login.answered(&response.map_err(|error| Error::Unavailable(error.to_string()))?)
    }

    async fn post(&mut self, request: &Request) -> io::Result<Bytes> {
        let (path, body) = gateway::encode(&self.prefix, request);
        let mut post = hyper::Request::post(path);
        if let Some(token) = self.login.as_ref().and_then(|login| login.token()) {
            post = post.header(hyper::header::AUTHORIZATION, token);
        }
        self.exchange(post, body.into(), self.request_timeout).await
    }

    fn decode(&self, response: io::Result<Bytes>) -> Result<Response, Error> {
        gateway::decode(&self.prefix, &response.map_err(|error| Error::Unavailable(error.to_string()))?)
    }

    /// Sends the request that revokes the lease, trying each member until one responds.
    pub(crate) async fn resign(&mut self, request: &Request) {
        for _ in 0..self.members.len() {
            if self.send(request).await.is_ok() {
                return;
            }
        }
    }

    /// Returns warnings about members that are unreachable or cut off, members that are filling their quota, and expiring
    /// certificates.
    pub(crate) async fn warnings(&mut self) -> Vec<EtcdWarning> {
        let certificates = self.tls.iter().flat_map(Endpoint::warnings);
        let mut warnings: Vec<_> = certificates.map(|warning| EtcdWarning::Certificate { warning }).collect();

        for _ in 0..self.members.len() {
            let metrics =
                self.exchange(hyper::Request::get("/metrics"), Bytes::new(), self.request_timeout).await;
            let member = self.next_member();
            let metrics = match metrics {
                Ok(metrics) => String::from_utf8_lossy(&metrics).into_owned(),
                Err(error) => {
                    warnings.push(EtcdWarning::Unreachable { member, cause: error.to_string() });
                    continue;
                }
            };

            if gateway::lacks_leader(&metrics) {
                warnings.push(EtcdWarning::NoLeader { member: member.clone() });
            }
            if let Some(used) = gateway::quota_used(&metrics).filter(|used| *used >= QUOTA_WARNING_FRACTION) {
                warnings.push(EtcdWarning::Quota { member, percent: used * 100.0 });
            }
        }
        warnings
    }

    /// Switches to the next member, and returns the name of the previous one.
    fn next_member(&mut self) -> String {
        let Some((host, port)) = self.members.first().cloned() else { return String::new() };
        self.connection = None;
        self.members.rotate_left(1);
        format!("{host} port {port}")
    }

    async fn exchange(&mut self, request: Builder, body: Bytes, timeout: Duration) -> io::Result<Bytes> {
        let round_trip = async {
            let (host, port) = self.members.first().ok_or(io::ErrorKind::NotFound)?;
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => connect(host, *port, self.tls.as_ref()).await?,
            };
            let request = request.header("host", host).body(body).map_err(io::Error::other)?;
            // etcd's gateway reports errors in the body, so the status is not needed.
            let (_, bytes) = connection.fetch(request, MAX_RESPONSE_BYTES).await.map_err(fetch_error)?;
            self.connection = Some(connection);
            Ok(bytes)
        };
        tokio::time::timeout(timeout, round_trip).await?
    }
}

fn fetch_error(error: HttpError) -> io::Error {
    match error {
        HttpError::Request(_) => io::Error::new(CLOSED_WITHOUT_RESPONSE, io::Error::from(error)),
        _ => error.into(),
    }
}

async fn connect(host: &str, port: u16, tls: Option<&Endpoint>) -> io::Result<Connection> {
    let config = match tls {
        Some(tls) => Some(tls.foreign_client_config().await?),
        None => None,
    };
    let stream = connect_tcp(&*names::addresses(host, port).await?).await?;
    let Some(config) = config else { return Ok(Connection::start(stream).await?) };
    let name = host.to_owned().try_into().map_err(io::Error::other)?;
    Ok(Connection::start(connect_tls(stream, name, config).await?).await?)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{TcpListener, TcpStream};

    use coordinatool_ha_api::ids::ManagerRun;
    use coordinatool_ha_core::election;

    use super::*;

    /// Reads one request, and returns its header.
    fn read_request(stream: &TcpStream) -> String {
        let mut reader = BufReader::new(stream);
        let mut header = String::new();
        while reader.read_line(&mut header).unwrap() > "\r\n".len() {}

        let length = header.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        reader.read_exact(&mut vec![0; length.parse().unwrap()]).unwrap();
        header
    }

    #[tokio::test]
    async fn a_connection_that_closes_without_a_response_causes_a_login() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let members = vec![("127.0.0.1".to_owned(), listener.local_addr().unwrap().port())];
        let member = std::thread::spawn(move || {
            [None, Some(r#"{"token":"abc.1"}"#), None].map(|response| {
                let (mut stream, _) = listener.accept().unwrap();
                let header = read_request(&stream);
                if let Some(body) = response {
                    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                        .unwrap();
                }
                header
            })
        });

        let mut password = tempfile::NamedTempFile::new().unwrap();
        password.write_all(b"pw\n").unwrap();
        let user = EtcdUser { name: "ha".to_owned(), password_file: password.path().display().to_string() };
        let etcd = Etcd { members, certificate: None, lease: Duration::from_secs(600) };
        let mut client = Client::new("site", &etcd).unwrap().with_user(Some(user)).unwrap();
        for _ in 0..2 {
            assert!(client.send(&election::resign(ManagerRun(1))).await.is_err());
        }

        let [first, login, second] = member.join().unwrap();
        assert!(!first.contains("authorization"), "{first}");
        assert!(login.starts_with("POST /v3/auth/authenticate "), "{login}");
        assert!(second.contains("authorization: abc.1"), "{second}");
        assert!(client.login.unwrap().token().is_some(), "a failed login must keep the token");
    }
}
