package topology

import (
	"slices"
	"time"
)

// The action budget (S7) limits the mesh to Budget mesh-wide actions in any BudgetWindow. Before a host acts, the
// leader commits a Loan, which grants the host a budget token. An unspent token expires with its loan. A token becomes
// free again one window after the last moment at which it could have been spent. A partition can waste budget but never
// exceed it.
const (
	BudgetWindow = 10 * time.Minute
	// LoanTime is how long a host may spend the budget tokens that it was granted. The host measures this time on its
	// boot clock, starting before it sends the request.
	LoanTime = 2 * time.Minute
	// maxLoanTime is the longest validity that a log entry may give to budget tokens.
	maxLoanTime = time.Hour
)

// Budget returns how many budget tokens, and so mesh-wide actions, a mesh of the given size has per BudgetWindow.
func Budget(hosts int) int { return max(1, hosts/20) }

// Loan is a grant of budget tokens to a host. Each token pays for one mesh-wide action.
type Loan struct {
	ID     uint64        `json:"id"` // log index of the grant
	Host   string        `json:"host"`
	Boot   string        `json:"boot"` // the host's boot id, as a reboot voids the loan; empty if the leader itself acted
	Tokens int           `json:"tokens"`
	Time   time.Duration `json:"time"` // how long the host may spend the tokens; see LoanTime
	// Used is the number of tokens that have paid for commands.
	Used int `json:"used,omitempty"`
	// Settled is the log index at which the host settled the loan or used its last token. From then on, Tokens is the
	// number of spent tokens. Settled is 0 while the loan is open.
	Settled uint64 `json:"settled,omitempty"`
}

// Lend is the command that grants budget tokens to a host. It is rejected if too few tokens are free. Returned lists
// the earlier loans whose tokens are free again; the command carries them because only the leader knows their ages.
type Lend struct {
	Host     string        `json:"host"`
	Boot     string        `json:"boot"`
	Tokens   int           `json:"tokens"`
	Time     time.Duration `json:"time"`
	Returned []uint64      `json:"returned,omitempty"`
}

// SettleLoan closes a grant of budget tokens and records how many the host has spent. The unspent tokens become free at
// once.
type SettleLoan struct {
	ID    uint64 `json:"id"`
	Host  string `json:"host"`
	Spent int    `json:"spent"`
}

// Loans returns the grants of budget tokens that still count against the action budget, ordered by id. A change of
// loans raises neither the revision nor the index of any host's assignments.
func (s *State) Loans() []Loan { return s.loans }

// budgetLedger holds the grants of budget tokens, ordered by id. Several states share the slice, so the methods replace
// it and never write to it.
type budgetLedger []Loan

// tokensInUse returns the number of budget tokens that are granted or spent, and not yet free again.
func (ledger budgetLedger) tokensInUse() (n int) {
	for _, l := range ledger {
		n += l.Tokens
	}
	return n
}

// withoutLoans returns a copy of the ledger without the given loans.
func (ledger budgetLedger) withoutLoans(ids []uint64) budgetLedger {
	return slices.DeleteFunc(slices.Clone(ledger), func(l Loan) bool { return slices.Contains(ids, l.ID) })
}

func (ledger *budgetLedger) settleLoan(c SettleLoan, index uint64) {
	i := slices.IndexFunc(*ledger, func(l Loan) bool { return l.ID == c.ID && l.Host == c.Host && l.Settled == 0 })
	if i < 0 {
		return // the loan is already settled, or its tokens are free again
	}

	loans := slices.Clone(*ledger)
	if loans[i].Tokens = min(loans[i].Tokens, max(c.Spent, loans[i].Used)); loans[i].Tokens <= 0 {
		*ledger = slices.Delete(loans, i, i+1)
		return
	}
	loans[i].Settled = index
	*ledger = loans
}

// spendToken spends one budget token of a host's open loan on a command. Each token pays only once, and a settled loan
// pays for nothing. what names the command in a rejection.
func (ledger *budgetLedger) spendToken(what string, id uint64, host string, index uint64) *Rejected {
	i := slices.IndexFunc(*ledger, func(l Loan) bool { return l.ID == id && l.Host == host && l.Settled == 0 && l.Used < l.Tokens })
	if i < 0 {
		return reject(RejectConflict, "%s: loan %d of host %s has no token to pay with", what, id, host)
	}

	loans := slices.Clone(*ledger)
	if loans[i].Used++; loans[i].Used == loans[i].Tokens {
		loans[i].Settled = index
	}
	*ledger = loans
	return nil
}

// GaveUpOn reports whether the leader recently spent a budget token to move failing copies off a host. It ignores the
// loans in repaid, whose tokens are free again.
func (s *State) GaveUpOn(host string, repaid []uint64) bool {
	return slices.ContainsFunc(s.loans, func(l Loan) bool { return l.Boot == "" && l.Host == host && !slices.Contains(repaid, l.ID) })
}

// Free returns the number of budget tokens that a Lend command can grant. The tokens of the loans whose ids are in returned
// count as free.
func (s *State) Free(returned []uint64) int {
	left := s.loans.withoutLoans(returned)
	return Budget(s.hosts.Len()) - left.tokensInUse()
}

// NoteAct records a mesh-wide action of a staged reflex before the host runs it, and spends one of the host's budget
// tokens. Only actions without a command of their own use NoteAct.
type NoteAct struct {
	Host string  `json:"host"`
	What string  `json:"what"` // description of the action, such as "restart of nginx.service"
	Loan uint64  `json:"loan"`
	For  RuleRef `json:"for"`
}

// actionBudgetEditor grants the tokens of the action budget and charges mesh-wide actions to the budget.
type actionBudgetEditor struct {
	state  *State
	tx     *txn
	stages *reflexStageEditor
}

func (ed *actionBudgetEditor) grantBudgetTokens(c Lend) *Rejected {
	if _, ok := ed.state.hosts.Get([]byte(c.Host)); !ok {
		return reject(RejectUnknown, "lend to host %q: it is not in the mesh", Clip(c.Host))
	}
	if c.Tokens < 1 || c.Tokens > MaxHosts || c.Time <= 0 || c.Time > maxLoanTime || c.Boot == "" || len(c.Boot) > MaxID {
		return reject(RejectInvalid, "lend %d tokens to host %s for %s: out of bounds", c.Tokens, c.Host, c.Time)
	}

	left := ed.state.loans.withoutLoans(c.Returned)
	if total := Budget(ed.state.hosts.Len()); left.tokensInUse()+c.Tokens > total {
		return reject(RejectLimit, "lend %d tokens to host %s: %d of %d are lent, or spent within the last %s", c.Tokens, c.Host, left.tokensInUse(), total, BudgetWindow)
	}
	ed.state.loans = append(left, Loan{ID: ed.tx.index, Host: c.Host, Boot: c.Boot, Tokens: c.Tokens, Time: c.Time})
	return nil
}

// chargeAction checks that the reflex is in force on the host, and spends one budget token of the host's loan on the
// action. what names the action in a rejection.
func (ed *actionBudgetEditor) chargeAction(what string, rule RuleRef, host string, loanID uint64) *Rejected {
	if r := ed.stages.recordAction(rule, host); r != nil {
		return r
	}
	return ed.state.loans.spendToken(what, loanID, host, ed.tx.index)
}

func (ed *actionBudgetEditor) chargeStagedReflexAction(c NoteAct) *Rejected {
	return ed.chargeAction(Clip(c.What), c.For, c.Host, c.Loan)
}

// chargeFailingCopyMove spends one budget token if a Place command moves failing copies off a host. It enforces the action
// budget independently of the planner.
func (ed *actionBudgetEditor) chargeFailingCopyMove(c Place) *Rejected {
	// Find the host whose failing copies are moved, unless a budget token was already spent on that host. Only one such host
	// is allowed.
	host := ""
	for _, p := range c.Put {
		old, ok := ed.state.copies.Get(copyKey(p.Key()))
		switch {
		case !ok || old.Leaving != "" || old.Evicted != "" || !p.GivenUp() || p.Host == host || ed.state.GaveUpOn(p.Host, c.Repaid):
		case host != "":
			return reject(RejectConflict, "place: copies would be taken off %s and %s at once, because they keep failing there", host, p.Host)
		default:
			host = p.Host
		}
	}
	if host == "" {
		return nil
	}

	if ed.state.Free(c.Repaid) < 1 {
		return reject(RejectConflict, "place: the budget of automatic actions is spent, and copies would be taken off %s", host)
	}
	left := ed.state.loans.withoutLoans(c.Repaid)
	ed.state.loans = append(left, Loan{ID: ed.tx.index, Host: host, Tokens: 1, Used: 1, Settled: ed.tx.index})
	return nil
}
