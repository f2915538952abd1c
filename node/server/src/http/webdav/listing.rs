//! `PROPFIND`: the properties of a file, or of a folder and its members.

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::stream;

use super::client::{DavClient, DavTarget};
use super::members::FolderMembers;
use super::place::DavPlace;
use super::properties::{DavItem, Describer, WantedProperties};
use super::xml::{self, DECLARATION, MULTISTATUS, MULTISTATUS_END};
use super::{DavRefusal, DavResult, short_body, text_of};
use crate::failure::DoorFailure;
use crate::http::headers::DEPTH;

/// The rest of the description of a folder.
struct FolderListing {
    members: FolderMembers,
    describer: Describer,
    is_over: bool,
}

/// An answer of up to this length is sent as a whole. A longer one is sent while the members are
/// read.
const WHOLE_BYTES_MAX: usize = 256 << 10;

pub(super) async fn find(
    client: &DavClient,
    place: &DavPlace,
    headers: &HeaderMap,
    body: Body,
) -> DavResult {
    let wanted = short_body(body, xml::BODY_BYTES_MAX).await?;
    let wanted = WantedProperties::of_body(&text_of(wanted)?)?;
    client.check_sight(place)?;
    let item = match client.find(place).await? {
        DavTarget::File(file) => DavItem::file(place.clone(), file),
        DavTarget::Folder => client.folder(place).await,
        DavTarget::Missing | DavTarget::Value => return Err(DoorFailure::not_found().into()),
    };
    let describer = Describer::new(client, wanted).await;
    let mut text = format!("{DECLARATION}{MULTISTATUS}");
    describer.describe(&item, &mut text);
    let has_depth = |wanted: &str| headers.get(DEPTH).is_some_and(|depth| depth == wanted);
    if !item.is_folder || has_depth("0") {
        text.push_str(MULTISTATUS_END);
        return Ok(xml::answer(StatusCode::MULTI_STATUS, text));
    }
    if !has_depth("1") {
        let condition = "<D:propfind-finite-depth/>";
        return Err(DavRefusal::condition(StatusCode::FORBIDDEN, condition));
    }
    let mut listing = FolderListing {
        members: FolderMembers::of(client, place).await?,
        describer,
        is_over: false,
    };
    while !listing.is_over && text.len() < WHOLE_BYTES_MAX {
        text += &listing.next().await?;
    }
    match listing.is_over {
        true => Ok(xml::answer(StatusCode::MULTI_STATUS, text)),
        false => Ok(listing.stream(text)),
    }
}

impl FolderListing {
    /// Returns the description of the next members.
    async fn next(&mut self) -> Result<String, DoorFailure> {
        let mut text = String::new();
        match self.members.next().await? {
            Some(members) => {
                let members = members.iter();
                members.for_each(|member| self.describer.describe(member, &mut text));
            }
            None => {
                self.is_over = true;
                text.push_str(MULTISTATUS_END);
            }
        }
        Ok(text)
    }

    /// Returns an answer that begins with a text. If a member cannot be read, the connection is
    /// closed, so that no client takes the list for complete.
    fn stream(self, begin: String) -> Response {
        let rest = stream::try_unfold((begin, self), |(text, mut listing)| async move {
            if !text.is_empty() {
                return Ok(Some((Bytes::from(text), (String::new(), listing))));
            }
            while !listing.is_over {
                let text = listing.next().await.map_err(|failure| failure.message)?;
                if !text.is_empty() {
                    return Ok(Some((Bytes::from(text), (String::new(), listing))));
                }
            }
            Ok::<_, String>(None)
        });
        let mut response = xml::answer(StatusCode::MULTI_STATUS, String::new());
        *response.body_mut() = Body::from_stream(rest);
        response
    }
}

impl DavClient {
    /// Returns a folder with the properties of its marker.
    async fn folder(&self, place: &DavPlace) -> DavItem {
        let marker = place.marker().ok().filter(|marker| self.may_read(marker));
        let marker = match marker {
            Some(marker) => self.entry(marker).read().await.ok().flatten(),
            None => None,
        };
        let marker = marker.map(|found| found.into_latest());
        DavItem::folder(place.clone(), marker)
    }
}
