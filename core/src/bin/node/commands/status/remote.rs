//! The cluster as a client sees it. One node names the members, and each member is asked for its
//! status. A node that cannot be reached from here counts as silent.

use super::view::View;
use super::{Report, findings};
use crate::client::{Channel, Endpoint, log_in};
use crate::exit::{Context, Exit, Failure};
use http::HeaderValue;
use quorate::etcd_error::EtcdError;
use quorate::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate::proto::etcdserverpb::{
    AuthenticateRequest, Member, MemberListRequest, StatusRequest, StatusResponse,
};
use std::time::Duration;

/// A node that takes longer counts as silent. Connection and call take three round trips.
const RESPONSE_LIMIT: Duration = Duration::from_secs(3);

pub(super) async fn ask(
    endpoints: &[String],
    user: Option<&AuthenticateRequest>,
) -> Result<Report, Failure> {
    let parsed = endpoints.iter().map(|typed| Endpoint::parse(typed));
    let (endpoints, errors): (Vec<_>, Vec<_>) = parsed.partition(Result::is_ok);
    let errors: Vec<String> = errors.into_iter().filter_map(Result::err).collect();
    if !errors.is_empty() {
        return Err(Failure::usage(&errors));
    }
    let endpoints: Vec<Endpoint> = endpoints.into_iter().flatten().collect();
    let view = look(&endpoints, user).await?;
    let refusal = view.survives.is_none().then(|| {
        Failure::new(
            Exit::NotWritable,
            "too few voters answer: nothing can be written",
        )
    });
    let alarm = || Failure::new(Exit::NotWritable, "an alarm is raised");
    let refusal = refusal.or_else(|| view.has_alarm().then(alarm));
    let mut report = Report {
        text: view.table(),
        json: view.json(),
        refusal,
    };
    findings::add(&mut report, &endpoints).await;
    Ok(report)
}

async fn look(endpoints: &[Endpoint], user: Option<&AuthenticateRequest>) -> Result<View, Failure> {
    let mut last = Failure::new(Exit::Usage, "no endpoint is given");
    for endpoint in endpoints {
        match members(endpoint, user).await {
            Ok((members, token)) => {
                let mut responses = Vec::with_capacity(members.len());
                for member in members {
                    let response = status_of(&member, token.as_ref()).await;
                    responses.push((member, response));
                }
                return Ok(View::new(&responses));
            }
            Err(failure) => last = failure,
        }
    }
    Err(last)
}

/// The members as `endpoint` names them, and the user's token.
async fn members(
    endpoint: &Endpoint,
    user: Option<&AuthenticateRequest>,
) -> Result<(Vec<Member>, Option<HeaderValue>), Failure> {
    let what = format!("asking {endpoint} for the members");
    let channel = Channel::connect(endpoint).await?;
    let token = match user {
        Some(user) => log_in(&channel, user.clone()).await?,
        None => None,
    };
    let channel = channel.with_token(token.clone());
    let mut cluster = ClusterClient::with_origin(channel.clone(), channel.origin());
    // Serializable, so that a cluster without a quorum can respond.
    let request = cluster.member_list(MemberListRequest {
        linearizable: false,
    });
    let response = tokio::time::timeout(RESPONSE_LIMIT, request)
        .await
        .context(Exit::Unreachable, &what)?;
    match response {
        Ok(response) => Ok((response.into_inner().members, token)),
        Err(status) if status.message() == EtcdError::UserEmpty.text() => {
            Err("authentication is on: give --user NAME:PASSWORD").context(Exit::Refused, &what)
        }
        Err(status) => Err(status).context(Exit::Unreachable, &what),
    }
}

/// The member's status, from the first of its addresses that responds.
async fn status_of(member: &Member, token: Option<&HeaderValue>) -> Option<StatusResponse> {
    for url in &member.client_ur_ls {
        let response = async {
            let channel = Channel::connect(&Endpoint::parse(url).ok()?).await.ok()?;
            let channel = channel.with_token(token.cloned());
            let response = channel.maintenance().status(StatusRequest {}).await.ok()?;
            Some(response.into_inner())
        };
        if let Ok(Some(response)) = tokio::time::timeout(RESPONSE_LIMIT, response).await {
            return Some(response);
        }
    }
    None
}
