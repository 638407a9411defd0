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
)

// format is the value of -o.
type format string

const (
	formatTable format = "table"
	formatWide  format = "wide"
	formatJSON  format = "json"
)

// formatFlag gives a command its -o.
func formatFlag(cmd *cobra.Command) *format {
	f := formatTable
	cmd.Flags().VarP(&f, "output", "o", "table, wide or json")
	// Many tools spell -o json as --json.
	short := cmd.Flags().VarPF(&f, "json", "", "the same as -o json")
	short.NoOptDefVal, short.Hidden = string(formatJSON), true
	return &f
}

// Set implements pflag.Value.
func (f *format) Set(s string) error {
	switch format(s) {
	case formatTable, formatWide, formatJSON:
		*f = format(s)
		return nil
	}
	return fmt.Errorf("want table, wide or json")
}

func (f *format) String() string { return string(*f) }

// Type implements pflag.Value.
func (f *format) Type() string { return "format" }

func (f *format) json() bool { return *f == formatJSON }
func (f *format) wide() bool { return *f == formatWide }

// printJSON prints v for scripts: indented, with nothing escaped for HTML.
func (c *cli) printJSON(v any) error {
	enc := json.NewEncoder(c.out)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// printLine prints v as one line of JSON.
func (c *cli) printLine(v any) error {
	enc := json.NewEncoder(c.out)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// table is an aligned listing. text/tabwriter counts colour codes as width, so
// the columns are measured here.
type table struct {
	head  []string
	rows  [][]string
	whole bool // nothing is cut to the width of the terminal
}

func newTable(head ...string) *table { return &table{head: head} }

func (t *table) row(cells ...string) { t.rows = append(t.rows, cells) }

// write prints the table. paint colours a cell by its content; nil paints nothing. Reasons
// and lists are cut to columns, unless that is 0.
func (t *table) write(w io.Writer, paint func(string) string, columns int) {
	lines := append([][]string{t.head}, t.fitted(columns)...)
	width := make([]int, len(t.head))
	for _, line := range lines {
		for i, cell := range line {
			width[i] = max(width[i], utf8.RuneCountInString(cell))
		}
	}
	for n, line := range lines {
		line, below := t.fold(n, line, width, columns)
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

// roomForReason is how much of a reason must fit beside the other cells; else it has a
// line of its own.
const roomForReason = 60

// fold cuts the reason at the end of a line to the terminal, and moves it to a line
// below where there is too little room beside the other cells.
func (t *table) fold(n int, line []string, width []int, columns int) (cells []string, below string) {
	last := len(t.head) - 1
	if n == 0 || columns <= 0 || t.whole || len(line) <= last || t.head[last] != "WHY" && t.head[last] != "NOTE" {
		return line, ""
	}
	room := columns
	for _, w := range width[:last] {
		room -= w + 2
	}
	if utf8.RuneCountInString(line[last]) <= room {
		return line, ""
	}
	cells = slices.Clone(line)
	if room >= roomForReason {
		cells[last] = shortTo(line[last], room)
		return cells, ""
	}
	cells[last] = ""
	return cells, "  " + shortTo(line[last], columns-2)
}

// shortTo cuts s to a number of characters.
func shortTo(s string, most int) string {
	if r := []rune(s); len(r) > most {
		return string(r[:max(most-1, 0)]) + "…"
	}
	return s
}

// width returns the width of the terminal, or 0 without one.
func (c *cli) width() int {
	if c.columns == nil {
		return 0
	}
	return c.columns()
}

// printTable prints t on the standard output, in colour where that is wanted.
func (c *cli) printTable(t *table) {
	columns := 0
	if c.outTerm {
		columns = c.width()
	}
	t.write(c.out, c.painter(c.outTerm), columns)
}

// The colours.
const (
	red    = "31"
	green  = "32"
	yellow = "33"
	bold   = "1"
	dim    = "2"
)

// colour wraps s in an escape sequence if on says so and NO_COLOR does not
// forbid it.
func (c *cli) colour(on bool, code, s string) string {
	if no, _ := c.env("NO_COLOR"); !on || no != "" || s == "" {
		return s
	}
	return "\x1b[" + code + "m" + s + "\x1b[0m"
}

// painter returns a function that colours state words.
func (c *cli) painter(on bool) func(string) string {
	return func(cell string) string {
		switch cell {
		case "steady", "running", "alive", "drained":
			return c.colour(on, green, cell)
		case "pending", "rolling", "starting", "fetching", "stopping", "joining", "suspect", "draining", "backoff", "degraded":
			return c.colour(on, yellow, cell)
		case "held", "failed", "lost":
			return c.colour(on, red, cell)
		case "stopped", "left":
			return c.colour(on, dim, cell)
		}
		return cell
	}
}

// progress writes over the last progress on a terminal, and clears it for "". It shows the first line
// of text and the indented ones. Elsewhere it prints nothing.
func (c *cli) progress(text string) {
	c.stderr.Lock()
	defer c.stderr.Unlock()
	if !c.errTerm || text == "" && c.progressLines == 0 {
		return
	}
	width := c.width() - 1 // a line that is full may wrap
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

// ago prints an age in its two largest units.
func ago(since time.Time, now time.Time) string {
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
