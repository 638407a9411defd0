package state

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Bounds of the budget of rebalancing.
const (
	MaxRebalanceMoves  = 1000
	MaxRebalanceWindow = 24 * time.Hour
	MinRebalanceWindow = time.Second
)

// Rebalance limits how many healthy copies may move per window to even out the hosts, for
// example after a host joins or returns. The zero value is the default and turns rebalancing
// off.
type Rebalance struct {
	Moves  int             `json:"moves,omitempty"` // 0: off
	Window intent.Duration `json:"window,omitempty"`
}

// DefaultRebalance returns the setting that "on" selects.
func DefaultRebalance() Rebalance { return Rebalance{Moves: 10, Window: 10 * intent.Minute} }

// String is the setting as users write it: "off", or moves per window, "10/10m".
func (r Rebalance) String() string {
	if r.Moves == 0 {
		return "off"
	}
	return strconv.Itoa(r.Moves) + "/" + r.Window.String()
}

// ParseRebalance parses "off", "on", or moves per window.
func ParseRebalance(s string) (Rebalance, error) {
	switch s {
	case "off":
		return Rebalance{}, nil
	case "on":
		return DefaultRebalance(), nil
	}
	const want = "want off, on, or how many copies may be moved within how long, such as 10/10m"
	moves, window, ok := strings.Cut(s, "/")
	n, err := strconv.Atoi(moves)
	if !ok || err != nil {
		return Rebalance{}, fmt.Errorf("set rebalance to %q: %s", Clip(s), want)
	}
	var d intent.Duration
	if err := d.UnmarshalText([]byte(window)); err != nil {
		return Rebalance{}, fmt.Errorf("set rebalance to %q: %w; %s", Clip(s), err, want)
	}
	r := Rebalance{Moves: n, Window: d}
	if why := r.whyInvalid(); why != "" || n == 0 {
		return Rebalance{}, fmt.Errorf("set rebalance to %q: %s; %s", Clip(s), cmp.Or(why, "the number of moves must be above 0"), want)
	}
	return r, nil
}

// whyInvalid returns why the setting is out of bounds, or "".
func (r Rebalance) whyInvalid() string {
	switch {
	case r == Rebalance{}:
		return ""
	case r.Moves < 1 || r.Moves > MaxRebalanceMoves:
		return fmt.Sprintf("the number of moves is not within 1 and %d", MaxRebalanceMoves)
	case r.Window.Std() < MinRebalanceWindow || r.Window.Std() > MaxRebalanceWindow:
		return fmt.Sprintf("the window is not within %s and %s", MinRebalanceWindow, MaxRebalanceWindow)
	}
	return ""
}

// SetRebalance changes the mesh's "rebalance" setting. It does not refill the rebalance budget.
type SetRebalance struct {
	Rebalance Rebalance `json:"rebalance"`
}

// RebalanceSetting returns the mesh's "rebalance" setting.
func (s *State) RebalanceSetting() Rebalance { return s.rebalance }

// RebalanceMoveIndexes returns the log indexes at which the recent rebalancing moves began, oldest first. Each counts against the rate
// limit on rebalancing. Expired entries are removed when the next move begins.
func (s *State) RebalanceMoveIndexes() []uint64 { return s.rebalanceMoves }
