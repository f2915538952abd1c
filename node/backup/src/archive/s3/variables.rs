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
        Ok(variables)
    }

    /// Parses the lines `NAME=value` of a `[section]`. The first lines have the empty section.
    pub(super) fn parse(text: &str, section: &str) -> Self {
        let (mut current, mut found) = ("", BTreeMap::new());
        for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
            if let Some(title) = line.strip_prefix('[') {
                current = title.split(']').next().unwrap_or_default().trim();
            } else if let Some((name, value)) = line.trim_start_matches("export ").split_once('=')
                && current == section
            {
                let value = value.trim();
                let unquoted = ['"', '\'']
                    .into_iter()
                    .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
                found.insert(name.trim().to_uppercase(), unquoted.unwrap_or(value));
            }
        }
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
const NAMES: [&str; 13] = [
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
