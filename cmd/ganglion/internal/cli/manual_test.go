//go:build linux

package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/internal/data/restic/restictest"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// manualPages are the pages whose console blocks TestManualShowsRealOutput types.
var manualPages = []string{
	"README.md", "docs/guide.md", "docs/compose.md", "docs/apps.md", "docs/updates.md", "docs/ingress.md", "docs/reflexes/README.md",
	"docs/notify.md", "docs/events.md", "docs/backups.md", "docs/maintenance.md",
}

// TestManualShowsRealOutput follows each page of the manual on a mesh of three hosts in virtual time. It saves each block that
// begins with the name of a file, types the commands of each console block at a terminal, and compares their output with the
// page. With -update it writes the output into the page.
func TestManualShowsRealOutput(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	for _, name := range manualPages {
		short := strings.TrimPrefix(name, "docs/")
		t.Run(short, func(t *testing.T) {
			path := filepath.Join(tiertest.Root(t), name)
			page, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Contains(page, []byte("```console\n")) {
				t.Fatal("the page shows no output")
			}

			r := &reader{page: short}
			if bytes.Contains(page, []byte("backup_target")) {
				r.repository = restictest.Quick(t)
				t.Setenv("PATH", restictest.HurriedPath(t))
			}
			t.Chdir(t.TempDir())
			cfg := virtual.Config{
				Hosts: 3, Seed: 1, Uncounted: true, Program: standInProgram,
				Maintain: func(string, state.MaintenanceOrder) error { return nil },
			}
			var followed string
			virtual.Run(t, cfg, func(t *testing.T, m *virtual.Mesh) {
				r.prepare(t, m)
				followed = fencedBlock.ReplaceAllStringFunc(string(page), r.follow)
			})

			if *updateGolden && !t.Failed() && followed != string(page) {
				if err := os.WriteFile(path, []byte(followed), 0o644); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// standInProgram replaces each program of the manual by one of the virtual hosts. A program with a misspelt flag exits.
func standInProgram(command []string) []string {
	if slices.Contains(command, "--directry") {
		return []string{"exit", "2"}
	}
	return virtual.App("any", 1).Run.Command
}

// reader follows one page.
type reader struct {
	t          *testing.T
	mesh       *virtual.Mesh
	page       string
	repository string // stands in for the page's backup target
	webhook    *virtual.Webhook
}

const (
	manualWebhook = "https://ntfy.sh/a-topic-that-nobody-guesses"
	manualBucket  = "s3:https://s3.example.com/backups"
)

func (r *reader) prepare(t *testing.T, m *virtual.Mesh) {
	r.t, r.mesh = t, m
	virtual.Sleep(time.Until(time.Date(2027, time.March, 1, 12, 0, 0, 0, time.UTC)))
	m.Form()
	r.webhook = m.Webhook()
	if r.repository != "" {
		expect(t, m, 0, "", restictest.Password, "secret set restic-password")
		expect(t, m, 0, "", "a key", "secret set s3-key")
	}
	if r.page == "README.md" || r.page == "guide.md" || r.page == "compose.md" {
		for name, port := range map[string]string{"nginx": "80/tcp", "nginx:stable": "80/tcp", "nginx:mainline": "80/tcp", "postgres:17": "5432/tcp"} {
			config := image.Config{ExposedPorts: map[string]struct{}{port: {}}, Env: []string{"IMAGE=" + name}}
			pushed(t, m, savedImage(t, native(config), "bin/sleep"), name, "")
		}
	}
}

var (
	fencedBlock = regexp.MustCompile("(?ms)^```(\\w*)[^\n]*\n(.*?)^```$")
	fileName    = regexp.MustCompile(`^# ([\w.]+\.(?:hcl|yaml))\n`)
	shellWord   = regexp.MustCompile(`'[^']*'|\S+`)
)

// follow does what a block says, and returns the block with its real output.
func (r *reader) follow(block string) string {
	parts := fencedBlock.FindStringSubmatch(block)
	language, body := parts[1], parts[2]
	var actual string
	switch name := fileName.FindStringSubmatch(body); {
	case name != nil:
		r.save(name[1], body)
		return block
	case strings.HasPrefix(block, "```console dev\n"):
		return block // TestReadmeCommandsForOneMachineGiveTheOutputShown types these against real agents
	case language == "console":
		for line := range strings.Lines(body) {
			if command, ok := strings.CutPrefix(strings.TrimSpace(line), "$ "); ok {
				actual += line + r.typeCommand(command)
			}
		}
	case language == "message":
		actual = r.nextMessage()
	default:
		return block
	}

	// A line of only "…" stands for omitted lines.
	var shown []string
	for part := range strings.SplitSeq(body, "\n…\n") {
		shown = append(shown, regexp.QuoteMeta(withoutFigures(part)))
	}
	if regexp.MustCompile("^" + strings.Join(shown, " .* ") + "$").MatchString(withoutFigures(actual)) {
		return block
	}
	if !*updateGolden {
		r.t.Errorf("the page shows\n%s\nand not\n%s\nrun make docs", body, actual)
	}
	return "```" + language + "\n" + actual + "```"
}

// save writes a file of the page. Virtual hosts run no web server, and reach only what the test provides. A private name gets
// its certificate from the mesh.
func (r *reader) save(name, text string) {
	text = strings.NewReplacer(`check "http" {}`, "", manualWebhook, r.webhook.URL,
		manualBucket, r.repository, "example.com", "example.virtual.internal").Replace(text)
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		r.t.Fatal(err)
	}
}

// yesTyper answers each question with y, and echoes that as a terminal does.
type yesTyper struct{ screen io.Writer }

func (y yesTyper) Read(b []byte) (int, error) {
	fmt.Fprintln(y.screen, "y")
	return copy(b, "y\n"), nil
}

func (r *reader) typeCommand(command string) string {
	if happen := storyOf(r.page, command); happen != nil {
		happen(r)
	}
	words := shellWord.FindAllString(command, -1)
	for i := range words {
		words[i] = strings.Trim(words[i], "'")
	}
	env := map[string]string{"NO_COLOR": "1", "GANGLION_ENGINE": "none"}
	if name, value, ok := strings.Cut(words[0], "="); ok {
		env[name], words = value, words[1:]
	}
	if words[0] != "ganglion" {
		r.t.Fatalf("%q is no command of ganglion", command)
	}

	var screen bytes.Buffer
	c := &cli{
		in: yesTyper{&screen}, out: &screen, errs: &screen, outIsTerminal: true, interactive: true, agent: r.mesh.Up()[0].Client,
		env: func(name string) (string, bool) {
			value, ok := env[name]
			return value, ok
		},
	}
	c.run(r.t.Context(), words[1:])
	return asInTheManual(screen.String(), r.repository)
}

// standInLines matches lines about the stand-ins: a directory for a bucket, hosts that add has not set up, and tiny images.
var standInLines = regexp.MustCompile(`(?m)^(warning: backup target \w+ is a directory|warning: host "\*" has no effect|\S+: sha256:).*\n`)

// asInTheManual gives the mesh and the stand-ins the names that they have in the manual.
func asInTheManual(output, repository string) string {
	if repository != "" {
		output = strings.ReplaceAll(output, repository, manualBucket)
	}
	return strings.NewReplacer("example.virtual.internal", "example.com", "virtual", "main").Replace(standInLines.ReplaceAllString(output, ""))
}

func (r *reader) nextMessage() (text string) {
	r.mesh.Await(10*time.Minute, "a message", func(context.Context) error {
		if text = strings.Join(r.webhook.Take(), "\n"); text == "" {
			return errors.New("none has arrived")
		}
		return nil
	})
	return asInTheManual(strings.TrimSpace(text), "") + "\n"
}

// storyOf returns what happens on a page before a command, as its text tells it, or nil.
func storyOf(page, command string) func(*reader) {
	return map[[2]string]func(*reader){
		{"events.md", "ganglion why web/0"}:                   (*reader).killCopy,
		{"notify.md", "ganglion status --check"}:              (*reader).loseData,
		{"backups.md", "ganglion backup now db"}:              (*reader).writeData,
		{"backups.md", "ganglion why db"}:                     (*reader).loseMirroredData,
		{"maintenance.md", "ganglion status --check=warning"}: (*reader).loseData,
	}[[2]string{page, command}]
}

func (r *reader) killCopy() {
	for _, h := range r.mesh.Hosts {
		h.Kernel().Kill(workload.CopyID{App: "web"}, syscall.SIGKILL)
	}
	virtual.Sleep(10 * time.Second)
}

func (r *reader) homeOfDB() *virtual.Host { return r.mesh.Host(dataOfApp(r.mesh, "db").Host) }

// writeData writes as the app db would, and leaves time for its mirror.
func (r *reader) writeData() {
	file := filepath.Join(r.homeOfDB().CopyDir("db/0"), "state", "appendonly.aof")
	err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, make([]byte, 1<<20), 0o600), os.Chtimes(file, time.Now(), time.Now()))
	if err != nil {
		r.t.Fatal(err)
	}
	virtual.Sleep(3 * time.Minute)
}

// loseData switches off the host that has the data of the app db.
func (r *reader) loseData() {
	r.writeData()
	r.webhook.Take()
	r.homeOfDB().Crash()
	virtual.Sleep(time.Minute)
}

// loseMirroredData is loseData for a page that shows why the mirror fails. The holder reports that 30 s after its next round.
func (r *reader) loseMirroredData() {
	r.loseData()
	r.mesh.Await(time.Minute, "the holder reports that its rounds fail", func(context.Context) error {
		if dataOfApp(r.mesh, "db").Mirror.Why == "" {
			return errors.New("not yet")
		}
		return nil
	})
}

// figures matches what differs from run to run: times, ages, durations, sizes, ids, ports, addresses and the choice of hosts.
// Counts stay.
var figures = regexp.MustCompile(`\b(just now|\d+ (second|minute)s? ago|h[1-3]|[0-9a-f]{8,}|[0-9A-Z]{26}|\d+([.:T-]\d+)+\w*|(\d+(\.\d+)? ?(ms|s|m|h|%|[kKMG]?i?B))+|\d{3,})\b%?`)

func withoutFigures(output string) string {
	return strings.Join(strings.Fields(figures.ReplaceAllString(output, "#")), " ")
}
