//! The table of routes.
//!
//! An entry has everything about a route: method, path, handler, class in the metrics, the right
//! that it requires, and its description in `openapi.json`. `MESHWORK_WRITE_DOCUMENTS=1 cargo test
//! --lib openapi` writes this file anew.
//!
//! The recipe "Add a route" in `docs/recipes.md` shows how to add a route.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;

use axum::extract::Request;
use axum::handler::Handler;
use axum::http::Method;
use axum::response::Response;

use super::Door;
#[cfg(test)]
use super::about::About;
use super::needs::RouteRight;
use super::tally::RouteClass;

mod data;
mod node;
mod pages;
mod projects;
#[cfg(feature = "query")]
mod query;
mod strong;
mod work;

/// A route of the API.
pub(super) struct ApiRoute {
    /// A route for `GET` also answers `HEAD`.
    pub(super) method: Method,
    /// The path, with the names of its parameters. `{namespace}/{name}` stands for a key, whose
    /// name may contain slashes.
    pub(super) path: &'static str,
    pub(super) answer: fn(Request, Door) -> Answering,
    pub(super) class: RouteClass,
    pub(super) right: RouteRight,
    /// The description, which only the test of `openapi.json` needs.
    #[cfg(test)]
    pub(super) about: fn() -> About,
}

/// A request that its handler answers.
pub(super) type Answering = Pin<Box<dyn Future<Output = Response> + Send>>;

/// Lets a handler answer a request.
fn answer<H, T>(handler: H, request: Request, door: Door) -> Answering
where
    H: Handler<T, Door, Future = Answering>,
{
    handler.call(request, door)
}

/// Defines the routes of a module.
///
/// The doc comment of an entry is the summary of the route and its description. Method, path,
/// handler, class and right follow, and the types and texts that `openapi.json` needs besides.
macro_rules! routes {
    ($(
        $(#[doc = $line:literal])+
        $method:ident $path:literal => $handler:expr, $class:ident, $right:expr, $about:expr;
    )+) => {
        pub(super) static ROUTES: &[super::ApiRoute] = &[$(
            super::ApiRoute {
                method: axum::http::Method::$method,
                path: $path,
                answer: |request, door| super::answer($handler, request, door),
                class: super::RouteClass::$class,
                right: $right,
                #[cfg(test)]
                about: || About {
                    docs: concat!($($line, "\n"),+),
                    ..$about
                },
            },
        )+];
    };
}
use routes;

/// Returns all routes of the API. The routes of keys are first, because most requests are for them.
pub(super) fn all() -> impl Iterator<Item = &'static ApiRoute> {
    let parts = [
        data::ROUTES,
        strong::ROUTES,
        work::ROUTES,
        #[cfg(feature = "query")]
        query::ROUTES,
        node::ROUTES,
        projects::ROUTES,
    ];
    parts.into_iter().flatten()
}

/// Returns the route of a request, and its path from the first parameter on. If the path has no
/// route for the method, this is another route of the path.
pub(super) fn find<'a>(method: &Method, path: &'a str) -> Option<(&'static ApiRoute, &'a str)> {
    let mut other = None;
    for route in all().chain(pages::ROUTES) {
        if let Some(place) = route.place(path) {
            if route.is_for(method) {
                return Some((route, place));
            }
            other = other.or(Some((route, place)));
        }
    }
    other
}

/// Returns the methods that a path supports, for the header field `Allow`.
pub(super) fn allowed(path: &str) -> String {
    let routes = all().chain(pages::ROUTES);
    let mut methods = BTreeSet::new();
    for route in routes.filter(|route| route.place(path).is_some()) {
        methods.insert(route.method.as_str());
        if route.method == Method::GET {
            methods.insert("HEAD");
        }
    }
    let methods: Vec<&str> = methods.into_iter().collect();
    methods.join(",")
}

impl ApiRoute {
    pub(super) fn is_for(&self, method: &Method) -> bool {
        self.method == *method
            || (self.method == Method::GET && *method == Method::HEAD)
            || matches!(self.right, RouteRight::Checked)
    }

    /// Whether only the API server for applications has this route.
    pub(super) const fn is_for_pages(&self) -> bool {
        matches!(
            self.class,
            RouteClass::Page | RouteClass::Socket | RouteClass::WebDav
        )
    }

    /// Returns a path from the first parameter on, or `None` if it is not a path of this route.
    pub(super) fn place<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((begin, parameters)) = self.path.split_once('{') else {
            return (path == self.path).then_some("");
        };
        let place = path.strip_prefix(begin)?;
        if let Some(end) = parameters.strip_prefix(KEY) {
            return place.strip_suffix(end);
        }
        let mut segments = place.split('/');
        let mut fits = |wanted: &str| {
            let segment = segments.next();
            segment.is_some_and(|segment| wanted.ends_with('}') || wanted == segment)
        };
        (parameters.split('/').all(&mut fits) && segments.next().is_none()).then_some(place)
    }

    /// Returns the parameters of a path, as they are written in it.
    pub(super) fn parameters<'a>(&self, place: &'a str) -> impl Iterator<Item = &'a str> {
        let wanted = self.path.split_once('{').unwrap_or_default().1.split('/');
        let segments = wanted.zip(place.split('/'));
        segments.filter_map(|(wanted, segment)| wanted.ends_with('}').then_some(segment))
    }
}

/// A key in the path of a route, after its first brace.
const KEY: &str = "namespace}/{name}";
