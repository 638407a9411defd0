package repository_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/ganglion-mesh/ganglion/"

// importable are the packages that a program of another module may import. docs/go.md says which of them stay compatible.
const importable = `agent agent/api client consensus consensus/planner consensus/state consensus/topology events gossip
	intent intent/hcl reflexes reflexes/senses`

const base = "internal/lib/ intent/ internal/spec/ "

// rules limit imports. A name with a final slash covers the subtree. Packages in except are free of the rule.
var rules = []struct{ from, except, only, not, why string }{
	{from: "internal/lib/", only: "internal/lib/", why: "a helper knows nothing of the product"},
	{from: "intent/ internal/spec/ events gossip internal/trust", only: base, why: "package agent wires the components"},
	{from: "consensus/", only: base + "consensus/", why: "package agent wires the components"},
	{from: "reflexes/", only: base + "reflexes/", why: "package agent wires the components"},
	{from: "internal/workload/", only: base + "internal/workload/ internal/packages/image", why: "package agent wires the components"},
	{from: "consensus/state consensus/topology", not: "consensus consensus/planner", why: "the planner only proposes, so it may change in any release"},
	{from: "internal/", not: "internal/workload/process internal/workload/systemd", why: "drivers are known only by their contract"},
	{
		from: "agent/ internal/", except: "agent", not: "agent agent/internal/leader agent/internal/reflexer agent/internal/server internal/network",
		why: "only package agent knows the roles",
	},
	{from: "agent/ internal/", except: "agent agent/internal/server", not: "agent/internal/control", why: "only package agent knows the roles"},
	{
		from: "agent/ internal/", except: "internal/dashboard/ internal/load/ internal/login/",
		not: "client internal/dashboard/ internal/login/ internal/packages/image/source", why: "an agent is no client, and asks no registry",
	},
	{from: "internal/dashboard/ cmd/ganglion/internal/cli", not: "agent consensus gossip internal/mesh/", why: "clients know an agent only by its API"},
	{from: "internal/ingress/proxy internal/network/forward", only: base, why: "a process of its own must stay small"},
	{from: "examples/ cmd/ganglion/internal/demo/infra/", only: "intent/ cmd/ganglion/internal/demo/infra", why: "a declaration in Go needs only package intent"},
}

// pure packages read no clock, start no goroutine and do no I/O, so tests step them in virtual time.
const pure = `consensus/planner consensus/state consensus/topology reflexes cmd/ganglion/internal/hostadd/plan internal/spec/
	internal/dashboard/overview internal/eventlog/eventtext internal/eventlog/redact internal/live/decide internal/load/compose/ internal/mesh/leases
	internal/packages/image internal/packages/signature internal/troubles internal/troubles/alerts internal/troubles/statustext
	internal/wire/names internal/wire/reach internal/workload internal/lib/bytesize internal/lib/clip internal/lib/doubling internal/lib/fields internal/lib/lazyregexp
	internal/lib/linediff internal/lib/pathtree internal/lib/phrase internal/lib/radix internal/lib/shellquote internal/lib/textfile`

func TestImportsFollowThePackageLayers(t *testing.T) {
	all := sources(t)
	for dir := range strings.FieldsSeq(pure + " " + importable) {
		if all[strings.TrimSuffix(dir, "/")] == nil {
			t.Errorf("there is no package %s", dir)
		}
	}
	for dir, files := range all {
		if !strings.Contains(dir, "internal") && !within(dir, importable+" cmd/ examples/ integration/") {
			t.Errorf("other modules can import %s: move it below internal", dir)
		}
		for _, f := range files {
			for _, imp := range f.Imports {
				p := strings.Trim(imp.Path.Value, `"`)
				if local, ok := strings.CutPrefix(p, module); ok && refusal(dir, local) != "" {
					t.Errorf("%s may not import %s: %s", dir, local, refusal(dir, local))
				}
				if within(dir, pure) && within(p, "net os io/ioutil log math/rand/ crypto/rand os/exec net/http") {
					t.Errorf("%s is pure and may not import %s", dir, p)
				}
			}
			if within(dir, pure) {
				checkPure(t, dir, f)
			}
		}
	}
}

func TestLayeringRulesRejectForbiddenImports(t *testing.T) {
	for dir, imported := range map[string]string{
		"agent/internal/notifier": "internal/dashboard/overview", "internal/lib/sleep": "intent", "gossip": "consensus",
		"agent/internal/leader": "agent/internal/server", "cmd/ganglion/internal/cli": "internal/mesh",
		"internal/workload/process": "internal/workload/systemd", "agent": "internal/testkit/waittest",
	} {
		if refusal(dir, imported) == "" {
			t.Errorf("%s may import %s", dir, imported)
		}
	}
}

// An operation knows nothing of its transport. In the server, only a route's handler and the transport above it see a request.
func TestNoFunctionBelowTheHandlersTakesAnHTTPRequest(t *testing.T) {
	const server, transport = "agent/internal/server/", "caller.go decode.go dispatch.go leaderless.go operators.go relay.go server.go"
	all := sources(t)
	for _, dir := range []string{"agent/internal/control", "agent/internal/rights"} {
		for _, f := range all[dir] {
			if slices.ContainsFunc(f.Imports, func(imp *ast.ImportSpec) bool { return imp.Path.Value == `"net/http"` }) {
				t.Errorf("%s imports net/http", dir)
			}
		}
	}

	routes, handlers := text(t, server+"routes.go"), 0
	files, _ := filepath.Glob(server + "*.go")
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") || within(filepath.Base(name), transport) {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range f.Decls {
			for n := range ast.Preorder(decl) {
				if field, ok := n.(*ast.Field); !ok || types.ExprString(field.Type) != "*http.Request" {
					continue
				}
				if fn, ok := decl.(*ast.FuncDecl); !ok {
					t.Errorf("%s: a type holds an *http.Request", name)
				} else if handlers++; !regexp.MustCompile(`\b` + fn.Name.Name + `[(}]`).MatchString(routes) {
					t.Errorf("%s: %s takes an *http.Request, and is the handler of no route; pass it the caller and typed values", name, fn.Name)
				}
			}
		}
	}
	if handlers == 0 {
		t.Error("found no handler")
	}
}

// An operation that read the state past its transaction would not see the earlier operations of a batch.
func TestOperationsReadTheStateThroughTheirTransaction(t *testing.T) {
	files, _ := filepath.Glob("agent/internal/control/*.go")
	files = slices.DeleteFunc(files, func(name string) bool { return !strings.Contains(text(t, name), ".LinearizableState(") })
	if !slices.Equal(files, []string{"agent/internal/control/transaction.go"}) {
		t.Errorf("these files read the state from Raft: %v", files)
	}
}

func TestPackagesForUsersCompileNoServer(t *testing.T) {
	deps, err := exec.Command("go", "list", "-deps", "./client", "./events", "./intent/...", "./agent/api").Output()
	if err != nil {
		t.Fatal(err)
	}
	const servers = "github.com/nats-io/nats-server/ github.com/hashicorp/raft github.com/hashicorp/memberlist " + module + "agent"
	for dep := range strings.FieldsSeq(string(deps)) {
		if within(dep, servers) {
			t.Errorf("a user's program compiles %s; go mod why shows its importer", dep)
		}
	}
}

// refusal returns why one package may not import another, or "".
func refusal(dir, imported string) string {
	forTests := func(pkg string) bool { return strings.HasSuffix(pkg, "test") || within(pkg, "integration/") }
	if forTests(dir) {
		return ""
	}
	if forTests(imported) {
		return "it is for tests"
	}
	for _, r := range rules {
		if within(dir, r.from) && !within(dir, r.except) && (within(imported, r.not) || r.only != "" && !within(imported, r.only)) {
			return r.why
		}
	}
	return ""
}

func checkPure(t *testing.T, dir string, f *ast.File) {
	t.Helper()
	for n := range ast.Preorder(f) {
		switch n := n.(type) {
		case *ast.GoStmt:
			t.Errorf("%s is pure and may not start a goroutine", dir)
		case *ast.SelectorExpr:
			if types.ExprString(n.X) == "time" && within(n.Sel.Name, "Now Since Until Sleep After AfterFunc NewTimer NewTicker Tick") {
				t.Errorf("%s is pure and may not call time.%s", dir, n.Sel.Name)
			}
		}
	}
}

// within reports whether a list of names, separated by white space, covers a package.
func within(pkg, names string) bool {
	return slices.ContainsFunc(strings.Fields(names), func(name string) bool {
		tree, isTree := strings.CutSuffix(name, "/")
		return pkg == tree || isTree && strings.HasPrefix(pkg, name)
	})
}
