package repository_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/ganglion-mesh/ganglion/"

// layers lists the packages from the bottom. A package may import those of its own layer and of the
// layers below. A name with a final slash covers the subtree, and the longest name decides.
var layers = [][]string{
	{"internal/lib/"}, // helpers, which know nothing of the product
	{"intent/", "internal/spec/lending", "internal/spec/scratchcopy"}, // the vocabulary
	{"consensus/", "events", "gossip/", "reflexes/", "trust", "workload/"},
	{"agent/api", "internal/wire/names", "internal/wire/reach"}, // what travels between agents and clients
	{"internal/front/", "internal/troubles/"},                   // what users write and read
	{"agent/", "client"},
	{"dashboard/"},
	{"cmd/"},
	{"integration/", "examples/"},
}

// rule forbids imports that the layers would allow.
type rule struct {
	from, not, but []string // but: exceptions in from, or in not
	why            string
}

var components, roles = layers[2], []string{"agent/internal/leader", "agent/internal/reflexer", "agent/internal/server", "internal/network"}

var rules = []rule{
	{from: []string{"consensus/"}, not: components[1:], but: []string{"internal/packages/image"}, why: "package agent wires the components"},
	{from: []string{"events", "gossip/", "trust"}, not: components, but: []string{"internal/testkit/gossiptest"}, why: "package agent wires the components"},
	{from: []string{"reflexes/"}, not: []string{"consensus/", "events", "gossip/", "trust", "workload/"}, why: "package agent wires the components"},
	{from: []string{"workload/"}, not: components[:len(components)-1], why: "package agent wires the components"},
	{
		from: []string{"consensus/topology"}, not: []string{"consensus", "consensus/planner", "internal/live/decide"},
		why: "the planner only proposes, so it may change in any release",
	},
	{from: []string{"workload/", "internal/copies"}, not: []string{"internal/workload/process", "internal/workload/systemd"}, why: "drivers are known only by their contract"},
	{from: []string{"agent/"}, not: roles, but: []string{"agent"}, why: "only package agent knows the roles"},
	{
		from: []string{"agent/"}, not: []string{"client", "internal/packages/image/source", "internal/login", "internal/login/failover"},
		why: "an agent is no client, and asks no registry",
	},
	{
		from: []string{"client", "dashboard/", "cmd/ganglion/internal/cli"}, not: []string{"agent/", "consensus", "gossip/"}, but: layers[3],
		why: "clients know an agent only by its API",
	},
	{
		from: []string{"internal/ingress/proxy", "internal/network/forward"}, not: append([]string{"agent/"}, components...),
		why: "a process of its own must stay small",
	},
	{
		from: []string{"examples/", "cmd/ganglion/internal/demo/infra/"}, not: append([]string{"agent/", "client", "internal/"}, components...),
		why: "a declaration in Go needs only package intent",
	},
}

// pure packages read no clock, start no goroutine and do no I/O, so tests step them in virtual time.
var pure = []string{
	"internal/troubles/alerts", "internal/mesh/leases", "internal/wire/names", "internal/wire/reach", "internal/live/decide", "consensus/planner", "consensus/topology", "internal/dashboard/overview",
	"internal/load/compose", "internal/load/compose/model", "internal/spec/cron", "internal/spec/expr", "internal/lib/clip", "internal/lib/fields", "internal/eventlog/eventtext",
	"internal/troubles/statustext", "internal/troubles", "internal/lib/lazyregexp", "internal/lib/linediff",
	"internal/lib/pathtree", "internal/lib/phrase", "internal/lib/radix", "internal/lib/textfile", "reflexes",
	"internal/spec/lending", "internal/spec/scratchcopy", "workload", "internal/packages/image", "internal/packages/signature", "cmd/ganglion/internal/hostadd/plan",
}

// impure are imports that a pure package may not have.
var impure = []string{"net", "os", "io/ioutil", "log", "math/rand", "math/rand/v2", "crypto/rand", "os/exec", "net/http"}

// clock are the functions of package time that read or wait for the clock.
var clock = []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick"}

func TestImportsFollowThePackageLayers(t *testing.T) {
	all := sources(t)
	for _, dir := range pure {
		if all[dir] == nil {
			t.Errorf("there is no package %s", dir)
		}
	}
	for dir, files := range all {
		if layerOf(dir) < 0 {
			t.Errorf("%s is in no layer", dir)
		}
		for _, f := range files {
			for _, imp := range f.Imports {
				p, _ := strconv.Unquote(imp.Path.Value)
				if local, ok := strings.CutPrefix(p, module); ok && refusal(dir, local) != "" {
					t.Errorf("%s may not import %s: %s", dir, local, refusal(dir, local))
				}
			}
			if slices.Contains(pure, dir) {
				checkPure(t, dir, f)
			}
		}
	}
}

func TestLayeringRulesRejectForbiddenImports(t *testing.T) {
	for dir, imported := range map[string]string{
		"agent/internal/notifier": "internal/dashboard/overview", "internal/lib/sleep": "intent", "gossip": "consensus", "agent/internal/leader": "agent/internal/server",
		"client": "internal/mesh", "internal/workload/process": "internal/workload/systemd", "agent": "internal/testkit/waittest",
	} {
		if refusal(dir, imported) == "" {
			t.Errorf("%s may import %s", dir, imported)
		}
	}
}

// refusal returns why one package may not import another, or "".
func refusal(dir, imported string) string {
	forTests := func(pkg string) bool { return strings.HasSuffix(pkg, "test") || within(pkg, "integration/") }
	if layerOf(imported) > layerOf(dir) {
		return "it is of a higher layer"
	}
	if forTests(imported) && !forTests(dir) {
		return "it is for tests"
	}
	for _, r := range rules {
		if withinAny(dir, r.from) && withinAny(imported, r.not) && !withinAny(dir, r.but) && !withinAny(imported, r.but) {
			return r.why
		}
	}
	return ""
}

// layerOf returns the index of a package's layer, or -1.
func layerOf(pkg string) int {
	layer, longest := -1, 0
	for i, names := range layers {
		for _, name := range names {
			if within(pkg, name) && len(name) > longest {
				layer, longest = i, len(name)
			}
		}
	}
	return layer
}

func withinAny(pkg string, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return within(pkg, name) })
}

func checkPure(t *testing.T, dir string, f *ast.File) {
	t.Helper()
	for _, imp := range f.Imports {
		if p, _ := strconv.Unquote(imp.Path.Value); slices.Contains(impure, p) {
			t.Errorf("%s is pure and may not import %s", dir, p)
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			t.Errorf("%s is pure and may not start a goroutine", dir)
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && slices.Contains(clock, n.Sel.Name) {
				t.Errorf("%s is pure and may not call time.%s", dir, n.Sel.Name)
			}
		}
		return true
	})
}

func within(pkg, allowed string) bool {
	tree, isTree := strings.CutSuffix(allowed, "/")
	return pkg == tree || isTree && strings.HasPrefix(pkg, allowed)
}

// sources parses every non-test Go file of the module, by directory.
func sources(t *testing.T) map[string][]*ast.File {
	t.Helper()
	out := map[string][]*ast.File{}
	fset := token.NewFileSet()
	err := filepath.WalkDir(".", func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name := d.Name(); p != "." && (strings.HasPrefix(name, ".") || name == "testdata" || p == "bin") {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(p, ".go") || strings.HasSuffix(p, "_test.go") {
			return nil
		}
		f, err := parser.ParseFile(fset, p, nil, parser.SkipObjectResolution|parser.ParseComments)
		if err != nil {
			return err
		}
		dir := filepath.ToSlash(filepath.Dir(p))
		out[dir] = append(out[dir], f)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestEveryPackageIsDocumented(t *testing.T) {
	for dir, files := range sources(t) {
		if !slices.ContainsFunc(files, func(f *ast.File) bool { return f.Doc != nil }) {
			t.Errorf("%s has no package comment", dir)
		}
	}
}

// Commands and the dashboard's reads go through package client, which alone spells their routes.
func TestCommandsHardcodeNoAPIRoute(t *testing.T) {
	for dir, files := range sources(t) {
		if !within(dir, "cmd/") && dir != "internal/dashboard/watch" {
			continue
		}
		for _, f := range files {
			ast.Inspect(f, func(n ast.Node) bool {
				if lit, ok := n.(*ast.BasicLit); ok && strings.HasPrefix(lit.Value, `"/v1/`) {
					t.Errorf("%s spells the route %s: add a call to package client", dir, lit.Value)
				}
				return true
			})
		}
	}
}
