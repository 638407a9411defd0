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

// ClockWarnings returns a warning for each use of time.Now, time.Since or time.Until in the program's main package. The
// leader reruns a program only when a value that it got from intent.View changes. A program that uses the system clock is
// therefore not rerun as time passes.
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
				lines = append(lines,
					fmt.Sprintf("%s:%d: time.%s does not make a live program run again as time passes; take the time from its view, as in now.Time(time.Minute)",
						textfile.QuoteArgForMessage(path), s.Line, s.TokenText()))
			}
		}
	}
	return lines
}
