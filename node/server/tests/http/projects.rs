//! Projects that signed-in users share. `js/test/sharing.test.js` has the replicas.

use meshwork_node::internals::mesh::placed;
use meshwork_server::http::{AppsConfig, Http};
use meshwork_server::internals::TrialIssuer;
use serde_json::{Value, json};

use crate::apps::Apps;
use crate::automerge::Client;
use crate::client::{self, Reply, Stream};
use crate::{Home, until};

pub(crate) const ROOF: &str = "p/@ann/roof/";
const INVITE: &str = "POST /v1/projects/invitations";
const SET_ROLE: &str = "PUT /v1/projects/members";
pub(crate) const MEMBERS: &str = "GET /v1/projects/members?project=p/@ann/roof/";
pub(crate) const REMOVE_BOB: &str = "DELETE /v1/projects/members?project=p/@ann/roof/&user=bob";
pub(crate) const WATCH: &str = "/v1/watch?prefix=p/@ann/roof/";

pub(crate) fn open(home: &Home) -> Apps {
    let mut config = AppsConfig::new(home.folder.path().into(), "127.0.0.1:0".parse().unwrap());
    let grants = ["share p/", "share staff/ if sub=ann"];
    config.sign_in = Some(TrialIssuer::new(b"").config(&grants).unwrap());
    Apps(Http::start_for_apps(&home.mesh, config).unwrap())
}

pub(crate) struct User<'a> {
    pub(crate) apps: &'a Apps,
    pub(crate) token: String,
}

impl<'a> User<'a> {
    pub(crate) fn at(apps: &'a Apps, name: &str) -> Self {
        let token = TrialIssuer::new(b"").token(name);
        Self { apps, token }
    }

    async fn ask(&self, request: &str) -> Reply {
        self.apps.send(&self.token, request, "Depth: 1\r\n").await
    }

    async fn send(&self, request: &str, body: Value) -> Reply {
        let (method, path) = request.split_once(' ').unwrap();
        let (address, body) = (self.apps.0.address(), body.to_string());
        let length = format!("Content-Length: {}\r\n", body.len());
        let head = client::head(address, &self.token, method, path, &length);
        client::raw(address, &head, body.as_bytes()).await
    }

    pub(crate) async fn invite(&self, project: &str, role: &str) -> Reply {
        self.send(INVITE, json!({"project": project, "role": role}))
            .await
    }

    pub(crate) async fn join(&self, invitation: &Value) -> Reply {
        self.send(
            "POST /v1/projects/members",
            json!({"code": invitation["code"]}),
        )
        .await
    }

    async fn hand_over(&self, user: &str) -> Reply {
        let wanted = json!({"project": ROOF, "user": user, "role": "owner"});
        self.send(SET_ROLE, wanted).await
    }

    async fn stream(&self, path: &str) -> Stream {
        let address = self.apps.0.address();
        let head = client::head(address, &self.token, "GET", path, "");
        let (status, stream) = Stream::open(address, &head).await;
        assert_eq!(status, 200, "{path}");
        stream
    }

    async fn documents(&self) -> Client {
        let path = format!("/automerge/{ROOF}?token={}", self.token);
        let mut client = Client::dial(self.apps, "tab", &path).await;
        client.hear_type("peer").await;
        client
    }

    async fn rows(&self) -> Value {
        let query = json!({"namespace": "p", "sql": "SELECT count(*) AS n FROM p WHERE name LIKE '%tiles'"});
        self.send("POST /v1/query", query).await.json()["rows"][0]["n"].clone()
    }

    /// Checks that each route gives this user exactly the rights of a role.
    async fn is(&self, role: &str) {
        let (reads, writes) = (role != "stranger", role == "writer");
        for (request, is_allowed) in [
            ("GET /v1/keys/*tiles", reads),
            ("GET /v1/names?prefix=*", reads),
            ("GET /v1/versions/*tiles", reads),
            ("GET /v1/files/*photo", reads),
            ("GET /files/*photo", reads),
            ("PROPFIND /files/*", reads),
            ("PUT /v1/keys/*new", writes),
            ("DELETE /v1/keys/*new", writes),
            ("POST /v1/topics/*here", writes),
            ("PUT /v1/files/*plan", writes),
            ("PUT /files/*sketch", writes),
            ("GET /v1/keys/p/@ann/roof2/tiles", false),
            ("GET /v1/keys/p/bob/older/tiles", false),
            ("GET /v1/names?prefix=p/@ann/", false),
            ("GET /v1/names?prefix=meshwork.fleet/", false),
        ] {
            let status = self.ask(&request.replace('*', ROOF)).await.status;
            let expected = if is_allowed { 200..300 } else { 403..404 };
            assert!(expected.contains(&status), "{role}, {request}: {status}");
        }
        let batch = json!({"changes": [{"key": format!("{ROOF}batch"), "put": "1"}]});
        let outcome = self.send("POST /v1/changes", batch).await.good();
        assert_eq!(outcome.to_string().contains("not_granted"), !writes);
        assert_eq!(self.rows().await, u8::from(reads), "{role}");
        let mut documents = self.documents().await;
        match role {
            "stranger" => documents.is_refused().await,
            "reader" => documents.cannot_write().await,
            _ => documents.writes().await,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_role_in_a_project_holds_on_every_route() {
    let home = Home::open().await;
    let apps = open(&home);
    let [ann, bob] = ["ann", "bob"].map(|it| User::at(&apps, it));
    home.put("/v1/views/p", "{}").await;
    home.put("/v1/keys/p/bob/older/tiles", "{}").await;
    for path in [
        "keys/p/@ann/roof/tiles",
        "keys/p/@ann/roof2/tiles",
        "files/p/@ann/roof/photo",
    ] {
        ann.send(&format!("PUT /v1/{path}"), json!({})).await.good();
    }
    ann.documents().await.writes().await;
    until("the view lacks rows", async || ann.rows().await == 2).await;
    bob.is("stranger").await;
    bob.join(&ann.invite(ROOF, "reader").await.good())
        .await
        .good();
    let listed = json!({"own": ["p/@bob/"], "joined": [{"project": ROOF, "role": "reader"}]});
    assert_eq!(bob.ask("GET /v1/projects").await.good(), listed);
    bob.is("reader").await;
    for role in ["writer", "reader", "reader"] {
        ann.send(
            SET_ROLE,
            json!({"project": ROOF, "user": "bob", "role": role}),
        )
        .await
        .good();
        bob.is(role).await;
    }

    let mut streams = Vec::new();
    for path in [
        WATCH,
        "/v1/topics?prefix=p/@ann/roof/",
        "/v1/query/p?sql=SELECT+name+FROM+p",
    ] {
        streams.push(bob.stream(path).await);
    }
    let (mut documents, mut own) = (
        bob.documents().await,
        bob.stream("/v1/watch?prefix=p/@bob/").await,
    );
    ann.ask(REMOVE_BOB).await.good();
    for mut stream in streams {
        stream.until("rights_changed").await.unwrap();
    }
    documents.hear_type("error").await;
    bob.is("stranger").await;
    bob.ask("PUT /v1/keys/p/@bob/shed/door").await.good();
    own.until("shed/door").await.unwrap();
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_gives_rights_and_a_code_admits_one_user() {
    let home = Home::open().await;
    let apps = open(&home);
    let [ann, bob, eve] = ["ann", "bob", "ann/roof"].map(|it| User::at(&apps, it));
    let (used, unused) = (
        ann.invite(ROOF, "writer").await.good(),
        ann.invite(ROOF, "writer").await.good(),
    );
    for (user, role) in [(&ann, "owner"), (&bob, "writer"), (&bob, "writer")] {
        assert_eq!(user.join(&used).await.good()["role"], role);
    }
    let members = json!([{"user": "bob", "name": "bob", "role": "writer"}]);
    let members = json!({"owner": "ann", "members": members, "invitations": []});
    assert_eq!(bob.ask(MEMBERS).await.good(), members);
    assert_eq!(eve.ask(MEMBERS).await.refusal(), "404 no_such_member");
    let id = unused["id"].as_str().unwrap();
    let withdraw = format!("DELETE /v1/projects/invitations?project={ROOF}&invitation={id}");
    for refused in [
        bob.invite(ROOF, "reader").await,
        bob.send(
            SET_ROLE,
            json!({"project": ROOF, "user": "bob", "role": "writer"}),
        )
        .await,
        bob.ask(&withdraw).await,
        eve.ask(REMOVE_BOB).await,
        eve.ask("PUT /v1/keys/p/@ann/roof/tiles").await,
        home.get("/v1/projects").await,
    ] {
        assert_eq!(refused.refusal(), "403 not_granted");
    }
    for project in [
        "",
        "p/",
        "p/@ann/",
        "p/@ann/roof",
        "p/@ann/../",
        "p/@ann/a/b/",
        "p/older/",
        "q/@ann/a/",
    ] {
        assert_eq!(
            ann.invite(project, "reader").await.refusal(),
            "400 bad_project"
        );
    }
    assert_eq!(ann.invite(ROOF, "owner").await.refusal(), "400 bad_role");
    ann.ask(&withdraw).await.good();
    let for_staff = ann.invite("staff/@ann/pay/", "reader").await.good();
    for invitation in [&used, &unused, &for_staff, &json!({"code": "?"})] {
        assert_eq!(eve.join(invitation).await.refusal(), "404 no_invitation");
    }
    let forged = TrialIssuer::new(b"another secret").token("ann");
    assert_eq!(apps.send(&forged, MEMBERS, "").await.refusal(), "401 token");
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_in_a_split_ends_the_streams_of_the_other_side_afterwards() {
    let near = Home::open().await;
    let far = near.joined().await;
    let apps = [open(&near), open(&far)];
    let (ann, bob) = (User::at(&apps[0], "ann"), User::at(&apps[1], "bob"));
    let is_connected = async |home: &Home| {
        let members = home.mesh.status().await.unwrap().members;
        members.iter().any(|it| !it.me && it.connected)
    };
    for home in [&near, &far] {
        let is_ready = async || {
            let (placement, moving) = placed(&home.mesh).await.unwrap();
            placement.nodes().count() == 2 && moving[0].is_empty() && is_connected(home).await
        };
        until("the backfill does not end", is_ready).await;
    }
    let invitation = ann.invite(ROOF, "writer").await.good();
    until("the invitation is lost", async || {
        bob.join(&invitation).await.status == 200
    })
    .await;
    let has_member = async || ann.ask(MEMBERS).await.json()["members"][0].is_object();
    until("the member is lost", has_member).await;
    near.mesh.cut([far.mesh.id()]);
    far.mesh.cut([near.mesh.id()]);
    until("the nodes stay connected", async || {
        !is_connected(&near).await && !is_connected(&far).await
    })
    .await;
    assert_eq!(ann.ask(REMOVE_BOB).await.good()["confirmed"], false);
    let write = "PUT /v1/keys/p/@ann/roof/tiles";
    assert_eq!(User::at(&apps[0], "bob").ask(write).await.status, 403);
    let mut stream = bob.stream(WATCH).await;
    near.mesh.cut([]);
    far.mesh.cut([]);
    until("the removal does not arrive", async || {
        bob.ask(write).await.status == 403
    })
    .await;
    stream.until("rights_changed").await.unwrap();
    for (apps, home) in apps.into_iter().zip([near, far]) {
        apps.0.stop().await;
        home.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_powers_of_the_owner_move_with_a_project() {
    let home = Home::open().await;
    let apps = open(&home);
    let [ann, bob, eve] = ["ann", "bob", "auth0|eve"].map(|it| User::at(&apps, it));
    let schema = json!({"properties": {"paid": {"x-role": "owner"}}});
    home.put("/v1/schemas?pattern=p/*/*/", schema.to_string())
        .await;
    let pay = async |user: &User<'_>, project: &str| {
        let request = format!("PATCH /v1/keys/{project}bill");
        user.send(&request, json!({"paid": user.token}))
            .await
            .status
    };
    let for_eve = ann.invite(ROOF, "reader").await.good();
    bob.join(&ann.invite(ROOF, "reader").await.good())
        .await
        .good();

    assert_eq!(bob.hand_over("bob").await.refusal(), "403 not_granted");
    assert_eq!(ann.hand_over("cy").await.refusal(), "404 no_such_member");
    assert_eq!(ann.hand_over("bob").await.good()["confirmed"], true);
    assert_eq!(eve.join(&for_eve).await.good()["owner"], "bob");
    for (user, role) in [(&ann, "writer"), (&bob, "owner"), (&eve, "reader")] {
        let joined = json!([{"project": ROOF, "role": role, "owner": "bob"}]);
        assert_eq!(user.ask("GET /v1/projects").await.good()["joined"], joined);
    }

    let delete = format!("DELETE /v1/projects?project={ROOF}");
    for refused in [
        ann.invite(ROOF, "reader").await,
        ann.hand_over("ann").await,
        ann.ask(REMOVE_BOB).await,
        ann.ask(&delete).await,
    ] {
        assert_eq!(refused.refusal(), "403 not_granted");
    }
    assert_ne!(pay(&ann, ROOF).await, 200);
    assert_eq!(pay(&ann, "p/@ann/shed/").await, 200);
    assert_eq!(pay(&bob, ROOF).await, 200);
    assert_eq!(bob.ask(REMOVE_BOB).await.refusal(), "404 no_such_member");
    let remove_ann = REMOVE_BOB.replace("bob", "ann");
    assert_eq!(bob.ask(&remove_ann).await.refusal(), "409 creator_stays");

    bob.hand_over("auth0|eve").await.good();
    let write = "PUT /v1/keys/p/@ann/roof/tiles";
    bob.send(write, json!({})).await.good();
    eve.ask(REMOVE_BOB).await.good();
    assert_eq!(bob.send(write, json!({})).await.status, 403);

    assert_eq!(eve.ask(&delete).await.good()["confirmed"], true);
    assert_eq!(eve.send(write, json!({})).await.status, 403);
    ann.invite(ROOF, "reader").await.good();
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_hands_a_project_over_and_it_outlasts_its_erased_creator() {
    let home = Home::open().await;
    let apps = open(&home);
    let [ann, bob] = ["ann", "bob"].map(|it| User::at(&apps, it));
    let hand_over = async |project: &str, user: &str| {
        let wanted = json!({"project": project, "user": user, "role": "owner"});
        home.send("PUT", "/v1/projects/members", wanted.to_string())
            .await
    };
    for project in [ROOF, "p/@ann/shed/"] {
        let write = format!("PUT /v1/keys/{project}tiles");
        ann.send(&write, json!({})).await.good();
    }

    assert_eq!(hand_over(ROOF, "").await.refusal(), "400 bad_user");
    hand_over(ROOF, "bob").await.good();
    let erasure = json!({"prefixes": ["p/@ann/"]}).to_string();
    home.send("POST", "/v1/erasures", erasure).await.good();

    assert_eq!(home.get("/v1/keys/p/@ann/shed/tiles").await.status, 404);
    assert_eq!(bob.ask("GET /v1/keys/p/@ann/roof/tiles").await.status, 200);
    bob.ask("PUT /v1/keys/p/@ann/roof/new").await.good();
    for (project, user) in [(ROOF, "ann"), ("p/@ann/shed/", "bob")] {
        assert_eq!(hand_over(project, user).await.refusal(), "409 erased");
    }
    let deleted = bob.ask("DELETE /v1/projects?project=p/@ann/roof/").await;
    assert_eq!(deleted.good()["confirmed"], true);
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_spelling_of_a_home_belongs_to_no_user() {
    let home = Home::open().await;
    let apps = open(&home);
    let refused = User::at(&apps, "ann").invite("p/@%61nn/a/", "writer").await;
    assert_eq!(refused.refusal(), "403 not_granted");
    apps.0.stop().await;
    home.close().await;
}
