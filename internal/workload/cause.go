package workload

import (
	"encoding/json"
	"regexp"
	"strings"
	"unicode"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// Limits for the function Cause, in order: how many lines of other output may follow a stack trace, how many lines back it
// looks for a plain error message, and how many characters it returns.
const (
	maxLinesAfterTrace = 12
	maxErrorLookback   = 12
	maxCauseRunes      = 200
)

// wrotePrefix marks a line of output that may have nothing to do with the program's exit.
const wrotePrefix = "it wrote: "

// FindExitCauseInOutput picks the line of a program's last output that explains its exit: the error of a
// stack trace, or else the first line of the last block of errors. It strips dates,
// colours and an interpreter's name. Without any error it returns the last line, prefixed
// with "it wrote: ".
func FindExitCauseInOutput(output string) string {
	lines := cleanLines(output)
	for _, find := range []func([]string) string{causeOfPanic, findPythonException, findErrorAboveStackFrames, findErrorNearUsageText, findStartOfLastErrorBlock} {
		if cause := stripPrefixesAndTruncate(find(lines)); cause != "" {
			return cause
		}
	}
	for i := len(lines) - 1; i >= 0; i-- {
		if last := stripPrefixesAndTruncate(lines[i]); last != "" {
			return wrotePrefix + last
		}
	}
	return ""
}

var ansiEscapes = lazyregexp.New(`\x1b\[[0-9;?]*[ -/]*[@-~]`)

// cleanLines splits output into non-empty lines, without control characters but with their indentation.
func cleanLines(output string) (lines []string) {
	output = ansiEscapes().ReplaceAllString(strings.ToValidUTF8(output, "?"), "")
	for line := range strings.SplitSeq(output, "\n") {
		if i := strings.LastIndexByte(strings.TrimRight(line, "\r"), '\r'); i >= 0 {
			line = line[i+1:] // drop text that a progress bar overwrote
		}
		line = strings.TrimRightFunc(strings.Map(dropControlRune, line), unicode.IsSpace)
		if line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

func dropControlRune(r rune) rune {
	switch {
	case r == '\t':
		return r
	case r < ' ' || r == 0x7f || r == '\r':
		return -1
	}
	return r
}

func isIndented(line string) bool { return line[0] == ' ' || line[0] == '\t' }

var (
	goPanic          = lazyregexp.New(`^(panic|fatal error): `)
	goTrace          = lazyregexp.New(`^goroutine \d+ .*\[`)
	rustPanic        = lazyregexp.New(`^thread '.*' (?:\(\d+\) )?panicked at (?:'(.*)', \S+$)?`)
	stackFrame       = lazyregexp.New(`^\s+(at|from) \S`)
	errorHeader      = lazyregexp.New(`^(Uncaught |Caused by: |Exception in thread "[^"]*" )?[\w.$]*(Error|Exception|Throwable)\b`)
	promiseRejection = lazyregexp.New(`The promise rejected with the reason "(.*)"\.$`)
	traceIntro       = lazyregexp.New(`^(Caused by: |Exception in thread "[^"]*" |Uncaught )`)
	rubyPlace        = lazyregexp.New("^\\S+:\\d+:in [`'][^']*': ")
)

// causeOfPanic finds the message of a Go or Rust panic. It searches all lines for Go, because goroutine traces can be
// very long.
func causeOfPanic(lines []string) string {
	traced := false
	for i := len(lines) - 1; i >= 0; i-- {
		line := strings.TrimSpace(lines[i])
		if m := rustPanic().FindStringSubmatch(line); m != nil && len(lines)-i < 100 { // allow for a backtrace after the panic message
			if m[1] == "" && i+1 < len(lines) {
				return lines[i+1]
			}
			return m[1]
		}
		traced = traced || goTrace().MatchString(line)
		if traced && goPanic().MatchString(line) {
			return line
		}
	}
	return ""
}

// findPythonException finds the exception below the last traceback of Python, or the one
// that Python names as its direct cause.
func findPythonException(lines []string) (cause string) {
	for i := len(lines) - 1; i >= 0; i-- {
		if !strings.Contains(lines[i], "Traceback (most recent call last):") {
			continue
		}

		j := i + 1
		for j < len(lines) && isIndented(lines[j]) {
			j++
		}
		if j == len(lines) || cause == "" && len(lines)-j > maxLinesAfterTrace {
			return "" // the traceback is incomplete or too old
		}
		cause = lines[j]
		if i == 0 || !strings.HasPrefix(lines[i-1], "The above exception was the direct cause") {
			return cause
		}
	}
	return cause
}

// findErrorAboveStackFrames finds the error above the last stack frames of Node, Java or Ruby.
func findErrorAboveStackFrames(lines []string) string {
	end := len(lines) - 1
	for ; end > 0 && !stackFrame().MatchString(lines[end]); end-- {
		if len(lines)-end > maxLinesAfterTrace {
			return ""
		}
	}

	first := end
	for first > 0 && (stackFrame().MatchString(lines[first]) || strings.HasPrefix(strings.TrimSpace(lines[first]), "... ")) {
		first--
	}
	if first == end {
		return ""
	}

	for i := first; i >= 0 && i > first-10; i-- { // a message may have several lines
		if m := promiseRejection().FindStringSubmatch(lines[i]); m != nil {
			return m[1]
		}
		if errorHeader().MatchString(lines[i]) {
			return traceIntro().ReplaceAllString(lines[i], "")
		}
	}
	return rubyPlace().ReplaceAllString(lines[first], "")
}

var (
	usageLine  = lazyregexp.New(`(?i)^usage\b`)
	errorWords = lazyregexp.New(`(?i)\b(\w*error|\w*exception|errno|fatal|failed|failure|cannot|can't|could not|couldn't|unable|denied|refused|not found|no such|no module|not permitted|not allowed|` +
		`invalid|unknown|unrecogni[sz]ed|missing|in use|emerg|critical|killed|abort(ed|ing)?|unexpected|undefined|not defined|out of memory|segmentation fault|` +
		`required|no space|timed out|unbound|not set|does not exist|doesn't exist)\b`)
	toolNoise = lazyregexp.New(`^(npm (ERR!|error)|exit status \d+$|Node\.js v\d|HINT:|DETAIL:|make(\[\d+\])?: \*\*\*|error Command failed)`)
)

// findErrorNearUsageText finds the command-line error beside a usage message.
func findErrorNearUsageText(lines []string) string {
	for i := len(lines) - 1; i > 0; i-- {
		if !usageLine().MatchString(lines[i]) {
			continue
		}
		for _, line := range lines[i+1:] {
			if !isIndented(line) && errorWords().MatchString(line) {
				return line
			}
		}
		return lines[i-1]
	}
	return ""
}

// findStartOfLastErrorBlock finds the first line of the last block of error lines. The later lines are usually consequences.
func findStartOfLastErrorBlock(lines []string) (cause string) {
	for i := len(lines) - 1; i >= 0 && len(lines)-i <= maxErrorLookback; i-- {
		switch complains := !isIndented(lines[i]) && errorWords().MatchString(lines[i]); {
		case toolNoise().MatchString(lines[i]):
		case complains:
			cause = lines[i]
		case cause != "" && !isIndented(lines[i]):
			return cause
		}
	}
	return cause
}

var (
	timestampPrefix = lazyregexp.New(`^(time=)?["\[(]?\d{4}[-/]\d\d[-/]\d\d[T ]\d\d:\d\d:\d\d([.,]\d+)?( ?(Z|UTC|GMT|[+-]\d\d:?\d\d))?["\])]?[\s:|-]*(\[\d+\]:?\s*)?`)
	redisPrefix     = lazyregexp.New(`^\d+:[A-Z] \d+ \w+ \d{4} [\d:.]+ [#*.-] `)
	shellPrefix     = lazyregexp.New(`^(/\S*/)?(ba|da|z|k|a)?sh: (line )?\d+: `)
	// interpreterPrefix matches the absolute path of a program before a message. stripPrefixesAndTruncate strips it, unless a line number
	// follows, as in "/app/run.sh: line 3: …".
	interpreterPrefix = lazyregexp.New(`^/\S*/[^/\s:]+: `)
)

// stripPrefixesAndTruncate strips timestamps and other prefixes from a line, and shortens it.
func stripPrefixesAndTruncate(line string) string {
	line = strings.TrimSpace(strings.ReplaceAll(line, "\t", " "))
	line = messageOfJSONLine(line)
	for _, prefix := range []*regexp.Regexp{timestampPrefix(), redisPrefix(), shellPrefix()} {
		line = line[len(prefix.FindString(line)):]
	}
	if rest := line[len(interpreterPrefix().FindString(line)):]; !strings.HasPrefix(rest, "line ") {
		line = rest
	}
	return clip.Runes(strings.TrimSpace(strings.TrimPrefix(line, "Error: ")), maxCauseRunes)
}

// messageOfJSONLine returns "MESSAGE: ERROR" for a JSON log line. It returns any other line unchanged.
func messageOfJSONLine(line string) string {
	var fields map[string]any
	if !strings.HasPrefix(line, "{") || json.Unmarshal([]byte(line), &fields) != nil {
		return line
	}

	var parts []string
	for _, names := range [][]string{{"msg", "message"}, {"err", "error"}} {
		for _, name := range names {
			if text, ok := fields[name].(string); ok && text != "" {
				parts = append(parts, text)
				break
			}
		}
	}
	if len(parts) == 0 {
		return line
	}
	return strings.Join(parts, ": ")
}
