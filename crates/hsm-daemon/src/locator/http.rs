//! Queries a locator over HTTP.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, Uri, header};
use coordinatool_http_client::{Connection, connect_tcp, read_body};

const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// POSTs a JSON body and returns the response body. This blocks, so call it on a worker thread.
pub fn post(url: &str, body: Vec<u8>, timeout: Duration) -> io::Result<Vec<u8>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let response_body = runtime.block_on(async { tokio::time::timeout(timeout, exchange(url, body)).await });
    response_body.map_err(|_| io::ErrorKind::TimedOut)?
}

async fn exchange(url: &str, body: Vec<u8>) -> io::Result<Vec<u8>> {
    let uri: Uri = url.parse().map_err(io::Error::other)?;
    let authority = uri.authority().ok_or_else(|| io::Error::other("the URL has no host"))?;
    let host = authority.host().trim_matches(['[', ']']);
    let stream = connect_tcp((host, authority.port_u16().unwrap_or(80))).await?;
    let connection = Connection::start(stream).await.map_err(io::Error::other)?;

    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::builder()
        .method(Method::POST)
        .uri(path)
        .header(header::HOST, authority.as_str())
        .header(header::CONTENT_TYPE, "application/json")
        .body(Body::from(body))
        .map_err(io::Error::other)?;

    let response = connection.send(request).await.map_err(io::Error::other)?;
    let status = response.status();
    let response_body = read_body(response.into_body(), MAX_RESPONSE_BYTES).await?;
    if !status.is_success() {
        return Err(io::Error::other(format!("the server responded with HTTP status {status}")));
    }
    Ok(response_body.to_vec())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// Starts a server that responds to one request with `response_body`. Returns its URL and a thread that
    /// yields the request.
    fn serve(response_body: &'static str) -> (String, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/locate?x=1", listener.local_addr().unwrap());
        let thread = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut seen = Vec::new();
            let mut part = [0; 4096];
            while !seen.ends_with(b"BODY") {
                let len = stream.read(&mut part).unwrap();
                if len == 0 {
                    break;
                }
                seen.extend_from_slice(&part[..len]);
            }
            stream.write_all(response_body.as_bytes()).unwrap();
            String::from_utf8(seen).unwrap()
        });
        (url, thread)
    }

    #[test]
    fn a_question_is_posted() {
        let (url, server) = serve("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}");
        assert_eq!(post(&url, b"BODY".to_vec(), Duration::from_secs(60)).unwrap(), b"{}");
        let seen = server.join().unwrap();
        assert!(seen.starts_with("POST /locate?x=1 HTTP/1.1\r\n"), "{seen}");
        assert!(seen.to_ascii_lowercase().contains("content-type: application/json"), "{seen}");
    }

    #[test]
    fn error_status_timeout_and_bad_url_are_errors() {
        let (url, _) = serve("HTTP/1.1 500 No\r\nContent-Length: 0\r\n\r\n");
        let error = post(&url, b"BODY".to_vec(), Duration::from_secs(60)).unwrap_err();
        assert!(error.to_string().contains("500"), "{error}");
        // The kernel completes the connection, but the server never accepts it or responds.
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let error = post(&url, Vec::new(), Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(post("http://", Vec::new(), Duration::from_secs(1)).is_err());
    }
}
