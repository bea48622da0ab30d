//! The user in whose name a command calls endpoints.

use crate::client::Channel;
use crate::exit::{Context, Exit, Failure};
use clap::Args;
use http::HeaderValue;
use quorate_base::etcd_error::EtcdError;
use quorate_base::proto::etcdserverpb::AuthenticateRequest;
use quorate_base::proto::etcdserverpb::auth_client::AuthClient;
use std::fmt;
use std::time::Duration;

/// The check of a password needs a quorum round and a slow hash.
const LOGIN_LIMIT: Duration = Duration::from_secs(10);

/// A user and a password, as `etcdctl` takes them.
#[derive(Clone, Args)]
pub struct Login {
    /// The user for --endpoints while authentication is on.
    #[arg(
        long,
        env = "QUORATE_USER",
        hide_env_values = true,
        value_name = "NAME[:PASSWORD]"
    )]
    user: Option<String>,
    /// The password of --user. The variable keeps it out of the list of processes.
    #[arg(long, env = "QUORATE_PASSWORD", hide_env_values = true)]
    password: Option<String>,
}

/// A password is never printed.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(..)")
    }
}

impl Login {
    /// The request that logs the user in. `None` without a user.
    ///
    /// # Errors
    /// When the user has no password.
    pub fn request(&self) -> Result<Option<AuthenticateRequest>, Failure> {
        let Some(user) = self.user.as_deref() else {
            return Ok(None);
        };
        let both = self.password.as_deref().map(|password| (user, password));
        let Some((name, password)) = both.or_else(|| user.split_once(':')) else {
            let advice = "--user needs a password: NAME:PASSWORD, --password or QUORATE_PASSWORD";
            return Err(Failure::new(Exit::Usage, advice));
        };
        Ok(Some(AuthenticateRequest {
            name: name.to_owned(),
            password: password.to_owned(),
        }))
    }
}

/// Gets a token that every member accepts. `None` if authentication is off.
///
/// # Errors
/// When the password is wrong, or the node reaches no quorum that could check it.
pub async fn log_in(
    channel: &Channel,
    request: AuthenticateRequest,
) -> Result<Option<HeaderValue>, Failure> {
    let what = format!("logging in as {}", request.name);
    let mut auth = AuthClient::with_origin(channel.clone(), channel.origin());
    let response = tokio::time::timeout(LOGIN_LIMIT, auth.authenticate(request)).await;
    match response.context(Exit::Unreachable, &what)? {
        Ok(response) => {
            let token = HeaderValue::try_from(response.into_inner().token);
            token.map(Some).context(Exit::Failed, &what)
        }
        Err(status) if status.message() == EtcdError::AuthNotEnabled.text() => Ok(None),
        Err(status) if status.message() == EtcdError::AuthFailed.text() => {
            Err(status.message()).context(Exit::Refused, &what)
        }
        Err(status) => Err(status.message()).context(Exit::Unreachable, &what),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_follows_the_first_colon_unless_it_is_given_by_itself() {
        let read = |user: &str, password: Option<&str>| {
            let login = Login {
                user: Some(user.to_owned()),
                password: password.map(str::to_owned),
            };
            let request = login.request().ok()??;
            Some(format!("{} {}", request.name, request.password))
        };
        assert_eq!(read("ann:a:b", None).as_deref(), Some("ann a:b"));
        assert_eq!(read("a:nn", Some("b")).as_deref(), Some("a:nn b"));
        assert_eq!(read("ann", None), None);
    }
}
