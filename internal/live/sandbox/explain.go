package sandbox

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// maxSummary bounds the part of standard error that an error quotes, in bytes.
const maxSummary = 300

// limitErrorFromStderr returns an error if stderr shows that the program's runtime (Go or Rust) ran out of memory or threads,
// and otherwise nil.
func limitErrorFromStderr(stderr string, limits Limits) error {
	switch {
	case regexp.MustCompile(`(?m)^(fatal error: .*(out of memory|cannot allocate memory)|memory allocation of \d+ bytes failed)`).MatchString(stderr):
		return limits.memoryError()
	case strings.Contains(stderr, "runtime: failed to create new OS thread"):
		return errors.New("it started too many threads")
	}
	return nil
}

// explainExit returns the error for a program that has failed by itself, or that the kernel has killed.
func explainExit(status syscall.WaitStatus, stderr string, limits Limits) error {
	if status.Signal() == syscall.SIGSYS {
		return errors.New("it tried to start a process")
	}
	if err := limitErrorFromStderr(stderr, limits); err != nil {
		return err
	}
	how := fmt.Sprintf("exited with status %d", status.ExitStatus())
	if status.Signaled() {
		how = fmt.Sprintf("was ended by signal %d (%s)", status.Signal(), status.Signal())
	}
	if text := summarizeStderr(stderr); text != "" {
		how += ": " + text
	}
	return errors.New("it " + how)
}

// summarizeStderr shortens standard error to one line. Of a Go panic it keeps the message and the source location.
func summarizeStderr(stderr string) string {
	place := ""
	if at := regexp.MustCompile(`(?m)^(panic|fatal error): `).FindStringIndex(stderr); at != nil {
		message, trace, _ := strings.Cut(stderr[at[0]:], "\n\ngoroutine ")
		stderr, _, _ = strings.Cut(message, "\n[signal ")
		place = firstUserCodeFrame(trace)
	}
	return toShortLine(stderr) + place
}

func toShortLine(text string) string {
	text = textfile.Escaped(textfile.OneLine(strings.ReplaceAll(strings.TrimSpace(text), "\n", " | ")))
	return clip.To(text, maxSummary)
}

// firstUserCodeFrame returns the first frame of a Go trace that is in package main, or in a module other than
// ganglion. The path of a standard package has no dot before its first slash.
func firstUserCodeFrame(trace string) string {
	for _, frame := range regexp.MustCompile(`(?m)^((?:main\.|[\w-]+\.[\w.-]+/)\S+)\(.*\)\n\t(.+:\d+)`).FindAllStringSubmatch(trace, 100) {
		if !strings.HasPrefix(frame[1], "github.com/ganglion-mesh/ganglion/intent") {
			return " " + toShortLine(fmt.Sprintf("(in %s at %s)", path.Base(frame[1]), path.Base(frame[2])))
		}
	}
	return ""
}
