//go:build linux

package units

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	hcl2 "github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclwrite"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/virtual"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// adviceCase provokes a note or a refusal, and does what it says. An example in the advice, such as port "http" { … }, is added
// to the app by itself. If the advice concerns only the host, the file stays as it is.
type adviceCase struct {
	says  string // a part of the message
	given scene
	then  *scene // the changed input, if the advice is to convert again
	app   string // HCL to merge into the first app; null removes a key
	more  string // HCL to add to the file
}

// scene is a host with the unit web.service, and what convert is given there.
type scene struct {
	lines string   // the end of web.service, in the section [Service]
	timer string   // the settings of web.timer, if the case needs certain ones
	files []string // more files, as for box
	links []string // as for withLinks
	args  []string // as for describeConversion; by default the service and its timer
}

// serviceForm is a kind of service. Advice must hold for each kind that gets it.
type serviceForm struct{ lines, timer string }

func (c adviceCase) forms() (forms []serviceForm) {
	if len(c.given.args) > 0 && strings.Contains(c.given.args[0], "\n") { // a listing has its own form
		return []serviceForm{{}}
	}
	for _, user := range []string{"User=shop", "DynamicUser=yes", "User=root"} {
		for _, kind := range []string{"Type=simple", "Type=oneshot"} {
			forms = append(forms, serviceForm{user + "\n" + kind, ""}, serviceForm{user + "\n" + kind, "OnCalendar=daily"})
		}
	}
	return forms
}

// convert returns the HCL, and the notes or the lines of the error.
func (s scene) convert(form serviceForm, host string) (file []byte, messages []string) {
	files := []string{etc + "web.service", "[Install]\nWantedBy=multi-user.target\n[Service]\nExecStart=/bin/x\n" + form.lines + "\n" + s.lines + "\n"}
	args := []string{"web"}
	if timer := cmp.Or(s.timer, form.timer); timer != "" {
		files, args = append(files, etc+"web.timer", "[Timer]\n"+timer), append(args, "web.timer")
	}
	if s.args != nil {
		args = s.args
	}

	m := withLinks(box(append(files, s.files...)...), s.links...)
	m.Root = withUnreadableDir{m.Root.(fstest.MapFS)}
	m.Name, m.FileCapabilities = host, func(name string) program.FileCapabilities {
		return map[string]program.FileCapabilities{"/bin/ping": {Permitted: 1 << 13, Required: true}}[name]
	}
	r, err := Convert(filesFor(m, args), m, false)
	if err != nil {
		return nil, strings.Split(err.Error(), "\n")
	}
	for _, note := range r.Notes {
		messages = append(messages, note.String())
	}
	return r.HCL, messages
}

var (
	exampleInAdvice = regexp.MustCompile(`\b[a-z]+ (?:"[^"]+" )?\{ .*? \}`)
	// staysOutside matches the refusals after which there is no file. The steps for PostgreSQL have their own test.
	staysOutside = regexp.MustCompile(`keep it as a unit$|#debians-postgresql$|is it a unit file\?$`)
)

// follow returns the file that results from doing what a message says.
func (c adviceCase) follow(file []byte, message string, form serviceForm, host string) ([]byte, error) {
	if c.then != nil {
		var messages []string
		if file, messages = c.then.convert(form, host); file == nil || strings.Contains(strings.Join(messages, "\n"), c.says) {
			return nil, fmt.Errorf("the changed input gives %q", messages)
		}
	}
	if file == nil {
		return nil, fmt.Errorf("the case does not follow the remedy")
	}

	examples := strings.Join(exampleInAdvice.FindAllString(message, -1), "\n")
	examples = strings.NewReplacer("NAME", host, "/PATH", "/usr/share", "APP", "other", "IMAGE", "nginx").Replace(examples)
	parsed, problems := hclwrite.ParseConfig(append(file, c.more+"\n"...), "apps.hcl", hcl2.InitialPos)
	for i, text := range []string{examples, c.app} {
		addition, more := hclwrite.ParseConfig([]byte(text+"\n"), "advice.hcl", hcl2.InitialPos)
		if problems = append(problems, more...); problems.HasErrors() {
			return nil, problems
		}
		app := parsed.Body().Blocks()[0].Body()
		for _, block := range addition.Body().Blocks() {
			if i == 0 && len(block.Labels()) > 0 && app.FirstMatchingBlock(block.Type(), block.Labels()) != nil {
				return nil, fmt.Errorf("the app has that %s already", block.Type())
			}
		}
		mergeBody(app, addition.Body())
	}
	return parsed.Bytes(), nil
}

func mergeBody(into, from *hclwrite.Body) {
	for name, attribute := range from.Attributes() {
		if value := attribute.Expr().BuildTokens(nil); strings.TrimSpace(string(value.Bytes())) == "null" {
			into.RemoveAttribute(name)
		} else {
			into.SetAttributeRaw(name, value)
		}
	}
	for _, block := range from.Blocks() {
		same := into.FirstMatchingBlock(block.Type(), block.Labels())
		if same == nil {
			same = into.AppendNewBlock(block.Type(), block.Labels())
		}
		mergeBody(same.Body(), block.Body())
	}
}

// planFile validates a file, and asks the mesh for its plan, which must place all copies.
func planFile(t *testing.T, host *virtual.Host, file []byte) error {
	in, err := hcl.Parse("apps.hcl", file)
	if err != nil {
		return err
	}
	if err := in.Validate(); err != nil || in.Apps[0].Run.Image != "" { // only a client can resolve an image
		return err
	}
	request := api.ApplyRequest{Set: "moved", Intents: in, Secrets: map[string][]byte{}}
	for _, app := range in.Apps {
		for name := range app.Secrets {
			request.Secrets[name] = []byte("a value")
		}
	}

	var plan topology.Preview
	if err := wire.New("http://agent", host.Socket(), host.Name).Post(t.Context(), "/v1/plan", nil, request, &plan); err != nil {
		return err
	}
	// A virtual host enforces no sandbox.
	plan.Unplaced = slices.DeleteFunc(plan.Unplaced, func(u topology.Unplaced) bool { return strings.Contains(u.Reason, "unable to enforce a sandbox") })
	if len(plan.Unplaced)+len(plan.Refused)+len(api.RefusedRisks(plan.Risks)) > 0 {
		return fmt.Errorf("the plan has %+v, %+v, %+v", plan.Unplaced, plan.Refused, plan.Risks)
	}
	return nil
}

func TestFileThatFollowsAdviceIsPlanned(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	virtual.Run(t, virtual.Config{Hosts: 2, Uncounted: true, HostPaths: map[string][]string{"h1": {"/usr/share"}}}, func(t *testing.T, m *virtual.Mesh) {
		m.Form()
		host, planned := m.Host("h1"), map[string]error{}
		for _, c := range adviceCases() {
			for _, form := range c.forms() {
				file, messages := c.given.convert(form, host.Name)
				i := slices.IndexFunc(messages, func(message string) bool { return strings.Contains(message, c.says) })
				if i < 0 || file == nil && staysOutside.MatchString(messages[i]) {
					continue
				}

				file, err := c.follow(file, messages[i], form, host.Name)
				if _, known := planned[string(file)]; err == nil && !known {
					planned[string(file)] = planFile(t, host, file)
				}
				if err := cmp.Or(err, planned[string(file)]); err != nil {
					t.Errorf("%s\nfor %q: %v", messages[i], form, err)
					break
				}
			}
		}
	})
}

// This test finds the advice in the source, so that new advice needs a case.
func TestEachAdviceHasACase(t *testing.T) {
	var provoked []string
	for _, c := range adviceCases() {
		had, last := len(provoked), ""
		for _, form := range c.forms() {
			_, messages := c.given.convert(form, "box1")
			last = fmt.Sprint(messages)
			provoked = append(provoked, slices.DeleteFunc(messages, func(message string) bool { return !strings.Contains(message, c.says) })...)
		}
		if len(provoked) == had {
			t.Errorf("no form of a service gets the message %q; the last has %.300s", c.says, last)
		}
	}

	texts := slices.AppendSeq(adviceInSource(t), maps.Values(advice))
	slices.Sort(texts)
	for _, text := range slices.Compact(texts) {
		pattern := regexp.MustCompile(`%(\\\[\d\\\])?[a-zA-Z%]`).ReplaceAllString(regexp.QuoteMeta(text), ".*")
		if !slices.ContainsFunc(provoked, regexp.MustCompile(pattern).MatchString) {
			t.Errorf("adviceCases has no case for %q", text)
		}
	}
}

// adviceInSource returns the strings of this package that have words behind a semicolon, or an imperative.
func adviceInSource(t *testing.T) (texts []string) {
	hasAdvice := regexp.MustCompile(`; [a-z]+[ :,]|(?:^|[,:] )(?:add|choose|convert|declare|give|keep|let|make|name|put|raise|remove|set|use|write) \S+ \S`)
	onlyExplains := regexp.MustCompile(`; systemd ignores|"\$@"|^# `)
	names, _ := filepath.Glob("*.go")
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				if text, _ := strconv.Unquote(literal.Value); hasAdvice.MatchString(text) && !onlyExplains.MatchString(text) {
					texts = append(texts, text)
				}
			}
		}
	}
	return texts
}

// withUnreadableDir is a file system in which only root may list the drop-ins of closed.service.
type withUnreadableDir struct{ fstest.MapFS }

func (f withUnreadableDir) ReadDir(name string) ([]fs.DirEntry, error) {
	if name == "etc/systemd/system/closed.service.d" && f.MapFS["as-root"] == nil {
		return nil, fs.ErrPermission
	}
	return f.MapFS.ReadDir(name)
}
