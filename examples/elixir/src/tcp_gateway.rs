//! A gateway for devices with a binary protocol over TCP. Start it with `--set listen.app.gateway=127.0.0.1:7000`.
//!
//! A frame has one byte for its kind, two bytes for the length of its body, and the body. The gateway answers each frame with `OK` or `ERROR`.

use std::{sync::Arc, time::Duration};

use tickwire::{App, Connection, Error, Node, Session};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The answer to a frame that was accepted.
pub const OK: u8 = 0;
/// The body is a code.
pub const ERROR: u8 = 1;
/// The body is a token.
pub const LOGIN: u8 = 2;
/// A silent device sends it every 30 seconds.
pub const HEARTBEAT: u8 = 3;
/// The body is a topic or a filter.
pub const SUBSCRIBE: u8 = 4;
/// In both directions, the body is a topic, a zero byte and the payload.
pub const MESSAGE: u8 = 5;
/// A command to the device, and its reply. The body is the command's number in eight bytes, and the payload.
pub const COMMAND: u8 = 6;

async fn device(_node: Arc<Node>, mut connection: Connection) -> Result<(), Error> {
    let mut unread = Vec::new();
    let (LOGIN, token) = read_frame(&mut connection, &mut unread).await? else {
        return Err(Error::refused("no login"));
    };
    let mut session = match connection.login(&String::from_utf8_lossy(&token)).await {
        Ok(session) => session,
        Err(error) => return answer(&mut connection, Err(error)).await,
    };
    connection.set_idle_timeout(Duration::from_secs(90));
    answer(&mut connection, Ok(())).await?;
    loop {
        tokio::select! {
            frame = read_frame(&mut connection, &mut unread) => {
                let (kind, body) = frame?;
                answer(&mut connection, handle(&mut session, kind, &body).await).await?;
            }
            message = session.receive() => {
                let message = match message {
                    Ok(message) => message,
                    Err(end) => return answer(&mut connection, Err(end)).await,
                };
                let (kind, head) = match message.command() {
                    Some(number) => (COMMAND, number.to_be_bytes().to_vec()),
                    None => (MESSAGE, format!("{}\0", message.topic()).into_bytes()),
                };
                write_frame(&mut connection, kind, &[&head, message.payload()].concat()).await?;
            }
        }
    }
}

async fn handle(session: &mut Session, kind: u8, body: &[u8]) -> Result<(), Error> {
    let malformed = || Error::refused("malformed frame");
    match kind {
        HEARTBEAT => Ok(()),
        SUBSCRIBE => session.subscribe(str::from_utf8(body)?).await,
        MESSAGE => {
            let end = body.iter().position(|byte| *byte == 0).ok_or_else(malformed)?;
            session.publish(str::from_utf8(&body[..end])?, &body[end + 1..]).await
        }
        COMMAND => {
            let (number, reply) = body.split_first_chunk().ok_or_else(malformed)?;
            session.reply(u64::from_be_bytes(*number), reply)
        }
        _ => Err(malformed()),
    }
}

/// All bytes stay in `unread` until the frame is complete, so `select!` can drop this future at any time.
async fn read_frame(connection: &mut Connection, unread: &mut Vec<u8>) -> Result<(u8, Vec<u8>), Error> {
    loop {
        if let [kind, high, low, ref rest @ ..] = unread[..]
            && let Some(body) = rest.get(..u16::from_be_bytes([high, low]).into())
        {
            let body = body.to_vec();
            unread.drain(..3 + body.len());
            return Ok((kind, body));
        }
        if connection.read_buf(unread).await? == 0 {
            return Err("the device has closed the connection".into());
        }
    }
}

async fn write_frame(connection: &mut Connection, kind: u8, body: &[u8]) -> Result<(), Error> {
    let length = u16::try_from(body.len())?.to_be_bytes();
    connection.write_all(&[&[kind], &length[..], body].concat()).await?;
    Ok(connection.flush().await?)
}

async fn answer(connection: &mut Connection, result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Ok(()) => write_frame(connection, OK, &[]).await,
        Err(error) => write_frame(connection, ERROR, error.code().as_bytes()).await,
    }
}

/// Serves the port `gateway`.
pub fn app() -> App<Node> {
    App::new(async |node| Ok(node)).port("gateway", device)
}
