//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/creack/pty"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var (
	readmeApp        = regexp.MustCompile("(?ms)^```hcl\n(# web.hcl\n.*?)^```$")
	readmeDemo       = regexp.MustCompile("(?ms)^```text demo\n(.*?)^```$")
	readmeConsole    = regexp.MustCompile("(?ms)^```console dev\n(.*?)^```$")
	readmeSubscriber = regexp.MustCompile(`(?m)^    nats sub -s (\S+) '(\S+)'$`)
	readmeSubject    = regexp.MustCompile("subject is `(\\S+)`")
	readingCommand   = regexp.MustCompile(`^ganglion (status|why|events) `)
)

// TestReadmeCommandsForOneMachineGiveTheOutputShown follows the README's first app without root. It types the commands of the blocks "console dev" into a
// shell at a terminal, and compares their output with the README. A NATS client must get the event that the README names.
func TestReadmeCommandsForOneMachineGiveTheOutputShown(t *testing.T) {
	tiertest.Heavy(t, "needs python3 and curl")
	for _, program := range []string{"python3", "curl"} {
		if _, err := os.Stat("/usr/bin/" + program); err != nil {
			t.Skipf("needs %s: make deps installs it", program)
		}
	}
	commands := readmeCommands(t)
	r := newReadmeReader(t)

	r.startDev(commands[0])
	events := r.subscribe()
	for _, c := range commands[1:] {
		r.follow(c)
	}

	subject := findInReadme(t, readmeSubject)[1]
	for {
		message, err := events.NextMsg(waittest.Timeout)
		if err != nil {
			t.Fatalf("the NATS client gets no event %s: %v", subject, err)
		}
		if r.numbers.match(subject, message.Subject) == nil {
			return
		}
	}
}

// checkReadmeQuotesDemo compares the README's excerpt with the output of the demo.
func checkReadmeQuotesDemo(t *testing.T, output string) {
	t.Helper()
	excerpt := findInReadme(t, readmeDemo)[1]
	excerpt = regexp.MustCompile(`web/\d`).ReplaceAllString(excerpt, "web/…") // the elections decide which copy is left
	if err := (realNumbers{}).match(excerpt, output); err != nil {
		t.Error(err)
	}
}

func readme(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(tiertest.Root(t), "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// findInReadme returns the first match of pattern with its groups.
func findInReadme(t *testing.T, pattern *regexp.Regexp) []string {
	t.Helper()
	found := pattern.FindStringSubmatch(readme(t))
	if found == nil {
		t.Fatalf("the README has nothing like %s", pattern)
	}
	return found
}

// shownCommand is a command of the README, with the output that the README shows for it.
type shownCommand struct{ line, output string }

func readmeCommands(t *testing.T) (commands []shownCommand) {
	t.Helper()
	for _, block := range readmeConsole.FindAllStringSubmatch(readme(t), -1) {
		for _, text := range strings.Split("\n"+block[1], "\n$ ")[1:] {
			line, output, _ := strings.Cut(text, "\n")
			commands = append(commands, shownCommand{line, output})
		}
	}
	if len(commands) < 2 {
		t.Fatalf("the README shows too few commands: %q", commands)
	}
	return commands
}

// readmeReader is a user without root who follows the README.
type readmeReader struct {
	t       *testing.T
	dir     string // stands in for the checkout, with bin/ganglion and web.hcl
	exports string // the export commands that were typed in the second terminal
	numbers realNumbers
}

func newReadmeReader(t *testing.T) *readmeReader {
	dir, err := os.MkdirTemp("/tmp", "ganglion-readme-") // other users cannot enter t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })

	app := filepath.Join(dir, "web.hcl")
	if err := errors.Join(
		os.Chmod(dir, 0o755),
		os.Symlink(filepath.Dir(rig.Binary(t)), filepath.Join(dir, "bin")),
		os.WriteFile(app, []byte(findInReadme(t, readmeApp)[1]), 0o644),
		os.Chmod(app, 0o644),
	); err != nil {
		t.Fatal(err)
	}
	return &readmeReader{t: t, dir: dir, numbers: realNumbers{}}
}

// startShell runs a script at a new terminal, which is wide enough for an event in one line. Root runs it as nobody.
func (r *readmeReader) startShell(ctx context.Context, script string) (shell *exec.Cmd, terminal *os.File) {
	r.t.Helper()
	shell = exec.CommandContext(ctx, "/bin/sh", "-c", script)
	shell.Dir, shell.Env = r.dir, []string{"PATH=/usr/bin:/bin", "HOME=" + r.dir, "NO_COLOR=1"}
	attrs := &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if os.Getuid() == 0 {
		attrs.Credential = &syscall.Credential{Uid: 65534, Gid: 65534}
	}

	terminal, err := pty.StartWithAttrs(shell, &pty.Winsize{Rows: 50, Cols: 250}, attrs)
	if err != nil {
		r.t.Fatal(err)
	}
	return shell, terminal
}

// startDev types the command of the first terminal. At the end of the test it types Ctrl-C, and checks that nothing is left.
func (r *readmeReader) startDev(c shownCommand) {
	// dev has timeouts of its own, and must outlive t.Context to clean up.
	dev, terminal := r.startShell(context.Background(), "exec "+c.line)
	screen := bufio.NewReader(terminal)
	var meshDir string
	r.t.Cleanup(func() {
		defer terminal.Close()
		terminal.WriteString("\x03")
		rest, _ := io.ReadAll(screen) // ends with EIO when dev has exited
		if err := dev.Wait(); err != nil {
			r.t.Errorf("%s: %v\n%s", c.line, err, rest)
		}
		if meshDir != "" {
			noTrace(r.t, meshDir)
		}
	})

	var output string
	for !strings.Contains(output, "with ^C") {
		line, err := screen.ReadString('\n')
		if output += line; err != nil {
			r.t.Fatalf("%s: %v\n%s", c.line, err, output)
		}
	}
	meshDir = regexp.MustCompile(`/\S+/ganglion-dev-\d+`).FindString(output)
	if err := r.numbers.match(c.output, output); err != nil {
		r.t.Fatalf("%s: %v", c.line, err)
	}
}

// subscribe does the same as the README's command of the nats tool.
func (r *readmeReader) subscribe() *nats.Subscription {
	args := findInReadme(r.t, readmeSubscriber)
	conn, err := nats.Connect(r.withRealNumbers(args[1]), nats.Timeout(waittest.Timeout))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(conn.Close)

	subscription, err := conn.SubscribeSync(args[2])
	if err := errors.Join(err, conn.FlushTimeout(waittest.Timeout)); err != nil {
		r.t.Fatal(err)
	}
	return subscription
}

// follow types a command in the second terminal. A command that only reads is repeated until it prints the README's output.
func (r *readmeReader) follow(c shownCommand) {
	line := r.withRealNumbers(c.line)
	switch {
	case strings.HasPrefix(line, "export "):
		r.exports += line + "\n"
	case readingCommand.MatchString(line):
		waittest.For(r.t, line, func() error { return r.run(line, c.output) })
	default:
		if err := r.run(line, c.output); err != nil {
			r.t.Fatalf("%s: %v", line, err)
		}
	}
}

// overwrittenText matches a line of progress, up to the escape sequence that erases it.
var overwrittenText = regexp.MustCompile(`(?m)^.*\x1b\[K`)

// run runs a command once, and compares its output with the README's.
func (r *readmeReader) run(line, shown string) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), waittest.Timeout)
	defer cancel()
	shell, terminal := r.startShell(ctx, r.exports+line)
	defer terminal.Close()

	output, _ := io.ReadAll(terminal) // ends with EIO when the shell has exited
	if err := shell.Wait(); err != nil {
		return fmt.Errorf("%w\n%s", err, bytes.TrimSpace(output))
	}
	return r.numbers.match(shown, overwrittenText.ReplaceAllString(string(output), ""))
}

// withRealNumbers replaces the README's pids, ports and directory in a command, as the reader must.
func (r *readmeReader) withRealNumbers(command string) string {
	return regexp.MustCompile(`\d{4,}`).ReplaceAllStringFunc(command, func(shown string) string {
		if r.numbers[shown] == "" {
			r.t.Fatalf("%s: no earlier output in the README has the number %s", command, shown)
		}
		return r.numbers[shown]
	})
}

// realNumbers maps each pid, port and directory number of the README to its value in this run.
type realNumbers map[string]string

// varyingText lists the text that differs between runs, each with the pattern that real output must match in its place.
var varyingText = []struct{ shown, real string }{
	{`(?m:^…\n)`, `(?:.*\n)*?`}, // lines that are left out
	{`…`, `.*`},                 // a part of a line
	{`\d{4}-\d\d-\d\d [\d:.]+`, `\d{4}-\d\d-\d\d [\d:.]+`}, // a time
	{`_[mu]s=\d+`, `_[mu]s=\d+`},                           // a duration in an event
	{`\b\d+(?:\.\d+)? ?m?s\b`, `\d[\d.m]* ?(?:s|ms|µs|m)`}, // a duration
	{`\b[0-9a-f]{12}\b`, `[0-9a-f]{12}`},                   // a version
	{`\bh[1-3]\b`, `h[1-3]`},                               // a host
	{`\d{4,}`, realNumber},                                 // a pid, a port or the number of a directory
}

// realNumber is the only pattern of varyingText with a group.
const realNumber = `(\d+)`

// match compares output with the text that the README shows, and records the numbers in it. A number that the README repeats
// must have the same value each time.
func (known realNumbers) match(shown, output string) error {
	pattern, numbers := patternOfShownText(withoutLayout(shown))
	values := pattern.FindStringSubmatch(withoutLayout(output))
	if values == nil {
		return fmt.Errorf("the README shows\n%s\nbut the output is\n%s", shown, output)
	}

	next := maps.Clone(known)
	for i, number := range numbers {
		value := values[i+1]
		if earlier, ok := next[number]; ok && earlier != value {
			return fmt.Errorf("the README's %s was %s before, and is %s in\n%s", number, earlier, value, output)
		}
		next[number] = value
	}
	maps.Copy(known, next)
	return nil
}

// patternOfShownText returns a pattern for the whole output, and the README's number for each of its groups.
func patternOfShownText(shown string) (pattern *regexp.Regexp, numbers []string) {
	var alternatives []string
	for _, v := range varyingText {
		alternatives = append(alternatives, "("+v.shown+")")
	}

	source, end := "^", 0
	for _, at := range regexp.MustCompile(strings.Join(alternatives, "|")).FindAllStringSubmatchIndex(shown, -1) {
		source += regexp.QuoteMeta(shown[end:at[0]])
		end = at[1]
		for i, v := range varyingText {
			if at[2*i+2] < 0 {
				continue
			}
			source += v.real
			if v.real == realNumber {
				numbers = append(numbers, shown[at[0]:end])
			}
		}
	}
	return regexp.MustCompile(source + regexp.QuoteMeta(shown[end:]) + "$"), numbers
}

// withoutLayout removes empty lines, indentation and the padding of columns.
func withoutLayout(text string) (plain string) {
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 {
			plain += strings.Join(words, " ") + "\n"
		}
	}
	return plain
}
