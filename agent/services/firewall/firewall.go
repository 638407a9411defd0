// Package firewall lets the traffic of the copies' network through the host's existing firewalls. It supports firewalld and
// iptables, including the rules of Docker and ufw. Accepting a packet in ganglion's own nftables table is not enough,
// because any other table can still drop it. docs/firewalls.md lists the rules.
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

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
)

// recordFile is created in the agent's data directory before the agent adds firewall rules. Cleanup runs only if the file
// exists. This keeps a test agent on the same machine from deleting the real agent's rules.
const recordFile = "firewall.json"

// syncTimeout bounds one pass over the firewalls, in case iptables or firewalld hangs.
const syncTimeout = time.Minute

// addedEntries is the content of recordFile: the firewalld entries that the agent has added. Its iptables rules are
// recognized by their comment instead.
type addedEntries struct {
	Firewalld []zoneEntry `json:"firewalld,omitempty"`
}

// Host manages the firewalls of this network namespace. Its methods must not be called concurrently.
type Host struct {
	Dir       string // the agent's data directory
	Root      string // root of a file system view in which /etc is writable; empty: the agent's own root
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

// Open adds any missing firewall rules for the given traffic. If the agent is forbidden to add rules, Open removes its
// earlier ones and returns commands for the user to run. It may take seconds.
func (h Host) Open(ctx context.Context, need Need) (Result, error) {
	r := &syncPass{Host: h, need: &need}
	if !h.Forbidden {
		r.allowed = r.need
	}
	err := r.run(ctx)
	return Result{r.changed, r.advice}, err
}

// Remove removes the rules that Open has added, also for an earlier agent.
func (h Host) Remove(ctx context.Context) error {
	r := &syncPass{Host: h}
	if !r.hasRecord() {
		return nil
	}
	return r.run(ctx)
}

// syncPass is one pass that adds or removes the agent's rules in all firewalls.
type syncPass struct {
	Host
	need    *Need // nil: no copy has a network of its own
	allowed *Need // the traffic for which the agent may add rules; nil removes the agent's rules

	added   addedEntries
	changed bool
	advice  []Advice
}

func (r *syncPass) run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	if err := durable.Read(r.recordPath(), 1, &r.added); err != nil && !errors.Is(err, durable.ErrDamaged) {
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
	understood := false // whether the iptables program can read the nftables table "filter"
	if slices.ContainsFunc(chains, isIPTablesChain) {
		understood, err = r.syncIPTables(ctx, variantNFT)
		errs = append(errs, err)
	}
	if hasLegacyTable() {
		_, err = r.syncIPTables(ctx, variantLegacy)
		errs = append(errs, err)
	}
	if err := r.syncFirewalld(ctx, slices.ContainsFunc(chains, isFirewalldChain)); err != nil {
		errs = append(errs, fmt.Errorf("firewalld: %w", err))
	}

	// For blocking chains that the agent cannot change, suggest commands to the user.
	for _, c := range chains {
		switch {
		case r.need == nil:
		case isFirewalldChain(c) && c.Name == "filter_FORWARD_dnat":
			r.advice = append(r.advice, Advice{"StrictForwardPorts of firewalld", []string{
				"sed -i s/^StrictForwardPorts=.*/StrictForwardPorts=no/ /etc/firewalld/firewalld.conf", "firewall-cmd --reload",
			}})
		case builtinChainForHook(c) != "" && !(understood && isIPTablesChain(c)) && blocksCopies(conn, c):
			r.advice = append(r.advice, r.need.nftAdvice(c))
		}
	}

	// Delete recordFile once all of the agent's rules are removed.
	if err := errors.Join(errs...); err != nil || r.allowed != nil {
		return err
	}
	if err := os.Remove(r.recordPath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// syncIPTables updates the agent's rules in one iptables variant, nft or legacy. It reports whether iptables-save could read
// the table.
func (r *syncPass) syncIPTables(ctx context.Context, variant string) (bool, error) {
	t, err := readIPTables(ctx, variant)
	if errors.Is(err, exec.ErrNotFound) || err != nil && errorTextContains(err, "incompatible") { // "incompatible" means that nft wrote the table and iptables cannot read it
		return false, nil
	}
	if err != nil || len(t.policies) == 0 {
		return false, err
	}

	if r.need != nil && r.allowed == nil {
		r.advice = append(r.advice, t.advice(*r.need, t.program)...)
	}
	lines := t.changes(r.allowed)
	if r.allowed != nil && (len(lines) > 0 || t.hasAgentRules()) && !r.hasRecord() {
		err = r.saveRecord()
	}

	if err != nil || len(lines) == 0 {
		return true, err
	}
	r.changed = true
	return true, t.applyLines(ctx, lines)
}

// syncFirewalld updates the agent's entries in firewalld. It contacts the daemon only if firewalld has an nftables table in
// this network namespace, or if entries must be removed. If firewalld uses its iptables backend, syncIPTables adds the rules
// instead.
func (r *syncPass) syncFirewalld(ctx context.Context, hasTable bool) error {
	if !hasTable && (r.allowed != nil || len(r.added.Firewalld) == 0) {
		return nil
	}
	d := dialFirewalld(ctx)
	switch {
	case d != nil:
		defer d.bus.Close()
		return r.syncFirewalldEntries(ctx, d)
	case r.allowed != nil:
		return errors.New("its rules are loaded, but it does not answer on D-Bus")
	}
	return r.removeFromStoppedFirewalld(ctx)
}

func (r *syncPass) recordPath() string { return filepath.Join(r.Dir, recordFile) }

func (r *syncPass) hasRecord() bool {
	_, err := os.Lstat(r.recordPath())
	return err == nil
}

// recordEntry saves a firewalld entry in recordFile. Call it before adding the entry.
func (r *syncPass) recordEntry(e zoneEntry) error {
	if slices.Contains(r.added.Firewalld, e) {
		return nil
	}
	r.added.Firewalld = append(r.added.Firewalld, e)
	return r.saveRecord()
}

func (r *syncPass) saveRecord() error {
	data, err := durable.Marshal(1, r.added)
	if err != nil {
		return err
	}
	return durable.Replace(r.recordPath(), data, 0o600)
}
