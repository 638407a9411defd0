package cli

import (
	"slices"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// truncatableColumns are the table columns that hold lists or free text. Other columns hold names and addresses, which are
// useless when truncated.
var truncatableColumns = []string{"APPS", "SIGNED BY", "VOTERS", "COPIES", "PORTS", "WHEN", "ACT", "STAGE", "VALUE"}

// minColumnWidth is the width below which no column is truncated.
const minColumnWidth = 12

// truncatedRows returns the rows with their widest truncatable columns shortened until the table fits the terminal, or no
// column can shrink further. It ignores the WHY or NOTE column, which fitLastColumn handles.
func (t *table) truncatedRows(columns int) [][]string {
	if columns <= 0 || t.noTruncate {
		return t.rows
	}

	width, total := make([]int, len(t.head)), -2
	for i, name := range t.head {
		width[i] = len(name)
		for _, row := range t.rows {
			if i < len(row) && name != "WHY" && name != "NOTE" {
				width[i] = max(width[i], utf8.RuneCountInString(row[i]))
			}
		}
		total += width[i] + 2
	}

	// Take one character at a time from the widest column that may shrink.
	for ; total > columns; total-- {
		widest, most := -1, minColumnWidth
		for i, name := range t.head {
			if width[i] > most && slices.Contains(truncatableColumns, name) {
				widest, most = i, width[i]
			}
		}
		if widest < 0 {
			break
		}
		width[widest]--
	}

	rows := make([][]string, len(t.rows))
	for n, row := range t.rows {
		rows[n] = slices.Clone(row)
		for i, cell := range row {
			if slices.Contains(truncatableColumns, t.head[i]) {
				rows[n][i] = clip.Runes(cell, width[i])
			}
		}
	}
	return rows
}
