//! Tables for a terminal.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Align {
    Left,
    Right,
}

/// The lines of a table whose columns are two blanks apart. Columns that `alignment` does not cover are aligned to the left.
pub fn columns<Row: AsRef<[String]>>(rows: &[Row], alignment: &[Align]) -> Vec<String> {
    let mut widths: Vec<usize> = Vec::new();
    for row in rows.iter().map(Row::as_ref) {
        widths.resize(widths.len().max(row.len()), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }

    let line = |row: &Row| {
        let mut line = String::new();
        for (column, cell) in row.as_ref().iter().enumerate() {
            // The width of `format!` is limited to 65,535, and a cell may be longer.
            let padding = " ".repeat(widths[column] - cell.chars().count());
            match alignment.get(column) {
                Some(Align::Right) => line.extend([&padding, cell, "  "]),
                Some(Align::Left) | None => line.extend([cell, &padding, "  "]),
            }
        }
        line.trim_end().to_string()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_cells() {
        let rows = [["HOST", "N", "NOTE"], ["münchen", "100", ""]].map(|row| row.map(String::from));
        assert_eq!(
            columns(&rows, &[Align::Left, Align::Right]),
            ["HOST       N  NOTE", "münchen  100"]
        );
    }
}
