//! Quotes as protobuf: our decoder must agree with prost, and updates can be read from their JSON.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use prost::Message as _;
use tickwire_fuzz::{
    peak_of,
    quotes::{QUOTES_MAX, check_batch},
};
use tickwire_proto::v1 as pb;
use tickwire_quotes::{
    decode::{decode_publish, update_from_json},
    unix_us_of,
};

fuzz_target!(|data: &[u8]| {
    let theirs = pb::PublishRequest::decode(data);
    let (ours, held) = peak_of(|| decode_publish(data, QUOTES_MAX));
    assert!(held <= 32 * 1024 + 16 * data.len(), "{held} bytes were held for {}", data.len());
    match (ours, theirs) {
        (Ok(batch), Ok(request)) => {
            assert_eq!(batch.len(), request.quotes.len());
            let mut rejected = batch.rejected().iter().map(|rejected| rejected.index as usize).peekable();
            let taken = request.quotes.iter().enumerate().filter(|(place, _)| rejected.next_if_eq(place).is_none());
            for (ours, (_, theirs)) in batch.quotes().zip(taken) {
                assert_eq!(ours.symbol().as_str(), theirs.symbol);
                assert_eq!(ours.ts().unwrap_or_default(), unix_us_of(theirs.ts));
                if ours.book().is_some() {
                    assert!(
                        [&theirs.bid, &theirs.ask, &theirs.last].iter().all(|it| it.is_empty()),
                        "a quote became a book record"
                    );
                    continue;
                }
                match ours.trade() {
                    None => assert_eq!(ours.id().map_or("", |id| id.as_str()), theirs.id),
                    Some(_) => assert!(!theirs.trade.is_empty(), "a quote became a trade"),
                }
                assert_eq!(ours.mark().map_or("", |mark| mark.publisher.as_str()), theirs.publisher);
                assert_eq!(ours.mark().map_or(0, |mark| mark.pseq), theirs.pseq);
            }
            check_batch(&batch, data, data.len().is_multiple_of(8));
        }
        // The released bindings skip newer fields, such as `auction`, without checking them.
        (Err(_), Ok(_)) if tickwire_proto::v1::PublishRequest::decode(data).is_err() => {}
        (Err(error), Ok(request)) => assert!(error.code() == "too_large" && request.quotes.len() > QUOTES_MAX),
        (Err(error), Err(_)) => assert!(error.to_string().len() < 400),
        (Ok(batch), Err(error)) => panic!("decoded {} quotes from an invalid message: {error}", batch.len()),
    }
    let _ = update_from_json(&Bytes::copy_from_slice(data));
});
