package cli

import (
	"slices"
	"unicode/utf8"
)

// elastic are the columns that hold lists or free text. Other columns hold names and addresses,
// which are of no use when cut.
var elastic = []string{"APPS", "SIGNED BY", "VOTERS", "COPIES", "PORTS", "WHEN", "ACT", "STAGE", "VALUE"}

// narrowest is the width below which no column is cut.
const narrowest = 12

// fitted returns the rows with their widest elastic columns cut until the table fits the terminal,
// or nothing is left to cut. It ignores a reason in the last column, which fold handles.
func (t *table) fitted(columns int) [][]string {
	if columns <= 0 || t.whole {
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
	for ; total > columns; total-- {
		widest, most := -1, narrowest
		for i, name := range t.head {
			if width[i] > most && slices.Contains(elastic, name) {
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
			if slices.Contains(elastic, t.head[i]) {
				rows[n][i] = shortTo(cell, width[i])
			}
		}
	}
	return rows
}
