//go:build linux

package install

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/docstest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var (
	updateDocs    = flag.Bool("update", false, "rewrite the table of strangers in SECURITY.md")
	onLastRelease = flag.Bool("last-release", false, "let the strangers look at the package of the last release")
)

// look is one row of the table in SECURITY.md. Its check reports anything that differs from finds. The check also has
// a rightful reader find what the stranger must not, so that it cannot pass because there was nothing to find.
type look struct {
	who, at, finds string
	check          func(*exposure)
}

const (
	publicClient  = "a client with a public address"
	privateClient = "a client with a private address"
	localUser     = "a local user"
	otherCopy     = "a copy of another app"
	workerRoot    = "root of a worker"
	limitedToken  = "a token with `--can write`, and `--app` or `--set`"
	logReader     = "the reader of a pipeline's log"
)

// looks are in the order in which they run. The last ones change settings of the mesh.
var looks = []look{
	{logReader, "the output of `plan` and `apply`, for new and changed apps", "no value from `.env` or a variable, and no password of a Compose file", (*exposure).readPipelineLog},
	{localUser, "packages with `.env` and a key, images, files, secrets, volumes, processes and units", "no value", (*exposure).searchAsUser},
	{localUser, "the journal, as a member of `systemd-journal`", "output with the masks of `logs`", (*exposure).readJournal},
	{localUser, "NATS on loopback, and the event stream", "every event, without arguments of `exec`, the path of a webhook or the output of a copy", (*exposure).hearEvents},
	{localUser, "the consumers of a login", "none that it can read from, change or delete; it can use its own", (*exposure).alterConsumers},
	{otherCopy, "the same files, processes and units as a local user", "no value", (*exposure).searchAsCopies},
	{otherCopy + ", with its own network", "the copies of another set, and NATS", "only published ports", (*exposure).connectAsCopy},
	{"a copy", "its own package", "`.env` and the key, but no `.git`", (*exposure).searchOwnPackage},
	{workerRoot, "its disk and processes", "secrets and volumes only of apps that allow workers", (*exposure).searchWorker},
	{limitedToken, "`run.user = \"root\"`", "a refusal", (*exposure).declareRoot},
	{limitedToken, "declarations, output, events, packages and images of other apps", "no value", (*exposure).readAsToken},
	{publicClient, "the TCP ports of all hosts, over IPv4 and IPv6", "the ingress, published ports, and the mesh's own ports; no event at that of NATS", (*exposure).scanHosts},
	{publicClient, "a dynamic port, TCP or UDP", "no answer", (*exposure).callDynamicPorts},
	{publicClient, "the EXPOSE port of an image in HCL", "no answer", (*exposure).callExposedPort},
	{publicClient, "a route with a private name", "status 403", (*exposure).callPrivateName},
	{publicClient, "a published port, through each host", "the app, which sees an address that is not private", (*exposure).callPublishedPort},
	{"a client outside a route's `clients`", "the route, and the dynamic port of its copy", "status 403, and no answer", (*exposure).bypassClients},
	{privateClient + ", also in 100.64.0.0/10", "dynamic ports, and routes with a private name", "the app", (*exposure).callAsPrivateClients},
	{"a machine between the hosts", "the link between own networks", "WireGuard, unless you have accepted a plain link", (*exposure).checkLinkConsent},
	{"a machine outside the mesh", "the port of a plain link", "no way in", (*exposure).sendToLink},
	{"a client in the mesh's `private_ranges`", "dynamic ports, and routes with a private name", "the app", (*exposure).callFromAddedRange},
}

// TestStrangersFindOnlyWhatTheUserHasOpened runs a Compose project and HCL apps with marked values on three hosts
// and a worker, and looks at them as each stranger. It compares the looks with SECURITY.md.
// With -last-release it fails, and lists what that release exposes.
func TestStrangersFindOnlyWhatTheUserHasOpened(t *testing.T) {
	t.Parallel()
	t.Run("table", func(t *testing.T) {
		table := "| who | looks at | and finds |\n|---|---|---|\n"
		for _, l := range looks {
			table += fmt.Sprintf("| %s | %s | %s |\n", l.who, l.at, l.finds)
		}
		docstest.Section(t, "../SECURITY.md", "strangers", table, *updateDocs)
	})

	for _, driver := range []string{"systemd", "process"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			nspawn.Prepare(t, nspawn.Options{})
			deb, begun := packageForStrangers(t), time.Now()
			e := bootExposure(t, driver, driver, func(h *host) { h.installDeb(deb) })
			e.deploy()
			t.Logf("deployed after %v", time.Since(begun).Round(time.Second))
			for _, l := range looks {
				t.Run(l.who+": "+l.at, func(t *testing.T) { l.check(e.in(t)) })
			}
		})
	}
}

func packageForStrangers(t *testing.T) string {
	if !*onLastRelease {
		return build(t, oldVersion, "deb")
	}
	return debOfLastRelease(t)
}

func debOfLastRelease(t *testing.T) string {
	const script = `git archive $0 | tar -xC $1; make -C $1 packages VERSION=v0.6.0 DIST=$2 ARCHS=$3 FORMATS=deb`
	dist := tiertest.Cached(t, "packages-"+string(rig.LastRelease), func(dist string) error {
		return tiertest.Run(repo, "sh", "-ec", script, string(rig.LastRelease), t.TempDir(), dist, runtime.GOARCH)
	})
	return filepath.Join(dist, "ganglion_0.6.0_"+runtime.GOARCH+".deb")
}

// The addresses of the clients. They are all on the switch, which is the hosts' router and has no way out.
const (
	publicV4  = "203.0.113.99" // in the hosts' own subnet
	publicV6  = "2001:db8::99"
	officeV4  = "198.51.100.7" // public, until the mesh is told otherwise
	privateV4 = "192.168.7.7"
	sharedV4  = "100.64.7.7"
	privateV6 = "fd00:7::7"
)

// exposure is a mesh of three hosts and a worker, all with public addresses.
type exposure struct {
	*shop
	driver string
	worker *host

	pipelineLog string
	linkRefused bool // the first apply was refused for want of an encrypted link
	local       *listener
	login       *listener
}

// in returns the mesh for use in a subtest.
func (e *exposure) in(t *testing.T) *exposure {
	sub, hosts := *e, []*host{}
	for _, h := range e.all() {
		hosts = append(hosts, &host{Host: h.Host, t: t, addr: h.addr})
	}
	sub.shop, sub.worker = &shop{T: t, lan: e.lan, hosts: hosts[:3], admin: hosts[0]}, hosts[3]
	return &sub
}

func (e *exposure) all() []*host { return append(slices.Clone(e.hosts), e.worker) }

func (h *host) addrV6() string { return "2001:db8::" + strings.TrimPrefix(h.addr, "203.0.113.") }

func (h *host) installDeb(deb string) {
	h.CopyIn(h.t, deb, "/tmp/ganglion.deb", 0o644)
	h.must("sh", "-ec", "dpkg --force-confold --install /tmp/ganglion.deb </dev/null")
}

// bootExposure makes the mesh. Its only settings are the driver, the public addresses, and the event stream.
func bootExposure(t *testing.T, name, driver string, install func(*host)) *exposure {
	e := &exposure{shop: &shop{T: t, lan: fmt.Sprintf("gt%d-%s", os.Getpid(), name)}, driver: driver}
	e.sh(`ip netns add $0; ip -n $0 link set lo up; ip -n $0 link add br0 up type bridge
		ip -n $0 addr add $1/24 dev br0; ip -n $0 addr add $2/64 dev br0 nodad; ip -n $0 addr add $3/64 dev br0 nodad
		for a in $4 $5 $6; do ip -n $0 addr add $a/32 dev br0; done`, e.lan, publicV4, publicV6, privateV6, officeV4, privateV4, sharedV4)
	t.Cleanup(func() { e.sh("ip netns del $0", e.lan) })

	for i, hostname := range []string{"h1", "h2", "h3", "worker"} {
		h := bootWith(t, nspawn.Options{Disk: "/var/lib/ganglion"}, name+"-"+hostname, fmt.Sprint("203.0.113.", i+1))
		e.sh(`ip -n $0 link add to-$2 up master br0 type veth peer name eth0 netns $1; ip -n $1 link set eth0 up
			ip -n $1 addr add $3/24 dev eth0; ip -n $1 addr add $4/64 dev eth0 nodad
			ip -n $1 route add default via $5; ip -n $1 route add default via $6`, e.lan, h.Netns, hostname, h.addr, h.addrV6(), publicV4, publicV6)
		h.write(configFile, fmt.Sprintf("name = %q\nadvertise = %q\ndriver = %q\nnats_stream = true\n", hostname, h.addr, driver), 0o640)
		install(h)
		e.hosts = append(e.hosts, h)
	}
	e.admin, e.worker, e.hosts = e.hosts[0], e.hosts[3], e.hosts[:3]

	join := strings.Fields(joinCommand.FindString(e.ganglion("init")))
	for _, h := range e.hosts[1:] {
		h.must(join...)
	}
	e.worker.must("ganglion", "join", e.admin.addr, "--token", e.token("--role", "worker"))
	e.admin.hostsAlive(4)
	return e
}

func (e *exposure) token(flags ...string) string {
	return e.admin.must(append([]string{"ganglion", "token", "create"}, flags...)...)
}

// script runs a script of root in /root of the first host, and returns both of its output streams.
func (e *exposure) script(text string) (string, error) {
	out, err := e.admin.Run(e.Context(), "sh", "-ec", "cd /root; exec 2>&1; "+text)
	return string(out), err
}

func (e *exposure) mustScript(text string) string {
	e.Helper()
	out, err := e.script(text)
	if err != nil {
		status, _ := e.admin.try("ganglion", "status")
		e.Fatalf("%v\n%s\n%s", err, out, status)
	}
	return out
}

// checkOut puts the files of testdata/strangers into /root, and adds those that git would not keep.
func (e *exposure) checkOut() {
	if err := os.CopyFS(e.admin.Path("/root"), os.DirFS("testdata/strangers")); err != nil {
		e.Fatal(err)
	}
	e.admin.CopyIn(e.T, images.Variant(e.T, "static", map[string][]byte{"/licence": []byte("marked-image-file")}), "/root/gallery.tar", 0o600)
	e.mustScript(`umask 077; chmod 600 apps/source.conf shop/nginx.conf; mkdir apps/site/.git
		echo TOKEN=marked-package-env >apps/site/.env
		echo marked-package-key >apps/site/tls.key
		echo url = https://ci:marked-package-git@example.com >apps/site/.git/config
		echo 'licence = "marked-variable"' >values
		printf 'DB_PASSWORD=marked-env-password\nSTRIPE_SK=marked-env-value\n' >shop/.env
		echo marked-secret | ganglion secret set password
		echo marked-edge-secret | ganglion secret set edge`)
}

// deploy plans and applies all apps as a pipeline does, and then again with changed values.
func (e *exposure) deploy() {
	e.checkOut()
	e.admin.CopyIn(e.T, images.Archive(e.T, "nginx"), "/root/nginx.tar", 0o600)
	e.mustScript("ganglion image push nginx:1 <nginx.tar")
	e.listen()

	if out, err := e.script("ganglion apply --detach strangers.hcl"); err != nil {
		if e.linkRefused = strings.Contains(out, "plain-link"); !e.linkRefused {
			e.Fatalf("%v\n%s", err, out)
		}
		e.mustScript("ganglion mesh set link=vxlan; ganglion apply --detach strangers.hcl")
	}

	// plan exits with 2 if there are changes.
	const pipeline = `for args in shop "apps --var-file values"; do ganglion plan $args || test $? = 2; ganglion plan -o json $args || test $? = 2; ganglion apply --timeout 5m $args; done`
	e.pipelineLog = e.mustScript(pipeline)
	e.mustScript("sed -i s/marked-/marked-new-/ shop/.env values")
	e.pipelineLog += e.mustScript(pipeline)
	e.admin.ready("program", 1)
	e.admin.ready("container", 1)
	e.provokeEvents()
}

// markPattern matches a marked value, in Go and in grep -E.
const markPattern = `marked-[a-z-]+`

var markExpr = regexp.MustCompile(markPattern)

// findsOnly reports each marked value in a stranger's text, with its surroundings, unless the stranger may see it.
func (e *exposure) findsOnly(where, text string, allowed ...string) {
	e.Helper()
	for _, at := range markExpr.FindAllStringIndex(text, -1) {
		if mark := text[at[0]:at[1]]; !slices.Contains(allowed, mark) {
			allowed = append(allowed, mark)
			line := max(strings.LastIndexByte(text[:at[0]], '\n')+1, at[0]-200)
			e.Errorf("%s shows %s: %q", where, mark, text[line:at[1]])
		}
	}
}

// findsAll checks that a rightful reader's text has all parts.
func (e *exposure) findsAll(where, text string, parts ...string) {
	e.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			e.Errorf("control: %s lacks %q:\n%.3000s", where, part, text)
		}
	}
}

func (e *exposure) readPipelineLog() {
	e.findsAll("the log", e.pipelineLog, "+ app site", "~ app site", "+ app shop-web", "~ app shop-web")
	e.findsAll("the copies' environment", e.mustScript("ganglion exec site -- env; ganglion exec shop-web -- env"),
		"marked-new-variable", "marked-new-env-value", "marked-new-env-password", "marked-compose-password")
	// The address of the webhook is written in the HCL file.
	e.findsOnly("the log", e.pipelineLog, "marked-webhook")
}
