//! Compares documents at rest with live documents of `yrs` that several clients edit at the same time.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod javascript;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use proptest::{prelude::*, sample::Index, test_runner::RngSeed};
use tickwire_yjs::{Document, StateVector, Update};
use yrs::{
    Any, Array, ArrayPrelim, Doc, GetString, In, Map, MapPrelim, OffsetKind, Options, Out, ReadTxn, Text, TextPrelim,
    Transact, XmlElementPrelim, XmlFragment, XmlTextPrelim,
    block::ClientID,
    types::{Attrs, ToJson, text::YChange},
    updates::{decoder::Decode, encoder::Encode},
};

const CLIENTS: usize = 3;

#[derive(Debug, Clone)]
enum Step {
    /// A client changes something at a position.
    Edit {
        client: usize,
        edit: Edit,
        at: Index,
        is_nested: bool,
    },
    /// A client receives everything that another one has.
    Sync {
        from: usize,
        to: usize,
    },
    /// The server receives one of the updates that are on their way.
    Receive(Index),
    /// A compute thread begins to compact the document, or is done with it.
    Snapshot,
    Replace,
}

#[derive(Debug, Clone, Copy)]
enum Edit {
    Type(&'static str),
    Delete,
    Format(bool),
    SetKey(&'static str),
    RemoveKey(&'static str),
    Push,
    Remove,
    Xml,
}

fn step() -> impl Strategy<Value = Step> {
    let client = || 0..CLIENTS;
    let text = prop::sample::select(vec!["a", "hello", "ä€", "x\n"]);
    let key = || prop::sample::select(vec!["k", "l"]);
    let edit = prop_oneof![
        4 => text.prop_map(Edit::Type),
        2 => Just(Edit::Delete),
        1 => any::<bool>().prop_map(Edit::Format),
        2 => key().prop_map(Edit::SetKey),
        1 => key().prop_map(Edit::RemoveKey),
        2 => Just(Edit::Push),
        1 => Just(Edit::Remove),
        1 => Just(Edit::Xml),
    ];
    prop_oneof![
        8 => (client(), edit, any::<Index>(), any::<bool>())
            .prop_map(|(client, edit, at, is_nested)| Step::Edit { client, edit, at, is_nested }),
        2 => (client(), client()).prop_map(|(from, to)| Step::Sync { from, to }),
        6 => any::<Index>().prop_map(Step::Receive),
        1 => Just(Step::Snapshot),
        1 => Just(Step::Replace),
    ]
}

/// A live document, and the updates that it has sent.
struct Client {
    doc: Doc,
    sent: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl Client {
    fn new(id: u64) -> Self {
        // Without the cleanup, which deletes other formats depending on how updates are grouped.
        let options = Options {
            offset_kind: OffsetKind::Utf16,
            cleanup_formatting: false,
            ..Options::with_client_id(ClientID::new(id))
        };
        let doc = Doc::with_options(options);
        let sent = Arc::<Mutex<Vec<Vec<u8>>>>::default();
        let updates = Arc::clone(&sent);
        doc.observe_update_v1("sent", move |txn, event| {
            if txn.origin().is_none() {
                updates.lock().unwrap().push(event.update.clone());
            }
        })
        .unwrap();
        Self { doc, sent }
    }

    fn apply(&self, update: &[u8]) {
        let update = yrs::Update::decode_v1(update).unwrap();
        self.doc.transact_mut_with("received").apply_update(update).unwrap();
    }

    fn state_vector(&self) -> yrs::StateVector {
        self.doc.transact().state_vector()
    }

    fn missing(&self, known: &yrs::StateVector) -> Vec<u8> {
        self.doc.transact().encode_state_as_update_v1(known)
    }

    /// The content as a user sees it.
    fn content(&self) -> String {
        let (text, map) = (self.doc.get_or_insert_text("text"), self.doc.get_or_insert_map("map"));
        let (array, xml) = (self.doc.get_or_insert_array("array"), self.doc.get_or_insert_xml_fragment("xml"));
        let txn = self.doc.transact();
        // One entry for each letter, because live documents split texts where something was deleted.
        let letters = text.diff(&txn, YChange::identity).into_iter().flat_map(|part| {
            let attributes = part.attributes.as_deref().map(|attributes| format!("{:?}", sorted(attributes)));
            let letters: Vec<char> = part.insert.to_string(&txn).chars().collect();
            letters.into_iter().map(move |letter| (letter, attributes.clone()))
        });
        let text: Vec<_> = letters.collect();
        format!("{text:?} {} {} {}", shown(&map.to_json(&txn)), shown(&array.to_json(&txn)), xml.get_string(&txn))
    }
}

fn sorted(attributes: &Attrs) -> BTreeMap<&str, String> {
    attributes.iter().map(|(key, value)| (&**key, shown(value))).collect()
}

/// The value as text, with sorted keys.
fn shown(value: &Any) -> String {
    match value {
        Any::Map(map) => {
            format!("{:?}", map.iter().map(|(key, value)| (key, shown(value))).collect::<BTreeMap<_, _>>())
        }
        Any::Array(values) => format!("{:?}", values.iter().map(shown).collect::<Vec<_>>()),
        other => other.to_string(),
    }
}

fn edit(client: &Client, edit: Edit, at: Index, is_nested: bool) {
    let doc = &client.doc;
    let (text, map) = (doc.get_or_insert_text("text"), doc.get_or_insert_map("map"));
    let (array, xml) = (doc.get_or_insert_array("array"), doc.get_or_insert_xml_fragment("xml"));
    let mut txn = doc.transact_mut();
    let txn = &mut txn;
    let place = |len: u32| u32::try_from(at.index(len as usize + 1)).unwrap();
    let nested = array.iter(txn).find_map(|value| if let Out::YMap(map) = value { Some(map) } else { None });
    let map = nested.filter(|_| is_nested).unwrap_or(map);
    match edit {
        Edit::Type(letters) => text.insert(txn, place(text.len(txn)), letters),
        Edit::Delete => {
            let start = place(text.len(txn));
            let len = (text.len(txn) - start).min(3);
            text.remove_range(txn, start, len);
        }
        Edit::Format(is_bold) => {
            let start = place(text.len(txn));
            let bold = Attrs::from([("b".into(), if is_bold { Any::Bool(true) } else { Any::Null })]);
            text.format(txn, start, (text.len(txn) - start).min(4), bold);
        }
        Edit::SetKey(key) => {
            map.insert(txn, key, value(at, is_nested));
        }
        Edit::RemoveKey(key) => {
            map.remove(txn, key);
        }
        Edit::Push => {
            array.insert(txn, place(array.len(txn)), value(at, is_nested));
        }
        Edit::Remove if array.len(txn) > 0 => array.remove(txn, place(array.len(txn) - 1)),
        Edit::Xml if xml.len(txn) > 2 => xml.remove_range(txn, place(1), 1),
        Edit::Xml if is_nested => {
            xml.push_back(txn, XmlTextPrelim::new("in xml"));
        }
        Edit::Xml => {
            xml.push_back(txn, XmlElementPrelim::new("p", [XmlTextPrelim::new("in p").into()]));
        }
        Edit::Remove => {}
    }
}

fn value(at: Index, is_nested: bool) -> In {
    match (at.index(4), is_nested) {
        (0, true) => MapPrelim::from([("inner", "map")]).into(),
        (1, true) => ArrayPrelim::from([1, 2]).into(),
        (2, true) => TextPrelim::new("inner text").into(),
        (0, false) => Any::Null.into(),
        (1, false) => Any::from(vec![1_u8, 2]).into(),
        (number, _) => Any::from(f64::from(u32::try_from(number).unwrap())).into(),
    }
}

fn from_parts<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Client {
    let client = Client::new(99);
    parts.into_iter().for_each(|part| client.apply(part));
    client
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    /// The server receives updates in any order, even if they depend on later ones, and compacts at any time.
    #[test]
    fn document_at_rest_has_the_content_of_live_documents(steps in prop::collection::vec(step(), 1..60)) {
        let clients = [1, 2, 3_000_000_000].map(Client::new);
        let (mut document, mut snapshot, mut on_their_way, mut seq) = (Document::default(), None, Vec::new(), 0);
        let mut all = Vec::new();
        let mut receive = |document: &mut Document, update: Vec<u8>| {
            seq += 1;
            document.append(seq, &Update::check(update.into()).unwrap());
        };
        for step in steps {
            match step {
                Step::Edit { client, edit: change, at, is_nested } => edit(&clients[client], change, at, is_nested),
                Step::Sync { from, to } => clients[to].apply(&clients[from].missing(&clients[to].state_vector())),
                Step::Receive(_) if on_their_way.is_empty() => {}
                Step::Receive(index) => {
                    let index = index.index(on_their_way.len());
                    receive(&mut document, on_their_way.remove(index));
                }
                Step::Snapshot => snapshot = Some(document.snapshot()),
                Step::Replace => {
                    if let Some(snapshot) = snapshot.take() {
                        document.replace(snapshot.compact());
                    }
                }
            }
            for client in &clients {
                let sent = std::mem::take(&mut *client.sent.lock().unwrap());
                all.extend(sent.iter().cloned());
                on_their_way.extend(sent);
            }
        }
        let late = &clients[0];
        let known = StateVector::decode(&late.state_vector().encode_v1()).unwrap();
        on_their_way.into_iter().for_each(|update| receive(&mut document, update));

        let live = from_parts(all.iter().map(Vec::as_slice));
        prop_assert_eq!(document.state_vector(), StateVector::decode(&live.state_vector().encode_v1()).unwrap());
        let content = live.content();
        if let Some(parts) = document.quick_answer(&StateVector::default()) {
            prop_assert_eq!(from_parts(parts.iter().map(|part| &part[..])).content(), content.clone());
        }
        late.apply(&document.snapshot().missing(&known));
        prop_assert_eq!(late.content(), content.clone());

        prop_assert!(document.replace(document.snapshot().compact()));
        prop_assert_eq!(document.updates_len(), 0);
        prop_assert_eq!(from_parts([&document.compacted()[..]]).content(), content);
        let answer = document.quick_answer(&document.state_vector()).unwrap();
        prop_assert!(answer.iter().all(|update| update[0] == 0), "only deletions");
    }
}
