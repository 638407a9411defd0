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
	link    stage = "link"    // the test binaries; implied by the stages that run them
	quick   stage = "quick"   // all tests but that of the mission, without the build tag
	mission stage = "mission" // missionTest alone

	prebuild stage = "prebuild" // the tests named TestBuild…
	pure     stage = "pure"     // the other tests of purePackages
	realtime stage = "realtime" // the other tests of all other packages
	timed    stage = "timed"    // the tests that call tiertest.Timed

	race        stage = "race"         // all tests but the slow ones, under the race detector
	raceMission stage = "race-mission" // the same for missionPackages
	raceLink    stage = "race-link"    // their binaries; implied
)

// missionTest is the name of the test with three real agents that ends each run.
const missionTest = "TestMission"

// missionPackages hold the concurrent code of gossip, Raft, reflexes and events.
var missionPackages = []string{
	"gossip", "consensus", "events", "internal/eventlog", "reflexes/senses",
	"internal/copies", "agent/internal/leader", "internal/mesh", "internal/eventlog/natsserver", "agent/internal/reflexer",
}

// virtualAgents is the package that runs whole agents in virtual time.
const virtualAgents = "integration/virtual"

// purePackages have no test with a deadline in real time, so their tests may fill all cores
// and run compilers.
var purePackages = []string{
	virtualAgents, "consensus/state", "consensus/topology", "consensus/planner", "internal/live/decide", "integration/repository", "examples", ".ci/gotest",
	"intent", "internal/spec", "internal/load/compose", "internal/load/compose/model", "internal/spec/cron", "internal/spec/expr", "intent/hcl", "reflexes", "internal/workload", "internal/packages/image",
	"internal/network/floating", "internal/mesh/freeze", "internal/mesh/leases", "internal/wire/names", "internal/wire/reach", "internal/dashboard/overview",
	"internal/troubles/alerts", "internal/ingress/errorrate", "internal/troubles",
}

// pkg is a package that has tests.
type pkg struct {
	root        string // of the module
	dir         string // below root
	batch       int    // packages of one batch have different base names, so their binaries can share a directory
	tests       map[stage][]string
	virtual     bool // some tests run in virtual time
	virtualMesh bool // some of those run whole agents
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
	cmd := exec.Command("go", append([]string{
		"list", "-e", "-tags=heavy", "-json=Dir,Module,TestGoFiles,XTestGoFiles,TestImports,XTestImports,Error",
	}, patterns...)...)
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
		imports := slices.Concat(l.TestImports, l.XTestImports)
		p.virtualMesh = p.dir == virtualAgents || slices.Contains(imports, module+virtualAgents)
		p.virtual = p.virtualMesh || slices.Contains(imports, "testing/synctest")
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
		case f.Name.Name == missionTest:
			p.tests[mission] = append(p.tests[mission], f.Name.Name)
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
