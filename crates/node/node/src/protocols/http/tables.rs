//! Tables in `POST /v1/quotes`, and the parameters that have them read by the rules for files.

use std::path::Path;

use axum::{extract::Query, http::Uri};
use serde::Deserialize;
use tickwire_market::{
    Batch, BodyNotes, FieldNames, FileOptions, decode::BodyError, decode_body, decode_file, describe_file,
    table::Columns,
};

use super::quotes::refused_body;
use crate::protocols::problem::HttpProblem;

/// The longest value of a parameter. It is enough to skip all 1,000 columns that a table can have.
const VALUE_BYTES_MAX: usize = 4 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Meaning {
    File,
}

#[derive(Debug, Deserialize)]
struct TableParams {
    #[serde(rename = "as")]
    meaning: Option<Meaning>,
    columns: Option<String>,
    zone: Option<String>,
    file_name: Option<String>,
    symbol: Option<String>,
}

/// Decodes a table. `uri` is `None` for a request that cannot have parameters.
pub(super) fn decode(
    body: &[u8],
    quotes_max: usize,
    uri: Option<&Uri>,
    names: &FieldNames,
) -> Result<(Batch, BodyNotes), HttpProblem> {
    let decoded = match uri.map(file_options).transpose()?.flatten() {
        Some(options) => decode_file(body, quotes_max, &FileOptions { fields: Some(names.clone()), ..options }),
        None => decode_body(body, quotes_max, names).map_err(with_hint),
    };
    let (batch, mut notes) = decoded.map_err(|error| match error {
        BodyError::Malformed(problem) => refused_body(BodyError::Malformed(for_requests(&problem))),
        BodyError::TooManyQuotes { .. } => refused_body(error),
    })?;
    notes.warnings.iter_mut().for_each(|warning| *warning = for_requests(warning));
    Ok((batch, notes))
}

fn with_hint(error: BodyError) -> BodyError {
    let BodyError::Malformed(problem) = error else { return error };
    let hint = if problem.starts_with("the first row") { "; as=file reads other layouts" } else { "" };
    BodyError::Malformed(problem + hint)
}

/// `None` if the table is read by the rules for request bodies, and not by those for files.
fn file_options(uri: &Uri) -> Result<Option<FileOptions>, HttpProblem> {
    let invalid = |problem: String| HttpProblem::bad_request("invalid_params", for_requests(&problem));
    let Query(TableParams { meaning, columns, zone, file_name, symbol }) =
        Query::try_from_uri(uri).map_err(|error| invalid(error.body_text()))?;
    let longest = [&columns, &zone, &file_name].into_iter().flatten().map(String::len).max();
    if meaning.is_none() && longest.is_none() {
        return Ok(None);
    }
    if longest > Some(VALUE_BYTES_MAX) {
        return Err(invalid(format!("columns, zone and file_name can each have {VALUE_BYTES_MAX} bytes.")));
    }
    let items: Vec<_> = columns.into_iter().chain(zone.map(|zone| format!("zone={zone}"))).collect();
    // In a query, a plus sign means a space.
    let columns = (!items.is_empty()).then(|| items.join(",").replace("zone= ", "zone=+").parse::<Columns>());
    Ok(Some(FileOptions {
        file: file_name.map(|name| describe_file(Path::new(&name), None)).unwrap_or_default(),
        columns: columns.transpose().map_err(|error| invalid(format!("{error}.")))?,
        symbol: symbol.map(|text| super::symbol(&text)).transpose()?.map(|symbol| symbol.as_str().into()),
        fields: None,
    }))
}

/// Rewrites advice that names the option `--columns`.
fn for_requests(advice: &str) -> String {
    advice
        .replace("to --columns", "to the parameter columns")
        .replace("--columns names", "the parameter columns names")
        .replace("--columns zone=", "zone=")
        .replace("--columns ", "columns=")
        .replace("--columns", "columns")
}
