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

// stateFile is created in the agent's data directory before the agent adds firewall rules. Cleanup runs only if the file
// exists. This keeps a test agent on the same machine from deleting the real agent's rules.
const stateFile = "firewall.json"

// syncTimeout bounds one pass over the firewalls, in case iptables or firewalld hangs.
const syncTimeout = time.Minute

// addedEntries is the content of stateFile: the firewalld entries that the agent has added. Its iptables rules are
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

// Result is the outcome of AllowTraffic.
type Result struct {
	Changed bool
	Advice  []Advice
}

// AllowTraffic adds any missing firewall rules for the given traffic. If the agent is forbidden to add rules, AllowTraffic removes its
// earlier ones and returns commands for the user to run. It may take seconds.
func (h Host) AllowTraffic(ctx context.Context, traffic RequiredTraffic) (Result, error) {
	r := &syncPass{Host: h, need: &traffic}
	if !h.Forbidden {
		r.allowed = r.need
	}
	err := r.run(ctx)
	return Result{r.changed, r.advice}, err
}

// RemoveAgentRules removes the rules that AllowTraffic has added, also for an earlier agent.
func (h Host) RemoveAgentRules(ctx context.Context) error {
	r := &syncPass{Host: h}
	if !r.stateFileExists() {
		return nil
	}
	return r.run(ctx)
}

// syncPass is one pass that adds or removes the agent's rules in all firewalls.
type syncPass struct {
	Host
	need    *RequiredTraffic // nil: no copy has a network of its own
	allowed *RequiredTraffic // the traffic for which the agent may add rules; nil removes the agent's rules

	added   addedEntries
	changed bool
	advice  []Advice
}

func (p *syncPass) run(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	if err := durable.Read(p.stateFilePath(), 1, &p.added); err != nil && !errors.Is(err, durable.ErrDamaged) {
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
		understood, err = p.syncIPTables(ctx, variantNFT)
		errs = append(errs, err)
	}
	if hasLegacyTable() {
		_, err = p.syncIPTables(ctx, variantLegacy)
		errs = append(errs, err)
	}
	if err := p.syncFirewalld(ctx, slices.ContainsFunc(chains, isFirewalldChain)); err != nil {
		errs = append(errs, fmt.Errorf("firewalld: %w", err))
	}

	// For blocking chains that the agent cannot change, suggest commands to the user.
	for _, c := range chains {
		switch {
		case p.need == nil:
		case isFirewalldChain(c) && c.Name == "filter_FORWARD_dnat":
			p.advice = append(p.advice, Advice{"StrictForwardPorts of firewalld", []string{
				"sed -i s/^StrictForwardPorts=.*/StrictForwardPorts=no/ /etc/firewalld/firewalld.conf", "firewall-cmd --reload",
			}})
		case builtinChainForHook(c) != "" && !(understood && isIPTablesChain(c)) && blocksCopies(conn, c):
			p.advice = append(p.advice, p.need.nftAdvice(c))
		}
	}

	// Delete stateFile once all of the agent's rules are removed.
	if err := errors.Join(errs...); err != nil || p.allowed != nil {
		return err
	}
	if err := os.Remove(p.stateFilePath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// syncIPTables updates the agent's rules in one iptables variant, nft or legacy. It reports whether iptables-save could read
// the table.
func (p *syncPass) syncIPTables(ctx context.Context, variant string) (bool, error) {
	t, err := readIPTables(ctx, variant)
	// "incompatible" means that nft wrote the table and iptables cannot read it
	if errors.Is(err, exec.ErrNotFound) || err != nil && errorTextContains(err, "incompatible") {
		return false, nil
	}
	if err != nil || len(t.policies) == 0 {
		return false, err
	}

	if p.need != nil && p.allowed == nil {
		p.advice = append(p.advice, t.advice(*p.need, t.program)...)
	}
	lines := t.changes(p.allowed)
	if p.allowed != nil && (len(lines) > 0 || t.hasAgentRules()) && !p.stateFileExists() {
		err = p.saveStateFile()
	}

	if err != nil || len(lines) == 0 {
		return true, err
	}
	p.changed = true
	return true, t.applyLines(ctx, lines)
}

// syncFirewalld updates the agent's entries in firewalld. It contacts the daemon only if firewalld has an nftables table in
// this network namespace, or if entries must be removed. If firewalld uses its iptables backend, syncIPTables adds the rules
// instead.
func (p *syncPass) syncFirewalld(ctx context.Context, hasTable bool) error {
	if !hasTable && (p.allowed != nil || len(p.added.Firewalld) == 0) {
		return nil
	}
	d := dialFirewalld(ctx)
	switch {
	case d != nil:
		defer d.bus.Close()
		return p.syncFirewalldEntries(ctx, d)
	case p.allowed != nil:
		return errors.New("its rules are loaded, but it does not answer on D-Bus")
	}
	return p.removeFromStoppedFirewalld(ctx)
}

func (p *syncPass) stateFilePath() string { return filepath.Join(p.Dir, stateFile) }

func (p *syncPass) stateFileExists() bool {
	_, err := os.Lstat(p.stateFilePath())
	return err == nil
}

// recordEntry saves a firewalld entry in stateFile. Call it before adding the entry.
func (p *syncPass) recordEntry(e zoneEntry) error {
	if slices.Contains(p.added.Firewalld, e) {
		return nil
	}
	p.added.Firewalld = append(p.added.Firewalld, e)
	return p.saveStateFile()
}

func (p *syncPass) saveStateFile() error {
	data, err := durable.Marshal(1, p.added)
	if err != nil {
		return err
	}
	return durable.Replace(p.stateFilePath(), data, 0o600)
}
