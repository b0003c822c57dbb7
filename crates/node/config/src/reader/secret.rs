//! Reads secrets, which no message shows.
//!
//! `echo` and many Kubernetes Secrets leave a newline at the end of a secret. Some programs that share the secret
//! remove it and others do not, so both texts are accepted.

use super::Section;
use crate::{
    Secret,
    layers::{Item, TreeNode, read_secret, without_line_end},
    problem::Origin,
    render::MASK,
    values::Setting as _,
};

/// What a source says about a secret.
struct Written<'a> {
    /// The key that is set: that of the secret, or of its file.
    key: &'a str,
    text: String,
    /// The text with the newline or the quotes around it.
    verbatim: String,
}

impl Section<'_> {
    /// Reads a secret from the key itself, or from the file that `<key>_file` names.
    pub(crate) fn secret(&self, key: &str, bytes_min: usize) -> Option<Secret> {
        let file_key = format!("{key}_file");
        let direct = self.lookup(key);
        let Some(from_file) = self.lookup(&file_key) else {
            let node = direct.or_else(|| {
                self.record(key, None, Origin::Default);
                None
            })?;
            let Ok(text) = String::read(node) else {
                self.problem(key, "is not a string; write it in quotes");
                return None;
            };
            let verbatim = node.alternative_text.as_ref().unwrap_or(&text).clone();
            let text = without_line_end(&text).to_owned();
            return self.accept_secret(Written { key, text, verbatim }, bytes_min);
        };
        if direct.is_some() {
            self.problem(&file_key, format!("{} is also set; remove one of the two", self.key(key)));
            return None;
        }
        match String::read(from_file).and_then(|path| read_secret(&path)) {
            Ok(verbatim) => {
                let text = without_line_end(&verbatim).to_owned();
                self.accept_secret(Written { key: &file_key, text, verbatim }, bytes_min)
            }
            Err(message) => {
                self.problem(&file_key, message);
                None
            }
        }
    }

    /// The file that `<key>_file` names.
    pub(crate) fn secret_file(&self, key: &str) -> Option<String> {
        String::read(self.lookup(&format!("{key}_file"))?).ok()
    }

    /// The file from which a variable such as `TICKWIRE_STORE__URL_FILE` has read the value of a key.
    pub(crate) fn file_of_variable(&self, key: &str) -> Option<String> {
        self.lookup(key)?.file.clone()
    }

    /// Reads secrets without spaces in them: a text or a list from the key itself, or the lines of the file that `<key>_file` names.
    pub(crate) fn secrets(&self, key: &str) -> Vec<Secret> {
        let node = self.lookup(key).map(TreeNode::as_structure);
        let Some(Item::List(nodes)) = node.as_deref().map(|node| &node.item) else {
            let text = self.secret(key, 1).map(|secret| String::from_utf8_lossy(secret.expose()).into_owned());
            return text.iter().flat_map(|text| text.split_whitespace()).map(Secret::new).collect();
        };
        let file_key = format!("{key}_file");
        if self.lookup(&file_key).is_some() {
            self.problem(&file_key, format!("{} is also set; remove one of the two", self.key(key)));
        }
        let texts: Result<Vec<_>, _> = nodes.iter().map(String::read).collect();
        let Some(texts) = texts.ok().filter(|texts| !texts.is_empty()) else {
            self.problem(key, "is not a list of strings; write each in quotes");
            return Vec::new();
        };
        self.record(key, Some(MASK.to_owned()), self.origin_of(key));
        texts.iter().map(|text| Secret::new(text.trim())).collect()
    }

    fn accept_secret(&self, written: Written<'_>, bytes_min: usize) -> Option<Secret> {
        let Written { key, text, verbatim } = written;
        let length = text.len().max(verbatim.len());
        if length < bytes_min {
            let is_url = matches!(key, "url" | "url_file");
            let cure = if is_url { "put the URL there" } else { "create one with: openssl rand -hex 32" };
            self.problem(key, format!("has {length} bytes, expected at least {bytes_min}; {cure}"));
            return None;
        }
        self.record(key, Some(MASK.to_owned()), self.origin_of(key));
        if text == verbatim {
            return Some(Secret::new(text));
        }
        if text.len() < bytes_min {
            let length = text.len();
            self.warn(key, format!("has a newline or quotes around it, and only {length} bytes without them, so they count as a part of the \
                     secret. Create a new one with: openssl rand -hex 32"));
            return Some(Secret::new(verbatim));
        }
        Some(Secret::new(text).with_alternative_text(verbatim))
    }
}
