package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

type stage string

const (
	link     stage = "link"     // the test binaries; implied by the stages that run them
	prebuild stage = "prebuild" // the tests named TestBuild…
	pure     stage = "pure"     // the other tests of purePackages
	realtime stage = "realtime" // the other tests of all other packages
	timed    stage = "timed"    // the tests that call tiertest.Timed
	race     stage = "race"     // pure and realtime again, as the quick tier under the race detector

	raceRealtime stage = "race-realtime" // the part of race whose code runs in real time
	raceLink     stage = "race-link"     // its binaries; implied
)

// purePackages have no test with a deadline in real time, so their tests may fill all cores
// and run compilers.
var purePackages = []string{
	"integration/virtual", "consensus/topology", "consensus/planner", "consensus/live", "integration/repository", "examples", ".ci/gotest",
	"intent", "intent/compose", "intent/compose/model", "intent/cron", "intent/expr", "intent/hcl", "reflexes", "workload", "workload/image",
	"agent/addresses", "agent/freeze", "agent/leases", "agent/names", "agent/reach", "dashboard/overview",
	"agent/alerts", "agent/failing", "internal/health",
}

// pkg is a package that has tests.
type pkg struct {
	root    string // of the module
	dir     string // below root
	batch   int    // packages of one batch have different base names, so their binaries can share a directory
	tests   map[stage][]string
	virtual bool // some tests run in virtual time
}

func (p pkg) onHosts() bool { return strings.HasPrefix(p.dir, "integration") }

// rest is the stage of the tests that do not ask for another one.
func (p pkg) rest() stage {
	if slices.Contains(purePackages, p.dir) {
		return pure
	}
	return realtime
}

// list returns the packages with tests that match the patterns in the module at root.
func list(root string, patterns []string) ([]pkg, error) {
	var errs strings.Builder
	cmd := exec.Command("go", append([]string{"list", "-e", "-json=Dir,Module,TestGoFiles,XTestGoFiles,TestImports,XTestImports,Error"}, patterns...)...)
	cmd.Dir, cmd.Stderr = root, &errs
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("list packages: %w: %s", err, &errs)
	}
	var pkgs []pkg
	namesakes := map[string]int{}
	for listed := json.NewDecoder(strings.NewReader(string(out))); listed.More(); {
		var l struct {
			Dir                       string
			Module                    struct{ Dir string }
			TestGoFiles, XTestGoFiles []string
			TestImports, XTestImports []string
			Error                     struct{ Err string }
		}
		if err := listed.Decode(&l); err != nil {
			return nil, fmt.Errorf("list packages: %w", err)
		}
		if l.Error.Err != "" {
			return nil, fmt.Errorf("list packages: %s", l.Error.Err)
		}
		p := pkg{root: l.Module.Dir, dir: cmp.Or(strings.TrimPrefix(l.Dir[len(l.Module.Dir):], "/"), "."), tests: map[stage][]string{}}
		p.virtual = slices.ContainsFunc(slices.Concat(l.TestImports, l.XTestImports, []string{"/" + p.dir}), func(path string) bool {
			return path == "testing/synctest" || strings.HasSuffix(path, "/integration/virtual")
		})
		files := slices.Concat(l.TestGoFiles, l.XTestGoFiles)
		for _, name := range files {
			if err := p.scan(filepath.Join(l.Dir, name)); err != nil {
				return nil, err
			}
		}
		if len(files) > 0 {
			p.batch = namesakes[filepath.Base(p.dir)]
			namesakes[filepath.Base(p.dir)]++
			pkgs = append(pkgs, p)
		}
	}
	return pkgs, nil
}

// testName matches the functions that go test runs without -bench.
var testName = regexp.MustCompile(`^(Test|Fuzz|Example)`)

// scan assigns each test of a file to one stage.
func (p pkg) scan(path string) error {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		switch {
		case !ok || f.Recv != nil || !testName.MatchString(f.Name.Name) || f.Name.Name == "TestMain":
		case strings.HasPrefix(f.Name.Name, "TestBuild"):
			p.tests[prebuild] = append(p.tests[prebuild], f.Name.Name)
		case callsTimed(f):
			p.tests[timed] = append(p.tests[timed], f.Name.Name)
		default:
			p.tests[p.rest()] = append(p.tests[p.rest()], f.Name.Name)
		}
	}
	return nil
}

func callsTimed(f *ast.FuncDecl) (found bool) {
	ast.Inspect(f, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "tiertest.Timed" {
			found = true
		}
		return !found
	})
	return found
}
