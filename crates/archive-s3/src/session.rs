//! One connection with an async runtime of its own, which runs on the calling thread.
//!
//! File I/O, hashing and TLS of a transfer therefore stay on one thread and may block, and a hung Lustre call
//! cannot stall another request.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_archive::Control;
use coordinatool_base::duration::span;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredentialProvider};
use object_store::path::Path;
use object_store::{GetOptions, GetResult, ObjectStore, ObjectStoreExt, RetryConfig};
use rustls::ClientConfig;
use tokio::runtime::{Builder, Runtime};

use crate::failure::{AttemptResult, Failure};
use crate::settings::{Addressing, Settings};
use crate::transport::Transport;

const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn store_builder(settings: &Settings, transport: Transport) -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_bucket_name(&settings.bucket)
        .with_endpoint(&settings.endpoint)
        .with_virtual_hosted_style_request(settings.addressing == Addressing::VirtualHost)
        .with_region(&settings.region)
        .with_http_connector(transport)
        .with_disable_bulk_delete(true)
        // `Client` retries instead, because it also has to repeat streamed requests.
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
}

pub(crate) struct Session {
    pub store: AmazonS3,
    pub transport: Transport,
    runtime: Runtime,
    timeout: Duration,
}

impl Session {
    pub(crate) fn new(
        settings: &Settings,
        tls: &Arc<ClientConfig>,
        keys: &AwsCredentialProvider,
    ) -> AttemptResult<Self> {
        let transport = Transport::to_s3(settings, tls);
        let store = store_builder(settings, transport.clone()).with_credentials(Arc::clone(keys)).build()?;
        let runtime = Builder::new_current_thread().enable_all().build().map_err(Failure::transport)?;
        Ok(Self { store, transport, runtime, timeout: settings.timeout })
    }

    /// Runs `work` until it finishes, the request is cancelled, or no data has moved for the timeout.
    pub(crate) fn run<T>(
        &self,
        control: Option<&Control>,
        work: impl Future<Output = AttemptResult<T>>,
    ) -> AttemptResult<T> {
        let activity = &self.transport.activity;
        activity.record();
        let watchdog = async {
            while activity.idle_time() < self.timeout {
                control.map_or(Ok(()), Control::check)?;
                tokio::time::sleep(CANCEL_POLL_INTERVAL).await;
            }
            Err(Failure::transport(format!("the server did not respond for {}", span(self.timeout))))
        };
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                result = watchdog => result,
                result = work => result,
            }
        })
    }

    /// Returns the properties of an object.
    pub(crate) async fn head(&self, path: &Path) -> AttemptResult<GetResult> {
        let options = GetOptions { head: true, ..Default::default() };
        match self.store.get_opts(path, options).await.map_err(Failure::from) {
            // A response to HEAD has no error document, so repeat the request as a GET. The document
            // distinguishes a missing object from a missing bucket or a gateway's error. It also
            // distinguishes an expired token from denied access.
            Err(failure) if !failure.is_transient() => Ok(self.store.get(path).await?),
            result => result,
        }
    }

    /// Runs blocking work, whose duration does not count against the server's timeout.
    pub(crate) fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        let result = work();
        self.transport.activity.record();
        result
    }

    /// Closes the session at once. Dropping the session would wait for a DNS lookup that has timed out but is
    /// still running.
    pub(crate) fn close(self) {
        self.runtime.shutdown_background();
    }
}
