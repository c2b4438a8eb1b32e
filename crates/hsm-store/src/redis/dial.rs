//! Opens a connection to one server, logs in, and finds out which kind of server it is.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use redis::io::tcp::TcpSettings;
use redis::{Client, Connection, ConnectionAddr, InfoDict, IntoConnectionInfo, RedisConnectionInfo};

use super::address::Address;
use super::connect_error::ConnectError;
use super::error::RedisError;
use super::exchange::run_command;
use super::tls::TlsFiles;

/// The credentials for a server. Without a password, the connection does not log in.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Login {
    /// ACL user, if any.
    pub user: Option<String>,
    pub password: Option<String>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).field("password", &self.password.is_some()).finish()
    }
}

/// The kind of a server, according to `INFO`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServerKind {
    Master,
    Replica,
    Sentinel,
    ClusterNode,
    /// The user may not run `INFO`.
    Unknown,
}

impl ServerKind {
    fn of(info: &InfoDict) -> Self {
        // Valkey calls the field `server_mode`.
        let mode: Option<String> = info.get("redis_mode").or_else(|| info.get("server_mode"));
        let role: Option<String> = info.get("role");
        match (mode.as_deref(), role.as_deref()) {
            (Some("sentinel"), _) => Self::Sentinel,
            (Some("cluster"), _) => Self::ClusterNode,
            (_, Some("master")) => Self::Master,
            (_, Some("slave")) => Self::Replica,
            _ => Self::Unknown,
        }
    }
}

/// The parameters of one connection attempt.
pub(super) struct Dial<'a> {
    pub address: &'a Address,
    pub login: &'a Login,
    /// The prefix of the configuration keys that set `login`. Error messages use it to name these keys.
    pub key_prefix: &'static str,
    pub tls: Option<&'a TlsFiles>,
    /// The timeout of each connect, read and write. It also applies to later uses of the connection.
    pub timeout: Duration,
}

impl Dial<'_> {
    pub(super) fn open(&self) -> Result<(Connection, ServerKind), ConnectError> {
        let mut connection = self.connect()?;
        if let Some(password) = &self.login.password {
            self.log_in(&mut connection, password)?;
        }
        let kind = self.query_kind(&mut connection)?;
        Ok((connection, kind))
    }

    /// Logs in. The `redis` crate can log in by itself, but then it discards the server's reason for a
    /// rejection.
    fn log_in(&self, connection: &mut Connection, password: &str) -> Result<(), ConnectError> {
        match run_command(connection, redis::cmd("AUTH").arg(&self.login.user).arg(password)) {
            Ok(()) => Ok(()),
            Err(error) if error.is_io_error() || error.code() == Some("DENIED") => Err(self.explain(error)),
            Err(error) => {
                // A server that does not know `AUTH` quotes the arguments in its error reply. Remove the
                // arguments, because they include the password.
                let reply = error.to_string();
                let reply = reply.split(", with args").next().unwrap_or_default().to_owned();
                Err(ConnectError::LoginRejected { reply, prefix: self.key_prefix })
            }
        }
    }

    fn query_kind(&self, connection: &mut Connection) -> Result<ServerKind, ConnectError> {
        match run_command(connection, &redis::cmd("INFO")) {
            Ok(info) => Ok(ServerKind::of(&info)),
            Err(error) if error.code() == Some("NOAUTH") => {
                Err(ConnectError::PasswordRequired { reply: error.to_string(), prefix: self.key_prefix })
            }
            Err(error) if error.is_io_error() || error.code() == Some("DENIED") => Err(self.explain(error)),
            Err(_) => Ok(ServerKind::Unknown),
        }
    }

    fn connect(&self) -> Result<Connection, ConnectError> {
        let mut result = Err(io::Error::other(format!("{} resolves to no address", self.address)).into());
        for target in self.targets()? {
            let client = self.client(target)?;
            result = self.connect_client(&client).map_err(|error| RedisError::from(error).into());
            if result.is_ok() {
                break;
            }
        }
        result
    }

    fn connect_client(&self, client: &Client) -> redis::RedisResult<Connection> {
        let connection = client.get_connection_with_timeout(self.timeout)?;
        connection.set_read_timeout(Some(self.timeout))?;
        connection.set_write_timeout(Some(self.timeout))?;
        Ok(connection)
    }

    /// Returns the addresses to try in turn.
    fn targets(&self) -> Result<Vec<ConnectionAddr>, ConnectError> {
        Ok(match (self.address, self.tls) {
            (Address::Unix(path), None) => vec![ConnectionAddr::Unix(path.clone())],
            (Address::Unix(_), Some(_)) => return Err(ConnectError::TlsOnUnixSocket),
            // The certificate is checked against the host name, so the `redis` crate must get the name and
            // resolve it itself.
            (Address::Tcp { host, port }, Some(_)) => {
                let host = host.clone();
                vec![ConnectionAddr::TcpTls { host, port: *port, insecure: false, tls_params: None }]
            }
            (Address::Tcp { host, port }, None) => {
                resolve(host, *port)?.into_iter().map(tcp_target).collect()
            }
        })
    }

    fn client(&self, target: ConnectionAddr) -> Result<Client, ConnectError> {
        // With a linger time of zero, closing the connection discards unsent commands. Otherwise these old
        // commands could reach the server after the commands of the next connection.
        let tcp = TcpSettings::default().set_nodelay(true).set_linger_time(Duration::ZERO);
        let settings = RedisConnectionInfo::default().set_skip_set_lib_name();
        let info = target.into_connection_info().map_err(RedisError::from)?;
        let info = info.set_tcp_settings(tcp).set_redis_settings(settings);
        let client = match self.tls {
            Some(files) => Client::build_with_tls(info, files.load()?),
            None => Client::open(info),
        };
        Ok(client.map_err(RedisError::from)?)
    }

    /// Explains why the first command on a connection failed. The TLS handshake takes place during that
    /// command.
    fn explain(&self, error: RedisError) -> ConnectError {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        let RedisError::Io(error) = error else { return error.into() };
        let closed = matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof);
        if self.tls.is_none() {
            let is_tcp = matches!(self.address, Address::Tcp { .. });
            return if closed && is_tcp { ConnectError::TlsExpected } else { error.into() };
        }
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(tls @ rustls::Error::InvalidCertificate(_)) => ConnectError::ServerCertificate(tls.clone()),
            Some(rustls::Error::AlertReceived(_)) => ConnectError::ClientCertificate(error),
            None if closed => ConnectError::ClientCertificate(error),
            _ => ConnectError::TlsHandshake(error),
        }
    }
}

/// Resolves a host. `localhost` falls back to the loopback address if the resolver fails (RFC 6761, section
/// 6.3).
fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match (host, port).to_socket_addrs() {
        Err(_) if host.eq_ignore_ascii_case("localhost") => Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]),
        found => Ok(found?.collect()),
    }
}

fn tcp_target(address: SocketAddr) -> ConnectionAddr {
    let host = match address {
        // Linux connects a wildcard address to the loopback address, but the `redis` crate rejects a wildcard
        // address.
        SocketAddr::V4(v4) if v4.ip().is_unspecified() => Ipv4Addr::LOCALHOST.to_string(),
        SocketAddr::V6(v6) if v6.ip().is_unspecified() => Ipv6Addr::LOCALHOST.to_string(),
        SocketAddr::V6(v6) if v6.scope_id() != 0 => format!("{}%{}", v6.ip(), v6.scope_id()),
        _ => address.ip().to_string(),
    };
    ConnectionAddr::Tcp(host, address.port())
}
