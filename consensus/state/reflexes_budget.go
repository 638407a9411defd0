package state

import (
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The action budget (S7) is a mesh-wide rate limit on automatic actions such as drains and evictions. Each action costs one
// token. A host asks the leader for tokens before it acts, and the leader commits the grant to the Raft log. Grants expire.
// A token can be granted again one BudgetWindow after the last moment at which it could have been spent. A network partition
// can therefore waste tokens, but cannot break the limit.
const (
	BudgetWindow = 10 * time.Minute
	// BudgetTokenLifetime is how long granted tokens stay valid. The host counts this time on its uptime clock, starting just before it
	// asks for the tokens.
	BudgetTokenLifetime = 2 * time.Minute
	// maxBudgetTokenLifetime is the upper limit on the validity period of a grant. Commands that ask for more are rejected.
	maxBudgetTokenLifetime = time.Hour
)

// MaxActionsPerWindow returns how many automatic mesh-wide actions are allowed per BudgetWindow: one for every 20 hosts, and at least
// one.
func MaxActionsPerWindow(hosts int) int { return max(1, hosts/20) }

// ActionBudgetGrant records that the leader has allowed a host a number of rate-limited automatic actions. Each token allows one action.
type ActionBudgetGrant struct {
	ID     uint64        `json:"id"` // log index of the grant
	Host   string        `json:"host"`
	Boot   string        `json:"boot"` // the host's boot id, since a reboot voids the grant; empty for the leader's own actions
	Tokens int           `json:"tokens"`
	Time   time.Duration `json:"time"` // how long the tokens stay valid; see BudgetTokenLifetime
	// Used counts the tokens that committed commands, such as a drain or an eviction, have consumed so far.
	Used int `json:"used,omitempty"`
	// Settled is the log index at which the grant was closed, or 0 while it is open. A grant closes when the host asks for
	// that or uses its last token. Closing it lowers Tokens to the number actually spent.
	Settled uint64 `json:"settled,omitempty"`
}

// GrantActionBudget is the command that gives a host tokens for rate-limited automatic actions. It is rejected if too few tokens are
// free. The Returned field holds the ids of earlier grants that have aged out of the rate limit's window. The leader
// supplies them, because only it tracks the age of grants.
type GrantActionBudget struct {
	Host     string        `json:"host"`
	Boot     string        `json:"boot"`
	Tokens   int           `json:"tokens"`
	Time     time.Duration `json:"time"`
	Returned []uint64      `json:"returned,omitempty"`
}

// CloseActionBudgetGrant is the command by which a host reports how many of its granted tokens it has spent, and gives up the rest.
// Other hosts can have the unspent tokens at once.
type CloseActionBudgetGrant struct {
	ID    uint64 `json:"id"`
	Host  string `json:"host"`
	Spent int    `json:"spent"`
}

// ActionBudgetGrants returns the token grants that still count against the rate limit on automatic actions, ordered by id. Grants can
// change while the state's revision stays the same. Such a change sends no new assignments to hosts.
func (s *State) ActionBudgetGrants() []ActionBudgetGrant { return s.budgetGrants }

// actionBudgetLedger lists the token grants that count against the rate limit on automatic actions, ordered by id. It is
// copy-on-write, because older State values share the slice.
type actionBudgetLedger []ActionBudgetGrant

// tokensInUse returns the number of budget tokens that are granted or spent, and not yet free again.
func (ledger actionBudgetLedger) tokensInUse() (n int) {
	for _, grant := range ledger {
		n += grant.Tokens
	}
	return n
}

// withoutGrants returns a new list that omits the grants with the given ids.
func (ledger actionBudgetLedger) withoutGrants(ids []uint64) actionBudgetLedger {
	return slices.DeleteFunc(slices.Clone(ledger), func(grant ActionBudgetGrant) bool { return slices.Contains(ids, grant.ID) })
}

func (ledger *actionBudgetLedger) closeGrant(c CloseActionBudgetGrant, index uint64) {
	i := slices.IndexFunc(*ledger, func(grant ActionBudgetGrant) bool {
		return grant.ID == c.ID && grant.Host == c.Host && grant.Settled == 0
	})
	if i < 0 {
		return // the grant is already closed or has aged out
	}

	grants := slices.Clone(*ledger)
	if grants[i].Tokens = min(grants[i].Tokens, max(c.Spent, grants[i].Used)); grants[i].Tokens <= 0 {
		*ledger = slices.Delete(grants, i, i+1)
		return
	}
	grants[i].Settled = index
	*ledger = grants
}

// spendToken consumes one token of a host's grant. It fails if the grant is unknown, closed or used up. The operation string
// is the prefix of the error message.
func (ledger *actionBudgetLedger) spendToken(operation string, grantID uint64, host string, index uint64) *topology.Rejected {
	i := slices.IndexFunc(*ledger, func(grant ActionBudgetGrant) bool {
		return grant.ID == grantID && grant.Host == host && grant.Settled == 0 && grant.Used < grant.Tokens
	})
	if i < 0 {
		return reject(topology.RejectConflict, "%s: loan %d of host %s has no token to pay with", operation, grantID, host)
	}

	grants := slices.Clone(*ledger)
	if grants[i].Used++; grants[i].Used == grants[i].Tokens {
		grants[i].Settled = index
	}
	*ledger = grants
	return nil
}

// MovedFailingCopiesFrom reports whether the leader recently spent a token of the action budget to move failing copies off a host. Grants
// listed in expiredIDs are too old to count.
func (s *State) MovedFailingCopiesFrom(host string, expiredIDs []uint64) bool {
	return slices.ContainsFunc(s.budgetGrants, func(grant ActionBudgetGrant) bool {
		return grant.Boot == "" && grant.Host == host && !slices.Contains(expiredIDs, grant.ID)
	})
}

// RemainingActionBudget returns how many tokens of the action budget can still be granted. Grants listed in expiredIDs have aged out and do
// not count against the budget.
func (s *State) RemainingActionBudget(expiredIDs []uint64) int {
	left := s.budgetGrants.withoutGrants(expiredIDs)
	return MaxActionsPerWindow(s.hosts.Len()) - left.tokensInUse()
}

// RecordReflexAction is the command that a host commits before it runs a mesh-wide action of a reflex rule that is still being rolled
// out in stages. It records the action and charges it to the action budget. Drains and evictions do not need it, because
// their own commands do both.
type RecordReflexAction struct {
	Host string  `json:"host"`
	What string  `json:"what"` // description of the action, such as "restart of nginx.service"
	Loan uint64  `json:"loan"`
	For  RuleRef `json:"for"`
}

// actionBudgetEditor grants the tokens of the action budget and charges mesh-wide actions to the budget.
type actionBudgetEditor struct {
	state  *State
	tx     *txn
	stages *stageEditor
}

func (ed *actionBudgetEditor) grantBudgetTokens(c GrantActionBudget) *topology.Rejected {
	if _, ok := ed.state.hosts.Get([]byte(c.Host)); !ok {
		return reject(topology.RejectUnknown, "lend to host %q: it is not in the mesh", Clip(c.Host))
	}
	if c.Tokens < 1 || c.Tokens > MaxHosts || c.Time <= 0 || c.Time > maxBudgetTokenLifetime || c.Boot == "" || len(c.Boot) > MaxID {
		return reject(topology.RejectInvalid, "lend %d tokens to host %s for %s: out of bounds", c.Tokens, c.Host, c.Time)
	}

	left := ed.state.budgetGrants.withoutGrants(c.Returned)
	if total := MaxActionsPerWindow(ed.state.hosts.Len()); left.tokensInUse()+c.Tokens > total {
		return reject(topology.RejectLimit, "lend %d tokens to host %s: %d of %d are lent, or spent within the last %s",
			c.Tokens, c.Host, left.tokensInUse(), total, BudgetWindow)
	}
	ed.state.budgetGrants = append(left, ActionBudgetGrant{ID: ed.tx.index, Host: c.Host, Boot: c.Boot, Tokens: c.Tokens, Time: c.Time})
	return nil
}

// spendTokenOnAction checks that the reflex rule is in force on the host, and consumes one of the tokens granted to that host. The
// operation string is the prefix of the error message.
func (ed *actionBudgetEditor) spendTokenOnAction(operation string, rule RuleRef, host string, grantID uint64) *topology.Rejected {
	if r := ed.stages.recordAction(rule, host); r != nil {
		return r
	}
	return ed.state.budgetGrants.spendToken(operation, grantID, host, ed.tx.index)
}

func (ed *actionBudgetEditor) recordReflexAction(c RecordReflexAction) *topology.Rejected {
	return ed.spendTokenOnAction(Clip(c.What), c.For, c.Host, c.Loan)
}

// limitMovesOfFailingCopies spends one budget token if a Place command moves failing copies off a host. It enforces the action
// budget independently of the planner.
func (ed *actionBudgetEditor) limitMovesOfFailingCopies(c UpdatePlacements) *topology.Rejected {
	// Find the host that the failing copies leave. Skip hosts that were already charged for recently. A command that would
	// need a charge for two hosts is rejected.
	host := ""
	for _, p := range c.Put {
		old, ok := ed.state.copies.Get(copyKey(p.Key()))
		switch {
		case !ok || old.Leaving != "" || old.Evicted != "" || !p.IsLeavingAfterFailures() || p.Host == host || ed.state.MovedFailingCopiesFrom(p.Host, c.Repaid):
		case host != "":
			return reject(topology.RejectConflict, "place: copies would be taken off %s and %s at once, because they keep failing there", host, p.Host)
		default:
			host = p.Host
		}
	}
	if host == "" {
		return nil
	}

	if ed.state.RemainingActionBudget(c.Repaid) < 1 {
		return reject(topology.RejectConflict, "place: the budget of automatic actions is spent, and copies would be taken off %s", host)
	}
	left := ed.state.budgetGrants.withoutGrants(c.Repaid)
	ed.state.budgetGrants = append(left, ActionBudgetGrant{ID: ed.tx.index, Host: host, Tokens: 1, Used: 1, Settled: ed.tx.index})
	return nil
}
