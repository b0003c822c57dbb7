//! The modules of the libraries as parsed, and which item a name in one of them means.
//!
//! Items and modules are called by the path of their definition: `tickwire_client::options::Options`.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use syn::{Attribute, Item, ItemImpl, Type, UseTree, Visibility};
use tickwire_tests::workspace::CRATES;

/// All modules of some libraries.
#[derive(Default)]
pub(crate) struct Modules {
    modules: BTreeMap<String, Module>,
    items: BTreeMap<String, Item>,
    /// By the type or trait that they are about.
    impls: BTreeMap<String, Vec<(String, ItemImpl)>>,
}

/// What stands in one module, besides its items.
#[derive(Default)]
pub(crate) struct Module {
    /// Names of items and inner modules, public ones only.
    pub(crate) public: Vec<String>,
    pub(crate) imports: Vec<Import>,
}

/// A `use` of one name, or of all names of a module.
pub(crate) struct Import {
    /// `None` for all.
    pub(crate) name: Option<String>,
    pub(crate) path: Vec<String>,
    pub(crate) is_public: bool,
}

/// What a name means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    Module(String),
    Item(String),
}

impl Modules {
    /// Reads libraries of the workspace, such as `tickwire-client`.
    pub(crate) fn read(libraries: &[String]) -> Self {
        let mut modules = Self::default();
        for library in libraries {
            let root = CRATES[library.trim_start_matches("tickwire-")].join("src/lib.rs");
            modules.add_file(&library.replace('-', "_"), &root, true);
        }
        modules.index_impls();
        modules
    }

    /// Libraries with this code, each in one file.
    #[cfg(test)]
    pub(crate) fn parse(libraries: &[(&str, &str)]) -> Self {
        let mut modules = Self::default();
        for (name, code) in libraries {
            modules.add(name, syn::parse_file(code).unwrap().items, Path::new(""));
        }
        modules.index_impls();
        modules
    }

    pub(crate) fn module(&self, path: &str) -> &Module {
        &self.modules[path]
    }

    pub(crate) fn item(&self, path: &str) -> &Item {
        &self.items[path]
    }

    /// The `impl` blocks of a type, each with its module.
    pub(crate) fn impls(&self, path: &str) -> &[(String, ItemImpl)] {
        self.impls.get(path).map_or(&[], Vec::as_slice)
    }

    /// What a path means in a module; `None` if it leads out of these libraries.
    pub(crate) fn resolve(&self, module: &str, path: &[String]) -> Option<Target> {
        let (first, rest) = path.split_first()?;
        let start = match first.as_str() {
            "crate" => Target::Module(module.split("::").next()?.to_owned()),
            "self" => Target::Module(module.to_owned()),
            "super" => Target::Module(parent(module)?.to_owned()),
            name => self.find(module, name).or_else(|| self.library(name))?,
        };
        rest.iter().try_fold(start, |target, name| match target {
            Target::Module(module) if name == "super" => Some(Target::Module(parent(&module)?.to_owned())),
            Target::Module(module) => self.find(&module, name),
            Target::Item(_) => None,
        })
    }

    fn library(&self, name: &str) -> Option<Target> {
        self.modules.contains_key(name).then(|| Target::Module(name.to_owned()))
    }

    /// What a name means in a module.
    fn find(&self, module: &str, name: &str) -> Option<Target> {
        let own = format!("{module}::{name}");
        if self.items.contains_key(&own) {
            return Some(Target::Item(own));
        }
        if self.modules.contains_key(&own) {
            return Some(Target::Module(own));
        }
        let imports = &self.modules.get(module)?.imports;
        // `use name;` names a library.
        let named = imports.iter().find(|import| import.name.as_deref() == Some(name) && import.path[0] != name);
        if let Some(import) = named {
            return self.resolve(module, &import.path);
        }
        let all = imports.iter().filter(|import| import.name.is_none() && import.path[0] != name);
        all.filter_map(|import| self.resolve(module, &import.path)).find_map(|target| match target {
            Target::Module(inner) if inner != module => self.find(&inner, name),
            _ => None,
        })
    }

    fn add_file(&mut self, module: &str, file: &Path, owns_folder: bool) {
        let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let parsed = syn::parse_file(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let folder = if owns_folder { file.parent().unwrap().to_owned() } else { file.with_extension("") };
        self.add(module, parsed.items, &folder);
    }

    fn add(&mut self, module: &str, items: Vec<Item>, folder: &Path) {
        let mut content = Module::default();
        for item in items.into_iter().filter(|item| !is_optional(attributes(item))) {
            match item {
                Item::Use(item) => {
                    let is_public = is_public(&item.vis);
                    add_imports(&item.tree, &mut Vec::new(), is_public, &mut content.imports);
                }
                Item::Impl(item) => self.impls.entry(String::new()).or_default().push((module.to_owned(), item)),
                Item::Mod(item) => {
                    let name = item.ident.to_string();
                    let path = format!("{module}::{name}");
                    content.public.extend((is_public(&item.vis) && !is_hidden(&item.attrs)).then(|| name.clone()));
                    match item.content {
                        Some((_, items)) => self.add(&path, items, &folder.join(name)),
                        None => {
                            let (file, owns_folder) = module_file(folder, &name);
                            self.add_file(&path, &file, owns_folder);
                        }
                    }
                }
                item => {
                    if let Some((name, visibility)) = named(&item) {
                        content
                            .public
                            .extend((is_public(visibility) && !is_hidden(attributes(&item))).then(|| name.clone()));
                        self.items.insert(format!("{module}::{name}"), item);
                    }
                }
            }
        }
        self.modules.insert(module.to_owned(), content);
    }

    fn index_impls(&mut self) {
        for (module, item) in self.impls.remove("").unwrap_or_default() {
            if let Type::Path(kind) = &*item.self_ty
                && let Some(Target::Item(target)) = self.resolve(&module, &segments(&kind.path))
            {
                self.impls.entry(target).or_default().push((module, item));
            }
        }
    }
}

/// The names of a path, without its generic arguments.
pub(crate) fn segments(path: &syn::Path) -> Vec<String> {
    path.segments.iter().map(|segment| segment.ident.to_string()).collect()
}

pub(crate) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Whether something exists only in tests or with a feature.
pub(crate) fn is_optional(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident("cfg"))
}

/// Whether an item is public only for another crate of this workspace.
pub(crate) fn is_hidden(attributes: &[Attribute]) -> bool {
    let is_hidden = |attribute: &Attribute| attribute.parse_args::<syn::Ident>().is_ok_and(|name| name == "hidden");
    attributes.iter().any(|attribute| attribute.path().is_ident("doc") && is_hidden(attribute))
}

fn parent(module: &str) -> Option<&str> {
    module.rsplit_once("::").map(|(parent, _)| parent)
}

fn module_file(folder: &Path, name: &str) -> (PathBuf, bool) {
    let file = folder.join(format!("{name}.rs"));
    if file.is_file() { (file, false) } else { (folder.join(name).join("mod.rs"), true) }
}

fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Use(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Const(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        _ => &[],
    }
}

fn named(item: &Item) -> Option<(String, &Visibility)> {
    let (name, visibility) = match item {
        Item::Const(item) => (&item.ident, &item.vis),
        Item::Enum(item) => (&item.ident, &item.vis),
        Item::Fn(item) => (&item.sig.ident, &item.vis),
        Item::Static(item) => (&item.ident, &item.vis),
        Item::Struct(item) => (&item.ident, &item.vis),
        Item::Trait(item) => (&item.ident, &item.vis),
        Item::Type(item) => (&item.ident, &item.vis),
        _ => return None,
    };
    Some((name.to_string(), visibility))
}

fn add_imports(tree: &UseTree, path: &mut Vec<String>, is_public: bool, found: &mut Vec<Import>) {
    let mut add = |name, path| found.push(Import { name, path, is_public });
    match tree {
        UseTree::Path(inner) => {
            path.push(inner.ident.to_string());
            add_imports(&inner.tree, path, is_public, found);
            path.pop();
        }
        UseTree::Group(group) => group.items.iter().for_each(|tree| add_imports(tree, path, is_public, found)),
        UseTree::Glob(_) => add(None, path.clone()),
        UseTree::Name(leaf) if leaf.ident == "self" => add(path.last().cloned(), path.clone()),
        UseTree::Name(leaf) => add(Some(leaf.ident.to_string()), joined(path, &leaf.ident)),
        UseTree::Rename(leaf) => add(Some(leaf.rename.to_string()), joined(path, &leaf.ident)),
    }
}

fn joined(path: &[String], name: &syn::Ident) -> Vec<String> {
    path.iter().cloned().chain([name.to_string()]).collect()
}
