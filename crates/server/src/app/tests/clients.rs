//! A small client for each protocol. They show the bytes of answers, which libraries would hide.

use std::{future::ready, time::Duration};

use coap_lite::{CoapOption, MessageClass, MessageType, Packet, RequestType};
use futures_util::{SinkExt as _, StreamExt as _, stream, stream::BoxStream};
use http_body_util::BodyExt as _;
use prost::Message as _;
use serde_json::{Value, json};
use tickwire_devices::messages::topic_of;
use tickwire_proto::v1 as pb;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
};
use tokio_tungstenite::tungstenite::Message;

use super::nodes::RunningNode;

/// The texts that a reader gets. An error is the answer with which the server ends them.
pub(super) type Received = BoxStream<'static, Result<String, String>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    WebSocket,
    LongPoll,
    EventStream,
    Grpc,
    Http,
    Mqtt,
    CoapObserve,
    CoapGet,
    OwnPort,
}

impl Protocol {
    pub(super) const ALL: [Self; 9] = [
        Self::WebSocket,
        Self::LongPoll,
        Self::EventStream,
        Self::Grpc,
        Self::Http,
        Self::Mqtt,
        Self::CoapObserve,
        Self::CoapGet,
        Self::OwnPort,
    ];

    pub(super) fn reads_once(self) -> bool {
        matches!(self, Self::Http | Self::CoapGet)
    }

    /// The error is the refusal.
    pub(super) async fn read(self, node: &RunningNode, secret: &str, name: &str) -> Result<Received, String> {
        match self {
            Self::WebSocket => after_join(websocket(node, secret, name).await?).await,
            Self::LongPoll => after_join(long_poll(node, secret, name).await?).await,
            Self::EventStream => event_stream(node, secret, name).await,
            Self::Grpc => grpc(node, secret, name).await,
            Self::Http => Ok(only(get(node, secret, &format!("/v1/topics/{name}")).await?.text().await.unwrap())),
            Self::Mqtt => mqtt(node, secret, device_name(name)).await,
            Self::CoapObserve | Self::CoapGet => {
                coap(node, secret, &device_name(name), self == Self::CoapObserve).await
            }
            Self::OwnPort => own_port(node, secret, &device_name(name)).await,
        }
    }
}

pub(super) fn device_name(name: &str) -> String {
    let is_plain = ["ticker:", "room:", "plant:"].iter().any(|prefix| name.starts_with(prefix));
    format!("{}{}", if is_plain { "" } else { "$" }, topic_of(name))
}

fn only(text: String) -> Received {
    stream::iter([Ok(text)]).boxed()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn join(name: &str) -> String {
    json!(["1", "1", name, "phx_join", {}]).to_string()
}

async fn after_join(mut messages: Received) -> Result<Received, String> {
    let reply = messages.next().await.unwrap()?;
    if reply.contains(r#""status":"error""#) { Err(reply) } else { Ok(only(reply).chain(messages).boxed()) }
}

async fn websocket(node: &RunningNode, secret: &str, name: &str) -> Result<Received, String> {
    let url = format!("ws://{}/socket/websocket?vsn=2.0.0&token={secret}", node.addresses.http);
    let (mut socket, _) = tokio_tungstenite::connect_async(url).await.map_err(|error| error.to_string())?;
    socket.send(Message::text(join(name))).await.unwrap();
    let received = socket.map(|message| match message.map_err(|error| error.to_string())? {
        Message::Close(Some(frame)) => Err(format!("{} {}", frame.code, frame.reason)),
        other => Ok(text(&other.into_data())),
    });
    Ok(received.boxed())
}

async fn long_poll(node: &RunningNode, secret: &str, name: &str) -> Result<Received, String> {
    let path = |token: &str| format!("/socket/longpoll?vsn=2.0.0&token={token}");
    let opened: Value = get(node, secret, &path(secret)).await?.json().await.unwrap();
    let url = node.url(&path(opened["token"].as_str().ok_or_else(|| opened.to_string())?));
    node.client.post(&url).body(join(name)).send().await.unwrap();
    let client = node.client.clone();
    let polls = stream::repeat_with(move || client.get(&url).send()).then(async |poll| {
        let answer: Value = poll.await.unwrap().json().await.unwrap();
        let messages = answer["messages"].as_array().into_iter().flatten();
        let mut received: Vec<_> = messages.map(|message| Ok(message.as_str().unwrap().to_owned())).collect();
        received.extend((answer["status"].as_u64() > Some(204)).then(|| Err(answer["status"].to_string())));
        stream::iter(received)
    });
    Ok(polls.flatten().boxed())
}

async fn get(node: &RunningNode, secret: &str, path: &str) -> Result<reqwest::Response, String> {
    let answer = node.client.get(node.url(path)).bearer_auth(secret).send().await.unwrap();
    if answer.status() == 200 { Ok(answer) } else { Err(answer.text().await.unwrap()) }
}

async fn event_stream(node: &RunningNode, secret: &str, name: &str) -> Result<Received, String> {
    let chunks = get(node, secret, &format!("/v1/stream?topics={name}")).await?.bytes_stream();
    let events = chunks.scan(String::new(), |unread, chunk| {
        unread.push_str(&text(&chunk.unwrap()));
        let complete: String = unread.drain(..unread.rfind("\n\n").map_or(0, |end| end + 2)).collect();
        let events = complete.split_terminator("\n\n").filter(|event| event.starts_with("event:"));
        let event = |event: &str| {
            if event.starts_with("event: close") { Err(event.replace('\n', " ")) } else { Ok(event.to_owned()) }
        };
        ready(Some(stream::iter(events.map(event).collect::<Vec<_>>())))
    });
    Ok(events.flatten().boxed())
}

/// Prices and JSON are texts in protobuf, so a test can find them without decoding.
async fn grpc(node: &RunningNode, secret: &str, name: &str) -> Result<Received, String> {
    let status =
        |headers: &_| tonic::Status::from_header_map(headers).map(|it| format!("{:?} {}", it.code(), it.message()));
    let request =
        pb::SubscribeRequest { topics: vec![name.to_owned()], max_rate_ms: 0, ..Default::default() }.encode_to_vec();
    let body = [&[0, 0, 0, 0, u8::try_from(request.len()).unwrap()], &*request].concat();
    let call = node.http2_client.post(format!("http://{}/{}/Subscribe", node.addresses.grpc, pb::SERVICE_NAME));
    let answer = call.bearer_auth(secret).header("content-type", "application/grpc").body(body).send().await.unwrap();
    status(answer.headers()).map_or(Ok(()), Err)?;
    let frames =
        stream::unfold(reqwest::Body::from(answer), async |mut body| Some((body.frame().await?.unwrap(), body)));
    let received = frames.map(move |frame| match frame.trailers_ref() {
        Some(trailers) => Err(status(trailers).unwrap()),
        None => Ok(text(frame.data_ref().unwrap())),
    });
    Ok(received.boxed())
}

async fn mqtt(node: &RunningNode, secret: &str, filter: String) -> Result<Received, String> {
    const PUBLISH: u8 = 3;
    let string = |text: &str| [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat();
    let connect = [&b"\0\x04MQTT\x05\x42\0\0\0\0\0"[..], &string(secret)].concat();
    let subscribe = [&[0, 1, 0], &*string(&filter), &[0]].concat();
    let mut socket = TcpStream::connect(node.addresses.mqtt.unwrap()).await.unwrap();
    for (header, body, code_at) in [(0x10, connect, 1), (0x82, subscribe, 3)] {
        let mut packet = vec![header];
        // MQTT and protobuf write lengths in the same way.
        prost::encoding::encode_varint(body.len() as u64, &mut packet);
        socket.write_all(&[packet, body].concat()).await.unwrap();
        let (_, answer) = mqtt_packet(&mut socket).await.ok_or("closed")?;
        if answer.get(code_at) != Some(&0) {
            return Err(format!("{answer:02x?}"));
        }
    }
    let packets = stream::unfold(socket, async |mut socket| Some((mqtt_packet(&mut socket).await?, socket)));
    let received = packets.map(move |(header, body)| match header >> 4 {
        PUBLISH => Ok(text(body.strip_prefix(&*string(&filter)).expect("the message has the topic of the filter"))),
        _ => Err(format!("{header:02x} {body:02x?}")),
    });
    Ok(received.boxed())
}

async fn mqtt_packet(socket: &mut TcpStream) -> Option<(u8, Vec<u8>)> {
    let header = socket.read_u8().await.ok()?;
    let mut length = vec![socket.read_u8().await.ok()?];
    while length[length.len() - 1] >= 0x80 {
        length.push(socket.read_u8().await.ok()?);
    }
    let mut body = vec![0; prost::decode_length_delimiter(&*length).unwrap()];
    socket.read_exact(&mut body).await.ok().map(|_| (header, body))
}

async fn coap(node: &RunningNode, secret: &str, topic: &str, observes: bool) -> Result<Received, String> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(node.coap).await.unwrap();
    let mut login = coap_request(RequestType::Post, "login", format!("id={}", fastrand::u64(..)));
    login.payload = secret.into();
    let token = coap_exchange(&socket, &login).await?;
    let mut read = coap_request(RequestType::Get, &format!("ps/{topic}"), format!("t={token}"));
    read.header.message_id = login.header.message_id.wrapping_add(1);
    if observes {
        read.set_observe_value(0);
    }
    let first = coap_exchange(&socket, &read).await?;
    let later = stream::unfold((socket, read), async |(socket, read)| {
        Some((coap_answer(&socket, &read).await, (socket, read)))
    });
    Ok(only(first).chain(later).boxed())
}

fn coap_request(method: RequestType, path: &str, query: String) -> Packet {
    let mut packet = Packet::new();
    packet.header.code = MessageClass::Request(method);
    packet.header.message_id = fastrand::u16(..);
    packet.set_token(fastrand::u64(..).to_be_bytes().into());
    path.split('/').for_each(|level| packet.add_option(CoapOption::UriPath, level.into()));
    packet.add_option(CoapOption::UriQuery, query.into());
    packet
}

async fn coap_exchange(socket: &UdpSocket, request: &Packet) -> Result<String, String> {
    loop {
        socket.send(&request.to_bytes().unwrap()).await.unwrap();
        if let Ok(answer) = tokio::time::timeout(Duration::from_secs(2), coap_answer(socket, request)).await {
            return answer;
        }
    }
}

async fn coap_answer(socket: &UdpSocket, request: &Packet) -> Result<String, String> {
    let mut datagram = vec![0; 2_048];
    loop {
        let length = socket.recv(&mut datagram).await.unwrap();
        let packet = Packet::from_bytes(&datagram[..length]).unwrap();
        if packet.header.get_type() == MessageType::Confirmable {
            socket.send(&[0x60, 0, datagram[2], datagram[3]]).await.unwrap();
        }
        if packet.get_token() == request.get_token() {
            let code = packet.header.get_code();
            return if code.starts_with('2') {
                Ok(text(&packet.payload))
            } else {
                Err(format!("{code} {}", text(&packet.payload)))
            };
        }
    }
}

async fn own_port(node: &RunningNode, secret: &str, filter: &str) -> Result<Received, String> {
    let code = |error: tickwire_custom::Error| error.code().to_owned();
    let mut session = node.own.login(secret, node.addresses.http).await.map_err(code)?;
    session.subscribe(filter).await.map_err(code)?;
    let messages = stream::unfold(session, async |mut session| Some((session.receive().await, session)));
    Ok(messages.map(move |message| message.map(|message| text(message.payload())).map_err(code)).boxed())
}
