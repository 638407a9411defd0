package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// outputFormat is the value of the -o flag.
type outputFormat string

const (
	formatTable outputFormat = "table"
	formatWide  outputFormat = "wide"
	formatJSON  outputFormat = "json"
)

// formatFlag adds the -o flag to a command, and returns its value.
func formatFlag(cmd *cobra.Command) *outputFormat {
	f := formatTable
	cmd.Flags().VarP(&f, "output", "o", "table, wide or json")
	// Many tools spell -o json as --json.
	short := cmd.Flags().VarPF(&f, "json", "", "the same as -o json")
	short.NoOptDefVal, short.Hidden = string(formatJSON), true
	return &f
}

// Set implements pflag.Value.
func (f *outputFormat) Set(s string) error {
	switch outputFormat(s) {
	case formatTable, formatWide, formatJSON:
		*f = outputFormat(s)
		return nil
	}
	return fmt.Errorf("want table, wide or json")
}

func (f *outputFormat) String() string { return string(*f) }

// Type implements pflag.Value.
func (f *outputFormat) Type() string { return "format" }

func (f *outputFormat) isJSON() bool { return *f == formatJSON }
func (f *outputFormat) isWide() bool { return *f == formatWide }

// printJSON prints v for scripts: indented, with nothing escaped for HTML.
func (c *cli) printJSON(v any) error {
	enc := json.NewEncoder(c.out)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// printJSONLine prints v as one line of JSON.
func (c *cli) printJSONLine(v any) error {
	enc := json.NewEncoder(c.out)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// table is an aligned listing. text/tabwriter counts colour codes as width, so
// the columns are measured here.
type table struct {
	head       []string
	rows       [][]string
	noTruncate bool // do not truncate cells to the width of the terminal
}

func newTable(head ...string) *table { return &table{head: head} }

func (t *table) addRow(cells ...string) { t.rows = append(t.rows, cells) }

// write prints the table. paint, unless nil, colours a cell by its content. Free text and lists are truncated to fit a
// terminal of the given width in columns; 0 means no limit.
func (t *table) write(w io.Writer, paint func(string) string, columns int) {
	lines := append([][]string{t.head}, t.truncatedRows(columns)...)
	width := make([]int, len(t.head))
	for _, line := range lines {
		for i, cell := range line {
			width[i] = max(width[i], utf8.RuneCountInString(cell))
		}
	}

	for n, line := range lines {
		line, below := t.fitLastColumn(n, line, width, columns)
		var out strings.Builder
		for i, cell := range line {
			shown := cell
			if paint != nil && n > 0 {
				shown = paint(cell)
			}
			out.WriteString(shown)
			if i < len(line)-1 {
				out.WriteString(strings.Repeat(" ", width[i]-utf8.RuneCountInString(cell)+2))
			}
		}
		fmt.Fprintln(w, strings.TrimRight(out.String(), " "))
		if below != "" {
			fmt.Fprintln(w, below)
		}
	}
}

// minReasonWidth is the least width that the last column (WHY or NOTE) needs beside the other cells. With less, its text
// gets a line of its own.
const minReasonWidth = 60

// fitLastColumn truncates the WHY or NOTE cell of row n to the terminal's width. If too little space is left beside the
// other cells, it returns that text as its second result, to be printed on a line of its own.
func (t *table) fitLastColumn(n int, line []string, width []int, columns int) (cells []string, below string) {
	last := len(t.head) - 1
	if n == 0 || columns <= 0 || t.noTruncate || len(line) <= last || t.head[last] != "WHY" && t.head[last] != "NOTE" {
		return line, ""
	}

	freeWidth := columns
	for _, w := range width[:last] {
		freeWidth -= w + 2
	}
	if utf8.RuneCountInString(line[last]) <= freeWidth {
		return line, ""
	}

	cells = slices.Clone(line)
	if freeWidth >= minReasonWidth {
		cells[last] = clip.Runes(line[last], freeWidth)
		return cells, ""
	}
	cells[last] = ""
	return cells, "  " + clip.Runes(line[last], columns-2)
}

// terminalWidth returns the width of the terminal, or 0 without one.
func (c *cli) terminalWidth() int {
	if c.columns == nil {
		return 0
	}
	return c.columns()
}

// printTable prints t on the standard output, in colour where that is wanted.
func (c *cli) printTable(t *table) {
	columns := 0
	if c.outIsTerminal {
		columns = c.terminalWidth()
	}
	t.write(c.out, c.stateColourer(c.outIsTerminal), columns)
}

// The ANSI codes of the colours and text styles.
const (
	red    = "31"
	green  = "32"
	yellow = "33"
	bold   = "1"
	dim    = "2"
)

// colour wraps text in an ANSI colour code. It returns the text unchanged if colour is not enabled or NO_COLOR is set.
func (c *cli) colour(enabled bool, code, s string) string {
	if no, _ := c.env("NO_COLOR"); !enabled || no != "" || s == "" {
		return s
	}
	return "\x1b[" + code + "m" + s + "\x1b[0m"
}

// stateColourer returns a function that colours state words such as "running" or "failed".
func (c *cli) stateColourer(enabled bool) func(string) string {
	return func(cell string) string {
		switch cell {
		case "steady", "running", "alive", "drained":
			return c.colour(enabled, green, cell)
		case "pending", "rolling", "starting", "fetching", "stopping", "joining", "suspect", "draining", "backoff", "degraded":
			return c.colour(enabled, yellow, cell)
		case "held", "failed", "lost":
			return c.colour(enabled, red, cell)
		case "stopped", "left":
			return c.colour(enabled, dim, cell)
		}
		return cell
	}
}

// showProgress replaces the progress message on the terminal, and "" clears it. Lines after the first are shown only if they
// are indented, which marks them as details. Without a terminal the message goes to the progressLog.
func (c *cli) showProgress(text string) {
	c.stderrMu.Lock()
	defer c.stderrMu.Unlock()
	if c.progressLog != nil {
		c.progressLog.set(text)
	}
	if !c.errIsTerminal || text == "" && c.progressLines == 0 {
		return
	}

	width := c.terminalWidth() - 1 // leave one column free, because a full line may wrap
	if width < 0 {
		width = 110
	}

	var lines []string
	for i, line := range strings.Split(text, "\n") {
		if i > 0 && !strings.HasPrefix(line, "  ") {
			continue
		}
		if r := []rune(line); len(r) > width { // keep the subject at the start and the reason at the end
			head := width / 3
			line = string(r[:head]) + "…" + string(r[len(r)-width+head+1:])
		}
		lines = append(lines, c.colour(true, dim, line))
	}

	const clearLine, up = "\r\x1b[K", "\x1b[A"
	fmt.Fprint(c.errs, strings.Repeat(clearLine+up, max(c.progressLines-1, 0))+clearLine+strings.Join(lines, "\n"))
	if c.progressLines = len(lines); text == "" {
		c.progressLines = 0
	}
}

// ageText formats the age of a timestamp, such as "3h12m". It returns "-" for the zero time.
func ageText(since time.Time, now time.Time) string {
	if since.IsZero() {
		return "-"
	}
	d := max(now.Sub(since), 0)
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm%ds", int(d.Minutes()), int(d.Seconds())%60)
	case d < 24*time.Hour:
		return fmt.Sprintf("%dh%dm", int(d.Hours()), int(d.Minutes())%60)
	}
	return fmt.Sprintf("%dd%dh", int(d.Hours())/24, int(d.Hours())%24)
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
