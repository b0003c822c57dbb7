//! Checks that links in Markdown files, and pages that other files name, lead to a file and a heading.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use super::root;

/// Folders with the files of builds and of other projects.
const GENERATED: [&str; 5] = [".git", "target", "node_modules", "dist", "corpus"];

/// Places that alerts, dashboards, the chart and comments of the last release name. Installed copies of these cannot be changed.
const RELEASED: [&str; 96] = [
    "docs/analytics.md",
    "docs/api.md",
    "docs/api.md#get-v1barssymbol",
    "docs/backups.md",
    "docs/bars.md#records-without-a-bar",
    "docs/benchmarks.md",
    "docs/books.md",
    "docs/capacity.md#memory-of-a-node",
    "docs/cli.md",
    "docs/clients.md",
    "docs/coap.md",
    "docs/codes.md#closes",
    "docs/configuration.md",
    "docs/dtls.md",
    "docs/edge.md",
    "docs/elixir.md",
    "docs/files.md#known-layouts",
    "docs/halts.md",
    "docs/history.md",
    "docs/hooks.md",
    "docs/install.md",
    "docs/install.md#the-image",
    "docs/install.md#tls",
    "docs/kubernetes.md#ingress-and-gateway",
    "docs/kubernetes.md#install",
    "docs/kubernetes.md#keeping-values-across-restarts",
    "docs/kubernetes.md#the-expected-number-of-nodes",
    "docs/load-balancers.md",
    "docs/metrics.md#alerts-and-dashboards",
    "docs/metrics.md#dropped-messages",
    "docs/own-channels.md",
    "docs/own-code.md",
    "docs/own-http.md",
    "docs/own-ports.md",
    "docs/own-quotes.md",
    "docs/profiles.md",
    "docs/protocol.md#compression",
    "docs/protocol.md#long-polling",
    "docs/protocol.md#sockets",
    "docs/protocol.md#topics",
    "docs/runbook.md#a-configuration-is-not-taken",
    "docs/runbook.md#a-feed-is-late",
    "docs/runbook.md#a-feed-is-silent",
    "docs/runbook.md#a-link-is-down",
    "docs/runbook.md#a-node-dies-hangs-or-is-cut-off",
    "docs/runbook.md#a-node-is-alone",
    "docs/runbook.md#a-panic",
    "docs/runbook.md#a-queue-is-full",
    "docs/runbook.md#a-script-fails",
    "docs/runbook.md#a-sink-does-not-send",
    "docs/runbook.md#a-site-is-silent",
    "docs/runbook.md#a-source-does-not-read",
    "docs/runbook.md#a-source-is-behind",
    "docs/runbook.md#a-symbol-is-stale",
    "docs/runbook.md#a-table-of-coap-is-full",
    "docs/runbook.md#clients-are-refused-at-the-door",
    "docs/runbook.md#clients-are-told-slow_consumer-or-updates-are-merged",
    "docs/runbook.md#coap-clients-are-refused",
    "docs/runbook.md#coap-messages-are-dropped",
    "docs/runbook.md#coap-observers-vanish",
    "docs/runbook.md#gossip-is-rejected",
    "docs/runbook.md#history-is-missing-or-at-risk",
    "docs/runbook.md#memory-grows",
    "docs/runbook.md#messages-of-a-site-are-lost",
    "docs/runbook.md#mqtt-messages-are-dropped",
    "docs/runbook.md#nodes-are-missing",
    "docs/runbook.md#not-ready",
    "docs/runbook.md#owners-are-missing",
    "docs/runbook.md#publishers-get-429-grpc-publishers-slow-down",
    "docs/runbook.md#records-or-rows-are-refused",
    "docs/runbook.md#subscriptions-of-a-feed-fail",
    "docs/runbook.md#the-queue-of-a-site-fills-up",
    "docs/runbook.md#the-store-can-lose-values",
    "docs/runbook.md#the-store-is-down",
    "docs/runbook.md#the-store-is-nearly-full",
    "docs/runbook.md#ticks-are-lost",
    "docs/runbook.md#tls",
    "docs/runbook.md#updates-are-late",
    "docs/runbook.md#values-are-saved-late",
    "docs/scale.md",
    "docs/security.md#credentials",
    "docs/security.md#the-development-key",
    "docs/sessions.md",
    "docs/shared.md",
    "docs/sinks.md",
    "docs/sources.md",
    "docs/store.md",
    "docs/tick-log.md",
    "docs/topics.md",
    "docs/upgrades.md",
    "docs/venues.md",
    "docs/wasm.md",
    "docs/watchlists.md#fields",
    "docs/watchlists.md#limits",
    "docs/web-page.md",
    "docs/web-page.md#origins",
];

#[test]
fn relative_links_resolve() {
    let mut checked = 0;
    let mut broken = Vec::new();
    for page in files(&root()).into_iter().filter(|path| is_markdown(path)) {
        let text = fs::read_to_string(&page).unwrap();
        for link in links(&text) {
            checked += 1;
            if !resolves(&page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(checked > 300, "found only {checked} links");
    assert_eq!(broken, Vec::<String>::new());
}

#[test]
fn pages_named_in_any_file_exist() {
    let mut checked = 0;
    let mut broken = Vec::new();
    for file in files(&root()) {
        // The descriptors of protobuf are binary, but contain the comments of their sources.
        let bytes = fs::read(&file).unwrap();
        for page in named_pages(&String::from_utf8_lossy(&bytes)) {
            checked += 1;
            if !resolves_from_root(page) {
                broken.push(format!("{}: {page}", file.display()));
            }
        }
    }
    assert!(checked > 100, "found only {checked} names");
    assert_eq!(broken, Vec::<String>::new());
}

#[test]
fn headings_named_by_releases_stay() {
    let broken: Vec<_> = RELEASED.into_iter().filter(|place| !resolves_from_root(place)).collect();
    assert_eq!(broken, Vec::<&str>::new(), "keep each heading, with a link to the new place of its text");
}

#[test]
fn indexes_list_every_page() {
    for folder in ["docs", "docs/design"] {
        let folder = root().join(folder);
        let index = fs::read_to_string(folder.join("README.md")).unwrap();
        let listed = links(&index);
        let names = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let pages = names.filter(|name| name.ends_with(".md") && name != "README.md");
        let missing: Vec<_> = pages.filter(|page| !listed.contains(&page.as_str())).collect();
        assert_eq!(missing, Vec::<String>::new(), "missing in the README.md of {}", folder.display());
    }
}

#[test]
fn missing_files_and_headings_do_not_resolve() {
    assert!(resolves_from_root("docs/runbook.md#tls"));
    assert!(!resolves_from_root("docs/runbook.md/tls"));
    assert!(!resolves_from_root("README.md#no-such-heading"));
    assert!(!resolves_from_root("no-such-page.md"));
}

#[test]
fn code_has_no_links_and_no_headings() {
    let page =
        "# `GET /v1/a?b=…`\n[`a[0]`](a.md#b) `[c](d)` [e](https://e.example)\n```sh\n# f [g](h)\n```\n## Up\n## Up\n";
    assert_eq!(links(page), ["a.md#b"]);
    assert_eq!(anchors(page), BTreeSet::from(["get-v1ab", "up", "up-1"].map(str::to_owned)));
}

#[test]
fn explicit_anchors_count_outside_code() {
    let page = "<a id=\"old\"></a>\n\n## New\n`<a id=\"span\"></a>`\n```html\n<a id=\"block\"></a>\n```\n";
    assert_eq!(anchors(page), BTreeSet::from(["new", "old"].map(str::to_owned)));
}

/// All files below a folder that belong to the project.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        if kind.is_file() {
            found.push(entry.path());
        } else if kind.is_dir() && !GENERATED.iter().any(|name| entry.file_name() == *name) {
            found.extend(files(&entry.path()));
        }
    }
    found
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// The lines of a page outside of its code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The pieces of a page outside of its code blocks and code spans.
fn outside_code(page: &str) -> impl Iterator<Item = &str> {
    prose(page).flat_map(|line| line.split('`').step_by(2))
}

/// The targets of the relative links and images of a page.
fn links(page: &str) -> Vec<&str> {
    outside_code(page)
        .flat_map(|text| text.split("](").skip(1))
        .filter_map(|rest| rest.split(')').next())
        .filter(|target| !target.contains("://"))
        .collect()
}

/// The pages of the manual that a text names by their path, with their anchors.
fn named_pages(text: &str) -> Vec<&str> {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || "/-_.#".contains(letter);
    text.match_indices("docs/")
        .filter_map(|(start, _)| text[start..].split(|letter| !is_part(letter)).next())
        .map(|path| path.trim_end_matches(['.', '#']))
        .filter(|path| path.ends_with(".md") || path.contains(".md#"))
        .collect()
}

/// The anchors of the headings of a page, as GitHub makes them, and those that `<a id="…"></a>` gives to settings.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(page).filter(|line| line.starts_with('#')) {
        let mut name = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
        let mut anchor = name.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    let tags = outside_code(page).flat_map(|text| text.split("<a id=\"").skip(1));
    anchors.extend(tags.filter_map(|rest| rest.split_once("\"></a>")).map(|(id, _)| id.to_owned()));
    anchors
}

fn resolves(page: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() { page.to_owned() } else { page.with_file_name(path) };
    if anchor.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|text| anchors(&text).contains(anchor))
}

fn resolves_from_root(link: &str) -> bool {
    resolves(&root().join("README.md"), link)
}
