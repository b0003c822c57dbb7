//! The lists of resources, in the link format of RFC 6690.

use bytes::Bytes;
use tickwire_broker::Filter;

use super::{Server, content::Content, format::Format, request::Request, respond::Reply};
use crate::Refusal;

const RESOURCES: &str = "</login>;rt=\"tickwire.login\",</ps>;rt=\"core.ps\";ct=40";

impl Server {
    /// Serves `GET /.well-known/core`.
    pub(super) fn list_resources(&mut self, reply: &Reply) -> Result<(), Refusal> {
        self.send_links(reply, RESOURCES.into())
    }

    /// Serves `GET /ps`. Topics exist without being created, so it lists only the client's own ones.
    pub(super) fn list_topics(&mut self, request: &Request<'_>, reply: &mut Reply) -> Result<(), Refusal> {
        let caller = self.authenticate(request, reply)?;
        let name = self.host.name_of(&caller.credential);
        let own = name.into_iter().flat_map(|name| [format!("device/{name}/commands/#"), format!("user/{name}")]);
        let may_read =
            |topic: &String| Filter::new(topic).is_ok_and(|it| self.host.route(&caller.credential, &it).is_ok());
        let links: Vec<_> =
            own.filter(may_read).map(|topic| format!("</ps/{}>;obs", percent_encoded(&topic))).collect();
        caller.unheld.into_iter().for_each(|client| self.attach_and_resume(client));
        self.send_links(reply, links.join(",").into())
    }

    fn send_links(&mut self, reply: &Reply, links: Bytes) -> Result<(), Refusal> {
        let mut content = Content::new(links, Format::LINKS);
        // An empty list has this format too.
        content.format = Format::LINKS;
        self.send_content(reply, &mut content, None).map(drop)
    }
}

fn percent_encoded(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
    path.bytes().map(|byte| if is_plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}
