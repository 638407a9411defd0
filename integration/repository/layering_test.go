package repository_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/ganglion-mesh/ganglion/"

// room holds the rules for one package directory: the packages of this module that it may
// import (a trailing slash allows the subtree), and whether it must stay pure.
type room struct {
	may  []string
	pure bool
	why  string // why it may import no more
}

// house is the table of allowed imports. A package that is not listed fails the test, so that
// adding a package is a deliberate decision.
var house = map[string]room{
	"intent":         {pure: false, why: "the vocabulary: everyone imports it, it imports nobody; Main does the only input and output"},
	"intent/hcl":     {may: []string{"intent", "intent/expr", "internal/textfile"}, why: "a way to write intents, ignorant of what runs them"},
	"intent/expr":    {may: []string{"intent"}, pure: true, why: "expressions, within the bounds of the vocabulary: topology and reflexes share them"},
	"intent/compose": {may: []string{"intent", "intent/compose/model", "intent/expr", "intent/hcl", "internal/textfile"}, pure: true, why: "converts text to text; the caller reads the files"},
	"intent/cron":    {pure: true, why: "times of schedules alone; the zones it reads are data of the system"},

	"intent/compose/model": {may: []string{"intent", "internal/textfile"}, pure: true, why: "reads Compose files as Compose does, ignorant of apps; the caller reads the files"},
	"internal/composetest": {why: "the reading of compose-go, which only tests may import"},

	"consensus/topology": {may: []string{"intent", "intent/expr", "intent/cron"}, pure: true, why: "every voter must compute the same: no clock, randomness or I/O"},
	"consensus/planner":  {may: []string{"consensus/topology", "intent", "intent/cron"}, pure: true, why: "only proposes, so it may change in any release; topology does not know it"},
	"consensus/live":     {may: []string{"consensus/topology", "consensus/planner", "intent", "workload/image"}, pure: true, why: "the limits of live programs are stepped in virtual time"},
	"reflexes":           {may: []string{"intent", "intent/expr"}, pure: true, why: "rules are stepped in virtual time"},
	"workload":           {may: []string{"intent"}, pure: true, why: "supervision and planning are pure; drivers do the work"},
	"workload/image":     {may: []string{"intent", "workload"}, pure: true, why: "layers are applied and checked in memory, so no name from one reaches a disk unresolved"},
	"workload/signature": {pure: true, why: "whether a signature is good follows from its bytes, a key and a package alone; who is trusted is decided elsewhere"},

	"internal/mutanttest":          {may: []string{"internal/tiertest"}, why: "puts bugs into source for tests to catch; knows no package of the product"},
	"internal/tiertest":            {why: "seeds and built programs, for tests; knows no package"},
	"internal/waittest":            {why: "waits for a condition, for tests; knows no package"},
	"internal/pid1":                {why: "a connection to systemd, for whoever needs one; knows nobody"},
	"internal/inotify":             {why: "waits for changes of files; knows nobody"},
	"internal/eventtext":           {may: []string{"events"}, pure: true, why: "one wording of events, for the log and the dashboard"},
	"internal/credentials":         {may: []string{"internal/durable", "internal/textfile", "trust"}, why: "an operator's files, for login and the client; asks no agent"},
	"internal/failover":            {may: []string{"agent/api", "internal/credentials", "internal/pause", "internal/textfile"}, why: "finds a host that works for an operator; knows no command"},
	"internal/load":                {may: []string{"agent/api", "intent/", "internal/textfile", "workload/sandbox", "workload/signature"}, why: "reads what users write; asks no agent"},
	"internal/statustext":          {may: []string{"agent/api", "consensus/topology", "intent", "internal/textfile"}, pure: true, why: "one wording of a status, for the client and the commands"},
	"internal/clip":                {why: "shortens text; imports nothing"},
	"internal/textfile":            {pure: true, why: "encodings and line ends of text; knows no format"},
	"internal/notify":              {why: "signals a channel; imports nothing"},
	"internal/overload":            {may: []string{"internal/pause"}, why: "measures how late timers fire; knows nobody"},
	"internal/idle":                {may: []string{"internal/pause"}, why: "tunes the runtime of an idle process; knows nobody"},
	"internal/priority":            {why: "sets how the kernel schedules this process; knows nobody"},
	"internal/resident":            {why: "unmaps the executable; knows nobody"},
	"internal/spawn":               {why: "starts a process by a list of system calls; knows nobody"},
	"internal/panics":              {why: "turns a panic into an error; knows nobody"},
	"internal/pause":               {why: "waits; knows nobody"},
	"internal/webhook":             {why: "posts one message; knows nobody"},
	"internal/durable":             {why: "files that outlive a crash, for whoever keeps some; knows nobody"},
	"internal/durable/durabletest": {may: []string{"internal/durable"}, why: "damages files, for tests"},

	"consensus":                       {may: []string{"consensus/topology", "internal/durable", "internal/notify", "internal/pause", "internal/panics"}, why: "raft; siblings are wired by agent"},
	"consensus/topology/topologytest": {may: []string{"consensus/topology", "intent"}, why: "states for the tests of topology and planner"},
	"consensus/consensustest":         {may: []string{"consensus", "consensus/topology"}, why: "test network of consensus"},
	"gossip":                          {may: []string{"internal/durable", "internal/pause", "internal/panics"}, why: "serf; knows nothing of what the mesh decides"},
	"gossip/gossiptest":               {may: []string{"gossip"}, why: "test network of gossip"},
	"events":                          {may: []string{"internal/durable", "internal/pause"}, why: "the story; knows nothing of who tells it"},
	"trust":                           {may: []string{"internal/durable"}, why: "keys and certificates; knows nothing of what they protect"},
	"reflexes/senses":                 {may: []string{"reflexes", "reflexes/senses/procfs", "internal/inotify", "intent", "internal/pid1"}, why: "facts from the host; agent translates"},
	"reflexes/senses/procfs":          {why: "reads the kernel's text files; knows no fact"},
	"workload/output":                 {may: []string{"internal/inotify", "workload", "internal/pause"}, why: "output files of copies, shared by the drivers"},
	"workload/bootclock":              {why: "one clock, for drivers, keepers, packages and the agent"},
	"workload/program":                {may: []string{"workload", "internal/durable", "internal/textfile"}, why: "what drivers share about a copy's program; knows no driver"},
	"workload/hook":                   {may: []string{"workload/program"}, why: "runs one command of a user's, bounded: knows no copy and no reflex"},
	"workload/sandbox":                {may: []string{"internal/spawn", "internal/textfile", "workload/program"}, why: "runs a user's static program once, isolated: knows no mesh and no format of its input"},
	"workload/keeper":                 {may: []string{"internal/priority", "internal/resident", "workload", "workload/bootclock", "workload/container", "workload/program"}, why: "the process that ends a singleton with its lease; knows no driver, no agent"},
	"workload/pauses":                 {may: []string{"internal/priority", "workload", "workload/program"}, why: "pauses processes, and resumes them in time; knows no driver"},
	"workload/process":                {may: []string{"internal/durable", "workload", "workload/bootclock", "workload/container", "workload/keeper", "workload/output", "workload/pauses", "workload/program", "workload/removed", "workload/secretfiles"}, why: "a driver"},
	"workload/systemd":                {may: []string{"internal/durable", "workload", "workload/bootclock", "workload/container", "workload/keeper", "workload/output", "workload/pauses", "workload/program", "workload/removed", "workload/secretfiles", "internal/pid1"}, why: "a driver"},
	"workload/container":              {may: []string{"intent", "internal/durable", "internal/inotify", "internal/notify", "internal/spawn", "workload", "workload/bootclock", "workload/container/seccomp", "workload/image", "workload/program", "workload/secretfiles"}, why: "mounts and starts a copy of an image; knows no driver"},
	"workload/image/source":           {may: []string{"internal/pause", "workload/artifact", "workload/image"}, why: "registries and archives, for clients: no agent imports it"},
	"workload/container/seccomp":      {why: "compiles Docker's seccomp profile; knows no copy"},
	"workload/secretfiles":            {may: []string{"workload", "workload/program"}, why: "files of secrets on a tmpfs, shared by the drivers"},
	"workload/appfiles":               {may: []string{"workload"}, why: "packs and writes the files of apps: knows no driver and no store"},
	"internal/linediff":               {pure: true, why: "lines of two texts, for the client and the commands"},
	"workload/removed":                {may: []string{"internal/durable"}, why: "keeps directories that are removed: knows no driver and no app"},
	"workload/restic":                 {may: []string{"internal/durable", "internal/pause", "workload/program"}, why: "runs restic: knows no mesh and no volume"},
	"workload/restic/restictest":      {may: []string{"internal/tiertest", "internal/waittest"}, why: "an S3 server, for tests"},
	"workload/filecopy":               {why: "copies files as a tar stream, for agents and clients: knows no volume"},
	"workload/netns":                  {may: []string{"internal/notify", "workload", "workload/program"}, why: "namespaces and links of copies; knows no driver and no mesh"},
	"workload/vip":                    {why: "addresses on interfaces: knows no lease and no rule"},
	"workload/transfer":               {may: []string{"workload/bootclock", "internal/durable"}, why: "copies a directory tree between hosts: knows no agent, no copy and no driver"},
	"workload/artifact":               {may: []string{"internal/durable", "workload/bootclock", "workload/image", "internal/pause", "internal/textfile"}, why: "packages by content: knows no agent, no mesh and no app"},
	"workload/workloadtest":           {may: []string{"intent", "internal/waittest", "workload", "workload/image", "workload/netns", "workload/output"}, why: "the conformance suite knows no driver"},

	"agent":                         {may: []string{"intent/", "consensus/", "gossip", "events", "trust", "reflexes/", "workload/", "agent/", "dashboard/overview", "internal/"}, why: "the only package that knows all siblings"},
	"agent/leader":                  {may: []string{"agent/api", "agent/freeze", "agent/keys", "agent/leases", "agent/mesh", "agent/names", "agent/reach", "consensus/", "events", "gossip", "intent", "trust", "workload", "internal/"}, why: "a role: it imports neither reflexer nor server"},
	"agent/reflexer":                {may: []string{"agent/addresses", "agent/api", "agent/copies", "agent/freeze", "agent/mesh", "consensus/planner", "consensus/topology", "events", "gossip", "intent", "reflexes/", "workload/", "internal/"}, why: "a role: it imports neither leader nor server"},
	"agent/programs":                {may: []string{"agent/api", "agent/mesh", "agent/packages", "agent/samples", "consensus/", "gossip", "intent", "workload/artifact", "workload/image", "workload/sandbox", "internal/pause", "internal/panics"}, why: "runs live programs beside the leader; it imports no role"},
	"agent/backups":                 {may: []string{"agent/api", "agent/mesh", "agent/packages", "agent/secrets", "consensus/", "intent/", "workload/artifact", "workload/restic", "internal/"}, why: "repositories of backup targets, and their chores beside the leader; it imports no role"},
	"agent/alerts":                  {may: []string{"agent/api", "consensus/topology", "dashboard/overview", "intent", "internal/webhook"}, pure: true, why: "decides and words the messages of notify: stepped in virtual time"},
	"agent/notifier":                {may: []string{"agent/alerts", "agent/api", "agent/mesh", "consensus/", "dashboard/overview", "gossip", "intent", "internal/"}, why: "posts the messages of notify; it imports no role"},
	"agent/certificates":            {may: []string{"agent/mesh", "consensus/topology", "intent", "workload/hook", "internal/pause"}, why: "gets the certificates of routes beside the leader; it imports no role"},
	"agent/certificates/pebbletest": {may: []string{"internal/tiertest", "internal/waittest"}, why: "an ACME authority and a DNS server, for tests"},
	"agent/server":                  {may: []string{"agent/quorum", "agent/backups", "agent/debuginfo", "agent/programs", "agent/api", "agent/copies", "agent/data", "agent/freeze", "agent/keys", "agent/mesh", "agent/mirrors", "agent/names", "agent/packages", "agent/reach", "agent/secrets", "consensus/", "events", "gossip", "intent", "trust", "workload/", "internal/"}, why: "a role: it imports neither leader nor reflexer"},
	"agent/debuginfo":               {may: []string{"agent/api", "events", "internal/pause", "internal/panics"}, why: "decides what a bug report may hold; it imports no role"},
	"agent/debuginfo/debuginfotest": {why: "unpacks an archive, for tests"},
	"agent/mesh":                    {may: []string{"agent/api", "agent/reach", "consensus/", "gossip", "trust", "internal/"}, why: "the connections that all roles share; it imports no role"},
	"agent/quorum":                  {may: []string{"agent/api", "agent/mesh", "agent/secrets", "consensus/", "gossip", "internal/"}, why: "recovers a lost quorum; it imports no role"},
	"agent/keys":                    {may: []string{"agent/api", "agent/mesh", "consensus/", "events", "gossip", "trust", "internal/"}, why: "certificates and gossip keys; it imports no role"},
	"agent/metrics":                 {may: []string{"agent/api", "agent/names", "consensus/topology", "dashboard/overview", "events", "gossip", "intent", "internal/clip"}, why: "turns plain values into metrics: it can change nothing and ask nobody"},
	"agent/samples":                 {may: []string{"agent/api", "agent/copies", "consensus/topology", "intent", "internal/clip"}, why: "measures what live programs read; it imports no role and knows no program"},
	"agent/trials":                  {may: []string{"agent/api", "agent/names"}, why: "counts the requests to versions on trial; knows no ingress and no leader"},
	"agent/natsserver":              {may: []string{"agent/mesh", "consensus/topology", "events", "gossip", "trust", "internal/"}, why: "only events depend on the embedded NATS server"},
	"agent/names":                   {may: []string{"consensus/topology", "intent"}, pure: true, why: "the names table and what a host makes of it: stepped in virtual time"},
	"agent/services":                {may: []string{"agent/api", "agent/copies", "agent/mesh", "agent/names", "agent/services/", "consensus/topology", "gossip", "intent", "workload", "workload/netns", "internal/"}, why: "a role: it imports neither leader nor server"},
	"agent/services/kernel":         {may: []string{"agent/names", "agent/services/rtnl", "consensus/topology", "intent", "internal/durable", "internal/notify", "workload/netns"}, why: "writes a view into nftables; knows no agent"},
	"agent/services/firewall":       {may: []string{"agent/names", "consensus/topology", "workload/netns", "internal/durable"}, why: "opens the firewalls of other programs; knows no agent"},
	"agent/services/link":           {may: []string{"agent/names", "agent/services/rtnl", "consensus/topology", "workload/netns"}, why: "writes the network of a view into links and routes; knows no agent"},
	"agent/services/rtnl":           {why: "converts the types of netlink; knows no agent"},
	"agent/services/forward":        {may: []string{"intent"}, why: "a process of its own, which must stay small; knows no agent"},
	"agent/services/resolver":       {may: []string{"agent/names", "intent", "internal/durable", "internal/inotify"}, why: "gives a view names; knows no agent"},
	"agent/ingress":                 {may: []string{"agent/api", "agent/ingress/proxy", "agent/names", "consensus/topology", "intent", "workload", "internal/"}, why: "the table and the process of one host; it knows drivers only by their contract"},
	"agent/ingress/proxy":           {why: "serves requests by a table that it is given; knows no agent and no file"},
	"agent/reach":                   {pure: true, why: "who tries which port of whom, and what follows: stepped in virtual time"},
	"agent/api":                     {may: []string{"intent", "intent/expr", "intent/cron", "consensus/topology", "events", "reflexes", "agent/names", "agent/reach"}, why: "what travels between agents and clients, and what of it is refused: no machinery"},
	"agent/mirrors":                 {may: []string{"agent/backups", "consensus/topology", "intent/cron", "workload", "workload/program", "workload/restic", "workload/transfer", "internal/"}, why: "the mirrors and backups that a host makes; it knows no copy, driver or connection"},
	"agent/data":                    {may: []string{"agent/api", "agent/mirrors", "agent/room", "intent", "internal/notify", "internal/pause", "consensus/topology", "workload", "workload/filecopy", "workload/program", "workload/removed", "workload/transfer", "internal/durable"}, why: "the data of copies and its way between hosts: who asks for it, and over what, is not its business"},
	"agent/hostpaths":               {may: []string{"intent", "consensus/topology", "workload", "internal/notify"}, why: "which paths of the host copies may mount; knows no copy and no driver"},
	"agent/secrets":                 {may: []string{"agent/api", "agent/mesh", "consensus", "consensus/topology", "intent", "internal/"}, why: "keys and values of secrets; knows no copy and no driver"},
	"agent/packages":                {may: []string{"intent", "workload/artifact", "workload/image", "internal/pause"}, why: "gets and keeps packages, whoever runs from them and whoever has them"},
	"agent/copies":                  {may: []string{"intent", "consensus/topology", "events", "workload", "workload/appfiles", "workload/image", "workload/bootclock", "workload/netns", "reflexes/senses", "agent/packages", "internal/durable", "internal/notify", "internal/pause", "internal/panics"}, why: "runs copies through the Driver contract, whoever the driver is"},
	"agent/freeze":                  {may: []string{"trust"}, why: "who has frozen the mesh, and who may end that: knows nothing of what is held"},
	"agent/room":                    {may: []string{"internal/durable", "internal/pause"}, why: "whether one disk takes writes; who suffers is not its business"},
	"agent/addresses":               {may: []string{"consensus/topology", "reflexes", "workload/vip"}, why: "keeps addresses under leases: who grants and renews those, and where it is noted, is not its business"},
	"agent/leases":                  {may: []string{"consensus/topology"}, pure: true, why: "leases are stepped in virtual time, on clocks that differ"},

	"agent/upgrade":                      {may: []string{"agent/api", "workload/syspackage", "internal/durable", "internal/pause"}, why: "installs a package on this host, and goes back: knows no rollout"},
	"workload/syspackage":                {may: []string{"workload/artifact"}, why: "reads what a deb or an rpm is, for agents and clients: installs nothing"},
	"workload/syspackage/syspackagetest": {why: "makes such files, for tests"},

	"dashboard/overview": {may: []string{"agent/api", "consensus/topology", "events", "intent", "internal/eventtext", "internal/statustext"}, pure: true, why: "puts the answers of the API into words; knows no screen"},
	"dashboard/watch":    {may: []string{"client", "agent/api", "consensus/topology", "dashboard/overview", "events", "internal/notify", "internal/pause"}, why: "a client of the API: it knows no agent's inside"},
	"dashboard/webui":    {may: []string{"client", "agent/api", "dashboard/overview", "dashboard/watch", "internal/notify"}, why: "draws an overview in a browser"},
	"dashboard/top":      {may: []string{"client", "dashboard/overview", "dashboard/watch"}, why: "draws an overview in a terminal"},

	"client": {may: []string{"agent/api", "consensus/live", "workload/sandbox", "consensus/topology", "consensus/planner", "events", "intent", "reflexes", "workload/appfiles", "workload/artifact", "workload/filecopy", "internal/linediff", "workload/image/", "workload/program", "workload/restic", "workload/signature", "workload/syspackage", "internal/credentials", "internal/failover", "internal/load", "internal/pause", "internal/statustext", "internal/textfile"}, why: "users' programs import it: it links no agent"},

	"cmd/ganglion":                             {may: []string{"agent", "cmd/ganglion/internal/cli", "cmd/ganglion/internal/demo"}, why: "it only wires"},
	"cmd/ganglion/internal/cli":                {may: []string{"client", "cmd/ganglion/internal/", "agent/api", "agent/names", "dashboard/", "consensus/topology", "events", "intent/", "trust", "reflexes", "workload/artifact", "workload/signature", "internal/credentials", "internal/durable", "internal/failover", "internal/linediff", "internal/load", "internal/pause", "internal/statustext", "internal/textfile"}, why: "asks and prints; client does the work"},
	"cmd/ganglion/internal/agentcmd":           {may: []string{"agent", "agent/api", "client", "consensus/topology", "intent", "internal/"}, why: "a shell around agent"},
	"cmd/ganglion/internal/demo/infra":         {may: []string{"intent"}, why: "a live program must stay small"},
	"cmd/ganglion/internal/demo/infra/program": {may: []string{"intent", "cmd/ganglion/internal/demo/infra"}, why: "likewise"},
	"cmd/ganglion/internal/demo":               {may: []string{"cmd/ganglion/internal/demo/infra", "agent/api", "client", "consensus/topology", "events", "intent", "agent/services/forward", "workload/artifact", "workload/netns", "workload/output", "workload/program", "workload/secretfiles", "internal/pause", "internal/statustext", "internal/textfile"}, why: "sees its agents only from outside"},

	"integration/": {may: []string{"internal/tiertest", "internal/waittest", "internal/durable/", "internal/failover", "intent/", "consensus/", "gossip/", "events", "trust", "reflexes/", "workload/", "agent/", "client", "integration/"}, why: "tests may see everything"},
	"examples/":    {may: []string{"intent/"}, why: "what users write"},
}

// impure are imports that a pure package may not have.
var impure = []string{"net", "os", "io/ioutil", "log", "math/rand", "math/rand/v2", "crypto/rand", "os/exec", "net/http"}

// clock are the functions of package time that read or wait for the clock.
var clock = []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick"}

func TestLayering(t *testing.T) {
	for dir, files := range sources(t) {
		r, ok := find(dir)
		if !ok {
			t.Errorf("%s is not in the table of rooms: add it with what it may import", dir)
			continue
		}
		for _, f := range files {
			checkImports(t, dir, r, f)
			if r.pure {
				checkPure(t, dir, f)
			}
		}
	}
}

func checkImports(t *testing.T, dir string, r room, f *ast.File) {
	t.Helper()
	for _, imp := range f.Imports {
		p, _ := strconv.Unquote(imp.Path.Value)
		local, ok := strings.CutPrefix(p, module)
		if !ok || local == dir {
			continue
		}
		if !slices.ContainsFunc(r.may, func(m string) bool { return within(local, m) }) {
			t.Errorf("%s may not import %s: %s", dir, local, r.why)
		}
	}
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

// find returns the rules for dir: its own, or those of the subtree that contains it.
func find(dir string) (room, bool) {
	if r, ok := house[dir]; ok {
		return r, true
	}
	for d := dir; d != "."; d = path.Dir(d) {
		if r, ok := house[d+"/"]; ok {
			return r, true
		}
	}
	return room{}, false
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
			if name := d.Name(); p != "." && (strings.HasPrefix(name, ".") || name == "testdata") {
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
func TestCommandsSpellNoRoute(t *testing.T) {
	for dir, files := range sources(t) {
		if !within(dir, "cmd/") && dir != "dashboard/watch" {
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
