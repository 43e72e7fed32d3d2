//! Tables as text: columns with a title each, and names above groups of them.

/// A column of a table whose rows are of type `R`.
pub struct Column<R> {
    /// Stands above the titles of adjacent columns that have it in common.
    group: &'static str,
    title: &'static str,
    width: usize,
    cell: fn(&R) -> String,
}

/// Between two columns.
const GAP: &str = "  ";

/// A column, by its group, its title, its width and what it shows of a row.
pub const fn column<R>(
    group: &'static str,
    title: &'static str,
    width: usize,
    cell: fn(&R) -> String,
) -> Column<R> {
    Column { group, title, width, cell }
}

/// The two lines above the rows: what groups of columns show, and the title of each column.
pub fn header<R>(columns: &[Column<R>]) -> String {
    let groups = columns.chunk_by(|left, right| left.group == right.group);
    let groups = groups.filter_map(|group| {
        let widths: usize = group.iter().map(|column| column.width).sum();
        let width = widths + GAP.len() * (group.len() - 1);
        group.first().map(|column| format!("{:<width$}", column.group))
    });
    let groups = groups.collect::<Vec<_>>().join(GAP);
    format!("{}\n{}", groups.trim_end(), cells(columns, |column| column.title.into()))
}

/// A row of the table.
pub fn line<R>(columns: &[Column<R>], row: &R) -> String {
    cells(columns, |column| (column.cell)(row))
}

/// One cell for each column.
fn cells<R>(columns: &[Column<R>], cell: impl Fn(&Column<R>) -> String) -> String {
    let cells = columns.iter().map(|column| {
        let (cell, width) = (cell(column), column.width);
        // The names of the rows begin at the left; what is beside them ends at the right.
        if column.title == "test" { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
    });
    cells.collect::<Vec<_>>().join(GAP)
}

/// A cell with a number, or a dash.
pub fn number(number: Option<f64>, decimals: usize) -> String {
    number.map_or_else(|| "-".into(), |number| format!("{number:.decimals$}"))
}
