//! Reads the tables of a page of the documentation.

/// A row of a table, with the header of its table.
#[derive(Debug)]
pub(crate) struct Row<'a> {
    header: Vec<&'a str>,
    cells: Vec<&'a str>,
}

impl<'a> Row<'a> {
    /// The cell below this name, if the table has such a column.
    pub(crate) fn cell(&self, name: &str) -> Option<&'a str> {
        let column = self.header.iter().position(|header| *header == name)?;
        self.cells.get(column).copied()
    }
}

/// The rows of all tables of a page.
pub(crate) fn rows(page: &str) -> Vec<Row<'_>> {
    let mut rows = Vec::new();
    let mut header = Vec::new();
    for line in page.lines() {
        let Some(line) = line.strip_prefix("| ") else {
            header.clear();
            continue;
        };
        let cells: Vec<_> = line.trim_end().split_terminator(" |").map(str::trim).collect();
        if header.is_empty() {
            header = cells;
        } else if !cells[0].starts_with("---") {
            rows.push(Row { header: header.clone(), cells });
        }
    }
    rows
}

/// The texts that a cell marks as code.
pub(crate) fn marked(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[test]
fn a_row_knows_its_columns() {
    let rows = rows("| code | where |\n| --- | --- |\n| `a`, `b` | 404 |\n\ntext\n");
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0].cell("where"), Some("404"));
    assert_eq!(marked(rows[0].cell("code").unwrap()).collect::<Vec<_>>(), ["a", "b"]);
}

#[test]
fn an_empty_cell_keeps_its_column() {
    let rows = rows("| metric | labels | meaning |\n| --- | --- | --- |\n| `a` | | see `b` \\| `c` |\n");
    assert_eq!(rows[0].cell("labels"), Some(""));
    assert_eq!(rows[0].cell("meaning"), Some("see `b` \\| `c`"));
}
