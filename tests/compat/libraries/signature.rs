//! Signatures as text that does not depend on how they are written: parameters have no names, types no modules, and `Self` is spelt out.

use quote::ToTokens;
use syn::{
    FnArg, GenericArgument, GenericParam, Generics, Path, PathArguments, ReceiverKind, ReturnType, Signature, Type,
    visit_mut::{self, VisitMut},
};

use super::modules::{Modules, Target, segments};

/// Writes types that stand in one module.
pub(crate) struct Writer<'a> {
    pub(crate) modules: &'a Modules,
    pub(crate) module: &'a str,
    /// The name that `Self` means.
    pub(crate) owner: &'a str,
}

impl Writer<'_> {
    pub(crate) fn kind(&mut self, kind: &Type) -> String {
        let mut kind = kind.clone();
        self.visit_type_mut(&mut kind);
        text(&kind)
    }

    pub(crate) fn path(&mut self, path: &Path) -> String {
        let mut path = path.clone();
        self.visit_path_mut(&mut path);
        text(&path)
    }

    /// `<T: Clone>(&self, T) -> Option<T>`.
    pub(crate) fn function(&mut self, signature: &Signature) -> String {
        let generics = self.generics(&signature.generics);
        let inputs: Vec<_> = signature.inputs.iter().map(|input| self.input(input)).collect();
        let call = if signature.asyncness.is_some() { " async" } else { "" };
        let output = match &signature.output {
            ReturnType::Default => String::new(),
            ReturnType::Type(_, kind) => format!(" -> {}", self.kind(kind)),
        };
        format!("{generics}({}){call}{output}", inputs.join(", "))
    }

    fn input(&mut self, input: &FnArg) -> String {
        match input {
            FnArg::Typed(input) => self.kind(&input.ty),
            FnArg::Receiver(receiver) => match &receiver.kind {
                ReceiverKind::Reference(_, _, Some(_)) => "&mut self".to_owned(),
                ReceiverKind::Reference(_, _, None) => "&self".to_owned(),
                ReceiverKind::Typed(_, kind) => format!("self: {}", self.kind(kind)),
                _ => "self".to_owned(),
            },
        }
    }

    /// Parameters that are types, with their bounds wherever these are written.
    fn generics(&mut self, generics: &Generics) -> String {
        let mut generics = generics.clone();
        self.visit_generics_mut(&mut generics);
        let parameters = generics.params.iter().filter(|parameter| !matches!(parameter, GenericParam::Lifetime(_)));
        let bounds = generics.where_clause.iter().flat_map(|clause| &clause.predicates).map(text);
        let all: Vec<_> = parameters.map(text).chain(bounds).collect();
        if all.is_empty() { String::new() } else { format!("<{}>", all.join(", ")) }
    }
}

impl VisitMut for Writer<'_> {
    fn visit_path_mut(&mut self, path: &mut Path) {
        let names = segments(path);
        let mut last = path.segments.last().expect("a path has a name").clone();
        if names == ["Self"] {
            last.ident = syn::Ident::new(self.owner, last.ident.span());
        } else if let Some(Target::Item(item)) = self.modules.resolve(self.module, &names) {
            let name = item.rsplit("::").next().expect("a path has a name");
            last.ident = syn::Ident::new(name, last.ident.span());
        }
        *path = last.into();
        visit_mut::visit_path_mut(self, path);
    }

    /// `Context<'_>` and `Context` are the same.
    fn visit_path_arguments_mut(&mut self, arguments: &mut PathArguments) {
        if let PathArguments::AngleBracketed(inner) = arguments {
            let kept = inner.args.iter().filter(|argument| !matches!(argument, GenericArgument::Lifetime(_)));
            inner.args = kept.cloned().collect();
            if inner.args.is_empty() {
                *arguments = PathArguments::None;
            }
        }
        visit_mut::visit_path_arguments_mut(self, arguments);
    }
}

/// Code with spaces only where a reader expects them.
pub(crate) fn text(code: &impl ToTokens) -> String {
    let spaced = code.to_token_stream().to_string();
    let letters: Vec<char> = spaced.chars().collect();
    let is_word = |letter: Option<&char>| letter.is_some_and(|letter| letter.is_alphanumeric() || *letter == '_');
    let mut text = String::new();
    for (place, letter) in letters.iter().enumerate() {
        let next = letters.get(place + 1);
        let before = place.checked_sub(1).and_then(|place| letters.get(place));
        if !letter.is_whitespace() || (is_word(before) && is_word(next)) {
            text.push(*letter);
        }
    }
    text.replace("->", " -> ").replace(',', ", ").replace('+', " + ").replace("&mut", "&mut ").replace("mut  ", "mut ")
}

#[test]
fn the_same_signature_has_one_text() {
    let modules = Modules::default();
    let mut writer = Writer { modules: &modules, module: "a", owner: "Owner" };
    let one: Signature =
        syn::parse_quote!(fn f(&mut self, first: std::sync::Arc<str>, all: [u8; 3]) -> Result<Self, Box<dyn E>>);
    let other: Signature = syn::parse_quote!(fn f(&mut self, a: Arc<str>, b: [u8; 3]) -> Result<Owner, Box<dyn a::E>>);
    assert_eq!(writer.function(&one), "(&mut self, Arc<str>, [u8;3]) -> Result<Owner, Box<dyn E>>");
    assert_eq!(writer.function(&one), writer.function(&other));
}
