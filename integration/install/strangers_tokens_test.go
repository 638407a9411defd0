//go:build linux

package install

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// operator is a user of the third host who has logged in with a token.
type operator struct {
	*exposure
	user string
}

func (e *exposure) logIn(user string, flags ...string) operator {
	e.Helper()
	o := operator{e, user}
	e.hosts[2].must("sh", "-ec", "useradd --create-home $0; chmod 700 /home/$0", user)
	if out, err := o.run("ganglion login " + e.admin.addr + " --token " + e.token(append([]string{"--role", "operator"}, flags...)...)); err != nil {
		e.Fatalf("%v\n%s", err, out)
	}
	return o
}

func (o operator) run(script string) (string, error) {
	out, err := o.hosts[2].Run(o.Context(), "runuser", "-l", o.user, "-c", "export GANGLION_ADDR=https://"+o.admin.addr+":7947; exec 2>&1; "+script)
	return strings.TrimSpace(string(out)), err
}

// tlsConfig has the files of the login.
func (o operator) tlsConfig() *tls.Config {
	dir := o.hosts[2].Path("/home/" + o.user + "/.config/ganglion")
	cert, err := tls.LoadX509KeyPair(dir+"/cert.pem", dir+"/key.pem")
	if err != nil {
		o.Fatal(err)
	}
	ca, err := os.ReadFile(dir + "/ca.pem")
	if err != nil {
		o.Fatal(err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	return config
}

const toolApp = `app %q {
  place { hosts = ["h1"] }
  run {
    command = ["sleep", "86400"]
    %s
  }
  update { healthy_for = "200ms" }
}
`

func (e *exposure) declareRoot() {
	for _, limit := range []struct{ flag, app, applyFlags string }{{"--app", "tool", ""}, {"--set", "team", "--set team"}} {
		o := e.logIn(limit.app, "--can", "write", limit.flag, limit.app)
		userOf := func(field string) (string, error) {
			e.hosts[2].write("/home/"+o.user+"/app.hcl", fmt.Sprintf(toolApp, limit.app, field), 0o644)
			if out, err := o.run("ganglion apply app.hcl " + limit.applyFlags); err != nil {
				return out, err
			}
			return o.run("ganglion exec " + limit.app + " -- id -u")
		}

		if uid, err := userOf(""); err != nil || uid == "0" {
			e.Errorf("control: a token with %s deploys no unprivileged app: %s: %v", limit.flag, uid, err)
		}
		if out, err := userOf(`user = "root"`); err == nil {
			e.Errorf("a token with %s runs a command as user %s", limit.flag, out)
		} else {
			e.findsAll("the refusal", out, "run.user")
		}
	}
}

var digestExpr = regexp.MustCompile(`[0-9a-f]{64}`)

// readAll returns what an operator gets from the commands that read, and the marked values of each package whose
// digest these commands print, or that is in known.
func (o operator) readAll(known string) (printed, downloaded string) {
	printed, _ = o.run(`for c in hosts show status "events --since 1h" "artifact list" "image list" "show site" "history site" "why crash"; do ganglion $c -o json; done
		ganglion logs crash; ganglion exec site -- env`)

	client := &http.Client{Transport: &http.Transport{
		TLSClientConfig: o.tlsConfig(), ForceAttemptHTTP2: true,
		DialContext: func(_ context.Context, network, _ string) (net.Conn, error) {
			return o.from(publicV4).Dial(network, o.admin.addr+":7947")
		},
	}}
	defer client.CloseIdleConnections()

	digests := digestExpr.FindAllString(printed+known, -1)
	slices.Sort(digests)
	for _, digest := range slices.Compact(digests) {
		resp, err := client.Get("https://h1/v1/artifacts/sha256:" + digest)
		if err != nil {
			o.Fatal(err)
		}
		// The large packages are Debian's layers.
		if content, done, err := artifact.Decompress(bufio.NewReader(resp.Body)); err == nil {
			start, _ := io.ReadAll(io.LimitReader(content, 1<<20))
			downloaded += digest + " has " + strings.Join(markExpr.FindAllString(string(start), -1), " ") + "\n"
			done()
		}
		resp.Body.Close()
	}
	return printed, downloaded
}

func (e *exposure) readAsToken() {
	known, downloaded := e.logIn("owner", "--can", "write").readAll("")
	e.findsAll("the commands of a token for the mesh", known, "marked-new-variable", "marked-exec", "marked-last-line", "marked-secret")
	e.findsAll("the downloads of a token for the mesh", downloaded, "marked-package-env", "marked-app-file")

	for _, flag := range []string{"app", "set"} {
		// A digest is no secret: a program of the token sees some in the paths of its host's processes.
		printed, downloaded := e.logIn("other"+flag, "--can", "write", "--"+flag, "other").readAll(known)
		e.findsAll("the commands of a token with --"+flag, printed, e.worker.addr)
		e.findsOnly("a command of a token with --"+flag, printed)
		e.findsOnly("a download of a token with --"+flag, downloaded)
	}
}
