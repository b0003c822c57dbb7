//! Converts one JSON value to canonical form.

use std::{
    borrow::Cow,
    hash::{BuildHasher, RandomState},
    ops::Range,
};

use hashbrown::HashTable;
use smallvec::SmallVec;

use super::{
    DEPTH_MAX, JsonError,
    scanner::{Scanner, Token},
    string::rewrite_string,
};

/// Objects with this many keys or more look up their keys by hash. For smaller objects, comparing all keys is faster.
const KEYS_SCANNED_MAX: usize = 16;

/// An array or object that has not ended yet.
enum Level {
    Array,
    Object(Object),
}

/// This type is small, because each `[` or `{` of a client takes the room of one.
struct Object {
    /// The index of this object's first key in [`Canonicaliser::keys`].
    first_key: u32,
    /// The same keys by hash, as indices into [`Canonicaliser::keys`]. `None` while the object has few keys.
    index: Option<Box<HashTable<u32>>>,
    /// The length of the canonical form before the comma in front of the current member.
    member_start: u32,
    /// Whether the key of the current member is a duplicate. Such a member is removed when it ends.
    repeated: bool,
}

/// The canonical text of a key, including its quotes. It is a range of the input or of [`Canonicaliser::rewritten_keys`]. Keys are equal if
/// their canonical texts are equal.
///
/// This type is small, because clients can make the server store one for every few bytes that they send.
#[derive(Clone, Copy)]
struct Key {
    start: u32,
    end: u32,
    rewritten: bool,
}

impl Key {
    fn new(start: usize, end: usize, rewritten: bool) -> Self {
        Self { start: to_u32(start), end: to_u32(end), rewritten }
    }

    fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// Converts an offset or a count. The canonical form is never longer than the input.
fn to_u32(offset: usize) -> u32 {
    u32::try_from(offset).expect("Scanner::new refuses texts of 4 GiB or more")
}

/// Converts one value. Open arrays and objects are on an explicit stack instead of the call stack.
pub(super) struct Canonicaliser<'s, 'a> {
    scanner: &'s mut Scanner<'a>,
    start: usize,
    /// The canonical form of the input up to `copied`. The input from there on has been canonical so far.
    out: Vec<u8>,
    copied: usize,
    levels: SmallVec<Level, 4>,
    keys: SmallVec<Key, 16>,
    rewritten_keys: Vec<u8>,
    /// Randomly seeded, so that clients cannot choose keys with colliding hashes.
    hasher: Option<RandomState>,
}

impl<'s, 'a> Canonicaliser<'s, 'a> {
    pub(super) fn new(scanner: &'s mut Scanner<'a>) -> Self {
        let start = scanner.at;
        Self {
            scanner,
            start,
            out: Vec::new(),
            copied: start,
            levels: SmallVec::new(),
            keys: SmallVec::new(),
            rewritten_keys: Vec::new(),
            hasher: None,
        }
    }

    pub(super) fn run(mut self) -> Result<Cow<'a, [u8]>, JsonError> {
        loop {
            let complete = self.begin_value()?;
            if complete && self.end_value()? {
                break;
            }
        }
        let text = self.scanner.text;
        let end = self.scanner.at;
        if self.copied == self.start {
            return Ok(Cow::Borrowed(&text[self.start..end]));
        }
        self.out.extend_from_slice(&text[self.copied..end]);
        Ok(Cow::Owned(self.out))
    }

    /// Reads a scalar, an empty array or an empty object, or the start of another array or object up to its first value. Returns whether the
    /// value is complete.
    fn begin_value(&mut self) -> Result<bool, JsonError> {
        match self.scanner.peek() {
            Some(b'"') => {
                let token = self.scanner.string()?;
                self.copy_string(&token);
            }
            Some(b'-' | b'0'..=b'9') => self.scanner.number()?,
            Some(b't') => self.scanner.literal(b"true")?,
            Some(b'f') => self.scanner.literal(b"false")?,
            Some(b'n') => self.scanner.literal(b"null")?,
            Some(b'[') => {
                self.open(Level::Array)?;
                if !self.scanner.take(b']') {
                    return Ok(false);
                }
                self.levels.pop();
            }
            Some(b'{') => {
                let first_key = to_u32(self.keys.len());
                self.open(Level::Object(Object { first_key, index: None, member_start: 0, repeated: false }))?;
                if !self.scanner.take(b'}') {
                    self.key()?;
                    return Ok(false);
                }
                self.levels.pop();
            }
            _ => return Err(self.scanner.unexpected()),
        }
        Ok(true)
    }

    fn open(&mut self, level: Level) -> Result<(), JsonError> {
        if self.levels.len() == DEPTH_MAX {
            return Err(JsonError::Depth { at: self.scanner.at });
        }
        self.scanner.at += 1;
        self.levels.push(level);
        self.skip_space();
        Ok(())
    }

    /// Continues after a value up to the start of the next one, and closes arrays and objects on the way. Returns whether the outermost value is
    /// complete.
    fn end_value(&mut self) -> Result<bool, JsonError> {
        loop {
            let at = self.scanner.at;
            match self.levels.last() {
                None => return Ok(true),
                Some(Level::Object(object)) if object.repeated => self.truncate(object.member_start as usize, at),
                Some(_) => {}
            }
            self.skip_space();
            let before_comma = self.len_at(self.scanner.at);
            match self.levels.last_mut() {
                Some(Level::Array) if self.scanner.take(b']') => {}
                Some(Level::Object(object)) if self.scanner.take(b'}') => self.keys.truncate(object.first_key as usize),
                Some(Level::Array) => {
                    self.scanner.expect(b',')?;
                    self.skip_space();
                    return Ok(false);
                }
                Some(Level::Object(object)) => {
                    (object.member_start, object.repeated) = (to_u32(before_comma), false);
                    self.scanner.expect(b',')?;
                    self.skip_space();
                    self.key()?;
                    return Ok(false);
                }
                None => return Ok(true),
            }
            self.levels.pop();
        }
    }

    /// Reads a key and its colon.
    fn key(&mut self) -> Result<(), JsonError> {
        let token = self.scanner.string()?;
        self.copy_string(&token);
        let key = if token.canonical {
            Key::new(token.start, token.end, false)
        } else {
            let start = self.rewritten_keys.len();
            rewrite_string(&mut self.rewritten_keys, &self.scanner.text[token.start..token.end]);
            Key::new(start, self.rewritten_keys.len(), true)
        };
        let repeated = !self.insert_key(key);
        if let Some(Level::Object(object)) = self.levels.last_mut() {
            object.repeated = repeated;
        }
        self.skip_space();
        self.scanner.expect(b':')?;
        self.skip_space();
        Ok(())
    }

    /// Adds a key to the innermost object. `false`: the object has this key already.
    fn insert_key(&mut self, key: Key) -> bool {
        let (input, rewritten) = (self.scanner.text, &self.rewritten_keys);
        let text = |key: Key| if key.rewritten { &rewritten[key.range()] } else { &input[key.range()] };
        let Some(Level::Object(object)) = self.levels.last_mut() else { return true };
        let known = &self.keys[object.first_key as usize..];
        if known.len() < KEYS_SCANNED_MAX {
            let new = known.iter().all(|other| text(*other) != text(key));
            if new {
                self.keys.push(key);
            }
            return new;
        }
        let hasher = self.hasher.get_or_insert_with(RandomState::new);
        let index = object.index.get_or_insert_with(|| {
            let mut index = Box::new(HashTable::with_capacity(4 * KEYS_SCANNED_MAX));
            let text_at = |at: &u32| text(self.keys[*at as usize]);
            for at in object.first_key..to_u32(self.keys.len()) {
                index.insert_unique(hasher.hash_one(text_at(&at)), at, |at| hasher.hash_one(text_at(at)));
            }
            index
        });
        let hash = hasher.hash_one(text(key));
        if index.find(hash, |at| text(self.keys[*at as usize]) == text(key)).is_some() {
            return false;
        }
        index.insert_unique(hash, to_u32(self.keys.len()), |at| hasher.hash_one(text(self.keys[*at as usize])));
        self.keys.push(key);
        true
    }

    fn copy_string(&mut self, token: &Token) {
        if token.canonical {
            return;
        }
        self.skip_input(token.start, token.end);
        rewrite_string(&mut self.out, &self.scanner.text[token.start..token.end]);
    }

    fn skip_space(&mut self) {
        let start = self.scanner.at;
        self.scanner.skip_space();
        if self.scanner.at > start {
            self.skip_input(start, self.scanner.at);
        }
    }

    /// Omits a part of the input from the output.
    fn skip_input(&mut self, from: usize, to: usize) {
        self.out.extend_from_slice(&self.scanner.text[self.copied..from]);
        self.copied = to;
    }

    /// The length of the canonical form of the input up to `at`.
    fn len_at(&self, at: usize) -> usize {
        self.out.len() + (at - self.copied)
    }

    /// Shortens the canonical form of the input up to `at` to `len` bytes.
    fn truncate(&mut self, len: usize, at: usize) {
        if len < self.out.len() {
            self.out.truncate(len);
            self.copied = at;
        } else {
            self.skip_input(self.copied + (len - self.out.len()), at);
        }
    }
}
