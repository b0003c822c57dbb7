//! The request about a script to another node, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use super::{ScriptError, checks::CODES};

/// The request that a node sends to all others when it changes a script.
///
/// With a file, it asks whether the node could run that file. Without one, the node answers once it runs the revision.
#[derive(Debug)]
pub struct ScriptRequest {
    pub(super) name: String,
    pub(super) file: Bytes,
    /// 0 means that the script was removed.
    pub(super) revision: i64,
}

/// The warnings of the node, or its refusal.
pub type Checked = Result<Vec<String>, ScriptError>;

impl Request for ScriptRequest {
    type Answer = Checked;
    const NUMBER: u32 = 22;
    const ANSWER_NUMBER: u32 = 21;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(
            &pb::ServerScriptRequest { name: self.name.clone(), file: self.file.clone(), revision: self.revision },
            body,
        );
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerScriptRequest { name, file, revision } = pb::ServerScriptRequest::decode(body).ok()?;
        Some(Self { name, file, revision })
    }

    fn encode_answer(answer: &Checked, body: &mut BytesMut) {
        let checked = match answer.clone() {
            Ok(warnings) => pb::ServerScriptChecked { warnings, ..Default::default() },
            Err(ScriptError { code, message }) => {
                pb::ServerScriptChecked { error: code.to_owned(), message, warnings: Vec::new() }
            }
        };
        write_message(&checked, body);
    }

    fn decode_answer(body: Bytes) -> Option<Checked> {
        let pb::ServerScriptChecked { error, message, warnings } = pb::ServerScriptChecked::decode(body).ok()?;
        let code = CODES.into_iter().find(|code| *code == error).unwrap_or(CODES[0]);
        Some(if error.is_empty() { Ok(warnings) } else { Err(ScriptError::new(code, message)) })
    }
}
