//! One text in every form in which people store it.

use std::borrow::Cow;
use std::io::{Cursor, Write};

use flate2::{Compression, write::GzEncoder};
use proptest::prelude::*;

use super::*;

const UTF8_MARK: &[u8] = "\u{feff}".as_bytes();
const TEXT: &str = "time,symbol,bid\n\n1,A€,2.5\n2,🙂,3";

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn utf16(text: &str, big_endian: bool) -> Vec<u8> {
    text.encode_utf16().flat_map(|unit| if big_endian { unit.to_be_bytes() } else { unit.to_le_bytes() }).collect()
}

fn marked(mark: &[u8], text: Vec<u8>) -> Vec<u8> {
    [mark, &text].concat()
}

fn zip(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut output = Vec::new();
    let mut archive = rawzip::ZipArchiveWriter::new(&mut output);
    for (name, content) in files {
        let method = rawzip::CompressionMethod::DEFLATE;
        let (mut entry, config) = archive.new_file(*name).compression_method(method).start().unwrap();
        let encoder = flate2::write::DeflateEncoder::new(&mut entry, Compression::default());
        let mut writer = config.wrap(encoder);
        writer.write_all(content).unwrap();
        let (encoder, descriptor) = writer.finish().unwrap();
        encoder.finish().unwrap();
        entry.finish(descriptor).unwrap();
    }
    archive.finish().unwrap();
    output
}

/// Returns its bytes one at a time, as a slow pipe may.
struct Slow(Cursor<Vec<u8>>);

impl Read for Slow {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(1);
        self.0.read(&mut buffer[..length])
    }
}

fn collect(lines: Result<Lines, ReadError>) -> (Vec<(u64, String, bool)>, Option<ReadError>) {
    let mut seen = Vec::new();
    let mut lines = match lines {
        Ok(lines) => lines,
        Err(error) => return (seen, Some(error)),
    };
    loop {
        match lines.next_line() {
            Ok(Some(line)) => seen.push((line.number, String::from_utf8_lossy(line.bytes).into_owned(), line.ended)),
            Ok(None) => return (seen, None),
            Err(error) => return (seen, Some(error)),
        }
    }
}

fn lines_of(content: &[u8]) -> (Vec<(u64, String, bool)>, Option<ReadError>) {
    collect(Lines::new(Cursor::new(content.to_vec())))
}

fn lines_of_file(content: &[u8]) -> (Vec<(u64, String, bool)>, Option<ReadError>) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(content).unwrap();
    collect(Lines::open(file.path(), Arc::default()))
}

fn refusal(outcome: (Vec<(u64, String, bool)>, Option<ReadError>)) -> String {
    assert!(outcome.0.is_empty(), "{outcome:?}");
    outcome.1.unwrap().to_string()
}

#[test]
fn every_form_of_a_text_has_the_same_lines() {
    let expected = lines_of(TEXT.as_bytes()).0;
    let texts: Vec<_> = expected.iter().map(|(number, text, ended)| (*number, text.as_str(), *ended)).collect();
    assert_eq!(texts, [(1, "time,symbol,bid", true), (2, "", true), (3, "1,A€,2.5", true), (4, "2,🙂,3", false)]);
    let (first, second) = TEXT.as_bytes().split_at(20);
    let forms = [
        ("utf-8 with a mark", marked(UTF8_MARK, TEXT.into())),
        ("crlf", TEXT.replace('\n', "\r\n").into()),
        ("cr", TEXT.replace('\n', "\r").into()),
        ("mixed line ends", TEXT.replacen('\n', "\r\n", 2).into()),
        ("utf-16 little endian with a mark", marked(&[0xff, 0xfe], utf16(TEXT, false))),
        ("utf-16 big endian with a mark", marked(&[0xfe, 0xff], utf16(TEXT, true))),
        ("gzip", gzip(TEXT.as_bytes())),
        ("two gzip members", [gzip(first), gzip(second)].concat()),
        ("gzip twice", gzip(&gzip(TEXT.as_bytes()))),
        ("gzip of utf-16", gzip(&marked(&[0xff, 0xfe], utf16(&TEXT.replace('\n', "\r\n"), false)))),
    ];
    for (name, form) in forms {
        assert_eq!(lines_of(&form).0, expected, "{name}");
        assert_eq!(lines_of_file(&form).0, expected, "{name} in a file");
        assert_eq!(collect(Lines::new(Slow(Cursor::new(form)))).0, expected, "{name} from a slow pipe");
    }
    for files in [
        vec![("ticks.csv", TEXT.as_bytes())],
        vec![("DAT_1.csv", TEXT.as_bytes()), ("DAT_1.txt", b"2 gaps found"), ("__MACOSX/._DAT_1.csv", b"\0")],
        vec![("ticks.txt", TEXT.as_bytes())],
    ] {
        assert_eq!(lines_of_file(&zip(&files)).0, expected, "{files:?}");
    }
    assert_eq!(lines_of_file(&zip(&[("ticks.csv.gz", &gzip(TEXT.as_bytes()))])).0, expected);
}

#[test]
fn utf16_without_a_mark_is_refused_with_advice() {
    for big_endian in [false, true] {
        let error = lines_of(&utf16(TEXT, big_endian)).1.unwrap();
        assert!(error.to_string().contains("save it as UTF-8"), "{error}");
    }
}

#[test]
fn truncated_utf16_does_not_pass_as_a_shorter_number() {
    let wide = utf16("\u{feff}1,2\n3,45", false);
    let lines: Vec<_> = lines_of(&wide[..wide.len() - 1]).0.into_iter().map(|(_, text, _)| text).collect();
    assert_eq!(lines, ["1,2", "3,4\u{fffd}"]);
}

#[test]
fn mark_in_the_middle_of_joined_files_is_removed() {
    let joined = [marked(UTF8_MARK, b"1,2\n".to_vec()), marked(UTF8_MARK, b"3,4\n".to_vec())].concat();
    let lines: Vec<_> = lines_of(&joined).0.into_iter().map(|(_, text, _)| text).collect();
    assert_eq!(lines, ["1,2", "3,4"]);
}

#[test]
fn body_in_memory_is_copied_only_if_it_must_be_converted() {
    assert!(matches!(to_utf8(TEXT.as_bytes()), Cow::Borrowed(text) if text == TEXT.as_bytes()));
    assert!(matches!(to_utf8(&marked(UTF8_MARK, TEXT.into())), Cow::Borrowed(text) if text == TEXT.as_bytes()));
    assert_eq!(*to_utf8(&marked(&[0xff, 0xfe], utf16(TEXT, false))), *TEXT.as_bytes());
    assert_eq!(*to_utf8(&utf16("\u{feff}{\"bid\":1}", true)), *b"{\"bid\":1}");
    assert_eq!(*to_utf8(b""), *b"");
    assert_eq!(*to_utf8(b"1"), *b"1");
}

#[test]
fn lines_in_memory_have_all_line_ends() {
    let lines = |text: &'static [u8]| split_lines(text).collect::<Vec<_>>();
    assert_eq!(lines(b"a\nb\r\nc\rd"), [b"a", b"b", b"c", b"d"]);
    assert_eq!(lines(b"a\n\nb\n"), [&b"a"[..], b"", b"b"]);
    assert!(lines(b"").is_empty());
}

#[test]
fn truncated_input_is_an_error_after_its_complete_lines() {
    let content: String = (0..20_000).map(|i| format!("{i},{}\n", i * 7919 % 10_007)).collect();
    let packed = gzip(content.as_bytes());
    let (lines, error) = lines_of(&packed[..packed.len() / 2]);
    assert!(lines.len() > 1000, "only {} lines before the break", lines.len());
    assert!(matches!(error, Some(ReadError::Truncated)), "{error:?}");
    let archive = zip(&[("ticks.csv", content.as_bytes())]);
    assert!(matches!(lines_of_file(&archive[..archive.len() / 2]).1, Some(ReadError::Truncated)));
    assert!(matches!(lines_of(&gzip(b"1")[..3]).1, Some(ReadError::Truncated)));
}

#[test]
fn changed_zip_content_is_an_error_at_its_end() {
    let mut archive = Vec::new();
    let mut writer = rawzip::ZipArchiveWriter::new(&mut archive);
    let (mut entry, config) = writer.new_file("a.csv").start().unwrap();
    let mut content = config.wrap(&mut entry);
    content.write_all(b"1,1.10,1.20\n").unwrap();
    let (_, descriptor) = content.finish().unwrap();
    entry.finish(descriptor).unwrap();
    writer.finish().unwrap();
    assert_eq!(lines_of_file(&archive).0.len(), 1);
    let price = archive.windows(4).position(|window| window == b"1.20").unwrap();
    archive[price] = b'9';
    let error = lines_of_file(&archive).1.unwrap().to_string();
    assert!(error.contains("checksum"), "{error}");
}

#[test]
fn line_length_is_limited() {
    let mut lines = Lines::new(Cursor::new([vec![b'x'; LINE_MAX + 100_000], b"\nnext\n".to_vec()].concat())).unwrap();
    let long = lines.next_line().unwrap().unwrap();
    assert_eq!((long.bytes.len(), long.too_long), (LINE_MAX, true));
    let next = lines.next_line().unwrap().unwrap();
    assert_eq!((next.number, next.bytes, next.too_long), (2, &b"next"[..], false));
}

#[test]
fn endless_line_is_returned_at_its_limit() {
    let mut lines = Lines::new(std::io::repeat(b'x')).unwrap();
    assert!(lines.next_line().unwrap().unwrap().too_long);
}

#[test]
fn one_of_many_files_is_read_whole_unless_it_is_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a");
    let content: Vec<u8> = (0..20_000).flat_map(|number| format!("{number}\n").into_bytes()).collect();
    let open = || Text::open_for(Usage::Many, &path, Arc::default()).unwrap();
    for stored in [zip(&[("a.csv", &content)]), gzip(&content), content.clone()] {
        std::fs::write(&path, stored).unwrap();
        assert!(open().read_all(usize::MAX).unwrap() == content);
    }
    let text = open();
    std::fs::write(folder.path().join("b"), &content).unwrap();
    std::fs::rename(folder.path().join("b"), &path).unwrap();
    assert_eq!(text.read_all(usize::MAX).unwrap_err().to_string(), "the file was replaced while it was read");
}

#[test]
fn whole_text_is_limited() {
    let text = |max| Text::new(Cursor::new(gzip(&vec![b'x'; 100_000]))).unwrap().read_all(max);
    assert_eq!(text(100_000).unwrap().len(), 100_000);
    assert!(matches!(text(99_999), Err(ReadError::TooLong(99_999))));
}

#[test]
fn other_packed_formats_are_refused_by_name() {
    for (head, name) in [
        (&b"BZh91AY&SY"[..], "bzip2"),
        (&[0x28, 0xb5, 0x2f, 0xfd, 0, 0], "zstd"),
        (&[0xfd, b'7', b'z', b'X', b'Z', 0], "xz"),
        (&[b'7', b'z', 0xbc, 0xaf, 0x27, 0x1c], "7z"),
        (b"Rar!\x1a\x07\x01\0", "rar"),
        (b"PAR1....", "Parquet"),
    ] {
        let error = refusal(lines_of(head));
        assert!(error.contains(name) && error.contains(" first"), "{error}");
    }
    let error = refusal(lines_of(&gzip(&[vec![b'x'; 257], b"ustar".to_vec()].concat())));
    assert!(error.contains("tar archive; unpack it first"), "{error}");
}

#[test]
fn zip_archives_that_need_a_choice_are_refused() {
    let archive = zip(&[("a.csv", b"1"), ("b.csv", b"2"), ("c.csv", b"3"), ("d.csv", b"4")]);
    let error = refusal(lines_of_file(&archive));
    assert!(error.contains("has 4 files (a.csv, b.csv, c.csv, …); unpack it first"), "{error}");
    assert!(refusal(lines_of(&archive)).contains("name the file"));
    assert!(refusal(lines_of_file(&zip(&[]))).contains("no files"));
    let workbook = zip(&[("[Content_Types].xml", b""), ("xl/workbook.xml", b"")]);
    assert!(refusal(lines_of_file(&workbook)).contains("save it as CSV"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// The reader and the splitter agree, however the text arrives.
    #[test]
    fn lines_of_a_reader_equal_the_lines_in_memory(text in "[a-c\r\n]{0,40}") {
        let in_memory: Vec<_> = split_lines(text.as_bytes()).map(|line| String::from_utf8_lossy(line).into_owned()).collect();
        let (lines, _) = collect(Lines::new(Slow(Cursor::new(text.into_bytes()))));
        prop_assert_eq!(lines.into_iter().map(|(_, text, _)| text).collect::<Vec<_>>(), in_memory);
    }

    #[test]
    fn reader_accepts_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
        let _ = lines_of(&bytes);
        let _ = to_utf8(&bytes);
    }
}
