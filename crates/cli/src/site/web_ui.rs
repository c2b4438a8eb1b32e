//! Gets the alerts of the web UI. Only it knows the state of Lustre's servers, planned work, and which alerts are muted.

use coordinatool_web_api::{AlertSource, SITE_PATH, SiteReport, Summary};
use hyper::StatusCode;
use serde::de::DeserializeOwned;

use super::Group;
use super::client::{Client, Endpoint, FetchError, Response};
use super::instance::{Envelope, Instance, Kind, State};

/// What a web UI has told about the site.
#[derive(Debug)]
pub(crate) enum WebVerdict {
    Full(Box<SiteReport>),
    /// At a site without certificates, the web UI names its alerts only to those who log in at `url`.
    Numbers {
        summary: Summary,
        url: String,
    },
    /// The web UI runs, but has not returned its alerts. The text gives the cause.
    Withheld(String),
}

impl WebVerdict {
    /// Returns whether the web UI has an alert that this group of instances is down.
    pub(crate) fn knows_outage_of(&self, group: &Group) -> bool {
        let Self::Full(report) = self else { return false };
        let sources = report.alerts.iter().filter_map(|alert| alert.source.as_ref());
        let mut outages = sources.filter(|source| source.id == AlertSource::id_of_outage());
        outages
            .any(|outage| group.instances.iter().any(|one| one.endpoint.address.to_string() == outage.name))
    }
}

/// Returns the state of each web UI, and the verdict of the first one that has any.
pub(super) async fn query_all(
    client: &Client,
    endpoints: Vec<Endpoint>,
) -> (Vec<Instance>, Option<WebVerdict>) {
    let (instances, verdicts): (Vec<_>, Vec<_>) = client.for_each(endpoints, query).await.into_iter().unzip();
    let verdicts = verdicts.into_iter().flatten();
    (instances, verdicts.min_by_key(|verdict| matches!(verdict, WebVerdict::Withheld(_))))
}

async fn query(client: Client, endpoint: Endpoint) -> (Instance, Option<WebVerdict>) {
    let mut instance = Instance::without_response(Kind::WebUi, endpoint);
    let response = match client.get(&instance.endpoint, Kind::WebUi.path()).await {
        Ok(response) => response,
        Err(error) => {
            instance.state = State::Unreachable(error.to_string());
            return (instance, None);
        }
    };
    instance.certificate_expiry = response.certificate_expiry;

    if response.status == StatusCode::UNAUTHORIZED {
        instance.state = State::Degraded("it is too old to report its alerts; upgrade it".to_owned());
        return (instance, None);
    }
    let verdict = verdict(&client, &instance.endpoint, &response).await.unwrap_or_else(|error| {
        let name = &instance.endpoint.name;
        WebVerdict::Withheld(format!(
            "cannot read the alerts of the web UI on {name}: {error}; this needs a certificate with the role viewer or admin"
        ))
    });
    (instance, Some(verdict))
}

/// `summary` is the response to the request without a certificate.
async fn verdict(client: &Client, endpoint: &Endpoint, summary: &Response) -> Result<WebVerdict, FetchError> {
    match summary.status {
        StatusCode::FORBIDDEN => {
            parse(&client.get(&endpoint.with_certificate(), SITE_PATH).await?).map(WebVerdict::Full)
        }
        _ => Ok(WebVerdict::Numbers {
            summary: parse(summary)?,
            url: format!("https://{}/", endpoint.address),
        }),
    }
}

fn parse<T: DeserializeOwned>(response: &Response) -> Result<T, FetchError> {
    Ok(serde_json::from_slice::<Envelope<T>>(response.successful_body()?)?.response)
}
