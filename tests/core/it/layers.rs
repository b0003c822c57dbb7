//! The core imports no extension, and each folder of `server` imports only the folders below it. So each can be understood without the ones above.

use std::{
    collections::{BTreeMap, VecDeque},
    fs,
    path::{Path, PathBuf},
};

use syn::{
    Attribute, UseTree,
    visit_mut::{self, VisitMut},
};
use tickwire_tests::workspace::CRATES;

/// From the top down.
const LAYERS: [&str; 14] = [
    "unstable",
    "app",
    "extensions",
    "extension",
    "operate",
    "protocols",
    "node",
    "storage",
    "topics",
    "reading",
    "access",
    "runtime",
    "config",
    "auth",
];

/// For each module, the others that it imports, each with the place of one such import.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

/// Each path with the module that contains it.
type Paths = Vec<(Vec<String>, Vec<String>)>;

/// Collects the paths in a crate, outside of its tests.
struct PathCollector<'a> {
    /// Returns the code of a module that has its own file.
    read: &'a dyn Fn(&[String]) -> String,
    module: Vec<String>,
    paths: Paths,
}

impl PathCollector<'_> {
    fn visit_own_file(&mut self) {
        self.visit_file_mut(&mut syn::parse_file(&(self.read)(&self.module)).unwrap());
    }

    fn add(&mut self, path: Vec<String>) {
        self.paths.push((self.module.clone(), path));
    }

    fn add_tree(&mut self, mut path: Vec<String>, tree: &UseTree) {
        match tree {
            UseTree::Path(inner) => {
                path.push(inner.ident.to_string());
                return self.add_tree(path, &inner.tree);
            }
            UseTree::Group(group) => return group.items.iter().for_each(|tree| self.add_tree(path.clone(), tree)),
            UseTree::Name(name) => path.push(name.ident.to_string()),
            UseTree::Rename(rename) => path.push(rename.ident.to_string()),
            UseTree::Glob(_) => {}
        }
        self.add(path);
    }
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    let is_test = |attribute: &Attribute| attribute.parse_args::<syn::Ident>().is_ok_and(|name| name == "test");
    attributes.iter().any(|attribute| attribute.path().is_ident("cfg") && is_test(attribute))
}

macro_rules! skip_tests {
    ($($visit:ident: $node:ident),*) => {$(
        fn $visit(&mut self, node: &mut syn::$node) {
            if !is_for_tests(&node.attrs) {
                visit_mut::$visit(self, node);
            }
        }
    )*};
}

impl VisitMut for PathCollector<'_> {
    skip_tests!(
        visit_item_use_mut: ItemUse, visit_item_fn_mut: ItemFn, visit_item_impl_mut: ItemImpl,
        visit_item_struct_mut: ItemStruct, visit_item_enum_mut: ItemEnum, visit_item_const_mut: ItemConst,
        visit_impl_item_fn_mut: ImplItemFn, visit_field_mut: Field, visit_variant_mut: Variant, visit_arm_mut: Arm
    );

    fn visit_item_mod_mut(&mut self, module: &mut syn::ItemMod) {
        if is_for_tests(&module.attrs) {
            return;
        }
        self.module.push(module.ident.to_string());
        match module.content {
            Some(_) => visit_mut::visit_item_mod_mut(self, module),
            None => self.visit_own_file(),
        }
        self.module.pop();
    }

    fn visit_use_tree_mut(&mut self, tree: &mut UseTree) {
        self.add_tree(Vec::new(), tree);
    }

    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        self.add(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit_mut::visit_path_mut(self, path);
    }

    /// The arguments of a macro are only tokens, which are written with spaces between them.
    fn visit_macro_mut(&mut self, call: &mut syn::Macro) {
        self.visit_path_mut(&mut call.path);
        let text = call.tokens.to_string().replace(" :: ", "/");
        for path in text.split(|letter: char| !letter.is_alphanumeric() && !matches!(letter, '_' | '/')) {
            self.add(path.split('/').map(str::to_owned).collect());
        }
    }
}

/// A path from the root of the crate. `None` for paths that cannot leave their module.
fn from_root(module: &[String], path: &[String]) -> Option<Vec<String>> {
    let mut absolute = module.to_vec();
    path.first().filter(|first| matches!(first.as_str(), "crate" | "super"))?;
    for segment in path {
        match segment.as_str() {
            "crate" => absolute.clear(),
            "super" => drop(absolute.pop()),
            _ => absolute.push(segment.clone()),
        }
    }
    Some(absolute)
}

fn paths(read: &dyn Fn(&[String]) -> String) -> Paths {
    let mut collector = PathCollector { read, module: Vec::new(), paths: Vec::new() };
    collector.visit_own_file();
    collector.paths
}

/// The imports between the modules directly below `parent`.
fn imports(parent: &[String], paths: &Paths) -> Graph {
    let (of_root, of_modules): (Vec<_>, Vec<_>) = paths.iter().partition(|(module, _)| module.is_empty());
    // `crate::App` is an import of `app`, if the root exports it from there.
    let source = |path: &[String]| path.iter().find(|name| !matches!(name.as_str(), "crate" | "self")).cloned();
    let exports: BTreeMap<_, _> = of_root.iter().filter_map(|(_, path)| Some((path.last()?, source(path)?))).collect();
    let mut graph = Graph::new();
    for (module, path) in of_modules {
        let Some(target) = from_root(module, path) else { continue };
        let child = |path: &[String]| path.strip_prefix(parent)?.first().cloned();
        let Some((importer, name)) = child(module).zip(child(&target)) else { continue };
        let imported = exports.get(&name).filter(|_| parent.is_empty()).cloned().unwrap_or(name);
        if imported != importer {
            let place = format!("{} uses {}", module.join("::"), path.join("::"));
            graph.entry(importer).or_default().entry(imported).or_insert(place);
        }
    }
    graph
}

/// The imports that form the shortest cycle through a module.
fn cycle_through(graph: &Graph, start: &String) -> Option<Vec<String>> {
    let mut open = VecDeque::from([(start, Vec::new())]);
    let mut seen = Vec::new();
    while let Some((module, way)) = open.pop_front() {
        for (next, place) in graph.get(module).into_iter().flatten() {
            let way = [way.clone(), vec![place.clone()]].concat();
            if next == start {
                return Some(way);
            }
            if !seen.contains(&next) {
                seen.push(next);
                open.push_back((next, way));
            }
        }
    }
    None
}

fn shortest_cycle(graph: &Graph) -> Option<String> {
    let cycles = graph.keys().filter_map(|module| cycle_through(graph, module));
    cycles.min_by_key(Vec::len).map(|cycle| cycle.join(", "))
}

fn paths_of_the_server() -> Paths {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/server/src");
    paths(&|module| {
        let name = if module.is_empty() { "lib".to_owned() } else { module.join("/") };
        let read = |suffix| fs::read_to_string(sources.join(format!("{name}{suffix}")));
        read(".rs").or_else(|_| read("/mod.rs")).unwrap_or_else(|error| panic!("{name}: {error}"))
    })
}

#[test]
fn layers_of_the_server_import_only_lower_ones() {
    let mut graph = imports(&[], &paths_of_the_server());
    assert!(graph["app"].contains_key("config"), "no imports were found");
    // It only keeps a released path.
    graph.remove("own");
    let depth = |name: &String| {
        LAYERS.iter().position(|layer| layer == name).unwrap_or_else(|| panic!("{name} is in no layer"))
    };
    for (importer, imports) in &graph {
        for (imported, place) in imports {
            assert!(depth(importer) < depth(imported), "{place}, which is in a higher layer");
        }
    }
}

/// The crates in a folder of `crates`, by their names in code.
fn crates_in(group: &str) -> BTreeMap<String, &'static PathBuf> {
    let members = CRATES.iter().filter(|(_, folder)| folder.parent().unwrap().ends_with(group));
    members.map(|(name, folder)| (format!("tickwire_{name}"), folder)).collect()
}

/// The places where the core of the server names the module `extensions`, its released alias `own`, or the crate of an extension.
fn imports_of_extensions(paths: &Paths) -> Vec<String> {
    let crates = crates_in("extensions");
    let is_core =
        |module: &[String]| module.first().is_some_and(|top| !["app", "config", "extensions", "own"].contains(&&**top));
    let is_extension = |module: &[String], path: &[String]| match from_root(module, path) {
        Some(path) => path.first().is_some_and(|top| top == "extensions" || top == "own"),
        None => path.first().is_some_and(|name| crates.contains_key(name)),
    };
    let found = paths.iter().filter(|(module, path)| is_core(module) && is_extension(module, path));
    found.map(|(module, path)| format!("{} uses {}", module.join("::"), path.join("::"))).collect()
}

#[test]
fn core_of_the_server_imports_no_extension() {
    assert_eq!(imports_of_extensions(&paths_of_the_server()), [""; 0]);
}

#[test]
fn import_of_an_extension_is_found_in_every_form() {
    for code in [
        "use crate::extensions::edge;",
        "use crate::own::Node;",
        "use tickwire_broker::*;",
        "fn f(_: tickwire_sinks::log::TickLog) {}",
        "fn f() { counter!(tickwire_coap::metrics::GONE); }",
    ] {
        let read = |module: &[String]| if module.is_empty() { "mod topics; mod app;" } else { code }.to_owned();
        let found = imports_of_extensions(&paths(&read));
        assert!(matches!(&found[..], [place] if place.starts_with("topics uses")), "{code}: {found:?}");
    }
}

#[test]
fn crates_of_the_core_depend_on_no_extension() {
    let extensions = crates_in("extensions");
    let core = crates_in("core");
    assert!(core.contains_key("tickwire_market") && extensions.contains_key("tickwire_broker"));
    for (name, folder) in core {
        let manifest = fs::read_to_string(folder.join("Cargo.toml")).unwrap().replace('-', "_");
        assert_eq!(extensions.keys().find(|extension| manifest.contains(*extension)), None, "{name}");
    }
}

/// `app` and `config` are single subjects, whose files may use each other.
#[test]
fn modules_of_a_layer_have_no_import_cycle() {
    let paths = paths_of_the_server();
    assert!(imports(&["protocols".to_owned()], &paths)["http"].contains_key("problem"), "no imports were found");
    for layer in LAYERS.into_iter().filter(|layer| !["app", "config"].contains(layer)) {
        if let Some(cycle) = shortest_cycle(&imports(&[layer.to_owned()], &paths)) {
            panic!("import cycle: {cycle}; move the shared part to a module below them");
        }
    }
}

#[test]
fn cycle_is_found_in_every_form_of_import_but_not_in_tests() {
    let cycle_with = |code: &str| {
        shortest_cycle(&imports(
            &[],
            &paths(&|module| match module.join("::").as_str() {
                "" => "mod a; mod b; mod c; pub use a::A;".to_owned(),
                "a" => "use crate::{b::{self, B}, other};".to_owned(),
                "b" => "mod inner { use super::super::c::*; }".to_owned(),
                _ => code.to_owned(),
            }),
        ))
    };
    for (code, path) in [
        ("use crate::a;", "crate::a"),
        ("use super::a::{A as B};", "super::a::A"),
        ("use crate::A;", "crate::A"),
        ("fn f() -> Vec<crate::a::A> {}", "crate::a::A"),
        ("fn f() { assert!(g(crate::a::f())); }", "crate::a::f"),
    ] {
        let expected = format!("a uses crate::b::self, b::inner uses super::super::c, c uses {path}");
        assert_eq!(cycle_with(code), Some(expected), "{code}");
    }
    for code in [
        "/// See [`crate::a`].\nfn f() { g!(\"crate::a\"); }",
        "#[cfg(test)] mod tests { use crate::a; }",
        "#[cfg(test)] use crate::a;",
        "enum E { #[cfg(test)] V(crate::a::A) }",
        "mod inner { use super::a; }",
    ] {
        assert_eq!(cycle_with(code), None, "{code}");
    }
}
