package reflexes

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limit allows at most N actions in any window of length Per.
type Limit struct {
	N   int
	Per time.Duration
}

// ParseLimit parses a limit such as "3/10m".
func ParseLimit(s string) (Limit, error) {
	n, per, ok := strings.Cut(s, "/")
	l := Limit{}
	var err error
	if l.N, err = strconv.Atoi(n); err == nil && ok {
		l.Per, err = time.ParseDuration(per)
	}
	switch {
	case err != nil || !ok || l.N < 1 || l.Per <= 0:
		return Limit{}, fmt.Errorf("limit %.30q: want one such as 3/10m, three in ten minutes", s)
	case l.N > maxLimit:
		return Limit{}, fmt.Errorf("limit %.30q: allows %d actions; at most %d", s, l.N, maxLimit)
	}
	return l, nil
}

// String prints the limit as ParseLimit reads it.
func (l Limit) String() string {
	per := l.Per.String()
	if strings.HasSuffix(per, "m0s") {
		per = strings.TrimSuffix(per, "0s")
	}
	if strings.HasSuffix(per, "h0m") {
		per = strings.TrimSuffix(per, "0m")
	}
	return fmt.Sprintf("%d/%s", l.N, per)
}

// rateWindow is a sliding window for a Limit: the times of the last N actions, oldest first. A token bucket would allow
// twice N in a window.
type rateWindow struct {
	at []Boot
}

// nextAllowed returns the earliest time at which an action is within the limit.
func (s *rateWindow) nextAllowed(l Limit) Boot {
	if len(s.at) < l.N {
		return 0
	}
	return s.at[len(s.at)-l.N] + l.Per
}

// spend counts an action, even one beyond the limit.
func (s *rateWindow) spend(l Limit, now Boot) {
	if cap(s.at) == 0 {
		s.at = make([]Boot, 0, l.N)
	}
	if n := len(s.at) - l.N + 1; n > 0 {
		s.at = append(s.at[:0], s.at[n:]...)
	}
	s.at = append(s.at, now)
}

// refund refunds the action that was counted at the given time.
func (s *rateWindow) refund(at Boot) {
	if i := slices.Index(s.at, at); i >= 0 {
		s.at = slices.Delete(s.at, i, i+1)
	}
}

// remaining returns how many more actions the limit allows at now.
func (s *rateWindow) remaining(l Limit, now Boot) int {
	n := l.N
	for _, at := range s.at {
		if now-at < l.Per {
			n--
		}
	}
	return max(n, 0)
}

// restore loads the action times of an earlier run of the agent. After a reboot their age is unknown, so the actions
// count as taken now.
func (s *rateWindow) restore(at []Boot, sameBoot bool, l Limit, now Boot) {
	s.at = s.at[:0]
	for _, t := range at {
		if !sameBoot || t > now {
			t = now
		}
		s.spend(l, t)
	}
	slices.Sort(s.at)
}

// exhaust uses up the limit.
func (s *rateWindow) exhaust(l Limit, now Boot) {
	for range l.N {
		s.spend(l, now)
	}
}
