//! Public items of the libraries, read from their sources: types, fields, variants, traits, functions, constants and `impl`s of traits.
//!
//! An item counts as present under each path that leads to it. So an old name may be a type alias or a re-export of the new one, and an
//! item may move to another library that the old one re-exports. Signatures may use the new names of types.
//!
//! Programs can build or match a struct whose fields are all public, and an enum, unless these are `#[non_exhaustive]`. A new field or
//! variant would break them, so the list has a line with all members of such a type.
//!
//! The sources are parsed instead of asking rustdoc for JSON: that format is unstable, changes with the compiler, and would compile all
//! dependencies once more. Items that a macro generates are not seen. Those of protobuf have their own list.

mod modules;
mod signature;

use std::{collections::BTreeMap, sync::LazyLock};

use syn::{
    Field, Fields, ImplItem, Item, ItemEnum, ItemStruct, ItemTrait, ItemType, Meta, TraitItem, Type, Visibility,
    punctuated::Punctuated, token::Comma,
};
use tickwire_tests::workspace::CRATES;

use self::{
    modules::{Modules, Target, is_hidden, is_optional, is_public, segments},
    signature::{Writer, text},
};
use crate::release::List;

/// The surface of one library.
#[derive(Default)]
pub(crate) struct Surface {
    pub(crate) items: List,
    /// Old names of types that have a new one.
    renamed: BTreeMap<String, String>,
}

impl Surface {
    /// Whether a released line differs from a present one only in names of types that are still available.
    pub(crate) fn has_renamed(&self, line: &str) -> bool {
        let end = line.find([' ', '(', '<']).unwrap_or(line.len());
        let (path, signature) = line.split_at(end);
        self.items.contains(&format!("{path}{}", renamed(signature, &self.renamed)))
    }

    /// The structs and enums that can never get a member, and that no release has under any path or former name.
    pub(crate) fn new_closed_types(&self, released: &List) -> Vec<&str> {
        let name = |path: &str| renamed(path.rsplit("::").next().unwrap_or(path), &self.renamed);
        let old_names =
            List::from_iter(released.iter().filter_map(|line| Some(name(line.split_once(" has only ")?.0))));
        let paths = self.items.iter().filter_map(|line| Some(line.split_once(" has only ")?.0));
        let paths = paths.filter(|path| !old_names.contains(&name(path)));
        paths.filter(|path| !self.items.contains(&format!("{path} variant"))).collect()
    }
}

fn renamed(signature: &str, names: &BTreeMap<String, String>) -> String {
    let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let mut text = String::new();
    let mut rest = signature;
    while !rest.is_empty() {
        let word = rest.find(|letter| !is_word(letter)).unwrap_or(rest.len());
        text.push_str(names.get(&rest[..word]).map_or(&rest[..word], String::as_str));
        let next = rest[word..].find(is_word).map_or(rest.len(), |next| word + next);
        text.push_str(&rest[word..next]);
        rest = &rest[next..];
    }
    text
}

/// The surface of each library of the workspace, by its name.
pub(crate) static SURFACES: LazyLock<BTreeMap<String, Surface>> = LazyLock::new(surfaces);

fn surfaces() -> BTreeMap<String, Surface> {
    let libraries = libraries();
    let modules = Modules::read(&libraries);
    // The commands are an internal part of the program and of the crate `tickwire`. All their items are hidden.
    // The rooms are released through `tickwire-broker`, whose list has them.
    // The history is a part of the server.
    let internal = ["tickwire-commands", "tickwire-rooms", "tickwire-history"];
    let offered = libraries.into_iter().filter(|library| !internal.contains(&library.as_str()));
    offered.map(|library| (library.clone(), Collector::surface(&modules, &library))).collect()
}

/// The names of all crates that are libraries.
fn libraries() -> Vec<String> {
    let libraries = CRATES.iter().filter(|(_, folder)| folder.join("src/lib.rs").is_file());
    let name = |folder: String| if folder == "tickwire" { folder } else { format!("tickwire-{folder}") };
    libraries.map(|(folder, _)| name(folder.clone())).collect()
}

/// The public paths of a library, each with the item that it leads to.
fn public_items(modules: &Modules, library: &str) -> Vec<(String, String)> {
    let root = library.replace('-', "_");
    let mut found = Vec::new();
    add_module(modules, &root, &root, &mut found);
    found
}

fn add_module(modules: &Modules, module: &str, path: &str, found: &mut Vec<(String, String)>) {
    let content = modules.module(module);
    let own =
        content.public.iter().map(|name| (Some(name), modules.resolve(module, &["self".to_owned(), name.clone()])));
    let exported = content.imports.iter().filter(|import| import.is_public);
    let exported = exported.map(|import| (import.name.as_ref(), modules.resolve(module, &import.path)));
    for (name, target) in own.chain(exported) {
        let path = name.map_or_else(|| path.to_owned(), |name| format!("{path}::{name}"));
        match target {
            // A module that exports one around it has no end.
            Some(Target::Module(inner)) if !module.starts_with(&inner) => add_module(modules, &inner, &path, found),
            Some(Target::Item(item)) => found.push((path, item)),
            _ => {}
        }
    }
}

/// Collects the lines of a surface.
struct Collector<'a> {
    modules: &'a Modules,
    surface: Surface,
}

impl Collector<'_> {
    /// The surface of a whole library.
    fn surface(modules: &Modules, library: &str) -> Surface {
        let mut collector = Collector { modules, surface: Surface::default() };
        for (path, item) in public_items(modules, library) {
            collector.add(&path, &item);
        }
        collector.surface
    }

    /// Adds an item that is public under this path.
    fn add(&mut self, path: &str, item: &str) {
        let (module, name) = item.rsplit_once("::").expect("an item is in a module");
        let public_name = path.rsplit("::").next().expect("a path has a name");
        if public_name != name {
            self.surface.renamed.insert(public_name.to_owned(), name.to_owned());
        }
        let modules = self.modules;
        match modules.item(item) {
            Item::Struct(kind) => self.add_struct(path, module, kind),
            Item::Enum(kind) => self.add_enum(path, module, kind),
            Item::Trait(kind) => self.add_trait(path, module, kind),
            Item::Type(alias) => self.add_alias(path, module, alias),
            Item::Fn(function) => {
                let signature = self.writer(module, "").function(&function.sig);
                self.line(format!("{path}{signature}"));
            }
            Item::Const(value) => self.add_value(path, module, "", &value.ty),
            Item::Static(value) => self.add_value(path, module, "", &value.ty),
            _ => {}
        }
        self.add_impls(path, item, name);
    }

    fn line(&mut self, line: String) {
        self.surface.items.insert(line);
    }

    fn writer<'b>(&'b self, module: &'b str, owner: &'b str) -> Writer<'b> {
        Writer { modules: self.modules, module, owner }
    }

    fn add_value(&mut self, path: &str, module: &str, owner: &str, kind: &Type) {
        let mut kind = kind.clone();
        // A list of all variants becomes longer with each new one.
        if let Type::Array(array) = &mut kind {
            array.len = syn::parse_quote!(_);
        }
        let kind = self.writer(module, owner).kind(&kind);
        self.line(format!("{path} const {kind}"));
    }

    fn add_struct(&mut self, path: &str, module: &str, item: &ItemStruct) {
        self.line(format!("{path} struct"));
        self.add_derives(path, &item.attrs);
        self.add_fields(path, module, &item.ident.to_string(), &item.fields, false);
        if item.fields.iter().all(|field| is_public(&field.vis)) {
            self.add_members(path, &item.attrs, field_names(&item.fields));
        }
    }

    /// Adds the line with all fields or variants of a type, unless programs must expect more of them.
    fn add_members(&mut self, path: &str, attributes: &[syn::Attribute], mut members: Vec<String>) {
        if !attributes.iter().any(|attribute| attribute.path().is_ident("non_exhaustive")) {
            members.sort();
            self.line(format!("{path} has only [{}]", members.join(" ")));
        }
    }

    fn add_fields(&mut self, path: &str, module: &str, owner: &str, fields: &Fields, all_public: bool) {
        for (name, field) in field_names(fields).into_iter().zip(fields) {
            if all_public || is_public(&field.vis) {
                let kind = self.writer(module, owner).kind(&field.ty);
                self.line(format!("{path}.{name} {kind}"));
            }
        }
    }

    fn add_enum(&mut self, path: &str, module: &str, item: &ItemEnum) {
        self.line(format!("{path} enum"));
        self.add_derives(path, &item.attrs);
        for variant in &item.variants {
            let variant_path = format!("{path}::{}", variant.ident);
            self.add_fields(&variant_path, module, &item.ident.to_string(), &variant.fields, true);
            self.line(format!("{variant_path} variant"));
            self.add_members(&variant_path, &variant.attrs, field_names(&variant.fields));
        }
        let variants = item.variants.iter().filter(|variant| !is_optional(&variant.attrs));
        self.add_members(path, &item.attrs, variants.map(|variant| variant.ident.to_string()).collect());
    }

    fn add_trait(&mut self, path: &str, module: &str, item: &ItemTrait) {
        let owner = item.ident.to_string();
        let mut required = Vec::new();
        for part in &item.items {
            let name = match part {
                TraitItem::Fn(function) => {
                    let signature = self.writer(module, &owner).function(&function.sig);
                    self.line(format!("{path}::{}{signature}", function.sig.ident));
                    function.default.is_none().then_some(&function.sig.ident)
                }
                TraitItem::Const(value) => value.default.is_none().then_some(&value.ident),
                TraitItem::Type(kind) => kind.default.is_none().then_some(&kind.ident),
                _ => None,
            };
            required.extend(name.map(ToString::to_string));
        }
        // One more would break the programs that implement it.
        required.sort();
        self.line(format!("{path} trait, requires {}", required.join(" ")));
    }

    /// An alias of a type of ours has all that the type has.
    fn add_alias(&mut self, path: &str, module: &str, alias: &ItemType) {
        if let Type::Path(kind) = &*alias.ty
            && let Some(Target::Item(item)) = self.modules.resolve(module, &segments(&kind.path))
        {
            return self.add(path, &item);
        }
        let kind = self.writer(module, "").kind(&alias.ty);
        self.line(format!("{path} type {kind}"));
    }

    fn add_derives(&mut self, path: &str, attributes: &[syn::Attribute]) {
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("derive")) {
            let derived = attribute.parse_args_with(Punctuated::<Meta, Comma>::parse_terminated).unwrap();
            for name in derived.iter().filter_map(|meta| meta.path().segments.last()) {
                self.line(format!("{path} impl {}", text(&name.ident)));
            }
        }
    }

    fn add_impls(&mut self, path: &str, item: &str, owner: &str) {
        let modules = self.modules;
        for (module, block) in modules.impls(item).iter().filter(|(_, block)| !is_optional(&block.attrs)) {
            if let Some((implemented, _)) = &block.trait_ {
                let implemented = self.writer(module, owner).path(implemented);
                self.line(format!("{path} impl {implemented}"));
                continue;
            }
            for part in &block.items {
                self.add_associated(path, module, owner, part);
            }
        }
    }

    fn add_associated(&mut self, path: &str, module: &str, owner: &str, part: &ImplItem) {
        let is_listed = |visibility: &Visibility, attributes: &[syn::Attribute]| {
            is_public(visibility) && !is_optional(attributes) && !is_hidden(attributes)
        };
        match part {
            ImplItem::Fn(function) if is_listed(&function.vis, &function.attrs) => {
                let signature = self.writer(module, owner).function(&function.sig);
                let path = format!("{path}::{}", function.sig.ident);
                if function.sig.constness.is_some() {
                    self.line(format!("{path} may be called in constants"));
                }
                self.line(format!("{path}{signature}"));
            }
            ImplItem::Const(value) if is_listed(&value.vis, &value.attrs) => {
                self.add_value(&format!("{path}::{}", value.ident), module, owner, &value.ty);
            }
            _ => {}
        }
    }
}

/// The names of fields, or their places in a tuple.
fn field_names(fields: &Fields) -> Vec<String> {
    let name =
        |(place, field): (usize, &Field)| field.ident.as_ref().map_or_else(|| place.to_string(), ToString::to_string);
    fields.iter().enumerate().map(name).collect()
}

/// The lines of the library `tickwire_a` with the code `released` that the present libraries lack.
#[cfg(test)]
fn missing(released: &str, present: &[(&str, &str)]) -> Vec<String> {
    let before = Collector::surface(&Modules::parse(&[("tickwire_a", released)]), "tickwire-a");
    let after = Collector::surface(&Modules::parse(present), "tickwire-a");
    before.items.into_iter().filter(|line| !after.items.contains(line) && !after.has_renamed(line)).collect()
}

#[test]
fn new_member_breaks_only_types_that_programs_build_or_match() {
    let cases = [
        ("pub struct A { pub x: u8, /*new*/ }", "pub y: u8", Some("tickwire_a::A has only [x]")),
        ("pub struct A { pub x: u8, /*new*/ }", "y: u8", Some("tickwire_a::A has only [x]")),
        ("pub enum A { X, /*new*/ }", "Y", Some("tickwire_a::A has only [X]")),
        ("pub enum A { X { x: u8, /*new*/ } }", "y: u8", Some("tickwire_a::A::X has only [x]")),
        ("pub struct A { pub x: u8, z: u8, /*new*/ }", "pub y: u8", None),
        ("#[non_exhaustive] pub struct A { pub x: u8, /*new*/ }", "pub y: u8", None),
        ("#[non_exhaustive] pub enum A { X, /*new*/ }", "Y", None),
    ];
    for (released, member, broken) in cases {
        let present = released.replace("/*new*/", member);
        assert_eq!(missing(released, &[("tickwire_a", &present)]), Vec::from_iter(broken), "{present}");
    }
}

#[test]
fn new_type_must_be_able_to_grow_unless_it_is_unstable() {
    let surface = |code| Collector::surface(&Modules::parse(&[("tickwire_a", code)]), "tickwire-a");
    let released = surface("pub enum Old { A }").items;
    let present = surface(
        "pub enum Renamed { A } pub type Old = Renamed; pub mod inner { pub use crate::Renamed; }
        pub struct Closed { pub x: u8 } #[non_exhaustive] pub enum Open { B } pub struct Private(u8);
        #[doc(hidden)] pub mod unstable { pub enum Shared { C } }",
    );
    assert_eq!(present.new_closed_types(&released), ["tickwire_a::Closed"]);
    assert!(!present.items.iter().any(|line| line.contains("Shared")));
}

#[test]
fn only_whole_names_are_replaced() {
    let names = BTreeMap::from([("Old".to_owned(), "New".to_owned())]);
    assert_eq!(renamed("(&self, Old, Older) -> Vec<Old>", &names), "(&self, New, Older) -> Vec<New>");
}

#[test]
fn an_old_name_counts_as_present_if_it_leads_to_the_new_item() {
    let released =
        "pub struct Old(pub u8); impl Old { pub fn go(&self, other: Other) -> Self {} } pub enum Other { A }";
    let renamed = "mod inner { pub struct New(pub u8); impl New { pub fn go(&self, second: Second) -> New {} } pub enum Second { A } }
        pub use inner::{New, Second, Second as Other}; pub type Old = New;";
    let moved = [("tickwire_a", "pub use tickwire_b::*;"), ("tickwire_b", released)];
    let removed = renamed.replace("pub fn go", "fn go");
    assert_eq!(missing(released, &[("tickwire_a", renamed)]), Vec::<String>::new());
    assert_eq!(missing(released, &moved), Vec::<String>::new());
    assert_eq!(missing(released, &[("tickwire_a", &removed)]), ["tickwire_a::Old::go(&self, Other) -> Old"]);
}
