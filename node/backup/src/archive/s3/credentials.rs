//! The sources of the key of a bucket: variables, a profile, or a role.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use rusty_s3::Credentials;
use ureq::http::Response;
use ureq::{Agent, Body};

use super::variables::{
    BucketVariables, KEY, METADATA, PROFILE, PROFILES_FILE, ROLE, SECRET, TOKEN, read_text,
};
use super::xml::element;
use crate::error::{BackupError, FailureKind};
use crate::web_agent::web_agent;

type RoleResult<T> = Result<T, Box<dyn Error>>;

/// Returns the current key. It contacts a server only if the variables choose a role.
pub(super) fn current(variables: &BucketVariables) -> Result<Credentials, BackupError> {
    let usage = |message: &str| BackupError::new(FailureKind::Usage, message);
    let fetched = match variables.get(ROLE) {
        Some("instance") => of_instance(variables),
        Some("container") => of_container(variables),
        Some("web-identity") => of_web_identity(variables),
        Some(_) => {
            return Err(usage(
                "set MESHWORK_BUCKET_ROLE to `instance`, `container` or `web-identity`",
            ));
        }
        None if variables.has_credentials() => {
            return given(variables).map_or_else(|| of_profile(variables), Ok);
        }
        None => {
            return Err(usage(
                "a bucket needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in the environment or in \
             the file bucket.env of the data folder (docs/buckets.md)",
            ));
        }
    };
    fetched.map_err(|error| {
        let message = format!("the role for the bucket gives no key: {error} (check {ROLE})");
        BackupError::new(FailureKind::Unavailable, message)
    })
}

fn given(variables: &BucketVariables) -> Option<Credentials> {
    complete([KEY, SECRET, TOKEN].map(|name| variables.get(name).unwrap_or_default())).ok()
}

fn of_profile(variables: &BucketVariables) -> Result<Credentials, BackupError> {
    let usual = || env::home_dir().unwrap_or_default().join(".aws/credentials");
    let file = variables
        .get(PROFILES_FILE)
        .map_or_else(usual, PathBuf::from);
    let profile = variables.get(PROFILE).unwrap_or("default");
    given(&BucketVariables::parse(&read_text(&file)?, profile)).ok_or_else(|| {
        let message = format!(
            "{} has no key under [{profile}]: check {PROFILE}",
            file.display()
        );
        BackupError::new(FailureKind::Usage, message)
    })
}

/// Asks the metadata service of EC2, in version 2.
fn of_instance(variables: &BucketVariables) -> RoleResult<Credentials> {
    let server = variables
        .get(METADATA)
        .unwrap_or("http://169.254.169.254")
        .trim_end_matches('/');
    let agent = agent(server, variables);
    let request = agent.put(format!("{server}/latest/api/token"));
    let token = text(
        request
            .header("x-aws-ec2-metadata-token-ttl-seconds", "60")
            .send_empty()?,
    )?;
    let get = |role: &str| {
        let request = agent.get(format!(
            "{server}/latest/meta-data/iam/security-credentials/{role}"
        ));
        text(request.header("x-aws-ec2-metadata-token", &token).call()?)
    };
    of_json(&get(&get("")?)?)
}

/// Asks the agent of ECS, or of EKS Pod Identity.
fn of_container(variables: &BucketVariables) -> RoleResult<Credentials> {
    let url = match of_platform("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        Ok(path) => format!("http://169.254.170.2{path}"),
        Err(_) => of_platform("AWS_CONTAINER_CREDENTIALS_FULL_URI")?,
    };
    let mut request = agent(&url, variables).get(&url);
    if let Ok(file) = of_platform("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
        request = request.header("authorization", token_in(&file)?);
    } else if let Ok(token) = of_platform("AWS_CONTAINER_AUTHORIZATION_TOKEN") {
        request = request.header("authorization", token);
    }
    of_json(&text(request.call()?)?)
}

/// Exchanges the token of a Kubernetes service account at STS.
fn of_web_identity(variables: &BucketVariables) -> RoleResult<Credentials> {
    let amazon = format!("https://sts.{}.amazonaws.com", variables.region());
    let url = of_platform("AWS_ENDPOINT_URL_STS").unwrap_or(amazon);
    let token = token_in(&of_platform("AWS_WEB_IDENTITY_TOKEN_FILE")?)?;
    let answer = text(agent(&url, variables).post(&url).send_form([
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleSessionName", "meshwork"),
        ("RoleArn", of_platform("AWS_ROLE_ARN")?.as_str()),
        ("WebIdentityToken", token.as_str()),
    ])?)?;
    complete(["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| element(&answer, name)))
}

/// Reads a variable that a container platform sets. A file must not set it, because the file could
/// then make an administrator's command send any other file away as a token.
fn of_platform(name: &str) -> RoleResult<String> {
    let value = env::var(name).ok().filter(|it| !it.is_empty());
    Ok(value.ok_or_else(|| format!("the environment lacks {name}"))?)
}

fn token_in(file: &str) -> RoleResult<String> {
    Ok(read_text(file.as_ref())
        .map_err(|it| it.message)?
        .trim()
        .to_owned())
}

fn agent(url: &str, variables: &BucketVariables) -> Agent {
    let config = Agent::config_builder()
        .max_redirects(0)
        .timeout_global(Some(Duration::from_secs(10)));
    web_agent(url, config, variables.trusted())
}

fn text(mut answer: Response<Body>) -> RoleResult<String> {
    let text = answer.body_mut().read_to_string()?;
    match answer.status() {
        status if status.is_success() => Ok(text.trim().to_owned()),
        status => Err(format!("{status} {}", element(&text, "Message"))
            .trim_end()
            .into()),
    }
}

fn of_json(text: &str) -> RoleResult<Credentials> {
    let answer: serde_json::Value = serde_json::from_str(text)?;
    let field = |name: &str| {
        answer
            .get(name)
            .and_then(|it| it.as_str())
            .unwrap_or_default()
    };
    complete(["AccessKeyId", "SecretAccessKey", "Token"].map(field))
}

fn complete(parts: [&str; 3]) -> RoleResult<Credentials> {
    match parts {
        ["", ..] | [_, "", _] => Err("the answer is incomplete".into()),
        [key, secret, ""] => Ok(Credentials::new(key, secret)),
        [key, secret, token] => Ok(Credentials::new_with_token(key, secret, token)),
    }
}
