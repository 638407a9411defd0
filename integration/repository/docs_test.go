package repository_test

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2/hclparse"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// pages are the texts for users: every page below docs/ but the decisions, and those
// beside the sources. Texts for developers are only searched for dead links.
func pages(t *testing.T) []string {
	t.Helper()
	out := []string{"README.md", "SECURITY.md", "CONTRIBUTING.md", "CHANGELOG.md", "examples/README.md", "integration/README.md"}
	err := filepath.WalkDir("docs", func(path string, e fs.DirEntry, err error) error {
		if err == nil && path == "docs/internals/decisions" {
			return fs.SkipDir
		}
		if filepath.Ext(path) == ".md" {
			out = append(out, path)
		}
		return err
	})
	if err != nil || len(out) < 10 {
		t.Fatalf("pages: %q, %v", out, err)
	}
	return out
}

func text(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// fence is one fenced block of a page.
type fence struct {
	lang string // the info string: "hcl", "hcl agent", "go", …
	body string
}

var fences = regexp.MustCompile("(?ms)^```([^\n]*)\n(.*?)^```$")

func fenced(t *testing.T, path, lang string) (out []fence) {
	t.Helper()
	for _, m := range fences.FindAllStringSubmatch(text(t, path), -1) {
		if first, _, _ := strings.Cut(m[1], " "); first == lang {
			out = append(out, fence{m[1], m[2]})
		}
	}
	return out
}

// TestHCLInTheDocsIsValid checks that the HCL in the docs is valid: "hcl" is a whole declaration, "hcl
// agent" is a configuration, and "hcl fragment" is neither.
func TestHCLInTheDocsIsValid(t *testing.T) {
	found := map[string]int{}
	for _, page := range pages(t) {
		for _, f := range fenced(t, page, "hcl") {
			found[f.lang]++
			switch f.lang {
			case "hcl":
				if _, err := hcl.Parse(page, []byte(f.body)); err != nil {
					t.Errorf("%s:\n%v", page, err)
				}
			case "hcl agent":
				checkAgentConfig(t, page, f.body)
			case "hcl fragment":
			default:
				t.Errorf("%s: a block of %q: want hcl, hcl agent or hcl fragment", page, f.lang)
			}
		}
	}
	if found["hcl"] == 0 || found["hcl agent"] == 0 {
		t.Errorf("blocks found: %v", found)
	}
}

func checkAgentConfig(t *testing.T, page, body string) {
	t.Helper()
	file, diags := hclparse.NewParser().ParseHCL([]byte(body), page)
	if diags.HasErrors() {
		t.Errorf("%s: %v", page, diags)
		return
	}
	attrs, diags := file.Body.JustAttributes()
	if diags.HasErrors() {
		t.Errorf("%s: %v", page, diags)
	}
	for key := range attrs {
		if !slices.Contains(agentKeys, key) {
			t.Errorf("%s: %q is no key of the agent's configuration", page, key)
		}
	}
}

var exampleView = regexp.MustCompile(`(?s)\{"time":.*?\n\n`)

// TestGoExamplesInTheDocsRun runs the Go examples as apply does, and checks that their output can be applied.
func TestGoExamplesInTheDocsRun(t *testing.T) {
	tiertest.Slow(t, "compiles programs")
	found := 0
	for _, page := range pages(t) {
		for _, f := range fenced(t, page, "go") {
			if page == "docs/go.md" {
				continue // its program needs an agent: integration/fromgo runs it
			}
			if f.lang == "go excerpt" {
				continue // package examples compares it with its program
			}
			if f.lang == "go subscriber" {
				continue // it needs an agent: integration/subscribers runs it
			}
			found++
			name := filepath.Join(t.TempDir(), "main.go")
			if err := os.WriteFile(name, []byte(f.body), 0o600); err != nil {
				t.Fatal(err)
			}
			run := exec.Command("go", "run", name)
			run.Stdin = strings.NewReader(exampleView.FindString(text(t, page))) // for a live program
			out, err := run.Output()
			if exit, ok := errors.AsType[*exec.ExitError](err); ok {
				t.Errorf("%s: %v\n%s", page, err, exit.Stderr)
				continue
			}
			if err != nil {
				t.Fatal(err)
			}
			in, err := intent.ParseOutput(out)
			if err != nil || len(in.Apps) == 0 {
				t.Errorf("%s: %d apps, %v", page, len(in.Apps), err)
			}
		}
	}
	if found == 0 {
		t.Error("no Go example found")
	}
}

var (
	links    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	headings = regexp.MustCompile(`(?m)^#+ (.+)$`)
	notWords = regexp.MustCompile(`[^a-z0-9 _-]`)
)

// TestRelativeLinksInTheDocsResolve checks that the target of every relative link exists.
func TestRelativeLinksInTheDocsResolve(t *testing.T) {
	all := pages(t)
	for _, pattern := range []string{"*/DESIGN.md", "*/*/DESIGN.md", "docs/internals/decisions/*.md", "events/*.md"} {
		more, err := filepath.Glob(pattern)
		if err != nil || len(more) == 0 {
			t.Fatalf("%s: %d, %v", pattern, len(more), err)
		}
		all = append(all, more...)
	}
	for _, page := range all {
		for _, m := range links.FindAllStringSubmatch(text(t, page), -1) {
			if strings.Contains(m[1], "://") || strings.HasPrefix(m[1], "mailto:") {
				continue
			}
			path, anchor, _ := strings.Cut(m[1], "#")
			target := page
			if path != "" {
				target = filepath.Join(filepath.Dir(page), path)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: dead link %s", page, m[1])
			} else if anchor != "" && !slices.Contains(anchors(text(t, target)), anchor) {
				t.Errorf("%s: %s has no heading for #%s", page, target, anchor)
			}
		}
	}
}

// TestPackagedDocsLinkOnlyToPackagedFilesOrURLs checks that packaged documents link only to packaged files or to URLs.
func TestPackagedDocsLinkOnlyToPackagedFilesOrURLs(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.Command("packaging/docs.sh", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	found := 0
	err := filepath.WalkDir(dir, func(page string, e fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		for _, m := range links.FindAllStringSubmatch(text(t, page), -1) {
			path, _, _ := strings.Cut(m[1], "#")
			if path == "" || strings.Contains(path, "://") || strings.HasPrefix(path, "mailto:") {
				continue
			}
			found++
			target := filepath.Join(filepath.Dir(page), path)
			if _, err := os.Stat(target); err != nil || !strings.HasPrefix(target, dir) {
				t.Errorf("%s links to %s, which the package does not hold", strings.TrimPrefix(page, dir), m[1])
			}
		}
		return nil
	})
	if err != nil || found < 10 {
		t.Errorf("%d links, %v", found, err)
	}
}

// anchors are the headings of a page as links name them.
func anchors(page string) (out []string) {
	for _, m := range headings.FindAllStringSubmatch(page, -1) {
		out = append(out, strings.ReplaceAll(notWords.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	return out
}

// TestMakeTargetsInTheDocsExist checks that the make targets in the docs exist.
func TestMakeTargetsInTheDocsExist(t *testing.T) {
	makefile := text(t, "Makefile")
	for _, page := range pages(t) {
		for _, m := range regexp.MustCompile("(?m)(?:`|^    )make ([a-z][a-z ]*)").FindAllStringSubmatch(text(t, page), -1) {
			for target := range strings.FieldsSeq(m[1]) {
				if !strings.Contains(makefile, "\n"+target+":") {
					t.Errorf("%s: make %s: there is no such target", page, target)
				}
			}
		}
	}
}

var (
	named  = regexp.MustCompile(`(?:/usr/share/doc/ganglion|\bdocs)/([a-z/-]+\.md)`)
	namers = []string{"cmd/*/*.go", "agent/*.go", "agent/*/*.go", "intent/*.go", "reflexes/*.go", "reflexes/*/*.go", "packaging/*", "packaging/*/*"}
)

// TestDocsPagesNamedInTheSourceExist checks that every page named in a message, a comment or a packaging file
// exists.
func TestDocsPagesNamedInTheSourceExist(t *testing.T) {
	found := 0
	for _, pattern := range namers {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("%s: %d, %v", pattern, len(files), err)
		}
		for _, file := range files {
			if info, err := os.Stat(file); err != nil || info.IsDir() {
				continue
			}
			for _, m := range named.FindAllStringSubmatch(text(t, file), -1) {
				found++
				if _, err := os.Stat(filepath.Join("docs", m[1])); err != nil {
					t.Errorf("%s names %s, which does not exist", file, m[0])
				}
			}
		}
	}
	if found == 0 {
		t.Error("no page is named")
	}
}
