package topology

import (
	"slices"
	"time"
)

// The action budget (S7): in any BudgetWindow the mesh starts at most Budget mesh-wide
// actions. Each permit is a loan of one token, committed before the action. A token that
// is not spent expires with its loan. A token is free again one window
// after the last moment at which it could have been spent. A partition can waste budget but
// never exceed it.
const (
	BudgetWindow = 10 * time.Minute
	// LoanTime is how long a loan is valid. The holder measures it on its boot clock, from
	// before its request.
	LoanTime = 2 * time.Minute
	// maxLoanTime is the longest loan that a log entry may grant.
	maxLoanTime = time.Hour
)

// Budget returns the number of tokens per window for a mesh of the given size.
func Budget(hosts int) int { return max(1, hosts/20) }

// Loan is a number of tokens that a host may spend or has spent.
type Loan struct {
	ID     uint64        `json:"id"` // the index at which it was lent
	Host   string        `json:"host"`
	Boot   string        `json:"boot"` // the host's boot id; a reboot resets the clock and voids the loan; empty: the leader itself acted on the host
	Tokens int           `json:"tokens"`
	Time   time.Duration `json:"time"` // see LoanTime
	// Used is the number of tokens that have paid for commands.
	Used int `json:"used,omitempty"`
	// Settled is the index at which the holder settled the loan with Tokens spent, or at which
	// the last token was used. It is 0 while the loan is open.
	Settled uint64 `json:"settled,omitempty"`
}

// Lend lends tokens to a host. It is rejected if too few tokens are free. Returned lists the
// loans whose tokens are free again; only the leader knows their ages.
type Lend struct {
	Host     string        `json:"host"`
	Boot     string        `json:"boot"`
	Tokens   int           `json:"tokens"`
	Time     time.Duration `json:"time"`
	Returned []uint64      `json:"returned,omitempty"`
}

// SettleLoan closes a loan with the number of tokens that its holder spent. The other tokens
// are free at once.
type SettleLoan struct {
	ID    uint64 `json:"id"`
	Host  string `json:"host"`
	Spent int    `json:"spent"`
}

// Loans returns the open loans and the spent loans that are not free yet, ordered by id. Loans
// change neither the revision nor any assignments.
func (s *State) Loans() []Loan { return s.loans }

// ledger holds the loans of the action budget, ordered by id. States share it, so its
// methods replace the slice and never write to it.
type ledger []Loan

// lent returns the number of tokens that are not free.
func (ls ledger) lent() (n int) {
	for _, l := range ls {
		n += l.Tokens
	}
	return n
}

// without returns a copy of the ledger without the given loans.
func (ls ledger) without(ids []uint64) ledger {
	return slices.DeleteFunc(slices.Clone(ls), func(l Loan) bool { return slices.Contains(ids, l.ID) })
}

func (ls *ledger) settle(c SettleLoan, index uint64) {
	i := slices.IndexFunc(*ls, func(l Loan) bool { return l.ID == c.ID && l.Host == c.Host && l.Settled == 0 })
	if i < 0 {
		return // settled before, or free again
	}
	loans := slices.Clone(*ls)
	if loans[i].Tokens = min(loans[i].Tokens, max(c.Spent, loans[i].Used)); loans[i].Tokens <= 0 {
		*ls = slices.Delete(loans, i, i+1)
		return
	}
	loans[i].Settled = index
	*ls = loans
}

// use pays for a command with one token of a host's loan. Each token pays once. A settled loan
// pays for nothing.
func (ls *ledger) use(what string, id uint64, host string, index uint64) *Rejected {
	i := slices.IndexFunc(*ls, func(l Loan) bool { return l.ID == id && l.Host == host && l.Settled == 0 && l.Used < l.Tokens })
	if i < 0 {
		return reject(RejectConflict, "%s: loan %d of host %s has no token to pay with", what, id, host)
	}
	loans := slices.Clone(*ls)
	if loans[i].Used++; loans[i].Used == loans[i].Tokens {
		loans[i].Settled = index
	}
	*ls = loans
	return nil
}

// GaveUpOn reports whether the leader recently spent a token to move failing copies off a
// host.
func (s *State) GaveUpOn(host string, repaid []uint64) bool {
	return slices.ContainsFunc(s.loans, func(l Loan) bool { return l.Boot == "" && l.Host == host && !slices.Contains(repaid, l.ID) })
}

// Free returns the number of tokens available to a Lend once the given loans are returned.
func (s *State) Free(returned []uint64) int {
	left := s.loans.without(returned)
	return Budget(s.hosts.Len()) - left.lent()
}

// NoteAct records a mesh-wide action of a staged reflex before the host runs it, and charges
// one token of the host's loan. It serves the actions that have no command of their own.
type NoteAct struct {
	Host string  `json:"host"`
	What string  `json:"what"` // "restart of nginx.service"
	Loan uint64  `json:"loan"`
	For  RuleRef `json:"for"`
}

// actionEditor lends the tokens of the action budget and charges mesh-wide actions to it.
type actionEditor struct {
	state  *State
	tx     *txn
	stages *stageEditor
}

func (ed *actionEditor) lend(c Lend) *Rejected {
	if _, ok := ed.state.hosts.Get([]byte(c.Host)); !ok {
		return reject(RejectUnknown, "lend to host %q: it is not in the mesh", Clip(c.Host))
	}
	if c.Tokens < 1 || c.Tokens > MaxHosts || c.Time <= 0 || c.Time > maxLoanTime || c.Boot == "" || len(c.Boot) > MaxID {
		return reject(RejectInvalid, "lend %d tokens to host %s for %s: out of bounds", c.Tokens, c.Host, c.Time)
	}
	left := ed.state.loans.without(c.Returned)
	if total := Budget(ed.state.hosts.Len()); left.lent()+c.Tokens > total {
		return reject(RejectLimit, "lend %d tokens to host %s: %d of %d are lent, or spent within the last %s", c.Tokens, c.Host, left.lent(), total, BudgetWindow)
	}
	ed.state.loans = append(left, Loan{ID: ed.tx.index, Host: c.Host, Boot: c.Boot, Tokens: c.Tokens, Time: c.Time})
	return nil
}

// charge checks a mesh-wide action against the stage of its reflex, and pays for it with one
// token of the host's loan. what names the action in a rejection.
func (ed *actionEditor) charge(what string, rule RuleRef, host string, loan uint64) *Rejected {
	if r := ed.stages.recordAction(rule, host); r != nil {
		return r
	}
	return ed.state.loans.use(what, loan, host, ed.tx.index)
}

func (ed *actionEditor) noteAction(c NoteAct) *Rejected {
	return ed.charge(Clip(c.What), c.For, c.Host, c.Loan)
}

// payGivenUp charges one token when a Place moves failing copies off a host. It enforces the
// action budget independently of the planner.
func (ed *actionEditor) payGivenUp(c Place) *Rejected {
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
	left := ed.state.loans.without(c.Repaid)
	ed.state.loans = append(left, Loan{ID: ed.tx.index, Host: host, Tokens: 1, Used: 1, Settled: ed.tx.index})
	return nil
}
