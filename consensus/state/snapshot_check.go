package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// checkInvariants verifies the invariants of a state that has just been built from this snapshot.
func (ss stateSnapshot) checkInvariants(s *State) error {
	if s.hosts.Len() != len(ss.Hosts) || s.apps.Len() != len(ss.Apps) || s.copies.Len() != len(ss.Placements) ||
		s.tokens.Len() != len(ss.Tokens) || s.revoked.Len() != len(ss.Revoked) || s.reflexes.Len() != len(ss.Reflexes) || s.senses.Len() != len(ss.Senses) ||
		s.stagedRules.Len() != len(ss.Stages) || s.keyring.signatures.Len() != len(ss.Signatures) || s.requestIDsByIndex.Len() != len(ss.Requests) {
		return errors.New("two entries have the same name")
	}

	for _, h := range ss.Hosts {
		if err := syntax.CheckName(h.Host.Name); err != nil {
			return fmt.Errorf("host: %w", err)
		}
	}
	for _, r := range ss.Reflexes {
		if err := syntax.CheckName(r.Spec.Name); err != nil {
			return fmt.Errorf("reflex: %w", err)
		}
	}
	for _, x := range ss.Senses {
		if err := syntax.CheckName(x.Spec.Name); err != nil {
			return fmt.Errorf("sense: %w", err)
		}
	}

	for _, a := range ss.Apps {
		if err := syntax.CheckName(a.Spec.Name); err != nil {
			return fmt.Errorf("app: %w", err)
		}
		if _, ok := a.Versions[a.Version]; !ok {
			return fmt.Errorf("app %s: its version %q is missing", a.Spec.Name, a.Version)
		}
		for version := range a.Signed { // order does not matter
			if _, ok := a.Versions[version]; !ok {
				return fmt.Errorf("app %s: its signed version %q is missing", a.Spec.Name, version)
			}
		}
		if !slices.IsSorted(a.StoppedCopies) {
			return fmt.Errorf("app %s: its stopped copies are not in order", a.Spec.Name)
		}
		if err := a.checkHomes(); err != nil {
			return fmt.Errorf("app %s: %w", a.Spec.Name, err)
		}
	}

	for _, p := range ss.Placements {
		if err := checkStoredPlacement(s, p); err != nil {
			return fmt.Errorf("copy %s: %w", p.Key(), err)
		}
	}

	if p := s.keyring.policy; !slices.IsSortedFunc(p.Keys, func(a, b SigningKey) int { return cmp.Compare(a.Name, b.Name) }) || p.Required && len(p.Keys) == 0 {
		return errors.New("the policy on signatures is invalid")
	}
	if why := s.rebalance.whyInvalid(); why != "" || len(s.rebalanceMoves) > MaxRebalanceMoves || !slices.IsSorted(s.rebalanceMoves) {
		return fmt.Errorf("setting rebalance: %s", cmp.Or(why, "the spent budget is out of bounds"))
	}
	for i, l := range s.budgetGrants {
		if l.ID == 0 || l.Tokens < 1 || l.Tokens > MaxHosts || l.Used < 0 || l.Used > l.Tokens || i > 0 && l.ID <= s.budgetGrants[i-1].ID {
			return fmt.Errorf("loan %d is invalid", l.ID)
		}
	}

	return errors.Join(ss.checkLeases(s), ss.checkOrphans(s), ss.checkTransfers(s), checkStages(s), ss.checkServices(s), ss.checkNetwork(s),
		ss.checkSecrets(s), ss.checkBackupTargets(s), ss.checkCertificates(s), ss.Images.validateNamedImages(), ss.Maintenance.check())
}

func checkStoredPlacement(s *State, p Placement) error {
	app, ok := s.apps.Get([]byte(p.App))
	if !ok {
		return errors.New("its app is missing")
	}
	if _, ok := s.hosts.Get([]byte(p.Host)); !ok {
		return fmt.Errorf("its host %q is missing", p.Host)
	}
	if _, ok := app.Versions[p.Version]; !ok {
		return fmt.Errorf("its version %q is not one of %v", p.Version, slices.Sorted(maps.Keys(app.Versions)))
	}
	if p.N < 0 || p.N >= intent.MaxCopies {
		return errors.New("its number is out of bounds")
	}
	if r := checkReplacement(p); r != nil {
		return r
	}
	return nil
}

// checkLeases verifies the invariants of leases.
func (ss stateSnapshot) checkLeases(s *State) error {
	if s.leases.Len() != len(ss.Leases) {
		return errors.New("an app has two leases")
	}
	for _, l := range ss.Leases {
		if l.Token == 0 || l.Renewed < l.Token || l.Host == "" {
			return fmt.Errorf("lease of %s: token %d, renewed at %d on %q is invalid", l.App, l.Token, l.Renewed, l.Host)
		}
		if err := l.Timers.Check(); err != nil {
			return fmt.Errorf("lease of %s: %w", l.App, err)
		}
	}
	return nil
}

// checkOrphans validates the snapshot's records of copies that were unassigned from a host but may still be running there.
func (ss stateSnapshot) checkOrphans(s *State) error {
	if s.orphans.tree.Len() != len(ss.Orphans) || len(ss.Orphans) > MaxOrphans {
		return errors.New("orphans are duplicated or too many")
	}
	for _, m := range ss.Orphans {
		if _, ok := s.hosts.Get([]byte(m.Host)); !ok {
			return fmt.Errorf("orphan of copy %s: its host %q is missing", m.Key(), m.Host)
		}
		if p, ok := s.copies.Get(copyKey(m.Key())); ok && p.Host == m.Host {
			return fmt.Errorf("orphan of copy %s: it is placed on %s", m.Key(), m.Host)
		}
		if m.App == "" || m.N < 0 || m.N >= intent.MaxCopies || m.Index == 0 || m.Index > s.revision {
			return fmt.Errorf("orphan of copy %s is invalid", m.Key())
		}
	}
	return nil
}

// checkTransfers verifies the invariants of transfers.
func (ss stateSnapshot) checkTransfers(s *State) error {
	if s.transfers.Len() != len(ss.Transfers) {
		return errors.New("a copy has two transfers")
	}
	for _, x := range ss.Transfers {
		p, ok := s.copies.Get(copyKey(x.Key()))
		if ok = ok && p.Host == x.From || s.isMoveValid(x); x.RestoresSavedData() {
			ok = s.isRecoveryValid(x)
		}
		if _, known := s.hosts.Get([]byte(x.To)); !ok || !known || x.ID == 0 || x.ID > s.revision {
			return fmt.Errorf("transfer of copy %s is invalid", x.Key())
		}
	}
	return nil
}

// checkStages validates the progress records of the reflex rules that are being rolled out in stages.
func checkStages(s *State) error {
	for _, st := range s.RuleRollouts() {
		if _, ok := s.reflexByKey(st.Rule); !ok || st.Begun == 0 || st.Step < st.Begun || !slices.IsSorted(st.Hosts) {
			return fmt.Errorf("stage of reflex %s is invalid", st.Rule)
		}
	}
	return nil
}

// checkServices validates the snapshot's service IPs. They must fit into service_range, and be numbered 1, 2, 3 and so on
// without gaps or duplicates.
func (ss stateSnapshot) checkServices(s *State) error {
	prefix, err := ParseServiceRange(cmp.Or(ss.ServiceRange, DefaultServiceRange))
	if err != nil || prefix != s.Services().Range() || s.services.Len() != len(ss.Services) || len(ss.Services) > serviceAddressCount(prefix) {
		return errors.New("the service range is invalid, or its services are duplicated or too many")
	}
	taken := make([]bool, len(ss.Services)+1)
	for _, x := range ss.Services {
		if x.Slot < 1 || x.Slot >= len(taken) || taken[x.Slot] {
			return fmt.Errorf("service of app %s: its slot %d is invalid", x.App, x.Slot)
		}
		taken[x.Slot] = true
	}
	return nil
}
