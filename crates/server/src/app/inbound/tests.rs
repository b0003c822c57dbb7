//! The messages between servers have the bytes and the lanes that released versions know.

mod skipped;

use std::{any::type_name, fmt::Debug};

use futures_util::FutureExt as _;
use prost::Message as _;
use tickwire_access::{
    disconnect::{Disconnect, wire::ReadDisconnects},
    sessions::wire::{IsPollLimited, ListSessions},
    singletons::wire::AskForSingleton,
};
use tickwire_bars::{BarsAnswer, encode_answer as encode_bars};
use tickwire_custom::calls::CallRequest;
use tickwire_delayed::wire::{DelayRequest, HandedTicks};
use tickwire_edge::{
    reads::ReadHistory,
    relay::wire::{LeaveTopic, OpenTopic, TopicMessages},
    wire::EdgeDeviceRequest,
};
use tickwire_history::charts::wire::{ReadBarRows, ReadBars};
use tickwire_market::{
    Decimal,
    statistics::{Statistics, encode_statistics},
};
use tickwire_node::{
    operate::observe::ViewQuery,
    protocols::http::longpoll::wire::{Poll, PollLeft, PollPublish},
};
use tickwire_pipelines::rewind::Rewind;
use tickwire_proto::mesh::{
    v1 as pb,
    v1::{server_notice::Body as NoticeBody, server_request::Body as Asked, server_response::Body as Answered},
};
use tickwire_pubsub::{
    Stamp,
    requests::{Notice, Request, decode_answer, encode_notice, encode_request},
    wire::stamp_to_wire,
};
use tickwire_runtime::{
    cluster::wire::{ReadLoad, ReadProgress},
    idempotency::wire::{ClaimKey, KeyDone},
};
use tickwire_scripts::wire::ScriptRequest;
use tickwire_shared::replication::wire::SharedRequest;
use tickwire_storage::{
    bar_history::imports::wire::{ImportRequest, ReplacePeriods},
    persistence::wire::{AwaitSaved, ShareDirectories},
};
use tickwire_topics::{
    aggregates::wire::ReadDerived,
    quotes::wire::{ListQuotes, Refresh},
};

use super::*;
use crate::tests::cluster::TestCluster;

/// A request and an answer in the generated types, and the lane of the request.
#[derive(Debug)]
struct Exchange(Lane, Asked, Answered);

impl Exchange {
    fn request(&self) -> Bytes {
        pb::ServerRequest { body: Some(self.1.clone()) }.encode_to_vec().into()
    }

    fn answer(&self) -> Bytes {
        pb::ServerResponse { body: Some(self.2.clone()) }.encode_to_vec().into()
    }

    /// Reads both messages as `R`, and expects that it writes the same bytes again.
    fn check<R: Request>(&self) {
        let lane = self.0;
        let request = self.request();
        let answer = self.answer();
        let mut handlers = Handlers::default();
        handlers.serve(move |_, read: R| {
            assert_eq!(encode_request(&read), request);
            assert_eq!(read.lane(), lane);
            ready(
                decode_answer::<R>(answer.clone()).unwrap_or_else(|| panic!("{} refuses {answer:?}", type_name::<R>())),
            )
        });
        assert_eq!(handlers.request(&peer(), self.request()).now_or_never(), Some(self.answer()), "{self:?}");
    }
}

fn check_notice<N: Notice + Debug>(lane: Lane, body: NoticeBody) {
    let bytes = Bytes::from(pb::ServerNotice { body: Some(body) }.encode_to_vec());
    // The key and the length of a short message have one byte each.
    let read = N::decode(bytes.slice(2..)).unwrap();
    assert_eq!(encode_notice(&read), bytes, "{read:?}");
    assert_eq!(read.lane(), lane, "{read:?}");
}

fn peer() -> NodeId {
    NodeId::new("peer", 1)
}

fn mqtt_message() -> pb::ServerMqttMessage {
    pb::ServerMqttMessage { topic: "a/b".into(), payload: "x".into(), published_us: 5, ..Default::default() }
}

fn control_exchanges() -> Vec<Exchange> {
    use pb::server_disconnect::Whose;
    let done = || Answered::Done(pb::ServerDone {});
    let disconnect = |whose| (Asked::Disconnect(pb::ServerDisconnect { whose: Some(whose), version: 0 }), done());
    let refresh = |after, error: &str| {
        let refreshed = pb::ServerRefreshed { before: None, after, error: error.into() };
        (Asked::Refresh(pb::ServerRefreshRequest { symbol: "EURUSD".into() }), Answered::Refreshed(refreshed))
    };
    let claim = |claim| {
        let request =
            pb::ServerClaimKey { owner: "key:a".into(), key: "1".into(), fingerprint: vec![3; 32].into(), lasts_ms: 9 };
        (Asked::ClaimKey(request), Answered::KeyClaimed(pb::ServerKeyClaimed { claim }))
    };
    let load = pb::ServerLoad { connections: 1, joins: 2, symbols: 3, uptime_s: 4, has_room_for_bars: Some(true) };
    let exchanges = [
        (Asked::Load(pb::ServerLoadRequest {}), Answered::Load(load)),
        (Asked::Saved(pb::ServerSavedRequest { flush: false }), done()),
        (Asked::Saved(pb::ServerSavedRequest { flush: true }), done()),
        disconnect(Whose::User("ann".into())),
        disconnect(Whose::Id("users:ann".into())),
        disconnect(Whose::Socket(pb::ServerSocketNumber { worker: 0, number: 2 })),
        refresh(Some(pb::ServerPlace { epoch: "x".into(), seq: 1 }), ""),
        refresh(None, "unknown_symbol"),
    ];
    let exchanges = exchanges.into_iter().chain((1..=4).map(claim));
    exchanges.map(|(request, answer)| Exchange(Lane::Control, request, answer)).collect()
}

fn room_exchanges() -> Vec<Exchange> {
    let publish = pb::ServerRoomPublish { topic: "room:a".into(), history: 3, ..Default::default() };
    let read = pb::ServerRoomRead { topic: "room:a".into(), history: 3, ..Default::default() };
    let news = pb::ServerRoomNews { news: Some(pb::server_room_news::News::Leaving(pb::ServerDone {})) };
    vec![
        Exchange(Lane::Publish, Asked::RoomPublish(publish), Answered::RoomPublished(Default::default())),
        Exchange(Lane::Control, Asked::RoomRead(read), Answered::RoomHistory(Default::default())),
        Exchange(Lane::Publish, Asked::RoomNews(news), Answered::RoomNoted(Default::default())),
    ]
}

fn ingest_exchanges() -> Vec<Exchange> {
    let shared = |kind| {
        let request = pb::ServerSharedRequest { topic: "state:a".into(), message: "x".into(), kind };
        (Asked::Shared(request), Answered::Shared("y".into()))
    };
    let exchanges = [
        shared(0),
        shared(1),
        (
            Asked::Mqtt(pb::ServerMqttRequest { body: Some(pb::server_mqtt_request::Body::Publish(mqtt_message())) }),
            Answered::Mqtt(pb::ServerMqttResponse {
                body: Some(pb::server_mqtt_response::Body::Receivers(2)),
                ..Default::default()
            }),
        ),
    ];
    exchanges.into_iter().map(|(request, answer)| Exchange(Lane::Ingest, request, answer)).collect()
}

fn poll_exchanges() -> Vec<Exchange> {
    let session = || Bytes::from(vec![7; tickwire_channels::PollId::LEN]);
    let poll = |gone, messages| {
        let request = pb::ServerPoll { session: session(), number: 5, window_us: 10 };
        Exchange(Lane::Bulk, Asked::Poll(request), Answered::Polled(pb::ServerPolled { gone, messages }))
    };
    let publish = |outcome| {
        let message = |binary| pb::server_poll_publish::Message { data: "[]".into(), binary };
        let request = pb::ServerPollPublish { session: session(), messages: vec![message(false), message(true)] };
        Exchange(Lane::Bulk, Asked::PollPublish(request), Answered::PollPublished(pb::ServerPollPublished { outcome }))
    };
    let polls = [poll(false, vec!["[]".into()]), poll(false, Vec::new()), poll(true, Vec::new())];
    polls.into_iter().chain((1..=3).map(publish)).collect()
}

fn read_exchanges() -> Vec<Exchange> {
    use pb::{server_derived::answer::Answer as Value, server_derived_request::query::Query};
    let [open, high, low, close] = [1, 3, 0, 2].map(|price| Decimal::from_parts(price, 1).unwrap());
    let statistics = encode_statistics(Some(&Statistics { open, high, low, close, updates: 7, gap: true }));
    let bars = encode_bars(&BarsAnswer { oldest: Some(4), ..BarsAnswer::default() });
    let range = || pb::ServerBarsRequest {
        symbol: "EURUSD".into(),
        interval: "1m".into(),
        from: Some(-1),
        to: None,
        limit: 9,
        or_trades: false,
    };
    let quotes = |after: &str, statistics| {
        let latest = pb::server_quotes::Latest {
            symbol: "EURUSD".into(),
            update: "{}".into(),
            stamp: Some(stamp_to_wire(Stamp::default())),
            stale: true,
            since_us: 5,
            age_us: 3,
            statistics,
            traded: Bytes::new(),
            days: None,
        };
        let request = pb::ServerQuotesRequest { after: after.into(), limit: 5 };
        (Asked::Quotes(request), Answered::Quotes(pb::ServerQuotes { quotes: vec![latest] }))
    };
    let queries = [Query::Bars(range()), Query::Statistics("EURUSD".into()), Query::Movers(5)];
    let queries = queries
        .map(|query| pb::server_derived_request::Query { query: Some(query), by_day: false, of_copies: false })
        .into();
    let movers = vec![pb::server_derived::Mover {
        symbol: "EURUSD".into(),
        statistics: statistics.clone(),
        traded: Bytes::new(),
    }];
    let values = [
        Value::Elsewhere(true),
        Value::Bars(bars.clone()),
        Value::Statistics(Bytes::new()),
        Value::Statistics(statistics.clone()),
        Value::Movers(pb::server_derived::Movers { movers }),
    ];
    let answers = values.map(|value| pb::server_derived::Answer { answer: Some(value), ..Default::default() }).into();
    let view = pb::ServerObserveRequest {
        view: "topics".into(),
        sort: "subscribers".into(),
        reverse: true,
        filter: "a".into(),
        only: vec!["ticker:EURUSD".into()],
        limit: 7,
    };
    let exchanges = [
        quotes("", Bytes::new()),
        quotes("A", statistics),
        (Asked::Bars(range()), Answered::Bars(pb::ServerBars { elsewhere: true, bars: Bytes::new() })),
        (Asked::Bars(range()), Answered::Bars(pb::ServerBars { elsewhere: false, bars })),
        (Asked::Derived(pb::ServerDerivedRequest { queries }), Answered::Derived(pb::ServerDerived { answers })),
        (
            Asked::RecentRows(pb::ServerRecentRowsRequest { symbols: vec!["X".into()] }),
            Answered::RecentRows(pb::ServerRecentRows {
                symbols: vec![pb::server_recent_rows::Symbol { rows: Vec::new(), later: true }],
            }),
        ),
        (Asked::BarRows(range()), Answered::BarRows(pb::ServerBarRows { rows: Vec::new(), failed: true })),
        (Asked::BarRows(range()), Answered::BarRows(pb::ServerBarRows { rows: vec!["x".into()], failed: false })),
        (Asked::Observe(view), Answered::Observed(pb::ServerObserved { rows: r#"[{"sockets":5}]"#.into() })),
    ];
    exchanges.into_iter().map(|(request, answer)| Exchange(Lane::Bulk, request, answer)).collect()
}

fn delay_exchanges() -> Vec<Exchange> {
    let arrival =
        pb::server_delay_request::Arrival { symbol: "A".into(), is_trade: true, epoch_us: 1, seq: 2, accepted_us: 3 };
    let request = pb::ServerDelayRequest {
        delay_s: 900,
        arrivals: vec![arrival],
        gaps: vec!["B".into()],
        checkpoints: vec!["C".into()],
        is_finished: true,
    };
    let answer = pb::ServerDelayAnswer { held_back: Some(0), is_draining: true, is_finished: false };
    let ticks = pb::ServerDelayedTicks { handover: 1, position: 2, now_us: 3, ticks: 4, block: vec![5].into() };
    let taken = pb::ServerDelayedTicksTaken { is_synced: true };
    let symbol = pb::ServerCopyProgressRequest { symbol: "A".into(), delay_s: 900 };
    let series = pb::server_copy_progress::Series { newest_ts: Some(1), is_quiet: true, ..Default::default() };
    let progress = pb::ServerCopyProgress {
        is_known: true,
        mid: Some(series.clone()),
        traded: Some(series),
        changed_minutes: vec![60],
    };
    vec![
        Exchange(Lane::Bulk, Asked::Delay(request), Answered::Delay(answer)),
        Exchange(Lane::Bulk, Asked::DelayedTicks(ticks), Answered::DelayedTicks(taken)),
        Exchange(Lane::Bulk, Asked::CopyProgress(symbol), Answered::CopyProgress(progress)),
    ]
}

fn rewind_exchanges() -> Vec<Exchange> {
    let order = pb::ServerRewind { is_sink: true, name: "a".into(), time_us: i64::MIN };
    let answer = pb::ServerRewound { is_moved: true, message: "m".into() };
    vec![Exchange(Lane::Bulk, Asked::Rewind(order), Answered::Rewound(answer))]
}

fn custom_exchanges() -> Vec<Exchange> {
    let call = |trace: Vec<u8>, answer| {
        let arguments = "{}".into();
        let call =
            pb::ServerCall { name: "a".into(), arguments, deadline_ms: 5, by_operator: true, trace: trace.into() };
        Exchange(Lane::Bulk, Asked::Call(call), Answered::Called(answer))
    };
    let singleton = |stance| {
        let request = Asked::Singleton(pb::ServerSingletonRequest { name: "a".into() });
        Exchange(Lane::Control, request, Answered::Singleton(pb::ServerSingleton { stance }))
    };
    let script = |checked| {
        let request = pb::ServerScriptRequest { name: "a".into(), file: "return {}".into(), revision: 7 };
        Exchange(Lane::Bulk, Asked::Script(request), Answered::Script(checked))
    };
    let calls = [
        script(pb::ServerScriptChecked { warnings: vec!["w".into()], ..Default::default() }),
        script(pb::ServerScriptChecked { error: "unsafe_state".into(), message: "no".into(), warnings: Vec::new() }),
        call(vec![7; 24], pb::ServerCalled { answer: "1".into(), ..Default::default() }),
        call(Vec::new(), pb::ServerCalled { answer: Bytes::new(), error: "refused".into(), message: "no".into() }),
    ];
    calls.into_iter().chain((0..=3).map(singleton)).collect()
}

fn edge_exchanges() -> Vec<Exchange> {
    use pb::server_site_request::{Body, Command};
    let site = |lane, body, answer| {
        Exchange(lane, Asked::Site(pb::ServerSiteRequest { body: Some(body) }), Answered::Site(answer))
    };
    let command = Command {
        device: "a".into(),
        payload: "x".into(),
        wants_reply: true,
        deadline_ms: 5,
        expires_ms: Some(9),
        awaited_until_us: Some(7),
    };
    let replied = pb::ServerSiteAnswer { outcome: "replied".into(), reply: "y".into(), ..Default::default() };
    vec![
        site(Lane::Ingest, Body::Find("a".into()), pb::ServerSiteAnswer { linked_ms: Some(0), ..Default::default() }),
        site(Lane::Ingest, Body::Command(command), replied),
        site(Lane::Bulk, Body::List(true), pb::ServerSiteAnswer { devices: vec!["a".into()], ..Default::default() }),
    ]
}

fn relay_exchanges() -> Vec<Exchange> {
    let open = pb::ServerOpenTopic {
        id: 1,
        topic: "room:a".into(),
        form: 3,
        limit: Some(0),
        since_epoch: "e".into(),
        since_seq: 2,
    };
    let opened = |first, refusal: &str| {
        let opened = pb::ServerTopicOpened { first, floor: None, refusal: refusal.into() };
        Exchange(Lane::Bulk, Asked::OpenTopic(open.clone()), Answered::TopicOpened(opened))
    };
    let messages = pb::ServerTopicMessages { id: 1, messages: vec![pb::Broadcast::default()], ended: true };
    let told = |request| Exchange(Lane::Bulk, request, Answered::Done(pb::ServerDone {}));
    vec![
        opened(Some("{}".into()), ""),
        opened(None, "forbidden"),
        told(Asked::LeaveTopic(pb::ServerLeaveTopic { id: 1 })),
        told(Asked::TopicMessages(messages)),
    ]
}

fn catch_up_exchanges() -> Vec<Exchange> {
    let disconnect = pb::ServerDisconnect { whose: Some(pb::server_disconnect::Whose::User("ann".into())), version: 7 };
    let past = vec![pb::server_disconnects::Past { disconnect: Some(disconnect), age_ms: 2 }];
    let request = Asked::Disconnects(pb::ServerDisconnectsRequest { within_ms: 5 });
    vec![Exchange(Lane::Bulk, request, Answered::Disconnects(pb::ServerDisconnects { past, complete_ms: 4 }))]
}

fn session_exchanges() -> Vec<Exchange> {
    let list =
        pb::ServerUserSessionsRequest { queries: vec![pb::UserSessionQuery { user: "ann".into(), announces: true }] };
    let connections = vec![pb::UserConnection {
        started_us: 3,
        random: 4,
        session_started_us: 1,
        session_random: 2,
        precedence: pb::user_connection::Precedence::Newer.into(),
        logins: vec![5, 6],
        client: Some(7),
    }];
    let listed = pb::ServerUserSessions { users: vec![pb::UserSessionRanks { connections, ..Default::default() }] };
    let poll = pb::ServerPollLimitedRequest { session: vec![7; 18].into() };
    vec![
        Exchange(Lane::Bulk, Asked::UserSessions(list), Answered::UserSessions(listed)),
        Exchange(Lane::Bulk, Asked::PollLimited(poll), Answered::PollLimited(pb::ServerPollLimited { limited: true })),
    ]
}

fn start_exchanges() -> Vec<Exchange> {
    let progress = pb::ServerProgress { started: true, formed: false };
    let losses = vec![pb::folder_register::Loss { returned: 7, lacked: 6 }];
    let record = pb::folder_register::Record {
        node: "a".into(),
        created: 1,
        found: 2,
        first: 3,
        newest: 4,
        seen: 5,
        losses,
        retirements: vec![8],
        forgotten: 9,
    };
    let register = Some(pb::FolderRegister { records: vec![record] });
    let rows = vec![pb::server_folder_request::Row { key: "bars/A m 1".into(), clock: 1, seq: 2, value: "x".into() }];
    let read = pb::server_import_request::Read { seconds: 60, time: Some(pb::TimeRange { from: -1, to: 2 }), limit: 3 };
    let read =
        pb::ServerImportRequest { series: "A mid".into(), body: Some(pb::server_import_request::Body::Read(read)) };
    let imported = pb::ServerImports { rows: rows.clone(), added: 1, skipped: 2, ..Default::default() };
    let shared = pb::ServerFolderRequest { register: register.clone(), rows };
    let folder = pb::ServerFolder { register, refused: false };
    vec![
        Exchange(Lane::Control, Asked::Progress(pb::ServerProgressRequest {}), Answered::Progress(progress)),
        Exchange(Lane::Bulk, Asked::Folder(shared), Answered::Folder(folder)),
        Exchange(Lane::Bulk, Asked::ReplacePeriods(read.clone()), Answered::Imports(imported.clone())),
        Exchange(Lane::Bulk, Asked::Imports(read), Answered::Imports(imported)),
    ]
}

fn row_exchanges() -> Vec<Exchange> {
    let added = vec!["A".into()];
    let removed = vec!["B".into()];
    let follow = pb::ServerFollowRows { number: 1, follower: 2, added, removed, lacks_answer: true };
    let stamp = Some(tickwire_pubsub::wire::stamp_to_wire(tickwire_pubsub::Stamp::default()));
    let rows = vec![pb::server_changed_rows::Row {
        symbol: "A".into(),
        quote: "q".into(),
        day: "{}".into(),
        fields: "f".into(),
        stamp,
    }];
    let changed = pb::ServerChangedRows { rows, unavailable: vec!["C".into()], is_unknown: true, has_more: true };
    vec![Exchange(Lane::Bulk, Asked::FollowRows(follow), Answered::ChangedRows(changed))]
}

fn exchanges() -> impl Iterator<Item = Exchange> {
    [
        control_exchanges,
        room_exchanges,
        ingest_exchanges,
        poll_exchanges,
        read_exchanges,
        rewind_exchanges,
        delay_exchanges,
        custom_exchanges,
        edge_exchanges,
        relay_exchanges,
        catch_up_exchanges,
        session_exchanges,
        start_exchanges,
        row_exchanges,
    ]
    .into_iter()
    .flat_map(|exchanges| exchanges())
}

/// A new field in `server.proto` does not compile until it is listed here.
#[test]
fn messages_have_the_bytes_of_the_generated_types() {
    for exchange in exchanges() {
        match exchange.1 {
            Asked::Load(_) => exchange.check::<ReadLoad>(),
            Asked::Disconnect(_) => exchange.check::<Disconnect>(),
            Asked::Disconnects(_) => exchange.check::<ReadDisconnects>(),
            Asked::UserSessions(_) => exchange.check::<ListSessions>(),
            Asked::PollLimited(_) => exchange.check::<IsPollLimited>(),
            Asked::OpenTopic(_) => exchange.check::<OpenTopic>(),
            Asked::LeaveTopic(_) => exchange.check::<LeaveTopic>(),
            Asked::TopicMessages(_) => exchange.check::<TopicMessages>(),
            Asked::Refresh(_) => exchange.check::<Refresh>(),
            Asked::ClaimKey(_) => exchange.check::<ClaimKey>(),
            Asked::Poll(_) => exchange.check::<Poll>(),
            Asked::PollPublish(_) => exchange.check::<PollPublish>(),
            // The crate `broker` has these types, and compares their bytes.
            Asked::RoomPublish(_) | Asked::RoomRead(_) | Asked::RoomNews(_) => {}
            Asked::Quotes(_) => exchange.check::<ListQuotes>(),
            Asked::Bars(_) => exchange.check::<ReadBars>(),
            Asked::Saved(_) => exchange.check::<AwaitSaved>(),
            Asked::Derived(_) => exchange.check::<ReadDerived>(),
            Asked::BarRows(_) => exchange.check::<ReadBarRows>(),
            Asked::RecentRows(_) => exchange.check::<tickwire_history::ReadRecentRows>(),
            Asked::FollowRows(_) => exchange.check::<tickwire_topics::rows::wire::FollowRows>(),
            Asked::Observe(_) => exchange.check::<ViewQuery>(),
            // The broker compares its own messages.
            Asked::Mqtt(_) => {}
            Asked::Shared(_) => exchange.check::<SharedRequest>(),
            Asked::Delay(_) => exchange.check::<DelayRequest>(),
            Asked::DelayedTicks(_) => exchange.check::<HandedTicks>(),
            Asked::CopyProgress(_) => exchange.check::<tickwire_history::charts::ReadCopyProgress>(),
            Asked::Rewind(_) => exchange.check::<Rewind>(),
            Asked::Call(_) => exchange.check::<CallRequest>(),
            Asked::Singleton(_) => exchange.check::<AskForSingleton>(),
            Asked::Site(_) => exchange.check::<EdgeDeviceRequest>(),
            Asked::Progress(_) => exchange.check::<ReadProgress>(),
            Asked::Folder(_) => exchange.check::<ShareDirectories>(),
            Asked::ReplacePeriods(_) => exchange.check::<ReplacePeriods>(),
            Asked::Imports(_) => exchange.check::<ImportRequest>(),
            Asked::BarHistory(_) => exchange.check::<ReadHistory>(),
            Asked::Script(_) => exchange.check::<ScriptRequest>(),
            // The crate `sources` has these types, and compares their bytes.
            Asked::Feeds(_) | Asked::LogSync(_) => {}
        }
    }
    for notice in [
        NoticeBody::KeyDone(pb::ServerKeyDone { owner: "key:a".into(), key: "1".into(), done: true }),
        NoticeBody::PollLeft(pb::ServerPollLeft { number: 9 }),
    ] {
        match notice {
            NoticeBody::KeyDone(_) => check_notice::<KeyDone>(Lane::Control, notice),
            NoticeBody::PollLeft(_) => check_notice::<PollLeft>(Lane::Bulk, notice),
            NoticeBody::Mqtt(_) => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_answers_all_known_requests_and_no_others() {
    let cluster = TestCluster::start(1, &[]).await;
    let handler = PeerMessageHandler::new(&cluster.nodes[0].node);
    for exchange in exchanges() {
        let answer = handler.request(&peer(), exchange.0, Part::Server, exchange.request()).await;
        let kind = pb::ServerResponse::decode(answer).unwrap().body.as_ref().map(std::mem::discriminant);
        // Only the link of a site has handlers for these.
        let is_relayed = matches!(exchange.1, Asked::OpenTopic(_) | Asked::LeaveTopic(_) | Asked::TopicMessages(_));
        // Its peers recognise a node without `market.delay` by the empty answer.
        let is_off = matches!(exchange.1, Asked::Delay(_) | Asked::DelayedTicks(_));
        assert_eq!(kind, (!is_relayed && !is_off).then(|| std::mem::discriminant(&exchange.2)), "{exchange:?}");
    }
    for unknown in [&b""[..], b"\xff\xff", b"\xfa\x01\x00"].map(Bytes::from_static) {
        assert_eq!(handler.request(&peer(), Lane::Control, Part::Server, unknown.clone()).await, "");
        assert!(handler.messages(&peer(), Lane::Control, Part::Server, &[unknown]).is_ok());
    }
    cluster.end().await;
}
