//! The variables that name the server and the credentials of a bucket.

use std::collections::BTreeMap;
use std::path::{self, Path, PathBuf};
use std::{env, fmt, io};

use meshwork_base::platform;
use rusty_s3::{Bucket, UrlStyle};

use crate::archive::storage::read_regular;
use crate::error::{BackupError, FailureKind};

/// The variables of a bucket, from the environment or from the file of a data folder.
#[derive(Default)]
pub struct BucketVariables(BTreeMap<&'static str, String>);

impl BucketVariables {
    /// The name of the file in the data folder.
    pub const FILE: &str = "bucket.env";

    /// Reads the environment of this process.
    pub fn of_environment() -> Self {
        Self::collect(|name| env::var(name).ok())
    }

    /// Returns the value of a variable, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Whether the variables have a key, or name a source of keys.
    pub fn has_credentials(&self) -> bool {
        let has = |name| self.0.contains_key(name);
        has(KEY) && has(SECRET) || [ROLE, PROFILE, PROFILES_FILE].into_iter().any(has)
    }

    /// Writes the file of a data folder, with absolute paths. Only its owner may read the file.
    ///
    /// # Errors
    /// The file exists, or cannot be written.
    pub fn save(&self, folder: &Path) -> io::Result<()> {
        let mut text = String::new();
        for (name, value) in &self.0 {
            text += &match name.ends_with("_FILE") {
                true => format!("{name}={}\n", path::absolute(value)?.display()),
                false => format!("{name}={value}\n"),
            };
        }
        platform::write_new(&folder.join(Self::FILE), text.as_bytes())
    }

    /// Reads the variables that apply. An environment with credentials ignores the file, because
    /// it can belong to another server.
    pub(super) fn read(folder: Option<&Path>) -> Result<Self, BackupError> {
        let mut variables = Self::of_environment();
        if let Some(file) = folder.map(|it| it.join(Self::FILE))
            && !variables.has_credentials()
            && file.exists()
        {
            variables.0.extend(Self::parse(&read_text(&file)?, "").0);
        }

        let usual = || env::home_dir().unwrap_or_default().join(".aws/config");
        let config = variables.get(CONFIG_FILE).map_or_else(usual, PathBuf::from);
        if variables.uses_profile() && config.exists() {
            variables.add_profile(&read_text(&config)?);
        }
        Ok(variables)
    }

    fn uses_profile(&self) -> bool {
        self.has_credentials() && self.get(KEY).is_none() && self.get(ROLE).is_none()
    }

    /// Takes the region and the server from the profile, unless variables name them. The key of
    /// another provider must not sign requests to Amazon.
    fn add_profile(&mut self, config: &str) {
        let title = match self.get(PROFILE) {
            None | Some("default") => "default".to_owned(),
            Some(name) => format!("profile {name}"),
        };
        let mut settings = entries(config, &title);
        if let Some(name) = settings.get("SERVICES") {
            settings.extend(entries(config, &format!("services {name}")));
        }

        let endpoint = settings
            .get("S3.ENDPOINT_URL")
            .or(settings.get("ENDPOINT_URL"));
        for (names, value) in [(REGIONS, settings.get("REGION")), (ENDPOINTS, endpoint)] {
            if let Some(value) = value
                && names.iter().all(|name| self.get(name).is_none())
            {
                self.0.insert(names[0], (*value).to_owned());
            }
        }
    }

    /// Parses the lines `NAME=value` of a `[section]`. The first lines have the empty section.
    pub(super) fn parse(text: &str, section: &str) -> Self {
        let found = entries(text, section);
        Self::collect(|name| found.get(name).map(|it| (*it).to_owned()))
    }

    fn collect(value: impl Fn(&str) -> Option<String>) -> Self {
        let found = NAMES
            .into_iter()
            .filter_map(|name| Some((name, value(name)?.trim().to_owned())));
        Self(found.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(super) fn region(&self) -> &str {
        REGIONS
            .iter()
            .find_map(|name| self.get(name))
            .unwrap_or("us-east-1")
    }

    pub(super) fn trusted(&self) -> Option<PathBuf> {
        self.get(TRUSTED).map(PathBuf::from)
    }

    /// Returns the address of a bucket.
    pub(super) fn bucket(&self, name: &str) -> Result<Bucket, BackupError> {
        let usage = |message| BackupError::new(FailureKind::Usage, message);
        let endpoint = ENDPOINTS.iter().find_map(|name| self.get(name));
        let style = match (self.get(STYLE), endpoint) {
            (Some("virtual"), _) => UrlStyle::VirtualHost,
            // Alibaba and Tencent refuse the path style.
            (None, Some(url)) if url.contains(".aliyuncs.com") || url.contains(".myqcloud.com") => {
                UrlStyle::VirtualHost
            }
            // Amazon's certificates do not cover the host names of buckets with dots.
            (None, None) if !name.contains('.') => UrlStyle::VirtualHost,
            (None | Some("path"), _) => UrlStyle::Path,
            (Some(_), _) => return Err(usage("set MESHWORK_BUCKET_STYLE to `path` or `virtual`")),
        };
        let region = self.region().to_owned();
        let amazon = format!("https://s3.{region}.amazonaws.com");
        let url = endpoint.unwrap_or(&amazon).parse().ok();
        url.and_then(|url| Bucket::new(url, style, name.to_owned(), region).ok()).ok_or_else(|| {
            usage("the address of the bucket is not valid: check its name, and write AWS_ENDPOINT_URL like https://s3.example:9000")
        })
    }
}

impl fmt::Debug for BucketVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Returns the settings of a section, by their names in capitals. An indented setting below `s3 =`
/// gets the name `S3.NAME`.
fn entries<'a>(text: &'a str, section: &str) -> BTreeMap<String, &'a str> {
    let mut found = BTreeMap::new();
    let mut current = "";
    let mut parent = None;

    for line in text.trim_start_matches('\u{feff}').lines() {
        let content = line.trim().trim_start_matches("export ");
        if let Some(title) = content.strip_prefix('[') {
            current = title.split(']').next().unwrap_or_default().trim();
            parent = None;
        } else if let Some((name, value)) = content.split_once('=')
            && current == section
        {
            let name = name.trim().to_uppercase();
            let value = plain_value(value);
            match parent.as_ref().filter(|_| line.starts_with([' ', '\t'])) {
                Some(parent) => found.insert(format!("{parent}.{name}"), value),
                None => {
                    parent = (value.is_empty() && !section.is_empty()).then(|| name.clone());
                    found.insert(name, value)
                }
            };
        }
    }
    found
}

/// Removes the quotes of a value, and a comment behind it. As in a shell, a `#` within a word stays.
fn plain_value(text: &str) -> &str {
    let quoted = ['"', '\''].into_iter().find_map(|quote| {
        let (value, _) = text.trim_start().strip_prefix(quote)?.split_once(quote)?;
        Some(value)
    });
    let comment = [" #", "\t#"].iter().filter_map(|it| text.find(it)).min();
    quoted.unwrap_or_else(|| text.split_at(comment.unwrap_or(text.len())).0.trim())
}

/// Reads a small file with credentials.
pub(super) fn read_text(path: &Path) -> Result<String, BackupError> {
    let text =
        read_regular(path, 1 << 20).and_then(|it| String::from_utf8(it).map_err(io::Error::other));
    text.map_err(|error| {
        BackupError::new(
            FailureKind::Usage,
            format!("{} cannot be read: {error}", path.display()),
        )
    })
}

pub(super) const KEY: &str = "AWS_ACCESS_KEY_ID";
pub(super) const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
pub(super) const TOKEN: &str = "AWS_SESSION_TOKEN";
pub(super) const PROFILE: &str = "AWS_PROFILE";
pub(super) const PROFILES_FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
pub(super) const ROLE: &str = "MESHWORK_BUCKET_ROLE";
pub(super) const METADATA: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
const STYLE: &str = "MESHWORK_BUCKET_STYLE";
const TRUSTED: &str = "SSL_CERT_FILE";
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
const ENDPOINTS: [&str; 2] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];
const CONFIG_FILE: &str = "AWS_CONFIG_FILE";
const NAMES: [&str; 14] = [
    CONFIG_FILE,
    KEY,
    SECRET,
    TOKEN,
    PROFILE,
    PROFILES_FILE,
    ROLE,
    METADATA,
    STYLE,
    TRUSTED,
    REGIONS[0],
    REGIONS[1],
    ENDPOINTS[0],
    ENDPOINTS[1],
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_names_the_region_and_the_server_unless_variables_do() {
        let config = "[default]\nregion = us-west-2\n[profile nas]\nregion = home # attic\nservices = own\n\
            [services own]\ns3 =\n  endpoint_url = https://nas.example\nsts =\n  endpoint_url = https://other";
        for (text, region, address) in [
            ("AWS_PROFILE=nas", "home", "https://nas.example/b/"),
            (
                "AWS_PROFILE=nas\nAWS_REGION='eu' # Ireland",
                "eu",
                "https://nas.example/b/",
            ),
            (
                "AWS_PROFILE=default",
                "us-west-2",
                "https://b.s3.us-west-2.amazonaws.com/",
            ),
        ] {
            let mut variables = BucketVariables::parse(text, "");
            variables.add_profile(config);
            assert_eq!(variables.region(), region);
            assert_eq!(variables.bucket("b").unwrap().base_url().as_str(), address);
        }
    }

    #[test]
    fn the_server_and_the_style_decide_the_address() {
        for (text, address) in [
            ("# AWS_REGION=no", "https://b.s3.us-east-1.amazonaws.com/"),
            (
                "\u{feff}export AWS_ENDPOINT_URL='https://nas.example'\r\n",
                "https://nas.example/b/",
            ),
            (
                "AWS_ENDPOINT_URL=https://oss.aliyuncs.com",
                "https://b.oss.aliyuncs.com/",
            ),
            (
                "AWS_ENDPOINT_URL=https://nas.example\nMESHWORK_BUCKET_STYLE=virtual",
                "https://b.nas.example/",
            ),
        ] {
            let bucket = BucketVariables::parse(text, "").bucket("b").unwrap();
            assert_eq!(bucket.base_url().as_str(), address);
        }
    }
}
