//go:build linux

package install

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/images"
	"github.com/ganglion-mesh/ganglion/integration/nspawn"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

type enduranceStep struct {
	name string
	do   func() error
}

func (e *endurance) steps() []enduranceStep {
	return []enduranceStep{
		{"new package", e.scripted(`echo $ROUND >$SHOP/app/release; ganglion apply $SHOP`)},
		{"bad package", e.scripted(`sed -i "/^else:/a\    sys.exit('bad $ROUND')" $SHOP/app/shop.py
			ganglion apply $SHOP >applied 2>&1 && status=0 || status=$?
			sed -i "/sys.exit('bad/d" $SHOP/app/shop.py
			cat applied; test $status = 1; grep -q "bad $ROUND" applied`)},
		{"new image", e.newImage},
		{"new names", e.scripted(`name=guest$ROUND
			sed s/NAME/$name/g guest/guest.hcl.in >guest/guest.hcl
			head -c 1M /dev/urandom >guest/package/ballast
			ganglion secret generate $name
			ganglion apply guest --set set$ROUND
			ganglion delete set$ROUND --yes
			ganglion secret delete $name --yes`)},
		{"scale", e.scripted("ganglion scale web 5 --timeout 5m; ganglion scale web 3 --timeout 5m")},
		{"new secret", e.scripted("ganglion secret generate db-password --replace")},
		{"host block", e.scripted(`printf 'host "%s" {\nlabels = { round = "%s" }\nhost_paths = ["/srv/%s"]\n}\n' ` + e.hosts[2].Name + ` $ROUND $ROUND >last.hcl
			ganglion apply last.hcl --set last --timeout 5m`)},
		{"move", e.moveOn},
		{"backup", e.backUp},
		{"clients", e.clients},
		{"killed copies", e.killCopies},
		{"cut", e.cutOne},
		[]enduranceStep{{"agent restart", e.restartAgent}, {"power cut", e.cutPower}}[e.round%2],
	}
}

// manyWrites fills the bounded stores early in the run: the remembered requests, the Raft log, and the
// blocks of the stream, which NATS holds in memory. Deploys alone would take days, and look like a leak.
func (e *endurance) manyWrites() error {
	c := client.New(client.Config{Addr: "unix:" + e.admin.Path(client.DefaultSocket)})
	defer c.Close()
	errs := make([]error, 8)
	var writers sync.WaitGroup
	for w := range errs {
		writers.Go(func() {
			for i := 0; i < 200 && errs[w] == nil; i++ {
				name := fmt.Sprint("busy", w)
				_, err := c.SetSecret(e.Context(), name, api.SetSecretRequest{Generate: true})
				errs[w] = errors.Join(err, c.DeleteSecret(e.Context(), name)) // a replaced value would stay for a week
			}
		})
	}
	writers.Wait()
	return errors.Join(errs...)
}

func (e *endurance) newImage() error {
	image := images.Variant(e.T, "static", map[string][]byte{"/version": fmt.Append(nil, e.round)})
	e.admin.CopyIn(e.T, image, enduranceDir+"/site.tar", 0o644)
	return e.script(`ganglion image push site:latest <site.tar
		echo $ROUND >site/page.txt
		ganglion apply site/compose.yaml --yes`)
}

func (e *endurance) backUp() error {
	verb := []string{"now db", "mesh", "check"}[e.round%3]
	err := e.script("ganglion backup " + verb)
	if verb == "check" && err != nil && strings.Contains(err.Error(), e.hosts[2].Name+" has held a lock") {
		e.Logf("a power cut during a backup has left a lock for 30 minutes: %v", err)
		return nil
	}
	return err
}

// moveOn moves the database to the next host.
func (e *endurance) moveOn() error {
	home, err := e.hostOf("db")
	if err != nil {
		return err
	}
	return e.script("ganglion move db --yes " + e.hosts[(slices.Index(e.hosts, home)+1)%len(e.hosts)].Name)
}

func (e *endurance) hostOf(app string) (*host, error) {
	st, err := e.admin.status(app)
	if len(st.Copies) == 0 || st.Copies[0].Host == "" {
		return nil, errors.Join(fmt.Errorf("%s has no host", app), err)
	}
	return e.named(st.Copies[0].Host), nil
}

func (e *endurance) killCopies() error {
	var errs []error
	for _, app := range []string{"chatty", "web", "db", "single", "site-back"} {
		errs = append(errs, e.killCopy(app))
	}
	return errors.Join(errs...)
}

// killCopy returns when the mesh has noticed the end.
func (e *endurance) killCopy(app string) error {
	st, err := e.admin.status(app)
	running := slices.DeleteFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Pid == 0 })
	if len(running) == 0 {
		return errors.Join(fmt.Errorf("no copy of %s runs", app), err)
	}
	victim := running[e.round%len(running)]
	if _, err := e.named(victim.Host).try("kill", "-KILL", fmt.Sprint(victim.Pid)); err != nil {
		return err
	}
	return e.eventually(func() error {
		st, err := e.admin.status(app)
		if slices.ContainsFunc(st.Copies, func(c topology.CopyStatus) bool { return c.Host == victim.Host && c.Pid == victim.Pid }) {
			return fmt.Errorf("%s still has the killed process %d", app, victim.Pid)
		}
		return err
	})
}

func (e *endurance) named(name string) *host {
	return e.hosts[slices.IndexFunc(e.hosts, func(h *host) bool { return h.Name == name })]
}

// cutOne cuts the first host off only in the warm-up. Later it has one long term, so that a leak
// in the leader's state adds up.
func (e *endurance) cutOne() error {
	victims := e.hosts
	if time.Since(e.begun) > *enduranceTrial/4 {
		victims = victims[1:]
	}
	e.cut(victims[e.random.IntN(len(victims))], time.Duration(15+e.random.IntN(30))*time.Second)
	return nil
}

// cut takes a host off the switch. Its link stays up.
func (e *endurance) cut(h *host, length time.Duration) {
	e.Logf("%s is cut off for %v", h.Name, length)
	e.sh("ip -n $0 link set to$1 nomaster", e.lan, h.addr)
	sleep.For(e.Context(), length)
	e.sh("ip -n $0 link set to$1 master br0", e.lan, h.addr)
}

func (e *endurance) restartAgent() error {
	_, err := e.scriptOn(e.hosts[2], "systemctl restart ganglion")
	return err
}

func (e *endurance) cutPower() error {
	h := e.hosts[2]
	nspawn.CutPower(e, h.Host)
	e.unplug(h)
	e.powerOn(h)
	return nil
}

// electFirst cuts other leaders off until the first host leads.
func (e *endurance) electFirst() error {
	return e.eventually(func() error {
		var mesh api.Mesh
		if err := errors.Join(e.settled(), e.admin.decode(&mesh, "mesh")); err != nil || mesh.Leader == e.admin.Name {
			return err
		}
		if mesh.Leader != "" {
			e.cut(e.named(mesh.Leader), 8*time.Second)
		}
		return fmt.Errorf("the leader is %q", mesh.Leader)
	})
}

// decode reads the JSON of a command.
func (h *host) decode(into any, command string) error {
	out, err := h.try("ganglion", command, "-o", "json")
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), into)
}

// settled checks that each host has a leader and serves the shop, and that the lasting apps are ready.
func (e *endurance) settled() error {
	for _, h := range e.hosts {
		if err := errors.Join(e.scrape(h), visit{method: http.MethodGet}.send(e.Context(), e.browser(h.addr, false)).err); err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
	}

	var hosts []api.Host
	var apps []topology.AppStatus
	if err := errors.Join(e.admin.decode(&hosts, "hosts"), e.admin.decode(&apps, "status")); err != nil {
		return err
	}

	for _, h := range hosts {
		if h.Status != "alive" {
			return fmt.Errorf("%s is %s", h.Name, h.Status)
		}
	}

	for app, copies := range map[string]int{"db": 1, "web": 3, "chatty": 3, "single": 1, "site-front": 1, "site-back": 1} {
		if !slices.ContainsFunc(apps, func(st topology.AppStatus) bool {
			return st.App == app && st.Ready == copies && len(st.Copies) == copies
		}) {
			return fmt.Errorf("%s does not have %d copies, all ready", app, copies)
		}
	}
	return nil
}
