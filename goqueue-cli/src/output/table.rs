//! Tables: aligned columns without lines between them, one row per line.

use std::borrow::Cow;

use comfy_table::{
    Attribute, Cell, CellAlignment, ColumnConstraint, ContentArrangement, Row, Width, presets,
};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::{human::plain, style};

/// How many lines of a terminal a note may take.
const NOTE_LINES: usize = 3;
/// The minimum width of the last column on a narrow terminal.
const NARROWEST: usize = 10;
/// Placeholder for a last cell that skips the layout. No cell contains it, since control characters
/// are escaped.
const PLACE: &str = "\u{1}";

/// How a cell is coloured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Look {
    Plain,
    Bad,
}

/// A header and rows. The last column is cut to the width of the terminal; a pipe gets all of it.
pub(crate) struct Table {
    names: Vec<&'static str>,
    rows: Vec<TableRow>,
    has_colour: bool,
}

struct TableRow {
    cells: Vec<(String, Look)>,
    /// Text below the row.
    note: Option<String>,
}

impl Table {
    /// A name that begins with `>` marks a column of numbers, aligned to the right.
    pub(crate) fn new(names: &[&'static str]) -> Self {
        Self {
            names: names.to_vec(),
            rows: Vec::new(),
            has_colour: style::has_colour(&std::io::stdout()),
        }
    }

    pub(crate) fn row(&mut self, cells: &[(&str, Look)]) {
        let cells = cells.iter().map(|(text, look)| (plain(text), *look));
        self.rows.push(TableRow {
            cells: cells.collect(),
            note: None,
        });
    }

    pub(crate) fn plain_row(&mut self, cells: &[&str]) {
        let cells: Vec<_> = cells.iter().map(|text| (*text, Look::Plain)).collect();
        self.row(&cells);
    }

    /// Adds text below the last row.
    pub(crate) fn note(&mut self, text: &str) {
        if let Some(row) = self.rows.last_mut() {
            row.note = Some(plain(text));
        }
    }

    pub(crate) fn print(&self) -> crate::failure::Result {
        super::verbatim(&self.lines(style::width().map(usize::from)))
    }

    /// Formats the table for a terminal of this width, or for a pipe.
    fn lines(&self, width: Option<usize>) -> String {
        let last = self.names.len() - 1;
        let widest = |at: usize| {
            let cells = self.rows.iter().map(|row| row.cells[at].0.width());
            cells
                .chain([self.names[at].trim_start_matches('>').len()])
                .max()
                .unwrap_or_default()
        };

        let is_text = !self.names[last].starts_with('>');
        let room = width.filter(|_| is_text).map(|width| {
            let others: usize = (0..last).map(|at| widest(at) + 2).sum();
            width.saturating_sub(others + 1).max(NARROWEST)
        });

        let mut text = String::new();
        let mut rows = self.rows.iter();
        for line in self.laid_out(room).lines() {
            // The first line is the header; each row has one line.
            let row = if text.is_empty() { None } else { rows.next() };
            let line = line.trim_end();
            match (line.strip_suffix(PLACE), row) {
                (Some(before), Some(row)) => text += &(before.to_owned() + &row.cells[last].0),
                _ => text += line,
            }
            text.push('\n');

            if let Some(note) = row.and_then(|row| row.note.as_deref()) {
                let most = width.map_or(usize::MAX, |width| width * NOTE_LINES - 2);
                text += &format!("  {}\n", shortened(note, most));
            }
        }

        text
    }

    /// `room` is the width of the last column.
    fn laid_out(&self, room: Option<usize>) -> comfy_table::Table {
        let mut table = comfy_table::Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled)
            .set_truncation_indicator("…");
        if self.has_colour {
            table.enforce_styling();
        } else {
            table.force_no_tty();
        }

        let last = self.names.len() - 1;
        let is_number = |at: usize| self.names[at].starts_with('>');
        let head = self.names.iter().map(|name| {
            let cell = Cell::new(name.trim_start_matches('>'));
            if self.has_colour {
                cell.add_attribute(Attribute::Bold)
            } else {
                cell
            }
        });
        table.set_header(Row::from(head.collect::<Vec<_>>()));

        for row in &self.rows {
            let cells = row.cells.iter().enumerate().map(|(at, (text, look))| {
                // Laying out a payload of megabytes takes many seconds.
                let cell = match room {
                    _ if at < last || is_number(at) => Cell::new(text),
                    Some(room) => Cell::new(shortened(text, room)),
                    None => return Cell::new(PLACE),
                };
                match look {
                    Look::Bad if self.has_colour => cell.fg(comfy_table::Color::Red),
                    _ => cell,
                }
            });
            let mut cells = Row::from(cells.collect::<Vec<_>>());
            cells.max_height(1);
            table.add_row(cells);
        }

        for (at, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, if at == last { 0 } else { 2 }));
            if is_number(at) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        if let Some(room) = room.and_then(|room| u16::try_from(room).ok()) {
            table
                .set_content_arrangement(ContentArrangement::Dynamic)
                .set_width(u16::MAX);
            if let Some(column) = table.column_mut(last) {
                column.set_constraint(ColumnConstraint::UpperBoundary(Width::Fixed(room)));
            }
        }

        table
    }
}

/// Cuts the text to `most` columns of a terminal, with an ellipsis in the last one. Reads no
/// further than that, since a payload may have megabytes.
pub(crate) fn shortened(text: &str, most: usize) -> Cow<'_, str> {
    let mut columns = 0;
    let mut kept = 0;
    for (at, c) in text.char_indices() {
        columns += c.width().unwrap_or(0);
        if columns > most {
            return format!("{}…", &text[..kept]).into();
        }
        if columns < most {
            kept = at + c.len_utf8();
        }
    }

    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(&["QUEUE", ">DEAD", "ERROR"]);
        table.plain_row(&["mail", "1,200", "no route to the host of the post office"]);
        table.plain_row(&["a-longer-name", "3", "x\ny"]);
        table
    }

    #[test]
    fn columns_are_aligned_and_nothing_trails() {
        let expected = "\
QUEUE           DEAD  ERROR
mail           1,200  no route to the host of the post office
a-longer-name      3  x y
";
        assert_eq!(table().lines(None), expected);
    }

    #[test]
    fn the_last_column_is_cut_to_the_screen() {
        let text = table().lines(Some(40));
        assert!(
            text.lines().all(|line| line.chars().count() <= 40),
            "{text}"
        );
        assert!(text.contains("1,200  no route to the"), "{text}");
        assert_eq!(text.lines().count(), 3, "{text}");
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let mut table = Table::new(&["GROUP", "ERROR"]);
        table.plain_row(&["東京支店", "接続が拒否されました"]);
        table.plain_row(&["cafe\u{301}", "refused"]);

        let expected = "GROUP     ERROR\n東京支店  接続が拒否…\ncafe\u{301}      refused\n";
        assert_eq!(table.lines(Some(22)), expected);

        assert_eq!(shortened("東京支店", 8), "東京支店");
        assert_eq!(shortened("東京支店", 7), "東京支…");
        assert_eq!(shortened("東京支店", 6), "東京…");
    }

    #[test]
    fn a_note_stands_below_its_row_and_has_more_room_than_a_cell() {
        let mut table = Table::new(&["ID", "PAYLOAD"]);
        table.plain_row(&["1", "{}"]);
        table.note(&"n".repeat(100));
        table.plain_row(&["2", "{}"]);

        let with = |note: &str| format!("ID  PAYLOAD\n1   {{}}\n  {note}\n2   {{}}\n");
        assert_eq!(table.lines(None), with(&"n".repeat(100)));
        assert_eq!(table.lines(Some(20)), with(&("n".repeat(57) + "…")));
    }

    #[test]
    fn a_payload_of_megabytes_is_whole_in_a_pipe_and_quick_on_a_screen() {
        let mut table = Table::new(&["ID", "PAYLOAD"]);
        let payload = "x".repeat(5_000_000);
        table.plain_row(&["1", &payload]);

        assert_eq!(table.lines(None), format!("ID  PAYLOAD\n1   {payload}\n"));
        assert_eq!(
            table.lines(Some(20)).lines().last(),
            Some("1   xxxxxxxxxxxxxx…")
        );
    }
}
