package load

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"text/scanner"

	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// ClockWarnings returns a line for each place where the main package of a Go program reads the
// clock. The leader does not see such a read, and so does not run the program as time passes.
func (p *Program) ClockWarnings() (lines []string) {
	entries, _ := os.ReadDir(p.path) // fails if the path is an executable, which has no source to scan
	for _, e := range entries {
		if !isGoFile(e) {
			continue
		}
		path := filepath.Join(p.path, e.Name())
		code, _ := os.ReadFile(path) // read errors and syntax errors are left for the compiler to report
		var s scanner.Scanner
		s.Init(bytes.NewReader(code)).Error = func(*scanner.Scanner, string) {}
		for pkg, dot := "", ""; s.Scan() != scanner.EOF; pkg, dot = dot, s.TokenText() {
			if pkg == "time" && dot == "." && slices.Contains([]string{"Now", "Since", "Until"}, s.TokenText()) {
				lines = append(lines, fmt.Sprintf("%s:%d: time.%s does not make a live program run again as time passes; take the time from its view, as in now.Time(time.Minute)",
					textfile.AsTyped(path), s.Line, s.TokenText()))
			}
		}
	}
	return lines
}
