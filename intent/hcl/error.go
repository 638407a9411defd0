package hcl

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
)

// Problem is one thing wrong in a file. Line and Column count from 1; Column
// counts characters as a reader sees them.
type Problem struct {
	File    string
	Line    int
	Column  int
	Why     string // one line
	Snippet string // the line of the file with a mark under the error, or ""
}

// Error is everything wrong in the files that were read, in order.
type Error struct {
	Problems []Problem
}

// Error returns for each problem a line that begins with file:line:column,
// followed by the snippet. The first line alone says what the first problem is.
func (e *Error) Error() string {
	const most = 20
	var out strings.Builder
	for i, p := range e.Problems {
		if i == most {
			fmt.Fprintf(&out, "\n… and %d more", len(e.Problems)-most)
			break
		}
		if i > 0 {
			out.WriteByte('\n')
		}
		fmt.Fprintf(&out, "%s:%d:%d: %s", p.File, p.Line, p.Column, p.Why)
		if p.Snippet != "" {
			out.WriteString("\n" + p.Snippet)
		}
	}
	return out.String()
}

// sourceFile is the text of one HCL file, with the problems found in it so far.
type sourceFile struct {
	src            []byte
	problems       []Problem
	validateReflex Judge // validates reflexes; if nil, their conditions are not compiled
	// checkPlaceholder overrides syntax.CheckPlaceholder if it is not nil. It is set while a webhook's message template is
	// decoded, because such templates have their own placeholders.
	checkPlaceholder func(name string) error
}

// addf reports a problem at a range of the file.
func (f *sourceFile) addf(at hcl.Range, format string, args ...any) {
	f.problems = append(f.problems, Problem{
		File: at.Filename, Line: at.Start.Line, Column: at.Start.Column,
		Why:     clip.Runes(oneLine(fmt.Sprintf(format, args...)), maxWhy),
		Snippet: snippet(f.src, at),
	})
}

// addDiagnostics adds the diagnostics of hashicorp/hcl.
func (f *sourceFile) addDiagnostics(diags hcl.Diagnostics) {
	for _, d := range diags {
		at := hcl.Range{Start: hcl.InitialPos}
		if d.Subject != nil {
			at = *d.Subject
		}
		f.addf(at, "%s: %s", strings.ToLower(d.Summary), d.Detail)
	}
}

// sortedError sorts the problems by position, and returns them as an *Error, or nil if there are none.
func (f *sourceFile) sortedError() error {
	if len(f.problems) == 0 {
		return nil
	}
	slices.SortStableFunc(f.problems, func(a, b Problem) int {
		if a.Line != b.Line {
			return a.Line - b.Line
		}
		return a.Column - b.Column
	})
	return &Error{Problems: f.problems}
}

// maxWhy limits the characters of one message, with its ellipsis, since it may quote the user's text.
const maxWhy = 360

func oneLine(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, "?"))
}

// snippet returns the source line in which a range starts, with a mark under the range.
func snippet(src []byte, at hcl.Range) string {
	const most = 100
	start := at.Start.Byte
	if start > len(src) || len(src) == 0 {
		return ""
	}

	from := bytes.LastIndexByte(src[:start], '\n') + 1
	to := len(src)
	if n := bytes.IndexByte(src[start:], '\n'); n >= 0 {
		to = start + n
	}
	end := min(max(at.End.Byte, start), to)
	skip := 0 // a long line is shown from shortly before the fault
	if start-from > most/2 {
		skip = start - from - most/4
	}

	line, indent := oneLine(string(src[from+skip:to])), oneLine(string(src[from+skip:start]))
	width := min(max(utf8.RuneCountInString(string(src[start:end])), 1), most)
	gutter := fmt.Sprintf("%5d | ", at.Start.Line)
	mark := strings.Repeat(" ", len(gutter)-2) + "| " + strings.Repeat(" ", utf8.RuneCountInString(indent)) + strings.Repeat("^", width)
	return gutter + strings.TrimRight(clip.Runes(line, most+1), " ") + "\n" + mark // one more for the ellipsis
}
