//! The web console of a real node, as browsers use it.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use keymesh::config::Console;
use keymesh::node::console::Visitor;
use keymesh::node::console::queries::{Message, Question};
use keymesh_wire::api::{ConsoleLink, OpenConsole};
use keymesh_wire::body::{Body, NewNamespace, NewPolicy, Role, RoleGrant, Scope};
use keymesh_wire::error::Code;
use keymesh_wire::ids::NamespaceId;
use keymesh_wire::sign::Identity;

use crate::support::raw::{Raw, Response};
use crate::support::tool::Tool;
use crate::support::{Acme, Mesh, admin, eventually, free_port, identity};

/// The pages in the navigation.
const PAGES: [&str; 10] =
    ["/", "/nodes", "/machines", "/fleets", "/releases", "/pending", "/keys", "/clients", "/rights", "/tenants"];
/// The pause before a page is loaded again. Faster reloads would use up the visitor's limit for later requests.
const RELOAD_DELAY: Duration = Duration::from_millis(100);

/// A browser, with a cookie after the sign-in.
struct Browser {
    console: SocketAddr,
    cookie: String,
}

impl Browser {
    fn new(console: SocketAddr) -> Self {
        Self { console, cookie: String::new() }
    }

    fn get(&self, path: &str) -> Response {
        let mut connection = Raw::connect(self.console);
        connection.send(format!("GET {path} HTTP/1.1\r\nHost: console\r\nCookie: {}\r\n\r\n", self.cookie).as_bytes());
        connection.read()
    }

    /// Returns a page, which the visitor must be able to see.
    fn page(&self, path: &str) -> String {
        let response = self.get(path);
        assert_eq!(response.status, 200, "{path}: {response:?}");
        assert!(response.head.contains("content-security-policy: default-src 'none';"), "{}", response.head);
        text(response)
    }

    /// Waits until a page contains a text, because a page does not wait long for a slow node. Returns the page.
    fn shows(&self, path: &str, wanted: &str) -> String {
        eventually(wanted, || {
            let page = text(self.get(path));
            if !page.contains("reload the page") && page.contains(wanted) {
                return Some(page);
            }
            thread::sleep(RELOAD_DELAY);
            None
        })
    }

    /// Sends a form. `site` is the browser's word for the site of the page with the form.
    fn post(&self, path: &str, site: &str, form: &str) -> Response {
        let mut connection = Raw::connect(self.console);
        let head =
            format!("POST {path} HTTP/1.1\r\nHost: console\r\nCookie: {}\r\nSec-Fetch-Site: {site}", self.cookie);
        connection.send(format!("{head}\r\nContent-Length: {}\r\n\r\n{form}", form.len()).as_bytes());
        connection.read()
    }

    /// Uses a link, as the button on its page does.
    fn sign_in(&mut self, link: &str) {
        let (_, form) = link.split_once('?').expect("a secret");
        let response = self.post("/sign-in", "same-origin", form);
        assert_eq!(response.status, 303, "{response:?}");
        let cookie = response.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect("a cookie");
        assert!(cookie.ends_with("; Secure; HttpOnly; SameSite=Strict"), "{cookie}");
        self.cookie = cookie.split(';').next().expect("a value").to_owned();
    }
}

fn text(response: Response) -> String {
    String::from_utf8(response.body).expect("text")
}

/// Returns three nodes, the console of the first one, and a tenant with a machine that got a key.
fn acme_with_console() -> (Mesh, SocketAddr, Acme) {
    let (mut mesh, listen) = (Mesh::at_rest(3), free_port());
    let url = format!("https://{listen}");
    let proxies = vec![listen.ip()];
    mesh.places[0].config.console = Some(Console { listen, url, certificate: None, oidc: None, proxies });
    mesh.start_all();
    let mut acme = Acme::begin(&mesh);
    let agent = acme.bind(100);
    mesh.until_equal(&[0, 1, 2], 2);
    acme.released(&mesh, 0, &agent);
    (mesh, listen, acme)
}

#[test]
fn an_admin_signs_in_with_a_link_and_sees_the_tenant() {
    let (mut mesh, console, acme) = acme_with_console();
    let tool = Tool::new(&mesh, &acme.tenant);
    let login = tool.json(&["console", "login"]);
    let link = login["url"].as_str().expect("a link");
    assert!(link.starts_with(&format!("https://{console}/sign-in?link=")), "{link}");
    let path = &link[format!("https://{console}").len()..];

    // Browsers and chat programs may open a link in advance, and other sites may send forms.
    let mut browser = Browser::new(console);
    for _ in 0..2 {
        assert!(browser.page(path).contains("<bdi>bob</bdi>"), "the page names the admin");
    }
    let form = path.split_once('?').expect("a secret").1;
    assert_eq!(browser.post("/sign-in", "cross-site", form).status, 403);
    browser.sign_in(link);
    assert_eq!(Browser::new(console).post("/sign-in", "same-origin", form).status, 403, "a link works once");
    let outside = Browser::new(console).page("/nodes");
    assert!(outside.contains("keymesh console login") && !outside.contains("aws/a"), "{outside}");

    // Strangers cannot use up the pages of people who have signed in.
    let mut stranger = Raw::connect(console);
    for _ in 0..600 {
        assert_eq!(stranger.get("/nodes").status, 200);
    }
    browser.shows("/", "class=\"verdict good\"");
    browser.shows("/releases?machine=i-100", "payments/ring1/volume");
    let key = browser.page("/keys?key=payments/ring1/volume");
    assert!(key.contains(":i-100"), "{key}");
    for shown in PAGES.iter().map(|path| browser.page(path)).chain([key]) {
        for command in shown.split("<code class=\"command\">").skip(1).filter_map(|rest| rest.split("</code>").next()) {
            // With this option, the command only checks the words before it.
            let words: Vec<&str> = command.split(' ').skip(1).chain(["--help"]).collect();
            tool.output(0, &words);
        }
    }

    assert_eq!(browser.post("/sign-out", "same-origin", "").status, 303);
    assert!(!browser.page("/nodes").contains("aws/a"), "the session has ended");
    mesh.stop_all();
}

#[test]
fn pages_show_what_all_nodes_decided_and_name_the_missing_ones() {
    let (mut mesh, console, mut acme) = acme_with_console();
    acme.tenant.raise(&mesh);
    let (tool, mut browser) = (Tool::new(&mesh, &acme.tenant), Browser::new(console));
    browser.sign_in(tool.json(&["console", "login"])["url"].as_str().expect("a link"));
    let (agent, stranger) = (acme.bind(101), identity(99));
    mesh.until_equal(&[0, 1, 2], 2);
    acme.released(&mesh, 2, &agent);
    acme.blind(&mesh, 1, &agent);
    for place in [1, 2, 2] {
        acme.release(&mesh, place, &stranger).expect_err("not enrolled");
    }
    let file = browser.shows("/releases?machine=-101&decision=allowed&format=csv", "\"released\"");
    assert_eq!((file.matches("\"released\"").count(), file.matches("\"allowed\"").count()), (1, 1), "{file}");
    browser.shows("/releases?decision=refused", "3 times");
    browser.shows("/", "<b>3</b> allowed");
    browser.shows("/", "no holders can recover a root yet");
    let wrong = browser.get("/releases?machine=i-10&since=yesterday");
    assert!(wrong.status == 400 && text(wrong).contains("value=\"i-10\""), "the form keeps its values");

    // A machine waits at one node, and gets its key from another.
    let text = "forbid(principal, action, resource) unless { context.approvals >= 1 };";
    let scope = Scope::Namespace(*acme.tenant.read().namespaces.keys().next().expect("a namespace"));
    acme.tenant.say(&Body::SetPolicy(NewPolicy { scope, text: text.to_owned() }), &admin(), vec![]);
    eventually("a request that waits", || {
        acme.release(&mesh, 1, &agent).err().filter(|error| error.contains("approv"))
    });
    assert!(browser.shows("/pending", "0 of 1").contains(" i-101</code>"));
    browser.shows("/rights", "context.approvals &gt;= 1");
    tool.output(0, &["role", "grant", &format!("bob={}", admin().principal()), "approver"]);
    eventually("an approval", || tool.run(&["approval", "approve", "i-101"]).status.success().then_some(()));
    acme.released(&mesh, 2, &agent);
    browser.shows("/pending", "No machine waits for an approval.");
    assert_eq!(tool.json(&["approval", "list"])["waiting"], serde_json::json!([]));

    browser.shows("/rights", "<table id=\"operators\">");

    let lost = format!("of {} are missing", mesh.config(2).name);
    mesh.stop(2);
    browser.shows("/releases", &lost);
    browser.shows("/", "class=\"verdict warn\"");
    assert!(browser.get("/releases?format=csv").head.contains("incomplete.csv"));
    mesh.stop_all();
}

#[test]
fn the_console_and_the_command_line_agree_about_stuck_machines_and_former_nodes() {
    let (mut mesh, console, mut acme) = acme_with_console();
    acme.tenant.raise(&mesh);
    let (tool, mut browser) = (Tool::new(&mesh, &acme.tenant), Browser::new(console));
    browser.sign_in(tool.json(&["console", "login"])["url"].as_str().expect("a link"));
    let agent = acme.bind(101);
    mesh.until_equal(&[0, 1, 2], 2);
    acme.released(&mesh, 2, &agent);

    let scope = Scope::Namespace(*acme.tenant.read().namespaces.keys().next().expect("a namespace"));
    let text = "forbid(principal, action, resource) unless { context.approvals >= 1 };".to_owned();
    acme.tenant.say(&Body::SetPolicy(NewPolicy { scope, text }), &admin(), vec![]);
    eventually("a request that waits", || acme.release(&mesh, 1, &agent).err().filter(|why| why.contains("approv")));
    let both_say = |page: &str, line: &[&str], words: &str| {
        browser.shows(page, words);
        eventually(words, || String::from_utf8_lossy(&tool.run(line).stdout).contains(words).then_some(()));
    };
    both_say("/pending", &["inbox"], "0 of 1");
    both_say("/releases?decision=refused", &["why", "i-101"], "0 of 1 approvals");
    tool.output(0, &["role", "grant", &format!("bob={}", admin().principal()), "approver"]);
    eventually("a denial", || tool.run(&["approval", "deny", "i-101"]).status.success().then_some(()));
    both_say("/pending", &["inbox"], "ntil that ends, approvals have no effect");
    assert!(!tool.output(0, &["status"]).contains("waits for a decision"));
    tool.output(0, &["revoke", "i-101", "--reason", "stolen"]);
    eventually("a refusal", || acme.release(&mesh, 1, &agent).err().filter(|why| !why.contains("approv")));
    both_say("/releases?decision=refused", &["why", "i-101"], "stolen");

    // Only copies of its records are left of the node that released the key.
    let former = mesh.config(2).name.clone();
    tool.output(0, &["tenant", "displace", &former, "--force"]);
    mesh.stop(2);
    let file = browser.shows("/releases?machine=i-101&decision=allowed&format=csv", "former nodes appear only");
    let listed = tool.output(
        0,
        &["audit", "--instance", "i-101", "--kind", "release", "--decision", "allowed", "--format", "jsonl"],
    );
    assert!(file.contains(&format!("\"{former}\"")), "{file}");
    let records = listed.lines().filter(|line| line.starts_with('{'));
    assert_eq!(file.matches("\"released\"").count(), records.count(), "{file}\n{listed}");
    mesh.stop_all();
}

#[test]
fn a_node_answers_and_records_only_queries_of_the_tenants_nodes_for_its_readers() {
    let (mut mesh, _, mut acme) = acme_with_console();
    // Below level 4, a node answers without an audit record.
    acme.tenant.raise(&mesh);
    let (node, tenant, stranger) = (mesh.node(1).clone(), acme.tenant.id, identity(99).principal());
    let visitor = |principal, account: &str| Visitor { principal, tenant, account: Some(account.to_owned()) };
    for (from, visitor) in
        [(stranger, visitor(admin().principal(), "from-outside")), (mesh.id(0), visitor(stranger, "without-role"))]
    {
        for question in [Question::Day, Question::Waiting, Question::Requests(Default::default())] {
            let query = Message::Query { id: 1, visitor: visitor.clone(), question };
            mesh.block_on(async { node.on_console_message(from, query) });
        }
    }
    let jane = visitor(admin().principal(), "jane");
    eventually("all answers", || mesh.block_on(mesh.node(0).last_day(&jane)).filter(|(_, missing)| missing.is_empty()));
    let tool = Tool::new(&mesh, &acme.tenant);
    let recorded = tool.output(0, &["audit", "--kind", "console-query", "--format", "jsonl"]);
    assert!(recorded.matches("account jane").count() >= 3, "{recorded}");
    assert!(!recorded.contains("from-outside") && !recorded.contains("without-role"), "{recorded}");
    assert!(!tool.output(0, &["audit"]).contains("console-query"));
    mesh.stop_all();
}

#[test]
fn people_see_only_what_their_roles_permit() {
    let (mut mesh, console, mut acme) = acme_with_console();
    let link = |acme: &Acme, who: &Identity| {
        acme.tenant.session(who).post_json::<OpenConsole, ConsoleLink>("/v1/console", &OpenConsole {})
    };
    let refused = link(&acme, &identity(99)).expect_err("a stranger");
    assert_eq!(refused.code(), Some(Code::Refused), "{refused}");

    let new = Body::CreateNamespace(NewNamespace { parent: None, name: "other".into() });
    let scope = Scope::Namespace(NamespaceId::from(acme.tenant.say(&new, &admin(), vec![])));
    let auditor = identity(120);
    let grant = RoleGrant { principal: auditor.principal(), name: "jane".into(), role: Role::Auditor, scope };
    acme.tenant.say(&Body::Grant(grant), &admin(), vec![]);
    let opened = eventually("the role", || link(&acme, &auditor).ok());
    mesh.until_equal(&[0, 1, 2], 2);
    let mut browser = Browser::new(console);
    browser.sign_in(&opened.url);
    let filtered = ["/machines?machine=i-100", "/releases?machine=i-100", "/releases?key=ring", "/keys?key=ring"];
    for path in
        PAGES.into_iter().chain(filtered).chain(["/machines?format=csv", "/releases?format=csv", "/keys?format=csv"])
    {
        let shown = browser.page(path);
        assert!(!shown.contains("ring1") && !shown.contains(":i-100"), "{path}: {shown}");
    }
    browser.shows("/", "<b>0</b> allowed");
    let rights = browser.page("/rights");
    assert!(rights.contains(">bob<") && rights.contains(">jane<") && !rights.contains("permit("), "{rights}");
    let hidden = browser.get(&format!("/keys?key={}", acme.leased.key));
    assert_eq!(hidden.status, 404);
    assert!(!text(hidden).contains("volume"));

    let mut other = Browser::new(console);
    other.sign_in(&link(&acme, &admin()).expect("a link").url);
    let mut tab = Raw::connect(console);
    let mut reload = || {
        tab.send(format!("GET /tenants HTTP/1.1\r\nHost: console\r\nCookie: {}\r\n\r\n", browser.cookie).as_bytes());
        tab.read().status
    };
    assert!((0..1000).any(|_| reload() == 429), "one person has a limit");
    other.page("/");
    // Without an identity provider, the answer is 404.
    let mut proxy = Raw::connect(console);
    let mut sign_in = |client: &str| {
        proxy.send(format!("GET /oidc HTTP/1.1\r\nHost: console\r\nX-Forwarded-For: {client}\r\n\r\n").as_bytes());
        proxy.read().status
    };
    assert!((0..1000).any(|number| sign_in(&format!("2001:db8::{number:x}")) == 429), "one network has a limit");
    assert_eq!(sign_in("192.0.2.1"), 404);
    mesh.stop_all();
}
