//! Text as HTML: plain, and the little of Markdown that the dashboard takes from documents.

pub(crate) fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('\'', "&#39;").replace('"', "&quot;")
}

/// Text with code between backticks.
pub(crate) fn inline(text: &str) -> String {
    let part = |(index, part): (usize, &str)| match index % 2 {
        0 => escape(part),
        _ => format!("<code>{}</code>", escape(part)),
    };
    text.split('`').enumerate().map(part).collect()
}

/// A table of a Markdown document.
pub(crate) struct Table<'a> {
    /// The last heading before it.
    pub(crate) heading: &'a str,
    pub(crate) columns: Vec<&'a str>,
    /// For each column, whether it is aligned right.
    numeric: Vec<bool>,
    rows: Vec<Vec<&'a str>>,
}

pub(crate) fn tables(text: &str) -> Vec<Table<'_>> {
    let is_rule = |line: &&str| line.starts_with('|') && line.chars().all(|c| "|-: ".contains(c));
    let mut tables = Vec::new();
    let (mut heading, mut is_code) = ("", false);
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        is_code ^= line.starts_with("```");
        if is_code {
            continue;
        }
        if line.starts_with('#') {
            heading = line.trim_start_matches('#').trim();
        } else if let Some(rule) = lines.next_if(|next| line.starts_with('|') && is_rule(next)) {
            let numeric = cells(rule).iter().map(|cell| cell.ends_with(':')).collect();
            let rows = std::iter::from_fn(|| lines.next_if(|next| next.starts_with('|')));
            let rows = rows.map(cells).collect();
            tables.push(Table { heading, columns: cells(line), numeric, rows });
        }
    }
    tables
}

fn cells(line: &str) -> Vec<&str> {
    let line = line.trim_end();
    let line = line.strip_prefix('|').unwrap_or(line);
    line.strip_suffix('|').unwrap_or(line).split('|').map(str::trim).collect()
}

impl Table<'_> {
    pub(crate) fn html(&self) -> String {
        let head = self.row("th", &self.columns);
        let body: String = self.rows.iter().map(|row| self.row("td", row)).collect();
        format!("<div class=scroll><table><thead>{head}</thead><tbody>{body}</tbody></table></div>")
    }

    fn row(&self, tag: &str, cells: &[&str]) -> String {
        let mut out = "<tr>".to_owned();
        for (cell, &numeric) in cells.iter().zip(&self.numeric) {
            let class = if numeric { " class=n" } else { "" };
            let content = match *cell {
                "passed" | "failed" => format!("<span class='tag {cell}'>{cell}</span>"),
                _ => inline(cell),
            };
            out += &format!("<{tag}{class}>{content}");
        }
        out + "</tr>"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        assert_eq!(
            inline("<a b='c'> & `\"<`"),
            "&lt;a b=&#39;c&#39;&gt; &amp; <code>&quot;&lt;</code>"
        );
    }

    #[test]
    fn tables_keep_heading_alignment_and_empty_cells() {
        let text = "## One\n```\n# a comment\n```\n| | b |\n|---|--:|\n| `<x>` | 2 |\n|| passed |\n\n\
                    words\n### Two\n| c |\n| --- |\n";
        let tables = tables(text);
        assert!(tables.iter().map(|table| table.heading).eq(["One", "Two"]));
        assert_eq!(
            tables[0].html(),
            "<div class=scroll><table><thead><tr><th><th class=n>b</tr></thead><tbody>\
             <tr><td><code>&lt;x&gt;</code><td class=n>2</tr>\
             <tr><td><td class=n><span class='tag passed'>passed</span></tr></tbody></table></div>"
        );
    }
}
