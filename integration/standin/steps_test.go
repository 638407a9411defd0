//go:build linux

package standin_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// This file has the user's part of a deployment. Each step beyond apply is recorded in d.steps.

var (
	wantedLabel   = regexp.MustCompile(`node\.labels\.(\S+?)\s*==\s*(\S+)`)
	hostPathsLine = regexp.MustCompile(`apply host "h1" (\{ host_paths = \[.*?"\] \})`)
)

// start makes a mesh whose hosts have the labels that the project asks for.
func (d *deployment) start() {
	r := rig.New(d.t, *hostCount+1)
	d.rig, d.hosts, d.lan = r, r.Hosts[:*hostCount], r.Hosts[*hostCount]
	var labels []string
	for _, s := range d.services() {
		if s.Deploy == nil {
			continue
		}
		for _, constraint := range s.Deploy.Placement.Constraints {
			if m := wantedLabel.FindStringSubmatch(constraint); m != nil {
				labels, d.steps["labels"] = append(labels, m[1]+"="+m[2]), true
			}
		}
	}
	for i, h := range d.hosts {
		h.Flags = append(h.Flags, "--labels", strings.Join(labels, ","))
		if h.StartAgent(); i == 0 {
			h.Must("init", "--name", "test")
			rig.AllowPlainLink(h.Must)
		} else {
			h.Must("join", d.hosts[0].Addr, "--token", r.Token())
		}
	}
	r.AwaitHosts(len(d.hosts))
}

func (d *deployment) apply() (string, error) {
	return d.ganglion(nil, "apply", "--timeout", "5m", ".")
}

// applyAsAdvised follows a refusal that names host_paths, once. The first line has to be complete.
func (d *deployment) applyAsAdvised() error {
	_, err := d.apply()
	line := hostPathsLine.FindStringSubmatch(fmt.Sprint(err))
	if line == nil {
		return err
	}
	d.steps["host_paths"] = true
	for _, name := range d.missing {
		d.makeStandIn(name)
		d.steps["missing paths"] = true
	}
	if _, err := d.ganglion(nil, "apply", d.hosts[0].File("hosts.hcl", `host "*" `+line[1])); err != nil {
		return err
	}
	_, err = d.apply()
	return err
}

// applyAgain checks that a second apply changes and restarts nothing.
func (d *deployment) applyAgain() {
	copies := func() map[string]string {
		d.readApps()
		all := map[string]string{}
		for _, app := range d.apps {
			for _, c := range app.Copies {
				all[c.ID] = fmt.Sprint(c.Host, " ", c.Version, " ", c.Pid)
			}
		}
		return all
	}
	before := copies()
	out, err := d.apply()
	if d.must(err); !strings.Contains(out, "nothing to change") {
		d.must(errors.New("the second apply changes the project: " + out))
	}
	if after := copies(); !maps.Equal(before, after) {
		d.must(fmt.Errorf("after the second apply the copies are %v, and were %v", after, before))
	}
}

// checkHosts checks that the services with data are on one host, unless the project places them.
func (d *deployment) checkHosts() {
	hosts := map[string][]string{}
	for _, s := range d.services() {
		if s.Deploy != nil && (s.Deploy.Mode == "global" || len(s.Deploy.Placement.Constraints) > 0) {
			return
		}
		if app := d.apps[s.Name]; len(app.Data) == 1 {
			hosts[app.Data[0].Host] = append(hosts[app.Data[0].Host], s.Name)
		}
	}
	if len(hosts) > 1 {
		d.must(fmt.Errorf("the data is on several hosts: %v", hosts))
	}
}

// lackedDevice returns a device of the project that this machine lacks, or "".
func (d *deployment) lackedDevice() string {
	for _, s := range d.services() {
		for _, device := range s.Devices {
			if _, err := os.Stat(device.Source); err != nil {
				return device.Source
			}
		}
	}
	return ""
}

// passed returns the outcome of a project that runs.
func (d *deployment) passed() string {
	if len(d.steps) > 0 {
		return fmt.Sprintf("prepared: %d services, after %s", len(d.services()), strings.Join(slices.Sorted(maps.Keys(d.steps)), ", "))
	}
	return fmt.Sprintf("passed: %d services", len(d.services()))
}
