// Package firewall opens the firewalls of other programs for copies that have a network of their
// own: iptables, with Docker and ufw, and firewalld. An accept in the table "ganglion" would not
// help, because each table may drop a packet. docs/firewalls.md lists the rules.
package firewall

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/nftables"

	"github.com/ganglion-mesh/ganglion/internal/durable"
)

// recordFile exists while a firewall may hold rules of this data directory's agent. Only that
// agent removes them, so a mesh for play beside it cannot.
const recordFile = "firewall.json"

// roundTimeout ends the wait for a program or a firewalld that hangs.
const roundTimeout = time.Minute

// record is the content of recordFile. Rules of iptables carry a mark instead.
type record struct {
	Firewalld []entry `json:"firewalld,omitempty"`
}

// Host has the firewalls of this network namespace. One call of its methods may run at a time.
type Host struct {
	Dir       string // the agent's data directory
	Root      string // a view of the file system in which /etc is writable; empty: the agent's own
	Forbidden bool   // the agent may add no rules
}

// Advice names a firewall that blocks copies, and the commands that open it.
type Advice struct {
	Firewall string
	Commands []string
}

// Result is the outcome of Open.
type Result struct {
	Changed bool
	Advice  []Advice
}

// Open makes the firewalls pass what a host needs, and changes nothing if they do. If that is
// forbidden, it removes the agent's rules. It may take seconds.
func (h Host) Open(ctx context.Context, need Need) (Result, error) {
	r := &round{Host: h, need: &need}
	if !h.Forbidden {
		r.allowed = r.need
	}
	err := r.run(ctx)
	return Result{r.changed, r.advice}, err
}

// Remove removes the rules that Open has added, also for an earlier agent.
func (h Host) Remove(ctx context.Context) error {
	r := &round{Host: h}
	if !r.recorded() {
		return nil
	}
	return r.run(ctx)
}

// round is one pass over all firewalls.
type round struct {
	Host
	need    *Need // nil: no copy has a network of its own
	allowed *Need // nil: the agent's rules must go

	added   record
	changed bool
	advice  []Advice
}

func (r *round) run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	if err := durable.Read(r.path(), 1, &r.added); err != nil && !errors.Is(err, durable.ErrDamaged) {
		return err
	}
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	chains, err := conn.ListChains()
	if err != nil {
		return fmt.Errorf("list chains of nftables: %w", err)
	}
	var errs []error
	understood := false // iptables can read its table in nftables
	if slices.ContainsFunc(chains, ofIPTables) {
		understood, err = r.iptables(ctx, variantNFT)
		errs = append(errs, err)
	}
	if hasLegacy() {
		_, err = r.iptables(ctx, variantLegacy)
		errs = append(errs, err)
	}
	if err := r.firewalld(ctx, slices.ContainsFunc(chains, ofFirewalld)); err != nil {
		errs = append(errs, fmt.Errorf("firewalld: %w", err))
	}
	for _, c := range chains {
		switch {
		case r.need == nil:
		case ofFirewalld(c) && c.Name == "filter_FORWARD_dnat":
			r.advice = append(r.advice, Advice{"StrictForwardPorts of firewalld", []string{
				"sed -i s/^StrictForwardPorts=.*/StrictForwardPorts=no/ /etc/firewalld/firewalld.conf", "firewall-cmd --reload",
			}})
		case hookOf(c) != "" && !(understood && ofIPTables(c)) && blocks(conn, c):
			r.advice = append(r.advice, r.need.nftAdvice(c))
		}
	}
	if err := errors.Join(errs...); err != nil || r.allowed != nil {
		return err
	}
	if err := os.Remove(r.path()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// iptables changes one variant, and reports whether its program could read the table.
func (r *round) iptables(ctx context.Context, variant string) (bool, error) {
	t, err := readIPTables(ctx, variant)
	if errors.Is(err, exec.ErrNotFound) || err != nil && containsCode(err, "incompatible") { // nft wrote the table
		return false, nil
	}
	if err != nil || len(t.policies) == 0 {
		return false, err
	}
	if r.need != nil && r.allowed == nil {
		r.advice = append(r.advice, t.advice(*r.need, t.program)...)
	}
	lines := t.changes(r.allowed)
	if r.allowed != nil && (len(lines) > 0 || t.marked()) && !r.recorded() {
		err = r.save()
	}
	if err != nil || len(lines) == 0 {
		return true, err
	}
	r.changed = true
	return true, t.change(ctx, lines)
}

// firewalld asks the daemon only if its table is in this network namespace, or if it has entries
// of the agent. With its backend iptables, the rules of iptables open it.
func (r *round) firewalld(ctx context.Context, hasTable bool) error {
	if !hasTable && (r.allowed != nil || len(r.added.Firewalld) == 0) {
		return nil
	}
	d := dialFirewalld(ctx)
	switch {
	case d != nil:
		defer d.bus.Close()
		return r.openFirewalld(ctx, d)
	case r.allowed != nil:
		return errors.New("its rules are loaded, but it does not answer on D-Bus")
	}
	return r.closeStopped(ctx)
}

func (r *round) path() string { return filepath.Join(r.Dir, recordFile) }

func (r *round) recorded() bool {
	_, err := os.Lstat(r.path())
	return err == nil
}

// record notes an entry before it is added.
func (r *round) record(e entry) error {
	if slices.Contains(r.added.Firewalld, e) {
		return nil
	}
	r.added.Firewalld = append(r.added.Firewalld, e)
	return r.save()
}

func (r *round) save() error {
	data, err := durable.Marshal(1, r.added)
	if err != nil {
		return err
	}
	return durable.Replace(r.path(), data, 0o600)
}
